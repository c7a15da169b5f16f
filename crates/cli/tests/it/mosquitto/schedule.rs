//! Random sequences of MQTT operations.

use enroute_testkit::Random;

/// The number of client ids. Odd clients speak MQTT 3.1.1, and even ones MQTT 5.
pub(super) const CLIENTS: usize = 5;
/// This client stays connected and subscribes to all topics.
pub(super) const OBSERVER: usize = 0;

const TOPICS: [&str; 6] = ["t", "t/a", "t/b", "t/a/x", "t//x", "t/ü b/"];
const PATTERNS: [&str; 9] = ["t", "t/a", "t/b", "t/+", "t/#", "+/a", "t/a/#", "t/+/x", "+/+/+"];

pub(super) fn is_v5(client: usize) -> bool {
    client.is_multiple_of(2)
}

#[derive(Clone, Debug, Default)]
pub(super) struct Message {
    pub(super) topic: &'static str,
    /// Unique within a schedule, or empty.
    pub(super) payload: String,
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) has_properties: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Connect {
    pub(super) is_clean: bool,
    /// In MQTT 3.1.1 this is the opposite of `is_clean`.
    pub(super) is_persistent: bool,
    pub(super) will: Option<Message>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Subscribe {
    pub(super) pattern: &'static str,
    pub(super) qos: u8,
    pub(super) no_local: bool,
    pub(super) retain_as_published: bool,
    pub(super) retain_handling: u8,
    pub(super) id: Option<u8>,
}

/// The packets that a client stops sending until its connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stall {
    /// PUBACK, PUBREC and PUBCOMP.
    Acknowledgements,
    /// Only PUBCOMP.
    Completions,
}

#[derive(Clone, Debug)]
pub(super) enum Operation {
    Connect(Connect),
    /// Connects while the client id has a connection, which was opened with `previous`.
    TakeOver {
        connect: Connect,
        previous: Connect,
    },
    Disconnect {
        with_will: bool,
    },
    /// Closes the connection without DISCONNECT.
    Drop,
    Subscribe(Subscribe),
    Unsubscribe(&'static str),
    Publish {
        message: Message,
        repeats: bool,
    },
    /// Publishes QoS 0 messages on one topic without a barrier between them.
    Burst(Vec<Message>),
    Stall(Stall),
    /// Restarts the server, which ends all connections. With `is_crash`, Enroute gets SIGKILL. Mosquitto always gets
    /// SIGTERM, because it saves its state only then.
    Restart {
        is_crash: bool,
    },
}

/// An operation and the client that performs it.
pub(super) type Step = (usize, Operation);

struct Generator {
    seed: u64,
    random: Random,
    connections: [Option<Connect>; CLIENTS],
    steps: Vec<Step>,
}

/// Returns at least `length` steps, which end with the resumption of all sessions.
pub(super) fn schedule(seed: u64, length: usize) -> Vec<Step> {
    let mut generator = Generator { seed, random: Random(seed), connections: Default::default(), steps: Vec::new() };
    generator.connect_observer();
    while generator.steps.len() < length {
        generator.add_random_step();
    }
    for client in (0..CLIENTS).filter(|client| generator.connections[*client].is_none()) {
        generator.steps.push((client, Operation::Connect(Connect { is_persistent: true, ..Connect::default() })));
    }
    generator.steps
}

impl Generator {
    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    fn add(&mut self, client: usize, operation: Operation) {
        match &operation {
            Operation::Connect(connect) | Operation::TakeOver { connect, .. } => {
                self.connections[client] = Some(connect.clone())
            }
            Operation::Disconnect { .. } | Operation::Drop => self.connections[client] = None,
            Operation::Restart { .. } => self.connections = Default::default(),
            _ => {}
        }
        self.steps.push((client, operation));
    }

    fn connect_observer(&mut self) {
        self.add(OBSERVER, Operation::Connect(Connect { is_clean: true, ..Connect::default() }));
        let all = Subscribe { pattern: "t/#", qos: 2, retain_as_published: true, ..Subscribe::default() };
        self.add(OBSERVER, Operation::Subscribe(all));
    }

    fn add_random_step(&mut self) {
        let client = 1 + self.random.below(CLIENTS as u64 - 1) as usize;
        let operation = match (self.connections[client].clone(), self.random.below(100)) {
            // Absent clients collect a backlog.
            (None, ..60) => return,
            (None, _) => Operation::Connect(self.connect(client)),
            (Some(_), ..5) => {
                let first = Message { qos: 0, ..self.message(client) };
                let next = |n| Message { payload: format!("{}.{n}", first.payload), retain: self.chance(50), ..first };
                Operation::Burst((0..4).map(next).collect())
            }
            (Some(_), ..42) => {
                let mut message = self.message(client);
                if message.retain && self.chance(25) {
                    message.payload.clear();
                }
                Operation::Publish { message, repeats: self.chance(20) }
            }
            (Some(_), ..66) => Operation::Subscribe(self.subscription(client)),
            (Some(_), ..76) => Operation::Unsubscribe(self.random.pick::<&str>(&PATTERNS)),
            (Some(_), ..82) => Operation::Disconnect { with_will: is_v5(client) && self.chance(30) },
            (Some(_), ..88) => Operation::Drop,
            (Some(previous), ..93) => Operation::TakeOver { connect: self.connect(client), previous },
            (Some(_), ..98) => Operation::Stall(*self.random.pick(&[Stall::Acknowledgements, Stall::Completions])),
            (Some(_), _) => return self.restart(client),
        };
        self.add(client, operation);
    }

    /// At most one client has a will at a shutdown, because the order of several is not defined. None has one at a
    /// crash, because no barrier shows when it has been published.
    fn restart(&mut self, with_will: usize) {
        let is_crash = self.chance(50);
        for client in 1..CLIENTS {
            let has_will = self.connections[client].as_ref().is_some_and(|connect| connect.will.is_some());
            if has_will && (is_crash || client != with_will) {
                self.add(client, Operation::Drop);
            }
        }
        self.add(OBSERVER, Operation::Restart { is_crash });
        self.connect_observer();
    }

    fn connect(&mut self, client: usize) -> Connect {
        let is_clean = self.chance(20);
        let is_persistent = if is_v5(client) { self.chance(80) } else { !is_clean };
        Connect { is_clean, is_persistent, will: self.chance(50).then(|| self.message(client)) }
    }

    fn message(&mut self, client: usize) -> Message {
        Message {
            topic: self.random.pick::<&str>(&TOPICS),
            payload: format!("step {}", self.steps.len()),
            qos: self.random.below(3) as u8,
            retain: self.chance(35),
            has_properties: is_v5(client) && self.chance(25),
        }
    }

    fn subscription(&mut self, client: usize) -> Subscribe {
        let index = self.random.below(PATTERNS.len() as u64);
        let plain =
            Subscribe { pattern: PATTERNS[index as usize], qos: self.random.below(3) as u8, ..Subscribe::default() };
        if !is_v5(client) {
            return plain;
        }
        // Mosquitto 2.0.11 keeps these two options when a subscription is replaced, contrary to [MQTT-3.8.4-3].
        let mut fixed = Random(self.seed << 16 | (client as u64) << 8 | index);
        Subscribe {
            no_local: fixed.below(3) == 0,
            retain_as_published: fixed.below(2) == 0,
            retain_handling: self.random.below(3) as u8,
            id: self.chance(50).then_some(1 + index as u8),
            ..plain
        }
    }
}
