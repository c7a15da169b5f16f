//! Converting a broker to a replica set, and back.

use crate::set::Set;
use crate::support::{Broker, lines, run};

const PUBLISH: [&str; 4] = ["pub", "--durable", "--producer-id", "import"];
const PEEK: [&str; 5] = ["durable", "peek", "orders", "--count", "100"];

#[test]
fn a_broker_keeps_its_identity_and_its_state_as_a_set_and_alone_again() {
    let mut set = Set::prepare("conversion");
    let original = Broker::start(&["--data-dir", &set.data_dir(0)]);
    original.run(&["durable", "create", "orders", "n > 0"], "").succeeds();
    original.run(&PUBLISH, lines(1..=10)).succeeds();
    original.running.interrupt();
    original.running.end().succeeds();

    set.create(&["--from", &set.data_dir(0)]);
    set.start_all();
    // The others must have the converted log too.
    set.take(0).kill();
    set.run_until_success(&PUBLISH, &lines(1..=20));
    assert_eq!(set.run_until_success(&PEEK, "").stdout, lines(1..=20));

    // With only two replicas running, both have every acknowledged event.
    let directory = set.data_dir(1);
    run(&["replicas", "detach", &directory], "").fails("in use");
    for index in [1, 2] {
        set.take(index).kill();
    }
    run(&["run", "--listen", "127.0.0.1:0", "--data-dir", &directory], "").fails("replica");
    run(&["replicas", "detach", &directory], "").succeeds();
    let detached = Broker::start(&["--data-dir", &directory]);
    assert_eq!(detached.id, original.id);
    detached.run(&PUBLISH, lines(1..=30)).succeeds();
    assert_eq!(detached.run(&PEEK, "").succeeds().stdout, lines(1..=30));
}
