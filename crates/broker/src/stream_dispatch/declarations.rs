//! Declares the reliable stream of a broker that cannot store a marker, and reports the runs of other brokers that only
//! the roster knows.

use super::{Streams, outlets};
use crate::context::Timer;
use crate::envelope::{Origin, Stream};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::readers::GivenUp;
use crate::streams::shared::core_of;
use crate::{BrokerId, Position};
use enroute_filter::Event;

impl Streams {
    /// Declares the stream ahead of its first event, so that this event needs no link.
    pub(super) fn declare_if_configured(&mut self, net: &mut Network) {
        if net.cx.config.declares_reliable && !self.journal.is_logging() {
            self.declare(net);
        }
    }

    /// Declares the stream, if a reliable event needs that.
    #[inline]
    pub(super) fn declare_for(&mut self, event: &Event, net: &mut Network) {
        if self.sources.lacks_evidence(&self.journal, &net.cx) && !net.interest.is_local(event) {
            self.declare(net);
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
        let is_answered = match net.interest.uplink {
            Some(_) => self.pacer.outbox((core_of(net), Stream::Reliable)).is_some_and(|it| it.has_echo()),
            None => self.roster.is_own_entry_known(),
        };
        if is_answered && self.sources.has_declared(&net.cx) {
            self.sources.note_evidence(&net.cx);
        }
    }

    /// Handles a change of a broker's entry. It reports an ended run that this broker has never heard of, and watches a
    /// declared one.
    pub(super) fn review_unheard_runs(&mut self, source: BrokerId, local: &Recipients, net: &mut Network) {
        let origin = (source, Stream::Reliable);
        let has_ended_run = self.journal.roster_record(source).is_some_and(|it| it.entry.ended_run().is_some());
        if source == net.cx.identity.id && has_ended_run {
            self.reliable_feeds.add_replay_source(source, base!(self), net);
        }
        if self.roster.take_ended_run(source)
            && let Some(skipped) = self.readers.unheard_run(source, &self.journal, &net.cx)
        {
            self.report_gap(origin, skipped, local, net);
        }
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
            self.reliable_feeds.add_replay_source(origin.0, base!(self), net);
            self.report_given_up(origin, GivenUp { offset: Position::default(), is_from_log: false }, local, net);
        }
    }
}
