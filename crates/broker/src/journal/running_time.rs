//! Decides whether an idle broker has to record its running time, which wears a leaf's flash memory.
//!
//! After a crash, the time since the last record counts as downtime. That is measured by the wall clock, so it is lost
//! on a device whose clock starts unset, and it hides how long the holders of sessions were connected.

use super::{Journal, Session};
use crate::common::FOREVER;
use crate::common::time_to_live;
use crate::context::Context;
use crate::envelope::Stream;
use crate::{ClientIds, Time};
use enroute_filter::Event;
use std::time::Duration;

/// The longest time between two records. Retention by age depends on them.
pub(crate) const IDLE_RECORD_INTERVAL: Duration = Duration::from_secs(3_600);
/// Records continue this long after an expiry, so that one of them follows it.
const EXPIRY_MARGIN: Duration = Duration::from_secs(5);

/// Whether downtime does not count towards the expiry of sessions. The devices of a site cannot connect elsewhere, and
/// often lose their power together with their broker.
pub(crate) fn has_lenient_sessions(cx: &Context) -> bool {
    cx.config.leaf && cx.config.client_ids == ClientIds::Site
}

fn has_time_limit(session: &Session) -> bool {
    session.alarm.is_some_and(|alarm| session.standing.is_persistent || !alarm.is_zero())
}

impl Journal {
    /// Notes the time to live of an event that was appended at this running time.
    pub(crate) fn note_expiry(&mut self, stored: Time, event: Option<&Event>, cx: &Context) {
        if let Some(seconds) = event.filter(|_| cx.config.leaf).and_then(time_to_live)
            && let Ok(ttl) = Duration::try_from_secs_f64(seconds)
        {
            let expiry = stored.since(Time(0)) + self.ledger.downtime + ttl.min(FOREVER);
            self.ledger.last_expiry = self.ledger.last_expiry.max(Some(expiry));
        }
    }

    /// Whether anything but retention depends on the running time.
    pub(crate) fn needs_running_time(&self, has_subscriptions: bool, cx: &Context) -> bool {
        let ledger = &self.ledger;
        !cx.config.leaf
            || ledger.last_expiry.is_some_and(|expiry| self.session_clock(cx) <= expiry + EXPIRY_MARGIN)
            // Until a feed has caught up once, it starts at a time instead of at positions.
            || has_subscriptions && !ledger.offsets.contains_key(&cx.own_stream(Stream::Durable))
            || !has_lenient_sessions(cx) && ledger.sessions.sessions.values().any(|it| has_time_limit(it))
    }
}
