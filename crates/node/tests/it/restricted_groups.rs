//! Group members at a leaf broker that an access rule restricts.

use crate::support::{Rules, address, client, event, filter, message, start, within};
use enroute_node::consumer::Consumer;
use enroute_node::{Event, Node};

async fn take_and_ack(member: &mut Consumer) -> Event {
    let message = message(member).await;
    let event = message.event().clone();
    message.ack_nowait().unwrap();
    event
}

#[tokio::test]
async fn a_restricted_leaf_takes_no_events_from_other_members() {
    let rule = |readable: &str| format!("[[access.rule]]\nname = 'leaves'\nwho = ['*']\nsubscribe = '{readable}'");
    let rules = Rules::new(&rule("n < 100"));
    let hub = rules.node("restricted-leaf").await;
    let leaf = start(Node::builder().leaf([address(&hub)])).await;
    within("attach", leaf.joined(1)).await.unwrap();
    let (at_hub, at_leaf) = (within("client", hub.client()).await.unwrap(), client(&leaf).await);
    let join = async |client: &enroute_node::Client| {
        within("join", client.consumer(filter("n >= 0")).group("work")).await.unwrap()
    };

    // The leaf may publish nothing, and still returns what its member leaves behind.
    let mut restricted = join(&at_leaf).await;
    for n in 0..2 {
        within("publish", at_hub.publish(event(n))).await.unwrap();
    }
    take_and_ack(&mut restricted).await;
    let mut free = join(&at_hub).await;
    drop(restricted);
    assert_eq!(take_and_ack(&mut free).await, event(1));

    let _restricted = join(&at_leaf).await;
    for (readable, unreadable) in [("n < 100", 100..110), ("n >= 100", 10..20)] {
        rules.set(&rule(readable));
        hub.reload_access().unwrap();
        // The event loop hears of the reload before it answers this.
        within("status", at_hub.status()).await.unwrap();
        for n in unreadable {
            within("publish", at_hub.publish(event(n))).await.unwrap();
            assert_eq!(take_and_ack(&mut free).await, event(n));
        }
    }
}
