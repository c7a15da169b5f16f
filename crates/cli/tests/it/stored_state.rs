//! The reserve of stored state. It needs a process of its own, because a shortage of memory suspends it.

use crate::support::{Broker, DEADLINE, TempDir, until};
use enroute_testkit::mqtt::{Client, Connect, Kind, Message};

fn retain(client: &mut Client, topic: &str, bytes: usize) -> std::io::Result<()> {
    client.send_message(&Message { qos: 1, id: 1, retain: true, ..Message::new(topic, &vec![b'x'; bytes]) })?;
    client.expect(Kind::PubAck).map(drop)
}

#[test]
fn large_retained_messages_leave_room_for_sessions_subscriptions_and_small_ones() {
    let scratch = TempDir::new("stored-state");
    // Below 64 MiB, the size of the program does not count.
    let config = scratch.write("enroute.toml", "memory_limit = '63 MiB'");
    let mut broker =
        Broker::start(&["--config", &config, "--data-dir", &scratch.path("data"), "--mqtt", "127.0.0.1:0"]);
    let address = broker.running.line().split_once("://").unwrap().1.to_owned();
    let mut ann = Client::open(&*address, DEADLINE).unwrap();
    ann.connect(&Connect::new("ann")).unwrap();
    let accepted = (0..100).take_while(|number| retain(&mut ann, &format!("ann/{number}"), 200_000).is_ok()).count();
    assert!((1..100).contains(&accepted), "{accepted}");
    let use_reserve = || {
        let mut bob = Client::open(&*address, DEADLINE)?;
        bob.connect(&Connect { is_clean: false, ..Connect::new("bob") })?;
        bob.subscribe("orders", 1)?;
        retain(&mut bob, "bob/state", 2)
    };
    until("the reserve", use_reserve, Result::is_ok).unwrap();
    broker.run(&["durable", "create", "orders", "n > 0"], "").succeeds();
}
