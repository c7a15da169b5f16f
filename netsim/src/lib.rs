//! A deterministic network simulator, which runs the protocol core of many brokers in one process and in virtual time.
//!
//! A [`World`] drives [`enroute_broker::Broker`]s as the daemon does, over ordered links that delay messages and break.
//! An oracle knows every subscription and decides which events each client must, may and must not receive. Whenever the
//! network has converged ("settled"), the brokers' tables and the paths of events are compared with the true network. A
//! [`Scenario`] describes a network and the steps to run, and a [`Report`] has the results. A [`Script`] expands the
//! steps to [`Action`]s, which both simulated and real brokers can run.
//!
//! The same seed gives the same run, byte for byte: all durations are drawn from the seed, and no result depends on the
//! order of a hash table.
//!
//! # Links
//!
//! Each direction of a connection has two ordered channels, for control messages and for events. A message is delayed
//! by its link's latency and, if the bandwidth is limited, by the bytes ahead of it. It is lost only if the connection
//! breaks while it is in flight. Each end detects a break after its own delay, and keeps sending until then. Events
//! that had not started to leave at the break return to the broker, except for a random number that the transport had
//! already accepted. After a normal close, both ends read the connection to its end.
//!
//! With `links.compression` in a scenario, the channels instead share the link's rate, and carry the bytes of a real
//! connection under its send window.
//!
//! # Leaves
//!
//! A leaf dials its uplinks in turn until one accepts it, and again after it loses that one. Lease renewals do not
//! count as activity, so they do not prevent convergence.
//!
//! # Checks
//!
//! During a run, the simulator checks that:
//!
//! - each destination has one copy of an event, and only the broker that holds a copy forwards it;
//! - deliveries have no duplicates and name the right subscriptions;
//! - no broker uses a dead link or reports a protocol violation;
//! - a request is confirmed as soon as no broker is pending;
//! - a link survives when both ends dial it.
//!
//! After convergence, it checks that:
//!
//! - no event was missed, and every stranded copy is counted as dropped;
//! - no state remains of brokers that have long been down;
//! - routes match the true network and are symmetric;
//! - each event of a converged period crossed each link in the union of its shortest paths once, and a leaf's link only
//!   if there is a subscriber on the other side.
//!
//! On request, it checks that all tables equal those of a fresh build, or that they are empty.

mod experiment;
#[doc(hidden)]
pub mod fleet;
pub mod import;
mod oracle;
mod process;
mod report;
mod scenario;
mod wire;
mod world;

pub use enroute_broker::{RetentionPolicy, is_window_full};
pub use experiment::compare::{Comparison, Loss, Point, Scheme, WideArea, WideAreaReport, compare};
pub use experiment::explore::{Explore, Explored, Failed, ScheduleKind, schedule, slow_link_schedule};
pub use experiment::fail_each::{Failure, Failures, fail_each};
pub use experiment::study::{Study, StudyOptions};
pub use experiment::sweep::{Mean, Sweep, Swept, SweptLine};
pub use oracle::history;
pub use oracle::history::Verdict;
pub use oracle::unjudged::Unjudged;
pub use report::coverage::Coverage;
pub use report::diff::{Change, Difference, diff};
pub use report::incidents::Incident;
pub use report::latency::{Delays, Histogram};
pub use report::logs::LogLine;
pub use report::metrics::{Count, LinkTally};
pub use report::usage::LinkUsage;
pub use report::{ClientLine, LinkLine, Moment, Report, Settle, TableLine};
pub use report::{export, html};
pub use scenario::action::{Action, Order};
pub use scenario::chaos::Chaos;
pub use scenario::compression::Compression;
pub use scenario::error::ScenarioError;
pub use scenario::layout;
pub use scenario::link_plan::LinkPlan;
pub use scenario::names::Names;
pub use scenario::parse::parse_with_faults;
pub use scenario::parse::{Lines, read_text};
pub use scenario::population::{Population, Topics};
pub use scenario::rates::Rate;
pub use scenario::reader::ReaderKind;
pub use scenario::recording::read_events;
pub use scenario::run::Run;
pub use scenario::runner::{Runner, variant_names};
pub use scenario::script::{Actions, Script};
pub use scenario::step::{Damage, SeekTarget, Step, Stream, SuspendKind, SweepStep};
pub use scenario::topology::{Shape, Topology};
pub use scenario::traffic::{Domain, Traffic, read_event, read_filter};
pub use scenario::{Audience, BoundPlan, ClientPlan, ClonePlan, LeafPlan, Scenario, Times};
pub use world::clients::Ticket;
pub use world::convergence::Unsettled;
pub use world::cpu::Capacity;
pub use world::driver::resent;
pub use world::network::leaf::Leaves;
pub use world::network::link::{Dial, LinkSettings};
pub use world::restrictions::{Bounds, is_permitted};
pub use world::{Settings, World};

use rand::{RngExt, SeedableRng};

/// The random generator of a simulation.
pub type Random = rand_chacha::ChaCha8Rng;

/// Creates a generator for one purpose. Draws for one purpose do not affect those for another.
pub fn seeded(seed: u64, purpose: &str) -> Random {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    for (byte, letter) in key[8..].iter_mut().zip(purpose.bytes()) {
        *byte = letter;
    }
    Random::from_seed(key)
}

/// A random element, unless the list is empty.
fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> Option<T> {
    (!choices.is_empty()).then(|| choices[random.random_range(0..choices.len())].clone())
}

/// Whether serialisation may omit a field.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The default value of counts in a scenario file.
fn one<T: From<u8>>() -> T {
    T::from(1)
}
