//! Tests of a table and its readers, without brokers.

mod readers;
mod schedules;
mod table;
