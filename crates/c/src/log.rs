//! Passes the library's log to the program.

use crate::enroute_code;
use crate::failure::{Failure, c_text, ffi_call};
use ::enroute_node::log_sink::{self, LogSink};
use std::ffi::{c_char, c_void};
use tracing::Level;

/// The levels of syslog: errors, warnings, notes on normal operation, and details for debugging.
const LEVELS: [(Level, i32); 4] = [(Level::ERROR, 3), (Level::WARN, 4), (Level::INFO, 6), (Level::DEBUG, 7)];

/// Receives a line of the log, which is valid during the call. `level` is one of those of enroute_set_log().
pub type enroute_log_callback = Option<unsafe extern "C" fn(context: *mut c_void, level: i32, line: *const c_char)>;

struct Forwarder {
    callback: unsafe extern "C" fn(*mut c_void, i32, *const c_char),
    /// The address of the program's context, which the program makes usable from any thread.
    context: usize,
    max_level: Level,
}

impl LogSink for Forwarder {
    fn max_level(&self) -> Level {
        self.max_level
    }

    fn write(&self, level: Level, line: &str) {
        let line = c_text(line);
        if let Some((_, level)) = LEVELS.iter().find(|(known, _)| *known == level) {
            // SAFETY: as the caller of `enroute_set_log` has promised.
            unsafe { (self.callback)(std::ptr::with_exposed_provenance_mut(self.context), *level, line.as_ptr()) };
        }
    }
}

/// Sends the log up to `max_level` to a callback, for the rest of the process. The levels are those of syslog: 3 for
/// errors, 4 for warnings, 6 for information and 7 for debugging. A second call fails.
///
/// # Safety
/// `callback` can be called with `context` from any thread, also from several at once and while the process exits. It
/// returns quickly, and does not call this library.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_set_log(
    callback: enroute_log_callback,
    context: *mut c_void,
    max_level: i32,
) -> enroute_code {
    ffi_call(|_| {
        let callback = callback.ok_or_else(|| Failure::invalid("the callback is NULL"))?;
        let level = LEVELS.iter().rfind(|(_, number)| *number <= max_level).filter(|_| max_level <= 7);
        let &(max_level, _) = level.ok_or_else(|| Failure::invalid("the level must be from 3 to 7"))?;
        let forwarder = Forwarder { callback, context: context.expose_provenance(), max_level };
        log_sink::install(forwarder).then_some(()).ok_or_else(|| Failure::invalid("the log already has a callback"))
    })
}
