//! Live queries through brokers, and the access rules for tables.

use crate::support::{
    Rules, address, client, directory, filter, linked, listening, message, now, plain, start, until, within,
};
use enroute_client::Builder;
use enroute_node::consumer::{Consumer, ConsumerError};
use enroute_node::live::{Change, LeaveReason, LiveQuery, Query, ServedTable, Source, TableOptions, Warning};
use enroute_node::{
    Client, ClientError, DurableOptions, Event, Invitation, Invited, Keypair, Mode, Node, Options, Refusal,
    RejectionKind, Settings, StartPosition,
};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
const EXCLUDES: &str = "publish = 'secret IS NULL'\nsubscribe = 'secret IS NULL'";
const READS_NORTH: &str = "publish = \"enroute.ask = 'north'\"\nsubscribe = \"enroute.table = 'north'\"";

fn rule(who: &str, rights: &str) -> String {
    format!("[[access.rule]]\nname = '{who}'\nwho = ['{who}']\n{rights}\n")
}

fn row(key: i64, is_secret: bool) -> Event {
    let event = Event::builder().attribute("k", key);
    if is_secret { event.attribute("secret", true) } else { event }.build().unwrap()
}

fn options() -> TableOptions {
    TableOptions::new(filter("k >= 0"), "k")
}

async fn user(node: &Node, name: &str) -> Client {
    within("connect", node.client_for(Some(name), Options::default())).await.unwrap()
}

async fn publish(client: &Client, mode: Mode, event: Event) {
    within("publish", client.publish_as(mode, event)).await.unwrap();
}

async fn query(client: &Client, source: Source) -> Result<LiveQuery, ClientError> {
    within("the query", client.live(source, Query::default().timeout(HOUR))).await
}

async fn next(live: &mut LiveQuery) -> Change {
    within("a change", live.next()).await.unwrap_or_else(|| panic!("{:?}", live.ended()))
}

/// Returns the changes up to and including the entry of a key.
async fn changes_until(live: &mut LiveQuery, key: i64) -> Vec<Change> {
    let mut changes = Vec::new();
    while !matches!(changes.last(), Some(Change::Enter(row)) if row.key == key.into()) {
        changes.push(next(live).await);
    }
    changes
}

/// Serves the table `north` with a secret row.
async fn serve_secret(own: &Client) -> ServedTable {
    let table = within("the table", own.serve_table("north", options())).await.unwrap();
    publish(own, Mode::BestEffort, row(1, true)).await;
    table
}

/// Reads the secret row from `north`, which sends asks and pages through the network.
async fn read_secret(client: &Client) {
    let mut live = query(client, Source::named("north")).await.unwrap();
    changes_until(&mut live, 1).await;
    live.close().await;
}

fn is_denied<T>(result: Result<T, ClientError>) -> bool {
    matches!(result, Err(ClientError::Refused(Refusal::NotPermitted(_))))
}

/// An ask and a page as events, without valid payloads.
fn table_events() -> [Event; 2] {
    [r#"{"enroute.ask":"north"}"#, r#"{"enroute.table":"north","enroute.reader":0}"#]
        .map(|json| enroute_filter::JsonReader::default().read(json).unwrap())
}

#[tokio::test]
async fn a_query_leaves_its_client_as_it_was() {
    let node = listening().await;
    let (server, reader) = (client(&node).await, client(&node).await);
    // The reader starts first and would retry only after ten minutes, so the table's start must wake it.
    let mut live = query(&reader, Source::named("north")).await.unwrap();
    within("advertise", server.advertise("rows", filter("k >= 0"))).await.unwrap();
    let table = within("the table", server.serve_table("north", options().max_readers(1))).await.unwrap();
    assert_eq!(next(&mut live).await, Change::Ready);
    for (key, client) in [(1, &server), (2, &reader)] {
        publish(client, Mode::BestEffort, row(key, false)).await;
        changes_until(&mut live, key).await;
    }
    let mut refused = query(&reader, Source::named("north")).await.unwrap();
    assert_eq!(within("the refusal", refused.next()).await, None);
    assert!(refused.ended().unwrap().to_string().contains("limit of 1 readers"));
    let Err(ClientError::Refused(invalid)) = query(&reader, Source::named("")).await else { panic!("accepted") };
    assert_eq!(invalid.rejection().unwrap().kind, RejectionKind::InvalidArgument);
    drop((live, refused, table));
    until(&node, "the end of all subscriptions", |status| status.broker.subscriptions == 0).await;
}

#[tokio::test]
async fn a_rule_that_only_excludes_events_grants_no_table() {
    let serves = "publish = \"enroute.table = 'north'\"\nsubscribe = \"k >= 0 OR enroute.ask = 'north'\"";
    let narrows = "publish = 'TRUE'\nsubscribe = 'secret IS NULL'\nnarrow = true";
    let excludes = &*format!("{EXCLUDES}\nowns = ['durable', 'group', 'foreign']");
    let rules = [("user:eve", excludes), ("user:ann", READS_NORTH), ("user:sam", serves), ("user:ned", narrows)];
    let node = Rules::new(&rules.map(|(who, rights)| rule(who, rights)).concat()).node("live-rules").await;
    let (own, eve, ann) = (client(&node).await, user(&node, "eve").await, user(&node, "ann").await);
    let _table = within("the table", user(&node, "sam").await.serve_table("north", options())).await.unwrap();

    assert!(is_denied(query(&eve, Source::named("north")).await));
    assert!(is_denied(query(&user(&node, "ned").await, Source::named("north")).await));
    assert!(is_denied(query(&ann, Source::named("south")).await));
    assert!(is_denied(within("the table", ann.serve_table("north", options())).await));
    assert!(is_denied(
        within("subscribe", eve.subscribe("it", filter("secret IS NULL AND enroute.table = 'north'"))).await
    ));
    for event in table_events() {
        for mode in [Mode::BestEffort, Mode::Reliable, Mode::Durable] {
            assert!(is_denied(within("publish", eve.publish_as(mode, event.clone())).await));
        }
        assert!(is_denied(within("request", eve.request_all(event)).await));
    }

    let all = || filter("secret IS NULL");
    let mut plain = within("subscribe", eve.consumer(all()).name("plain")).await.unwrap();
    let mut replay = within("replay", eve.consumer(all()).name("replay").since(HOUR)).await.unwrap();
    let mut durable = within("durable", eve.consumer(all()).durable("durable")).await.unwrap();
    let mut group = within("group", eve.consumer(all()).group("group")).await.unwrap();
    let mut unrestricted = within("subscribe", own.consumer(all()).name("all")).await.unwrap();
    publish(&own, Mode::BestEffort, row(1, true)).await;
    read_secret(&ann).await;
    while message(&mut unrestricted).await.event.get("enroute.ask").is_none() {}
    // Pages are never durable, but a rule must hold for a stored one too.
    for event in table_events() {
        publish(&own, Mode::Durable, event).await;
    }
    let marker = row(2, false);
    publish(&own, Mode::Durable, marker.clone()).await;
    assert_eq!(message(&mut plain).await.event, marker);
    assert_eq!(message(&mut replay).await.event, marker);
    assert_eq!(message(&mut durable).await.event, marker);
    assert_eq!(message(&mut group).await.event, marker);
    let mut history = within("replay", eve.consumer(all()).name("history").since(HOUR)).await.unwrap();
    assert_eq!(message(&mut history).await.event, marker);

    // An unrestricted client's subscription has stored them.
    let handle = async |client: &Client| within("the handle", client.durable_handle_here("foreign")).await.unwrap();
    within("create", handle(&own).await.create(all(), StartPosition::Start, DurableOptions::default())).await.unwrap();
    let mut stored = within("consume", handle(&own).await.consumer(None)).await.unwrap();
    while message(&mut stored).await.event != table_events()[0] {}
    drop(stored);
    let foreign = handle(&eve).await;
    let peeked = within("peek", foreign.peek(10)).await.unwrap_or_default();
    assert!(!format!("{peeked:?}").contains("enroute."), "{peeked:?}");
    if let Ok(mut foreign) = within("consume", foreign.consumer(None)).await {
        match within("an event or the end", foreign.next()).await.unwrap() {
            Ok(first) => assert_eq!(first.event, marker),
            Err(error) => assert!(matches!(error, ConsumerError::Ended(_)), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_leaf_gets_and_sends_only_the_tables_that_its_rule_names() {
    let keys = [(); 2].map(|()| Keypair::generate_ed25519());
    let [excluded, named] = keys.each_ref().map(|key| key.public().to_peer_id().to_string());
    let hub = Rules::new(&(rule(&excluded, EXCLUDES) + &rule(&named, READS_NORTH))).node("live-leaves").await;
    let mut leaves = Vec::new();
    for key in keys {
        let leaf = start(Node::builder().leaf([address(&hub)]).keypair(key)).await;
        within("attach", leaf.joined(1)).await.unwrap();
        leaves.push(leaf);
    }
    let (own, eve) = (client(&hub).await, client(&leaves[0]).await);
    let _table = serve_secret(&own).await;
    let mut below = within("subscribe", eve.consumer(filter("secret IS NULL")).name("all")).await.unwrap();
    read_secret(&client(&leaves[1]).await).await;
    assert_isolated(&own, &eve, &mut below).await;
}

/// Checks that a restricted broker's subscription has got no asks or pages, and that its own do not reach `own`.
async fn assert_isolated(own: &Client, restricted: &Client, consumer: &mut Consumer) {
    publish(own, Mode::BestEffort, row(2, false)).await;
    assert_eq!(message(consumer).await.event, row(2, false));
    let wanted = filter("k = 3 OR enroute.ask = 'south' OR enroute.table = 'south'");
    let mut forged = within("subscribe", own.consumer(wanted).name("forged")).await.unwrap();
    let ask = Event::builder().attribute("enroute.ask", "south");
    let page = Event::builder().attribute("enroute.table", "south").attribute("enroute.reader", 0);
    for event in [ask.build().unwrap(), page.build().unwrap(), row(3, false)] {
        publish(restricted, Mode::BestEffort, event).await;
    }
    assert_eq!(message(&mut forged).await.event, row(3, false));
}

#[tokio::test]
async fn an_invitation_grants_only_the_tables_that_it_and_the_rule_name() {
    let network = Keypair::generate_ed25519();
    let invite = |role, [publish, subscribe]: [Option<&str>; 2]| {
        let key = Keypair::generate_ed25519();
        let invitation = Invitation::new(&network, key.public().to_peer_id(), role, now(), 365);
        let invitation = Invitation { publish: publish.map(filter), subscribe: subscribe.map(filter), ..invitation };
        (key, invitation.sign(&network).unwrap())
    };
    let member = |(key, invitation)| {
        let mut settings = Settings::default();
        settings.invitation = Some(invitation);
        plain().keypair(key).settings(settings)
    };
    let names = [Some("enroute.ask = 'north'"), Some("enroute.table = 'north'")];
    let clients = [names, names, [Some("secret IS NULL"); 2]].map(|filters| invite(Invited::Client, filters));
    let rules = clients.iter().zip([READS_NORTH, EXCLUDES, READS_NORTH]);
    let rules: String = rules.map(|((key, _), rights)| rule(&key.public().to_peer_id().to_string(), rights)).collect();
    let read = move || enroute_node::AccessRules::from_toml(&rules).map_err(|error| error.to_string());
    let hub = start(member(invite(Invited::Core, [None; 2])).data_dir(directory("live-invited")).access(read)).await;
    let other = start(member(invite(Invited::Core, [Some("secret IS NULL"); 2])).peer(address(&hub))).await;
    linked(&hub, &[&other]).await;
    let (own, eve) = (client(&hub).await, client(&other).await);
    let _table = serve_secret(&own).await;
    let mut beyond = within("subscribe", eve.consumer(filter("secret IS NULL")).name("all")).await.unwrap();
    for (index, (key, invitation)) in clients.into_iter().enumerate() {
        let builder = Builder::new(address(&hub)).keypair(key).invitation(&invitation);
        let client = within("connect", builder.connect()).await.unwrap();
        match index {
            0 => read_secret(&client).await,
            _ => assert!(is_denied(query(&client, Source::named("north")).await), "client {index}"),
        }
    }
    assert_isolated(&own, &eve, &mut beyond).await;
}

#[tokio::test]
async fn a_private_table_shows_nothing_beyond_the_rights_of_its_reader() {
    let rights = |filter: &str| rule("user:eve", &format!("subscribe = '{filter}'\nnarrow = true"));
    let rules = Rules::new(&rights("secret IS NULL"));
    let node = rules.node("live-private").await;
    let (own, eve) = (client(&node).await, user(&node, "eve").await);
    publish(&own, Mode::Durable, row(1, true)).await;
    publish(&own, Mode::Durable, row(2, false)).await;
    let mut replayed = query(&eve, options().since(HOUR).into()).await.unwrap();
    let mut plain = query(&eve, options().into()).await.unwrap();
    for event in [row(3, true), row(2, true), row(4, false)] {
        publish(&own, Mode::Durable, event).await;
    }
    let narrowed = Change::Warning(Warning::Narrowed(filter("k >= 0 AND secret IS NULL")));
    for (live, keys) in [(&mut replayed, &[2, 4][..]), (&mut plain, &[4])] {
        let mut changes = changes_until(live, 4).await;
        assert_eq!(changes.remove(0), narrowed);
        changes.retain(|change| *change != Change::Ready);
        let entered = keys.iter().map(|key| format!(r#"{{"change":"enter","key":{key},"attributes":{{"k":{key}}}}}"#));
        assert!(changes.iter().map(Change::to_json).eq(entered), "{changes:?}");
    }

    // Rows leave when the rights shrink, and the query ends when they are gone.
    rules.set(&rights("secret IS NULL AND k > 4"));
    node.reload_access().unwrap();
    while next(&mut plain).await != (Change::Leave { key: 4.into(), why: LeaveReason::Evicted }) {}
    rules.set(&rights("k < 0"));
    node.reload_access().unwrap();
    while within("the end", plain.next()).await.is_some() {}
    assert!(is_denied::<()>(Err(plain.ended().unwrap())));
}

#[tokio::test]
async fn a_right_narrows_the_rows_of_a_named_table() {
    let rights = READS_NORTH.replace("enroute.table = 'north'", "enroute.rows = 'north' AND secret IS NULL");
    let node = Rules::new(&rule("user:ann", &rights)).node("live-rows").await;
    let (own, ann) = (client(&node).await, user(&node, "ann").await);
    let _table = serve_secret(&own).await;
    let mut pages = within("subscribe", ann.consumer(filter("enroute.table = 'north'")).name("pages")).await.unwrap();
    read_secret(&own).await;
    let mut live = query(&ann, Source::named("north")).await.unwrap();
    assert_eq!(next(&mut live).await, Change::Ready);
    let first = message(&mut pages).await;
    assert_eq!(first.event.get("enroute.where"), Some("secret IS NULL".into()), "the pages of others are withheld");

    publish(&own, Mode::BestEffort, Event::from_document(r#"{"k":2,"secret":{"pin":1}}"#).unwrap()).await;
    publish(&own, Mode::BestEffort, row(3, false)).await;
    assert_eq!(changes_until(&mut live, 3).await.len(), 1);
    publish(&own, Mode::BestEffort, row(3, true)).await;
    assert_eq!(next(&mut live).await, Change::Leave { key: 3.into(), why: LeaveReason::Unmatched });
    assert!(is_denied(query(&ann, Source::named("south")).await));
}
