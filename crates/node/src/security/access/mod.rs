//! Who may do what: access rules, which are filters.
//!
//! The first rule that names a client is its rule, and who has none may do nothing. Without rules all may do all. `authorizer.rs` holds each
//! client to its rule, `gate.rs` each leaf broker, and `audit.rs` writes down what is refused.

mod audit;
mod client;
mod leaf;
mod names;
mod permit;
mod rate_limit;
mod rules;
mod subscriptions;

pub(crate) use client::{Authorized, ClientAuthorizer};
pub(crate) use leaf::LeafAuthorizer;
pub use permit::Permit;
use rules::INVITATION_RULE;
pub(crate) use rules::Principal;
pub use rules::{AccessRules, parse_who};

use audit::Audit;
use enroute_broker::Bound;
use enroute_session::AccessStatus;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// Reads the rules, from wherever they are.
type ReadRules = dyn Fn() -> Result<AccessRules, String> + Send + Sync;

/// Where a node has its rules from, each time they are read.
#[derive(Clone, Default)]
pub(crate) struct RuleSource(pub(crate) Option<Arc<ReadRules>>);

/// The rules of a running node.
#[derive(Default)]
pub(crate) struct Access {
    source: RuleSource,
    /// What this broker may publish and get by its invitation.
    bound: Option<Arc<Bound>>,
    rules: watch::Sender<AccessRules>,
    /// Whether there are some.
    is_closed: AtomicBool,
    pub(crate) audit: Audit,
    /// Held while they are read: what was read first does not hold last.
    reading: Mutex<()>,
}

impl Access {
    /// Reads the rules for the first time.
    pub(crate) fn load(source: RuleSource, bound: Option<Arc<Bound>>) -> Result<Access, String> {
        let rules = source.0.as_ref().map_or_else(|| Ok(AccessRules::default()), |read| read())?;
        let rules = within(rules, bound.as_deref())?;
        let is_closed = AtomicBool::new(rules.count() > 0);
        Ok(Access { source, bound, is_closed, rules: watch::channel(rules).0, ..Access::default() })
    }

    /// Reads the rules again. They hold at once and all together; what is wrong changes nothing. Gives how many they are.
    pub(crate) fn reload(&self) -> Result<usize, String> {
        let _reading = self.reading.lock();
        let Some(read) = &self.source.0 else {
            return Err("this broker was started without a configuration file, so it has no rules to reload".into());
        };
        let rules = read()?;
        let count = rules.count();
        let rules = within(rules, self.bound.as_deref())?;
        // A file may be read while somebody writes it.
        if count == 0 && *self.rules.borrow() != rules {
            return Err(
                "the file has no rules, which would allow all clients everything: restart the broker to confirm".into(),
            );
        }
        self.is_closed.store(rules.count() > 0, Ordering::Release);
        self.rules.send_replace(rules);
        tracing::info!(rules = count, "reloaded the access rules");
        Ok(count)
    }

    pub(crate) fn status(&self) -> AccessStatus {
        let [refused_publications, refused_subscriptions, refused_others] = self.audit.counts();
        let rules = self.rules.borrow().count() as u64;
        AccessStatus { rules, refused_publications, refused_subscriptions, refused_others }
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.is_closed.load(Ordering::Acquire)
    }

    /// Whether there can ever be rules.
    pub(crate) fn may_have_rules(&self) -> bool {
        self.source.0.is_some() || self.bound.is_some()
    }

    /// The rules, and news of them.
    pub(crate) fn subscribe(&self) -> watch::Receiver<AccessRules> {
        self.rules.subscribe()
    }
}

fn within(rules: AccessRules, bound: Option<&Bound>) -> Result<AccessRules, String> {
    bound.map_or(Ok(rules.clone()), |bound| rules.within(bound))
}

impl fmt::Debug for RuleSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Source").field(&self.0.is_some()).finish()
    }
}

#[cfg(test)]
mod tests;
