//! The counters and the final summary of `pub`.

use crate::output::tell;
use crate::table::counted;
use enroute_broker::{Mode, Receipt};
use std::time::Duration;

/// Further warnings are only counted.
const WARNINGS: u64 = 10;

#[derive(Default)]
pub(super) struct Tally {
    pub(super) published: u64,
    /// The total number of destination brokers over all events.
    destinations: u64,
    /// Events published before subscriptions were synchronized.
    incomplete: u64,
    /// Invalid records and refused events.
    pub(super) bad: u64,
    /// Dropped arrays, which cannot be attributes.
    pub(super) arrays: u64,
    /// Other dropped values, such as oversized ones.
    pub(super) left_out: u64,
    /// Events that were resent because their receipt was lost.
    pub(super) again: u64,
    /// Warnings about dropped or altered values.
    odd: u64,
    /// The reason why the input had no records, if it had none.
    pub(super) nothing: Option<String>,
}

impl Tally {
    /// Counts a published event.
    pub(super) fn add(&mut self, receipt: &Receipt) {
        self.published += 1;
        self.destinations += u64::from(receipt.destinations);
        self.incomplete += u64::from(!receipt.complete);
    }

    /// Prints a warning, up to [`MAX_WARNINGS`]. A warning without a line applies to the whole input, and is always
    /// printed.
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
