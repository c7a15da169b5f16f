//! Raft's timers, which follow the latency of the set's disks and links.
//!
//! An election takes two syncs and a round trip. If those exceed the election timeout, no election ever finishes, so a
//! replica without a leader lengthens it. A follower shortens it again when the latency has been low for a minute or
//! two. openraft fixes its timers when it starts, so each change restarts Raft within the process.
//!
//! Heartbeats keep their interval, so the replicas need not agree on the timeout.

use openraft::{Config, SnapshotPolicy};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// The limits of the election timeout. The lower one is the default.
pub(super) const ELECTION_TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(300)..=Duration::from_secs(10);
/// The seconds of low latency after which the timeout is shortened. The two followers draw different ones.
const CALM_SECONDS: RangeInclusive<f64> = 60.0..=120.0;

/// The timers of one Raft instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timers {
    pub(super) election: Duration,
}

impl Default for Timers {
    fn default() -> Timers {
        Timers { election: *ELECTION_TIMEOUTS.start() }
    }
}

impl Timers {
    /// A leader that no majority has confirmed for this long halts its node, and its followers are no longer ready.
    /// A leader also waits this long for its successor to take over.
    pub(super) fn majority(self) -> Duration {
        (3 * self.election).max(Duration::from_secs(2))
    }

    /// A member has caught up if it has the entries that were committed this long ago.
    pub(super) fn max_lag(self) -> Duration {
        self.majority() / 2
    }

    /// The time limit for a probe, which may have to connect first.
    pub(super) fn probe(self) -> Duration {
        (5 * self.election).min(Duration::from_secs(5))
    }

    pub(super) fn raft_config(self) -> Config {
        let election = self.election.as_millis() as u64;
        Config {
            cluster_name: "enroute".to_owned(),
            // The participant triggers the heartbeats, because this interval is also their time limit.
            enable_heartbeat: false,
            heartbeat_interval: election * 5 / 6,
            election_timeout_min: election,
            election_timeout_max: 2 * election,
            enable_pre_vote: Some(true),
            quorum_loss_probe_interval: Some(4 * election),
            // A restarted leader must win an election, because it may have lost entries that it had sent but not synced.
            enable_leader_restore: Some(false),
            // A follower that was rolled back is sent what it lacks. Without this, it would crash the leader.
            allow_log_reversion: Some(true),
            // The state machine decides when to take snapshots, and the store how much to purge.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            ..Config::default()
        }
    }
}

/// The state of the set, as far as it permits a restart of Raft.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// There is no leader, but an election may be about to finish.
    Electing,
    /// There has been no leader for longer than an election should take.
    NoLeader,
    /// This replica follows, and the other two work without it.
    Dispensable,
    None,
}

/// Decides when the timers of a Raft instance have to change.
pub(super) struct Tuner {
    current: Duration,
    configured: Duration,
    shorten_at: Option<Instant>,
}

impl Tuner {
    pub(super) fn new(current: Timers, configured: Timers) -> Tuner {
        Tuner { current: current.election, configured: configured.election, shorten_at: None }
    }

    /// Returns new timers if Raft should restart now. The latencies are those that an election would meet.
    pub(super) fn review(&mut self, sync: Duration, round_trip: Duration, occasion: Occasion) -> Option<Timers> {
        let for_link = round_trip * 3 / 2;
        let needed = 2 * sync + for_link;
        let election = (needed * 3 / 2).clamp(self.configured, *ELECTION_TIMEOUTS.end());
        let is_too_long = election <= self.configured.max(self.current / 2);
        let calm_end = || Instant::now() + Duration::from_secs_f64(rand::random_range(CALM_SECONDS));
        let may_shorten = is_too_long && occasion == Occasion::Dispensable;
        self.shorten_at = may_shorten.then(|| self.shorten_at.unwrap_or_else(calm_end));
        let is_due = (occasion == Occasion::NoLeader && needed > self.current)
            // Over such a link a leader may be elected, but its heartbeats time out.
            || (occasion == Occasion::Electing && for_link > self.current)
            || self.shorten_at.is_some_and(|at| at <= Instant::now());
        (is_due && election != self.current).then_some(Timers { election })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_timeout_grows_without_a_leader_and_shrinks_when_the_set_can_spare_the_replica() {
        let (short, slow, fast) = (Timers::default(), Duration::from_millis(400), Duration::ZERO);
        let mut tuner = Tuner::new(short, short);
        assert_eq!(tuner.review(fast, fast, Occasion::NoLeader), None);
        assert_eq!(tuner.review(slow, fast, Occasion::Dispensable), None);
        assert_eq!(tuner.review(slow, fast, Occasion::Electing), None);
        let long = tuner.review(slow, fast, Occasion::NoLeader).unwrap();
        assert_eq!(long.election, Duration::from_millis(1200));
        assert!(long.raft_config().validate().is_ok());

        let mut tuner = Tuner::new(long, short);
        for (sync, occasion, expected) in [
            (slow, Occasion::Dispensable, None),
            (fast, Occasion::None, None),
            (fast, Occasion::Dispensable, Some(short)),
        ] {
            assert_eq!(tuner.review(sync, fast, occasion), None);
            tokio::time::advance(Duration::from_secs(121)).await;
            assert_eq!(tuner.review(sync, fast, occasion), expected);
        }
    }
}
