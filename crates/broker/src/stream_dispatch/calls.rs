//! The commands, notifications and queries of higher layers. Most go to one owner, with the lower ones that it needs.

use super::{Streams, lower, outlets};
use crate::context::Context;
use crate::durable::Due;
use crate::durable::is_catching_up;
use crate::envelope::Stream;
use crate::journal::{IDLE_RECORD_INTERVAL, Step};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::replay::{Key, Namespace, ReplayRequest};
use crate::{
    BrokerId, ClientId, Command, ConsumerLimits, Position, Problem, Refusal, ReliableStatus, Reply, RequestId,
    StatusExt, Time,
};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

impl Streams {
    /// Passes an acknowledgement to the replay, group or durable subscription of that name.
    pub(crate) fn on_acknowledge(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        upto: Position,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        net.cx.check_delays_soon();
        let is_here =
            self.replays.acknowledge_replay(&(Namespace::of_client(client), name.clone()), upto, base!(self), net)
                || local.groups.acknowledge_assignment(client, name, upto, &mut local.requests, net);
        if is_here {
            return net.cx.reply(client, request, Reply::Stored);
        }
        self.durables.on_consumer_ack(client, request, name, upto, &mut self.journal, net);
    }

    pub(crate) fn reliable_status(&self, net: &Network) -> ReliableStatus {
        ReliableStatus { asking: self.readers.count_fetching(net), ..self.sources.own_status(net) }
    }

    /// The known sources whose durable events may not all have arrived. `None` while the sources are not known.
    pub(crate) fn unread_sources(&self, net: &Network) -> Option<BTreeSet<BrokerId>> {
        if net.interest.uplink.is_some() {
            return (net.interest.has_path_to_core() && !self.leaf_streams.is_feed_behind(net)).then(Default::default);
        }
        self.readers.incomplete_sources(&self.sources, &self.journal, net)
    }

    pub(crate) fn note_purge(&mut self, broker: BrokerId, net: &mut Network) {
        if !is_own_leaf(broker, net) {
            net.cx.confirmed.remove(&broker);
        }
        self.sources.note_purge(broker, &self.journal, &net.cx);
        self.sources.review_purged(broker, &self.journal, net);
    }

    pub(crate) fn backlog_problem(&self, net: &Network) -> Option<Problem> {
        self.sources.backlog_problem(&self.pacer, &self.journal, net)
    }

    pub(crate) fn is_sending_reliable_events(&self, net: &Network) -> bool {
        self.sources.has_to_send(Stream::Reliable, &self.pacer, &self.journal, net)
    }

    pub(crate) fn cancel_upload_calls(&mut self, client: ClientId, net: &mut Network) {
        self.sources.cancel_calls(client, &self.journal, net);
    }

    pub(crate) fn add_storage_status(&self, status: &mut StatusExt, net: &Network) {
        let is_catching_up = is_catching_up(&self.leaf_streams, &self.replays, &self.readers, &self.sources, net);
        self.durables.add_storage_status(status, is_catching_up, &self.journal, net);
    }

    pub(crate) fn send_streams_upstream(&mut self, net: &mut Network) {
        self.sources.send_streams_upstream(outlets!(self), net);
    }

    pub(crate) fn next_reminder(&self) -> Option<Time> {
        self.sources.next_reminder()
    }

    pub(crate) fn idle_record_interval(&self, cx: &Context) -> Option<Duration> {
        (!self.journal.needs_running_time(self.durables.has_durable_subscriptions(), cx))
            .then_some(IDLE_RECORD_INTERVAL)
    }

    pub(crate) fn retains_events(&self, cx: &Context) -> bool {
        self.sources.retains_events(cx)
    }

    pub(crate) fn prompt(&mut self, broker: BrokerId, net: &mut Network) {
        self.sources.prompt(broker, &mut self.pacer, net);
    }

    /// Handles the end of the last publisher, after which no broker answers with the filters that a prompt waits for.
    pub(crate) fn prompt_unmet_readers(&mut self, net: &mut Network) {
        self.sources.prompt_unmet_readers(&mut self.pacer, net);
    }

    pub(crate) fn remove_reader(&mut self, broker: BrokerId, net: &Network) {
        self.sources.remove_reader(broker);
        if !is_own_leaf(broker, net) {
            self.sources.forget_peer(broker, &mut self.pacer);
        }
    }

    /// Handles this broker's jump to a higher incarnation, which voids its prompts and the ids of its fetches.
    pub(crate) fn on_jump(&mut self, net: &mut Network) {
        self.sources.remove_readers(&mut self.pacer, net);
        let own = net.cx.own_stream(Stream::Durable);
        self.replays.revalidate_replays(own.0, self.sources.head(own), true, base!(self), net);
    }

    pub(crate) fn remind_readers(&mut self, net: &mut Network) {
        self.sources.remind_readers(&mut self.pacer, net);
    }

    pub(crate) fn on_route_changed(&mut self, broker: BrokerId, net: &mut Network) {
        self.sources.on_route_changed(broker, outlets!(self), net);
    }

    pub(crate) fn queued_publications(&self) -> usize {
        self.sources.queued_publications()
    }

    pub(crate) fn expect_prompt(&self, source: BrokerId, net: &mut Network) {
        self.readers.expect_prompt(source, &self.journal, net);
    }

    pub(crate) fn is_durable_source(&self, broker: BrokerId, cx: &Context) -> bool {
        self.readers.is_durable_source(broker, &self.sources, &self.journal, cx)
    }

    pub(crate) fn on_replay(&mut self, request: ReplayRequest, id: RequestId, net: &mut Network) {
        if request.receiver.client().is_some() {
            self.leaf_streams.widen_feed(Stream::Reliable, &request.selection.filter, &self.readers, &mut net.cx);
        }
        self.replays.on_replay(request, id, base!(self), net);
    }

    pub(crate) fn acknowledge_replay(&mut self, key: &Key, upto: Position, net: &mut Network) -> bool {
        self.replays.acknowledge_replay(key, upto, base!(self), net)
    }

    pub(crate) fn reopen_replay(&mut self, key: &Key, net: &mut Network) {
        self.replays.reopen(key, base!(self), net);
        self.reliable_feeds.reopen(key, base!(self), net);
    }

    pub(crate) fn has_replay(&self, key: &Key) -> bool {
        self.replays.has_replay(key)
    }

    pub(crate) fn end_replay(&mut self, key: &Key, net: &mut Network) -> bool {
        self.replays.end_replay(key, base!(self), net)
    }

    pub(crate) fn end_replays(&mut self, client: ClientId, net: &mut Network) {
        self.replays.end_replays(Namespace::of_client(client), base!(self), net);
    }

    pub(crate) fn client_replays(&self) -> impl Iterator<Item = (ClientId, &str, &Filter)> {
        self.replays.of_clients()
    }

    pub(crate) fn replay_without_relay(&mut self, request: ReplayRequest, net: &mut Network) {
        self.replays.replay_without_relay(request, base!(self), net);
    }

    pub(crate) fn replay_positions(&self, key: &Key, cx: &Context) -> BTreeMap<BrokerId, Position> {
        self.replays.replay_positions(key, &self.readers, &self.journal, cx)
    }

    pub(crate) fn has_replayed_own_log(&self, key: &Key, cx: &Context) -> Option<bool> {
        self.replays.has_replayed_own_log(key, cx)
    }

    pub(crate) fn on_path_lost(&mut self, net: &mut Network) {
        self.sources.on_path_lost(&mut self.journal, &mut net.cx);
        self.leaf_streams.begin_outage(&self.readers, net);
    }

    pub(crate) fn release_feed_requests(&mut self, net: &mut Network) {
        self.leaf_streams.release_requests(net);
    }

    pub(crate) fn on_command(
        &mut self,
        caller: (ClientId, RequestId),
        command: Command,
        readable: Option<&Filter>,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        match command {
            Command::ListFleet { after } => {
                let page = Reply::Fleet(self.listing(net).page(after.as_deref())?);
                self.journal.reply_with_data_fenced(caller.0, caller.1, page, &mut net.cx);
                Ok(())
            }
            Command::RetireBroker { broker, force } => self.retire_broker(caller, &broker, force, local, net),
            Command::AwaitSources(starts) => super::recovery::await_sources(caller, starts, local, net),
            Command::WaitUploaded { timeout_ms } => {
                let timeout = Duration::from_millis(timeout_ms);
                self.sources.on_wait_uploaded(caller, timeout, None, &mut self.pacer, &mut self.journal, net)
            }
            Command::Sync { timeout_ms } => self.on_sync(caller, Duration::from_millis(timeout_ms), net),
            Command::FollowRetained => {
                local.clients.follow_retained(caller.0);
                net.cx.reply(caller.0, caller.1, Reply::Stored);
                Ok(())
            }
            Command::RetrieveMissed { name } => {
                local.clients.retrieve_missed(caller.0, name.clone())?;
                if net.cx.config.leaf {
                    self.on_subscribed(caller.0, &name, local, &mut net.cx);
                }
                net.cx.reply(caller.0, caller.1, Reply::Stored);
                Ok(())
            }
            _ => self.durables.on_command(caller, command, readable, lower!(self), local, net),
        }
    }

    /// The names and filters of the durable subscriptions that are not sets.
    pub(crate) fn durable_filters(&self) -> impl Iterator<Item = (&str, &Filter)> {
        let subscriptions = self.journal.ledger().subscriptions.iter().filter(|(_, it)| it.set.is_none());
        subscriptions.map(|(name, it)| (&**name, &*it.filter))
    }

    pub(crate) fn run_backfills(&mut self, net: &mut Network) -> bool {
        self.durables.run_backfills(lower!(self), net)
    }

    pub(crate) fn on_claim_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        net: &mut Network,
    ) {
        self.durables.on_claim_producer(client, request, name, lower!(self), net);
    }

    pub(crate) fn publish_durably(
        &mut self,
        client: ClientId,
        request: RequestId,
        number: Option<u64>,
        event: &Event,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.durables.publish_durably(client, request, number, event, lower!(self), net)
    }

    pub(crate) fn on_retention_due(&mut self, due: Due, net: &mut Network) {
        self.durables.on_retention_due(due, lower!(self), net);
    }

    pub(crate) fn on_disk_room(&mut self, bytes: u64, net: &mut Network) {
        self.durables.on_disk_room(bytes, lower!(self), net);
        self.replays.fill_archive(base!(self), net);
    }

    pub(crate) fn on_subscribe_durably(
        &mut self,
        caller: (ClientId, RequestId),
        name: &Arc<str>,
        filter: Filter,
        shared: Option<ConsumerLimits>,
        net: &mut Network,
    ) {
        self.durables.on_subscribe_durably(caller, name, filter, shared, lower!(self), net);
    }

    pub(crate) fn on_delete_durable(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        net: &mut Network,
    ) {
        self.durables.on_delete_durable(client, request, name, lower!(self), net);
    }

    pub(crate) fn collect_backlogs(&mut self, names: &[Arc<str>], net: &mut Network) -> bool {
        self.durables.collect_backlogs(names, lower!(self), net)
    }

    pub(crate) fn adopt(&mut self, names: &[Arc<str>], net: &mut Network) -> Result<Step, Refusal> {
        self.durables.adopt(names, lower!(self), net)
    }

    pub(crate) fn on_log_gap(&mut self, after: Position, until: Position, net: &mut Network) {
        self.sources.run_scopes.set(net.cx.own_stream(crate::envelope::Stream::Reliable), None, &net.cx);
        self.durables.on_log_gap(after, until, lower!(self), net);
    }
}

/// Whether a former core broker has become a leaf of this one. The state of that path outlives its routing record.
fn is_own_leaf(broker: BrokerId, net: &Network) -> bool {
    net.interest.leaves.link_to_source(broker).is_some()
}
