//! Authenticates MQTT clients. The first of these that applies names the user:
//!
//! 1. The client's certificate, if the listener takes user names from certificates.
//! 2. The user name, if the password file has it. The password must then match.
//! 3. A token or a JWT, sent as the password or the user name.
//! 4. Nothing, if the listener serves anonymous clients. Credentials that could be checked and are wrong never count as
//!    anonymous.

use crate::access::{Caller, Peer};
use crate::auth_files::acl::ClientRules;
use crate::auth_files::passwords::{PasswordHash, Verifier};
use crate::jwt::StoredClaims;
use crate::policy::{ListenerPolicy, Policy};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit for verifying a password, including the wait for a thread.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// The contents of a CONNECT packet that decide whether it is accepted.
pub(crate) struct Login<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) user: Option<&'a str>,
    pub(crate) password: Option<&'a [u8]>,
    /// The protocol level: 3 for MQTT 3.1, 4 for 3.1.1, or 5.
    pub(crate) version: u8,
    pub(crate) keep_alive: u16,
    pub(crate) is_persistent: bool,
}

/// A client that is no longer connected, as its session remembers it.
pub(crate) struct FormerClient<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) user: Option<&'a str>,
    /// The user name that an anonymous client has stated to a listener which trusts it.
    pub(crate) stated_user: Option<&'a str>,
    /// The configured port of its listener, unless that was the main one.
    pub(crate) port: Option<u16>,
    /// Set for a user with a JWT.
    pub(crate) claims: Option<&'a StoredClaims>,
}

/// The reason why a client is refused, with a description for the log and the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    BadCredentials(&'static str),
    NotAuthorized(&'static str),
    BadClientId(&'static str),
    Busy(&'static str),
    OverQuota(&'static str),
}

/// The proof with which a client was admitted. A reload checks that it still holds.
#[derive(Debug)]
pub(crate) enum Credential {
    Certificate(Arc<str>),
    Password(Arc<str>, Arc<PasswordHash>),
    Token(Caller),
    /// No proof. The name is the one that the client states, if the listener trusts it.
    Anonymous(Option<Arc<str>>),
}

impl Denied {
    pub(crate) fn detail(&self) -> &'static str {
        let (Denied::BadCredentials(detail)
        | Denied::NotAuthorized(detail)
        | Denied::BadClientId(detail)
        | Denied::Busy(detail)
        | Denied::OverQuota(detail)) = self;
        detail
    }
}

/// Checks a client's credentials.
pub(crate) async fn authenticate(
    policy: &Policy,
    verifier: &Verifier,
    peer: &Peer,
    login: &Login<'_>,
) -> Result<Credential, Denied> {
    // Mosquitto refuses with this code too, and does not reveal whether the user exists.
    const WRONG_PASSWORD: Denied = Denied::NotAuthorized("invalid user name or password");
    let listener = policy.listener(peer);
    if !listener.tls.accepts(peer.certificate.as_deref()) {
        return Err(Denied::NotAuthorized("the client certificate is no longer accepted"));
    }
    if let (Some(part), Some(certificate)) = (listener.settings.user_from_certificate, &peer.certificate) {
        let name = certificate.name(part).ok_or(Denied::BadCredentials("the client certificate names no user"))?;
        return Ok(Credential::Certificate(name.into()));
    }
    if let Some((user, hash)) = login.user.and_then(|user| Some((user, listener.passwords.as_ref()?.get(user)?))) {
        let password = login.password.ok_or(WRONG_PASSWORD)?;
        return match timeout(VERIFY_TIMEOUT, verifier.verify(hash, password)).await {
            Ok(true) => Ok(Credential::Password(user.into(), Arc::clone(hash))),
            Ok(false) => Err(WRONG_PASSWORD),
            Err(_) => Err(Denied::Busy("too many passwords are waiting to be verified")),
        };
    }
    let token = login.password.and_then(|password| std::str::from_utf8(password).ok()).or(login.user);
    let has_passwords = listener.passwords.is_some();
    let ignores_credentials = listener.settings.trust_user_names || !policy.access.has_users();
    match token.map(|token| policy.access.user(token)) {
        Some(Ok(caller)) if caller.is_monitor() => Err(Denied::NotAuthorized("a user for monitoring may not use MQTT")),
        Some(Ok(caller)) => Ok(Credential::Token(caller)),
        Some(Err(rejection)) if has_passwords || !ignores_credentials => {
            if policy.access.has_users() {
                policy.access.issuers.refusals.record(&rejection);
            }
            Err(if has_passwords { WRONG_PASSWORD } else { Denied::BadCredentials(rejection.detail) })
        }
        _ if listener.is_open() => {
            Ok(Credential::Anonymous(login.user.filter(|_| listener.settings.trust_user_names).map(Arc::from)))
        }
        None if has_passwords => Err(Denied::NotAuthorized("this listener requires a user name and password")),
        None if policy.access.has_users() => Err(Denied::BadCredentials("this gateway requires a token")),
        _ => Err(Denied::NotAuthorized("this listener does not serve anonymous clients")),
    }
}

impl FormerClient<'_> {
    /// Returns the callers as which this client could connect under the current policy. If it was connected to another
    /// broker, whose listener has no counterpart here, all listeners count.
    pub(crate) fn callers(&self, policy: &Policy) -> Vec<Caller> {
        let is_same = |index: &usize| policy.port_of(*index) == self.port;
        let mut indices: Vec<usize> = (0..policy.listeners.len()).filter(is_same).collect();
        if indices.is_empty() {
            indices.extend(0..policy.listeners.len());
        }
        let mut callers = Vec::new();
        for listener in indices.into_iter().map(|index| &policy.listeners[index]) {
            let rules = listener.acl.as_ref().map(|it| it.rules(self.user.or(self.stated_user), Some(self.client_id)));
            let with_rules = |caller: Caller| caller.for_connection(Ipv4Addr::UNSPECIFIED.into(), rules.clone());
            let Some(user) = self.user else {
                callers.extend(listener.is_open().then(Caller::default).map(with_rules));
                continue;
            };
            if let Some(claims) = self.claims {
                let user = policy.access.issuers.former_user(user, claims);
                callers.extend(user.map(|user| with_rules(Caller::of_user(user, None))));
                continue;
            }
            let has_password = listener.passwords.as_ref().is_some_and(|file| file.get(user).is_some());
            let is_known = has_password || listener.settings.user_from_certificate.is_some();
            let named = is_known.then(|| Caller::named(user.into()));
            callers.extend(policy.access.named(user).cloned().chain(named).map(with_rules));
        }
        callers
    }
}

impl Credential {
    /// Returns the user name that the ACL file and the status use.
    pub(crate) fn user(&self) -> Option<&str> {
        match self {
            Credential::Certificate(name) | Credential::Password(name, _) => Some(name),
            Credential::Token(caller) => caller.name(),
            Credential::Anonymous(name) => name.as_deref(),
        }
    }

    /// Returns the caller, without the rules of the ACL file.
    pub(crate) fn caller(&self) -> Caller {
        match self {
            Credential::Certificate(name) | Credential::Password(name, _) => Caller::named(Arc::clone(name)),
            Credential::Token(caller) => caller.clone(),
            Credential::Anonymous(_) => Caller::default(),
        }
    }

    pub(crate) fn rules(&self, listener: &ListenerPolicy, client_id: &str) -> Option<ClientRules> {
        listener.acl.as_ref().map(|acl| acl.rules(self.user(), Some(client_id)))
    }

    /// Returns whether a connected client would still be admitted as the same user after a reload.
    pub(crate) fn holds(&self, policy: &Policy, peer: &Peer) -> bool {
        let listener = policy.listener(peer);
        let (settings, certificate) = (&listener.settings, peer.certificate.as_deref());
        let certified = settings.user_from_certificate.zip(certificate).map(|(part, it)| it.name(part));
        let is_same_user = match (self, certified) {
            (Credential::Certificate(name), Some(Some(certified))) => **name == certified,
            (Credential::Certificate(_), _) | (_, Some(_)) => false,
            (Credential::Password(name, hash), None) => {
                listener.passwords.as_ref().is_some_and(|file| file.get(name) == Some(hash))
            }
            (Credential::Token(caller), None) => policy.access.has_user(caller),
            (Credential::Anonymous(name), None) => {
                listener.is_open() && (name.is_none() || settings.trust_user_names && listener.passwords.is_none())
            }
        };
        is_same_user && listener.tls.accepts(certificate)
    }
}
