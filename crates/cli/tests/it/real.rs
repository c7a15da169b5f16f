//! Real brokers over links with injected faults: simulator scenarios, chains with killed brokers, and repeated resets.

use crate::support::program;
use crate::support::{DEADLINE, TempDir};
use enroute_client::{Builder, Client, Delivery};
use enroute_filter::{Event, Filter, ValueRef};
use enroute_netsim::{ClientLine, Dial, Report, Run, Scenario, Step};
use enroute_real::{Network, Plans, Settings, Trial, Wire, run};
use enroute_testkit::size;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, interval, timeout, timeout_at};

/// Each client's required and optional deliveries, added up because the split depends on timing.
fn deliveries(report: &Report) -> Vec<(&str, u64)> {
    let count = |line: &ClientLine| line.verdict.received + line.verdict.optional;
    report.clients.iter().map(|line| (line.client.as_str(), count(line))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scenario_gives_the_same_deliveries_in_virtual_and_in_real_time() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../netsim/scenarios/january-with-faults.toml");
    let mut scenario = Scenario::read(Path::new(path)).expect("a scenario");
    scenario.times.keep_alive_ms = Some(300);
    // The whole month four times takes too long here.
    scenario.steps.retain(|step| !matches!(step, Step::Expect { .. }));
    for step in &mut scenario.steps {
        if let Step::Replay { limit, .. } = step {
            *limit = Some(2_000);
        }
    }
    let simulated = Run::new(scenario.clone(), 1).and_then(Run::run).expect("it runs");
    let scratch = TempDir::new("real-january");
    let settings = Settings { program: program(), folder: scratch.path("brokers").into(), seed: 1, namespaces: false };
    let real = run(scenario, settings).await.expect("it runs");
    assert!(simulated.is_good(), "{simulated}");
    assert!(real.is_good(), "{real}");
    assert_eq!((real.total.lost(), real.publications), (0, 8_000), "{real}");
    assert_eq!(deliveries(&real), deliveries(&simulated), "{real}");
    assert!(real.total.received > 1_000, "{real}");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_arrive_once_despite_process_link_disk_and_clock_faults() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../netsim/scenarios/real/short.toml");
    let trial = Trial::read(Path::new(path)).expect("a scenario");
    let scratch = TempDir::new("real-short");
    let settings =
        Settings { program: program(), folder: scratch.path("brokers").into(), seed: trial.seed(), namespaces: false };
    let report = run(trial, settings).await.expect("it runs");
    assert!(report.is_good() && report.total.received > 100, "{report}");
}

/// Starts a tree of brokers with these links.
async fn start_network(scratch: &TempDir, links: Vec<[usize; 2]>, dial: Dial) -> Network {
    let plans = Plans {
        brokers: (0..=links.len()).map(|index| format!("b{index}")).collect(),
        links: links.into_iter().map(|ends| (ends, Wire::default())).collect(),
        dial,
        program: program(),
        folder: scratch.path("brokers").into(),
        keep_alive_ms: Some(300),
        merge: false,
        namespaces: false,
    };
    let mut network = Network::new(plans).await.expect("ports");
    network.start_all().await.expect("they start");
    network
}

/// A chain of brokers, each with a client that subscribes to everything.
struct Chain {
    network: Network,
    clients: Vec<Option<Client>>,
    round: i64,
    _scratch: TempDir,
}

/// Matches every event that the chain's clients publish.
fn everything() -> Filter {
    Filter::parse("round >= 0").expect("a filter")
}

impl Chain {
    async fn start(length: usize) -> Chain {
        let scratch = TempDir::new(&format!("real-chain-{length}"));
        let network = start_network(&scratch, (1..length).map(|index| [index - 1, index]).collect(), Dial::One).await;
        let mut chain = Chain { network, clients: vec![None; length], round: 0, _scratch: scratch };
        for index in 0..length {
            chain.connect(index).await;
        }
        chain.network.settle(DEADLINE).await.expect("it settles");
        chain
    }

    /// Connects a client and subscribes in the background, because confirmation may need brokers that are still down.
    async fn connect(&mut self, index: usize) {
        let address = self.network.address(index).expect("it runs");
        let client = Builder::new(address).connect().await.expect("it serves clients");
        let subscribing = client.clone();
        self.clients[index] = Some(client);
        tokio::spawn(async move { subscribing.subscribe("all", everything()).await });
    }

    /// Kills and restarts brokers, and waits until events flow between all pairs of clients again.
    async fn kill_and_restart(&mut self, indices: &[usize]) -> Duration {
        for &index in indices {
            self.clients[index] = None;
            self.network.kill(index).await.expect("it dies");
        }
        let start = Instant::now();
        for &index in indices {
            self.network.start(index).await.expect("it starts");
            self.connect(index).await;
        }
        let mut rounds = interval(Duration::from_millis(50));
        loop {
            rounds.tick().await;
            // A lost event should cost little time, but a slow machine needs more for one that arrives.
            if self.all_directions(Duration::from_millis(500).max(start.elapsed() / 4)).await {
                return start.elapsed();
            }
            assert!(start.elapsed() < DEADLINE, "{indices:?} killed: some direction stays dead");
        }
    }

    /// Publishes at each broker, and returns whether every client received every event in time. Panics on a duplicate.
    async fn all_directions(&mut self, time_limit: Duration) -> bool {
        self.round += 1;
        let clients: Vec<&Client> = self.clients.iter().flatten().collect();
        for (index, client) in clients.iter().enumerate() {
            let event = Event::builder().attribute("round", self.round).attribute("from", index as i64);
            // The receipt would wait for brokers that are still reconnecting.
            client.publish_nowait(event.build().expect("an event")).await.expect("the broker is there");
        }
        let until = Instant::now() + time_limit;
        for client in &clients {
            let mut missing: BTreeSet<i64> = (0..clients.len() as i64).collect();
            while !missing.is_empty() {
                let Ok(Some(delivery)) = timeout_at(until, client.next()).await else { return false };
                let [round, from] = ["round", "from"].map(|name| integer(&delivery, name));
                if round == self.round {
                    assert!(missing.remove(&from), "twice: event {} of round {round}", delivery.id);
                }
            }
        }
        true
    }
}

fn integer(delivery: &Delivery, name: &str) -> i64 {
    match delivery.event.get(name) {
        Some(ValueRef::Int(number)) => number,
        other => panic!("{name} is {other:?}"),
    }
}

/// Kills every single broker and every pair of brokers in each chain.
#[tokio::test(flavor = "multi_thread")]
async fn chains_deliver_in_all_directions_soon_after_brokers_were_killed() {
    let chains = (3..=size(5, 6)).map(|length| async move {
        let mut chain = Chain::start(length).await;
        for first in 0..length {
            for second in first..length {
                let indices: BTreeSet<usize> = [first, second].into();
                let indices: Vec<usize> = indices.into_iter().collect();
                let took = chain.kill_and_restart(&indices).await;
                println!("{length} brokers, {indices:?} killed: all directions after {took:?}");
            }
        }
    });
    futures::future::join_all(chains).await;
}

/// Resets connections while one broker announces 10,000 filters to each of ten others.
#[tokio::test(flavor = "multi_thread")]
async fn resets_in_the_middle_of_a_sync_lose_no_filter() {
    const FILTERS: u64 = 10_000;
    const PUBLISHERS: usize = 10;
    let resets = size(50, 200);
    let scratch = TempDir::new("real-resets");
    let mut network = start_network(&scratch, (1..=PUBLISHERS).map(|index| [0, index]).collect(), Dial::Both).await;
    let connect = |network: &Network, index: usize| Builder::new(network.address(index).expect("it runs")).connect();
    let mut publishers = Vec::new();
    for index in 1..=PUBLISHERS {
        let publisher = connect(&network, index).await.expect("it serves clients");
        // Only brokers with publishers receive other brokers' filters.
        publisher.publish(Event::builder().attribute("n", -1).build().expect("an event")).await.expect("published");
        publishers.push(publisher);
    }
    let subscriber = connect(&network, 0).await.expect("it serves clients");
    let mut asked = tokio::task::JoinSet::new();
    for number in 0..FILTERS {
        let subscriber = subscriber.clone();
        let filter = Filter::parse(&format!("n = {number}")).expect("a filter");
        asked.spawn(async move { subscriber.subscribe(&number.to_string(), filter).await });
    }
    // Reset slowly enough that links come up in between, so that there is a sync to interrupt.
    let (mut ticks, deadline) = (interval(Duration::from_millis(100)), Instant::now() + DEADLINE);
    while network.struck() < resets {
        ticks.tick().await;
        for link in 0..PUBLISHERS {
            network.reset(link);
        }
        while let Some(answer) = asked.try_join_next() {
            answer.expect("no panic").expect("not refused");
        }
        assert!(Instant::now() < deadline, "only {} connections to reset", network.struck());
    }
    let open = asked.len();
    println!("{resets} connections reset, {open} of {FILTERS} subscriptions not answered yet");
    while let Some(answer) = timeout(DEADLINE, asked.join_next()).await.expect("answered in time") {
        answer.expect("no panic").expect("not refused");
    }
    let (_, statuses) = network.settle(DEADLINE).await.expect("it settles, with as many filters held as announced");
    for (index, publisher) in (1..).zip(&publishers) {
        let held: u64 = statuses[&index].broker.brokers.iter().map(|broker| broker.interest).sum();
        assert_eq!(held, FILTERS, "at {}", network.name(index));
        let number = FILTERS - index as u64;
        let event = Event::builder().attribute("n", number as i64).build().expect("an event");
        publisher.publish(event).await.expect("published");
        let delivery = timeout(DEADLINE, subscriber.next()).await.expect("in time").expect("connected");
        assert_eq!(*delivery.subscriptions, [std::sync::Arc::from(number.to_string())]);
    }
}

/// The phases wait for real timeouts, so the short size divides them among three fleets of six sites, which run at once.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "gateway")]
async fn a_fleet_of_fifty_delivers_everything_with_the_simulated_traffic() {
    use enroute_netsim::fleet::{Phase, Plan};
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../netsim/scenarios/fleet/sites.toml");
    let (sites, fleets) = size((6, 3), (50, 1));
    let mut plan = Plan::read(Path::new(path), Some(sites), None).expect("a scenario").expect("a fleet");
    for phase in &mut plan.phases {
        match phase {
            Phase::Idle { seconds } => *seconds = 0,
            Phase::Readings { count, .. } | Phase::Commands { count, .. } => *count = 1,
            _ => {}
        }
    }
    let run_fleet = async |fleet| {
        let mut plan = plan.clone();
        plan.phases = plan.phases.into_iter().skip(fleet).step_by(fleets).collect();
        let scratch = TempDir::new(&format!("real-fleet-{fleet}"));
        let report =
            enroute_real::fleet::run(&plan, &program(), Path::new(&scratch.path("brokers"))).await.expect("it runs");
        let real = report.real.as_ref().expect("a real run");
        // Each fleet begins with a phase in which the sites join.
        assert!(report.is_good() && real.phases.len() == 1 + 9 / fleets, "{report}");
        let ratio = real.uplink_bytes() as f64 / report.simulated.uplink_bytes() as f64;
        assert!((0.7..=1.4).contains(&ratio), "{report}");
        real.deliveries
    };
    let deliveries = futures::future::join_all((0..fleets).map(run_fleet)).await;
    assert!(deliveries.iter().sum::<u64>() >= 20 * sites as u64, "{deliveries:?}");
}

/// This seed has archives and a nested leaf.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "gateway")]
async fn ordinary_faults_only_delay_the_events_of_every_kind_of_reader() {
    use enroute_real::ordinary::{Plan, run};
    let (plan, scratch) = (Plan::draw(3, Duration::from_secs(15), false), TempDir::new("real-ordinary"));
    let report = run(&plan, &program(), Path::new(&scratch.path("brokers"))).await.expect("it runs");
    assert!(report.is_good() && report.deliveries() > 100, "{report}");
}
