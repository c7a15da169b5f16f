//! One quota for each user.

use super::{Permit, Quota};
use crate::access::Caller;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// The quotas by user name. All anonymous callers share one. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct UserQuotas(Arc<Mutex<HashMap<Option<String>, Quota>>>);

impl UserQuotas {
    /// Takes a unit of the caller's quota, unless `limit` are in use.
    pub(super) fn try_take(&self, caller: &Caller, limit: usize) -> Option<Permit> {
        let mut quotas = self.0.lock();
        // An issuer can name any number of users, so the idle ones are dropped before the table grows.
        if quotas.len() == quotas.capacity() {
            quotas.retain(|_, quota| Arc::strong_count(&quota.0) > 1);
            let busy = quotas.len();
            quotas.reserve(busy);
        }
        quotas.entry(caller.name().map(str::to_owned)).or_default().try_take(limit)
    }

    /// Applies the limit of the caller's issuer, if it has one, and fails with that limit. This is not a health
    /// problem, because any end user can cause it.
    pub(crate) fn admit(&self, caller: &Caller) -> Result<Option<Permit>, usize> {
        let limit = caller.grant().map(|grant| grant.issuer.max_streams.get());
        limit.map(|limit| self.try_take(caller, limit).ok_or(limit)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_busy_users_are_remembered() {
        let quotas = UserQuotas::default();
        let take = |user: usize| quotas.try_take(&Caller::named(user.to_string().into()), 1);
        let _held = take(0).unwrap();
        assert!((1..1_000).all(|user| take(user).is_some()));
        assert!(take(0).is_none());
        assert!(quotas.0.lock().len() < 10);
    }
}
