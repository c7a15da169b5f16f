//! Decides when a replay has caught up, and which sources it has to report as missing first.

use super::standby::answer_timeout;
use super::{AsksLeaves, Key, Progress, Replay, Replays, Target, report_drops};
use crate::context::{Received, Receiver};
use crate::envelope::{FeedItem, PositionKind, Stream};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::overlay::routing::FAILOVER_TIMEOUT;
use crate::streams::base::Base;
use crate::{BrokerId, Time};
use std::collections::BTreeSet;

impl Replays {
    /// Notifies the client when it has received all earlier events, after reporting the unreachable sources.
    pub(super) fn check_caught_up(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        self.end_shortcuts(key, base);
        let is_pending = |it: &&Replay| !it.is_caught_up && !it.is_scanning() && !it.target.is_roll_call();
        let Some(replay) = self.replays.get(key).filter(is_pending) else {
            return;
        };
        let lags = |(source, progress): (&BrokerId, &Progress)| {
            !progress.is_live && replay.asks(*source, &self.archive) && self.can_reach(*source, base, net)
        };
        if replay.sources.iter().any(lags) || replay.relay.as_ref().is_some_and(|relay| !relay.is_done) {
            return;
        }
        if net.cx.now < replay.created + net.cx.config.subscribe_wait
            && net.interest.may_discover_sources(&net.router, &net.cx)
        {
            return self.check_replay_soon(key, &mut net.cx);
        }
        let target = replay.target;
        // A leaf takes this for the end of the commands that any hub has stored.
        if target.is_feed() && replay.reading.is_some() && self.archive.lags_behind_hubs(base.journal, &net.cx) {
            return self.check_replay_soon(key, &mut net.cx);
        }
        let members = absent_members(replay, base, net);
        let lacks_members = !members.is_empty() || replay.options.expects_members && awaits_roster(base, net);
        if !target.is_feed() && awaits_returning_source(replay, lacks_members, base, net) {
            return self.check_replay_soon(key, &mut net.cx);
        }
        let is_other = |(leaf, _): &(BrokerId, Time)| target.leaf().is_none_or(|(own, _)| own != *leaf);
        let mut silent = Vec::from_iter(self.standby.silent(replay.question, replay.created, net));
        if replay.options.expects_members {
            let connecting = self.standby.connecting(base, net);
            silent.extend(connecting.map(|leaf| (leaf, replay.created + answer_timeout(leaf, false, net))));
        }
        silent.retain(|it| is_other(it) && replay.may_want_from(it.0, base, net));
        if silent.iter().any(|(_, until)| net.cx.now < *until) {
            return self.check_replay_soon(key, &mut net.cx);
        }
        let Some(replay) = self.replays.get_mut(key) else { return };
        for source in silent.into_iter().map(|(leaf, _)| leaf).chain(members) {
            replay.sources.entry(source).or_insert(Progress::by_time());
        }
        let replay = &self.replays[key];
        // A feed waits for a source until it is given up.
        let is_given_up =
            |source| base.readers.cursors().get(&(source, self.stream)).is_some_and(|it| it.is_given_up());
        // So does a replay that starts now, which lacks no history.
        let starts_now = replay.since.is_zero() && !replay.options.reports_every_absence;
        let waits = |progress: &Progress| starts_now && progress.offset.is_unset();
        let lacks = |source: BrokerId, progress: &Progress| match base.journal.goodbye_of(source) {
            Some(goodbye) if goodbye.is_reached(self.stream, progress.offset) => false,
            _ if self.stream == Stream::Reliable && !self.may_lack_run(key, source, base, net) => false,
            _ if target.is_feed() => is_given_up(source) || base.journal.is_retired(source),
            _ if base.readers.is_source_retired(source, base.journal, &net.cx) => false,
            _ => !waits(progress) || is_given_up(source),
        };
        let missing = replay
            .sources
            .iter()
            .filter(|(source, it)| !it.is_live && replay.asks(**source, &self.archive) && lacks(**source, it));
        let missing: Vec<BrokerId> = missing.map(|(source, _)| *source).collect();
        let absent = self.count_absent_sources(replay, base, net);
        self.mark_absent_sources(key, base.journal);
        for source in missing {
            self.report_unreachable(key, source, base.readers.cause_of_absence(source), base, net);
        }
        if let Some(replay) = self.replays.get_mut(key) {
            replay.is_caught_up = true;
            if let Some(reading) = &mut replay.reading {
                reading.asks_all &= replay.options.asks_leaves == AsksLeaves::Always;
            }
        }
        self.behind.remove(key);
        self.update_askers(key);
        self.send_bookmark(key, None, base, net);
        match target {
            Target::Local(Receiver::Client(client)) => {
                net.cx.out.push(Output::CaughtUp { client, name: key.1.clone() })
            }
            Target::Local(Receiver::Internal(subsystem)) => net.cx.queues.push(subsystem, Received::CaughtUp),
            Target::Feed(..) => self.send_item(key, FeedItem::CaughtUp { absent }),
            Target::Relay(..) => self.send_relay_status(key, true, net),
            Target::Archive | Target::RollCall(_) => {}
        }
    }

    /// The number of sources and archives that a durable feed has to do without, and that may have events for its leaf.
    fn count_absent_sources(&self, replay: &Replay, base: &Base, net: &Network) -> u64 {
        let Target::Feed(leaf, _) = replay.target else { return 0 };
        if self.stream == Stream::Reliable || !net.has_plain_feeds(leaf) {
            return 0;
        }
        let is_delayed = |(source, progress): &(&BrokerId, &Progress)| {
            !(progress.is_live && self.can_reach(**source, base, net))
                && replay.asks(**source, &self.archive)
                && !base.journal.goodbye_of(**source).is_some_and(|it| it.is_reached(self.stream, progress.offset))
                && !base.readers.is_source_retired(**source, base.journal, &net.cx)
                && replay.may_want_from(**source, base, net)
        };
        let sources = replay.sources.iter().filter(is_delayed).map(|(source, _)| *source);
        sources.chain(self.archive.absent_hubs()).collect::<BTreeSet<_>>().len() as u64
    }

    /// Checks the waiting replays of clients without delay, because a publisher has acknowledged their filters.
    pub(crate) fn check_waiting_replays(&mut self, base: &mut Base, net: &mut Network) {
        let Replays { replays, waiting, .. } = &*self;
        let has_client = |key: &&Key| replays.get(*key).is_some_and(|replay| !replay.target.is_feed());
        let keys: Vec<Key> = waiting.iter().filter(has_client).cloned().collect();
        for key in keys {
            self.check_caught_up(&key, base, net);
        }
    }

    pub(crate) fn on_replays_due(&mut self, base: &mut Base, net: &mut Network) {
        for key in std::mem::take(&mut self.waiting) {
            self.check_relay(&key, base, net);
            self.withdraw_relay_interest(&key, net);
            if self.replays.get(&key).is_some_and(|it| it.reading.is_some()) {
                self.resume_replay(&key, base, net);
            }
            self.check_caught_up(&key, base, net);
            if let Some(replay) = self.replays.get_mut(&key) {
                report_drops(replay.target, std::mem::take(&mut replay.dropped), &mut net.cx);
            }
        }
    }
}

/// The absent members of the roster whose first durable events a replay may lack.
fn absent_members(replay: &Replay, base: &Base, net: &Network) -> Vec<BrokerId> {
    if !replay.options.expects_members || net.cx.config.leaf {
        return Vec::new();
    }
    let mut members = base.readers.absent_members(base.journal, net);
    members.retain(|member| {
        replay.target.leaf().is_none_or(|(leaf, _)| leaf != *member) && replay.may_want_from(*member, base, net)
    });
    members
}

/// Whether the roster may lack what has happened to the leaves of other hubs while this broker was down.
fn awaits_roster(base: &Base, net: &Network) -> bool {
    let mut entries = base.journal.ledger().roster.values().map(|it| &it.entry);
    !base.journal.has_current_roster
        && net.router.neighbours().next().is_some()
        && entries.any(|it| it.is_leaf() && !it.is_transient)
}

/// Whether a replay lacks a source or a member that may only be reconnecting, after this broker's start or a failover.
fn awaits_returning_source(replay: &Replay, lacks_members: bool, base: &Base, net: &Network) -> bool {
    let Base { readers, sources, journal, .. } = base;
    let has_all = |source, it: &Progress| {
        it.is_live || journal.goodbye_of(source).is_some_and(|goodbye| goodbye.is_reached(Stream::Durable, it.offset))
    };
    let is_missing = |source| replay.sources.get(&source).is_some_and(|progress| !has_all(source, progress));
    let has_just_started = net.cx.now < net.cx.started_at + FAILOVER_TIMEOUT;
    let is_failing_over =
        || net.cx.now < replay.created + FAILOVER_TIMEOUT && net.router.failing_over(&net.cx).next().is_some();
    (has_just_started || is_failing_over())
        && (lacks_members
            || replay.sources.keys().copied().any(is_missing)
                && readers.durable_sources(sources, journal, &net.cx).any(is_missing))
}
