//! Shows the contents of the frames and log entries in an output, for the trace of a simulation.

use crate::envelope::{Envelope, is_control};
use crate::journal::read_entry;
use crate::output::Output;
use enroute_filter::Limits;
use std::fmt;

/// Formats an output with its control message or log record in place of their bytes. The form may change.
pub struct Decoded<'a>(pub &'a Output);

impl fmt::Debug for Decoded<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Output::Forward { link, frame } if is_control(&frame.event) => f
                .debug_struct("Forward")
                .field("link", link)
                .field("destinations", &frame.destinations)
                .field("id", &frame.id)
                .field("content", &Envelope::read(frame, &Limits::default()))
                .finish(),
            Output::Append { at, entry } if let Some((record, event)) = read_entry(entry) => {
                f.debug_struct("Append").field("at", at).field("record", &record).field("event", &event).finish()
            }
            output => output.fmt(f),
        }
    }
}
