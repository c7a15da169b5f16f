//! The oracle of reliable and durable events, which is stricter than that of others: no fault of a link or of a broker on the
//! way explains a loss.
//!
//! A client must get, once and in their publisher's order, all that were published after its subscription was answered,
//! be it that this said who had not heard of it. What does not come must lie in a gap that the client was told of. Only
//! if the publisher's broker has ended, or has forgotten the event, before a word of its stream came to the client's,
//! nobody can know of the loss; the same if that broker was a leaf. Clients of leaf brokers may get less.
//!
//! Of durable events nothing explains the loss, not even that, once there is a receipt; unless the log has lost it: the module
//! [`loss`](crate::loss) has the rule for that. One without a receipt may come or not.
//!
//! While there is no path between the two brokers, nothing is missed yet: it may come any time later.

use crate::book::Book;
use crate::bounds::{Bounds, may_go};
use crate::loss::{Log, covers};
use enroute_broker::{BrokerId, EventId, Gap, Mode, Time};
use enroute_filter::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// For so long a leaf broker knows an event again. When its parent and the publisher's broker have both begun new lives, a
/// durable one may come down to it once more.
const REMEMBERED_BY_LEAVES: Duration = Duration::from_secs(60);

/// A reliable or durable publication.
#[derive(Clone, Debug)]
pub(crate) struct Promised {
    client: usize,
    host: usize,
    is_durable: bool,
    event: Event,
    asked: u64,
    time: Time,
    /// The moment of the receipt.
    answered: u64,
    /// None while it is not answered; for ever so if the broker crashed.
    id: Option<EventId>,
}

impl Promised {
    pub(crate) fn is_durable(&self) -> bool {
        self.is_durable
    }

    pub(crate) fn id(&self) -> Option<EventId> {
        self.id
    }

    pub(crate) fn event(&self) -> &Event {
        &self.event
    }

    /// The time at which the client published it.
    pub(crate) fn time(&self) -> Time {
        self.time
    }

    pub(crate) fn was_acknowledged_by(&self, moment: u64) -> bool {
        self.answered < moment
    }

    /// The broker at which it was published.
    pub(crate) fn host(&self) -> usize {
        self.host
    }

    /// Whether it was published before a moment.
    pub(crate) fn is_older(&self, moment: u64) -> bool {
        self.asked <= moment
    }

    /// Whether it has a receipt and lies in a gap.
    pub(crate) fn is_in(&self, gap: &Gap) -> bool {
        self.id.is_some_and(|id| covers(gap, id.origin, id.into()))
    }

    /// What is published with the same client and promise comes in order.
    pub(crate) fn order(&self) -> (usize, bool) {
        (self.client, self.is_durable)
    }

    /// What it is called in complaints.
    fn kind(&self) -> &'static str {
        if self.is_durable { "durable" } else { "reliable" }
    }
}

/// See the module's page. Connections of clients are known by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    publications: BTreeMap<usize, Promised>,
    /// What has come over each connection, and when first.
    came: BTreeMap<(u64, usize), Time>,
    /// The last that came over a connection from each publisher, durable ones apart.
    last: BTreeMap<(u64, usize, bool), usize>,
    gaps: BTreeMap<u64, Vec<Gap>>,
    /// The brokers, with their incarnations, of whose streams a word has come to another one.
    heard: BTreeSet<(BrokerId, u64, BrokerId)>,
    /// By client and publication, what has been judged for good.
    judged: BTreeSet<(usize, usize)>,
}

/// Where a client is when the network has settled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Home {
    pub(crate) client: usize,
    pub(crate) host: usize,
    pub(crate) broker: BrokerId,
    pub(crate) connection: u64,
}

/// What has become of a publication for somebody who must get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Came,
    Told,
    /// The client's broker has never heard of the stream.
    Unknowable,
    Missing,
}

impl Promises {
    pub(crate) fn publish(
        &mut self,
        number: usize,
        of: (usize, usize, Mode),
        (asked, time): (u64, Time),
        event: Event,
    ) {
        let (client, host, mode) = of;
        let is_durable = mode == Mode::Durable;
        self.publications
            .insert(number, Promised { client, host, is_durable, event, asked, time, answered: u64::MAX, id: None });
    }

    pub(crate) fn get(&self, number: usize) -> Option<&Promised> {
        self.publications.get(&number)
    }

    /// The numbers of all reliable and durable publications.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = usize> {
        self.publications.keys().copied()
    }

    /// The durable publications that have a receipt.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = (usize, &Promised)> {
        let acknowledged = self.publications.iter().filter(|(_, it)| it.is_durable && it.id.is_some());
        acknowledged.map(|(&number, it)| (number, it))
    }

    pub(crate) fn answered(&mut self, number: usize, id: EventId, moment: u64) {
        if let Some(publication) = self.publications.get_mut(&number) {
            (publication.id, publication.answered) = (Some(id), moment);
        }
    }

    pub(crate) fn refused(&mut self, number: usize) {
        self.publications.remove(&number);
    }

    /// The brokers at which durable events were published.
    pub(crate) fn durable_sources(&self) -> BTreeSet<usize> {
        let durable = self.publications.values().filter(|publication| publication.is_durable);
        durable.map(|publication| publication.host).collect()
    }

    /// A word about a broker's stream comes to another one, which heeds it unless it knows a later life of the broker.
    pub(crate) fn hear(&mut self, at: BrokerId, (source, incarnation): (BrokerId, u64)) {
        let later = self.heard.range((source, incarnation + 1, BrokerId(0))..);
        if !later.take_while(|(origin, ..)| *origin == source).any(|(_, _, by)| *by == at) {
            self.heard.insert((source, incarnation, at));
        }
    }

    /// A broker crashes, and with it all that it has heard.
    pub(crate) fn crash(&mut self, broker: BrokerId) {
        self.heard.retain(|(_, _, at)| *at != broker);
    }

    /// A client is told of a gap.
    pub(crate) fn gap(&mut self, connection: u64, gap: Gap) {
        self.gaps.entry(connection).or_default().push(gap);
    }

    /// A client gets an event.
    pub(crate) fn delivered(
        &mut self,
        (client, connection, on_leaf): (usize, u64, bool),
        (number, now): (usize, Time),
        names: &[Arc<str>],
        book: &mut Book,
    ) {
        let Some(publication) = self.publications.get(&number) else { return };
        let kind = publication.kind();
        let is_new = !self.came.contains_key(&(connection, number));
        let first = *self.came.entry((connection, number)).or_insert(now);
        let is_forgotten = on_leaf && publication.is_durable && now.since(first) > REMEMBERED_BY_LEAVES;
        if !is_new && !is_forgotten {
            book.verdict_mut(client).duplicates += 1;
            book.complain(format!("client {client} received {kind} publication {number} twice"));
        }
        let last = self.last.insert((connection, publication.client, publication.is_durable), number);
        if let Some(last) = last.filter(|&last| last > number && !on_leaf) {
            book.complain(format!("client {client} received {kind} publication {number} after {last}"));
        }
        let standing = book.matching(client, &publication.event).filter(|it| it.withdrawn.is_none());
        let standing: BTreeSet<Arc<str>> = standing.map(|subscription| subscription.name.clone()).collect();
        if names.is_empty() || !names.iter().all(|name| standing.contains(name)) {
            book.complain(format!(
                "client {client} received {kind} publication {number} for {names:?}, not {standing:?}"
            ));
        }
    }

    /// The network has settled, as `joins` says between which brokers there is a path. `logs` are those of all brokers.
    pub(crate) fn judge(
        &mut self,
        (homes, bounds): (&[Home], &Bounds),
        joins: impl Fn(usize, usize) -> bool,
        logs: &[Log<'_>],
        book: &mut Book,
    ) {
        for (&number, publication) in &self.publications {
            let Some(id) = publication.id else { continue };
            for home in homes {
                if self.judged.contains(&(home.client, number)) {
                    continue;
                }
                let claims = |it: &crate::book::Subscription| {
                    it.withdrawal_asked.is_none() && it.answered.is_some_and(|answered| answered < publication.asked)
                };
                if !joins(publication.host, home.host) {
                    continue;
                }
                let may_get = may_go(bounds, [publication.host, home.host], &publication.event);
                let must = may_get && book.matching(home.client, &publication.event).any(claims);
                let fate = self.fate(home, (number, publication), id, logs);
                let verdict = book.verdict_mut(home.client);
                verdict.expected += u64::from(must);
                match fate {
                    Fate::Came if !may_get => verdict.wrong += 1,
                    Fate::Came if must => verdict.received += 1,
                    Fate::Came => verdict.optional += 1,
                    _ if !must => {}
                    Fate::Told | Fate::Unknowable => verdict.lost_and_told += 1,
                    Fate::Missing => {
                        verdict.missed += 1;
                        let (client, kind) = (home.client, publication.kind());
                        book.complain(format!("client {client} missed {kind} publication {number}, event {id}"));
                    }
                }
                self.judged.insert((home.client, number));
            }
        }
    }

    fn fate(&self, home: &Home, (number, publication): (usize, &Promised), id: EventId, logs: &[Log<'_>]) -> Fate {
        let gaps = self.gaps.get(&home.connection).map_or(&[][..], Vec::as_slice);
        let (log, received) = (&logs[publication.host], |number| self.came.contains_key(&(home.connection, number)));
        if received(number) {
            Fate::Came
        } else if publication.is_durable {
            log.excuse(publication, gaps, self, received).map_or(Fate::Missing, |_| Fate::Told)
        } else if gaps.iter().any(|gap| publication.is_in(gap)) {
            Fate::Told
        } else if log.has_ended(id) || !self.heard.contains(&(id.origin, id.incarnation, home.broker)) {
            Fate::Unknowable
        } else {
            Fate::Missing
        }
    }
}
