//! The problems of an archive, and of a large fleet without one.

use super::Archive;
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{Problem, Time};
use std::time::Duration;

/// The growth is judged after this time, or once it has used a tenth of the size limit.
const MIN_OBSERVATION: Duration = Duration::from_secs(3_600);
/// Older observations lose half their weight at this age.
const MAX_OBSERVATION: Duration = Duration::from_secs(2 * 86_400);
/// A hub without an archive suggests one when its feeds track this many positions together.
const MAX_FEED_POSITIONS: usize = 10_000;

/// The bytes by which the log has grown since a time, except for the upload of the leaves' history.
#[derive(Debug, Default)]
pub(super) struct Growth {
    activated: Time,
    since: Time,
    bytes: u64,
    /// The size of all appends at the last archived entry.
    appended: Option<u64>,
}

impl Growth {
    pub(super) fn since(since: Time) -> Growth {
        Growth { activated: since, since, ..Growth::default() }
    }

    /// Counts an archived entry, and the other entries before it. `appended` is the size of all appends so far.
    pub(super) fn add(&mut self, appended: u64, age: Duration, now: Time) {
        let observed = now.since(self.since);
        if observed > MAX_OBSERVATION {
            (self.since, self.bytes) = (self.since + observed / 2, self.bytes / 2);
        }
        if let Some(before) = self.appended.replace(appended)
            && age <= now.since(self.activated)
        {
            self.bytes += appended - before;
        }
    }
}

impl Archive {
    pub(crate) fn lacking_problem(&self, journal: &Journal) -> Option<Problem> {
        let mut lacking =
            self.lacking.iter().filter(|leaf| !journal.is_retired(**leaf) && !self.rejoining.contains(leaf));
        let first = lacking.next()?;
        let leaves = match lacking.count() {
            0 => format!("leaf {first}"),
            others => format!("leaf {first} and {others} more"),
        };
        let (reason, remedy) = match journal.archive().head(*first).has_diverged {
            true => (
                "its log was replaced by one with lower positions",
                "let that leaf connect; it and all brokers on its path need release 0.2.0",
            ),
            false => ("it has no room for further leaves", "retire the sites that are gone"),
        };
        Some(Problem::new(
            "leaf_not_archived",
            format!("the archive lacks the new events of {leaves}: {reason}"),
            remedy,
        ))
    }

    /// `feed_positions` counts the positions in other brokers' streams that all feeds track.
    pub(crate) fn problem(&self, feed_positions: usize, net: &Network) -> Option<Problem> {
        let Some(config) = net.cx.config.archive else {
            let cause = format!(
                "the leaves of this hub track {feed_positions} positions in each other's streams, so a restart is slow"
            );
            let remedy =
                "set `archive = true` at all hubs, and size their retention for the durable events of all leaves";
            return (feed_positions >= MAX_FEED_POSITIONS).then(|| Problem::new("archive_recommended", cause, remedy));
        };
        if !self.is_active {
            let remedy =
                "it needs a working log, an invitation without filters, and a log that all replicas have converted";
            return Some(Problem::new("archive_inactive", "`archive` is set, but this broker cannot archive", remedy));
        }
        let (observed, bytes) = (net.cx.now.since(self.growth.since), self.growth.bytes);
        let is_known = observed >= MIN_OBSERVATION || bytes > config.retention_size / 10;
        let rate = bytes as f64 / observed.as_secs_f64().max(1.0);
        let needed = rate * config.history_age.as_secs_f64();
        (is_known && needed > config.retention_size as f64).then(|| {
            let hours = config.retention_size as f64 / rate / 3_600.0;
            Problem::new(
                "archive_shortens_retention",
                format!("at its recent rate, the archive fills the log in {hours:.1} hours, which is less than `history_age`"),
                format!("raise `retention_size` above {} GiB, or lower `history_age`", (needed / f64::from(1 << 30)).ceil()),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weekly_upload_counts_but_the_history_does_not() {
        let (mut growth, day) = (Growth::since(Time::default()), Duration::from_secs(86_400));
        for days in 1..=30 {
            growth.add(u64::from(days), 100 * day, Time::default() + days * day);
        }
        growth.add(1_030, 7 * day, Time::default() + 30 * day);
        assert_eq!(growth.bytes, 1_000);
    }
}
