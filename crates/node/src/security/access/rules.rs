//! Access rules as the configuration states them.

use super::Permit;
use super::names::NamePattern;
use crate::NodeError;
use crate::config::units;
use enroute_broker::Bound;
use enroute_filter::{Bindings, Filter, LimitExceeded, Limits};
use enroute_transport::parse_peer_id;
use enroute_types::attribute::ROWS;
use enroute_types::rights::{grant_labelled_pages, guard_publish, guard_read, guard_unseen};
use enroute_types::{guard_arrays, guard_tables, names_table};
use enroute_wire::session_name::SessionName;
use serde::{Deserialize, Deserializer, de::Error};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The name of the rule that is derived from a broker's invitation.
const INVITATION_RULE: &str = "invitation";
/// Matches every client.
const WILDCARD: &str = "*";
/// Matches every client of the gateway, with or without a user name.
const GATEWAY: &str = "gateway";
/// The prefixes of team names and of gateway user names.
const TEAM_PREFIX: &str = "team:";
const USER_PREFIX: &str = "user:";
/// `issuer:NAME` matches the users `NAME:SUB`, which is how the gateway names those with a JWT.
const ISSUER_PREFIX: &str = "issuer:";
/// The names that a rule may no longer use, each with the present one.
const RENAMED: [(&str, &str); 2] = [("operate", "admin"), ("push_back", "block")];

/// An access control list (ACL): rules in their order. Without any rule, all clients may do everything. Cloning is
/// cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessRules {
    rules: Arc<[Arc<Rule>]>,
}

/// The permissions of the clients that `who` lists.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    pub(super) name: Arc<str>,
    /// Shared, because each holder of an invitation with filters has its own copy of the rule.
    #[serde(deserialize_with = "names")]
    who: Arc<[String]>,
    #[serde(default = "Filter::never")]
    pub(super) publish: Filter,
    #[serde(default = "Filter::never", deserialize_with = "with_labelled_pages")]
    pub(super) subscribe: Filter,
    /// `publish` with its guards against arrays, objects and unnamed tables, if that makes a difference.
    #[serde(skip)]
    pub(super) guarded_publish: Option<Filter>,
    /// `subscribe` with those guards, and with that against hidden values.
    #[serde(skip)]
    pub(super) without_arrays: Option<Filter>,
    /// The same, and also without the dead letters of excluded events.
    #[serde(skip)]
    pub(super) guarded: Option<Filter>,
    #[serde(default)]
    pub(super) admin: bool,
    #[serde(default)]
    pub(super) narrow: bool,
    #[serde(default)]
    pub(super) owns: Vec<NamePattern>,
    #[serde(default)]
    pub(super) limits: ClientLimits,
}

/// The limits of each client of a rule. An absent limit is the broker's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClientLimits {
    pub(crate) subscriptions: Option<usize>,
    /// The size of the client's queue.
    #[serde(deserialize_with = "units::optional_size")]
    pub(crate) bytes: Option<usize>,
    pub(crate) events_per_second: Option<u32>,
    /// Replicas compare the `Debug` texts of their rules, so this field has to keep its name.
    #[serde(rename = "block")]
    pub(crate) push_back: Option<bool>,
}

impl Rule {
    /// The rule that applies when an invitation has filters and the broker has no rules.
    pub(super) fn of_invitation(bound: &Bound) -> Rule {
        Rule {
            name: INVITATION_RULE.into(),
            who: [WILDCARD.to_owned()].into(),
            publish: bound.publish.clone(),
            subscribe: grant_labelled_pages(&bound.subscribe),
            guarded_publish: None,
            without_arrays: None,
            guarded: None,
            admin: true,
            narrow: false,
            owns: Vec::new(),
            limits: ClientLimits::default(),
        }
        .with_guard()
    }

    /// The rule, restricted to the filters of an invitation.
    pub(super) fn within(&self, bound: &Bound) -> Result<Rule, LimitExceeded> {
        let publish = intersect(&self.publish, &bound.publish)?;
        let subscribe = intersect(&self.subscribe, &grant_labelled_pages(&bound.subscribe))?;
        Ok(Rule { publish, subscribe, ..self.clone() }.with_guard())
    }

    pub(super) fn without_events(&self) -> Rule {
        Rule { publish: Filter::never(), subscribe: Filter::never(), ..self.clone() }.with_guard()
    }

    pub(super) fn claims(&self, name: &str) -> bool {
        self.owns.iter().any(|pattern| pattern.matches(name))
    }

    fn with_guard(self) -> Rule {
        let without_arrays = guard_unseen(&guard_tables(&guard_arrays(&self.subscribe)));
        let guarded = guard_read(&self.subscribe);
        let [without_arrays, guarded] = [without_arrays, guarded].map(|it| (it != self.subscribe).then_some(it));
        let guarded_publish = Some(guard_publish(&self.publish)).filter(|it| *it != self.publish);
        Rule { guarded_publish, without_arrays, guarded, ..self }
    }
}

/// The text of an error. For a field that has been renamed, it has the present name in place of the list of all.
fn describe(error: &toml::de::Error) -> String {
    let text = error.to_string();
    match RENAMED.iter().find(|(old, _)| error.message().starts_with(&format!("unknown field `{old}`"))) {
        Some((old, new)) => text.replace(error.message(), &format!("`{old}` is now called `{new}`")),
        None => text,
    }
}

/// Returns what both permissions allow. A plain AND would let the table that one of them names pass the other.
fn intersect(one: &Filter, other: &Filter) -> Result<Filter, LimitExceeded> {
    let limits = Limits::default();
    if [one, other].contains(&&Filter::always()) {
        return one.and(other, &limits);
    }
    let part = |of_tables: bool| {
        let [one, other] = [one, other].map(|permission| {
            Filter::any_of(permission.conjunctions().iter().filter(|it| names_table(it) == of_tables).cloned(), &limits)
        });
        one?.and(&other?, &limits)
    };
    part(false)?.or(&part(true)?, &limits)
}

/// The identity on whose behalf a client acts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// The program that embeds the node. No rule applies to it.
    Own,
    /// The hub's own client for the states of sites and their orders. No other may publish those.
    Fleet,
    /// A remote peer's id, and its team if it has one.
    Peer(String, Option<String>),
    /// A user of the gateway, or `None` for an anonymous one.
    User(Option<String>),
}

impl Principal {
    /// The peer id, or an empty string for an in-process client.
    pub(crate) fn peer_id(&self) -> &str {
        if let Principal::Peer(peer_id, _) = self { peer_id } else { "" }
    }

    fn names(&self) -> Vec<String> {
        match self {
            Principal::Own | Principal::Fleet => Vec::new(),
            Principal::Peer(peer_id, team) => {
                [peer_id.clone()].into_iter().chain(team.iter().map(|team| format!("{TEAM_PREFIX}{team}"))).collect()
            }
            Principal::User(user) => {
                vec![user.as_ref().map_or(GATEWAY.to_owned(), |user| format!("{USER_PREFIX}{user}"))]
            }
        }
    }
}

impl AccessRules {
    /// Parses a TOML text that contains only `[[access.rule]]` tables.
    ///
    /// # Errors
    /// [`NodeError::Config`] with the location of the error and a hint.
    pub fn from_toml(text: &str) -> Result<AccessRules, NodeError> {
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct File {
            access: Table,
        }
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct Table {
            rule: Vec<Rule>,
        }
        let file: File = toml::from_str(text).map_err(|error| NodeError::Config(describe(&error)))?;
        let rules: Vec<_> = file.access.rule.into_iter().map(Rule::with_guard).map(Arc::new).collect();
        check(&rules).map_err(NodeError::Config)?;
        Ok(AccessRules { rules: rules.into() })
    }

    /// Restricts all clients to the filters of the broker's own invitation.
    pub(crate) fn within(&self, bound: &Bound) -> Result<AccessRules, String> {
        let narrowed = |rule: &Arc<Rule>| {
            let failed = |error| format!("the access rule '{}', combined with the invitation: {error}", rule.name);
            rule.within(bound).map(Arc::new).map_err(failed)
        };
        let rules = match self.rules.is_empty() {
            true => [Arc::new(Rule::of_invitation(bound))].into(),
            false => self.rules.iter().map(narrowed).collect::<Result<_, String>>()?,
        };
        Ok(AccessRules { rules })
    }

    /// Checks that a broker with this invitation can enforce the rules, as it does when it starts or reloads.
    ///
    /// # Errors
    /// [`NodeError::Config`] if a rule and the invitation's filters together exceed the limits of a filter.
    pub fn check_with_invitation(&self, invitation: &crate::Invitation) -> Result<(), NodeError> {
        match invitation.filters() {
            Some(bound) => self.within(&bound).map(drop).map_err(NodeError::Config),
            None => Ok(()),
        }
    }

    /// The number of rules.
    pub fn count(&self) -> usize {
        self.rules.len()
    }

    /// The permissions of a client with these names: its peer id, `team:NAME` or `user:NAME`.
    pub fn permit(&self, names: &[String]) -> Permit {
        let is_user = names.iter().any(|name| name.starts_with(USER_PREFIX));
        let issuer = names.iter().find_map(|name| Some(name.strip_prefix(USER_PREFIX)?.split_once(':')?.0));
        let is_issuer = |who: &str| issuer.is_some() && who.strip_prefix(ISSUER_PREFIX) == issuer;
        let is_meant =
            |who: &String| who == WILDCARD || who == GATEWAY && is_user || names.contains(who) || is_issuer(who);
        let is_named = |rule: &&Arc<Rule>| rule.who.iter().any(is_meant);
        Permit {
            is_unrestricted: self.rules.is_empty(),
            client: names.first().filter(|name| *name != GATEWAY).map_or("anonymous clients", String::as_str).into(),
            rule: self.rules.iter().find(is_named).cloned(),
            rules: self.clone(),
            sessions: None,
            is_bounded: false,
        }
    }

    pub(crate) fn permit_for(&self, principal: &Principal) -> Permit {
        let mut permit = self.permit(&principal.names());
        match principal {
            Principal::Own | Principal::Fleet => permit.is_unrestricted = true,
            Principal::User(user) => permit.sessions = Some(SessionName::prefix_of(user.as_deref()).into()),
            Principal::Peer(..) => {}
        }
        permit
    }

    /// The first rule that claims a name.
    pub(super) fn owner(&self, name: &str) -> Option<&str> {
        self.rules.iter().find(|rule| rule.claims(name)).map(|rule| &*rule.name)
    }
}

/// Checks the rules as a whole.
fn check(rules: &[Arc<Rule>]) -> Result<(), String> {
    let mut names = BTreeSet::new();
    let mut last = None;
    for rule in rules {
        let name = &rule.name;
        if let Some(last) = last {
            return Err(format!(
                "the access rule '{name}' never applies, because the earlier rule '{last}' matches all clients"
            ));
        }
        if name.trim().is_empty() || name.contains(char::is_control) {
            return Err(format!("{name:?} is not a valid rule name: it is blank or has control characters"));
        }
        if !names.insert(name) {
            return Err(format!("two access rules have the name '{name}'"));
        }
        if rule.who.is_empty() {
            return Err(format!("the access rule '{name}' lists no clients: write who = [\"*\"] for all clients"));
        }
        if rule.publish.has_nested() || rule.subscribe.has_nested() {
            return Err(format!("the access rule '{name}' has too many exceptions or alternatives under AND"));
        }
        if rule.limits.events_per_second == Some(0) {
            return Err(format!("the access rule '{name}' has events_per_second = 0: leave out `publish` instead"));
        }
        last = rule.who.iter().any(|who| who == WILDCARD).then_some(name);
    }
    Ok(())
}

/// Deserializes a permission to subscribe, and adds the pages of the rows that its text grants.
fn with_labelled_pages<'de, D: Deserializer<'de>>(from: D) -> Result<Filter, D::Error> {
    let text = String::deserialize(from)?;
    let permission = Filter::parse(&text).map_err(D::Error::custom)?;
    let rows = Bindings::new().alternatives_with(ROWS, &text);
    let complete = rows.and_then(|rows| permission.or(&grant_labelled_pages(&rows), &Limits::default()).ok());
    Ok(complete.unwrap_or_else(|| grant_labelled_pages(&permission)))
}

/// Deserializes client names one by one, so that an error points at the wrong name.
fn names<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[String]>, D::Error> {
    struct Name(String);
    impl<'de> Deserialize<'de> for Name {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Name, D::Error> {
            parse_who(&String::deserialize(from)?).map(Name).map_err(D::Error::custom)
        }
    }
    Ok(Vec::<Name>::deserialize(from)?.into_iter().map(|name| name.0).collect())
}

/// Parses an entry of a rule's `who` list: `*`, `gateway`, `team:NAME`, `user:NAME`, `issuer:NAME` or a peer id.
///
/// # Errors
/// The text has none of these forms.
pub fn parse_who(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_name = |prefix| text.strip_prefix(prefix).is_some_and(|name: &str| !name.trim().is_empty());
    if text == WILDCARD || text == GATEWAY || [TEAM_PREFIX, USER_PREFIX, ISSUER_PREFIX].into_iter().any(is_name) {
        return Ok(text.to_owned());
    }
    parse_peer_id(text)
        .map(|peer| peer.to_string())
        .map_err(|error| format!("{error}; or write \"*\", \"team:NAME\" or \"user:NAME\""))
}
