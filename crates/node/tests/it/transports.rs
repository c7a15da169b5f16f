//! The behaviour that a client in the broker's process shares with a remote one. Each test runs against both.

use crate::support::{
    Rules, address, client, configured, end_of, event, event_with_payload, filter, listening, message, number, take,
    until, within,
};
use enroute_client::Builder;
use enroute_node::{Client, ClientError, Mode, Node, NodeConfig, Notice, Options, Refusal, SlowSubscriber};

const QUEUE_EVENTS: usize = 10;
const EVENTS: i64 = 200;

#[derive(Clone, Copy, Debug)]
enum Transport {
    InProcess,
    Remote,
}

const BOTH: [Transport; 2] = [Transport::InProcess, Transport::Remote];

impl Transport {
    /// Connects an anonymous client, to which the access rules apply.
    async fn connect(self, node: &Node, policy: SlowSubscriber, delivery_window: usize) -> Client {
        let connected = match self {
            Transport::InProcess => {
                let options = Options { delivery_window, slow_subscriber: Some(policy), ..Options::default() };
                within("connect", node.client_for(None, options)).await
            }
            Transport::Remote => {
                let builder = Builder::new(address(node)).delivery_window(delivery_window).slow_subscriber(policy);
                within("connect", builder.connect()).await
            }
        };
        connected.unwrap()
    }

    async fn client(self, node: &Node) -> Client {
        self.connect(node, SlowSubscriber::DropOldest, Options::default().delivery_window).await
    }

    /// Connects a client that subscribes to everything and has room for four deliveries.
    async fn slow(self, node: &Node, policy: SlowSubscriber) -> Client {
        let client = self.connect(node, policy, 4).await;
        within("subscribe", client.subscribe("all", filter("TRUE"))).await.unwrap();
        client
    }
}

async fn with_short_queues() -> Node {
    configured(NodeConfig { client_queue_events: QUEUE_EVENTS, ..NodeConfig::default() }).await
}

fn for_all(rights: &str) -> String {
    format!("[[access.rule]]\nname = 'all'\nwho = ['*']\n{rights}\n")
}

#[tokio::test]
async fn pipelined_publications_keep_their_order_among_commands_and_precede_the_close() {
    for transport in BOTH {
        let node = listening().await;
        let (publisher, reader) = (transport.client(&node).await, transport.client(&node).await);
        within("subscribe", reader.subscribe("all", filter("TRUE"))).await.unwrap();
        let mut publications = Vec::new();
        for n in 0..2_000 {
            let bytes = if n % 500 == 0 { 100_000 } else { 10 };
            publications.push(within("room", publisher.publish_nowait(event_with_payload(n, bytes))).await.unwrap());
            if n == 1_000 {
                within("subscribe", publisher.subscribe("late", filter("n IN (1000, 1001)"))).await.unwrap();
            }
        }
        within("close", publisher.close()).await;
        assert_eq!(take(&publisher, 1).await, [1_001], "{transport:?}");
        assert_eq!(take(&reader, 2_000).await, Vec::from_iter(0..2_000), "{transport:?}");
        assert!(futures::future::try_join_all(publications).await.is_ok(), "{transport:?}");
    }
}

#[tokio::test]
async fn a_slow_reader_is_told_how_many_events_it_has_lost() {
    for transport in BOTH {
        let node = with_short_queues().await;
        let slow = transport.slow(&node, SlowSubscriber::DropOldest).await;
        let publisher = transport.client(&node).await;
        for n in 0..EVENTS {
            within("publish", publisher.publish(event(n))).await.unwrap();
        }
        let mut numbers = Vec::new();
        while numbers.last() != Some(&(EVENTS - 1)) {
            numbers.push(number(&within("an event", slow.next()).await.unwrap().event));
        }
        assert!(numbers.is_sorted() && numbers.len() <= QUEUE_EVENTS + 4, "{transport:?}: {numbers:?}");
        let lost = EVENTS as u64 - numbers.len() as u64;
        within("the report", slow.connection().wait_for(|status| status.lost() == lost)).await.unwrap();
    }
}

#[tokio::test]
async fn a_slow_reader_may_ask_to_be_disconnected() {
    for transport in BOTH {
        let node = with_short_queues().await;
        let slow = transport.slow(&node, SlowSubscriber::Disconnect).await;
        let publisher = transport.client(&node).await;
        for n in 0..EVENTS {
            within("publish", publisher.publish(event(n))).await.unwrap();
        }
        let notice = within("the end", slow.next_notice()).await.unwrap();
        assert!(matches!(&notice, Notice::Disconnected { reason } if reason.contains("too much")), "{notice:?}");
        until(&node, "its end", |status| status.clients.len() == 1).await;
    }
}

#[tokio::test]
async fn backpressure_reaches_the_publisher_and_loses_nothing() {
    for transport in BOTH {
        let node = with_short_queues().await;
        let slow = transport.slow(&node, SlowSubscriber::PushBack).await;
        let publisher = transport.client(&node).await;
        let publishing = tokio::spawn(async move {
            for n in 0..EVENTS {
                within("publish", publisher.publish(event(n))).await.unwrap();
            }
        });
        until(&node, "a full queue", |status| status.clients.iter().any(|it| it.waiting >= QUEUE_EVENTS as u64)).await;
        assert!(!publishing.is_finished(), "{transport:?}");
        assert_eq!(take(&slow, EVENTS as usize).await, Vec::from_iter(0..EVENTS), "{transport:?}");
        within("the publisher", publishing).await.unwrap();
    }
}

#[tokio::test]
async fn rights_apply_to_each_mode_and_a_reload_reaches_an_idle_client() {
    for transport in BOTH {
        let rules = Rules::new(&for_all("publish = 'n < 10'\nsubscribe = 'n > 0'"));
        let node = rules.node(&format!("transport-{transport:?}")).await;
        let user = transport.client(&node).await;
        let mut some = within("subscribe", user.consumer(filter("n > 5")).name("some")).await.unwrap();
        for mode in [Mode::BestEffort, Mode::Reliable, Mode::Durable] {
            let refused = within("publish", user.publish_as(mode, event(10))).await;
            assert!(matches!(refused, Err(ClientError::Refused(Refusal::NotPermitted(_)))), "{refused:?}");
            within("publish", user.publish_as(mode, event(6))).await.unwrap();
            assert_eq!(message(&mut some).await.event, event(6), "{transport:?}");
        }
        rules.set(&for_all("publish = 'n < 10'\nsubscribe = 'n < 0'"));
        node.reload_access().unwrap();
        let reason = end_of(&mut some).await;
        assert!(matches!(reason, ClientError::Refused(Refusal::NotPermitted(_))), "{transport:?}: {reason:?}");
    }
}

#[tokio::test]
async fn a_shutdown_delivers_the_accepted_events_and_then_ends_the_session() {
    for transport in BOTH {
        let node = listening().await;
        let reader = transport.client(&node).await;
        within("subscribe", reader.subscribe("all", filter("TRUE"))).await.unwrap();
        within("publish", client(&node).await.publish(event(1))).await.unwrap();
        within("the shutdown", node.shutdown()).await;
        assert_eq!(take(&reader, 1).await, [1], "{transport:?}");
        assert!(within("the end", reader.publish(event(2))).await.is_err(), "{transport:?}");
    }
}
