//! Authorization by access rules (ACLs), which are expressed as filters.
//!
//! The first rule that names a client applies to it, and a client without a rule may do nothing. If there are no rules,
//! everything is allowed. `clients/authorizer` enforces the rules on clients, and [`leaf`] on leaf brokers.
//! [`audit`] logs denials.

mod audit;
mod leaf;
mod names;
mod permit;
mod rules;

pub(crate) use leaf::LeafAuthorizer;
pub(crate) use names::foreign_set;
pub use permit::Permit;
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

/// A function that loads the rules.
type ReadRules = dyn Fn() -> Result<AccessRules, String> + Send + Sync;

/// The source of a node's rules, called at the start and for each reload.
#[derive(Clone, Default)]
pub(crate) struct RuleSource(pub(crate) Option<Arc<ReadRules>>);

/// The rules of a running node.
#[derive(Default)]
pub(crate) struct Access {
    source: RuleSource,
    /// The filters of this broker's own invitation, which restrict all rules.
    bound: Option<Arc<Bound>>,
    rules: watch::Sender<AccessRules>,
    /// Whether there is at least one rule.
    is_closed: AtomicBool,
    pub(crate) audit: Audit,
    /// Serializes reloads, so that older rules cannot overwrite newer ones.
    reading: Mutex<()>,
}

impl Access {
    /// Loads the initial rules.
    pub(crate) fn load(source: RuleSource, bound: Option<Arc<Bound>>) -> Result<Access, String> {
        let rules = source.0.as_ref().map_or_else(|| Ok(AccessRules::default()), |read| read())?;
        let rules = within(rules, bound.as_deref())?;
        let is_closed = AtomicBool::new(rules.count() > 0);
        Ok(Access { source, bound, is_closed, rules: watch::channel(rules).0, ..Access::default() })
    }

    /// Reloads the rules atomically, and returns their number. After an error the old rules stay in effect.
    pub(crate) fn reload(&self) -> Result<usize, String> {
        let _reading = self.reading.lock();
        let Some(read) = &self.source.0 else {
            return Err("this broker was started without a configuration file, so it has no rules to reload".into());
        };
        let rules = read()?;
        let count = rules.count();
        let rules = within(rules, self.bound.as_deref())?;
        // The file may have been read while it was being rewritten.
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

    /// Whether rules exist, or could exist after a reload.
    pub(crate) fn may_have_rules(&self) -> bool {
        self.source.0.is_some() || self.bound.is_some()
    }

    /// Returns a receiver for the current rules and their changes.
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
