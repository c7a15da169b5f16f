//! Leaf brokers as processes: attachment, routing in both directions, and uplink failures.

use crate::support::{Broker, Running, TempDir, lines, run, until};

/// Waits until a leaf is attached to a parent.
fn wait_until_attached(leaf: &Broker, parent: &Broker) {
    until("the attachment", || leaf.status(), |status| status["broker"]["uplink"]["path"][0] == *parent.id);
}

fn publish(broker: &Broker, numbers: impl IntoIterator<Item = u32>) {
    broker.run(&["pub"], lines(numbers)).succeeds();
}

/// Returns `n` of the next event.
fn number(subscriber: &mut Running) -> u32 {
    let line = subscriber.line();
    let number = line.strip_prefix("{\"n\":").and_then(|rest| rest.strip_suffix('}'));
    number.and_then(|number| number.parse().ok()).unwrap_or_else(|| panic!("{line}"))
}

/// Collects numbers until both end markers have arrived.
fn numbers(subscriber: &mut Running, closing: [u32; 2]) -> Vec<u32> {
    let mut received = Vec::new();
    while !closing.iter().all(|n| received.contains(n)) {
        received.push(number(subscriber));
    }
    received
}

#[test]
fn a_leaf_publishes_and_subscribes_through_its_uplink() {
    let core = Broker::start(&[]);
    let mut leaf = Broker::start(&["--leaf", core.plain_address()]);
    leaf.running.wait_for_message("attached");
    let mut above = core.subscriber(&["n < 10"]);
    let mut below = leaf.subscriber(&["n >= 10"]);
    publish(&leaf, [1, 10, 2, 11]);
    publish(&core, [3, 12, 4, 13]);
    publish(&core, [5, 14]);
    let ups = [1, 2, 3, 4, 5];
    let downs = [10, 11, 12, 13, 14];
    assert_eq!(ups.map(|_| number(&mut above)), ups);
    assert_eq!(downs.map(|_| number(&mut below)), downs);

    let text = leaf.run(&["status", "--details"], "");
    for part in ["role           leaf", "uplinks", "path to core", &core.id] {
        assert!(text.stdout.contains(part), "{part}: {}", text.stdout);
    }
    let text = core.run(&["status"], "");
    for part in ["role           core", "leaves\n", &leaf.id] {
        assert!(text.stdout.contains(part), "{part}: {}", text.stdout);
    }
}

#[test]
fn leaves_send_only_matching_events_upstream() {
    let parent = Broker::start(&[]);
    let publishing = Broker::start(&["--leaf", &parent.address]);
    let listening = Broker::start(&["--leaf", &parent.address]);
    wait_until_attached(&publishing, &parent);
    wait_until_attached(&listening, &parent);
    let mut subscriber = listening.subscriber(&["n >= 98"]);
    publish(&publishing, 0..100);
    assert_eq!([number(&mut subscriber), number(&mut subscriber)], [98, 99]);

    let above = publishing.status();
    assert_eq!(above["broker"]["uplink"]["events_sent"], 2, "{above:#}");
    assert_eq!(above["broker"]["counters"]["quenched"], 98, "{above:#}");
    let between = parent.status();
    let counts = |leaf: &Broker| {
        let leaves = between["broker"]["leaves"].as_array().into_iter().flatten();
        let entry = leaves.into_iter().find(|entry| entry["id"] == *leaf.id).expect("it is below");
        (entry["events_received"].as_u64(), entry["events_sent"].as_u64())
    };
    assert_eq!(counts(&publishing), (Some(2), Some(0)));
    assert_eq!(counts(&listening), (Some(0), Some(2)));
}

#[test]
fn leaf_fails_over_without_duplicates() {
    let second = Broker::start(&[]);
    let first = Broker::start(&["--peer", &second.address]);
    let mut leaf = Broker::start(&["--leaf", &first.address, &second.address]);
    wait_until_attached(&leaf, &first);
    let mut below = leaf.subscriber(&["n IS NOT NULL"]);
    let mut above = second.subscriber(&["n IS NOT NULL"]);
    publish(&second, [1]);
    publish(&leaf, [2]);
    assert_eq!([number(&mut below), number(&mut below)], [1, 2]);
    assert_eq!([number(&mut above), number(&mut above)], [1, 2]);

    // Both keep publishing while the leaf fails over. Events in transit through the first parent are lost with it.
    let mut downwards = Running::start(&["pub", "--broker", &second.address]);
    let mut upwards = Running::start(&["pub", "--broker", &leaf.address]);
    downwards.write(lines(1_000..1_100));
    upwards.write(lines(2_000..2_100));
    let first_id = first.id.clone();
    first.running.kill();
    downwards.write(lines(1_100..1_200));
    upwards.write(lines(2_100..2_200));
    leaf.running.wait_for_message("uplink down");
    wait_until_attached(&leaf, &second);
    let again = leaf.subscriber(&["n IS NOT NULL"]);
    // From here on nothing may be lost.
    downwards.write(lines(1_200..1_300));
    upwards.write(lines(2_200..2_300));
    for publisher in [downwards, upwards] {
        publisher.end().succeeds();
    }
    publish(&second, [9_001]);
    publish(&leaf, [9_002]);
    drop(again);

    for (subscriber, far) in [(&mut below, 1_000), (&mut above, 2_000)] {
        let received = numbers(subscriber, [9_001, 9_002]);
        let of = |publisher: u32| received.iter().copied().filter(move |n| (publisher..publisher + 1_000).contains(n));
        for publisher in [1_000, 2_000] {
            assert!(of(publisher).is_sorted_by(|a, b| a < b), "each once, in order: {received:?}");
        }
        let near = 3_000 - far;
        assert!(of(near).eq(near..near + 300), "what is published at the same broker is not lost: {received:?}");
        let last = of(far).skip_while(|&n| n < far + 200);
        assert!(last.eq(far + 200..far + 300), "all since the subscription was active again: {received:?}");
    }
    let uplinks = leaf.status();
    assert_eq!(uplinks["peers"][0]["linked"], false, "{first_id} is dead: {uplinks:#}");
    assert_eq!(uplinks["peers"][1]["linked"], true, "{uplinks:#}");
}

#[test]
fn offline_leaf_buffers_events_and_sends_them_later() {
    let scratch = TempDir::new("leaf-offline");
    let data = scratch.path("parent");
    let far = Broker::start(&[]);
    let parent = Broker::start(&["--peer", &far.address, "--data-dir", &data]);
    let mut leaf = Broker::start(&["--leaf", &parent.address]);
    wait_until_attached(&leaf, &parent);
    let mut here = leaf.subscriber(&["n IS NOT NULL"]);
    let mut there = far.subscriber(&["n IS NOT NULL"]);
    publish(&leaf, [1]);
    assert_eq!((number(&mut here), number(&mut there)), (1, 1));

    let listen = parent.plain_address().to_owned();
    parent.running.kill();
    leaf.running.wait_for_message("uplink down");
    publish(&leaf, 2..50);
    for n in 2..50 {
        assert_eq!(number(&mut here), n);
    }
    let alone = leaf.status();
    assert_eq!(alone["broker"]["uplink"]["kept_events"], 48, "{alone:#}");

    let parent = Broker::start_at(&listen, &["--peer", &far.address, "--data-dir", &data]);
    wait_until_attached(&leaf, &parent);
    for n in 2..50 {
        assert_eq!(number(&mut there), n);
    }
    publish(&leaf, [50]);
    assert_eq!((number(&mut here), number(&mut there)), (50, 50));
    let together = leaf.status();
    assert_eq!(together["broker"]["uplink"]["kept_events"], 0, "{together:#}");
    assert_eq!(together["broker"]["counters"]["lost_kept"], 0, "{together:#}");
}

#[test]
fn refused_leaf_tries_the_next_parent() {
    let core = Broker::start(&[]);
    // A leaf without its own parent has no path to the core.
    let astray = Broker::start(&["--leaf", "/ip4/127.0.0.1/tcp/1"]);
    let mut leaf = Broker::start(&["--leaf", &astray.address, &core.address]);
    leaf.running.wait_for_message("no path to a core broker");
    leaf.running.wait_for_message("attached");
    wait_until_attached(&leaf, &core);

    let mut peer = Broker::start(&["--peer", &leaf.address]);
    peer.running.wait_for_message("a leaf broker accepts only other leaf brokers");
    assert_eq!(leaf.status()["broker"]["leaves"].as_array().map(Vec::len), Some(0));
}

#[test]
fn leaves_attach_to_leaves() {
    let core = Broker::start(&[]);
    let middle = Broker::start(&["--leaf", &core.address]);
    wait_until_attached(&middle, &core);
    let low = Broker::start(&["--leaf", &middle.address]);
    let way = until("the attachment", || low.status(), |status| status["broker"]["uplink"]["path"][1] == *core.id);
    assert_eq!(way["broker"]["uplink"]["path"][0], *middle.id);
    let mut above = core.subscriber(&["n = 1"]);
    let mut below = low.subscriber(&["n = 2"]);
    publish(&low, 0..10);
    publish(&core, 0..10);
    assert_eq!([number(&mut above), number(&mut above)], [1, 1]);
    assert_eq!([number(&mut below), number(&mut below)], [2, 2]);
    assert_eq!(low.status()["broker"]["uplink"]["events_sent"], 1);
    assert_eq!(middle.status()["broker"]["uplink"]["events_received"], 1);
}

#[test]
fn a_broker_is_core_or_leaf() {
    let address = "/ip4/127.0.0.1/tcp/7440";
    let both = run(&["run", "--leaf", address, "--peer", address], "");
    assert_eq!(both.code, Some(2));
    assert!(both.stderr.contains("--leaf") && both.stderr.contains("--peer"), "{}", both.stderr);
    let scratch = TempDir::new("leaf-config");
    let file = scratch.write("leaf.toml", &format!("leaf = ['{address}']\npeers = ['{address}']\n"));
    run(&["config", "check", &file], "").fails("leaf");
}
