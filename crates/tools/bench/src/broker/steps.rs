//! Measures how long a single step blocks a broker's core, with the largest and most expensive filters and events
//! allowed.
//!
//! Steps are timed in thread CPU time, so other processes have little effect.

use crate::clock::thread_time;
use enroute_broker::output::Output;
use enroute_broker::{Broker, Config, Identity, Input, Neighbour};
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Limits, Test, ValueRef};
use enroute_types::{BrokerId, ClientId, Command, ControlBatch, LinkId, Message, RequestId, Role, Time, start_nonce};
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of 60 kB filters for one client.
const FILTERS: usize = 500;
/// Number of subscriptions between status requests.
const STATUS_INTERVAL: usize = 50;
/// Number of typical, small filters.
const ORDINARY_FILTERS: usize = 100_000;
/// Number of typical filters per client.
const FILTERS_PER_CLIENT: usize = 1_000;
/// The client whose filter covers all others.
const COVERING_CLIENT: u64 = 1 << 32;
/// Number of published events.
const EVENTS: u64 = 50;

/// The steps of one kind, and how long each took.
#[derive(Default)]
pub(crate) struct Steps(Vec<Duration>);

impl Steps {
    pub(crate) fn time<T>(&mut self, step: impl FnOnce() -> T) -> T {
        let begun = thread_time();
        let result = step();
        self.0.push(thread_time() - begun);
        result
    }

    /// The sum of all steps.
    pub(crate) fn total(&self) -> Duration {
        self.0.iter().sum()
    }

    /// The memory that the recorded times occupy.
    pub(crate) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<Duration>()
    }

    /// The median and the maximum, as two table cells.
    pub(crate) fn summary(mut self) -> String {
        self.0.sort_unstable();
        let [median, longest] = [self.0.len() / 2, self.0.len().saturating_sub(1)].map(|place| self.0.get(place));
        format!("{:.1?} | {:.1?}", median.copied().unwrap_or_default(), longest.copied().unwrap_or_default())
    }
}

/// A kind of filter of about 60 kB: its description, and a generator that takes a filter's number.
struct Kind(&'static str, fn(usize) -> Option<Filter>);

const KINDS: [Kind; 7] = [
    Kind("a set of 120 long strings", |number| one_of(120, |word| format!("{word}-{number}-{}", "x".repeat(480)))),
    Kind("a set of 5,000 short strings", |number| one_of(5_000, |word| format!("{word}-{number}"))),
    Kind("a set of 500 strings, all but the last in each", |number| {
        one_of(500, |word| if word < 499 { format!("{word:03}{}", "x".repeat(110)) } else { format!("y{number}") })
    }),
    Kind("60 patterns", |number| {
        any_of(60, |term| Some(vec![like(&format!("%a{term}_{}{number}%", "y".repeat(900)))?]))
    }),
    Kind("a pattern of 15,000 characters", |number| {
        Conjunction::new([like(&format!("%{}_b{number}%", "a".repeat(15_000)))?]).map(Filter::from)
    }),
    Kind("250 attributes", |number| {
        let text = format!("{}{number}", "y".repeat(200));
        let constraints = (0..250).map(|name| Constraint::compare(format!("a{name}"), Comparison::Eq, text.as_str()));
        Conjunction::new(constraints).map(Filter::from)
    }),
    Kind("250 conjunctions", |number| {
        any_of(250, |term| {
            let text = format!("{}{number}", "y".repeat(180));
            let number = i64::try_from(number).ok()?;
            let low = Constraint::compare(format!("b{}", term % 7), Comparison::Gt, number);
            Some(vec![Constraint::compare(format!("a{term}"), Comparison::Eq, text.as_str()), low])
        })
    }),
];

fn one_of(count: usize, word: impl Fn(usize) -> String) -> Option<Filter> {
    let words: Vec<String> = (0..count).map(word).collect();
    let test = Test::one_of(words.iter().map(|word| ValueRef::String(word)));
    Conjunction::new([Constraint::new("word", test)]).map(Filter::from)
}

fn any_of(count: usize, term: impl Fn(usize) -> Option<Vec<Constraint>>) -> Option<Filter> {
    let conjunctions: Option<Vec<Conjunction>> = (0..count).map(|number| Conjunction::new(term(number)?)).collect();
    Filter::any_of(conjunctions?, &Limits::default()).ok()
}

fn like(pattern: &str) -> Option<Constraint> {
    Some(Constraint::new("text", Test::like(pattern, None).ok()?))
}

/// A broker core with a virtual clock.
pub(crate) struct Core {
    pub(crate) broker: Broker,
    pub(crate) now: Time,
}

impl Core {
    pub(crate) fn new() -> Core {
        Core::named("core")
    }

    pub(crate) fn named(name: &str) -> Core {
        let mut core = Core::starting(name);
        core.handle(Input::PeersTried);
        core
    }

    /// Returns a core that has had no input.
    pub(crate) fn starting(name: &str) -> Core {
        let identity = Identity {
            id: BrokerId::of_peer(name),
            peer_id: name.into(),
            incarnation: 1,
            start_nonce: start_nonce(1),
            addresses: Vec::new(),
            invitation: None,
            letter_key: None,
        };
        let broker = Broker::new(identity, Config::default(), Time(0));
        Core { broker, now: Time(0) }
    }

    pub(crate) fn handle(&mut self, input: Input) {
        drop(self.answers(input));
    }

    /// Publishes an event, and returns whether a client receives it.
    pub(crate) fn delivers(&mut self, event: &Event) -> bool {
        let mut outputs = Vec::new();
        let input = Input::Publish { client: ClientId(2), request: RequestId(1), event: event.clone() };
        self.broker.process(input, self.now, &mut outputs);
        outputs.iter().any(|output| matches!(output, Output::Deliver { .. }))
    }

    /// Handles an input and returns its outputs.
    fn answers(&mut self, input: Input) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.broker.process(input, self.now, &mut outputs);
        outputs
    }

    /// Disconnects the client and runs timers until its subscriptions are removed. Returns the steps.
    pub(crate) fn disconnect(&mut self) -> Result<Steps, String> {
        let mut steps = Steps::default();
        steps.time(|| self.handle(Input::ClientDisconnected { client: ClientId(1) }));
        while self.broker.brief_status().forest_nodes > 0 {
            self.now = self.broker.wake_at().ok_or("the broker forgets nothing")?;
            steps.time(|| self.handle(Input::Timer));
        }
        Ok(steps)
    }

    pub(crate) fn subscribe(&mut self, number: usize, filter: Filter) {
        self.subscribe_as(1, number, filter);
    }

    /// Adds a batch of subscriptions, each named after its number.
    pub(crate) fn subscribe_all(&mut self, some: Vec<(usize, Filter)>) {
        let names: Vec<String> = some.iter().map(|(number, _)| number.to_string()).collect();
        let coming: Vec<_> = names.iter().zip(&some).map(|(name, (_, filter))| (&**name, filter)).collect();
        self.broker.prefetch_subscriptions(ClientId(1), &coming);
        for (number, filter) in some {
            self.subscribe(number, filter);
        }
    }

    pub(crate) fn subscribe_as(&mut self, client: u64, number: usize, filter: Filter) {
        let command = Command::Subscribe { name: number.to_string().into(), filter };
        self.handle(Input::Command { client: ClientId(client), request: RequestId(number as u64), command });
    }
}

/// The only link.
const LINK: LinkId = LinkId(1);
/// Virtual time after which two brokers are assumed to have converged.
const CONVERGENCE_TIME: Duration = Duration::from_secs(10);

/// Links a broker that has subscriptions to one that has a publisher. Returns the steps of the announcing broker and
/// those of the receiving broker.
pub(crate) fn link_brokers(announcer: &mut Core, listener: &mut Core) -> [Steps; 2] {
    let command = Command::Advertise { name: "all".into(), filter: Filter::always() };
    listener.handle(Input::Command { client: ClientId(1), request: RequestId(1), command });
    let mut cores = [announcer, listener];
    let ids = [0, 1].map(|side: usize| cores[side].broker.id());
    let mut inputs = VecDeque::new();
    for side in [0, 1] {
        let neighbour = Neighbour {
            broker: ids[1 - side],
            role: Role::Core,
            peer_id: if side == 0 { "publisher" } else { "core" }.into(),
            incarnation: 1,
            start_nonce: start_nonce(1),
            dialled_by: ids[0],
            dial: 1,
            cost: 1,
            told_incarnation: 1,
        };
        inputs.push_back((side, Input::LinkUp { link: LINK, neighbour }));
    }
    exchange_messages(&mut cores, inputs)
}

/// Passes messages between two brokers until they converge, and returns the steps of each.
fn exchange_messages(cores: &mut [&mut Core; 2], mut inputs: VecDeque<(usize, Input)>) -> [Steps; 2] {
    let mut steps = [(); 2].map(|()| Steps::default());
    let settled = cores[0].now + CONVERGENCE_TIME;
    loop {
        while let Some((side, input)) = inputs.pop_front() {
            let answers = steps[side].time(|| cores[side].answers(input));
            inputs.extend(answers.into_iter().flat_map(arrivals).map(|input| (1 - side, input)));
        }
        let next = cores.iter().filter_map(|core| core.broker.wake_at()).min();
        let Some(now) = next.filter(|now| *now < settled) else { return steps };
        for side in [0, 1] {
            cores[side].now = now;
            inputs.push_back((side, Input::Timer));
        }
    }
}

/// Adds and removes a filter that covers all others, first in an unlinked broker and then with a second broker that
/// receives the announcements. Returns the steps of each broker.
fn toggle_covering_filter(announcer: &mut Core, above: &Filter) -> [Steps; 2] {
    let (mut listener, mut all) = (Core::named("publisher"), [(); 2].map(|()| Steps::default()));
    for is_alone in [true, false] {
        if !is_alone {
            drop(link_brokers(announcer, &mut listener));
        }
        let subscribe = Command::Subscribe { name: "above".into(), filter: above.clone() };
        for command in [subscribe, Command::Unsubscribe { name: "above".into() }] {
            let input = Input::Command { client: ClientId(COVERING_CLIENT), request: RequestId(1), command };
            let steps = exchange_messages(&mut [&mut *announcer, &mut listener], [(0, input)].into());
            for (all, steps) in all.iter_mut().zip(steps) {
                all.0.extend(steps.0);
            }
        }
    }
    all
}

/// Returns the inputs that an output causes at the other end of the link.
fn arrivals(output: Output) -> Vec<Input> {
    match output {
        Output::Send { message, .. } => {
            split_batch(message).into_iter().map(|message| Input::Message { link: LINK, message }).collect()
        }
        // Brokers send their statements in frames.
        Output::Forward { frame, .. } => vec![Input::Event { link: LINK, frame }],
        _ => Vec::new(),
    }
}

/// Splits a batch of control messages into single ones, as a node does for its core.
fn split_batch(message: Message) -> Vec<Message> {
    match message {
        Message::Routed(ControlBatch(letters)) => {
            letters.into_iter().map(|letter| Message::Routed(ControlBatch(vec![letter]))).collect()
        }
        message => vec![message],
    }
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a filter or an event cannot be made.
pub fn run() -> Result<(), String> {
    println!(
        "| filters | subscribe: median | longest | one above all comes and goes: longest | status: median | longest | forget a piece: median | longest |"
    );
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    for Kind(name, filter) in KINDS {
        let [subscribed, above, told, forgotten] =
            with_filters(filter).ok_or_else(|| format!("no filter of {name}"))?;
        let above = above.0.iter().max().copied().unwrap_or_default();
        println!("| {name} | {} | {above:.1?} | {} | {} |", subscribed.summary(), told.summary(), forgotten.summary());
    }
    for (name, above) in
        [("everything", Filter::always()), ("`dest IS NOT NULL`", is_present("dest").ok_or("no filter")?)]
    {
        let [telling, told] = toggle_covering_filter(&mut with_ordinary_filters()?, &above);
        println!(
            "\n{name} comes and goes above {ORDINARY_FILTERS} filters: {}; with announcements: {}",
            telling.summary(),
            told.summary()
        );
    }
    let published = with_patterns().ok_or("no event")?;
    println!("\nan event of 60 kB against ten patterns that nearly fit everywhere: {}", published.summary());
    Ok(())
}

fn with_filters(filter: fn(usize) -> Option<Filter>) -> Option<[Steps; 4]> {
    let [mut subscribed, mut told] = [(); 2].map(|()| Steps::default());
    let mut core = Core::new();
    for number in 0..FILTERS {
        // Decode the filter, as a broker does for a client.
        let filter = Filter::from_bytes(&filter(number)?.to_bytes()).ok()?;
        subscribed.time(|| core.subscribe(number, filter));
        if number % STATUS_INTERVAL == STATUS_INTERVAL - 1 {
            told.time(|| core.broker.status());
        }
    }
    let above = is_present(filter(0)?.conjunctions()[0].constraints()[0].attribute())?;
    let [above, _] = toggle_covering_filter(&mut core, &above);
    Some([subscribed, above, told, core.disconnect().ok()?])
}

fn is_present(attribute: &str) -> Option<Filter> {
    Conjunction::new([Constraint::new(attribute, Test::Present)]).map(Filter::from)
}

/// A broker with filters of which none covers another.
fn with_ordinary_filters() -> Result<Core, String> {
    let mut core = Core::new();
    for number in 0..ORDINARY_FILTERS {
        let text = format!("dest = 'A{}' AND flight = {number}", number % FILTERS_PER_CLIENT);
        let filter = Filter::parse(&text).map_err(|error| error.render(&text))?;
        core.subscribe_as(1 + (number / FILTERS_PER_CLIENT) as u64, number, filter);
    }
    Ok(core)
}

fn with_patterns() -> Option<Steps> {
    let (mut core, mut published) = (Core::new(), Steps::default());
    for number in 0..10 {
        let filter = any_of(1, |_| Some(vec![like(&format!("%{}_b{number}%", "a".repeat(15_000)))?]))?;
        core.subscribe(number, filter);
    }
    let event = Event::builder().attribute("text", "a".repeat(60_000)).build().ok()?;
    for request in (0..EVENTS).map(RequestId) {
        let event = event.clone();
        published.time(|| core.handle(Input::Publish { client: ClientId(2), request, event }));
    }
    Some(published)
}
