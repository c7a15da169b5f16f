//! The backlogs of sessions, which the status lists in the form of durable subscriptions.

use super::SessionStore;
use crate::DurableSubscriptionStatus;
use crate::context::Context;
use crate::durable::requests::MAX_STATUS_FILTER;
use crate::journal::{Journal, Session};
use std::cmp::Reverse;

impl SessionStore {
    /// Lists the `most` sessions with the largest backlogs, in name order. Sessions without a backlog are omitted.
    pub(crate) fn session_backlogs(
        &self,
        most: usize,
        journal: &Journal,
        cx: &Context,
    ) -> Vec<DurableSubscriptionStatus> {
        if most == 0 || self.queues.total() == 0 {
            return Vec::new();
        }
        let sessions = journal.ledger().sessions.sessions.iter().enumerate().filter(|(_, (_, it))| it.backlog() > 0);
        let mut listed: Vec<_> = sessions.map(|(index, named)| (Reverse(named.1.backlog()), index, named)).collect();
        if listed.len() > most {
            listed.select_nth_unstable_by_key(most, |(backlog, index, _)| (*backlog, *index));
            listed.truncate(most);
            listed.sort_unstable_by_key(|(_, index, _)| *index);
        }
        listed.into_iter().map(|(_, _, (name, session))| self.session_backlog(name, session, journal, cx)).collect()
    }

    fn session_backlog(
        &self,
        name: &str,
        session: &Session,
        journal: &Journal,
        cx: &Context,
    ) -> DurableSubscriptionStatus {
        let mut filter = String::new();
        for part in session.values.iter().filter(|it| it.value.is_queued).filter_map(|it| it.value.filter.as_ref()) {
            filter += &format!("{}{part}", if filter.is_empty() { "" } else { " OR " });
            if filter.len() > MAX_STATUS_FILTER {
                filter.truncate(filter.floor_char_boundary(MAX_STATUS_FILTER));
                break;
            }
        }
        let queues = &self.queues;
        let oldest = session.queue.front().and_then(|(_, at)| queues.cached(*at));
        // An event that only the log has is not read for this. The time for which the queue has stood still replaces it.
        let age = oldest.map_or_else(|| journal.idle_time(session, cx), |body| cx.uptime().since(body.stored));
        let (is_held, delivered) = (session.released_at.is_none(), queues.cursor(name).unwrap_or(0));
        DurableSubscriptionStatus {
            name: name.to_owned(),
            filter,
            waiting: session.backlog(),
            oldest_seconds: Some(age.as_secs()),
            taken: is_held,
            takers: is_held.into(),
            in_hand: session.queue.partition_point(|(sequence, _)| *sequence <= delivered) as u64,
            ..DurableSubscriptionStatus::default()
        }
    }
}
