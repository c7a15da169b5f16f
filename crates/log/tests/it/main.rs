//! The log from outside: what crashes, damaged disks and readers see.

mod damage;
mod format;
mod kill;
mod model;
mod reading;
mod repair;
mod support;
