//! One quota for each user.

use super::{Permit, Quota};
use crate::access::Caller;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

/// A user's name. All anonymous callers count as one user.
type User = Option<String>;
/// The permit of each MQTT client, by its user and its client id.
type DevicePermits = HashMap<(User, String), Weak<Permit>>;

/// The quotas of all users. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct UserQuotas {
    quotas: Arc<Mutex<HashMap<User, Quota>>>,
    devices: Arc<Mutex<DevicePermits>>,
}

/// An issuer can name any number of users, so idle entries are dropped before a table grows.
fn make_room<K: Eq + Hash, V>(table: &mut HashMap<K, V>, is_busy: impl Fn(&V) -> bool) {
    if table.len() == table.capacity() {
        table.retain(|_, value| is_busy(value));
        table.reserve(table.len());
    }
}

impl UserQuotas {
    /// Takes a unit of the caller's quota, unless `limit` are in use.
    pub(super) fn try_take(&self, caller: &Caller, limit: usize) -> Option<Permit> {
        let mut quotas = self.quotas.lock();
        make_room(&mut quotas, |quota| Arc::strong_count(&quota.0) > 1);
        quotas.entry(caller.name().map(str::to_owned)).or_default().try_take(limit)
    }

    /// Applies the limit of the caller's issuer, if it has one, and fails with that limit. This is not a health
    /// problem, because any end user can cause it.
    pub(crate) fn admit(&self, caller: &Caller) -> Result<Option<Permit>, usize> {
        let limit = caller.grant().map(|grant| grant.issuer.max_streams.get());
        limit.map(|limit| self.try_take(caller, limit).ok_or(limit)).transpose()
    }

    /// As [`UserQuotas::admit`], for an MQTT client. It shares the permit of the connection that it takes over.
    pub(crate) fn admit_device(&self, caller: &Caller, client_id: &str) -> Result<Option<Arc<Permit>>, usize> {
        let (key, mut devices) = ((caller.name().map(str::to_owned), client_id.to_owned()), self.devices.lock());
        if let Some(permit) = devices.get(&key).and_then(Weak::upgrade) {
            return Ok(Some(permit));
        }
        Ok(self.admit(caller)?.map(Arc::new).inspect(|permit| {
            make_room(&mut devices, |permit| permit.strong_count() > 0);
            devices.insert(key, Arc::downgrade(permit));
        }))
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
        assert!(quotas.quotas.lock().len() < 10);
    }
}
