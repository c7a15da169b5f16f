//! Authorization by access rules (ACLs), which are expressed as filters.
//!
//! The first rule that names a client applies to it, and a client without a rule may do nothing. If there are no rules,
//! everything is allowed. A leaf broker counts as a client of its parent.
//!
//! [`Rights`] decides for both. `clients/authorizer` applies its decisions to a client's requests, and [`leaf`] to the
//! frames of a leaf's link. [`audit`] logs denials.

mod audit;
mod leaf;
mod names;
mod permit;
mod rate_limit;
mod rights;
mod rules;

pub(crate) use leaf::LeafGate;
pub(crate) use names::foreign_set;
pub use permit::Permit;
pub(crate) use rights::Rights;
pub(crate) use rules::Principal;
pub use rules::{AccessRules, parse_who};

use crate::{Invitation, NodeConfig, NodeError, Settings};
use audit::Audit;
use enroute_broker::Bound;
use enroute_client_core::AccessStatus;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// A function that loads the rules.
type ReadRules = dyn Fn() -> Result<AccessRules, String> + Send + Sync;

/// The source of a node's rules, called at the start and for each reload.
#[derive(Clone, Default)]
pub(crate) struct RuleSource(pub(crate) Option<Arc<ReadRules>>);

/// Decides whether a reload that has applied the rules is complete. See [`NodeBuilder::check_reload`](crate::NodeBuilder::check_reload).
#[derive(Clone, Default)]
pub(crate) struct ReloadCheck(pub(crate) Option<Arc<dyn Fn() -> Result<(), String> + Send + Sync>>);

/// The rules of a running node.
#[derive(Default)]
pub(crate) struct Access {
    source: RuleSource,
    pub(crate) reload_check: ReloadCheck,
    /// The parts from which `rules` is made. The lock serializes changes, so that older rules cannot overwrite newer ones.
    parts: Mutex<Parts>,
    rules: watch::Sender<AccessRules>,
    /// Whether there is at least one rule.
    is_closed: AtomicBool,
    /// Whether this broker's own invitation restricts its clients, or may do so after a renewal.
    enforces_invitation: bool,
    leaf_teams_and_rates: bool,
    /// The warnings about the current rules that have been logged.
    warnings: Mutex<BTreeSet<String>>,
    pub(crate) audit: Audit,
}

#[derive(Clone, Default)]
struct Parts {
    /// The rules as the source states them.
    written: AccessRules,
    /// The filters of this broker's own invitation, which restrict all rules.
    bound: Option<Bound>,
}

impl Parts {
    fn combine(&self) -> Result<AccessRules, String> {
        self.bound.as_ref().map_or(Ok(self.written.clone()), |bound| self.written.within(bound))
    }
}

impl Access {
    /// Loads the initial rules.
    pub(crate) fn load(source: RuleSource, config: &NodeConfig, settings: &Settings) -> Result<Access, NodeError> {
        let written = source.0.as_ref().map_or_else(|| Ok(AccessRules::default()), |read| read());
        let invitation = settings.membership()?.1.filter(|_| !settings.keep_forbidden_local);
        let bound = invitation.as_ref().and_then(|(invitation, _)| invitation.filters());
        let access = Access {
            source,
            enforces_invitation: bound.is_some() || invitation.is_some() && !config.leaf.is_empty(),
            leaf_teams_and_rates: settings.leaf_teams_and_rates,
            ..Access::default()
        };
        let applied = written.and_then(|written| access.apply(&mut access.parts.lock(), Parts { written, bound }));
        applied.map(|()| access).map_err(NodeError::Config)
    }

    /// Reloads the rules atomically, and returns their number. After an error the old rules stay in effect.
    pub(crate) fn reload(&self) -> Result<usize, String> {
        let mut parts = self.parts.lock();
        let Some(read) = &self.source.0 else {
            return Err("this broker was started without a configuration file, so it has no rules to reload".into());
        };
        let new = Parts { written: read()?, bound: parts.bound.clone() };
        let count = new.written.count();
        // The file may have been read while it was being rewritten.
        if count == 0 && parts.written.count() > 0 {
            return Err(
                "the file has no rules, which would allow all clients everything: restart the broker to confirm".into(),
            );
        }
        self.apply(&mut parts, new)?;
        tracing::info!(rules = count, "reloaded the access rules");
        Ok(count)
    }

    /// As [`Access::reload`], with an error that tells a client what is in effect now.
    pub(crate) fn reload_for_client(&self) -> Result<usize, String> {
        let count = self.reload().map_err(|reason| {
            format!(
                "the new configuration is invalid, so the broker keeps its access rules and gateway settings: {reason}"
            )
        })?;
        self.reload_check.0.as_ref().map_or(Ok(()), |check| check())?;
        Ok(count)
    }

    /// Checks that the rules can be combined with a renewal of this broker's invitation.
    pub(crate) fn check_invitation(&self, invitation: &Invitation) -> Result<(), String> {
        self.with_invitation(&self.parts.lock(), invitation).combine().map(drop)
    }

    /// Restricts the rules to a renewal of this broker's invitation. After an error the old one stays in effect.
    pub(crate) fn set_invitation(&self, invitation: &Invitation) -> Result<(), String> {
        let mut parts = self.parts.lock();
        let new = self.with_invitation(&parts, invitation);
        if new.bound == parts.bound { Ok(()) } else { self.apply(&mut parts, new) }
    }

    fn with_invitation(&self, parts: &Parts, invitation: &Invitation) -> Parts {
        Parts { written: parts.written.clone(), bound: invitation.filters().filter(|_| self.enforces_invitation) }
    }

    fn apply(&self, parts: &mut Parts, new: Parts) -> Result<(), String> {
        let rules = new.combine()?;
        *parts = new;
        self.warnings.lock().clear();
        self.is_closed.store(rules.count() > 0, Ordering::Release);
        self.rules.send_replace(rules);
        Ok(())
    }

    /// Logs a warning about the current rules, unless it has been logged since they were loaded.
    fn warn_once(&self, warning: String) {
        let mut warnings = self.warnings.lock();
        if !warnings.contains(&warning) {
            tracing::warn!("{warning}");
            warnings.insert(warning);
        }
    }

    pub(crate) fn status(&self) -> AccessStatus {
        let denied = self.audit.counts();
        let rules = self.rules.borrow().count() as u64;
        AccessStatus {
            rules,
            refused_publications: denied.publications,
            refused_subscriptions: denied.subscriptions,
            refused_others: denied.others,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.is_closed.load(Ordering::Acquire)
    }

    /// Whether the source has rules. The one that follows from this broker's invitation does not count.
    pub(crate) fn has_written_rules(&self) -> bool {
        self.parts.lock().written.count() > 0
    }

    /// Whether rules exist, or could exist after a reload or a renewal.
    pub(crate) fn may_have_rules(&self) -> bool {
        self.source.0.is_some() || self.enforces_invitation
    }

    /// Returns a receiver for the current rules and their changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<AccessRules> {
        self.rules.subscribe()
    }
}

impl fmt::Debug for RuleSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Source").field(&self.0.is_some()).finish()
    }
}

impl fmt::Debug for ReloadCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReloadCheck").field(&self.0.is_some()).finish()
    }
}

#[cfg(test)]
mod tests;
