//! Interest, incoming: what other brokers want of the events published here.

use super::bounds::Bounds;
use super::filters::RemoteFilters;
use crate::broker::Broker;
use crate::common::Room;
use crate::envelope::reserved::PARENT;
use crate::interest::sync::receiver::{Received, Step, Taken};
use crate::timers::Timer;
use crate::{AnnouncedFilter, BrokerId, Interest, Notice, Output, Payload};
use enroute_filter::{Conjunction, Event};
use enroute_matcher::Owner;
use std::collections::BTreeMap;
use std::time::Duration;

/// Full syncs that may fail before both sides rest.
const FULL_SYNCS: u32 = 2;

/// How long they rest.
const REST: Duration = Duration::from_secs(60);

/// How far what one broker announces here has come.
#[derive(Debug, Default)]
struct Table {
    interest: Received,
    /// Whether it has been asked for the whole, which has not come.
    asked: bool,
    /// Wholes that did not come out right, one after the other.
    failures: u32,
}

/// What all other brokers want.
pub(crate) struct RemoteInterest {
    tables: BTreeMap<BrokerId, Table>,
    filters: Box<dyn RemoteFilters>,
    /// Who wants the last event that was asked for; kept for its memory.
    interested: Vec<Owner>,
}

impl RemoteInterest {
    pub(super) fn new(filters: Box<dyn RemoteFilters>) -> RemoteInterest {
        RemoteInterest { tables: BTreeMap::new(), filters, interested: Vec::new() }
    }

    /// How many filters a broker has announced.
    pub(crate) fn count(&self, of: BrokerId) -> u64 {
        self.filters.count(of) as u64
    }

    /// What a broker has announced.
    pub(crate) fn filters_of(&self, broker: BrokerId) -> impl Iterator<Item = AnnouncedFilter> {
        self.filters.of(broker)
    }

    /// How many filters all core brokers have announced.
    pub(crate) fn total(&self) -> u64 {
        self.tables.keys().filter(|broker| **broker != PARENT).map(|&broker| self.count(broker)).sum()
    }

    /// Whether a broker has answered this version of the own scope, and rightly.
    pub(crate) fn answered(&self, by: BrokerId, scope_version: u64) -> bool {
        let answers = |interest: &Received| interest.right && interest.scope_version == scope_version;
        self.tables.get(&by).is_some_and(|table| answers(&table.interest))
    }

    /// All filters that are announced, as often as brokers have announced them.
    pub(crate) fn filters(&self) -> impl Iterator<Item = AnnouncedFilter> {
        self.filters.filters()
    }

    /// The brokers that want an event and may get it, sorted.
    pub(super) fn interested(&mut self, event: &Event, bounds: &Bounds) -> &[Owner] {
        self.interested.clear();
        self.filters.interested(event, &mut self.interested);
        bounds.narrow(&mut self.interested, event);
        &self.interested
    }

    pub(super) fn look_ahead(&mut self, events: &[Event], threads: usize) {
        self.filters.look_ahead(events, threads);
    }

    pub(super) fn expect_events(&mut self, events: &[&Event]) {
        self.filters.expect_events(events);
    }

    pub(crate) fn expects_events(&self) -> bool {
        self.filters.expects_events()
    }

    pub(crate) fn looking_ahead_pays(&self) -> bool {
        self.filters.looking_ahead_pays()
    }

    /// Forgets the parts of a step whose other parts will not come: their channel has begun anew.
    pub(super) fn discard_partial_step(&mut self, broker: BrokerId) {
        if let Some(table) = self.tables.get_mut(&broker) {
            table.interest.discard_partial_step();
        }
    }

    /// Holds what the last parent told, and waits for the next one to say what is so.
    pub(crate) fn lose_parent(&mut self) {
        self.discard_partial_step(PARENT);
        if let Some(table) = self.tables.get_mut(&PARENT) {
            table.interest.scope_version = 0;
        }
    }
}

impl Broker {
    /// Takes in a part of the interest of another core broker, or of [`PARENT`], which may have `limit` filters. Says how far the step has
    /// come; nothing if the scope that it answers was given up meanwhile, since it may build on what is forgotten.
    pub(crate) fn take_interest(&mut self, from: BrokerId, interest: Interest, limit: usize) -> Option<Taken> {
        if self.interests.scope.is_forgotten(interest.scope_version) {
            return None;
        }
        let Interest { scope_version, part } = interest;
        let RemoteInterest { tables, filters, .. } = &mut self.interests.remote;
        let received = &mut tables.entry(from).or_default().interest;
        let (taken, changes) = received.take(scope_version, part, limit, |Step { whole, added, removed }| {
            (filters.change(from, whole, added, removed), filters.count(from))
        });
        self.remote_interest_changed(&changes);
        Some(taken)
    }

    /// Another core broker says what it wants.
    pub(crate) fn on_interest(&mut self, from: BrokerId, interest: Interest) {
        // Where nobody publishes, nobody would take this interest back.
        if self.interests.scope.is_nobody() {
            return;
        }
        let (version, whole, scope_version) = (interest.part.version, interest.part.whole, interest.scope_version);
        let limit = self.config.filters_per_broker;
        let before = self.interests.remote.tables.get(&from).map_or(0, |table| table.interest.scope_version);
        match self.take_interest(from, interest, limit) {
            None | Some(Taken::Part) => return,
            Some(Taken::Step) => self.check_digest(from, version, scope_version, whole),
            Some(Taken::TooMany) => {
                let what = format!("the announced subscriptions exceed the limit of {limit} filters");
                self.out.push(Output::Notice(Notice::Unreadable { broker: from, what }));
                self.take_for_everything(from, scope_version);
            }
        }
        if scope_version > before {
            // However fast the scope changes: that is no fault of whoever answers.
            self.interests.view.patience.answered(from);
        }
        self.view_changed_by(from);
    }

    /// Forgets what a broker has announced.
    pub(crate) fn forget_interest(&mut self, broker: BrokerId) {
        self.interests.remote.tables.remove(&broker);
        self.interests.remote.filters.forget(broker);
        self.forget_wants();
    }

    /// Clears away as much as there is room for of what brokers have announced that is forgotten.
    pub(crate) fn forget_brokers(&mut self, room: &mut Room) {
        let changes = self.interests.remote.filters.forget_some(room);
        if !changes.removed.is_empty() {
            self.remote_interest_changed(&changes);
        }
    }

    /// Forgets what all others have announced, members of groups among it. It is heard anew, if anybody publishes here.
    pub(crate) fn forget_all_interest(&mut self) {
        self.interests.remote.tables.clear();
        self.interests.remote.filters.clear();
        self.groups.forget_remote_members();
        self.view_changed_throughout();
        self.interests.watches.recheck_remote();
        self.quench_anew();
    }

    /// The origin arbitrates: if the digest is wrong it is asked for the whole, and after two that came out wrong both
    /// rest.
    fn check_digest(&mut self, from: BrokerId, version: u64, scope_version: u64, whole: bool) {
        let Some(table) = self.interests.remote.tables.get_mut(&from) else { return };
        if table.interest.right {
            (table.asked, table.failures) = (false, 0);
            self.timers.set(Timer::Resync(from), None);
            return;
        }
        // Changes that were under way before the whole that it has been asked for cannot come out right.
        if table.asked && !whole {
            return;
        }
        table.failures += u32::from(whole);
        if table.failures < FULL_SYNCS {
            table.asked = true;
            self.tell(from, Payload::Resync { version });
        } else {
            self.out.push(Output::Notice(Notice::DigestMismatch { broker: from }));
            self.take_for_everything(from, scope_version);
        }
    }

    /// An interest that cannot be held as it is said is taken as all there is, for a while: more traffic, but nothing
    /// lost.
    fn take_for_everything(&mut self, from: BrokerId, scope_version: u64) {
        self.forget_interest(from);
        let everything = vec![AnnouncedFilter::of(&Conjunction::always())];
        let changes = self.interests.remote.filters.change(from, true, everything, Vec::new());
        let interest = Received::taken_for(scope_version, &changes);
        self.remote_interest_changed(&changes);
        self.interests.remote.tables.insert(from, Table { interest, asked: false, failures: FULL_SYNCS });
        self.timers.start(Timer::Resync(from), self.now + REST);
    }

    /// There is a path to a broker again. If it does not say soon what it wants, it is asked: it may have been
    /// forgotten here and not know it.
    pub(crate) fn expect_answer(&mut self, from: BrokerId) {
        if !self.interests.scope.is_nobody() && !self.interests.remote.answered(from, self.interests.scope.version()) {
            self.timers.start(Timer::Resync(from), self.now + 2 * self.config.resend);
        }
    }

    /// The rest after failed syncs is over, or an answer has not come.
    pub(crate) fn on_resync_due(&mut self, from: BrokerId) {
        let rested =
            self.interests.remote.tables.get_mut(&from).is_some_and(|table| std::mem::take(&mut table.failures) > 0);
        let answered =
            self.interests.scope.is_nobody() || self.interests.remote.answered(from, self.interests.scope.version());
        if rested || (!answered && self.mesh.topology().route(from).is_some()) {
            self.tell(from, Payload::Resync { version: 0 });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::InterestPart;
    use crate::{ClientId, Command, Config, Digest, Identity, Input, RequestId, Time};
    use enroute_filter::Filter;

    /// What a broker is given by another, which need not be one that it knows.
    struct Holder {
        broker: Broker,
        other: BrokerId,
        out: Vec<Output>,
    }

    impl Holder {
        /// Its first scope is `anything`, in version 1.
        fn new() -> Holder {
            let identity = Identity {
                id: BrokerId::of_peer("a"),
                peer_id: "a".into(),
                incarnation: 1,
                start_nonce: 1,
                addresses: Vec::new(),
                invitation: None,
                letter_key: None,
            };
            let broker = Broker::new(identity, Config::default(), Time(0));
            let mut holder = Holder { broker, other: BrokerId::of_peer("b"), out: Vec::new() };
            holder.advertise("all", true);
            assert_eq!(holder.broker.interests.scope.version(), 1);
            holder
        }

        fn advertise(&mut self, name: &str, does: bool) {
            let name = name.into();
            let command = match does {
                true => Command::Advertise { name, filter: Filter::always() },
                false => Command::Unadvertise { name },
            };
            let (client, request) = (ClientId(1), RequestId(1));
            self.broker.handle(Input::Command { client, request, command }, Time(0), &mut self.out);
        }

        /// Takes a step that adds one filter, and says for how many wholes the other broker has been asked since.
        fn take(&mut self, scope_version: u64, whole: bool, filter: &str, digest: Option<Digest>) -> usize {
            let conjunction = Filter::parse(filter).expect("a filter").conjunctions()[0].clone();
            let added = vec![AnnouncedFilter::of(&conjunction)];
            let digest = digest.unwrap_or_else(|| Digest::default().with(&added[0]));
            let before = self.asked();
            let part = InterestPart { version: 1, whole, added, removed: vec![], last: true, digest };
            self.broker.on_interest(self.other, Interest::new(scope_version, part));
            self.out.append(&mut self.broker.out);
            self.asked() - before
        }

        fn asked(&self) -> usize {
            self.broker.mesh.unacknowledged(self.other)
        }

        fn gives_notice(&self) -> bool {
            self.out.iter().any(|output| matches!(output, Output::Notice(Notice::DigestMismatch { .. })))
        }
    }

    #[test]
    fn what_was_under_way_of_a_scope_that_is_forgotten_says_nothing() {
        let mut holder = Holder::new();
        assert_eq!(holder.take(1, true, "x = 1", None), 0);
        holder.advertise("all", false);
        let Config { narrowing, scope_pause, .. } = holder.broker.config;
        for span in [narrowing, narrowing + scope_pause] {
            holder.broker.handle(Input::Timer, Time(0) + span, &mut holder.out);
        }
        holder.advertise("all", true);
        assert_eq!(
            (holder.broker.interests.scope.version(), holder.broker.interests.remote.count(holder.other)),
            (3, 0)
        );
        for filter in ["x = 2", "x = 3", "x = 4", "x = 5"] {
            assert_eq!(holder.take(1, false, filter, Some(Digest(7))), 0);
            assert_eq!(holder.take(1, true, filter, None), 0);
        }
        assert_eq!(holder.broker.interests.remote.count(holder.other), 0);
        assert_eq!(holder.take(3, true, "x = 2", None), 0);
        assert!(holder.broker.interests.remote.answered(holder.other, 3) && !holder.gives_notice());
    }

    #[test]
    fn both_rest_after_two_wholes_that_do_not_come_out_right_whatever_changes_are_under_way() {
        let wrong = Some(Digest(7));
        let mut holder = Holder::new();
        assert_eq!(holder.take(1, true, "x = 1", None), 0);
        assert_eq!(holder.take(1, false, "x = 2", wrong), 1);
        for filter in ["x = 3", "x = 4", "x = 5"] {
            assert_eq!(holder.take(1, false, filter, wrong), 0);
        }
        assert!(!holder.gives_notice());
        assert_eq!(holder.take(1, true, "x = 1", wrong), 1);
        assert_eq!(holder.take(1, false, "x = 2", wrong), 0);
        assert!(!holder.gives_notice());
        assert_eq!(holder.take(1, true, "x = 1", wrong), 0);
        assert!(holder.gives_notice());
        // What is taken for everything meanwhile is an answer.
        assert!(holder.broker.interests.remote.answered(holder.other, 1));
    }
}
