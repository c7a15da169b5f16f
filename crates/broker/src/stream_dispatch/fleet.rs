//! The roster's inputs and commands, and the consequences of its changes.

use super::{Streams, lower, outlets};
use crate::envelope::{Goodbye, RosterState, Stream};
use crate::journal::OnCommit;
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::readers::{GivenUp, Supply};
use crate::streams::roster::{Listing, release_sessions};
use crate::{
    BrokerId, ClientId, FleetBroker, LinkId, Membership, Position, Refusal, RejectionKind, Reply, RequestId, StatusExt,
};
use enroute_filter::Filter;
use std::sync::Arc;

impl Streams {
    pub(crate) fn listing<'a>(&'a self, net: &'a Network) -> Listing<'a> {
        let Streams { roster, readers, sources, journal, replays, .. } = self;
        Listing { roster, readers, sources, journal, archive: &replays.archive, net }
    }

    /// See [`Broker::sites_to_review`](crate::Broker::sites_to_review).
    pub(crate) fn sites_to_review(&mut self, also: &[BrokerId], net: &Network) -> Vec<(BrokerId, FleetBroker)> {
        if net.router.is_starting() {
            return Vec::new();
        }
        let mut changed = self.roster.reports.take_changed(&self.journal);
        changed.extend(also);
        self.listing(net).spoken_for(changed)
    }

    pub(crate) fn is_retired(&self, broker: BrokerId) -> bool {
        self.journal.is_retired(broker)
    }

    /// The subsystems know brokers only by id, so their problems get the roster's names here.
    pub(crate) fn name_brokers_in_problems(&self, status: &mut StatusExt, net: &Network) {
        let listing = self.listing(net);
        let causes = status.problems.iter_mut().map(|problem| &mut problem.cause);
        for text in causes.chain(&mut status.sources_of_losses) {
            *text = listing.name_brokers(text);
        }
    }

    pub(crate) fn add_fleet_status(&self, status: &mut StatusExt, net: &Network) {
        status.fleet = self.listing(net).status();
        status.delayed_sources = net.cx.delays.count_sources() as u64;
        status.sources_of_losses = net.cx.delays.sources_of_losses(net.cx.now).map(|it| it.to_string()).collect();
        status.problems.extend(net.cx.delays.problem(net.cx.now));
        status.problems.extend(
            self.replays
                .archive
                .problem(self.replays.count_feed_positions() + self.reliable_feeds.count_feed_positions(), net),
        );
        status.problems.extend(self.replays.archive.lacking_problem(&self.journal));
        status.problems.extend(self.journal.stall_problem(&net.cx));
        status.problems.extend(self.roster.duplicate_key_problem(&self.journal, net));
        status.problems.extend(self.statements.problem(net));
        status.problems.extend(self.listing(net).expiry_problem());
        status
            .problems
            .extend(self.readers.lags.problem(self.replays.lags().chain(self.reliable_feeds.lags()), net.cx.now));
        self.listing(net).add_absent_regions(status);
    }

    pub(crate) fn on_membership(&mut self, change: Membership, net: &mut Network) {
        self.roster.on_membership(change, &mut self.journal, net);
    }

    /// Handles the end of the start phase.
    pub(crate) fn on_started(&mut self, net: &mut Network) {
        self.update_archive(net);
        self.readers.watch_stored_sources(net);
        self.roster.on_started(&mut self.journal, net);
        for source in Vec::from_iter(self.journal.ledger().roster.keys().copied()) {
            self.watch_declared_run(source, net);
        }
        self.declare_if_configured(net);
    }

    pub(crate) fn on_stopping(&mut self, net: &mut Network) {
        self.sources.on_stopping(outlets!(self), net);
        self.reliable_feeds.end_own_run(self.sources.queued_publications() == 0, base!(self), net);
        self.readers.acknowledge_reliable(&mut self.pacer, net);
        self.replays.refresh_bookmarks(self.replays.archive.last(), &base!(owned self), net);
        // A reliable run that ends meanwhile would otherwise look unread.
        self.store_cursors(&mut net.cx);
        let goodbye = self.goodbye(net);
        self.roster.backlog.on_stopping(&self.sources, &mut self.pacer, net);
        self.roster.say_goodbye(goodbye, &mut self.pacer, &mut self.journal, net);
    }

    /// Sends the leaves their latest positions and the rest of their reliable feeds, before their links close.
    pub(crate) fn on_leaving(&mut self, net: &mut Network) {
        self.sources.request_acknowledgements(&mut self.pacer, net);
        self.sources.on_leaving(&mut self.pacer, &mut self.journal, net);
        for stream in Stream::ALL {
            self.pass_sources(stream, true, net);
        }
        self.reliable_feeds.end_own_run(self.sources.queued_publications() == 0, base!(self), net);
    }

    pub(crate) fn has_events_to_send(&self, net: &Network) -> bool {
        self.sources.has_events_to_send(&self.pacer, &self.journal, net)
            || self.reliable_feeds.lack_own_events(&self.pacer, net)
    }

    pub(crate) fn unacknowledging_readers(&self, net: &Network) -> impl Iterator<Item = BrokerId> {
        self.sources.unacknowledging_readers(net)
    }

    fn goodbye(&self, net: &Network) -> Goodbye {
        Goodbye {
            incarnation: net.cx.identity.incarnation,
            heads: Stream::ALL.map(|stream| self.sources.head(net.cx.own_stream(stream))),
            durable_subscriptions: self.journal.ledger().subscriptions.len() as u64,
        }
    }

    pub(crate) fn on_core_link_up(&mut self, neighbour: BrokerId, net: &mut Network) {
        self.roster.exchange.on_link_up(neighbour, &self.journal, &mut net.cx);
    }

    /// Notes that the links between core brokers, or the rights of one, may have changed.
    pub(crate) fn on_links_changed(&mut self, net: &mut Network) {
        self.roster.exchange.on_forest_changed(&mut net.cx);
    }

    pub(crate) fn on_leaf_attached(&mut self, link: LinkId, net: &mut Network) {
        if let Some(leaf) = net.interest.leaves.incarnation_on(link) {
            self.roster.on_leaf_path(leaf, net.interest.leaves.link_to_source(leaf.0), &mut self.journal, net);
        }
    }

    pub(crate) fn on_leaf_detached(&mut self, leaf: BrokerId, net: &mut Network) {
        self.roster.on_leaf_gone(leaf, &mut self.journal, net);
    }

    /// Forgets the brokers without a log that are long gone. A position in a durable stream always stays, because its
    /// source may return with its log.
    pub(super) fn forget_departed(&mut self, local: &Recipients, net: &mut Network) {
        let departed = self.journal.departed_brokers(net);
        if !departed.is_empty() {
            // Only the roster shows that their delays have become losses.
            self.check_delays(local, net);
        }
        for &broker in &departed {
            self.readers.forget_broker(broker);
            self.journal.forget_broker(broker);
            net.router.forget_region(broker);
        }
        if !departed.is_empty() {
            self.reliable_feeds.drop_all_forgotten_sources(&base!(owned self), net);
        }
        self.journal.forget_unlisted_profiles(net);
    }

    /// Retires an absent broker, and replies when that is stored.
    pub(super) fn retire_broker(
        &mut self,
        (client, request): (ClientId, RequestId),
        broker: &str,
        force: bool,
        local: &Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let id = self.listing(net).find_absent(broker)?;
        if net.interest.is_restricted(net.cx.identity.id) {
            return Err(RejectionKind::NotOwner.refusal("a broker whose invitation has filters may not retire others"));
        } else if let Some(refusal) = self.journal.log_failure() {
            return Err(refusal);
        } else if self.journal.has_log() && !self.journal.records_lineage() {
            let message = "the log still has the format of an earlier release; upgrade all replicas first";
            return Err(RejectionKind::Unsupported.refusal(message));
        }
        if !force {
            self.listing(net).check_dispensable(id)?;
        }
        let age = self.listing(net).absence(id).unwrap_or_default();
        self.roster.retire(id, age, &mut self.journal, net);
        self.apply_roster_changes(local, net);
        let reply = Reply::Fleet(vec![self.listing(net).describe(id)]);
        self.durables.when_stored(OnCommit::Reply(client, request, reply), lower!(self), net);
        Ok(())
    }

    pub(super) fn apply_roster_changes(&mut self, local: &Recipients, net: &mut Network) {
        for (leaf, earlier) in self.roster.take_grown_bounds(&self.journal) {
            self.on_bound_grown(leaf, earlier, local, net);
        }
        for end in self.roster.take_new_ends() {
            self.on_run_ended(end, local, net);
        }
        for (broker, before) in self.roster.take_changes() {
            let Some(record) = self.journal.roster_record(broker) else { continue };
            let state = record.entry.state;
            let is_leaf = record.entry.is_leaf();
            let incarnation = record.entry.incarnation;
            let has_become_leaf = is_leaf && before.as_ref().is_none_or(|it| !it.is_leaf());
            let has_restarted = before.as_ref().is_some_and(|it| it.incarnation < incarnation);
            let before = before.map(|it| it.state);
            if has_become_leaf {
                // It may have been a hub.
                self.update_followed(broker, net);
                self.durables.forget_home(broker);
                if self.replays.archive.knows(broker) {
                    self.replays.reclassify(broker, base!(self), net);
                }
            }
            self.watch_declared_run(broker, net);
            self.readers.end_at_goodbye(broker, &self.journal, &net.cx);
            if is_leaf && has_restarted {
                // A leaf that has stopped with a lost goodbye offers no reliable stream that would end the last one.
                self.on_source_restarted(broker, incarnation, local, net);
            }
            if state == RosterState::Stopped {
                self.sources.note_goodbye(broker, &self.journal, &net.cx);
            }
            self.check_stand_in(broker, net);
            if !is_leaf {
                self.update_followed(broker, net);
                if self.readers.has_stored_run_before(broker, incarnation) {
                    self.end_reliable_stream(broker, incarnation, local, net);
                }
                self.release_prompt(broker, local, net);
            }
            match state {
                RosterState::Connected if is_leaf || before == Some(RosterState::Stopped) => {
                    self.readers.on_source_returned(broker, &self.sources, net);
                    self.readers.expect_prompt(broker, &self.journal, net);
                }
                RosterState::Stopped if self.durables.has_durable_subscriptions() => {
                    self.readers.store_cursors_of(broker, &mut self.journal, &mut net.cx);
                }
                RosterState::Retired if before != Some(state) => self.on_retired(broker, before.is_some(), local, net),
                _ => {}
            }
        }
    }

    /// Reports a leaf that is given up to the readers that its earlier bound has spared.
    fn on_bound_grown(&mut self, leaf: BrokerId, earlier: Arc<Filter>, local: &Recipients, net: &mut Network) {
        self.replays.forget_reports_to_feeds(leaf);
        self.reliable_feeds.forget_reports_to_feeds(leaf);
        if self.readers.reliable_sources(&self.sources, &self.journal, net).contains(&leaf) {
            self.reliable_feeds.add_replay_source(leaf, base!(self), net);
        }
        for origin in Stream::ALL.map(|stream| (leaf, stream)) {
            let offset = match self.readers.cursors().get(&origin) {
                Some(cursor) if cursor.is_given_up() => cursor.offset(),
                None if origin.1 == Stream::Durable
                    && self.journal.is_retired(leaf)
                    && !self.readers.has_drained(leaf, &self.journal, &net.cx) =>
                {
                    Position::default()
                }
                _ => continue,
            };
            self.report_outage(origin, GivenUp { offset, is_from_log: false }, Some(earlier.clone()), local, net);
        }
        self.replays.archive.repeat_absence(leaf, &mut self.journal, &mut net.cx);
    }

    /// Releases a retired broker's names, and reports its events now or later.
    fn on_retired(&mut self, broker: BrokerId, was_listed: bool, local: &Recipients, net: &mut Network) {
        release_sessions(broker, &mut self.journal, net);
        self.durables.forget_home(broker);
        if !self.postpone_retirement(broker, net) {
            self.report_retired(broker, was_listed, local, net);
        }
    }

    /// Reports what may be missing of a retired broker's events.
    pub(super) fn report_retired(&mut self, broker: BrokerId, was_listed: bool, local: &Recipients, net: &mut Network) {
        self.replays.archive_absence(broker, &base!(owned self));
        net.cx.check_delays_soon();
        let origins = Stream::ALL.map(|stream| (broker, stream));
        for origin in origins {
            let given_up = self.readers.cursors().get(&origin).filter(|it| it.is_given_up()).map(|it| it.offset());
            self.on_give_up_due(origin, local, net);
            if let Some(after) = given_up
                && self.readers.supply(origin, &self.sources, &self.journal, net) == Supply::Lost
            {
                self.report_dismissal(origin, after, None, local, net);
            }
        }
        let is_reported = origins.iter().filter_map(|it| self.readers.cursors().get(it)).any(|it| it.is_given_up());
        let is_drained = self.readers.has_drained(broker, &self.journal, &net.cx);
        let absence = self.listing(net).absence(broker).unwrap_or_default();
        if let Some(goodbye) = self.journal.goodbye_of(broker).filter(|_| is_drained) {
            self.replays.retire_drained_source(broker, &goodbye, absence, &base!(owned self), net);
        } else if is_reported {
            self.replays.retire_given_up_source(broker, absence, &base!(owned self), net);
        } else if was_listed {
            // It may have begun a stream of which this broker has never heard.
            self.replays.add_replay_source(broker, base!(self), net);
            let unknown = GivenUp { offset: Position::default(), is_from_log: false };
            self.report_given_up((broker, Stream::Durable), unknown, local, net);
        }
        // A relay's gap must precede the end of that relay, because the next one does not repeat it.
        self.replays.send_unsent(&mut self.pacer, net);
        self.replays.renew_relays_that_lack(broker, &mut self.pacer, net);
        self.durables.review_backfills(lower!(self), net);
    }
}
