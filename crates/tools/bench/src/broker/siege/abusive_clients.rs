//! Abusive clients, each of which repeats one kind of misbehaviour.

use super::{Failure, raw_peers};
use enroute_client::{Builder, Client, SlowSubscriber, connect};
use enroute_filter::{Conjunction, Constraint, Event, Test, ValueRef};
use libp2p::identity::Keypair;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::interval;

/// Number of connections that never send anything.
const SILENT_CONNECTIONS: usize = 200;

/// Number of subscribers that never read.
const STALLED_SUBSCRIBERS: usize = 20;

/// All abusive clients. Dropping the value stops them.
pub(super) struct AbusiveClients {
    _tasks: JoinSet<()>,
    _silent: Vec<TcpStream>,
    _sleeping: Vec<Client>,
    _dialled: TcpListener,
}

/// Connects the abusive clients to a broker.
pub(super) async fn start(address: &str) -> Result<AbusiveClients, Failure> {
    let port = address.rsplit('/').next().unwrap_or_default();
    let silent = (0..SILENT_CONNECTIONS).map(|_| TcpStream::connect(format!("127.0.0.1:{port}")));
    let silent = silent.collect::<Result<Vec<_>, _>>()?;
    let mut sleeping = Vec::new();
    for number in 0..STALLED_SUBSCRIBERS {
        let policy = if number == 0 { SlowSubscriber::PushBack } else { SlowSubscriber::DropOldest };
        let client = Builder::new(address.parse()?).slow_subscriber(policy).connect().await?;
        client.subscribe("all", "kind IS NOT NULL".parse()?).await?;
        sleeping.push(client);
    }
    // The fake brokers announce this address, so that attempts to dial them stay on this machine.
    let dialled = TcpListener::bind("127.0.0.1:0")?;
    let fake_address = format!("/ip4/127.0.0.1/tcp/{}", dialled.local_addr()?.port());

    let liar = Keypair::generate_ed25519();
    let mut tasks = JoinSet::new();
    tasks.spawn(repeat(address.to_owned(), |address| async move { match_patterns(&address).await }));
    tasks.spawn(repeat(address.to_owned(), |address| async move { subscribe_large_filters(&address).await }));
    tasks.spawn(repeat(address.to_owned(), |address| async move { poll_status(&address).await }));
    tasks.spawn(repeat(address.to_owned(), |address| async move { raw_peers::talk_before_hello(&address).await }));
    tasks.spawn(repeat(address.to_owned(), move |address| {
        let (fake_address, liar) = (fake_address.clone(), liar.clone());
        async move { raw_peers::run_malicious_broker(&address, &fake_address, liar).await }
    }));
    Ok(AbusiveClients { _tasks: tasks, _silent: silent, _sleeping: sleeping, _dialled: dialled })
}

/// Repeats an action, reconnecting shortly after the broker disconnects it.
async fn repeat<F: Future<Output = Result<(), Failure>>>(address: String, mut act: impl FnMut(String) -> F) {
    let mut pace = interval(Duration::from_millis(500));
    loop {
        pace.tick().await;
        // Rejection is the expected result.
        let _ = act(address.clone()).await;
    }
}

/// Subscribes with patterns that almost match at every position of the texts that it then publishes.
async fn match_patterns(address: &str) -> Result<(), Failure> {
    let client = connect(address.parse()?).await?;
    for number in 0..10 {
        let pattern = format!("%{}_b{number}%", "a".repeat(15_000));
        client.subscribe(&number.to_string(), format!("text LIKE '{pattern}'").parse()?).await?;
    }
    let event = Event::builder().attribute("text", "a".repeat(60_000)).build()?;
    let mut pace = interval(Duration::from_millis(100));
    loop {
        pace.tick().await;
        client.publish(event.clone()).await?;
    }
}

/// Creates thousands of subscriptions of the maximum size.
async fn subscribe_large_filters(address: &str) -> Result<(), Failure> {
    let client = connect(address.parse()?).await?;
    for number in 0..2_000 {
        let words: Vec<String> = (0..120).map(|index| format!("{index}-{number}-{}", "x".repeat(480))).collect();
        let test = Test::one_of(words.iter().map(|word| ValueRef::String(word)));
        let filter = Conjunction::new([Constraint::new("word", test)]).ok_or("words are something")?.into();
        client.subscribe(&number.to_string(), filter).await?;
    }
    std::future::pending().await
}

/// Requests the status continuously.
async fn poll_status(address: &str) -> Result<(), Failure> {
    let client = connect(address.parse()?).await?;
    let mut pace = interval(Duration::from_millis(20));
    loop {
        pace.tick().await;
        client.status_json().await?;
    }
}
