//! The events of a refusing leaf that each core broker may still need, by which the leaf's proxy
//! [answers](super::storage_poll) for a broker that is absent.
//!
//! 1. The proxy's own cursor reads every event of the leaf. A broker may need an event that matches its filters then, or
//!    for which those are unknown, until it has answered that it has stored it.
//! 2. It may also need all events so far if it fetches one, because it may have a new filter or start in the past.
//! 3. All brokers may need the events that the cursor has not read here: those before the proxy's start, those that the
//!    leaf has sent through another proxy or has withheld, and those of a gap.
//! 4. A broker that leaves during a replay may need all events after its last answer. A replay cannot reach a leaf that
//!    is away, so a subscription that is created meanwhile counts as one.
//!
//! These positions only let the leaf delete. They never move a reader's cursor, so a broker that returns gets a gap for
//! the deleted events. It may have created or widened a subscription meanwhile.

use super::Sources;
use super::response::Response;
use crate::envelope::{Origin, PositionKind, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, Position};
use enroute_filter::Event;
use std::collections::BTreeMap;

/// The needs of the other core brokers for one leaf's durable stream.
#[derive(Debug)]
pub(super) struct Needs {
    /// The position up to which the events are accounted for.
    read: Position,
    /// A broker without an entry may need any event.
    brokers: BTreeMap<BrokerId, Account>,
}

/// The knowledge about one broker.
#[derive(Clone, Copy, Debug)]
struct Account {
    need: Need,
    /// Its last answer.
    stored: Option<Position>,
    may_be_replaying: bool,
}

/// The events that one broker may need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Nothing,
    /// Some events up to `last`. Without `after`, they may begin anywhere.
    Events {
        after: Option<Position>,
        last: Position,
    },
}

/// A move of the proxy's own cursor in a leaf's durable stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnRead<'a> {
    pub(crate) from: Position,
    pub(crate) to: Position,
    /// The encoded event at `to`. It is empty if there is none.
    pub(crate) event: &'a bytes::Bytes,
    pub(crate) is_gap: bool,
}

impl Need {
    fn anything_up_to(last: Position) -> Need {
        Need::Events { after: None, last }
    }

    /// Adds the events in a range.
    fn add(&mut self, after: Option<Position>, last: Position) {
        *self = match *self {
            Need::Nothing => Need::Events { after, last },
            Need::Events { after: first, last: known } => {
                Need::Events { after: first.min(after), last: known.max(last) }
            }
        };
    }

    /// Removes the events up to a broker's answer.
    fn confirm(&mut self, stored: Option<Position>) {
        *self = match *self {
            Need::Events { last, .. } if stored < Some(last) => {
                Need::Events { after: self.unneeded_up_to(last).max(stored), last }
            }
            Need::Events { .. } | Need::Nothing => Need::Nothing,
        };
    }

    /// The position up to which no event is needed, if the events up to `read` are accounted for.
    fn unneeded_up_to(self, read: Position) -> Option<Position> {
        match self {
            Need::Nothing => Some(read),
            Need::Events { after, .. } => after,
        }
    }
}

impl Account {
    fn new(mut need: Need, stored: Option<Position>) -> Account {
        need.confirm(stored);
        Account { need, stored, may_be_replaying: false }
    }
}

impl Sources {
    /// Applies rules 1 and 3.
    pub(crate) fn on_own_read(&mut self, origin: Origin, read: OwnRead, net: &mut Network) {
        let source = &self.streams[origin];
        if source.is_partial || source.poll.is_some_and(|poll| !poll.refuses()) {
            self.needs.remove(&origin.0);
            return;
        }
        let OwnRead { from, to, event, is_gap } = read;
        if is_gap || from.is_unset() && !self.has_whole_stream(origin) {
            return self.begin_needs(origin, to, Need::anything_up_to(to), net);
        } else if from.is_unset() {
            self.begin_needs(origin, from, Need::Nothing, net);
        } else if self.needs.get(&origin.0).is_none_or(|needs| needs.read != from) {
            self.begin_needs(origin, from, Need::anything_up_to(from), net);
        }
        let Some(needs) = self.needs.get_mut(&origin.0) else { return };
        needs.read = to;
        if event.is_empty() || needs.brokers.is_empty() {
            return;
        }
        let event = Event::from_bytes(event.clone(), &net.cx.config.limits).ok();
        let brokers = match event.filter(|it| net.interest.is_scope_announced_for(it, &net.router, &net.cx)) {
            Some(event) => net.interest.possibly_interested(&event),
            None => needs.brokers.keys().copied().collect(),
        };
        for broker in brokers {
            if let Some(Account { need, .. }) = needs.brokers.get_mut(&broker) {
                need.add(Some(from).filter(Position::is_set), to);
                // Its answer may have overtaken this broker's cursor.
                need.confirm(self.streams[origin].readers.get(&broker).and_then(|reader| reader.stored));
            }
        }
    }

    /// Starts the account at a position. `earlier` is the need of a broker that has not answered.
    fn begin_needs(&mut self, origin: Origin, read: Position, earlier: Need, net: &Network) {
        let readers = &self.streams[origin].readers;
        let account_of = |broker| (broker, Account::new(earlier, readers.get(&broker).and_then(|it| it.stored)));
        let others = net.router.topology().reachable().filter(|broker| *broker != net.cx.identity.id);
        let brokers = others.chain(net.interest.remembered_absent()).map(account_of).collect();
        self.needs.insert(origin.0, Needs { read, brokers });
    }

    /// Adds a reader that has caught up to the account, unless it is there.
    pub(super) fn track_needs_of(&mut self, broker: BrokerId, origin: Origin, net: &Network) {
        let is_other = broker != net.cx.identity.id && net.router.topology().route(broker).is_some();
        if let Some(needs) = self.needs_for(origin).filter(|_| is_other) {
            needs.brokers.entry(broker).or_insert(Account::new(Need::anything_up_to(needs.read), None));
        }
    }

    /// Applies rule 2 to a response that is about to get the event at its position.
    pub(super) fn note_needed(&mut self, response: &Response, previous: Position) {
        if let Some(Needs { read, brokers }) = self.needs_for(response.origin)
            && let Some(Account { need, .. }) = brokers.get_mut(&response.to)
        {
            need.add(Some(previous).filter(Position::is_set), response.at.max(*read));
        }
    }

    /// Notes for rule 4 whether the replay to which a response belongs is still behind.
    pub(super) fn note_replay(&mut self, response: &Response, is_behind: bool) {
        if let Some(account) = self.account_of(response.to, response.origin).filter(|_| response.filter.is_some()) {
            account.may_be_replaying = is_behind;
        }
    }

    /// Notes for rule 4 that a broker has created a subscription.
    pub(crate) fn note_new_subscription(&mut self, home: BrokerId) {
        let is_away = |leaf: &BrokerId| !self.serves((*leaf, Stream::Durable));
        for leaf in Vec::from_iter(self.needs.keys().copied().filter(is_away)) {
            if let Some(account) = self.account_of(home, (leaf, Stream::Durable)) {
                account.may_be_replaying = true;
            }
        }
    }

    /// Handles a broker's answer that it has stored the events up to a position. The leaf has asked about `target`.
    pub(super) fn confirm_needs(
        &mut self,
        broker: BrokerId,
        origin: Origin,
        stored: Option<Position>,
        target: Position,
    ) {
        if let Some(account) = self.account_of(broker, origin) {
            account.need.confirm(stored);
            account.stored = stored;
            account.may_be_replaying &= stored < Some(target);
        }
    }

    /// The position up to which an absent broker needs no event of a leaf, as far as this proxy knows.
    pub(super) fn unneeded_by(&self, broker: BrokerId, leaf: BrokerId) -> Option<Position> {
        let needs = self.needs.get(&leaf)?;
        needs.brokers.get(&broker)?.need.unneeded_up_to(needs.read)
    }

    fn needs_for(&mut self, (leaf, stream): Origin) -> Option<&mut Needs> {
        self.needs.get_mut(&leaf).filter(|_| stream == Stream::Durable)
    }

    fn account_of(&mut self, broker: BrokerId, origin: Origin) -> Option<&mut Account> {
        self.needs_for(origin)?.brokers.get_mut(&broker)
    }

    /// Handles a core broker that has become unreachable.
    pub(crate) fn note_absence(&mut self, broker: BrokerId, net: &mut Network) {
        for Needs { read, brokers } in self.needs.values_mut() {
            if let Some(account) = brokers.get_mut(&broker).filter(|it| it.may_be_replaying && it.stored < Some(*read))
            {
                account.need.add(account.stored, *read);
            }
        }
        // Only a hub has a use for the filters.
        if !self.needs.is_empty() || !net.interest.leaves.is_empty() {
            net.interest.remember_absent(broker, &net.router, &net.cx);
        }
    }

    /// Keeps the filters of a broker that is being purged if it is a home, and otherwise forgets its needs.
    pub(crate) fn review_purged(&mut self, broker: BrokerId, journal: &Journal, net: &mut Network) {
        if journal.is_home(broker, &net.cx) {
            return net.interest.copy_absent_filters(broker, &net.cx);
        }
        net.interest.forget_absent(broker);
        for needs in self.needs.values_mut() {
            needs.brokers.remove(&broker);
        }
    }

    /// Forgets the purged brokers that are no longer homes, and the leaves that are no longer known.
    pub(crate) fn prune_needs(&mut self, is_known: impl Fn(BrokerId) -> bool, journal: &Journal, net: &mut Network) {
        self.needs.retain(|leaf, _| is_known(*leaf));
        let purged = net.interest.remembered_absent().filter(|it| net.router.topology().link_state(*it).is_none());
        for broker in Vec::from_iter(purged) {
            self.review_purged(broker, journal, net);
        }
    }
}
