//! Frames against the outside: their bytes as recorded, arbitrary values, hostile bytes.

mod allocation;
mod control_batch;
mod forwarding;
mod golden;
mod hostile;
mod properties;
mod recorded;
mod sample;
mod signed;
mod strategies;
mod versions;
