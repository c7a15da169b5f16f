//! The exchange of [statements](Statement), by which brokers that are not neighbours confirm each other's release.
//!
//! 1. Between core brokers, the statement ends each prompt and each fetch. It is also a signal of its own, for a peer
//!    that needs it earlier.
//! 2. A leaf sends its statement up each new path, ahead of all other durable messages, and its core broker answers.
//!    Each leaf in between adds its own part and its name, so a statement that was passed on unchanged counts as empty.
//! 3. A full queue may drop either message. The leaf repeats its statement until it has the answer. It then repeats its
//!    offers and requests too, because they have passed through the same queue.
//! 4. A core broker drops the durable messages of a leaf whose statement it lacks, and asks that leaf to renew its path.
//! 5. A path with an unsupported broker is closed, and so is one that never brings a statement. Silence would not do,
//!    because an unsupported leaf takes it for an upload, and deletes its events.

use super::pacing::Pacer;
use super::shared::core_of;
use crate::context::{Context, LEAD_TOLERANCE, Timer};
use crate::envelope::{Clocks, Signal, Statement, Stream, StreamMessage};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::{BrokerId, CloseReason, EventFrame, LinkId, Problem, Time};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The least delay before a leaf repeats its statement. It does not grow, because the feeds wait for the answer.
const REPETITION_DELAY: Duration = Duration::from_secs(2);
/// The least delay before a core broker asks for a renewal. It doubles each time, and the link is closed after the last.
const RENEWAL_DELAY: Duration = Duration::from_secs(1);
const MAX_DOUBLINGS: u32 = 5;
/// An unsupported broker that is no longer reachable is reported for this long after its last sign.
const REPORT_TIME: Duration = Duration::from_secs(600);
/// The most unsupported brokers that are remembered.
const MAX_REPORTED: usize = 64;

/// The most paths that a pause renews. The first leaf that was not paused too reveals it, so few precede that one.
const MAX_RENEWED: usize = 64;

const UPGRADE_STEP: &str = "upgrade that broker to 0.1.7 or later";

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Statements {
    /// Whether this leaf has repeated its statement since it last sent its offers and requests.
    is_repeated: bool,
    /// The leaves whose statements this core broker lacks, each with the number of renewals that it has asked for.
    awaited: BTreeMap<BrokerId, u32>,
    /// The latest sign of each unsupported broker.
    unsupported: BTreeMap<BrokerId, (Time, Sign)>,
    /// The pauses of this core broker that all its current answers state.
    stated_pauses: Duration,
    /// The last leaves that have been answered since that changed.
    answered: VecDeque<BrokerId>,
}

/// The evidence that a broker is unsupported.
#[derive(Clone, Copy, Debug)]
enum Sign {
    StatementOfLeaf,
    SilenceOfLeaf,
    StatementOfCore,
}

impl Sign {
    fn describe(self, broker: BrokerId) -> String {
        let finding = match self {
            Sign::StatementOfLeaf => format!("leaf {broker}, or a leaf on its path, runs a release before 0.1.7"),
            Sign::SilenceOfLeaf => format!("leaf {broker} states no release, so it may run one before 0.1.3"),
            Sign::StatementOfCore => format!("core broker {broker} runs a release before 0.1.7"),
        };
        format!("{finding}, which release {} does not support", env!("CARGO_PKG_VERSION"))
    }
}

impl Statements {
    /// States this leaf's protocols on a new or renewed path.
    pub(crate) fn begin_path(&mut self, net: &mut Network) {
        net.cx.confirmed.clear();
        net.cx.pauses.note_isolation();
        self.is_repeated = false;
        self.state_upwards(net);
    }

    pub(crate) fn on_repetition_due(&mut self, net: &mut Network) {
        if net.interest.has_path_to_core() {
            self.is_repeated = true;
            self.state_upwards(net);
        }
    }

    fn state_upwards(&self, net: &mut Network) {
        // A hub without other hubs has no further witness of its own pause.
        let own = message(net.cx.statement(), Some(leaf_clocks(&net.cx)), net);
        net.interest.send_stream_message_up(own.to_bytes(Stream::Durable, None), &mut net.cx);
        let delay = net.retry_delay(core_of(net), REPETITION_DELAY);
        net.cx.timers.set(Timer::RepeatStatement, Some(net.cx.now + delay));
    }

    /// Handles the core broker's answer. Returns whether the leaf has to repeat its offers and requests.
    pub(crate) fn on_answer(&mut self, core: BrokerId, path: Statement, net: &mut Network) -> bool {
        net.cx.confirmed.insert(core, path);
        net.cx.timers.set(Timer::RepeatStatement, None);
        std::mem::take(&mut self.is_repeated)
    }

    /// Applies rule 5 to the statement of a leaf, as it has arrived on a link.
    pub(crate) fn check_leaf(
        &mut self,
        leaf: BrokerId,
        link: LinkId,
        hop: BrokerId,
        path: Statement,
        net: &mut Network,
    ) -> Result<(), CloseReason> {
        // The frames of a leaf that has moved can still arrive on its old link.
        let Some(neighbour) = net.interest.leaves.leaf_on(link) else { return Ok(()) };
        if !path.is_supported() || neighbour != hop {
            return Err(self.refuse(leaf, Sign::StatementOfLeaf, net));
        }
        self.unsupported.remove(&leaf);
        self.stop_awaiting(leaf, net);
        Ok(())
    }

    /// Applies rule 5 to a core broker's answer.
    pub(crate) fn check_answer(
        &mut self,
        core: BrokerId,
        path: Statement,
        net: &mut Network,
    ) -> Result<(), CloseReason> {
        if !path.is_supported() {
            return Err(self.refuse(core, Sign::StatementOfCore, net));
        }
        self.unsupported.remove(&core);
        Ok(())
    }

    /// Handles a durable message of a leaf whose statement is missing. It may still be on its way.
    pub(crate) fn await_leaf(&mut self, leaf: BrokerId, net: &mut Network) {
        self.awaited.entry(leaf).or_default();
        let delay = net.retry_delay(leaf, RENEWAL_DELAY);
        net.cx.timers.start(Timer::AwaitStatement(leaf), net.cx.now + delay);
    }

    pub(crate) fn stop_awaiting(&mut self, leaf: BrokerId, net: &mut Network) {
        self.awaited.remove(&leaf);
        net.cx.timers.set(Timer::AwaitStatement(leaf), None);
    }

    /// Asks a leaf for a renewal, or returns the link to close.
    pub(crate) fn on_statement_overdue(&mut self, leaf: BrokerId, net: &mut Network) -> Option<(LinkId, CloseReason)> {
        let renewals = self.awaited.remove(&leaf)?;
        let link = net.interest.leaves.link_to_source(leaf)?;
        if renewals == MAX_DOUBLINGS {
            return Some((link, self.refuse(leaf, Sign::SilenceOfLeaf, net)));
        }
        renew_path(leaf, link, net);
        self.awaited.insert(leaf, renewals + 1);
        let delay = net.retry_delay(leaf, RENEWAL_DELAY) * (2 << renewals);
        net.cx.timers.set(Timer::AwaitStatement(leaf), Some(net.cx.now + delay));
        None
    }

    /// Renews the paths of the leaves if this core broker has learnt of a pause since their statements. They may have
    /// been paused too, and would then take the events of that time for older ones.
    pub(crate) fn restate_after_pause(&mut self, net: &mut Network) {
        let total = net.cx.pauses.stated();
        if total <= std::mem::replace(&mut self.stated_pauses, total) + LEAD_TOLERANCE {
            return;
        }
        for leaf in BTreeSet::from_iter(std::mem::take(&mut self.answered)) {
            if let Some(link) = net.interest.leaves.link_to_source(leaf).filter(|_| net.has_plain_feeds(leaf)) {
                renew_path(leaf, link, net);
            }
        }
    }

    pub(crate) fn note_answered(&mut self, leaf: BrokerId) {
        if self.answered.len() == MAX_RENEWED {
            self.answered.pop_front();
        }
        self.answered.push_back(leaf);
    }

    /// Records the statement of another core broker. One that is unsupported stays unconfirmed.
    pub(crate) fn note_peer(&mut self, peer: BrokerId, stated: Statement, net: &mut Network) {
        if stated.is_supported() {
            net.cx.confirmed.insert(peer, stated);
            self.unsupported.remove(&peer);
        } else {
            net.cx.confirmed.remove(&peer);
            self.report(peer, Sign::StatementOfCore, net);
        }
    }

    fn refuse(&mut self, broker: BrokerId, sign: Sign, net: &mut Network) -> CloseReason {
        self.report(broker, sign, net);
        CloseReason::Violation(format!("{}; {UPGRADE_STEP}", sign.describe(broker)))
    }

    fn report(&mut self, broker: BrokerId, sign: Sign, net: &mut Network) {
        self.unsupported.retain(|broker, (at, _)| is_current(*broker, *at, net));
        if self.unsupported.len() >= MAX_REPORTED && !self.unsupported.contains_key(&broker) {
            return;
        }
        if self.unsupported.insert(broker, (net.cx.now, sign)).is_none() {
            net.cx.out.push(Output::Warning(format!("{}; {UPGRADE_STEP}", sign.describe(broker))));
        }
    }

    pub(crate) fn problem(&self, net: &Network) -> Option<Problem> {
        let (broker, (_, sign)) = self.unsupported.iter().find(|(broker, (at, _))| is_current(**broker, *at, net))?;
        Some(Problem::new("broker_too_old", sign.describe(*broker), UPGRADE_STEP))
    }
}

/// Whether a sign of an unsupported broker still counts.
fn is_current(broker: BrokerId, at: Time, net: &Network) -> bool {
    net.cx.now.since(at) < REPORT_TIME || net.router.topology().route(broker).is_some()
}

fn leaf_clocks(cx: &Context) -> Clocks {
    let wall = cx.wall_clock.own_seconds(cx.now).unwrap_or(0);
    Clocks { wall, uptime: Some(cx.now.since(cx.started_at)), paused: Duration::ZERO }
}

fn core_clocks(cx: &Context) -> Option<Clocks> {
    let wall = cx.wall_clock.seconds(cx.now)?;
    Some(Clocks { wall, uptime: Some(cx.now.since(cx.started_at)), paused: cx.pauses.stated() })
}

/// The message in which this broker passes on the statement of a path.
fn message(path: Statement, clocks: Option<Clocks>, net: &Network) -> StreamMessage {
    let stated = path.through(net.cx.statement());
    StreamMessage::Signal(Signal::Statement { hop: net.cx.identity.id, stated, clocks })
}

/// Passes the checked statement of a leaf upstream, or records and answers it at the core broker.
pub(crate) fn on_statement_from_leaf(
    link: LinkId,
    frame: &EventFrame,
    path: Statement,
    clocks: Option<Clocks>,
    net: &mut Network,
) {
    let leaf = frame.id.origin;
    net.interest.leaves.note_statement(link, leaf);
    if net.interest.uplink.is_none() {
        net.cx.confirmed.insert(leaf, path);
        // The answer precedes the first fetch, so a leaf with a stale clock learns of that before it states an age.
        let body = message(path, core_clocks(&net.cx), net).to_bytes(Stream::Durable, Some(leaf));
        let id = net.cx.next_control_id();
        net.interest.leaves.send_to_child(link, id, body, &mut net.cx);
    } else if let Some(hop_limit) = frame.hop_limit.checked_sub(1) {
        let event = message(path, clocks, net).to_bytes(Stream::Durable, None);
        let frame = EventFrame { hop_limit, destinations: SmallVec::new(), id: frame.id, event };
        net.interest.forward_up(frame, &mut net.cx);
    }
}

/// Makes a leaf at or below a link repeat its statement, its offers and its requests.
pub(crate) fn renew_path(leaf: BrokerId, link: LinkId, net: &mut Network) {
    let body = StreamMessage::ProxyEnded { prompt: None }.to_bytes(Stream::Durable, Some(leaf));
    let id = net.cx.next_control_id();
    net.interest.leaves.send_to_child(link, id, body, &mut net.cx);
}

pub(crate) fn state_to_peer(to: BrokerId, pacer: &mut Pacer, net: &mut Network) {
    if net.router.knows(to) {
        send_statement(to, Stream::Durable, pacer, net);
    }
}

/// Sends a reader this broker's clocks, ahead of the ages in a response. The reader may have been paused.
pub(crate) fn state_time(to: BrokerId, stream: Stream, pacer: &mut Pacer, net: &mut Network) {
    if core_clocks(&net.cx).is_some() {
        send_statement(to, stream, pacer, net);
    }
}

fn send_statement(to: BrokerId, stream: Stream, pacer: &mut Pacer, net: &mut Network) {
    if to != net.cx.identity.id {
        let own = message(net.cx.statement(), core_clocks(&net.cx), net);
        pacer.send_message(to, net.cx.own_stream(stream), &own, net);
    }
}
