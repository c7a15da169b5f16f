//! Stored sessions through the client API: between real brokers, and under access rules.

use crate::support::{
    Rules, address, client, directory, event, event_with_payload, filter, linked, number, plain, start, within,
};
use enroute_client_core::{OpenSession, SessionChange, SessionEntry, SessionEvent, StoredSession};
use enroute_node::{Client, ClientError, Mode, Options, RejectionKind};

fn change(build: impl FnOnce(&mut SessionChange)) -> SessionChange {
    let mut change = SessionChange::default();
    build(&mut change);
    change
}

fn subscribe(wanted: &str) -> SessionChange {
    change(|it| it.put.push(("sub".into(), SessionEntry::subscription("", filter(wanted), true))))
}

async fn open(client: &Client, name: &str) -> Result<StoredSession, ClientError> {
    let mut options = OpenSession::default();
    options.change.is_persistent = Some(true);
    within("open", client.open_session(name, options)).await
}

async fn next(session: &StoredSession) -> (Option<u64>, i64) {
    match within("a message", session.next()).await {
        SessionEvent::Message(message) => (message.sequence, number(&message.event)),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_session_is_taken_over_at_another_broker_with_long_values_and_more_than_a_window_of_events() {
    let home = start(plain().data_dir(directory("stored-session-home"))).await;
    let other = start(plain().peer(address(&home))).await;
    linked(&home, &[&other]).await;
    let (here, there) = (client(&home).await, client(&other).await);
    let old = open(&here, "device").await.unwrap();
    old.update(subscribe("n > 0")).await.unwrap();
    let mut large = change(|it| it.put.push(("long".into(), SessionEntry::value(vec![200; 1_000_000]))));
    large.publish = Some(event_with_payload(1, 1_000_000));
    old.update(large).await.unwrap();
    let updates: Vec<_> = (2..=600).map(|n| old.update(change(|it| it.publish = Some(event(n))))).collect();
    within("publish", futures::future::try_join_all(updates)).await.unwrap();
    let release = async {
        assert_eq!(old.interrupted().await, SessionEvent::TakenOver { is_clean: false });
        drop(old);
    };
    let new = tokio::join!(open(&there, "device"), release).0.unwrap();
    assert_eq!((new.state().home, new.state().backlog, new.state().entries[0].1.len()), (home.id(), 600, 1_000_000));
    for n in 1..=600 {
        assert_eq!(next(&new).await, (Some(n as u64), n));
    }
    let listed = here.list_sessions(None).await.unwrap().sessions;
    assert_eq!(listed.iter().map(|it| (&*it.name, it.holder)).collect::<Vec<_>>(), [("device", Some(other.id()))]);
}

#[tokio::test]
async fn access_rules_cover_names_filters_publications_and_what_is_already_queued() {
    let with = |may_read: &str| {
        format!(
            "[[access.rule]]\nname = 'ann'\nwho = ['user:ann']\npublish = 'n < 5'\nsubscribe = '{may_read}'\n\
             [[access.rule]]\nname = 'bob'\nwho = ['user:bob']\nsubscribe = 'TRUE'\n\
             [[access.rule]]\nname = 'admin'\nwho = ['user:admin']\nadmin = true\n"
        )
    };
    let (rules, name) = (Rules::new(&with("n > 0")), r#"mqtt "ann" "device""#);
    let node = rules.node("stored-session-rules").await;
    let user = async |name| node.client_for(Some(name), Options::default()).await.unwrap();
    for other in [user("bob").await, user("admin").await] {
        let Err(ClientError::Refused(refusal)) = open(&other, name).await else { panic!("not refused") };
        assert_eq!(refusal.rejection().map(|it| it.kind), Some(RejectionKind::NotOwner));
        assert!(other.list_sessions(None).await.is_err());
    }
    let session = open(&user("ann").await, name).await.unwrap();
    assert!(session.update(subscribe("TRUE")).await.is_err());
    assert!(session.update(change(|it| it.publish = Some(event(5)))).await.is_err());
    session.release(subscribe("n > 0")).await.unwrap();
    let admin = client(&node).await;
    for n in [1, 2] {
        admin.publish_as(Mode::Durable, event(n)).await.unwrap();
    }
    rules.set(&with("n > 1"));
    admin.reload_access().await.unwrap();
    assert_eq!(next(&open(&user("ann").await, name).await.unwrap()).await, (Some(2), 2));
}
