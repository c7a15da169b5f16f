//! Tests of nodes and clients over loopback sockets. Every wait has a deadline.

mod acceptance;
mod access;
mod addresses;
mod clients;
mod compression;
mod data_dir;
mod forgery;
mod health;
mod hostile;
mod in_process;
mod interest;
mod links;
mod liveness;
mod membership;
mod neighbours;
mod overload;
mod ownership;
mod raw;
mod recorded;
mod restricted_groups;
mod sessions;
mod slow_subscribers;
mod storage;
mod stored_sessions;
mod support;
mod throttled;
