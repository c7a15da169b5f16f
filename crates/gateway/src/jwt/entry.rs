//! One `[[gateway.issuers]]` entry, and the rights that it gives a token.

use super::key_file::KeyFile;
use super::refusals::{Reason, Rejection};
use super::rights::Right;
use super::token::Token;
use crate::config::{GatewayConfig, Issuer, ReadRight};
use crate::error::GatewayError;
use enroute_filter::{Conjunction, Filter};
use enroute_types::attribute::ROWS;
use enroute_types::rights::{guard_publish, guard_read};
use std::sync::Arc;

pub(super) const UNFIT: &str = "the token's claims do not fit its issuer's rights";

pub(super) struct Entry {
    pub(super) settings: Arc<Issuer>,
    pub(super) keys: KeyFile,
    pub(super) publish: Right,
    subscribe: Right,
}

/// Everything that an entry grants to one token.
pub(super) struct Offer {
    pub(super) issuer: Arc<Issuer>,
    pub(super) user: String,
    pub(super) publish: Filter,
    pub(super) read: ReadRight,
}

impl Entry {
    pub(super) fn load(issuer: &Issuer, config: &GatewayConfig) -> Result<Entry, GatewayError> {
        let invalid = |reason: &str| GatewayError::Users(format!("the issuer {:?}: {reason}", issuer.issuer));
        check_name(issuer, config).map_err(|reason| invalid(&reason))?;
        let algorithm = issuer.algorithm.parse().map_err(|_| {
            invalid("the algorithm must be EdDSA, ES256, ES384, or RS, PS or HS followed by 256, 384 or 512")
        })?;
        let right = |name: &str, text: &str| {
            Right::new(text).map_err(|error| invalid(&format!("`{name}` is invalid: {error}")))
        };
        let (publish, subscribe) = (right("publish", &issuer.publish)?, right("subscribe", &issuer.subscribe)?);
        let parameters: Vec<_> = publish.parameters().chain(subscribe.parameters()).collect();
        check_claims(issuer, &parameters).map_err(|reason| invalid(&reason))?;
        let settings = Arc::new(issuer.clone());
        Ok(Entry { keys: KeyFile::load(Arc::clone(&settings), algorithm)?, settings, publish, subscribe })
    }

    /// Returns a parameter whose claim the token must have, but lacks.
    pub(super) fn missing_claim(&self, token: &Token<'_>) -> Option<&String> {
        let mut parameters = self.publish.parameters().chain(self.subscribe.parameters());
        parameters
            .find(|it| !self.settings.optional_claims.contains(it) && token.argument(it, &self.settings).is_none())
    }

    /// Binds the rights to the claims that the token has.
    pub(super) fn offer(&self, token: &Token<'_>) -> Result<Offer, Rejection> {
        let (issuer, unfit) = (Arc::clone(&self.settings), |hint| Reason::InvalidClaim.because(UNFIT).hint(hint));
        Ok(Offer {
            user: token.user_name(&issuer)?,
            publish: self.publish.bind(&self.publish.arguments(token, &issuer)).map_err(unfit)?,
            read: self.subscribe.bind_to_read(&self.subscribe.arguments(token, &issuer)).map_err(unfit)?,
            issuer,
        })
    }
}

impl Offer {
    /// Returns a setting in which this offer may grant more than another.
    pub(super) fn excess_over(&self, other: &Offer) -> Option<&'static str> {
        let is_within = |right: fn(&Offer) -> Vec<Conjunction>| {
            let limit = right(other);
            right(self).iter().all(|part| limit.iter().any(|wide| wide.covers(part)))
        };
        let (own, limit) = (&self.issuer, &other.issuer);
        let checks = [
            // Another name has other stored state, and can have another access rule.
            ("name", self.user == other.user),
            ("publish", is_within(|offer| guard_publish(&offer.publish).conjunctions().to_vec())),
            ("subscribe", is_within(|offer| guard_read(&offer.read.events).conjunctions().to_vec())),
            ("subscribe", is_within(Offer::row_grants)),
            ("max_streams", own.max_streams <= limit.max_streams),
            ("max_table_size", own.max_table_size <= limit.max_table_size),
            ("max_queues", own.max_queues <= limit.max_queues),
            ("monitor", !own.monitor || limit.monitor),
        ];
        checks.into_iter().find_map(|(setting, holds)| (!holds).then_some(setting))
    }

    /// The alternatives that grant rows of named tables. A right to the same events does not include those.
    fn row_grants(&self) -> Vec<Conjunction> {
        let alternatives = self.read.rows.as_ref().unwrap_or(&self.read.events).conjunctions();
        alternatives.iter().filter(|it| it.test(ROWS).is_some()).cloned().collect()
    }
}

pub(super) fn is_user_of(issuer: &Issuer, user: &str) -> bool {
    user.split_once(':').is_some_and(|(name, _)| name == issuer.name)
}

/// Checks that the names of an issuer's users belong to no one else.
fn check_name(issuer: &Issuer, config: &GatewayConfig) -> Result<(), String> {
    let name = &issuer.name;
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it)) {
        return Err(format!("the name {name:?} must consist of letters, digits, '-', '_' and '.'"));
    }
    for other in config.issuers.iter().filter(|other| other.name == *name) {
        if other.issuer != issuer.issuer {
            return Err(format!("another issuer also has the name {name:?}; give each its own `name`"));
        }
        if other.user_claims != issuer.user_claims {
            return Err(format!("all entries with the name {name:?} must have the same `user_claims`"));
        }
    }
    match config.users.iter().find(|user| is_user_of(issuer, &user.name)) {
        Some(user) => Err(format!("the name of the user {:?} is reserved for this issuer's users", user.name)),
        None => Ok(()),
    }
}

/// Checks that each setting about claims has an effect.
fn check_claims(issuer: &Issuer, parameters: &[&String]) -> Result<(), String> {
    if let Some(name) = issuer.claims.keys().find(|it| !parameters.contains(it) && !issuer.user_claims.contains(it)) {
        return Err(format!("`claims` defines :{name}, which no right uses"));
    }
    for name in &issuer.optional_claims {
        if !parameters.contains(&name) {
            return Err(format!("`optional_claims` lists {name:?}, but no right uses a parameter of that name"));
        }
        if name == "sub" || issuer.user_claims.contains(name) {
            return Err(format!("the claim {name:?} is a part of the user's name, so it cannot be optional"));
        }
    }
    if issuer.user_claims.iter().chain(&issuer.audience_claim).any(String::is_empty) {
        return Err("`user_claims` and `audience_claim` must not have an empty name".to_owned());
    }
    Ok(())
}
