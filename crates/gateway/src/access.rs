//! Authentication and authorisation of the gateway's users.

use crate::config::{GatewayConfig, User};
use crate::http::Parameters;
use crate::problem::Problem;
use crate::rights::may_publish;
use crate::token::{self, TokenHash};
use axum::extract::{FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use enroute_filter::{Event, Filter, Limits};
use enroute_protocol::{guard_arrays, guard_dead_letters};
use enroute_session::{Client, ClientError, Notice};
use std::collections::HashMap;
use std::convert::Infallible;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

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

/// The configured users, by token hash.
#[derive(Debug)]
pub(crate) struct Access {
    users: HashMap<TokenHash, Caller>,
    /// Set if requests without a token are served.
    anonymous: Option<Caller>,
    /// Whether the configuration has `anonymous = true`.
    is_explicitly_open: bool,
}

/// The authenticated sender of a request, with its permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    user: Option<Arc<User>>,
    address: Option<IpAddr>,
    /// Cancelled when a reload changes or removes the entry that admitted this caller.
    revoked: CancellationToken,
}

/// The client's address, attached to each request as an extension.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(pub(crate) IpAddr);

impl Access {
    pub(crate) fn of(config: &GatewayConfig) -> Access {
        let caller = |user: &User| {
            let mut user = user.clone();
            user.publish = user.publish.as_ref().map(guard_arrays);
            user.subscribe = user.subscribe.map(|right| guard_dead_letters(&guard_arrays(&right)));
            Caller { user: Some(Arc::new(user)), ..Caller::default() }
        };
        let users = config.users.iter().map(|user| (user.token, caller(user))).collect();
        let anonymous = (config.anonymous || config.users.is_empty()).then(Caller::default);
        Access { users, anonymous, is_explicitly_open: config.anonymous }
    }

    /// Returns the access after a reload. Callers whose entries are unchanged stay connected, and all others are
    /// revoked.
    pub(crate) fn reloaded(&self, config: &GatewayConfig) -> Access {
        let mut next = Access::of(config);
        // Removing the last user, or `anonymous = true`, must close the gateway and not let everybody in.
        if !config.anonymous && (self.is_explicitly_open || self.anonymous.is_none() || !self.users.is_empty()) {
            next.anonymous = None;
        }
        for (token, old) in &self.users {
            old.carry_over(next.users.get_mut(token));
        }
        if let Some(old) = &self.anonymous {
            old.carry_over(next.anonymous.as_mut());
        }
        next
    }

    /// Returns whether clients without a token are served.
    pub(crate) fn is_open(&self) -> bool {
        self.anonymous.is_some()
    }

    /// Authenticates a request by its token, or as anonymous if that is allowed.
    pub(crate) fn caller(&self, request: &Request) -> Result<Caller, Problem> {
        // A browser's EventSource cannot set headers.
        let in_query = || Parameters::of(request.uri()).ok()?.all("token").last().map(str::to_owned);
        let token = token::in_headers(request.headers()).or_else(in_query);
        Ok(Caller { address: Caller::from(request).address, ..self.of_token(token.as_deref())? })
    }

    /// Authenticates a token that was presented from this address.
    pub(crate) fn bearer(&self, token: Option<&str>, address: IpAddr) -> Result<Caller, Problem> {
        Ok(Caller { address: Some(address), ..self.of_token(token)? })
    }

    fn of_token(&self, token: Option<&str>) -> Result<Caller, Problem> {
        let ignores_tokens = self.users.is_empty() && self.is_open();
        match token.filter(|_| !ignores_tokens) {
            Some(token) => self.users.get(&TokenHash::of(token)).cloned().ok_or_else(|| unauthorised("invalid token")),
            None => self.anonymous.clone().ok_or_else(|| unauthorised("this gateway requires a token")),
        }
    }
}

fn unauthorised(detail: &str) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, "token", detail).hint("send the header Authorization: Bearer TOKEN")
}

/// The reason that a revoked caller is given.
pub(crate) const REVOKED: &str = "the gateway's configuration was reloaded, and this user was changed or removed";

impl Caller {
    /// Returns an unauthenticated caller with the request's address.
    pub(crate) fn from(request: &Request) -> Caller {
        Caller { address: request.extensions().get().map(|Peer(address)| *address), ..Caller::default() }
    }

    fn carry_over(&self, next: Option<&mut Caller>) {
        match next {
            Some(next) if next.user == self.user => *next = self.clone(),
            _ => self.revoked.cancel(),
        }
    }

    /// Cancelled when this caller's connections must end.
    pub(crate) fn revoked(&self) -> &CancellationToken {
        &self.revoked
    }

    pub(crate) fn is_known(&self) -> bool {
        self.user.is_some()
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// Returns the user's name, or `None` for an anonymous caller.
    pub(crate) fn name(&self) -> Option<&str> {
        self.user.as_ref().map(|user| user.name.as_str())
    }

    pub(crate) fn behalf(&self) -> Behalf {
        self.name().map_or(Behalf::Anybody, |name| Behalf::User(name.to_owned()))
    }

    /// Checks that the caller may publish this event.
    pub(crate) fn authorize_publish(&self, event: &Event) -> Result<(), Problem> {
        if self.revoked.is_cancelled() {
            return Err(unauthorised(REVOKED));
        }
        let right = self.user.as_ref().and_then(|user| user.publish.as_ref());
        let Some(right) = right.filter(|right| !may_publish(right, event)) else { return Ok(()) };
        let mut detail = format!("this user may publish only events that match: {right}");
        if right.matches(event) {
            detail.push_str("; an array that this filter tests is too large for an attribute, or its name is taken");
        }
        Err(Problem::new(StatusCode::FORBIDDEN, "not_allowed", detail))
    }

    /// Returns whether the caller may read this event. Stored events were selected under an earlier connection's
    /// permissions.
    pub(crate) fn may_read(&self, event: &Event) -> bool {
        self.user.as_ref().and_then(|user| user.subscribe.as_ref()).is_none_or(|right| right.matches(event))
    }

    /// Narrows a filter to the events that the caller may receive.
    pub(crate) fn authorize_filter(&self, filter: Filter) -> Result<Filter, Problem> {
        match self.user.as_ref().and_then(|user| user.subscribe.as_ref()) {
            Some(right) => right.and(&filter, &Limits::default()).map_err(Problem::from),
            None => Ok(filter),
        }
    }
}

/// Prints the name and address, for the broker's status.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Caller { user, address, .. } = self;
        let space = if user.is_some() && address.is_some() { " " } else { "" };
        let (name, address) = (user.as_ref().map_or("", |user| &user.name), address.map(|address| address.to_string()));
        write!(f, "{name}{space}{}", address.unwrap_or_default())
    }
}

/// Extracts the caller that the guard has authenticated.
impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Caller, Infallible> {
        Ok(parts.extensions.get::<Caller>().cloned().unwrap_or_default())
    }
}
