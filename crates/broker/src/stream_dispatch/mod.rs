//! The dispatcher: it passes each input to its owner, and the results to the higher owners.

mod archive;
mod calls;
mod copies;
mod declarations;
mod feed;
mod fleet;
mod leaves;
mod log;
mod losses;
mod publish;
mod reading;
mod recovery;
mod rejoin;
mod rewinds;
mod stand_in;
mod statements;
mod sync;
#[cfg(test)]
mod tests;
mod upload;

use super::durable::Durables;
use super::journal::{Deferral, Journal, OnCommit};
use crate::common::FOREVER;
use crate::common::invariants::{Checked, ensure};
use crate::context::Timer;
use crate::envelope::{
    FetchResponse, Origin, PositionKind, Request, Signal, Stream, StreamEnvelope, StreamMessage, Witness,
    predecessor_of,
};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::{Base, Fetcher, base};
use crate::streams::leaf::LeafStreams;
use crate::streams::old_leaves::OldLeaves;
use crate::streams::pacing::Pacer;
use crate::streams::readers::{Readers, Supply, request_prompt};
use crate::streams::replay::Replays;
use crate::streams::rewinds::Rewinds;
use crate::streams::roster::Roster;
use crate::streams::signals::send_verdict;
use crate::streams::sources::{Response, Sources};
use crate::streams::statements::{Statements, state_time};
use crate::{BrokerId, EventId};

/// The owners of this layer, lowest first. It has no state of its own.
#[derive(Debug)]
pub(crate) struct Streams {
    pub(crate) journal: Journal,
    pacer: Pacer,
    statements: Statements,
    sources: Sources,
    readers: Readers,
    roster: Roster,
    replays: Replays,
    reliable_feeds: Replays,
    rewinds: Rewinds,
    old_leaves: OldLeaves,
    leaf_streams: LeafStreams,
    pub(crate) durables: Durables,
}

impl Default for Streams {
    fn default() -> Streams {
        Streams {
            journal: Journal::default(),
            pacer: Pacer::default(),
            statements: Statements::default(),
            sources: Sources::default(),
            readers: Readers::default(),
            roster: Roster::default(),
            replays: Replays::of(Stream::Durable),
            reliable_feeds: Replays::of(Stream::Reliable),
            rewinds: Rewinds::default(),
            old_leaves: OldLeaves::default(),
            leaf_streams: LeafStreams::default(),
            durables: Durables::default(),
        }
    }
}

/// Borrows the [`Replays`] that read a kind of stream.
macro_rules! replays_in {
    ($streams:ident, $stream:expr) => {
        match $stream {
            $crate::envelope::Stream::Reliable => &mut $streams.reliable_feeds,
            $crate::envelope::Stream::Durable => &mut $streams.replays,
        }
    };
}
use replays_in;

/// Borrows the [`Outlets`](crate::streams::sources::Outlets) of the sources.
macro_rules! outlets {
    ($streams:ident) => {
        &mut $crate::streams::sources::Outlets {
            journal: &mut $streams.journal,
            pacer: &mut $streams.pacer,
            requester: &mut $crate::streams::base::LocalFetcher {
                fetcher: &mut $crate::stream_dispatch::Fetchers([&mut $streams.replays, &mut $streams.reliable_feeds]),
                readers: &mut $streams.readers,
            },
        }
    };
}
use outlets;

/// Borrows the owners below [`Durables`].
macro_rules! lower {
    ($streams:ident) => {
        &mut $crate::durable::Lower {
            journal: &mut $streams.journal,
            pacer: &mut $streams.pacer,
            sources: &mut $streams.sources,
            readers: &mut $streams.readers,
            replays: &mut $streams.replays,
            leaf_streams: &mut $streams.leaf_streams,
        }
    };
}
use lower;

/// Passes the response to a fetch with a filter to the owner that has sent the fetch.
struct Fetchers<'a>([&'a mut Replays; 2]);

impl Fetcher for Fetchers<'_> {
    fn has_fetch(&self, number: u64) -> bool {
        self.0.iter().any(|replays| replays.has_fetch(number))
    }

    fn on_response(&mut self, part: FetchResponse, base: &mut Base, net: &mut Network) {
        if let Some(replays) = self.0.iter_mut().find(|it| it.has_fetch(part.fetch_id.number)) {
            replays.on_response(part, base, net);
        }
    }
}

impl Streams {
    /// Checks the invariants of all owners, lowest first.
    pub(crate) fn check_invariants(&self, net: &Network) -> Checked {
        ensure!(!self.has_loopback(), "a message has outlasted its input");
        ensure!(net.cx.queues.is_empty(), "a result for a subsystem has outlasted its input");
        self.journal.check_invariants()?;
        self.pacer.check_invariants()?;
        self.sources.check_invariants()?;
        self.readers.check_invariants()?;
        self.roster.check_invariants(&net.cx)?;
        self.replays.check_invariants(&net.cx)?;
        self.reliable_feeds.check_invariants(&net.cx)?;
        self.leaf_streams.check_invariants()?;
        self.durables.check_invariants(&self.journal, &self.replays)
    }

    /// Handles a timer of this layer.
    pub(crate) fn on_timer(&mut self, timer: Timer, local: &mut Recipients, net: &mut Network) {
        match timer {
            Timer::EvictEvents(origin) => self.sources.on_eviction_due(origin, &mut self.pacer, net),
            Timer::StreamBufferDeadline => self.publish_queued(local, net),
            Timer::RetryFetch(broker, stream) => {
                self.readers.on_fetch_due((broker, stream), &mut self.pacer, &self.journal, net)
            }
            Timer::Probe(broker, stream) => self.sources.on_probe_due(broker, stream, outlets!(self), net),
            Timer::Resume(broker, stream) => self.sources.on_resume_due(broker, stream, outlets!(self), net),
            Timer::Prompt(source) => self.readers.on_prompt_due(source, &mut self.pacer, &self.journal, net),
            Timer::SendAck(broker, stream) => self.readers.on_ack_due((broker, stream), &mut self.pacer, net),
            Timer::RetryReplay(fetch) if self.reliable_feeds.has_fetch(fetch) => {
                self.reliable_feeds.on_replay_due(fetch, base!(self), net)
            }
            Timer::RetryReplay(fetch) => self.replays.on_replay_due(fetch, base!(self), net),
            Timer::CheckReplays => {
                self.replays.on_replays_due(base!(self), net);
                self.reliable_feeds.on_replays_due(base!(self), net)
            }
            Timer::ReviewRewinds => self.with_rewinds(local, |rewinds, lower| rewinds.review(lower, net)),
            Timer::SourceUnreachable(origin) => self.on_unreachable_due(origin, local, net),
            Timer::ReviewForest => self.roster.exchange.review_forest(&self.journal, net),
            Timer::SendRoster(to) => self.roster.exchange.on_send_due(to, &mut self.pacer, &self.journal, net),
            Timer::RepeatStatement => self.statements.on_repetition_due(net),
            Timer::AskStored => self.sources.on_question_due(&mut self.pacer, &mut self.journal, net),
            Timer::UploadDeadline => {
                self.sources.on_calls_due(&self.pacer, &self.journal, net);
                self.review_syncs(net);
            }
            Timer::ReportBacklog => self.roster.backlog.on_due(&self.sources, &mut self.pacer, net),
            Timer::PromptFollower(hub) => {
                self.replays.archive.on_follower_due(hub, &mut self.pacer, &mut self.journal, net)
            }
            Timer::SettleArchive => self.replays.on_settle_due(base!(self), net),
            Timer::ReviewUnheardRuns => self.reliable_feeds.review_unheard_runs(base!(self), net),
            Timer::CheckDelays | Timer::CheckIdleDelays => self.check_delays(local, net),
            Timer::EndReliableStream(restart) => self.on_end_of_run_due(restart, local, net),
            Timer::StandIn => self.on_stand_in_due(net),
            Timer::ReportRetired(leaf) => self.on_retirement_due(leaf, local, net),
            Timer::PassSources(stream) => self.pass_sources(stream, false, net),
            Timer::RequestFeed(stream) => self.request_feed(stream, local, net),
            Timer::DropReadAhead(leaf) => self.replays.drop_read_ahead(leaf, &mut net.cx),
            Timer::RecordContacts => {
                self.forget_departed(local, net);
                self.prune_needs(net);
                self.durables.record_contacts(lower!(self), net)
            }
            Timer::StoreOffsets => self.store_cursors(&mut net.cx),
            Timer::PostponeKeys => self.journal.expire_keys(&mut net.cx),
            Timer::LookupDeadline => self.durables.lookups.on_lookup_due(&mut self.journal, net),
            Timer::Redelivery => self.durables.on_tasks_due(lower!(self), net),
            _ => {}
        }
    }

    /// Handles a stream message from a core broker. A message about a leaf broker's stream names that leaf.
    pub(crate) fn on_message(
        &mut self,
        id: EventId,
        StreamEnvelope { stream, named, message }: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let from = id.origin;
        net.cx.check_delays_soon();
        if from != net.cx.identity.id && net.router.topology().route(from).is_some() {
            self.pacer.note_sender(id);
            if let StreamMessage::Prompt { stated, .. } | StreamMessage::Fetch { stated, .. } = message {
                self.statements.note_peer(from, stated, net);
            }
        } else if let StreamMessage::Prompt { stated, .. } = message
            && (self.readers.knows_stream_of(from, &self.journal, &net.cx)
                || self.readers.cursors().contains_key(&(from, stream))
                || net.router.topology().link_state(from).is_some())
        {
            // A prompt can overtake its route, and decides whether this broker presents its trail or skips unread runs.
            self.statements.note_peer(from, stated, net);
        }
        let theirs = (named.unwrap_or(from), stream);
        let requested = (named.unwrap_or(net.cx.identity.id), stream);
        let is_request = matches!(
            message,
            StreamMessage::Fetch { .. } | StreamMessage::Ack { .. } | StreamMessage::ReplayFetch { .. }
        );
        if is_request && named.is_some() && !self.sources.serves(requested) {
            let StreamMessage::Fetch { prompt, .. } = message else { return };
            if prompt.is_set() {
                self.pacer.send_message(from, requested, &StreamMessage::ProxyEnded { prompt: Some(prompt) }, net);
            } else if net.interest.leaves.link_to_source(requested.0).is_some() {
                request_prompt(requested.0, requested.0, &mut self.pacer, net);
            }
            return;
        }
        if matches!(message, StreamMessage::Fetch { .. }) && requested == net.cx.own_stream(Stream::Durable) {
            // The reader knows a stream that this log does not: it was restored from before the stream's first event.
            self.sources.resume_own_stream(&mut self.pacer, &self.journal, net);
        }
        match message {
            StreamMessage::Prompt { prompt, scope, .. } => {
                self.sources.run_scopes.learn(theirs, scope, &net.cx);
                self.on_prompt(theirs, from, prompt, local, net)
            }
            StreamMessage::Fetch { prompt, fetch_id, after, since, .. } => {
                if requested == net.cx.own_stream(Stream::Reliable) {
                    self.sources.supersede_lost_run(prompt, &mut self.pacer, net);
                }
                state_time(from, stream, &mut self.pacer, net);
                self.sources.on_fetch(
                    Response::new(from, requested, fetch_id, None, after),
                    prompt,
                    since,
                    outlets!(self),
                    net,
                );
            }
            StreamMessage::Live { previous, event } => self.on_live_event(id, stream, previous, event, local, net),
            StreamMessage::SharedLive { previous, others, event } => {
                let previous = predecessor_of(net.cx.identity.id, previous, &others);
                self.on_live_event(id, stream, previous, event, local, net)
            }
            // The proxy of a restored leaf can still serve a run that has ended here, and would remind for ever.
            StreamMessage::FetchResponse(part)
                if part.previous == part.at && self.readers.has_closed(theirs, part.at) =>
            {
                self.pacer.send_message(from, theirs, &StreamMessage::Ack { upto: part.at }, net)
            }
            StreamMessage::FetchResponse(part) => {
                self.readers.note_response_frame(theirs, part.fetch_id, id, &net.cx);
                self.on_fetch_response(theirs, part, local, net)
            }
            StreamMessage::SharedResponse(shared) => self.on_shared_response(theirs, id, shared, local, net),
            StreamMessage::Ack { upto } => {
                if self.sources.on_ack(from, requested, upto, &self.pacer) {
                    self.publish_queued(local, net);
                }
            }
            StreamMessage::ReplayFetch { fetch_id, after, since, filter } => {
                if after.is_unset() && since < FOREVER {
                    state_time(from, stream, &mut self.pacer, net);
                }
                self.sources.begin_response(
                    Response::new(from, requested, fetch_id, Some(filter), after),
                    since,
                    outlets!(self),
                    net,
                );
            }
            StreamMessage::ReplayResponse(part) => self.on_replay_response(part, net),
            StreamMessage::SharedReplay(shared) => {
                for message in shared.messages() {
                    match message {
                        StreamMessage::ReplayResponse(part) => self.on_replay_response(part, net),
                        _ => net.cx.counters.strays += 1,
                    }
                }
            }
            StreamMessage::ProxyEnded { prompt } => {
                if self.readers.on_proxy_ended(theirs, prompt.unwrap_or_default(), net) {
                    self.replays.archive_last_position(theirs.0, &base!(owned self));
                    replays_in!(self, stream).check_replays_soon(&mut net.cx);
                    self.check_stand_in(theirs.0, net);
                }
            }
            StreamMessage::Signal(signal) => self.on_signal(id, [requested, theirs], signal, local, net),
            // These travel only between leaf brokers and their parents.
            StreamMessage::Offer { .. }
            | StreamMessage::Feed(_)
            | StreamMessage::FeedEvent { .. }
            | StreamMessage::SharedFeedEvent { .. }
            | StreamMessage::JoinedFeeds(_)
            | StreamMessage::FeedGap { .. }
            | StreamMessage::Relay(_)
            | StreamMessage::RelayAck { .. }
            | StreamMessage::RelayStatus { .. } => net.cx.counters.strays += 1,
        }
    }

    fn on_replay_response(&mut self, part: FetchResponse, net: &mut Network) {
        Fetchers([&mut self.replays, &mut self.reliable_feeds]).on_response(part, base!(self), net)
    }

    /// Handles a signal. One from a requester concerns the stream `requested`, and one from a source `theirs`.
    fn on_signal(
        &mut self,
        id: EventId,
        [requested, theirs]: [Origin; 2],
        signal: Signal,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let from = id.origin;
        let (stream, is_leaf) = (requested.1, net.interest.uplink.is_some());
        let is_from_leaf = !is_leaf && net.interest.leaves.link_to_source(from).is_some();
        match signal {
            Signal::Probe(number) => self.pacer.on_probe((from, stream), number, net),
            Signal::Echo(number) => {
                self.pacer.report_lag((from, stream), |origin| self.sources.head(origin), net);
                if self.pacer.on_echo((from, stream), number, net) {
                    self.sources.release((from, stream), outlets!(self), net);
                }
                if is_leaf {
                    self.publish_queued(local, net);
                    self.roster.backlog.review(&self.sources, &mut self.pacer, net);
                }
            }
            Signal::Query(Request::Relay(feed)) if is_from_leaf => {
                self.replays.on_relay_query(from, feed, &mut self.pacer, net)
            }
            Signal::Query(request) => self.sources.on_query(from, requested, request, outlets!(self), net),
            Signal::Cancel(request) => self.sources.cancel_response(from, requested, request, &mut self.pacer, net),
            Signal::Credit(request, size) => {
                self.sources.on_credit(from, requested, request, size, outlets!(self), net)
            }
            Signal::Ended(Request::Fetch(id)) => {
                self.readers.on_fetch_ended(theirs, id, &mut self.pacer, &self.journal, net)
            }
            Signal::Ended(Request::Replay(id)) if is_from_leaf => {
                self.sources.on_leaf_fetch_ended(theirs, id, &mut self.pacer, net)
            }
            Signal::Ended(Request::Replay(id)) => replays_in!(self, stream).on_replay_fetch_ended(id, base!(self), net),
            Signal::Ended(Request::Relay(feed)) => self.replays.on_relay_ended(feed, net),
            Signal::Hold(holds) if is_leaf => self.sources.on_hold((from, stream), holds, outlets!(self), net),
            Signal::Audit(request) if is_from_leaf => {
                let has_streams =
                    self.readers.reliable_sources(&self.sources, &self.journal, net).iter().any(|it| *it != from);
                self.old_leaves.on_audit((from, stream), request.feed, has_streams, &mut self.pacer, net)
            }
            Signal::Missed(missed, scope) if is_leaf => {
                self.sources.run_scopes.learn((missed.source, stream), scope, &net.cx);
                self.on_missed(stream, missed, local, &mut net.cx)
            }
            Signal::Inquiry(inquiry) if is_from_leaf => self.on_inquiry(from, stream, inquiry, net),
            Signal::Outcome { inquiry, number, is_lost } if is_leaf => {
                self.replays.on_relay_outcome(inquiry, number, is_lost, &net.cx);
                let supply = if is_lost { Supply::Lost } else { Supply::Complete };
                self.leaf_streams.inquiries.on_answer(((inquiry.source, stream), inquiry.feed), supply, number)
            }
            Signal::Partition(_) if is_leaf => {}
            Signal::Audited(id, _) if is_leaf => self.leaf_streams.on_audited(id, net),
            Signal::Standby(question) if is_leaf => self.sources.on_standby_question(question, &mut self.pacer, net),
            Signal::Standby(question) if is_from_leaf => self.replays.on_standby(from, question, base!(self), net),
            // Only this broker knows the ages of its own entries.
            Signal::UnknownAges(range) if range.source == net.cx.identity.id => {}
            Signal::UnknownAges(range) if !is_from_leaf || range.source == from => {
                self.journal.mark_unknown_ages(range, &mut net.cx)
            }
            Signal::Statement { stated, clocks, .. } if is_leaf => {
                self.on_path_confirmed(id, stated, clocks, local, net)
            }
            Signal::Statement { stated, clocks, .. } => self.on_statement_from_peer(id, stated, clocks, net),
            Signal::Roster(message) if is_leaf => {
                self.roster.on_message_from_above(*message, &mut self.pacer, &mut self.journal, net)
            }
            Signal::Roster(message) if is_from_leaf => {
                self.roster.on_message_from_leaf(from, *message, &mut self.journal, net);
                self.publish_if_witnessed(local, net)
            }
            Signal::Roster(message) => {
                self.roster.on_message_from_core(from, *message, &mut self.pacer, &mut self.journal, net);
                self.publish_queued(local, net)
            }
            Signal::Archive(message) if !is_leaf && !is_from_leaf => self.on_archive_message(from, *message, net),
            Signal::Witness(witness) if !is_from_leaf => self.on_witness(from, requested, witness, net),
            Signal::Verdict(verdict) if is_from_leaf => {
                if verdict.resume.is_some() {
                    self.sources.note_leaf_loss(theirs);
                }
                send_verdict(verdict.reader, theirs, verdict, &mut self.pacer, net)
            }
            Signal::Verdict(verdict) => self.on_verdict(from, theirs, verdict, local, net),
            Signal::Lag(report) if from == self.readers.proxy_or_source(theirs) => {
                self.readers.on_lag_report(theirs, report, net.cx.now)
            }
            Signal::AskStored(question) => self.on_ask_stored(from, theirs, question, net),
            Signal::Stored(answer) => self.on_stored_answer(from, requested, *answer, net),
            Signal::Rejoin(head) if is_leaf => self.on_diverged_archive(head, net),
            Signal::Rejoin(resume) if is_from_leaf => self.on_leaf_rejoining(id, resume, net),
            Signal::Archive(_)
            | Signal::Rejoin(_)
            | Signal::Hold(_)
            | Signal::Lag(_)
            | Signal::Standby(_)
            | Signal::UnknownAges(_)
            | Signal::Audit(_)
            | Signal::AuditStep(_)
            | Signal::Missed(..)
            | Signal::Inquiry(_)
            | Signal::Outcome { .. }
            | Signal::Partition(_)
            | Signal::Audited(..)
            | Signal::Witness(_) => net.cx.counters.strays += 1,
        }
    }

    /// Sends the idle readers of a kind of stream their positions.
    fn pass_sources(&mut self, stream: Stream, is_last: bool, net: &mut Network) {
        if stream == Stream::Durable {
            self.replays.refresh_bookmarks(self.replays.archive.last(), &base!(owned self), net);
        }
        replays_in!(self, stream).pass_sources(is_last, &base!(owned self), net);
    }

    fn on_witness(&mut self, from: BrokerId, origin: Origin, witness: Witness, net: &mut Network) {
        let Some((verdict, branches)) =
            self.sources.examine_witness(from, origin, witness, &mut self.pacer, &self.journal, net)
        else {
            return;
        };
        for branch in branches {
            self.durables.record_branch(branch, &mut self.journal, &mut net.cx);
        }
        // A deposed leader must not take the entries of its successor for an abandoned branch.
        if let Deferral::Ready(_) =
            self.journal.queue_until_stored(OnCommit::Verdict(from, Box::new(verdict)), &mut net.cx)
        {
            send_verdict(from, origin, verdict, &mut self.pacer, net);
        }
    }

    /// Whether this broker has messages to itself, or to its leaves, waiting for the end of the current input.
    #[inline]
    pub(crate) fn has_loopback(&self) -> bool {
        self.pacer.has_own_messages()
            || self.replays.has_unsent()
            || self.reliable_feeds.has_unsent()
            || self.readers.has_new_ends()
            || self.old_leaves.has_gaps()
            || self.roster.has_changes()
    }

    /// Handles or sends those messages. Returns whether there were any.
    pub(crate) fn take_loopback(&mut self, local: &mut Recipients, net: &mut Network) -> bool {
        if !self.has_loopback() {
            return false;
        }
        self.roster.send_urgent_profiles(&mut self.pacer, &self.journal, net);
        self.replays.fill_archive(base!(self), net);
        for source in self.readers.take_new_ends() {
            self.reliable_feeds.on_end_of_run(source, base!(self), net);
            self.reliable_feeds.check_replays_soon(&mut net.cx);
        }
        self.replays.send_unsent(&mut self.pacer, net);
        self.reliable_feeds.send_unsent(&mut self.pacer, net);
        self.old_leaves.send_gaps(&self.sources, &self.journal, net);
        for (id, body) in self.pacer.take_own_messages() {
            if let Some(message) = StreamMessage::read(&body) {
                self.on_message(id, message, local, net);
            }
        }
        self.apply_roster_changes(local, net);
        true
    }
}
