//! Signals: the stream messages that pace events and ask about requests.
//!
//! A signal is encoded as the prompt 0.0. Its [kind](super::reserved::signal_kind) and further numbers follow:
//!
//! | kind | numbers |
//! | --- | --- |
//! | probe, echo, standby | number |
//! | query, ended, cancel | kind of request, its id |
//! | credit | kind of request, its id, size |
//! | hold | 1 to hold, 0 to continue |
//! | audit | as in a feed request; then the filter |
//! | missed | source, after, until, first, microseconds; a [`RunScope`] may follow |
//! | inquiry | source, feed |
//! | outcome | source, feed, number, 1 for a loss |
//! | partition | its age in microseconds; no number once the partition has ended |
//! | lag | head; the microseconds for which the next event has waited, if it is live |
//! | audited | id, the microseconds since the request |
//! | statement | kind and number of an echo that answers no probe; the last hop, the bits of the statement; the [`Clocks`] of its origin may follow |
//! | unknown ages | source, first, last |
//! | witness | reader, length of the trail, prompt, the reader's position, the trail |
//! | verdict | reader, prompt, the reader's position, the position to resume after, the end of the loss |
//! | ask stored | offer, target, the [`Asker`](super::Asker) |
//! | stored | offer, position, 1 if a broker is awaited; then that broker, 1 if it is absent, and its name |
//! | rejoin | position |
//! | roster | none; a [`RosterMessage`] follows |
//! | archive | none; an [`ArchiveMessage`] follows |

use super::Statement;
use super::reserved::PARENT;
use super::reserved::signal_kind::*;
use super::stream::{FeedRequest, Numbers, Origin, Stream, micros};
use super::{ArchiveMessage, AskStored, Stored};
use super::{EventRange, RosterMessage, RunScope, Verdict, Witness};
use crate::{BrokerId, EventId, Gap, Position};
use smallvec::SmallVec;
use std::sync::Arc;
use std::time::Duration;

/// A request that is answered by a sequence of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Request {
    /// A reader's fetch.
    Fetch(Position),
    /// A replay's fetch, or a proxy's fetch from its leaf broker.
    Replay(Position),
    /// A leaf broker's request for a relay.
    Relay(Position),
}

/// A range of events that the plain subscriptions of a leaf broker may have missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Missed {
    pub(crate) source: BrokerId,
    pub(crate) after: Position,
    pub(crate) until: Position,
    /// The first matching event in the range, if it is known.
    pub(crate) first: Option<Position>,
    /// The least age of the events.
    pub(crate) age: Duration,
}

impl Missed {
    /// The end of the range of an unreachable source.
    pub(crate) const NO_END: Position = Position { incarnation: u64::MAX, number: u64::MAX };

    /// The report of a source that is unreachable.
    pub(crate) fn unreachable(source: BrokerId) -> Missed {
        Missed { source, after: Position::default(), until: Missed::NO_END, first: None, age: Duration::ZERO }
    }

    /// The report of a gap whose events have at least this age.
    pub(crate) fn of(gap: Gap, age: Duration) -> Missed {
        Missed { source: gap.until.origin, after: gap.after.into(), until: gap.until.into(), first: None, age }
    }

    pub(crate) fn to_gap(self) -> Gap {
        let id = |at: Position| EventId { origin: self.source, incarnation: at.incarnation, sequence: at.number };
        Gap { after: id(self.after), until: id(self.until) }
    }

    fn numbers(self) -> impl Iterator<Item = u64> {
        let positions = [self.after, self.until, self.first.unwrap_or_default()]
            .into_iter()
            .flat_map(|at| [at.incarnation, at.number]);
        [self.source.0].into_iter().chain(positions).chain([micros(self.age)])
    }

    fn read(numbers: &mut Numbers) -> Option<Missed> {
        Some(Missed {
            source: BrokerId(numbers.number()?),
            after: numbers.position()?,
            until: numbers.position()?,
            first: numbers.optional_position()?,
            age: numbers.duration()?,
        })
    }
}

/// A leaf broker asks to be notified when it has been sent the events of a source that was unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Inquiry {
    pub(crate) source: BrokerId,
    /// The feed or relay that lacks them, or `None` for the readers of copies.
    pub(crate) feed: Option<Position>,
}

impl Inquiry {
    /// The subject of a question about the durable streams of all sources.
    pub(crate) const NETWORK: Origin = (PARENT, Stream::Durable);

    pub(crate) fn is_about_network(subject: Origin) -> bool {
        subject == Inquiry::NETWORK
    }

    fn numbers(self) -> impl Iterator<Item = u64> {
        let feed = self.feed.unwrap_or_default();
        [self.source.0, feed.incarnation, feed.number].into_iter()
    }

    fn read(numbers: &mut Numbers) -> Option<Inquiry> {
        Some(Inquiry { source: BrokerId(numbers.number()?), feed: numbers.optional_position()? })
    }
}

/// A source's report to a reader whose events keep waiting for the send window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LagReport {
    /// The last position of the stream.
    pub(crate) head: Position,
    /// The time for which the next event has waited, if it is live. The events of a response have their own ages.
    pub(crate) live_wait: Option<Duration>,
}

/// See the [module documentation](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Asks for an echo, which shows that all earlier messages have left the network.
    Probe(u64),
    Echo(u64),
    /// Asks whether a request is still being answered.
    Query(Request),
    /// No further message answers the request.
    Ended(Request),
    /// The rest of the response is not needed.
    Cancel(Request),
    /// The receiver has processed this much of a response, and has room for more.
    Credit(Request, u64),
    /// A proxy asks its leaf broker to hold back new events, or to send them again.
    Hold(bool),
    /// A leaf broker without a feed for them asks which events its readers have missed while it had no path.
    Audit(FeedRequest),
    /// A further step of an audit between two brokers of release 0.1.7, by its kind. A leaf in between passes it on.
    AuditStep(u64),
    Missed(Missed, Option<Arc<RunScope>>),
    Inquiry(Inquiry),
    /// The events have been sent, by the message with this number, or are no longer expected.
    Outcome {
        inquiry: Inquiry,
        number: u64,
        is_lost: bool,
    },
    /// The core broker has been cut off from the proxies of some sources for this long, or no longer is.
    Partition(Option<Duration>),
    Lag(LagReport),
    /// The audit with this id has reported everything, this long after its request arrived.
    Audited(Position, Option<Duration>),
    /// A leaf broker has a log but has offered no durable stream, or its core broker asks whether that still holds.
    /// A question and its answer have a number, and the leaf's first announcement has none.
    Standby(Option<u64>),
    /// The statement of a core broker, or of the path between a leaf and its core broker up to the hop that sent this.
    Statement {
        hop: BrokerId,
        stated: Statement,
        clocks: Option<Clocks>,
    },
    /// The ages of these events, which follow, lack a downtime.
    UnknownAges(EventRange),
    Witness(Witness),
    Verdict(Verdict),
    AskStored(AskStored),
    Stored(Box<Stored>),
    /// A hub tells its leaf the head of an archive that has diverged from the leaf's log. The leaf answers with the
    /// position after which the archive is to continue.
    Rejoin(Position),
    Roster(Box<RosterMessage>),
    Archive(Box<ArchiveMessage>),
}

impl Request {
    fn numbers(self) -> [u64; 3] {
        match self {
            Request::Fetch(id) => [0, id.incarnation, id.number],
            Request::Replay(id) => [1, id.incarnation, id.number],
            Request::Relay(id) => [2, id.incarnation, id.number],
        }
    }

    fn read(numbers: &mut Numbers) -> Option<Request> {
        match (numbers.number()?, numbers.position()?) {
            (0, id) => Some(Request::Fetch(id)),
            (1, id) => Some(Request::Replay(id)),
            (2, id) => Some(Request::Relay(id)),
            _ => None,
        }
    }
}

/// The clocks of the broker that has made a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Clocks {
    /// The seconds since 1970. A leaf whose clock is not set states 0.
    pub(crate) wall: u64,
    /// The time since the start of its run on the monotonic clock, in whole milliseconds. Release 0.1.7 omits it.
    pub(crate) uptime: Option<Duration>,
    /// The pauses that a core broker has measured in that run. It passes on ages that include them.
    pub(crate) paused: Duration,
}

impl Clocks {
    fn numbers(self) -> impl Iterator<Item = u64> {
        let paused = Some(self.paused).filter(|it| !it.is_zero());
        [self.wall].into_iter().chain(self.uptime.into_iter().chain(paused).map(|it| it.as_millis() as u64))
    }

    fn read(numbers: &mut Numbers) -> Option<Clocks> {
        let wall = numbers.number()?;
        let uptime = numbers.number().map(Duration::from_millis);
        Some(Clocks { wall, uptime, paused: Duration::from_millis(numbers.number().unwrap_or(0)) })
    }
}

impl Signal {
    /// The kind, and the numbers that follow it.
    pub(super) fn numbers(&self) -> (u64, SmallVec<u64, 8>) {
        match self {
            Signal::Probe(number) => (PROBE, SmallVec::from([*number])),
            Signal::Echo(number) => (ECHO, SmallVec::from([*number])),
            Signal::Statement { hop, stated, clocks } => {
                let clocks = clocks.iter().flat_map(|it| it.numbers());
                (ECHO, [NO_PROBE, hop.0, stated.0].into_iter().chain(clocks).collect())
            }
            Signal::UnknownAges(range) => (UNKNOWN_AGES, range.numbers().into_iter().collect()),
            Signal::Witness(witness) => (WITNESS, witness.numbers().collect()),
            Signal::Verdict(verdict) => (VERDICT, verdict.numbers().collect()),
            Signal::AskStored(question) => (ASK_STORED, question.numbers().collect()),
            Signal::Stored(answer) => (STORED, answer.numbers().collect()),
            Signal::Rejoin(at) => (REJOIN, SmallVec::from([at.incarnation, at.number])),
            Signal::Archive(_) => (ARCHIVE, SmallVec::new()),
            Signal::Roster(_) => (ROSTER, SmallVec::new()),
            Signal::Standby(number) => (STANDBY, SmallVec::from([number.unwrap_or(UNASKED)])),
            Signal::Query(request) => (QUERY, request.numbers().into_iter().collect()),
            Signal::Ended(request) => (ENDED, request.numbers().into_iter().collect()),
            Signal::Cancel(request) => (CANCEL, request.numbers().into_iter().collect()),
            Signal::Credit(request, size) => (CREDIT, request.numbers().into_iter().chain([*size]).collect()),
            Signal::Hold(holds) => (HOLD, SmallVec::from([u64::from(*holds)])),
            Signal::Audit(request) => (AUDIT, request.numbers().collect()),
            Signal::AuditStep(kind) => (*kind, SmallVec::new()),
            Signal::Inquiry(inquiry) => (INQUIRY, inquiry.numbers().collect()),
            Signal::Outcome { inquiry, number, is_lost } => {
                (OUTCOME, inquiry.numbers().chain([*number, u64::from(*is_lost)]).collect())
            }
            Signal::Partition(age) => (PARTITION, age.map(micros).into_iter().collect()),
            Signal::Lag(LagReport { head, live_wait }) => {
                (LAG, [head.incarnation, head.number].into_iter().chain(live_wait.map(micros)).collect())
            }
            Signal::Missed(missed, _) => (MISSED, missed.numbers().collect()),
            Signal::Audited(id, age) => {
                (AUDITED, [id.incarnation, id.number].into_iter().chain(age.map(micros)).collect())
            }
        }
    }

    pub(super) fn read(kind: u64, mut numbers: Numbers) -> Option<Signal> {
        Some(match kind {
            PROBE => Signal::Probe(numbers.number()?),
            ECHO => match numbers.number()? {
                NO_PROBE => Signal::Statement {
                    hop: BrokerId(numbers.number()?),
                    stated: numbers.statement(),
                    clocks: Clocks::read(&mut numbers),
                },
                number => Signal::Echo(number),
            },
            UNKNOWN_AGES => Signal::UnknownAges(EventRange::read(&mut numbers)?),
            WITNESS => Signal::Witness(Witness::read(&mut numbers)?),
            VERDICT => Signal::Verdict(Verdict::read(&mut numbers)?),
            ASK_STORED => Signal::AskStored(AskStored::read(&mut numbers)?),
            STORED => Signal::Stored(Box::new(Stored::read(numbers)?)),
            REJOIN => Signal::Rejoin(numbers.position()?),
            ROSTER => Signal::Roster(Box::new(RosterMessage::read(&numbers.rest)?)),
            ARCHIVE => Signal::Archive(Box::new(ArchiveMessage::read(&numbers.rest)?)),
            STANDBY => Signal::Standby(Some(numbers.number()?).filter(|number| *number != UNASKED)),
            QUERY => Signal::Query(Request::read(&mut numbers)?),
            ENDED => Signal::Ended(Request::read(&mut numbers)?),
            CANCEL => Signal::Cancel(Request::read(&mut numbers)?),
            CREDIT => Signal::Credit(Request::read(&mut numbers)?, numbers.number()?),
            HOLD => Signal::Hold(numbers.number()? != 0),
            AUDIT => Signal::Audit(FeedRequest::read(numbers)?),
            CONTINUE_AUDIT | RECHECK | NARROW_MISSED | CLEARED => Signal::AuditStep(kind),
            MISSED => Signal::Missed(Missed::read(&mut numbers)?, RunScope::read(&numbers.rest)),
            INQUIRY => Signal::Inquiry(Inquiry::read(&mut numbers)?),
            OUTCOME => Signal::Outcome {
                inquiry: Inquiry::read(&mut numbers)?,
                number: numbers.number()?,
                is_lost: numbers.number()? != 0,
            },
            PARTITION => Signal::Partition(numbers.duration()),
            LAG => Signal::Lag(LagReport { head: numbers.position()?, live_wait: numbers.duration() }),
            AUDITED => Signal::Audited(numbers.position()?, numbers.duration()),
            _ => return None,
        })
    }
}
