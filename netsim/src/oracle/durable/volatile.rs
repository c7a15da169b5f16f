//! The oracle's rule for the reliable events of a durable subscription.
//!
//! An acknowledged reliable event that follows the subscription's confirmation and its last seek must reach a consumer,
//! or a gap must cover it. That may be the gap for a lost part of the subscription's own log.

use super::{DurableOracle, Subscription};
use crate::oracle::backlogs::Owner;
use crate::oracle::history::History;
use crate::oracle::loss::{Excuse, Log};
use crate::oracle::reliable::{ReliableEvent, ReliableOracle};
use crate::oracle::undetectable::Undetectable;
use crate::{Bounds, is_permitted};

impl DurableOracle {
    /// Applies the rule to a converged network. `joins` says whether there is a path between two brokers.
    pub(super) fn judge_volatile(
        &mut self,
        reliable: &ReliableOracle,
        bounds: &Bounds,
        joins: impl Fn(usize, usize) -> bool,
        logs: &[Log<'_>],
        history: &mut History,
    ) {
        for ((home, name), subscription) in self.subscriptions.iter_mut().filter(|(_, it)| !it.consumers.is_empty()) {
            for (&number, event) in reliable.publications.iter().filter(|(_, it)| !it.is_durable && it.id.is_some()) {
                let is_open = !subscription.delivered.contains_key(&number) && !subscription.finished.contains(&number);
                if !is_open || !subscription.is_owed_volatile(event) || !joins(event.host, *home) {
                    continue;
                }
                if !is_permitted(bounds, [event.host, *home], &event.event) || !subscription.judged.insert(number) {
                    continue;
                }
                match subscription.volatile_excuse(event, *home, &Owner::Subscription(name.clone()), logs) {
                    Some(Excuse::Undetectable(loss)) => history.excuse(loss, 1),
                    Some(Excuse::Reported) => history.count("reliable events reported to durable subscriptions"),
                    None => {
                        history.verdict_mut(subscription.client).missed += 1;
                        history.complain(format!(
                            "reliable publication {number} was not delivered or reported for {name} at broker {home}"
                        ));
                    }
                }
            }
        }
    }
}

impl Subscription {
    fn is_owed_volatile(&self, event: &ReliableEvent) -> bool {
        let began = self.moved.max(self.backfill.unwrap_or_default());
        self.follows_confirmation(event) && !event.is_older(began)
    }

    fn volatile_excuse(&self, event: &ReliableEvent, home: usize, owner: &Owner, logs: &[Log<'_>]) -> Option<Excuse> {
        let source = &logs[event.host];
        let is_covered = self.gaps.iter().any(|gap| !gap.is_unreachable() && event.is_in(gap));
        if is_covered || logs[home].reports(event, owner, &[source.broker], &self.gaps) {
            return Some(Excuse::Reported);
        }
        // No cursor would notice that a broker's own event is missing from its log.
        if event.host == home && source.has_lost_to_plain_copy(&event.event) {
            return Some(Excuse::Undetectable(Undetectable::PlainCopy));
        }
        source.lacks_marker(event).then_some(Excuse::Undetectable(Undetectable::MissingMarker))
    }
}
