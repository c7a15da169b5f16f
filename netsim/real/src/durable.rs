//! The oracle for the durable subscriptions of real brokers.
//!
//! 1. A subscription is owed each matching and permitted durable event that is published after its confirmation and has a
//!    receipt. It is owed such a reliable event too, unless the publisher's broker is killed.
//! 2. That event reaches a consumer, once one is attached and there is a path to it. Only a gap excuses it, and for a
//!    durable event only if a log may have reached one of its limits.
//! 3. An event is repeated only for a new consumer or as a flagged redelivery, and never after a confirmed acknowledgement.
//! 4. A sole consumer gets the durable events of each publisher in their order.

use enroute_client::{EventId, Gap, Mode};
use enroute_filter::{Event, Filter};
use enroute_netsim::history::{History, number_of};
use enroute_netsim::{Bounds, is_permitted};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// More than the bytes that a log adds to an event.
const ENTRY_OVERHEAD: u64 = 256;

/// The broker of a subscription, and its name.
pub(crate) type Place = (usize, String);

/// One attachment of a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Attachment {
    pub(crate) place: Place,
    pub(crate) client: usize,
    pub(crate) is_shared: bool,
    number: u64,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct DurableOracle {
    /// The least size limit and age limit that the scenario gives any log.
    pub(crate) least_log_bytes: Option<u64>,
    pub(crate) least_log_age: Option<Duration>,
    publications: Vec<Publication>,
    subscriptions: BTreeMap<Place, Subscription>,
    attachments: u64,
}

#[derive(Debug)]
struct Publication {
    event: Event,
    client: usize,
    host: usize,
    mode: Mode,
    at: Instant,
    /// The id from its receipt.
    id: Option<EventId>,
    /// Whether its broker has been killed since.
    is_killed: bool,
}

#[derive(Debug, Default)]
struct Subscription {
    /// Its filters so far. The last one is current.
    filters: Vec<Filter>,
    is_confirmed: bool,
    /// The client that has attached last, for which the report counts the events.
    client: usize,
    consumers: BTreeSet<u64>,
    /// The events that it is owed, and that have not been judged.
    owed: BTreeSet<usize>,
    /// The attachment that has last received each event.
    received: BTreeMap<usize, u64>,
    acknowledged: BTreeSet<usize>,
    /// The last durable event of each publisher.
    last: BTreeMap<usize, usize>,
    gaps: Vec<Gap>,
}

impl Subscription {
    /// Whether an owed event can be judged. `parts` has the connected component of each broker.
    fn can_have(&self, publication: &Publication, home: usize, parts: &[usize]) -> bool {
        !self.consumers.is_empty() && parts[publication.host] == parts[home]
    }

    fn has_gap(&self, publication: &Publication) -> bool {
        let mut losses = self.gaps.iter().filter(|gap| !gap.is_unreachable());
        publication.id.is_some_and(|id| losses.any(|gap| gap.after < id && id <= gap.until))
    }
}

impl Publication {
    fn is_promised(&self) -> bool {
        self.id.is_some() && (self.mode == Mode::Durable || !self.is_killed)
    }
}

impl DurableOracle {
    /// Records the next publication.
    pub(crate) fn publish(&mut self, client: usize, host: usize, mode: Mode, event: &Event, bounds: &Bounds) {
        for ((home, _), subscription) in &mut self.subscriptions {
            let matches = subscription.is_confirmed && subscription.filters.last().is_some_and(|it| it.matches(event));
            if matches && mode != Mode::BestEffort && is_permitted(bounds, [host, *home], event) {
                subscription.owed.insert(self.publications.len());
            }
        }
        let event = event.clone();
        self.publications.push(Publication {
            event,
            client,
            host,
            mode,
            at: Instant::now(),
            id: None,
            is_killed: false,
        });
    }

    pub(crate) fn answered(&mut self, number: usize, id: EventId) {
        self.publications[number].id = Some(id);
    }

    pub(crate) fn kill(&mut self, host: usize) {
        for publication in self.publications.iter_mut().filter(|it| it.host == host) {
            publication.is_killed = true;
        }
    }

    /// Records a request to attach. A new filter discards the waiting events that it does not match.
    pub(crate) fn attach(&mut self, place: Place, client: usize, filter: &Filter, is_shared: bool) -> Attachment {
        let subscription = self.subscriptions.entry(place.clone()).or_default();
        if subscription.filters.last() != Some(filter) {
            subscription.filters.push(filter.clone());
            subscription.is_confirmed = false;
            subscription.owed.retain(|number| filter.matches(&self.publications[*number].event));
        }
        subscription.client = client;
        self.attachments += 1;
        Attachment { place, client, is_shared, number: self.attachments }
    }

    pub(crate) fn confirm(&mut self, attachment: &Attachment) {
        self.change(attachment, |subscription| {
            subscription.is_confirmed = true;
            subscription.consumers.insert(attachment.number);
        });
    }

    pub(crate) fn detach(&mut self, attachment: &Attachment) {
        self.change(attachment, |subscription| _ = subscription.consumers.remove(&attachment.number));
    }

    pub(crate) fn gap(&mut self, attachment: &Attachment, gap: Gap) {
        self.change(attachment, |subscription| subscription.gaps.push(gap));
    }

    /// Records that the broker has stored the acknowledgement of some events.
    pub(crate) fn acknowledged(&mut self, attachment: &Attachment, numbers: Vec<usize>) {
        self.change(attachment, |subscription| subscription.acknowledged.extend(numbers));
    }

    pub(crate) fn delete(&mut self, place: &Place) {
        self.subscriptions.remove(place);
    }

    fn change(&mut self, attachment: &Attachment, change: impl FnOnce(&mut Subscription)) {
        if let Some(subscription) = self.subscriptions.get_mut(&attachment.place) {
            change(subscription);
        }
    }

    /// Checks a delivery, and returns its latency if it is the first of its event.
    pub(crate) fn delivered(
        &mut self,
        to: &Attachment,
        event: &Event,
        is_flagged: bool,
        bounds: &Bounds,
        history: &mut History,
    ) -> Option<Duration> {
        let (home, name) = &to.place;
        let subscription = self.subscriptions.get_mut(&to.place)?;
        let is_wanted = |it: &Publication| {
            it.event.as_bytes() == event.as_bytes()
                && subscription.filters.iter().any(|filter| filter.matches(event))
                && is_permitted(bounds, [it.host, *home], event)
        };
        let Some(number) = number_of(event).filter(|number| self.publications.get(*number).is_some_and(is_wanted))
        else {
            history.verdict_mut(to.client).wrong += 1;
            history
                .complain(format!("the durable subscription {name} received an event that is not for it: {event:?}"));
            return None;
        };
        if let Some(earlier) = subscription.received.insert(number, to.number) {
            if subscription.acknowledged.contains(&number) || earlier == to.number && !is_flagged {
                history.verdict_mut(to.client).duplicates += 1;
                history.complain(format!("the durable subscription {name} received publication {number} twice"));
            }
            return None;
        }
        let publication = &self.publications[number];
        let is_ordered = publication.mode == Mode::Durable && !to.is_shared;
        if is_ordered && subscription.last.insert(publication.client, number) > Some(number) {
            history.complain(format!("the durable subscription {name} received publication {number} out of order"));
        }
        let verdict = history.verdict_mut(subscription.client);
        if subscription.owed.remove(&number) {
            verdict.expected += 1;
            verdict.received += 1;
        } else {
            verdict.optional += 1;
        }
        Some(publication.at.elapsed())
    }

    /// The owed events that have neither arrived nor have a gap, although a consumer can get them now.
    pub(crate) fn awaited(&self, parts: &[usize]) -> usize {
        let of = |((home, _), subscription): (&Place, &Subscription)| {
            let owed = subscription.owed.iter().map(|number| &self.publications[*number]);
            owed.filter(|it| it.is_promised() && subscription.can_have(it, *home, parts) && !subscription.has_gap(it))
                .count()
        };
        self.subscriptions.iter().map(of).sum()
    }

    /// The owed events that are behind a fault, and the others that wait for a consumer.
    pub(crate) fn waiting(&self, parts: &[usize]) -> [u64; 2] {
        let mut cut_off = 0;
        let mut without_consumer = 0;
        for ((home, _), subscription) in &self.subscriptions {
            let owed = subscription.owed.iter().map(|number| &self.publications[*number]);
            for publication in owed.filter(|it| it.is_promised()) {
                if parts[publication.host] != parts[*home] {
                    cut_off += 1;
                } else if subscription.consumers.is_empty() {
                    without_consumer += 1;
                }
            }
        }
        [cut_off, without_consumer]
    }

    /// Whether a subscription with a consumer is owed an event that has not been judged.
    pub(crate) fn has_unjudged(&self) -> bool {
        self.subscriptions.values().any(|it| !it.consumers.is_empty() && !it.owed.is_empty())
    }

    /// Whether the publications may have filled a log. A hub can store an event twice, and deletes whole segments.
    fn may_be_full(&self) -> bool {
        let bytes: u64 = self.publications.iter().map(|it| it.event.as_bytes().len() as u64 + ENTRY_OVERHEAD).sum();
        self.least_log_bytes.is_some_and(|limit| 4 * bytes >= limit)
    }

    /// Judges the owed events that a consumer should have by now.
    pub(crate) fn judge(&mut self, parts: &[usize], history: &mut History) {
        let may_be_full = self.may_be_full();
        for ((home, name), subscription) in &mut self.subscriptions {
            for number in std::mem::take(&mut subscription.owed) {
                let publication = &self.publications[number];
                if !publication.is_promised() {
                    continue;
                }
                if !subscription.can_have(publication, *home, parts) {
                    subscription.owed.insert(number);
                    continue;
                }
                let is_old = self.least_log_age.is_some_and(|age| publication.at.elapsed() >= age);
                let may_be_lost = may_be_full || is_old || publication.mode != Mode::Durable;
                let verdict = history.verdict_mut(subscription.client);
                verdict.expected += 1;
                if may_be_lost && subscription.has_gap(publication) {
                    verdict.lost_and_told += 1;
                } else {
                    verdict.missed += 1;
                    history.complain(format!("the durable subscription {name} missed publication {number}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client::BrokerId;
    use enroute_netsim::Verdict;
    use enroute_netsim::history::numbered;

    /// A subscription at broker 1 with a sole consumer, which is owed two durable events from broker 0.
    struct Case {
        oracle: DurableOracle,
        history: History,
        consumer: Attachment,
    }

    fn id(sequence: u64) -> EventId {
        EventId { origin: BrokerId(1), incarnation: 1, sequence }
    }

    fn event(number: usize) -> Event {
        numbered(&Event::builder().attribute("a", 1).build().unwrap(), number)
    }

    fn attach(oracle: &mut DurableOracle) -> Attachment {
        let consumer = oracle.attach((1, "d".into()), 0, &Filter::always(), false);
        oracle.confirm(&consumer);
        consumer
    }

    impl Case {
        fn new() -> Case {
            let mut oracle = DurableOracle::default();
            let consumer = attach(&mut oracle);
            for number in 0..2 {
                oracle.publish(0, 0, Mode::Durable, &event(number), &Bounds::new());
                oracle.answered(number, id(number as u64 + 1));
            }
            let mut history = History::default();
            history.add_client();
            Case { oracle, history, consumer }
        }

        fn deliver(&mut self, numbers: &[usize]) {
            for number in numbers {
                self.oracle.delivered(&self.consumer, &event(*number), false, &Bounds::new(), &mut self.history);
            }
        }

        fn judge(&mut self, parts: [usize; 2]) -> Verdict {
            self.oracle.judge(&parts, &mut self.history);
            self.history.total()
        }
    }

    #[test]
    fn missing_repeated_reordered_and_unknown_events_are_violations() {
        for (numbers, complaint) in [
            (&[0, 1][..], ""),
            (&[0], "missed publication 1"),
            (&[0, 1, 1], "publication 1 twice"),
            (&[1, 0], "publication 0 out of order"),
            (&[0, 1, 2], "not for it"),
        ] {
            let mut case = Case::new();
            case.deliver(numbers);
            case.judge([0, 0]);
            let complaints = case.history.complaints();
            assert_eq!(complaints.len(), usize::from(!complaint.is_empty()), "{complaints:?}");
            assert!(complaints.concat().contains(complaint), "{complaints:?}");
        }
    }

    #[test]
    fn events_wait_for_a_path_and_for_a_consumer() {
        let mut case = Case::new();
        assert_eq!(case.judge([0, 1]), Verdict::default());
        case.oracle.detach(&case.consumer);
        assert_eq!(case.judge([0, 0]), Verdict::default());
        assert_eq!([[0, 1], [0, 0]].map(|parts| case.oracle.waiting(&parts)), [[2, 0], [0, 2]]);
        attach(&mut case.oracle);
        assert_eq!(case.oracle.awaited(&[0, 0]), 2);
        assert!(case.oracle.has_unjudged());
        assert_eq!(case.judge([0, 0]).missed, 2);
    }

    #[test]
    fn a_new_consumer_may_get_only_the_unacknowledged_events_again() {
        let mut case = Case::new();
        case.deliver(&[0, 1]);
        case.oracle.acknowledged(&case.consumer, vec![0]);
        case.consumer = attach(&mut case.oracle);
        case.deliver(&[0, 1]);
        assert_eq!(case.history.complaints(), ["the durable subscription d received publication 0 twice"]);
    }

    #[test]
    fn a_gap_excuses_only_its_events_and_only_if_a_log_is_limited() {
        for (limit, told_and_missed) in [(Some(1_000), (1, 1)), (Some(4 << 20), (0, 2)), (None, (0, 2))] {
            let mut case = Case::new();
            case.oracle.least_log_bytes = limit;
            case.oracle.gap(&case.consumer, Gap { after: id(0), until: id(1) });
            let total = case.judge([0, 0]);
            assert_eq!((total.lost_and_told, total.missed), told_and_missed);
        }
    }
}
