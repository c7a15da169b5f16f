//! Durable subscriptions under access rules: owned names, restricted consumers and dead letters.

use crate::support::{Rules, client, end_of, event, filter, message, number, take, within};
use enroute_node::{Client, ClientError, Event, Mode, Node, Options, RejectionKind};
use enroute_types::{Attachment, Command, DurableCommand, FilterChange, Reply};
use std::time::Duration;

const RULES: &str = r#"
[[access.rule]]
name = "billing"
who = ["user:billing"]
publish = "TRUE"
subscribe = "TRUE"
owns = ["billing-*"]

[[access.rule]]
name = "positive"
who = ["user:positive"]
subscribe = "n > 0"
narrow = true
owns = ["orders"]

[[access.rule]]
name = "screens"
who = ["user:screen"]
subscribe = "secret IS NULL"
owns = ["durable", "peeked"]

[[access.rule]]
name = "admins"
who = ["user:admin"]
admin = true

[[access.rule]]
name = "others"
who = ["*"]
publish = "TRUE"
subscribe = "TRUE"
"#;

async fn user(node: &Node, name: &str) -> Client {
    within("connect", node.client_for(Some(name), Options::default())).await.unwrap()
}

async fn call(client: &Client, name: &str, command: DurableCommand) -> Result<Reply, ClientError> {
    within("a command", client.execute(Command::Durable { name: name.into(), command })).await
}

async fn create(client: &Client, name: &str, wanted: &str) {
    let (start, options) = Default::default();
    call(client, name, DurableCommand::Create { filter: filter(wanted), start, options }).await.unwrap();
}

async fn peek(client: &Client, name: &str) -> usize {
    match call(client, name, DurableCommand::Peek { limit: 10 }).await {
        Ok(Reply::Events(events)) => events.len(),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_not_owner<T>(result: Result<T, ClientError>) {
    let Err(ClientError::Refused(refusal)) = result else { panic!("not refused") };
    assert_eq!(refusal.rejection().map(|it| it.kind), Some(RejectionKind::NotOwner), "{refusal}");
}

#[tokio::test]
async fn a_claimed_name_is_for_its_owner_and_for_admins() {
    let node = Rules::new(RULES).node("owned-names").await;
    let (billing, other, admin) = (user(&node, "billing").await, user(&node, "bob").await, user(&node, "admin").await);
    create(&billing, "billing-1", "TRUE").await;
    assert_not_owner(within("attach", other.consumer(filter("TRUE")).durable("billing-1")).await);
    assert_not_owner(within("join", other.consumer(filter("TRUE")).group("billing-2")).await);
    assert_not_owner(within("produce", other.publisher("billing-3")).await);
    for command in [DurableCommand::Show, DurableCommand::Purge, DurableCommand::Delete] {
        assert_not_owner(call(&other, "billing-1", command).await);
    }
    for manager in [&billing, &admin] {
        call(manager, "billing-1", DurableCommand::Show).await.unwrap();
        call(manager, "billing-1", DurableCommand::Purge).await.unwrap();
    }

    let session = r#"mqtt "bob" "phone""#;
    create(&other, session, "TRUE").await;
    assert_not_owner(within("attach", billing.consumer(filter("TRUE")).durable(session)).await);
    call(&user(&node, "bob").await, session, DurableCommand::Delete).await.unwrap();
}

#[tokio::test]
async fn an_unclaimed_name_is_only_for_admins() {
    let node = Rules::new(RULES).node("unclaimed-names").await;
    let other = user(&node, "bob").await;
    create(&client(&node).await, "orders-2", "TRUE").await;
    for name in ["orders-2", "new"] {
        assert_not_owner(within("attach", other.consumer(filter("TRUE")).durable(name)).await);
        assert_not_owner(within("share", other.consumer(filter("TRUE")).durable(name).shared()).await);
        assert_not_owner(within("join", other.consumer(filter("TRUE")).group(name)).await);
        assert_not_owner(within("produce", other.publisher(name)).await);
        assert_not_owner(within("describe", other.describe_producer(name)).await);
        assert_not_owner(within("open", other.open_session(name, Default::default())).await);
        let attach = DurableCommand::Attach(Attachment::default());
        for command in [attach, DurableCommand::Show, DurableCommand::Peek { limit: 1 }, DurableCommand::Delete] {
            assert_not_owner(call(&other, name, command).await);
        }
    }
    call(&user(&node, "admin").await, "orders-2", DurableCommand::Purge).await.unwrap();
}

#[tokio::test]
async fn a_reload_takes_a_name_from_its_previous_users() {
    let rules = Rules::new(&format!("{RULES}owns = ['ledger']"));
    let node = rules.node("claimed-later").await;
    let other = user(&node, "bob").await;
    let mut consumer = within("attach", other.consumer(filter("TRUE")).durable("ledger")).await.unwrap();
    rules.set(&RULES.replace("billing-*", "ledger"));
    node.reload_access().unwrap();
    assert!(end_of(&mut consumer).await.to_string().contains("'billing'"));
}

#[tokio::test]
async fn a_reload_that_leaves_a_set_unclaimed_ends_its_worker_and_frees_its_quota() {
    let limited = RULES.replace(r#"["billing-*"]"#, "['billing-*', 'billing-1']\nlimits = { subscriptions = 2 }");
    let rules = Rules::new(&limited);
    let node = rules.node("unclaimed-later").await;
    let billing = user(&node, "billing").await;
    let set = billing.filter_set("billing-set").await.unwrap();
    set.put("a", filter("n = 1")).await.unwrap();
    let mut worker = set.consumer().await.unwrap();
    let mut ordinary = within("attach", billing.consumer(filter("n = 1")).durable("billing-1")).await.unwrap();
    rules.set(&limited.replace("billing-*", "ledger"));
    node.reload_access().unwrap();
    assert!(!matches!(within("the end", worker.next()).await, Some(Ok(_))));
    assert!(worker.ended().unwrap().to_string().contains("does not own"));
    within("publish", billing.publish_as(Mode::Durable, event(1))).await.unwrap();
    message(&mut ordinary).await;
    assert_not_owner(call(&billing, "billing-set", DurableCommand::Attach(Attachment::default())).await);
    create(&billing, "ledger", "TRUE").await;
}

#[tokio::test]
async fn a_restricted_client_takes_nothing_from_a_wider_subscription() {
    let node = Rules::new(RULES).node("restricted").await;
    let (own, restricted) = (client(&node).await, user(&node, "positive").await);
    create(&own, "orders", "n < 10").await;
    within("publish", own.publish_as(Mode::Durable, event(-1))).await.unwrap();
    assert!(within("attach", restricted.consumer(filter("n < 10")).durable("orders").shared()).await.is_err());
    // A refused attachment must not count as one that permits the deletion.
    assert!(within("delete", restricted.delete_durable("orders")).await.is_err());
    let mut forced = Attachment::default();
    (forced.filter, forced.change) = (Some(filter("n = 1")), FilterChange::Force);
    let attachments = [forced, Attachment::default()].map(DurableCommand::Attach);
    for command in attachments.into_iter().chain([DurableCommand::Peek { limit: 1 }, DurableCommand::Purge]) {
        assert!(call(&restricted, "orders", command.clone()).await.is_err(), "{command:?}");
    }
    assert_eq!(peek(&own, "orders").await, 1);
}

#[tokio::test]
async fn a_dead_letter_of_a_forbidden_event_is_withheld_everywhere() {
    let node = Rules::new(RULES).node("dead-letters").await;
    let (own, screen) = (client(&node).await, user(&node, "screen").await);
    let public = || filter("secret IS NULL");
    within("subscribe", screen.subscribe("plain", public())).await.unwrap();
    assert_eq!(screen.narrowed("plain"), None);
    let mut durable = within("attach", screen.consumer(public()).durable("durable")).await.unwrap();
    create(&own, "peeked", "secret IS NULL").await;
    let dead_letter = Event::builder().attribute("enroute.failed", "pay").attribute("failed.secret", true);
    for event in [dead_letter.build().unwrap(), event(1)] {
        within("publish", own.publish_as(Mode::Durable, event)).await.unwrap();
    }
    assert_eq!(take(&screen, 1).await, [1]);
    assert_eq!(number(&message(&mut durable).await.event), 1);
    let mut replay =
        within("replay", screen.consumer(public()).name("past").since(Duration::from_secs(600))).await.unwrap();
    assert_eq!(number(&message(&mut replay).await.event), 1);
    assert_eq!((peek(&own, "peeked").await, peek(&screen, "peeked").await), (2, 1));
}

#[tokio::test]
async fn the_rules_apply_to_a_filter_set_and_to_each_of_its_filters() {
    let rules = RULES.replace("narrow = true", "narrow = true\nlimits = { subscriptions = 2 }");
    let rules = rules.replace(r#"["orders"]"#, r#"["orders", "wide"]"#);
    let node = Rules::new(&rules).node("filter-sets").await;
    let (other, restricted) = (user(&node, "bob").await, user(&node, "positive").await);
    let own = restricted.filter_set("orders").await.unwrap();
    let batch = [("narrowed", "n < 5"), ("forbidden", "n < 0"), ("good", "n = 7"), ("third", "n = 8")];
    let report = own.put_many(batch.map(|(name, text)| (name.into(), filter(text))).into()).await.unwrap();
    assert_eq!(report.refused.iter().map(|it| &*it.name).collect::<Vec<_>>(), ["forbidden", "third"]);
    let mut worker = own.consumer().await.unwrap();
    for n in [-1, 1] {
        within("publish", other.publish_as(Mode::Durable, event(n))).await.unwrap();
    }
    let first = message(&mut worker).await;
    assert_eq!((number(first.event()), first.matched()), (1, &["narrowed".into()][..]));

    let admin = client(&node).await;
    for name in ["wide", "unclaimed"] {
        admin.filter_set(name).await.unwrap().put("a", filter("n = 1")).await.unwrap();
    }
    for (client, name) in [(&other, "orders"), (&restricted, "wide"), (&other, "unclaimed")] {
        let set = client.filter_set(name).await.unwrap();
        assert_not_owner(set.put("b", filter("n = 2")).await);
        assert_not_owner(set.remove("a").await);
        assert_not_owner(set.list("", None, 10).await);
        assert_not_owner(set.matches(&event(1)).await);
        assert_not_owner(set.queue().consumer(None).await);
        assert_not_owner(set.queue().peek(1).await);
        assert_not_owner(call(client, name, DurableCommand::Attach(Attachment::default())).await);
        assert_not_owner(call(client, name, DurableCommand::Delete).await);
        assert_not_owner(client.delete_durable(name).await);
    }
    call(&user(&node, "admin").await, "unclaimed", DurableCommand::Delete).await.unwrap();
}

#[tokio::test]
async fn closing_counts_an_attempt_for_each_held_message_and_none_for_prefetched_ones() {
    let node = Rules::new(RULES).node("closing").await;
    let own = client(&node).await;
    let (jobs, mut options) =
        (own.durable_handle("jobs").await.unwrap(), enroute_client_core::DurableOptions::default());
    options.max_attempts = Some(1);
    jobs.create(filter("n > 0"), Default::default(), options).await.unwrap();
    for n in 1..=4 {
        within("publish", own.publish_as(Mode::Durable, event(n))).await.unwrap();
    }
    for taken in [&[1, 2][..], &[], &[3]] {
        let worker = client(&node).await;
        let (mut consumer, mut held) =
            (worker.consumer(filter("n > 0")).durable("jobs").shared().await.unwrap(), vec![]);
        for _ in taken {
            held.push(within("a job", consumer.next()).await.unwrap().unwrap());
        }
        assert_eq!(held.iter().map(|it| number(it.event())).collect::<Vec<_>>(), taken);
        worker.close().await;
    }
}

#[tokio::test]
async fn a_restricted_client_adopts_a_set_replaces_it_at_its_limit_and_fails_a_name() {
    let rules = RULES.replace("narrow = true", "narrow = true\nlimits = { subscriptions = 2 }");
    let node = Rules::new(&rules).node("replaced-sets").await;
    let admin = client(&node).await;
    drop(admin.filter_set("orders").await.unwrap().consumer().await.unwrap());
    let own = user(&node, "positive").await.filter_set("orders").await.unwrap();
    own.create(Some(filter("n > 0")), Default::default()).await.unwrap();
    let list = |names: &str| names.chars().map(|name| (name.to_string(), filter("n = 1"))).collect();
    own.replace("", list("ab")).await.unwrap();
    assert!(own.replace("", list("cde")).await.is_err());
    // One removal would not make room while another client's filter takes the set beyond the quota.
    let unlimited = admin.filter_set("orders").await.unwrap();
    unlimited.put("z", filter("n = 2")).await.unwrap();
    assert!(own.replace("a", vec![("a2".into(), filter("n = 1"))]).await.is_err());
    assert!(unlimited.remove("z").await.unwrap());
    unlimited.put("zz", filter("n = 2")).await.unwrap();
    assert!(unlimited.replace("z", Vec::new()).await.unwrap_err().to_string().contains("would also remove"));
    assert_eq!(unlimited.replace("zz", Vec::new()).await.unwrap().removed, 1);
    assert_eq!(own.list("", None, 9).await.unwrap().filters.len(), 2, "a failed call has removed a filter");
    assert_eq!(own.replace("", list("bc")).await.map(|it| (it.stored, it.removed)).unwrap(), (1, 1));

    let mut worker = own.consumer().await.unwrap();
    within("publish", admin.publish_as(Mode::Durable, event(1))).await.unwrap();
    let mut next = async || within("a message", worker.next()).await.unwrap().unwrap();
    assert!(next().await.nack_names(&["a"], "it has not matched").await.is_err());
    next().await.nack_names(&["c"], "no address").await.unwrap();
    let retried = next().await;
    assert_eq!(retried.matched(), ["c".into()]);
    retried.nack_with("later", enroute_types::Retry::After(std::time::Duration::ZERO)).unwrap();
    assert_eq!(next().await.redeliveries(), 3);
}
