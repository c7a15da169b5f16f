//! The permissions of one client.

use super::names::{FLEET_LIST, how_to_claim};
use super::rules::{AccessRules, ClientLimits, Rule};
use bytes::Bytes;
use enroute_broker::{Bound, is_revocation};
use enroute_covering::filter_covers;
use enroute_filter::{Event, Filter, Limits};
use enroute_types::rights::{may_publish, required_label};
use enroute_types::{Denial, Right, is_dead_letter, may_match_dead_letter, names_table};
use enroute_wire::session_name::SessionName;
use std::sync::Arc;

/// The permissions that the [`AccessRules`] give to one client.
#[derive(Clone, Debug)]
pub struct Permit {
    /// Whether no rule applies to the client.
    pub(super) is_unrestricted: bool,
    pub(super) client: Arc<str>,
    pub(super) rule: Option<Arc<Rule>>,
    /// All rules, for the names that they claim.
    pub(super) rules: AccessRules,
    /// The prefix of a gateway user's persistent MQTT sessions.
    pub(super) sessions: Option<Arc<str>>,
    /// Whether the client's own invitation has filters.
    pub(super) is_bounded: bool,
}

impl Permit {
    /// The name of the client's rule, if it has one.
    pub fn rule(&self) -> Option<&str> {
        self.rule.as_ref().map(|rule| &*rule.name)
    }

    /// Checks whether the client may publish an event.
    ///
    /// # Errors
    /// A denial with the filter that the client's events must match.
    pub fn publish(&self, event: &Event) -> Result<(), Denial> {
        // An admin may publish revocations whatever its filter says. With a filtered invitation, that is only the
        // form whose signature the broker verifies.
        let is_verified =
            || event.attribute_count() == 1 && event.get(crate::REVOCATION).is_some() && event.payload().is_empty();
        let permits = |rule: &Arc<Rule>| {
            may_publish(rule.guarded_publish.as_ref().unwrap_or(&rule.publish), event)
                || rule.admin && is_revocation(event) && (!self.is_bounded || is_verified())
        };
        if self.is_unrestricted || self.rule.as_ref().is_some_and(permits) {
            return Ok(());
        }
        // If the filter as written matches, only its guard or the payload explains the denial.
        let written = self.may(Right::Publish);
        let guarded =
            self.rule.as_ref().filter(|_| written.matches(event)).and_then(|rule| rule.guarded_publish.clone());
        Err(self.denial(Right::Publish).with_permitted(guarded.unwrap_or(written), None))
    }

    /// Checks whether the client may receive an event.
    pub(crate) fn get(&self, event: &Event) -> Result<(), Denial> {
        let permits = |rule: &Arc<Rule>| match &rule.guarded {
            Some(guarded) if is_dead_letter(event) => guarded.matches(event),
            _ => rule.without_arrays.as_ref().unwrap_or(&rule.subscribe).matches(event),
        };
        if self.is_unrestricted || self.rule.as_ref().is_some_and(permits) {
            return Ok(());
        }
        Err(self.denial(Right::Subscribe).with_permitted(self.may(Right::Subscribe), None))
    }

    /// The events that the client may publish or subscribe to. For any other right, the result is `TRUE` or `FALSE`.
    pub fn may(&self, right: Right) -> Filter {
        match (&self.rule, right) {
            _ if self.is_unrestricted => Filter::always(),
            (Some(rule), Right::Publish) => rule.publish.clone(),
            (Some(rule), Right::Subscribe) => rule.subscribe.clone(),
            (Some(rule), _) if rule.admin => Filter::always(),
            (Some(_) | None, _) => Filter::never(),
        }
    }

    /// The events that the client may read, or `None` for all.
    pub(crate) fn readable(&self) -> Option<Filter> {
        Some(self.may(Right::Subscribe)).filter(|may| *may != Filter::always())
    }

    /// Whether the client may receive an encoded event.
    pub(crate) fn can_read(&self, event: &Bytes) -> bool {
        self.is_unrestricted
            || Event::from_bytes(event.clone(), &Limits::default()).is_ok_and(|event| self.get(&event).is_ok())
    }

    /// Checks whether the client has a right for any event at all.
    pub(crate) fn require(&self, right: Right) -> Result<(), Denial> {
        if self.may(right) != Filter::never() { Ok(()) } else { Err(self.denial(right)) }
    }

    /// Checks whether the client may advertise a filter.
    pub(crate) fn advertise(&self, filter: &Filter) -> Result<Filter, Denial> {
        self.authorize(Right::Publish, filter)
    }

    /// The filter that the client is granted when it subscribes. It is narrower than `filter` only if the rule has
    /// `narrow = true`, or if it asks for the pages of a table of which the rule grants some rows.
    ///
    /// # Errors
    /// A denial with the permitted filter, and the part of `filter` that would be accepted.
    pub fn subscribe(&self, filter: &Filter) -> Result<Filter, Denial> {
        let narrows = self.rule.as_ref().is_some_and(|rule| rule.narrow);
        if let Some(pages) = self.labelled_pages(filter) {
            return Ok(pages);
        }
        self.subscribe_exact(filter).or_else(|mut denial| denial.instead.take_if(|_| narrows).ok_or(denial))
    }

    /// Narrows a subscription to a table's pages, if the client may read only those with a label.
    fn labelled_pages(&self, filter: &Filter) -> Option<Filter> {
        let rule =
            self.rule.as_ref().filter(|_| !self.is_unrestricted && filter.conjunctions().iter().all(names_table))?;
        let of_tables: Vec<_> = rule.subscribe.conjunctions().iter().filter(|it| names_table(it)).cloned().collect();
        let limits = Limits::default();
        Filter::any_of(of_tables, &limits).ok()?.and(filter, &limits).ok().filter(|it| required_label(it).is_some())
    }

    /// As [`Permit::subscribe`], but never narrows.
    pub(crate) fn subscribe_exact(&self, filter: &Filter) -> Result<Filter, Denial> {
        self.authorize(Right::Subscribe, filter)
    }

    /// Whether the rule's filter matches dead letters or arrays that the client must not receive.
    pub(crate) fn hides_dead_letters(&self) -> bool {
        self.guarded().is_some()
    }

    fn guarded(&self) -> Option<&Filter> {
        self.rule.as_ref().filter(|_| !self.is_unrestricted)?.guarded.as_ref()
    }

    /// The events that the client may receive, without forbidden dead letters and arrays.
    pub(crate) fn guarded_or_readable(&self) -> Filter {
        self.guarded().cloned().unwrap_or_else(|| self.may(Right::Subscribe))
    }

    /// Removes from a granted filter the dead letters, arrays and tables that the client may not read.
    pub(crate) fn guard(&self, granted: &Filter) -> Result<Filter, Denial> {
        let Some(guarded) = self.guarded() else { return Ok(granted.clone()) };
        let hides_arrays = self.rule.as_ref().is_some_and(|rule| rule.without_arrays.is_some());
        let (exposed, safe): (Vec<_>, Vec<_>) = granted.conjunctions().iter().cloned().partition(|conjunction| {
            (hides_arrays || may_match_dead_letter(conjunction)) && !filter_covers(guarded, &conjunction.clone().into())
        });
        if exposed.is_empty() {
            return Ok(granted.clone());
        }
        let limits = Limits::default();
        Filter::any_of(exposed, &limits)
            .and_then(|exposed| exposed.and(guarded, &limits))
            .and_then(|part| Filter::any_of(part.conjunctions().iter().cloned().chain(safe), &limits))
            .ok()
            // A live query would otherwise wait for ever for pages that it may not read.
            .filter(|left| *left != Filter::never() || !granted.conjunctions().iter().any(names_table))
            .ok_or_else(|| self.denial(Right::Subscribe).with_permitted(guarded.clone(), None))
    }

    /// Checks whether the client may read the broker's status, reload its rules, and manage all durable subscriptions
    /// and producer ids.
    ///
    /// # Errors
    /// The client's rule lacks `admin = true`.
    pub fn admin(&self) -> Result<(), Denial> {
        self.require(Right::Operate)
    }

    /// Whether the client may manage durable subscriptions that hold events which it may not read.
    pub(crate) fn is_unrestricted_admin(&self) -> bool {
        self.admin().is_ok() && !self.is_bounded
    }

    /// Whether the client may list the fleet without the admin right. No pattern grants this, only the exact name.
    pub(crate) fn owns_fleet_list(&self) -> bool {
        !self.is_bounded && self.owned_names().any(|name| name == FLEET_LIST)
    }

    /// The name patterns that the client's rule claims with `owns`.
    pub fn owned_names(&self) -> impl Iterator<Item = &str> {
        self.rule.iter().flat_map(|rule| rule.owns.iter().map(|pattern| pattern.as_str()))
    }

    /// Whether the name is that of one of this gateway user's persistent MQTT sessions.
    pub(crate) fn is_own_session(&self, name: &str) -> bool {
        self.sessions.as_ref().is_some_and(|prefix| name.starts_with(&**prefix) || SessionName::is_digest(name))
    }

    /// Whether the client owns the name of a durable subscription, group or producer.
    pub(crate) fn owns(&self, name: &str) -> bool {
        match SessionName::is_reserved(name) {
            true => self.is_own_session(name),
            false => self.rule.as_ref().is_some_and(|rule| rule.claims(name)),
        }
    }

    /// Whether the client may use a filter set of this name. A set holds the filters of many users and its messages
    /// name them, so the right to read its events is not enough.
    pub(crate) fn may_use_set(&self, name: &str) -> bool {
        self.owns(name) || self.is_unrestricted_admin()
    }

    /// Checks whether the client may use the name of a durable subscription, group or producer. Its users take events
    /// from each other, so that needs `owns` or the admin right. Without written rules, every client has the latter.
    ///
    /// # Errors
    /// A message that says how to grant the name.
    pub fn use_name(&self, name: &str) -> Result<(), String> {
        if self.owns(name) || self.admin().is_ok() {
            return Ok(());
        }
        if SessionName::is_reserved(name) {
            return Err(format!("the name {name:?} belongs to an MQTT session of another user: choose another name"));
        }
        let Some(rule) = &self.rule else { return Err(self.denial(Right::Operate).to_string()) };
        let other = self.rules.owner(name).map(|owner| format!(", which belongs to the access rule '{owner}'"));
        Err(format!(
            "the access rule '{}' does not own the name {name:?}{}; {}",
            rule.name,
            other.unwrap_or_default(),
            how_to_claim(name, &rule.owns)
        ))
    }

    /// Whether the name is that of a queue that the gateway opens for this user, as a member of a group that it owns.
    pub(crate) fn owns_group_of(&self, queue: &str) -> bool {
        let mut patterns = self.rule.iter().flat_map(|rule| &rule.owns);
        self.sessions.is_some()
            && !SessionName::is_reserved(queue)
            && patterns.any(|pattern| pattern.matches_group_of(queue))
    }

    /// Whether the client may read and change the stored sessions of others. These hold messages, and wills that are
    /// published in their owners' names, so the admin right alone is not enough.
    pub(crate) fn manages_sessions(&self) -> bool {
        self.is_unrestricted_admin() && self.require(Right::Publish).and(self.require(Right::Subscribe)).is_ok()
    }

    /// Checks whether the client may open a stored session whose name it may [use](Permit::use_name).
    ///
    /// A holder can read the session's values, discard its queue and replace its will, and only the home knows which
    /// events those concern. A gateway user needs no check, because the gateway chooses the names for it.
    pub(crate) fn hold_session(&self, name: &str) -> Result<(), String> {
        let is_unlimited = match SessionName::is_reserved(name) {
            true => self.manages_sessions(),
            false => self.manages_sessions() || self.sessions.is_some() || self.readable().is_none(),
        };
        if is_unlimited || self.owns(name) {
            return Ok(());
        }
        Err(format!(
            "a restricted client may open only the stored sessions that it owns: add {name:?} to `owns` in this \
             client's rule, unless it is the session of an MQTT client"
        ))
    }

    /// Restricts the permissions to the filters of the invitation that the client has presented.
    pub(crate) fn within(self, bound: &Bound) -> Permit {
        let rule = match self.is_unrestricted {
            true => Some(Rule::of_invitation(bound)),
            false => self.rule.as_ref().map(|rule| rule.within(bound).unwrap_or_else(|_| rule.without_events())),
        };
        Permit { is_unrestricted: false, is_bounded: true, rule: rule.map(Arc::new), ..self }
    }

    /// Whether [`Permit::within`] grants nothing only because the result would exceed the limits of a filter.
    pub(super) fn is_too_large_within(&self, bound: &Bound) -> bool {
        !self.is_unrestricted && self.rule.as_ref().is_some_and(|rule| rule.within(bound).is_err())
    }

    pub(crate) fn limits(&self) -> ClientLimits {
        self.rule.as_ref().filter(|_| !self.is_unrestricted).map(|rule| rule.limits).unwrap_or_default()
    }

    /// Refuses a filter unless it is known to be covered, so that an undecided case never grants access.
    fn authorize(&self, right: Right, filter: &Filter) -> Result<Filter, Denial> {
        if self.is_unrestricted {
            return Ok(filter.clone());
        }
        let Some(rule) = &self.rule else { return Err(self.denial(right)) };
        let may = self.may(right);
        if filter_covers(&may, filter) {
            return Ok(filter.clone());
        }
        let part = may.and(filter, &Limits::default()).ok().filter(|part| *part != Filter::never());
        let part = part.filter(|part| rule.narrow || filter_covers(&may, part));
        Err(self.denial(right).with_permitted(may, part))
    }

    pub(crate) fn denial(&self, right: Right) -> Denial {
        Denial::new(self.client.clone(), self.rule.as_ref().map(|rule| rule.name.clone()), right)
    }
}
