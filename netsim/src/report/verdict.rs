//! The first lines of a text report: what was delivered, what was lost and why, and whether that is a violation.

use crate::Report;
use std::fmt;

/// The steps that a scenario usually publishes with.
const PUBLISHING_STEPS: [&str; 5] = ["publish", "replay", "traffic", "keep-publishing", "chaos"];

/// A number with its noun.
pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

fn deliveries(count: u64) -> String {
    counted(count, "delivery", "deliveries")
}

/// Rewrites the time at the start of a violation in seconds.
fn in_seconds(violation: &str) -> String {
    let parts = violation.strip_prefix("at ").and_then(|rest| rest.split_once(" us: "));
    match parts.and_then(|(time, what)| Some((time.parse::<f64>().ok()?, what))) {
        Some((microseconds, what)) => format!("at {:.3} s: {what}", microseconds / 1e6),
        None => violation.to_owned(),
    }
}

impl Report {
    pub(super) fn write_verdict(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Verdict: {}", self.headline())?;
        let published = counted(self.publications as u64, "event", "events");
        // The verdicts lack the deliveries to a subscriber that was cut off or gone when the network converged.
        let delivered =
            (self.delays.deliveries + self.uncounted.untimed).max(self.total.received + self.total.optional);
        writeln!(f, "  Published: {published}. Delivered to subscribers: {delivered}.")?;
        // The oracle of real brokers does not see where an event was lost, and blames a link by default.
        let is_all_early = self.real && self.early_losses > 0 && self.early_losses == self.total.lost();
        let losses = self.losses().into_iter().filter(|_| !is_all_early);
        for (count, what) in losses.chain(self.findings()).filter(|(count, _)| *count > 0) {
            writeln!(f, "  {count} {what}")?;
        }
        if is_all_early {
            writeln!(f, "  {} lost because the network was not ready. {}", self.early_losses, self.remedy())?;
        } else if self.early_losses > 0 {
            writeln!(f, "  {} of the losses came before the network was ready. {}", self.early_losses, self.remedy())?;
        }
        if let Some(first) = self.complaints.first() {
            writeln!(f, "  First violation: {}", in_seconds(first.lines().next().unwrap_or_default()))?;
        }
        writeln!(f)
    }

    fn headline(&self) -> String {
        let unjudged = &self.uncounted;
        let missing = self.total.lost() + self.coverage.undetectable + unjudged.missing();
        if self.violations() > 0 {
            let violations = counted(self.violations() as u64, "violation", "violations");
            format!("{violations} of a guarantee or a check. The list is at the end.")
        } else if missing > 0 {
            format!("no violation, but {} missing.", counted(missing, "delivery is", "deliveries are"))
        } else if unjudged.skipped > 0 {
            format!("no violation, but {} skipped.", counted(unjudged.skipped, "publication was", "publications were"))
        } else if unjudged.may_lack_more || self.unjudged > 0 || self.unanswered > 0 {
            "no violation.".to_owned()
        } else {
            "no violation, and nothing was lost.".to_owned()
        }
    }

    /// The number of violations. Duplicates and misses are violations even if no complaint describes them.
    pub(super) fn violations(&self) -> usize {
        self.complaints.len().max(usize::from(!self.is_good()))
    }

    /// The losses that the verdicts count, each with its explanation.
    fn losses(&self) -> [(u64, &'static str); 4] {
        let total = &self.total;
        let without_path = match self.real {
            true => "lost or still waiting, because no path led to the subscriber.",
            false => "lost because no path led to the subscriber.",
        };
        [
            (total.lost_with_link, "lost on the way, because a link or a broker was down or a queue was full."),
            (total.lost_without_path, without_path),
            (total.lost_incomplete, "lost because the publisher's broker did not know all subscriptions yet."),
            (total.lost_and_told, "lost because no log or buffer had the event any more. The subscriber was told."),
        ]
    }

    /// The counts of everything else but a proper delivery.
    fn findings(&self) -> [(u64, &'static str); 12] {
        let total = &self.total;
        let unjudged = &self.uncounted;
        [
            (total.missed, "lost without a fault that explains it. This is a violation."),
            (total.duplicates, "delivered again. This is a violation."),
            (total.wrong, "delivered without a matching subscription. This is a violation."),
            (
                unjudged.cut_off,
                "still undelivered at the end, because no path leads to the subscriber. Add `heal` or `restart` to see \
                 what arrives.",
            ),
            (
                unjudged.without_consumer,
                "still undelivered at the end, because the consumer is not connected. Connect it to see what arrives.",
            ),
            (unjudged.overdue, "still undelivered at the end, although the consumer is connected and has a path."),
            (
                unjudged.while_disconnected,
                "not delivered, because the subscriber was disconnected or its broker was down. Only a durable \
                 subscription (`subscribe-durably`) keeps events meanwhile.",
            ),
            (
                unjudged.skipped,
                "not published, because the publisher was disconnected or its broker was down. Add `connect` or \
                 `restart`, and then `settle`, before it publishes.",
            ),
            (self.coverage.undetectable, "lost where no surviving process could know it."),
            (self.refused, "refused by the publisher's broker, and so not published."),
            (self.unanswered, "not acknowledged to the publisher, because its broker went down."),
            (self.unjudged as u64, "still in flight at the end, and not checked."),
        ]
    }

    fn remedy(&self) -> String {
        let first = self.steps.iter().find(|moment| PUBLISHING_STEPS.contains(&moment.what.as_str()));
        let place = first.map_or_else(|| "publishing".to_owned(), |it| format!("step {} (`{}`)", it.step, it.what));
        format!("Add the step {{ do = \"settle\" }} before {place}.")
    }

    /// A warning if the scenario lacks a first `settle`, and has lost deliveries for that reason.
    pub fn warning(&self) -> Option<String> {
        let lost = self.early_losses;
        (lost > 0).then(|| {
            format!(
                "the run lost {} without a fault, before the network was ready. {}",
                deliveries(lost),
                self.remedy()
            )
        })
    }
}
