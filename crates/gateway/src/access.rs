//! Authentication and authorisation of the gateway's users.

use crate::auth_files::acl::{self, AclFile, ClientRules, Permission, TopicRights};
use crate::config::User;
use crate::jwt::{EXPIRED, Grant, Issuers, Rejection};
use crate::problem::Problem;
use crate::tls::ClientCertificate;
use crate::token::{self, TokenHash, TokenId};
use axum::extract::{FromRequestParts, Query, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use enroute_client_core::{Client, ClientError, Notice};
use enroute_filter::{Event, Filter, Limits, ValueRef};
use enroute_types::attribute::ROWS;
use enroute_types::rights::{granted_rows, guard_publish, guard_read, guard_unseen, may_publish};
use enroute_types::{
    ASK_ATTRIBUTE, READER_ATTRIBUTE, TABLE_ATTRIBUTE, ask_filter, guard_arrays, guard_dead_letters, guard_tables,
    page_filter,
};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The only `$SYS` topics to which clients may publish. Mosquitto's bridges report their state there.
const BRIDGE_STATE: &str = "$SYS/broker/connection/+/state";
/// An ACL file that lets a user read this topic lets it monitor all clients.
const CLIENT_STATISTICS: &str = "$SYS/broker/clients/connected";

const NO_TOKEN_HINT: &str = "send the header Authorization: Bearer TOKEN";
const NEW_TOKEN_HINT: &str = "get a valid token from its issuer, or from the gateway's operator";

/// The party on whose behalf the gateway connects to the broker. It selects the access rule.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Behalf {
    /// The gateway itself, to which no rule applies.
    Gateway,
    /// The user of this name.
    User(String),
    /// A client without a token.
    Anybody,
}

/// Waits until the broker's access rules end a subscription, and returns the refusal.
pub(crate) async fn ended_by_rules(client: Option<Client>) -> ClientError {
    while let Some(notice) = async { client.as_ref()?.next_notice().await }.await {
        if let Notice::Resubscribed { result: Err(error @ ClientError::Refused(_)), .. } = notice {
            return error;
        }
    }
    std::future::pending().await
}

/// The configured users, by token hash, and the issuers of further tokens.
#[derive(Debug)]
pub(crate) struct Access {
    users: HashMap<TokenHash, Caller>,
    pub(crate) issuers: Issuers,
    /// Set if requests without a token are served.
    anonymous: Option<Caller>,
    /// The revoked tokens, including those that no user has any more. Stored wills outlast their users' entries.
    revoked_tokens: Arc<Mutex<HashSet<TokenId>>>,
}

/// The authenticated sender of a request, with its permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    /// `None` for an anonymous caller.
    name: Option<Arc<str>>,
    /// The entry of a user with a token.
    user: Option<Arc<User>>,
    /// The user's `subscribe` filter without objects and hidden values that would count as absent. Most subscriptions
    /// are not narrowed this far, because the names of stored MQTT queues depend on their filters.
    readable: Option<Arc<Filter>>,
    /// The alternatives of that filter that grant rows of named tables, with the same guards.
    row_grants: Option<Arc<Filter>>,
    /// The rules of the ACL file. An MQTT connection always has them, because a reload can add such a file.
    topics: Option<Arc<TopicRights>>,
    address: Option<IpAddr>,
    /// Whether this is an anonymous HTTP client of a gateway that has users.
    is_guest: bool,
    /// Set for a user with a JWT.
    grant: Option<Arc<Grant>>,
    /// Cancelled when a reload changes or removes the entry that admitted this caller, or when its JWT expires.
    revoked: CancellationToken,
    /// Set for a configured token, and cancelled when that is revoked. It outlasts changes of the token's entry.
    token_revoked: Option<CancellationToken>,
}

/// The other end of a connection. It is attached to each HTTP request as an extension.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// The index of the listener in the policy.
    pub(crate) listener: usize,
    /// The URL scheme with which an MQTT client has connected.
    pub(crate) scheme: &'static str,
    pub(crate) certificate: Option<Arc<ClientCertificate>>,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

impl Access {
    pub(crate) fn new(users: &[User], issuers: Issuers, acl: Option<&AclFile>, is_open: bool) -> Access {
        let caller = |user: &User| Caller {
            token_revoked: Some(CancellationToken::new()),
            ..Caller::of_user(user.clone(), acl)
        };
        let users = users.iter().map(|user| (user.token, caller(user))).collect();
        let anonymous = is_open.then(|| Caller { topics: topic_rights(acl, None), ..Caller::default() });
        Access { users, issuers, anonymous, revoked_tokens: Arc::default() }
    }

    /// Takes over the callers of the previous configuration whose entries are unchanged, and revokes all others.
    pub(crate) fn carry_over(&mut self, previous: &Access) {
        for (token, old) in &previous.users {
            old.carry_over(self.users.get_mut(token));
        }
        self.issuers.carry_over(&previous.issuers);
        self.revoked_tokens = Arc::clone(&previous.revoked_tokens);
        if let Some(old) = &previous.anonymous {
            old.carry_over(self.anonymous.as_mut());
        }
    }

    /// Refuses these tokens, and ends their streams and MQTT connections.
    pub(crate) fn revoke_tokens(&self, tokens: &[TokenHash]) {
        self.revoked_tokens.lock().extend(tokens.iter().map(TokenHash::id));
        for caller in tokens.iter().filter_map(|token| self.users.get(token)) {
            if let Some(token_revoked) = &caller.token_revoked {
                token_revoked.cancel();
            }
            caller.revoked.cancel();
        }
    }

    pub(crate) fn is_revoked(&self, token: TokenId) -> bool {
        self.revoked_tokens.lock().contains(&token)
    }

    pub(crate) fn has_users(&self) -> bool {
        !self.users.is_empty() || !self.issuers.is_empty()
    }

    /// Returns the entries of the user with this name.
    pub(crate) fn named(&self, name: &str) -> impl Iterator<Item = &Caller> {
        self.users.values().filter(move |caller| caller.name() == Some(name))
    }

    /// Returns whether a caller's entry still exists, unchanged.
    pub(crate) fn has_user(&self, caller: &Caller) -> bool {
        if let Some(grant) = &caller.grant {
            return !grant.revoked.is_cancelled();
        }
        caller.user.as_ref().and_then(|user| self.users.get(&user.token)).is_some_and(|now| now.user == caller.user)
    }

    /// Returns the user who has this token.
    pub(crate) fn user(&self, token: &str) -> Result<Caller, Rejection> {
        if let Some(caller) = self.users.get(&TokenHash::of(token)) {
            if caller.is_token_revoked() {
                return Err(Rejection::unknown_token(TOKEN_REVOKED));
            }
            return Ok(caller.clone());
        }
        let (user, grant) = self.issuers.verify(token)?;
        Ok(Caller::of_user(user, self.issuers.acl.as_deref()).with_grant(grant))
    }

    /// Returns whether clients without a token are served.
    pub(crate) fn is_open(&self) -> bool {
        self.anonymous.is_some()
    }

    /// Authenticates a request by its token, or as anonymous if that is allowed.
    pub(crate) fn caller(&self, request: &Request) -> Result<Caller, Problem> {
        // A browser's EventSource cannot set headers.
        let in_query = || {
            let Query(parameters) = Query::<Vec<(String, String)>>::try_from_uri(request.uri()).ok()?;
            parameters.into_iter().rfind(|(name, _)| name == "token").map(|(_, token)| token)
        };
        let token = token::in_headers(request.headers()).or_else(in_query);
        let caller = self.of_token(token.as_deref())?;
        let is_guest = self.has_users() && !caller.is_known();
        Ok(Caller { address: Caller::from(request).address, is_guest, ..caller })
    }

    fn of_token(&self, token: Option<&str>) -> Result<Caller, Problem> {
        let ignores_tokens = !self.has_users() && self.is_open();
        match token.filter(|_| !ignores_tokens) {
            Some(token) => self.user(token).map_err(|rejection| {
                self.issuers.refusals.record(&rejection);
                unauthorised(rejection.detail, rejection.hint.as_deref().unwrap_or(NEW_TOKEN_HINT))
                    .with("reason", rejection.reason.name())
            }),
            None => self.anonymous.clone().ok_or_else(|| unauthorised("this gateway requires a token", NO_TOKEN_HINT)),
        }
    }
}

fn topic_rights(acl: Option<&AclFile>, user: Option<&str>) -> Option<Arc<TopicRights>> {
    acl.map(|acl| Arc::new(TopicRights::new(Some(acl.rules(user, None)))))
}

fn unauthorised(detail: &str, hint: &str) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, "token", detail).hint(hint)
}

fn forbidden(detail: &str) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "not_allowed", detail)
}

fn topic(event: &Event) -> Option<&str> {
    event.get("topic").and_then(ValueRef::as_str)
}

/// The reason for refusing a consumer whose filter [cannot be narrowed](Caller::narrow_to_readable).
pub(crate) const RIGHT_TOO_LARGE: &str = "this user's subscribe filter tests for absence, and is too large to be added \
                                          to the filter of a group or a durable subscription; shorten one of the filters";

/// The reason that a caller is given when a reload revokes it.
const REVOKED: &str = "the gateway's configuration was reloaded, and this user or its rights were changed or removed";
const TOKEN_REVOKED: &str = "the network has revoked the holder of this token";

impl Caller {
    /// Returns an unauthenticated caller with the request's address.
    pub(crate) fn from(request: &Request) -> Caller {
        Caller { address: request.extensions().get().map(|peer: &Peer| peer.address.ip()), ..Caller::default() }
    }

    /// Returns a user whom no filters restrict.
    pub(crate) fn named(name: Arc<str>) -> Caller {
        Caller { name: Some(name), ..Caller::default() }
    }

    /// Returns a user with the rights of an entry.
    pub(crate) fn of_user(mut user: User, acl: Option<&AclFile>) -> Caller {
        let row_grants = user.row_grants().map(|grants| Arc::new(guard_read(grants)));
        user.publish = user.publish.map(|right| guard_publish(&right));
        user.subscribe = user.subscribe.map(|right| guard_dead_letters(&guard_tables(&guard_arrays(&right))));
        let readable = user.subscribe.as_ref().map(|right| Arc::new(guard_unseen(right)));
        let (topics, named) = (topic_rights(acl, Some(&user.name)), Caller::named(user.name.as_str().into()));
        Caller { user: Some(Arc::new(user)), readable, row_grants, topics, ..named }
    }

    pub(crate) fn with_grant(self, grant: Grant) -> Caller {
        Caller { revoked: grant.revoked.clone(), grant: Some(Arc::new(grant)), ..self }
    }

    /// Returns this caller for one MQTT connection, which has its own rules and can be revoked separately.
    pub(crate) fn for_connection(self, address: IpAddr, rules: Option<ClientRules>) -> Caller {
        let topics = Some(Arc::new(TopicRights::new(rules)));
        let parent = self.grant().map(|grant| &grant.revoked).or(self.token_revoked.as_ref());
        let revoked = parent.map(CancellationToken::child_token).unwrap_or_default();
        Caller { address: Some(address), topics, revoked, ..self }
    }

    /// Applies the rules of a reloaded ACL file. Returns `false` if the client must connect again.
    pub(crate) fn replace_rules(&self, rules: Option<ClientRules>) -> bool {
        self.topics.as_ref().is_some_and(|topics| topics.replace(rules))
    }

    fn carry_over(&self, next: Option<&mut Caller>) {
        let rules = |caller: &Caller| caller.topics.as_ref().and_then(|topics| topics.rules());
        match next {
            Some(next) if next.user == self.user && rules(next) == rules(self) => *next = self.clone(),
            Some(next) => {
                next.token_revoked.clone_from(&self.token_revoked);
                self.revoked.cancel();
            }
            None => self.revoked.cancel(),
        }
    }

    /// Cancelled when this caller's connections must end.
    pub(crate) fn revoked(&self) -> &CancellationToken {
        &self.revoked
    }

    /// Returns the reason that a revoked caller is given.
    pub(crate) fn revocation(&self) -> &'static str {
        match self.grant() {
            Some(grant) if grant.has_expired() => EXPIRED,
            Some(_) => "the token's key was removed, or the gateway's configuration was reloaded with other rights",
            None if self.is_token_revoked() => TOKEN_REVOKED,
            None => REVOKED,
        }
    }

    /// Identifies the configured token with which this caller was admitted.
    pub(crate) fn token_id(&self) -> Option<TokenId> {
        self.user.as_ref().filter(|_| self.grant.is_none()).map(|user| user.token.id())
    }

    fn is_token_revoked(&self) -> bool {
        self.token_revoked.as_ref().is_some_and(CancellationToken::is_cancelled)
    }

    fn has_expired(&self) -> bool {
        self.grant().is_some_and(Grant::has_expired)
    }

    pub(crate) fn grant(&self) -> Option<&Grant> {
        self.grant.as_deref()
    }

    /// Returns whether two callers with JWTs differ only in their tokens.
    pub(crate) fn has_same_rights(&self, other: &Caller) -> bool {
        let [own, others] = [self, other].map(|caller| {
            let (user, grant) = caller.user.as_ref().zip(caller.grant())?;
            Some((&user.name, &user.publish, &user.subscribe, &caller.row_grants, &grant.issuer))
        });
        own.is_some() && own == others
    }

    pub(crate) fn is_known(&self) -> bool {
        self.name.is_some()
    }

    /// Returns the user's name, or `None` for an anonymous caller.
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.address
    }

    pub(crate) fn behalf(&self) -> Behalf {
        self.name().map_or(Behalf::Anybody, |name| Behalf::User(name.to_owned()))
    }

    /// Checks that the caller may use durable subscriptions and persistent sessions.
    pub(crate) fn authorize_queues(&self) -> Result<(), Problem> {
        if self.grant().is_some_and(|grant| grant.issuer.max_queues == 0) {
            return Err(
                forbidden("this user may not use durable subscriptions").hint("set max_queues for the token's issuer")
            );
        }
        Ok(())
    }

    /// Checks that the name of a durable subscription is one of those that the caller's issuer allows it.
    pub(crate) fn authorize_queue_name(&self, name: &str) -> Result<(), Problem> {
        self.authorize_queues()?;
        let (Some(user), Some(grant)) = (self.name(), self.grant()) else { return Ok(()) };
        let (number, last) = (name.rsplit(':').next().and_then(|it| it.parse::<u16>().ok()), grant.issuer.max_queues);
        if number.is_some_and(|number| (1..=last).contains(&number) && name == format!("{user}:{number}")) {
            return Ok(());
        }
        let detail = match last {
            1 => format!("this user's only durable subscription is named '{user}:1'"),
            _ => format!("this user's durable subscriptions are named '{user}:1' to '{user}:{last}'"),
        };
        Err(Problem::new(StatusCode::FORBIDDEN, "not_owner", detail)
            .hint("use such a name; max_queues of the token's issuer sets their number"))
    }

    /// Returns whether the caller may have a persistent MQTT session.
    pub(crate) fn may_store_session(&self, client_id: &str) -> bool {
        let (Some(user), Some(grant)) = (self.name(), self.grant()) else { return true };
        // A listener can replace the client id with the user's name.
        let is_own = client_id == user || client_id == grant.subject;
        is_own && self.authorize_queues().is_ok()
    }

    /// Checks that the caller may join groups. An end user could take events from the backend's members.
    pub(crate) fn authorize_groups(&self) -> Result<(), Problem> {
        self.grant().map_or(Ok(()), |_| Err(forbidden("a user with a JWT may not join groups")))
    }

    /// Returns whether the caller may read all reports of the broker, and do nothing else.
    pub(crate) fn is_monitor(&self) -> bool {
        self.user.as_ref().is_some_and(|user| user.monitor)
    }

    /// Checks that the caller may read the status, the metrics and traces.
    pub(crate) fn authorize_monitoring(&self) -> Result<(), Problem> {
        if self.grant().is_some_and(|grant| !grant.issuer.monitor) {
            return Err(
                forbidden("this user may not monitor the broker").hint("set monitor = true for the token's issuer")
            );
        }
        Ok(())
    }

    /// Checks that the caller's `publish` filter allows any event.
    pub(crate) fn authorize_publisher(&self) -> Result<(), Problem> {
        if self
            .user
            .as_ref()
            .and_then(|user| user.publish.as_ref())
            .is_some_and(|right| right.conjunctions().is_empty())
        {
            return Err(forbidden("this user may not publish"));
        }
        Ok(())
    }

    /// Checks that the caller may publish this event.
    pub(crate) fn authorize_publish(&self, event: &Event) -> Result<(), Problem> {
        if self.revoked.is_cancelled() {
            return Err(unauthorised(self.revocation(), NEW_TOKEN_HINT));
        }
        self.check_publish_rights(event)
    }

    /// As [`Caller::authorize_publish`], but a will outlives the token with which it was registered.
    pub(crate) fn authorize_will(&self, event: &Event) -> Result<(), Problem> {
        if self.has_expired() { self.check_publish_rights(event) } else { self.authorize_publish(event) }
    }

    fn check_publish_rights(&self, event: &Event) -> Result<(), Problem> {
        let topic = topic(event);
        if topic.is_some_and(|topic| acl::matches("$SYS/#", topic) && !acl::matches(BRIDGE_STATE, topic)) {
            return Err(forbidden("only the broker publishes to $SYS topics"));
        }
        if self.topics.as_ref().is_some_and(|topics| !topics.allows(Permission::Write, || topic)) {
            return Err(forbidden("the ACL file does not let this client publish to this topic"));
        }
        let right = self.user.as_ref().and_then(|user| user.publish.as_ref());
        let Some(right) = right.filter(|right| !may_publish(right, event)) else { return Ok(()) };
        let mut detail = format!("this user may publish only events that match: {right}");
        if right.matches(event) {
            detail.push_str(
                "; the payload has another value for a field that this filter tests, or one that it cannot read",
            );
        }
        Err(forbidden(&detail))
    }

    /// Returns whether the caller may read this event. Every delivery needs this check: stored events were selected
    /// under earlier permissions, and filters do not reflect the `deny` lines of an ACL file.
    pub(crate) fn may_read(&self, event: &Event) -> bool {
        self.is_within_filter(event)
            && self.topics.as_ref().is_none_or(|topics| topics.allows(Permission::Read, || topic(event)))
    }

    /// Returns whether the user's `subscribe` filter allows this event.
    pub(crate) fn is_within_filter(&self, event: &Event) -> bool {
        self.readable.as_ref().is_none_or(|right| right.matches(event))
    }

    /// Narrows a filter to the events that the caller may receive.
    pub(crate) fn authorize_filter(&self, filter: Filter) -> Result<Filter, Problem> {
        self.narrow_to_user(filter).map(|filter| self.narrow_to_topics(filter))
    }

    /// As [`Caller::authorize_filter`], but refuses a filter of which the user's own filter leaves nothing. An ACL file
    /// never refuses a subscription, as in Mosquitto, so the result may match nothing.
    pub(crate) fn authorize_subscription(&self, requested: Filter) -> Result<Filter, Problem> {
        let allowed = self.narrow_to_user(requested.clone())?;
        if allowed == Filter::never() && requested != allowed {
            return Err(forbidden("this user may not read any event that matches"));
        }
        Ok(self.narrow_to_topics(allowed))
    }

    /// As [`Caller::authorize_subscription`], for a group or a durable subscription. An event that the gateway withheld
    /// from one of their consumers would reach no other, so the caller must be able to read all that match.
    pub(crate) fn authorize_exclusive(&self, requested: Filter) -> Result<Filter, Problem> {
        self.narrow_to_readable(self.authorize_without_denials(requested)?).ok_or_else(|| forbidden(RIGHT_TOO_LARGE))
    }

    /// Removes the events from an authorised filter that [`Caller::may_read`] would withhold for the user's filter.
    /// Returns `None` if the result would exceed a limit.
    pub(crate) fn narrow_to_readable(&self, filter: Filter) -> Option<Filter> {
        let Some(readable) = self.readable.as_deref().filter(|readable| Some(*readable) != self.read_filter()) else {
            return Some(filter);
        };
        let narrowed = readable.and(&filter, &Limits::default()).ok();
        // The home of a durable subscription reads the filter as text.
        let fits = |filter: &Filter| Filter::parse(&format!("{filter:#}")).is_ok();
        narrowed.filter(fits)
    }

    fn authorize_without_denials(&self, requested: Filter) -> Result<Filter, Problem> {
        let allowed = self.authorize_subscription(requested.clone())?;
        if allowed == Filter::never() && requested != allowed {
            return Err(forbidden("the ACL file does not let this client read any event that matches"));
        }
        match self.denials(&allowed).first() {
            Some(topic) => Err(forbidden(&format!("the filter matches {topic}, which the ACL file denies"))
                .hint("exclude that topic in the filter")),
            None => Ok(allowed),
        }
    }

    /// Checks that the caller may query a named table, and returns the rows that it may read.
    pub(crate) fn authorize_table(&self, name: &str) -> Result<Filter, Problem> {
        if self.topics.as_ref().is_some_and(|topics| topics.rules().is_some()) {
            return Err(forbidden("an ACL file grants only topics, and so no named table")
                .hint("query a private table, as in ?topic=sensors/%23&key=topic"));
        }
        let ask = Event::builder().attribute(ASK_ATTRIBUTE, name).build()?;
        let page = Event::builder().attribute(TABLE_ATTRIBUTE, name).attribute(READER_ATTRIBUTE, 0).build()?;
        if self.may_read(&page) && self.authorize_publish(&ask).is_ok() {
            return Ok(Filter::always());
        }
        let grants = self.row_grants.as_ref().or(self.readable.as_ref());
        if let Some(rows) = grants.and_then(|right| granted_rows(right, name)) {
            return Ok(guard_dead_letters(&rows));
        }
        let (pages, asks) = (page_filter(name), ask_filter(name));
        let rows = pages.to_string().replacen(TABLE_ATTRIBUTE, ROWS, 1);
        Err(forbidden(&format!("this user may not query the table {name:?}")).hint(format!(
            "to grant some rows, add `OR ({rows} AND CONDITION)` to the user's subscribe filter; to grant every row, \
             allow {pages} there, and {asks} in its publish filter"
        )))
    }

    /// Returns whether the gateway gives the caller fewer rights than a user without filters and without an ACL file.
    pub(crate) fn is_restricted(&self) -> bool {
        self.is_guest || self.is_restricted_reader() || self.user.as_ref().is_some_and(|user| user.publish.is_some())
    }

    /// Returns whether reports may show the caller the names and filters of other clients.
    pub(crate) fn may_see_others(&self) -> bool {
        if self.is_monitor() {
            return true;
        }
        let statistics = || self.is_known().then_some(CLIENT_STATISTICS);
        self.read_filter().is_none()
            && self.topics.as_ref().is_none_or(|topics| topics.allows(Permission::Read, statistics))
    }

    /// Returns whether the name of a durable subscription has the form `USER:NAME` for this caller.
    pub(crate) fn owns_durable(&self, name: &str) -> bool {
        // A user's name may contain a colon, so only the last one is unambiguous.
        name.rsplit_once(':').is_some_and(|(owner, _)| owner == self.name().unwrap_or_default())
    }

    /// Returns whether the user's filter or an ACL file limits what the caller may read.
    pub(crate) fn is_restricted_reader(&self) -> bool {
        self.read_filter().is_some() || self.topics.as_ref().is_some_and(|topics| topics.rules().is_some())
    }

    /// Returns whether the caller can be shown to have the right to read every event that a filter matches.
    pub(crate) fn may_read_all(&self, filter: &Filter) -> bool {
        let Ok(allowed) = self.authorize_without_denials(filter.clone()) else { return false };
        filter.conjunctions().iter().all(|part| allowed.conjunctions().iter().any(|wide| wide.covers(part)))
    }

    /// Returns the topic filters that the ACL file denies, although an authorised filter may match their events.
    pub(crate) fn denials(&self, filter: &Filter) -> Vec<String> {
        self.topics.as_ref().map(|topics| topics.denials(filter)).unwrap_or_default()
    }

    fn read_filter(&self) -> Option<&Filter> {
        self.user.as_ref()?.subscribe.as_ref()
    }

    fn narrow_to_user(&self, filter: Filter) -> Result<Filter, Problem> {
        match self.read_filter() {
            Some(right) => right.and(&filter, &Limits::default()).map_err(Problem::from),
            None => Ok(filter),
        }
    }

    fn narrow_to_topics(&self, filter: Filter) -> Filter {
        match &self.topics {
            Some(topics) => topics.narrow(filter),
            None => filter,
        }
    }
}

/// Prints the name and address, for the broker's status.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let space = if self.name.is_some() && self.address.is_some() { " " } else { "" };
        let address = self.address.map(|address| address.to_string());
        write!(f, "{}{space}{}", self.name().unwrap_or_default(), address.unwrap_or_default())
    }
}

/// Extracts the caller that the guard has authenticated.
impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Caller, Infallible> {
        Ok(parts.extensions.get::<Caller>().cloned().unwrap_or_default())
    }
}
