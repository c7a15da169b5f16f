//! Tests of the log's public API, with crashes, damaged disks and concurrent readers.

mod damage;
mod format;
mod kill;
mod model;
mod reading;
mod repair;
mod summaries;
mod support;
