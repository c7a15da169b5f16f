//! Nodes and clients over real sockets on the loopback. Whatever is awaited is awaited under a deadline; nothing sleeps.

mod acceptance;
mod access;
mod clients;
mod health;
mod hostile;
mod identity;
mod interest;
mod liars;
mod links;
mod membership;
mod memory;
mod mesh;
mod overload;
mod ownership;
mod raw;
mod recorded;
mod restricted_groups;
mod sessions;
mod slow;
mod storage;
mod support;
mod throttled;
