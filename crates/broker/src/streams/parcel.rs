//! What source and reader say to each other: the bodies of event frames, which brokers on the way do not look into.
//!
//! # Layout
//!
//! A byte that no event begins with, a byte for the kind, then the numbers of the kind with eight bytes each,
//! little-endian, then the event, if there is one. A [`Position`] is two numbers.
//!
//! | kind | numbers |
//! | --- | --- |
//! | 0 invitation | invitation |
//! | 1 question | invitation, question, after, microseconds |
//! | 2 live event | previous |
//! | 3 to 6 step: on, more, live, lost | question, previous, at, microseconds |
//! | 7 taken | upto |
//! | 8 question of a replay | question, after, microseconds; then the filter |
//! | 9 to 12 step of a replay | as other steps |
//! | 13 offer | invitation, head |
//! | 14 away | invitation |
//! | 72 feed | feed, microseconds, how many sources; of each its id and a position; then the filter |
//! | 73 fed | feed, number, microseconds |
//! | 74 missing | feed, after, number |
//! | 75 relay | as feed |
//! | 76 relay taken | feed, number |
//! | 77 relay status | feed, number, 1 if it has caught up |
//!
//! These are about the stream of reliable events; 16 is added to the kind for that of durable ones. If 32 is added, a broker's id follows in
//! eight bytes: that of the leaf broker whose stream this is about, or of whom a leaf broker speaks to.
//!
//! A step that a leaf sends up says for how long its next events, up to the step's position, have waited there.
//!
//! Position 0.0 names no event. Messages at that position carry information that release 0.1.1 ignores:
//!
//! | message at 0.0 | meaning |
//! | --- | --- |
//! | step "on" | The microseconds are the source's downtime since the following events of the answer. |
//! | fed, from another broker | The same, for the following events of the feed. |
//! | fed, from the leaf itself | The leaf has been sent a position for every reachable source. |
//! | missing | The source is unreachable. |

use super::Stream;
use crate::{BrokerId, EventFrame, Position};
use bytes::Bytes;
use enroute_filter::{Event, Filter, Limit};
use std::sync::Arc;
use std::time::Duration;

/// No event begins with it. Kinds 64 to 67 are about [groups](crate::groups), 80 and 81 about searches for durable subscriptions.
pub(crate) const PARCEL: u8 = 0xe5;
/// Added to the kind of what is about durable events.
const DURABLE: u8 = 16;
/// Added to the kind where a broker is named.
const NAMED: u8 = 32;

/// The most bytes before an event.
const HEADER: usize = 2 + 8 * 8;

/// Bytes that a reliable or durable event may have: so many fewer than any event that both fit a frame.
pub(crate) fn largest_event() -> usize {
    let parts = [Limit::AttributeData, Limit::Payload];
    parts.iter().map(|part| part.default_maximum()).sum::<usize>() - HEADER
}

/// The body of a frame that brings a durable event down to a leaf broker.
pub(crate) fn as_durable(event: &Event) -> Bytes {
    Parcel::Live { previous: Position::default(), event: event.as_bytes().clone() }.to_bytes(Stream::Durable, None)
}

/// Whether the body of an event frame is no event but what two brokers have to say about a stream of events.
pub fn is_parcel(body: &[u8]) -> bool {
    body.first() == Some(&PARCEL)
}

/// If it is the first word that a broker hears of the reliable events of another one: of which one, and in which life.
pub fn invites_to(frame: &EventFrame) -> Option<(BrokerId, u64)> {
    match Parcel::read(&frame.event)? {
        (Stream::Reliable, named, Parcel::Invite { invitation }) => {
            Some((named.unwrap_or(frame.id.origin), invitation.incarnation))
        }
        _ => None,
    }
}

/// The event that a word about a stream brings, and the same word without it: who gets that goes on behind the event.
pub(crate) fn take_event(body: &Bytes) -> Option<(Bytes, Bytes)> {
    let (stream, named, mut parcel) = Parcel::read(body)?;
    let event = match &mut parcel {
        Parcel::Live { event, .. } | Parcel::Fed { event, .. } => event,
        Parcel::Step(step) | Parcel::Replayed(step) => &mut step.event,
        _ => return None,
    };
    let event = std::mem::take(event);
    Some((event, parcel.to_bytes(stream, named)))
}

/// The time since an event was published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Age {
    /// The part during which its source was running. A monotonic clock measures it, so it is never too long.
    pub(super) running: Duration,
    /// The part during which its source was down. The wall clock measures it, so it can be wrong either way.
    /// The time that an event waited at an offline leaf counts here too.
    pub(super) downtime: Duration,
}

impl Age {
    pub(super) fn running(running: Duration) -> Age {
        Age { running, downtime: Duration::ZERO }
    }

    pub(super) fn total(self) -> Duration {
        self.running.saturating_add(self.downtime)
    }
}

/// A leaf broker's request for the durable events that match a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FeedRequest {
    /// Identifies the request.
    pub(super) feed: Position,
    /// How far to reach back for the sources that `after` does not name.
    pub(super) since: Duration,
    pub(super) after: Vec<(BrokerId, Position)>,
    pub(super) filter: Filter,
}

/// What follows a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Then {
    /// The next step of the same answer.
    On,
    /// Nothing until the reader asks for more.
    More,
    /// Live events.
    Live,
    /// The next step; but what was before this one is no longer kept.
    Lost,
}

impl Then {
    const ALL: [Then; 4] = [Then::On, Then::More, Then::Live, Then::Lost];
}

/// From one position to the next: there is nothing for the reader in between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    /// The question that this answers.
    pub(super) question: Position,
    pub(super) previous: Position,
    pub(super) at: Position,
    /// How long ago the event was published.
    pub(super) age: Duration,
    pub(super) then: Then,
    /// The event at this position, if it is for the reader; else empty.
    pub(super) event: Bytes,
}

impl Step {
    /// A step that leads nowhere, and announces the source's downtime since the following events.
    pub(super) fn of_downtime(question: Position, downtime: Duration) -> Step {
        let nowhere = Position::default();
        Step { question, previous: nowhere, at: nowhere, age: downtime, then: Then::On, event: Bytes::new() }
    }

    /// The inverse of [`Step::of_downtime`].
    pub(super) fn downtime(&self) -> Option<Duration> {
        (self.at == Position::default() && self.then == Then::On).then_some(self.age)
    }

    /// Whether a reader at this position takes the step. A gap can lead back to a lower position.
    pub(super) fn follows(&self, reached: Position) -> bool {
        let leads_back = self.then == Then::Lost && self.previous == reached && self.at < reached;
        leads_back || (self.previous <= reached && reached < self.at)
    }
}

/// See the module's page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Parcel {
    /// The source has a stream, and the reader has not asked for it yet.
    Invite { invitation: Position },
    /// The reader asks for all that is for it after a position; at first contact for what was published since that long.
    Ask { invitation: Position, question: Position, after: Position, since: Duration },
    /// A new event, whose id is that of the frame.
    Live { previous: Position, event: Bytes },
    /// Part of an answer, or a reminder.
    Step(Step),
    /// The reader has all that is for it up to a position.
    Taken { upto: Position },
    /// A subscription that begins in the past asks for what matches it, after a position or since so long.
    Replay { question: Position, after: Position, since: Duration, filter: Arc<Filter> },
    /// Part of the answer to that.
    Replayed(Step),
    /// A leaf broker has a stream with events up to a position. Whoever speaks for it to others numbers its invitations from here on.
    Offer { invitation: Position, head: Position },
    /// Who has given this invitation does not speak for that leaf broker any more.
    Away { invitation: Position },
    /// A leaf broker asks for what its durable subscriptions want, behind what it has; of other sources for what was published since that
    /// long.
    Feed(FeedRequest),
    /// Some of that, which is counted. The frame has its id.
    Fed { feed: Position, number: u64, age: Duration, event: Bytes },
    /// Some of that cannot be had any more, which is counted likewise. The frame has the id of the last.
    Missing { feed: Position, number: u64, after: Position },
    /// A leaf broker requests a [relay](super::relay), which is answered like a feed. A filter that matches nothing ends it.
    Relay(FeedRequest),
    /// The leaf has room for more than the messages of a relay up to this number.
    RelayTaken { feed: Position, number: u64 },
    /// A relay has started, or has caught up.
    RelayStatus { feed: Position, number: u64, is_caught_up: bool },
}

impl Parcel {
    /// About the stream of the broker that is named, or else of whoever says or is told this.
    pub(super) fn to_bytes(&self, stream: Stream, named: Option<BrokerId>) -> Bytes {
        let head = Head { named, of: if stream == Stream::Durable { DURABLE } else { 0 } };
        match self {
            Parcel::Invite { invitation } => head.write(0, &[*invitation], [], &[]),
            Parcel::Ask { invitation, question, after, since } => {
                head.write(1, &[*invitation, *question, *after], [micros(*since)], &[])
            }
            Parcel::Live { previous, event } => head.write(2, &[*previous], [], event),
            Parcel::Step(step) => head.write_step(3, step),
            Parcel::Taken { upto } => head.write(7, &[*upto], [], &[]),
            Parcel::Replay { question, after, since, filter } => {
                head.write(8, &[*question, *after], [micros(*since)], &filter.to_bytes())
            }
            Parcel::Replayed(step) => head.write_step(9, step),
            Parcel::Offer { invitation, head: upto } => head.write(13, &[*invitation, *upto], [], &[]),
            Parcel::Away { invitation } => head.write(14, &[*invitation], [], &[]),
            Parcel::Feed(request) => head.write_request(72, request),
            Parcel::Relay(request) => head.write_request(75, request),
            Parcel::RelayTaken { feed, number } => head.write(76, &[*feed], [*number], &[]),
            Parcel::RelayStatus { feed, number, is_caught_up } => {
                head.write(77, &[*feed], [*number, u64::from(*is_caught_up)], &[])
            }
            Parcel::Fed { feed, number, age, event } => head.write(73, &[*feed], [*number, micros(*age)], event),
            Parcel::Missing { feed, number, after } => head.write(74, &[*feed, *after], [*number], &[]),
        }
    }

    /// None if it is of a kind that is not known here, or cut short.
    pub(super) fn read(body: &Bytes) -> Option<(Stream, Option<BrokerId>, Parcel)> {
        let kind = *body.get(1)?;
        let stream = if kind & DURABLE == 0 { Stream::Reliable } else { Stream::Durable };
        let mut rest = body.slice(2..);
        let mut number = || {
            let bytes = rest.first_chunk::<8>().copied()?;
            rest = rest.slice(8..);
            Some(u64::from_le_bytes(bytes))
        };
        let named = if kind & NAMED == 0 { None } else { Some(BrokerId(number()?)) };
        let mut position = || Some(Position { incarnation: number()?, number: number()? });
        let parcel = match kind & !(DURABLE | NAMED) {
            0 => Parcel::Invite { invitation: position()? },
            1 => Parcel::Ask {
                invitation: position()?,
                question: position()?,
                after: position()?,
                since: Duration::from_micros(number()?),
            },
            2 => Parcel::Live { previous: position()?, event: rest },
            kind @ (3..=6 | 9..=12) => {
                let step = Step {
                    question: position()?,
                    previous: position()?,
                    at: position()?,
                    age: Duration::from_micros(number()?),
                    then: Then::ALL[usize::from((kind - 3) % 6)],
                    event: rest,
                };
                if kind < 9 { Parcel::Step(step) } else { Parcel::Replayed(step) }
            }
            7 => Parcel::Taken { upto: position()? },
            8 => Parcel::Replay {
                question: position()?,
                after: position()?,
                since: Duration::from_micros(number()?),
                filter: Arc::new(Filter::from_bytes(&rest).ok()?),
            },
            13 => Parcel::Offer { invitation: position()?, head: position()? },
            14 => Parcel::Away { invitation: position()? },
            kind @ (72 | 75) => {
                let (feed, since) = (position()?, Duration::from_micros(number()?));
                let count = number()?;
                // Each takes 24 bytes, so that the body bounds them.
                let mut after = Vec::new();
                for _ in 0..count {
                    let (source, incarnation) = (BrokerId(number()?), number()?);
                    after.push((source, Position { incarnation, number: number()? }));
                }
                let request = FeedRequest { feed, since, after, filter: Filter::from_bytes(&rest).ok()? };
                if kind == 72 { Parcel::Feed(request) } else { Parcel::Relay(request) }
            }
            73 => {
                Parcel::Fed { feed: position()?, number: number()?, age: Duration::from_micros(number()?), event: rest }
            }
            74 => {
                let (feed, after) = (position()?, position()?);
                Parcel::Missing { feed, number: number()?, after }
            }
            76 => Parcel::RelayTaken { feed: position()?, number: number()? },
            77 => Parcel::RelayStatus { feed: position()?, number: number()?, is_caught_up: number()? != 0 },
            _ => return None,
        };
        Some((stream, named, parcel))
    }
}

/// What a parcel begins with.
struct Head {
    named: Option<BrokerId>,
    of: u8,
}

impl Head {
    /// Positions, more numbers, and what is left.
    fn write(&self, kind: u8, positions: &[Position], more: impl IntoIterator<Item = u64>, rest: &[u8]) -> Bytes {
        let mut bytes = Vec::with_capacity(HEADER + rest.len());
        bytes.extend([PARCEL, kind + self.of + if self.named.is_some() { NAMED } else { 0 }]);
        let numbers = positions.iter().flat_map(|position| [position.incarnation, position.number]);
        let named = self.named.map(|broker| broker.0).into_iter();
        named.chain(numbers).chain(more).for_each(|number| bytes.extend(number.to_le_bytes()));
        bytes.extend(rest);
        bytes.into()
    }

    fn write_request(&self, kind: u8, request: &FeedRequest) -> Bytes {
        let FeedRequest { feed, since, after, filter } = request;
        let count = after.len() as u64;
        let after = after.iter().flat_map(|(source, at)| [source.0, at.incarnation, at.number]);
        self.write(kind, &[*feed], [micros(*since), count].into_iter().chain(after), &filter.to_bytes())
    }

    fn write_step(&self, kind: u8, step: &Step) -> Bytes {
        let Step { question, previous, at, age, then, event } = step;
        self.write(kind + *then as u8, &[*question, *previous, *at], [micros(*age)], event)
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_and_nothing_shorter() {
        let [a, b, c] = [1, 2, 3].map(|number| Position { incarnation: number << 40, number });
        let span = Duration::from_micros(77);
        let step =
            |then| Step { question: a, previous: b, at: c, age: span, then, event: Bytes::from_static(b"event") };
        let mut parcels = vec![
            Parcel::Invite { invitation: a },
            Parcel::Ask { invitation: a, question: b, after: c, since: span },
            Parcel::Live { previous: a, event: Bytes::from_static(b"event") },
            Parcel::Taken { upto: a },
        ];
        parcels.extend(Then::ALL.map(|then| Parcel::Step(step(then))));
        parcels.extend(Then::ALL.map(|then| Parcel::Replayed(step(then))));
        parcels.push(Parcel::Replay { question: a, after: b, since: span, filter: Arc::new(Filter::always()) });
        parcels.push(Parcel::Offer { invitation: a, head: b });
        parcels.push(Parcel::Away { invitation: a });
        parcels.push(Parcel::Fed { feed: a, number: 5, age: span, event: Bytes::from_static(b"event") });
        parcels.push(Parcel::Missing { feed: a, number: 5, after: b });
        let after = vec![(BrokerId(1), a), (BrokerId(2), b)];
        let request = FeedRequest { feed: a, since: span, after, filter: Filter::always() };
        parcels.extend([Parcel::Feed(request.clone()), Parcel::Relay(request)]);
        parcels.push(Parcel::RelayTaken { feed: a, number: 5 });
        parcels.push(Parcel::RelayStatus { feed: a, number: 5, is_caught_up: true });
        for (stream, parcel) in Stream::ALL.into_iter().flat_map(|stream| parcels.iter().map(move |it| (stream, it))) {
            for named in [None, Some(BrokerId(7))] {
                let bytes = parcel.to_bytes(stream, named);
                assert!(is_parcel(&bytes));
                assert_eq!(Parcel::read(&bytes), Some((stream, named, parcel.clone())));
                (0..18).for_each(|length| assert_eq!(Parcel::read(&bytes.slice(..length)), None));
            }
        }
        assert_eq!(Parcel::read(&Bytes::from_static(&[PARCEL, 15, 0, 0, 0, 0, 0, 0, 0, 0])), None);
    }
}
