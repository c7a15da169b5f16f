//! The first lines of a text report: what was delivered, what was lost and why, and whether that is a violation.

use crate::{Report, Verdict};
use std::fmt;

/// The steps that a scenario usually publishes with.
const PUBLISHING_STEPS: [&str; 5] = ["publish", "replay", "traffic", "keep-publishing", "chaos"];

/// The losses that a [`Report`] has no field for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FurtherLosses {
    /// The losses before the first `settle` and the first fault. The report counts them too.
    pub(super) early: u64,
    /// See [`Extended::undetectable`](crate::Extended::undetectable).
    pub(super) undetectable: u64,
}

/// A number with its noun.
pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

fn deliveries(count: u64) -> String {
    counted(count, "delivery", "deliveries")
}

impl Report {
    pub(super) fn write_verdict(&self, f: &mut fmt::Formatter<'_>, further: FurtherLosses) -> fmt::Result {
        let lost = self.total.lost() + further.undetectable;
        match (self.violations(), lost) {
            (0, 0) => writeln!(f, "Verdict: no violation, and nothing was lost.")?,
            (0, _) => {
                writeln!(f, "Verdict: no violation, but a loss of {} that the guarantees allow.", deliveries(lost))?
            }
            (count, _) => {
                let violations = counted(count as u64, "violation", "violations");
                writeln!(f, "Verdict: {violations} of a guarantee or a check. The list is at the end.")?;
            }
        }
        writeln!(f, "  {}", self.describe_deliveries())?;
        for (count, what) in self.findings(further).into_iter().filter(|(count, _)| *count > 0) {
            writeln!(f, "  {count} {what}")?;
        }
        if further.early > 0 {
            writeln!(f, "  {} of the losses came before the network was ready. {}", further.early, self.remedy())?;
        }
        if let Some(first) = self.complaints.first() {
            writeln!(f, "  First violation: {}", first.lines().next().unwrap_or_default())?;
        }
        writeln!(f)
    }

    /// The number of violations. Duplicates and misses are violations even if no complaint describes them.
    pub(super) fn violations(&self) -> usize {
        self.complaints.len().max(usize::from(!self.is_good()))
    }

    fn describe_deliveries(&self) -> String {
        let Verdict { expected, received, optional, .. } = self.total;
        let published = format!("Published: {}.", counted(self.publications as u64, "event", "events"));
        let delivered = match expected {
            0 => "Delivered: none was due to a subscriber.".to_owned(),
            _ => format!("Delivered: {received} of the {expected} that were due to subscribers."),
        };
        match optional {
            0 => format!("{published} {delivered}"),
            _ => format!("{published} {delivered} Subscriptions that were starting or ending got {optional} more."),
        }
    }

    /// The counts of everything but a proper delivery, each with its explanation.
    fn findings(&self, further: FurtherLosses) -> [(u64, &'static str); 11] {
        let total = &self.total;
        [
            (total.missed, "lost without a fault that explains it. This is a violation."),
            (total.duplicates, "delivered again. This is a violation."),
            (total.wrong, "delivered without a matching subscription. This is a violation."),
            (total.lost_with_link, "lost on the way, because a link or a broker was down or a queue was full."),
            (total.lost_without_path, "lost because no path led to the subscriber."),
            (total.lost_incomplete, "lost because the publisher's broker did not know all subscriptions yet."),
            (total.lost_and_told, "lost because no log or buffer had the event any more. The subscriber was told."),
            (further.undetectable, "lost where no surviving process could know it."),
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

    /// The warning for a run that has lost this many deliveries before its first `settle` and its first fault.
    pub(crate) fn early_loss_warning(&self, lost: u64) -> Option<String> {
        (lost > 0).then(|| {
            format!(
                "the run lost {} without a fault, before the network was ready. {}",
                deliveries(lost),
                self.remedy()
            )
        })
    }
}
