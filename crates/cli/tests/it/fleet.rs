//! `enroute fleet`, with real stops.

use crate::support::{Broker, TempDir, lines, until};

#[cfg(unix)]
#[test]
fn a_leaf_that_has_stopped_is_asleep_until_it_is_retired() {
    let scratch = TempDir::new("fleet");
    let hub = Broker::start(&["--name", "hub", "--data-dir", &scratch.path("hub")]);
    let van = Broker::start(&["--name", "van", "--data-dir", &scratch.path("van"), "--leaf", &hub.address]);
    let listed = || hub.run(&["fleet", "list", "--json"], "").succeeds().json()["brokers"][1].clone();
    let replay = || hub.run(&["sub", "n > 0", "--since", "1h", "--exit-when-caught-up"], "");
    until("the leaf's name", listed, |it| it["name"] == "van");
    van.run(&["pub", "--durable"], lines(1..=2)).succeeds();
    assert_eq!(replay().succeeds().stdout, lines(1..=2));
    hub.run(&["fleet", "retire", "van"], "").fails("is online");
    van.run(&["fleet", "list"], "").fails("only core brokers");

    van.running.interrupt();
    van.running.end().succeeds();
    until("the goodbye", listed, |it| it["state"] == "asleep" && it["is_drained"] == true);
    hub.run(&["fleet", "retire", "van"], "").succeeds();
    assert!(hub.run(&["fleet", "list"], "").succeeds().stdout.contains("retired"));
    replay().succeeds();
}
