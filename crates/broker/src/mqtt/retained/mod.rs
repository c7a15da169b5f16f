//! Retained messages: the latest message of each MQTT topic, the same at every broker that keeps them.
//!
//! A broker keeps the map if a client asks for it, as the MQTT gateway does, or if one of its leaves keeps it. Other
//! brokers store nothing, and answer one announcement per peer and start. The [storage](crate::streams) owns the map
//! and records local publications. This layer brings it the messages of other brokers, in two ways:
//!
//! - The [`intake`] receives them as ordinary events. That is immediate, and works with publishers at any broker.
//! - [`sync`] compares the map with those of the other core brokers, or of the parent and the leaves. That repairs
//!   whatever the events have not brought, regardless of log retention. It sends nothing while nothing changes.
//!
//! A leaf can instead copy only what it wants, on [`demand`], and send its [`withheld`] messages when they are wanted.
//! The [`sweep`] frees what is no longer needed, and the [`check`] repairs a leaf that has missed a freed tombstone.

mod check;
mod demand;
mod intake;
mod sweep;
mod sync;
mod waste;
mod withheld;

use crate::context::{Context, Timer};
use crate::durable::Urgency;
use crate::envelope::{Occasion, RetainedMessage};
use crate::journal::{RetainedRecord, retained_filter};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::stream_dispatch::Streams;
use crate::{BrokerId, ClientId, LinkId, Problem, RejectionKind, Reply, RequestId, Time};
use check::{Answers, Check};
use demand::Demand;
pub(crate) use demand::Find;
use enroute_filter::Filter;
use intake::Intake;
use std::collections::BTreeMap;
use std::time::Duration;
use sweep::Sweep;
use sync::{Path, Peer, upstream_peers};
use waste::Waste;
use withheld::Withheld;

/// The delay between an urgent change and its announcement, in which further changes are collected.
const URGENT_DELAY: Duration = Duration::from_millis(100);
/// The same for a routine change. It is longer on the links of leaves, which may be metered.
const CORE_DELAY: Duration = Duration::from_secs(5);
const LEAF_DELAY: Duration = Duration::from_secs(60);
/// The same for any change at a leaf that holds back the messages which no client wants.
const WITHHELD_DELAY: Duration = Duration::from_secs(600);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Retained {
    intake: Intake,
    demand: Demand,
    check: Check,
    answers: Answers,
    sweep: Sweep,
    waste: Waste,
    withheld: Withheld,
    /// The time of a client's last lookup.
    last_lookup: Time,
    peers: BTreeMap<BrokerId, Peer>,
    /// Whether the peers have been stored as dependents, which happens once the map has had an entry.
    has_noted_peers: bool,
    /// The read rights of the restricted leaves.
    leaf_rights: BTreeMap<LinkId, Vec<Filter>>,
    /// The requests that are answered when the map has caught up.
    waiting: Vec<(ClientId, RequestId)>,
}

/// Commands, and the work at the end of each input.
impl Retained {
    /// Starts to keep the map, unless this broker does so already.
    pub(crate) fn activate(&mut self, streams: &mut Streams, local: &mut Recipients, net: &mut Network) {
        if streams.durables.retained.keeps_retained() {
            return;
        }
        streams.durables.retained.activate_retained(&mut streams.journal, &mut net.cx);
        self.intake.start(streams, local, net);
        let reachable: Vec<BrokerId> = net.router.topology().reachable().collect();
        for broker in reachable {
            self.on_core_peer_changed(broker, streams, net);
        }
        self.on_new_path(streams, net);
    }

    /// Replies to a request when the map has caught up with all reachable brokers.
    pub(crate) fn reply_when_caught_up(&mut self, client: ClientId, request: RequestId) {
        self.waiting.push((client, request));
    }

    /// Answers a client's lookup, if necessary after asking the parent.
    pub(crate) fn find(&mut self, find: Find, streams: &mut Streams, net: &mut Network) {
        self.last_lookup = net.cx.now;
        if !streams.durables.retained.keeps_retained() {
            let refusal = RejectionKind::Unsupported.refusal("this broker does not keep retained messages");
            net.cx.refuse(find.client, find.request, refusal);
        } else if net.cx.retains_on_demand() && find.query.from == 0 {
            self.demand.find(find, streams, net);
        } else {
            find.answer(streams, &mut net.cx);
        }
    }

    /// Sends the withheld messages that other brokers now want.
    pub(crate) fn send_wanted(&mut self, streams: &Streams, net: &mut Network) {
        if let Some(parent) = withheld_from(&mut self.peers, net) {
            self.withheld.send_wanted(parent, streams, net);
        }
    }

    pub(crate) fn problem(&self, cx: &Context) -> Option<Problem> {
        self.waste.problem(cx)
    }

    /// Empties the intake's queue, and acts on the changes of the map. Returns whether the queue had any results, because
    /// handling them can cause more.
    #[inline]
    pub(crate) fn settle(&mut self, streams: &mut Streams, local: &mut Recipients, net: &mut Network) -> bool {
        while let Some(lag) = net.cx.wall_clock.take_lag() {
            if net.cx.config.leaf && streams.durables.retained.keeps_retained() {
                streams.durables.retained.correct_lag(lag, &mut streams.journal, &mut net.cx);
            }
        }
        let mut fetched = streams.durables.retained.take_late();
        let has_results = !net.cx.queues.intake.is_empty();
        if has_results {
            let results = std::mem::take(&mut net.cx.queues.intake);
            self.waste.count(&results, streams, local, net);
            let mut late: Vec<_> = results.iter().filter_map(|it| withheld::late_event(it, &self.peers, net)).collect();
            late.retain(|event| withheld::current(event.clone(), streams.journal.retained(), &net.cx).is_none());
            let has_map = |broker| self.peers.get(&broker).is_some_and(Peer::has_map);
            self.intake.receive(results, has_map, self.forgotten_by_elder(streams, net), streams, net);
            for event in late {
                if let Some((version, event)) = withheld::current(event, streams.journal.retained(), &net.cx) {
                    withheld::pass_up(Occasion::UnaskedWithEvent, version, &event, &self.peers, net);
                    fetched.retain(|(other, _)| *other != event);
                    let age = withheld::age_of(version, &net.cx);
                    withheld::deliver(&event, age, self.last_lookup, streams, local, &mut net.cx);
                }
            }
        }
        for (event, latest) in fetched {
            if withheld::current(event.as_bytes().clone(), streams.journal.retained(), &net.cx).is_some() {
                withheld::deliver(&event, net.cx.now.since(latest), self.last_lookup, streams, local, &mut net.cx);
            }
        }
        streams.durables.retained.set_arriving_from_parent(None);
        self.answers.send_stored(&streams.journal, net);
        if let Some(urgency) = streams.durables.retained.take_retained_change() {
            if !std::mem::replace(&mut self.has_noted_peers, true) {
                self.peers.values().for_each(|peer| peer.note_dependence(streams, &mut net.cx));
            }
            schedule_announcements(urgency, &mut net.cx);
            if let Some(parent) = withheld_from(&mut self.peers, net) {
                self.withheld.note_changes(parent, streams.journal.retained(), net);
            }
        }
        if !self.waiting.is_empty() && self.is_caught_up(net) && !self.check.is_deciding() {
            for (client, request) in std::mem::take(&mut self.waiting) {
                net.cx.reply(client, request, Reply::Stored);
            }
        }
        has_results
    }

    fn is_caught_up(&self, net: &Network) -> bool {
        !net.router.is_starting() && self.intake.is_caught_up() && upstream_peers(&self.peers, net).all(Peer::is_synced)
    }

    /// The highest version that is forgotten by a reachable, unrestricted core broker with an older map than this one.
    fn forgotten_by_elder(&self, streams: &Streams, net: &Network) -> Option<u64> {
        let own = &streams.journal.retained().horizon;
        if own.forgotten.version == 0 {
            return None;
        }
        let is_unrestricted = |peer: &&Peer| peer.path == Path::Core && net.interest.bounds().of(peer.id).is_none();
        let horizons = upstream_peers(&self.peers, net).filter(is_unrestricted).filter_map(|peer| peer.horizon);
        horizons.filter(|it| it.began < own.began).map(|it| it.forgotten.version).max()
    }

    /// Continues the check and the lookups, which wait for each other.
    fn continue_check(&mut self, streams: &mut Streams, net: &mut Network) {
        if let Some(parent) = parent_of(&mut self.peers, net).filter(|_| self.demand.is_idle()) {
            self.check.begin(parent, streams, net);
        }
        if !self.check.is_deciding() || self.demand.is_overdue(net) {
            self.demand.answer_finished(streams, net);
        }
    }

    /// Whether retention has to wait, because the log may have retained messages that the map lacks.
    pub(crate) fn holds_back_retention(&self, streams: &Streams, cx: &Context) -> bool {
        self.intake.is_migrating(streams, cx)
    }

    /// Reads all sources and maps again, because the lost part of the log may have had entries of the map.
    pub(crate) fn on_log_gap(&mut self, streams: &mut Streams, local: &mut Recipients, net: &mut Network) {
        if streams.journal.retained().is_unused() {
            return;
        }
        streams.durables.retained.record_retained(RetainedRecord::Restarted, None, &mut streams.journal, &mut net.cx);
        if streams.durables.retained.keeps_retained() {
            self.intake.start(streams, local, net);
        }
    }

    pub(crate) fn on_timer(&mut self, timer: Timer, streams: &mut Streams, net: &mut Network) {
        match timer {
            Timer::StoreRetainedSources | Timer::StoreRetainedSourcesSoon => {
                self.intake.store_positions(streams, &mut net.cx);
                self.sweep.start_if_due(&mut self.peers, streams, net);
            }
            Timer::SweepRetained => self.sweep.step(&mut self.peers, streams, net),
            Timer::RetryRetainedAnnouncement(broker) => {
                if let Some(peer) = self.peers.get_mut(&broker) {
                    peer.retry_announcement(streams, net);
                }
            }
            Timer::RetryRetainedPull(broker) => {
                if let Some(peer) = self.peers.get_mut(&broker) {
                    peer.retry_pull(streams, net);
                }
            }
            Timer::RetryRetainedCheck => {
                if let Some(parent) = parent_of(&mut self.peers, net) {
                    self.check.on_timeout(parent, streams, net);
                    self.continue_check(streams, net);
                }
            }
            Timer::RetryRetainedConfirmation => {
                if let Some(parent) = parent_of(&mut self.peers, net) {
                    self.check.retry_confirmation(parent, net);
                }
            }
            Timer::SendWithheld => self.send_wanted(streams, net),
            Timer::RetainedLookup => self.demand.on_timeout(streams, net),
            _ => {
                let withholds = net.cx.withholds_retained() && timer != Timer::AnnounceRetainedWithheld;
                if withholds {
                    net.cx.timers.start(Timer::AnnounceRetainedWithheld, net.cx.now + WITHHELD_DELAY);
                }
                let is_due = |peer: &&mut Peer| match timer {
                    Timer::AnnounceRetainedToCore => peer.path == Path::Core,
                    _ => !withholds || peer.path != Path::Parent,
                };
                for peer in self.peers.values_mut().filter(is_due) {
                    peer.announce(streams, net);
                }
            }
        }
    }
}

fn parent_of<'a>(peers: &'a mut BTreeMap<BrokerId, Peer>, net: &Network) -> Option<&'a mut Peer> {
    peers.get_mut(&net.interest.uplink.as_ref()?.parent()?).filter(|parent| parent.path == Path::Parent)
}

/// The parent, if this leaf holds messages back from it.
fn withheld_from<'a>(peers: &'a mut BTreeMap<BrokerId, Peer>, net: &Network) -> Option<&'a mut Peer> {
    parent_of(peers, net).filter(|parent| parent.shown.is_some())
}

fn schedule_announcements(urgency: Urgency, cx: &mut Context) {
    match urgency {
        Urgency::Urgent => _ = cx.timers.start(Timer::AnnounceRetainedSoon, cx.now + URGENT_DELAY),
        Urgency::Routine => {
            cx.timers.start(Timer::AnnounceRetainedToCore, cx.now + CORE_DELAY);
            cx.timers.start(Timer::AnnounceRetainedToAll, cx.now + LEAF_DELAY);
        }
    }
}

/// The peers.
impl Retained {
    /// A core broker may have appeared, vanished or restarted.
    pub(crate) fn on_core_peer_changed(&mut self, broker: BrokerId, streams: &Streams, net: &mut Network) {
        if !streams.durables.retained.keeps_retained() || broker == net.cx.identity.id || net.interest.uplink.is_some()
        {
            return;
        }
        let topology = net.router.topology();
        let record = topology.link_state(broker);
        let Some(incarnation) = topology.route(broker).and(record).map(|record| record.version.incarnation) else {
            if self.peers.get(&broker).is_some_and(|peer| peer.path == Path::Core) {
                self.peers.remove(&broker);
            }
            return;
        };
        if self.peers.get(&broker).is_none_or(|peer| (peer.path, peer.incarnation) != (Path::Core, incarnation)) {
            let mut peer = Peer::new(broker, Path::Core, incarnation, &net.cx);
            peer.set_readable(net.interest.bounds().of(broker).map(|it| it.subscribe.clone()).into_iter().collect());
            peer.announce(streams, net);
            self.peers.insert(broker, peer);
        }
    }

    /// A core broker's bound has changed.
    pub(crate) fn on_bound(&mut self, broker: BrokerId, net: &mut Network) {
        if let Some(peer) = self.peers.get_mut(&broker).filter(|peer| peer.path == Path::Core) {
            peer.set_readable(net.interest.bounds().of(broker).map(|it| it.subscribe.clone()).into_iter().collect());
            schedule_announcements(Urgency::Urgent, &mut net.cx);
        }
    }

    pub(crate) fn on_leaf_rights(&mut self, link: LinkId, readable: &[Filter], net: &mut Network) {
        let leaf = net.interest.leaves.leaf_on(link);
        if let Some(peer) = leaf.and_then(|leaf| self.peers.get_mut(&leaf)).filter(|it| it.path == Path::Leaf(link)) {
            peer.set_readable(readable.to_vec());
            if !readable.contains(&Filter::never()) {
                schedule_announcements(Urgency::Urgent, &mut net.cx);
            }
        }
        match leaf.is_none() || readable.is_empty() {
            true => self.leaf_rights.remove(&link),
            false => self.leaf_rights.insert(link, readable.to_vec()),
        };
    }

    pub(crate) fn on_leaf_gone(&mut self, leaf: BrokerId, link: LinkId) {
        self.leaf_rights.remove(&link);
        if self.peers.get(&leaf).is_some_and(|peer| peer.path == Path::Leaf(link)) {
            self.peers.remove(&leaf);
        }
    }

    /// Starts to synchronise with the parent, if there is one.
    pub(crate) fn on_new_path(&mut self, streams: &Streams, net: &mut Network) {
        let parent = net.interest.uplink.as_ref().and_then(|uplink| uplink.parent());
        let Some(parent) = parent.filter(|_| streams.durables.retained.keeps_retained()) else { return };
        if self.peers.get(&parent).is_none_or(|peer| peer.path != Path::Parent) {
            let mut peer = Peer::new(parent, Path::Parent, 0, &net.cx);
            peer.set_readable(Vec::from_iter(net.interest.confinement().map(|bound| bound.publish.clone())));
            peer.announce(streams, net);
            self.peers.insert(parent, peer);
        }
    }

    pub(crate) fn on_parent_gone(&mut self) {
        self.demand.on_parent_gone();
        self.check.on_parent_gone();
        self.peers.retain(|_, peer| peer.path != Path::Parent);
    }

    pub(crate) fn on_core_message(
        &mut self,
        from: BrokerId,
        message: RetainedMessage,
        streams: &mut Streams,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        if streams.durables.retained.keeps_retained() {
            self.on_message(from, Path::Core, message, streams, local, net);
        } else if let RetainedMessage::Announce(summary) = message {
            Path::Core.send(from, &RetainedMessage::Ack { head: summary.head, own: None }, net);
        }
    }

    pub(crate) fn on_parent_message(
        &mut self,
        message: RetainedMessage,
        streams: &mut Streams,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Some(parent) = net.interest.uplink.as_ref().and_then(|uplink| uplink.parent()) else { return };
        let head = streams.journal.retained().head();
        let Some(message) = self.check_parent_message(message, streams, net) else {
            return self.continue_check(streams, net);
        };
        if let Some(message) = self.demand.on_message(message, streams, local, net) {
            self.on_message(parent, Path::Parent, message, streams, local, net);
            if self.peers.get(&parent).is_some_and(|peer| peer.is_on_demand) {
                self.demand.on_parent_ready(parent, streams, net);
            }
        } else {
            let map = streams.journal.retained();
            demand::forward_copies(head, &self.peers, map, net);
            for entry in map.changes_after(head) {
                withheld::pass_down(entry.version, &entry.event, &self.peers, net);
            }
        }
        self.withheld.skip_changes(head, streams.journal.retained());
        self.continue_check(streams, net);
    }

    /// Lets the check see a message of the parent first. Returns what remains to be handled.
    fn check_parent_message(
        &mut self,
        message: RetainedMessage,
        streams: &mut Streams,
        net: &mut Network,
    ) -> Option<RetainedMessage> {
        let Some(parent) = parent_of(&mut self.peers, net) else {
            return Some(message);
        };
        match message {
            RetainedMessage::Announce(summary) | RetainedMessage::Ack { own: Some(summary), .. } => {
                self.check.on_summary(parent, summary, streams, net)
            }
            RetainedMessage::Found { head, forgotten, .. } => self.check.on_found(head.at, forgotten, streams, net),
            RetainedMessage::Lacking(answer) => {
                if self.check.on_answer(parent, answer, streams, net) {
                    self.demand.forget_answers();
                }
                return None;
            }
            // The summary that would make a check due has been lost. The parent repeats its pull.
            RetainedMessage::Pull { .. } if !parent.has_map() => return None,
            RetainedMessage::Pull { request, after, max_bytes, mut wanted } => {
                let map = streams.journal.retained();
                wanted.retain(|fingerprint| self.check.may_send(*fingerprint, map));
                let offered = parent.on_pull(request, after, max_bytes, &wanted, map, net);
                self.check.ask_to_confirm(parent, [wanted, offered].concat(), map, net);
                return None;
            }
            _ => {}
        }
        Some(message)
    }

    /// A leaf that keeps the map makes this broker keep it too, because the leaf has no other peer. That does not apply
    /// to a leaf which may read nothing. It is sent an announcement when it gains a right.
    pub(crate) fn on_leaf_message(
        &mut self,
        link: LinkId,
        message: RetainedMessage,
        streams: &mut Streams,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Some(leaf) = net.interest.leaves.leaf_on(link) else { return };
        let path = Path::Leaf(link);
        let readable = self.leaf_rights.get(&link).cloned().unwrap_or_default();
        let may_read = !readable.contains(&Filter::never());
        if let RetainedMessage::Announce(summary) = message
            && self.peers.get(&leaf).is_none_or(|peer| matches!(peer.path, Path::Leaf(_)) && peer.path != path)
        {
            let mut peer = Peer::new(leaf, path, 0, &net.cx);
            peer.set_readable(readable);
            self.peers.insert(leaf, peer);
            if net.cx.retains_on_demand() && may_read && !summary.is_on_demand {
                self.demand.want("#", retained_filter(), streams, net);
            }
        }
        if may_read && self.peers.contains_key(&leaf) {
            self.activate(streams, local, net);
        }
        if streams.durables.retained.keeps_retained() {
            self.on_message(leaf, path, message, streams, local, net);
        } else if let RetainedMessage::Announce(summary) = message {
            path.send(leaf, &RetainedMessage::Ack { head: summary.head, own: None }, net);
        }
    }

    /// Handles a message of the comparison, and passes a new entry on to those who wait for it.
    fn on_sync_message(
        &mut self,
        from: BrokerId,
        path: Path,
        message: RetainedMessage,
        streams: &mut Streams,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (entry, is_withheld) = match &message {
            RetainedMessage::Entry { occasion, event, .. } => {
                let is_unasked = matches!(occasion, Occasion::Unasked | Occasion::UnaskedWithEvent);
                (Some(event.clone()), is_unasked || self.peers[&from].may_withhold())
            }
            _ => (None, false),
        };
        let has_event = matches!(message, RetainedMessage::Entry { occasion: Occasion::UnaskedWithEvent, .. });
        let head = streams.journal.retained().head();
        let has_summary = matches!(message, RetainedMessage::Announce(_) | RetainedMessage::Ack { .. });
        sync::on_message(&mut self.peers, from, message, streams, net);
        if has_summary && !matches!(path, Path::Leaf(_)) {
            let passed = sweep::passed_by_all(&self.peers, streams.journal.retained(), net);
            streams.durables.retained.note_passed(passed);
        }
        let map = streams.journal.retained();
        if !has_event {
            demand::forward_copies(head, &self.peers, map, net);
        }
        // The intake may have that event already, without knowing that it was withheld.
        let entry = entry.filter(|_| has_event || map.head() != head);
        let Some((version, event)) = entry.and_then(|event| withheld::current(event, map, &net.cx)) else { return };
        if is_withheld && matches!(path, Path::Leaf(_)) {
            withheld::pass_up(Occasion::Unasked, version, &event, &self.peers, net);
        }
        if is_withheld && !has_event {
            withheld::pass_down(version, &event, &self.peers, net);
        }
        let age = withheld::age_of(version, &net.cx);
        withheld::deliver(&event, age, self.last_lookup, streams, local, &mut net.cx);
    }

    fn on_message(
        &mut self,
        from: BrokerId,
        path: Path,
        message: RetainedMessage,
        streams: &mut Streams,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Some(peer) = self.peers.get(&from).filter(|peer| peer.path == path) else { return };
        if let (RetainedMessage::Check { request, fingerprints }, Path::Leaf(link)) = (&message, path) {
            let is_caught_up = self.is_caught_up(net) && self.demand.is_idle();
            return self.answers.add(link, *request, fingerprints.clone(), is_caught_up, streams, &net.cx);
        }
        let RetainedMessage::Lookup { request, from: slot, after, known, pattern } = message else {
            return self.on_sync_message(from, path, message, streams, local, net);
        };
        demand::serve(peer, request, (&pattern, slot), (after, &known), streams.journal.retained(), net);
        // What this leaf lacks itself reaches the lower one later, as a repaired value.
        if net.cx.retains_on_demand() && slot == 0 {
            self.demand.want(&pattern, retained_filter(), streams, net);
        }
    }
}
