//! Tells the operator of the messages that sessions have lost. MQTT has no way to tell the clients.

use crate::context::Context;
use crate::output::Output;
use crate::{Gap, Problem, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// Losses of one kind are logged at most this often, and are a problem for the second span.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const ALERT_TIME: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// A session that still exists lacks messages.
    Dropped,
    /// The operator's limit has ended a session earlier than its client had asked.
    CutShort,
    /// A session has ended at the time that its client had chosen. That is no problem.
    Expired,
}

/// The last warning of each kind, with its time.
#[derive(Debug, Default)]
pub(crate) struct Losses(BTreeMap<Kind, (Time, String)>);

impl Losses {
    /// Counts events that sessions have lost. `name` is one of the sessions.
    pub(crate) fn note_drop(&mut self, name: &str, count: u64, cause: &str, cx: &mut Context) {
        cx.counters_ext.session_dropped += count;
        if count > 0 {
            self.warn(Kind::Dropped, describe(name, cause), cx);
        }
    }

    /// Counts the events that were waiting in an expired session.
    pub(super) fn note_expiry(&mut self, name: &str, count: u64, is_cut_short: bool, cx: &mut Context) {
        cx.counters_ext.session_expired += count;
        let (kind, cause) = match is_cut_short {
            true => (Kind::CutShort, "`max_session_expiry` has ended it before its client returned"),
            false => (Kind::Expired, "it has expired before its client returned"),
        };
        if count > 0 {
            self.warn(kind, describe(name, cause), cx);
        }
    }

    pub(super) fn note_gap(&mut self, gap: Gap, cx: &mut Context) {
        let origin = gap.after.origin;
        self.warn(Kind::Dropped, format!("sessions may lack messages, because events of broker {origin} are lost"), cx);
    }

    fn warn(&mut self, kind: Kind, warning: String, cx: &mut Context) {
        if self.0.get(&kind).is_none_or(|(at, _)| *at + WARNING_INTERVAL <= cx.now) {
            self.0.insert(kind, (cx.now, warning.clone()));
            cx.out.push(Output::Warning(warning));
        }
    }

    pub(super) fn problems(&self, now: Time) -> impl Iterator<Item = Problem> {
        let recent = self.0.iter().filter(move |(_, (at, _))| now < *at + ALERT_TIME);
        recent.filter_map(|(kind, (_, warning))| match kind {
            Kind::Dropped => Some(Problem::new(
                "session_messages_dropped",
                warning,
                "publish the lost messages again if you have them, as MQTT clients are not told; for a full queue, \
                 reconnect its client or raise `max_queued_messages`; for retention or a full log, raise \
                 `retention_size`, raise or remove `retention_age`, or free disk space; a restore needs no change of settings",
            )),
            Kind::CutShort => Some(Problem::new(
                "session_expired",
                warning,
                "raise `max_session_expiry` if such clients return later; otherwise no action is needed",
            )),
            Kind::Expired => None,
        })
    }
}

fn describe(name: &str, cause: &str) -> String {
    // The name of an MQTT session has quotes of its own, which would be hard to read if they were escaped.
    let name = name.replace(char::is_control, "\u{fffd}");
    format!("the session '{name}' has lost messages, because {cause}")
}
