//! What has come of it all.

use crate::output::tell;
use crate::table::counted;
use enroute_broker::{Mode, Receipt};
use std::time::Duration;

/// So many warnings are shown, and the rest counted.
const WARNINGS: u64 = 10;

/// See the module's page.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) published: u64,
    /// Sum over the events of the brokers they were sent to.
    destinations: u64,
    /// Events that went out before all brokers had said what they want.
    incomplete: u64,
    /// Errors that were reported: what is no event, and events that were refused.
    pub(super) bad: u64,
    /// Arrays left out, which are no attributes.
    pub(super) arrays: u64,
    /// Other values left out, such as those that are too long.
    pub(super) left_out: u64,
    /// Events published again since no receipt had come.
    pub(super) again: u64,
    /// Values that were not taken as they were written.
    odd: u64,
    /// Why there was nothing to publish, if so.
    pub(super) nothing: Option<String>,
}

impl Tally {
    /// An event was published.
    pub(super) fn add(&mut self, receipt: &Receipt) {
        self.published += 1;
        self.destinations += u64::from(receipt.destinations);
        self.incomplete += u64::from(!receipt.complete);
    }

    /// Warns of something odd, unless there was much of it already. Without a line it is about all events.
    pub(super) fn warn(&mut self, line: Option<u64>, message: &str) {
        let Some(line) = line else { return tell(format_args!("warning: {message}")) };
        self.odd += 1;
        if self.odd <= WARNINGS {
            tell(format_args!("warning: line {line}: {message}"));
        }
    }

    pub(super) fn tell(&self, mode: Mode, took: Duration) {
        let Tally { published, destinations, incomplete, bad, arrays, left_out, again, odd, ref nothing } = *self;
        if let Some(why) = nothing {
            return tell(format_args!("nothing to publish: {why}"));
        }
        let mut text = format!("published {} in {:.2} s", counted(published, "event", "events"), took.as_secs_f64());
        // Other events may be fetched later, so their count would mislead.
        if destinations > 0 && mode == Mode::BestEffort {
            text += &format!(", sent to other brokers {}", counted(destinations, "time", "times"));
        }
        let unshown = odd.saturating_sub(WARNINGS);
        let rest = [
            (incomplete, counted(incomplete, "event", "events") + " sent before subscriptions were synchronized"),
            (again, counted(again, "event", "events") + " resent and possibly duplicated"),
            (bad, counted(bad, "error", "errors")),
            (arrays, counted(arrays, "array", "arrays") + " dropped"),
            (left_out, counted(left_out, "value", "values") + " dropped"),
            (unshown, counted(unshown, "warning", "warnings") + " not shown"),
        ];
        for (number, what) in rest {
            if number > 0 {
                text += &format!(", {what}");
            }
        }
        tell(text);
    }
}
