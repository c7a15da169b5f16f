//! Declares the reliable stream of a broker that cannot store a marker, and reports the runs of other brokers that only
//! the roster knows.

use super::{Streams, outlets};
use crate::context::Timer;
use crate::envelope::{Origin, Stream};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::readers::GivenUp;
use crate::streams::roster::NewEnd;
use crate::streams::shared::core_of;
use crate::{BrokerId, Position};
use enroute_filter::Event;

impl Streams {
    /// Declares the stream ahead of its first event, so that this event needs no link.
    pub(super) fn declare_if_configured(&mut self, net: &mut Network) {
        if net.cx.config.declares_reliable && !self.journal.is_logging() {
            self.declare(net);
            self.review_declaration(net);
        }
    }

    /// Declares the stream, if a reliable event needs that.
    #[inline]
    pub(super) fn declare_for(&mut self, event: &Event, net: &mut Network) {
        if self.sources.lacks_evidence(&self.journal, &net.cx) && !net.interest.is_local(event) {
            self.declare(net);
            self.review_declaration(net);
        }
    }

    fn declare(&mut self, net: &mut Network) {
        if self.sources.declare(&mut self.pacer, net) {
            self.reliable_feeds.add_replay_source(net.cx.identity.id, base!(self), net);
            self.roster.declare(&self.sources, &mut self.pacer, &mut self.journal, net);
            if net.interest.uplink.is_some() {
                self.sources.send_stream_upstream(Stream::Reliable, outlets!(self), net);
            }
        }
    }

    /// Notes that a neighbour has answered the declaration, if it has.
    pub(super) fn review_declaration(&mut self, net: &mut Network) {
        if !self.sources.lacks_evidence(&self.journal, &net.cx) {
            return;
        }
        // The log may have failed while events waited for their marker.
        if self.sources.queued_publications() > 0 {
            self.declare(net);
        }
        let is_lone_hub = net.interest.uplink.is_none() && self.sources.has_no_core_peers(&self.journal, net);
        if is_lone_hub && self.sources.has_declared(&net.cx) {
            self.reliable_feeds.mark_own_stream(&mut net.cx);
        }
        let is_answered = match net.interest.uplink {
            Some(_) => self.pacer.outbox((core_of(net), Stream::Reliable)).is_some_and(|it| it.has_echo()),
            None => self.roster.is_own_entry_known() || is_lone_hub && self.roster.is_stream_known_to_leaf(&net.cx),
        };
        if is_answered && self.sources.has_declared(&net.cx) {
            self.sources.note_evidence(&net.cx);
        }
        self.sources.note_waiting_leaves(self.reliable_feeds.has_feeds());
    }

    /// Publishes the events that have waited for a leaf to know this hub's stream, if one does.
    pub(super) fn publish_if_witnessed(&mut self, local: &mut Recipients, net: &mut Network) {
        if self.roster.is_stream_known_to_leaf(&net.cx) && self.sources.queued_publications() > 0 {
            self.publish_queued(local, net);
        }
    }

    /// Reports an ended run to the readers that have never heard of it, here and at the leaves.
    pub(super) fn on_run_ended(
        &mut self,
        NewEnd { source, run, is_news }: NewEnd,
        local: &Recipients,
        net: &mut Network,
    ) {
        let Some(skipped) = self.readers.unheard_run(source, run, &net.cx) else {
            // The cursor may wait for the rest of the run. If this broker stops first, its next start reports that.
            if self.durables.has_durable_subscriptions() {
                self.readers.store_cursors_of(source, &mut self.journal, &mut net.cx);
            }
            return;
        };
        let is_wanted = run.age < self.journal.first_contact_span(Stream::Reliable, &net.cx);
        let is_reported = is_news && is_wanted && source != net.cx.identity.id;
        self.reliable_feeds.report_unheard_run(source, run, is_reported, &base!(owned self), net);
        if is_reported {
            self.report_gap((source, Stream::Reliable), skipped, local, net);
        }
        self.readers.pass_unheard_run(source, run, &mut self.journal, &mut net.cx);
        self.reliable_feeds.add_replay_source(source, base!(self), net);
    }

    /// Starts the timeout of a declared run that has not been offered here.
    pub(super) fn watch_declared_run(&mut self, source: BrokerId, net: &mut Network) {
        let origin = (source, Stream::Reliable);
        if let Some(timeout) = self.readers.patience_with_declared_run(source, &self.journal, &net.cx) {
            net.cx.timers.start(Timer::SourceUnreachable(origin), net.cx.now + timeout);
        }
    }

    /// Reports the absence of a source whose declared stream has never been offered here. Without a log, it usually
    /// returns with a new key, so no entry shows the end of that run.
    pub(super) fn give_up_unheard_run(&mut self, origin: Origin, local: &Recipients, net: &mut Network) {
        let timeout = self.readers.patience_with_declared_run(origin.0, &self.journal, &net.cx);
        let Some(timeout) = timeout.filter(|_| origin.1 == Stream::Reliable) else { return };
        let Some(record) = self.journal.roster_record(origin.0) else { return };
        if record.is_online(net) {
            net.cx.timers.start(Timer::SourceUnreachable(origin), net.cx.now + timeout);
        } else if record.age(&net.cx) < self.journal.subscribed_since(&net.cx) {
            // An earlier run of this broker may have reported it.
            let is_from_log = record.known_for(&net.cx) > net.cx.now.since(net.cx.started_at);
            self.reliable_feeds.add_replay_source(origin.0, base!(self), net);
            self.report_given_up(origin, GivenUp { offset: Position::default(), is_from_log }, local, net);
        }
    }
}
