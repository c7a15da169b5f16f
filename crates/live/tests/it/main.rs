//! Tests of a table and its readers, without brokers.

mod schedules;
mod table;
