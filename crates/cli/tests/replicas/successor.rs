//! Clients and leaves that were given the address of only one replica find the others.

use crate::set::{Set, eventually};
use crate::support::{Broker, Running, lines};

#[test]
fn a_client_and_a_leaf_leave_the_only_replica_that_they_know_when_it_freezes() {
    let mut set = Set::start("successor");
    set.run_until_success(&["durable", "create", "orders", "n > 0"], "");
    let known = set.wait_until_healthy();
    let address = set.addresses[known].broker.clone();
    let mut consumer = Running::start(&["sub", "--broker", &address, "--durable", "orders"]);
    let leaf = Broker::start(&["--data-dir", &set.scratch.path("leaf"), "--leaf", &address]);
    leaf.run(&["pub", "--durable"], lines([1])).succeeds();
    while !lines([1]).starts_with(&consumer.line()) {}

    let frozen = set.take(known);
    frozen.signal("STOP");
    leaf.run(&["pub", "--durable"], lines([2])).succeeds();
    eventually("the leaf's second event", || {
        let line = consumer.line();
        if lines([2]).starts_with(&line) { Ok(()) } else { Err(line) }
    });
    frozen.kill();
}
