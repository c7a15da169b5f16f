//! The rights of one connected client or leaf broker: its rule, its invitation and its rate.

use super::rate_limit::RateLimiter;
use super::{AccessRules, Permit, Principal};
use enroute_broker::Bound;
use enroute_filter::Filter;
use enroute_types::Right;
use tokio::sync::watch;

/// Keeps a [`Permit`] and a rate up to date with the access rules.
pub(crate) struct Rights {
    pub(crate) principal: Principal,
    /// The filters of the invitation that the principal has presented.
    bound: Option<Bound>,
    rules: watch::Receiver<AccessRules>,
    /// The permissions as of the last [refresh](Rights::refresh).
    pub(crate) permit: Permit,
    pub(crate) rate_limiter: RateLimiter,
}

impl Rights {
    pub(crate) fn new(mut rules: watch::Receiver<AccessRules>, principal: Principal, bound: Option<Bound>) -> Rights {
        let permit = current_permit(&mut rules, &principal, bound.as_ref());
        let rate_limiter = RateLimiter::new(permit.limits().events_per_second);
        Rights { principal, bound, rules, permit, rate_limiter }
    }

    /// Applies the current rules. Returns whether they have changed since the last call.
    pub(crate) fn refresh(&mut self) -> bool {
        let has_changed = self.rules.has_changed().unwrap_or(false);
        if has_changed {
            self.permit = current_permit(&mut self.rules, &self.principal, self.bound.as_ref());
            self.rate_limiter.set_limit(self.permit.limits().events_per_second);
        }
        has_changed
    }

    /// Waits until a refresh is due. This method is cancel safe.
    pub(crate) async fn changed(&mut self) {
        if self.rules.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        self.rules.mark_changed();
    }

    /// Whether the principal's own invitation has filters.
    pub(crate) fn is_bounded(&self) -> bool {
        self.bound.is_some()
    }

    /// The permits that an event must all pass. There are two if the rule and the invitation are too large to be combined.
    /// A client then has no rights, because its subscriptions are checked against one filter.
    pub(super) fn permits_for_events(&self) -> Vec<Permit> {
        let has_no_rights = || !has_any_right(std::slice::from_ref(&self.permit));
        let Some(bound) = self.bound.as_ref().filter(|_| has_no_rights()) else { return vec![self.permit.clone()] };
        let [by_rule, open] = [&self.permit.rules, &AccessRules::default()].map(|it| it.permit_for(&self.principal));
        match by_rule.is_too_large_within(bound) {
            true => vec![by_rule, open.within(bound)],
            false => vec![self.permit.clone()],
        }
    }
}

/// Whether the permits together leave a right to publish or to subscribe.
pub(super) fn has_any_right(permits: &[Permit]) -> bool {
    [Right::Publish, Right::Subscribe]
        .into_iter()
        .any(|right| permits.iter().all(|it| it.may(right) != Filter::never()))
}

fn current_permit(rules: &mut watch::Receiver<AccessRules>, principal: &Principal, bound: Option<&Bound>) -> Permit {
    let permit = rules.borrow_and_update().permit_for(principal);
    match bound {
        Some(bound) => permit.within(bound),
        None => permit,
    }
}
