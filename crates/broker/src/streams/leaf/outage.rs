//! The latest period in which a leaf broker had no path, and the progress of its [audit](super::audit).

use crate::envelope::Stream;
use crate::overlay::interest::Network;
use crate::streams::shared::{before, core_of};
use crate::{BrokerId, Time};
use std::time::Duration;

/// An audit reaches back this much further than the link's timeout, for the events that were queued.
const QUEUEING_MARGIN: Duration = Duration::from_secs(15);
/// The time for which the audit of a new or restarted core broker stays provisional.
const DISCOVERY_TIME: Duration = Duration::from_secs(300);
/// An audit includes at most this much of a partition before its outage.
const MAX_PARTITION_AGE: Duration = Duration::from_secs(24 * 3600);

/// An outage, for one kind of stream.
#[derive(Debug)]
pub(super) struct Outage {
    /// The core broker that the leaf had. Events that reached it before `start` have arrived.
    pub(super) core: Option<BrokerId>,
    /// Whether that broker has restarted since, and so may not know what it had yet to read.
    pub(super) has_core_restarted: bool,
    start: Time,
    pub(super) noticed_at: Time,
    /// The time since which that broker had been cut off from some sources without a gap.
    pub(super) partition: Option<Time>,
    provisional: Option<Provisional>,
    pub(super) phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Offline,
    /// The request follows when the parent has acknowledged this version of the interest.
    AwaitsInterest(u64),
    /// The request or its latest continuation has this number.
    Requested(u64),
    Audited,
}

/// An audit whose core broker may not have met all sources. That broker asks the others when they appear, but only while
/// the path lasts. The audit of an outage before `until` therefore reaches back to `from` again. So does a later one at
/// another core broker, if the first has announced a partition that began before `until`.
#[derive(Clone, Copy, Debug)]
struct Provisional {
    from: Time,
    until: Time,
}

/// The start of an outage that is noticed now. A suspended leaf notices nothing until it wakes.
pub(super) fn earliest_start(net: &Network) -> Time {
    let margin = QUEUEING_MARGIN + 3 * (net.cx.config.keep_alive + net.uplink_round_trip());
    let suspend = net.cx.last_suspend.as_ref().filter(|it| net.cx.now <= it.end + margin);
    before(suspend.map_or(net.cx.now, |it| it.start), margin)
}

impl Outage {
    /// The outage after the loss of a path. It continues the previous one unless that has been audited.
    pub(super) fn begin(previous: Option<Outage>, net: &Network) -> Outage {
        let provisional = match previous {
            Some(open) if open.is_open() => return Outage { phase: Phase::Offline, ..open },
            audited => audited.and_then(|it| it.provisional),
        };
        let core = net.interest.uplink.as_ref().and_then(|uplink| uplink.last_path().last().copied());
        let start = if core.is_some() { earliest_start(net) } else { net.cx.started_at };
        Outage {
            core,
            has_core_restarted: false,
            start,
            noticed_at: net.cx.now,
            partition: None,
            provisional,
            phase: Phase::Offline,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.phase != Phase::Audited
    }

    pub(super) fn is_provisional(&self, now: Time) -> bool {
        self.provisional.is_some_and(|it| now < it.until)
    }

    pub(super) fn has_same_core(&self, net: &Network) -> bool {
        self.core == Some(core_of(net)) && !self.has_core_restarted
    }

    /// The time from which events may have been missed.
    pub(super) fn audited_from(&self, stream: Stream, net: &Network) -> Time {
        // The former core broker may have been cut off from a source for this long without reporting it.
        let lag = if stream == Stream::Durable { net.cx.config.stream_age } else { net.cx.config.grace };
        let mut own = self.start;
        if self.core.is_some() && !self.has_same_core(net) {
            own = before(self.start, lag).min(self.start_of_partition());
        }
        self.provisional.filter(|it| self.noticed_at < it.until).map_or(own, |it| own.min(it.from))
    }

    /// The start of the former core broker's partition, or else that of the outage.
    fn start_of_partition(&self) -> Time {
        let Some(since) = self.partition else { return self.start };
        let unfinished = self.provisional.filter(|it| since < it.until);
        unfinished.map_or(since, |it| it.from.min(since)).max(before(self.start, MAX_PARTITION_AGE))
    }

    /// Makes the audit that has just ended provisional, if the leaf had another core broker before.
    pub(super) fn await_discovery(&mut self, stream: Stream, net: &Network) {
        if !self.has_same_core(net) {
            let (from, until) = (self.audited_from(stream, net), net.cx.now + DISCOVERY_TIME);
            // A leaf that keeps changing its core broker must not reach back ever further.
            let from =
                from.max(before(self.start, net.cx.config.stream_age + DISCOVERY_TIME).min(self.start_of_partition()));
            self.provisional = Some(Provisional { from, until });
            self.core = Some(core_of(net));
            self.has_core_restarted = false;
            self.partition = None;
        }
    }
}
