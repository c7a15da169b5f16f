//! Reports what waits for nobody, before retention deletes any of it.

use super::budget::{padding_bytes, subscription_sizes};
use super::consumers::Consumers;
use super::sessions::SessionStore;
use crate::context::Context;
use crate::journal::Journal;
use crate::{Problem, RetentionPolicy};

/// Reports the largest backlog when the backlogs take half of their budget. From there on, copying them costs much.
pub(super) fn size_problem(budget: u64, sessions: &SessionStore, journal: &Journal, cx: &Context) -> Option<Problem> {
    let limit = budget / 2;
    let ledger = journal.ledger();
    let total = subscription_sizes(ledger).sum::<u64>() + sessions.queued_bytes();
    if total == 0 || total + padding_bytes(ledger) <= limit {
        return None;
    }
    let backlogs = ledger.subscriptions.iter().map(|(name, it)| (it.backlog_bytes(), "durable subscription", name));
    let dead_letters = ledger.subscriptions.iter().map(|(name, it)| (it.dead_letter_bytes(), "dead letters of", name));
    let longest = ledger.sessions.sessions.iter().max_by_key(|(_, session)| session.backlog());
    let queues = longest.map(|(name, _)| (sessions.queued_bytes(), "MQTT sessions, such as", name));
    let (bytes, kind, name) = backlogs.chain(dead_letters).chain(queues).max()?;
    // The sum counts an event for each subscription that shares it, and the copies do not.
    if bytes <= limit && ledger.bundles().map(|bundle| bundle.charge()).sum::<u64>() <= limit {
        return None;
    }
    let consequence = match cx.config.retention {
        RetentionPolicy::Refuse => "a full log refuses publishers",
        _ => "a full log deletes the oldest of them",
    };
    let kib = bytes.div_ceil(1 << 10);
    Some(Problem::new(
        "backlog_at_risk",
        format!(
            "waiting events take more than a quarter of the log, and beyond half of it {consequence}; \
             the largest part, about {kib} KiB, is that of the {kind} '{name}'"
        ),
        "run or add consumers, purge or delete an abandoned subscription, or raise retention_size",
    ))
}

/// Reports a subscription without consumers whose oldest event has reached half of the age at which it is erased.
pub(super) fn age_problem(consumers: &Consumers, journal: &Journal, cx: &Context) -> Option<Problem> {
    let limit = cx.config.retention_age.filter(|_| cx.config.retention == RetentionPolicy::Evict)?;
    let subscriptions = journal.ledger().subscriptions.iter();
    let unattended = subscriptions.filter(|(name, it)| it.waiting > 0 && !consumers.has_any(name));
    let (oldest, name) = unattended.filter_map(|(name, it)| Some((it.oldest?, name))).min()?;
    (cx.uptime().since(oldest) > limit / 2).then(|| {
        Problem::new(
            "backlog_at_risk",
            format!(
                "the durable subscription '{name}' has no consumer, and events that have waited for more than half of \
                 retention_age, which erases them"
            ),
            "run a consumer, delete an abandoned subscription, or write history_age in place of retention_age",
        )
    })
}

/// Reports the dead letters whose notices no other subscription has stored.
pub(super) fn dead_letter_problem(journal: &Journal) -> Option<Problem> {
    let subscriptions = journal.ledger().subscriptions.iter();
    let counts = subscriptions.map(|(name, it)| (it.details.dead_letters, it.weights.taken_dead_letters, name));
    let (count, _, name) = counts.filter(|(count, taken, _)| taken < count).max()?;
    Some(Problem::new(
        "dead_letters",
        format!("the durable subscription '{name}' has given up on events (dead letters: {count})"),
        "retry them with `enroute durable redeliver NAME`, or discard them with `enroute durable purge NAME --dead-letters`",
    ))
}
