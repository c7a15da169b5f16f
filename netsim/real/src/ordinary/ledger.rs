//! Records what was published and received, and judges it.

use super::plan::{BROKERS, Kind, LEAVES, ReaderPlan};
use enroute_client::{EventId, Gap};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Instant;

/// The number of an event among those of all publishers, in the order of their first attempts.
pub(super) type Serial = usize;

pub(super) struct Publication {
    pub(super) publisher: usize,
    pub(super) broker: usize,
    pub(super) class: u8,
    /// MQTT does not report it.
    pub(super) id: Option<EventId>,
}

/// One subscription of a reader. Those that are not stored begin again with each connection.
#[derive(Default)]
struct Progress {
    /// The first event that it must get, once it is confirmed.
    start: Option<Serial>,
    received: BTreeSet<Serial>,
    /// The events whose acknowledgements the broker has confirmed.
    acknowledged: BTreeSet<Serial>,
    /// The latest event of each publisher.
    latest: BTreeMap<usize, Serial>,
    gaps: Vec<Gap>,
}

/// Whether a delivery may repeat an earlier one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    Never,
    IfUnacknowledged,
}

pub(super) struct Ledger {
    pub(super) publications: Vec<Publication>,
    pub(super) broker_ids: [String; BROKERS.len()],
    readers: Vec<(ReaderPlan, Progress)>,
    /// The deliveries to each kind of reader, without repeats.
    pub(super) deliveries: BTreeMap<Kind, usize>,
    /// The first violation of each rule by each reader or broker.
    pub(super) violations: BTreeMap<(String, &'static str), String>,
    pub(super) timeline: String,
    began: Instant,
    is_nested: bool,
}

impl Ledger {
    pub(super) fn new(is_nested: bool) -> Ledger {
        Ledger {
            publications: Default::default(),
            broker_ids: Default::default(),
            readers: Default::default(),
            deliveries: Default::default(),
            violations: Default::default(),
            timeline: Default::default(),
            began: Instant::now(),
            is_nested,
        }
    }

    pub(super) fn note(&mut self, text: impl Display) {
        self.timeline += &format!("{:7.2} {text}\n", self.began.elapsed().as_secs_f64());
    }

    pub(super) fn violate(&mut self, subject: &str, rule: &'static str, detail: impl Display) {
        self.note(format_args!("VIOLATION {subject}: {rule}: {detail}"));
        self.violations.entry((subject.into(), rule)).or_insert_with(|| detail.to_string());
    }

    pub(super) fn complain(&mut self, reader: usize, rule: &'static str, detail: impl Display) {
        self.violate(&self.readers[reader].0.name(), rule, detail);
    }

    pub(super) fn add_reader(&mut self, plan: ReaderPlan) -> usize {
        self.readers.push((plan, Progress::default()));
        self.readers.len() - 1
    }

    /// Records the first attempt to publish an event. Its publisher repeats it until it is acknowledged.
    pub(super) fn publish(&mut self, publisher: usize, broker: usize, class: u8) -> Serial {
        let serial = self.publications.len();
        self.publications.push(Publication { publisher, broker, class, id: None });
        self.note(format_args!("publisher {publisher} at {} sends {serial} of class {class}", BROKERS[broker]));
        serial
    }

    pub(super) fn confirm(&mut self, reader: usize) {
        let (plan, progress) = &mut self.readers[reader];
        if progress.start.is_none() {
            let has_history = matches!(plan.kind, Kind::Backfill | Kind::History);
            progress.start = Some(if has_history { 0 } else { self.publications.len() });
            let text = format!("{} has subscribed to {}", plan.name(), plan.filter());
            self.note(text);
        }
    }

    pub(super) fn receive(&mut self, reader: usize, serial: Option<Serial>, repeat: Repeat) {
        let (plan, progress) = &mut self.readers[reader];
        let event = serial.and_then(|it| self.publications.get(it)).filter(|it| plan.classes.contains(&it.class));
        let Some((serial, event)) = serial.zip(event) else {
            return self.complain(reader, "unwanted", format_args!("event {serial:?}"));
        };
        let is_new = progress.received.insert(serial);
        let latest = progress.latest.entry(event.publisher).or_default();
        *latest = serial.max(*latest);
        let is_late = serial < *latest && !matches!(plan.kind, Kind::FilterSet | Kind::SharedSession | Kind::Table);
        let may_repeat = repeat == Repeat::IfUnacknowledged && !progress.acknowledged.contains(&serial);
        // A leaf delivers the events of the leaves below it as they pass, which can be ahead of a replay.
        let may_pass_early = self.is_nested && LEAVES.contains(&event.broker);
        let is_exempt = match plan.kind {
            Kind::Plain => plan.is_at_leaf(),
            Kind::Replay | Kind::ServerSent => Some(serial) < progress.start || may_pass_early && plan.is_at_leaf(),
            Kind::RoamingReplay => Some(serial) < progress.start || may_pass_early,
            _ => false,
        };
        *self.deliveries.entry(plan.kind).or_default() += usize::from(is_new);
        let name = plan.name();
        self.note(format_args!("{name} gets {serial}"));
        if !is_exempt && is_new && is_late {
            self.complain(reader, "order", format_args!("event {serial} follows a later one of its publisher"));
        } else if !is_exempt && !is_new && !may_repeat {
            self.complain(reader, "duplicate", format_args!("event {serial}"));
        }
    }

    pub(super) fn acknowledge(&mut self, reader: usize, events: impl IntoIterator<Item = Serial>) {
        self.readers[reader].1.acknowledged.extend(events);
    }

    /// Records the report of a loss. That of an unreachable source is only a delay, and excuses nothing.
    pub(super) fn gap(&mut self, reader: usize, gap: Gap) {
        let name = self.readers[reader].0.name();
        self.note(format_args!("{name} gets a gap: {gap}"));
        match &mut self.readers[reader] {
            _ if gap.is_unreachable() => {}
            (plan, progress) if plan.kind == Kind::Plain && plan.is_at_leaf() => progress.gaps.push(gap),
            _ => self.complain(reader, "gap", gap),
        }
    }

    /// Whether a plain subscriber at a broker has rightly been notified of a loss.
    pub(super) fn has_loss_at(&self, broker: usize) -> bool {
        self.readers.iter().any(|(plan, progress)| plan.broker == broker && !progress.gaps.is_empty())
    }

    fn missing(&self, reader: usize) -> Vec<Serial> {
        let (plan, progress) = &self.readers[reader];
        let is_missing = |serial: &Serial| {
            let event = &self.publications[*serial];
            let covers = |gap: &Gap| match event.id {
                Some(id) => gap.after < id && id <= gap.until,
                None => gap.after.origin.to_string() == self.broker_ids[event.broker],
            };
            plan.classes.contains(&event.class)
                && !progress.received.contains(serial)
                && !progress.gaps.iter().any(covers)
        };
        (progress.start.unwrap_or(Serial::MAX)..self.publications.len()).filter(is_missing).collect()
    }

    /// Ends a subscription that is not stored. It must have no hole, unless a leaf was still to report that.
    pub(super) fn end_subscription(&mut self, reader: usize) {
        let (mut holes, (plan, progress)) = (self.missing(reader), &self.readers[reader]);
        holes.retain(|serial| Some(serial) < progress.latest.get(&self.publications[*serial].publisher));
        if plan.kind != Kind::Plain || !plan.is_at_leaf() {
            self.report_lost(reader, &holes);
        }
        self.readers[reader].1 = Progress::default();
    }

    /// The readers without a confirmed subscription.
    fn unconfirmed(&self) -> Vec<String> {
        self.readers.iter().filter(|(_, progress)| progress.start.is_none()).map(|(plan, _)| plan.name()).collect()
    }

    /// The number of missing deliveries and confirmations.
    pub(super) fn outstanding(&self) -> usize {
        self.unconfirmed().len() + (0..self.readers.len()).map(|reader| self.missing(reader).len()).sum::<usize>()
    }

    /// Makes violations of everything that is outstanding.
    pub(super) fn close(&mut self) {
        for name in self.unconfirmed() {
            self.violate(&name, "stuck", "it cannot subscribe");
        }
        for reader in 0..self.readers.len() {
            self.report_lost(reader, &self.missing(reader));
        }
    }

    fn report_lost(&mut self, reader: usize, lost: &[Serial]) {
        if let Some(first) = lost.chunks(8).next() {
            self.complain(reader, "lost", format_args!("{} events, first {first:?}", lost.len()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client::BrokerId;

    fn id(sequence: u64) -> EventId {
        EventId { origin: BrokerId(1), incarnation: 1, sequence }
    }

    /// The rules that a reader at a leaf breaks. It has subscribed after the first of three events.
    fn broken(kind: Kind, received: &[Serial], then: impl Fn(&mut Ledger)) -> String {
        let mut ledger = Ledger::new(false);
        ledger.add_reader(ReaderPlan { kind, broker: LEAVES.start, classes: 0..1, delay: None });
        for sequence in 0..3 {
            let serial = ledger.publish(0, 0, 0);
            ledger.publications[serial].id = Some(id(sequence));
            ledger.confirm(0);
        }
        for serial in received {
            ledger.receive(0, Some(*serial), Repeat::Never);
        }
        then(&mut ledger);
        ledger.close();
        ledger.violations.keys().map(|(_, rule)| *rule).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_wrong_delivery_is_noticed() {
        for kind in [Kind::Durable, Kind::Group, Kind::Session, Kind::CleanSession, Kind::Replay, Kind::ServerSent] {
            let rules = [&[1, 2][..], &[1], &[2, 1], &[1, 2, 2], &[1, 2, 3]].map(|it| broken(kind, it, |_| ()));
            assert_eq!(rules, ["", "lost", "order", "duplicate", "unwanted"], "{kind:?}");
        }
        assert_eq!(broken(Kind::Backfill, &[1, 2], |_| ()), "lost");
        assert_eq!(broken(Kind::CleanSession, &[2], |it| it.end_subscription(0)), "lost stuck");
    }

    #[test]
    fn only_an_unacknowledged_event_may_be_repeated() {
        for (serial, rules) in [(1, "duplicate"), (2, "")] {
            let repeat = |ledger: &mut Ledger| {
                ledger.acknowledge(0, [1]);
                ledger.receive(0, Some(serial), Repeat::IfUnacknowledged);
            };
            assert_eq!(broken(Kind::Durable, &[1, 2], repeat), rules);
        }
    }

    #[test]
    fn a_gap_excuses_only_its_range_for_a_plain_subscriber() {
        let gap = |ledger: &mut Ledger| ledger.gap(0, Gap { after: id(0), until: id(1) });
        assert_eq!(broken(Kind::Plain, &[2], gap), "");
        assert_eq!(broken(Kind::Plain, &[], gap), "lost");
        assert_eq!(broken(Kind::Durable, &[2], gap), "gap lost");
    }
}
