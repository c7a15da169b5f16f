//! The quotas of the HTTP server, and the defaults of their limits.

use super::{Permit, Quota, ReachedLimits, UserQuotas};
use crate::access::Caller;
use crate::config::HttpLimits;
use crate::policy::SharedPolicy;
use crate::problem::Problem;
use axum::http::StatusCode;
use enroute_client_core::descriptors::{BUDGET, Kind};
use std::num::NonZeroUsize;

/// The lower bounds of the defaults.
const MIN_CONNECTIONS: usize = 2_048;
const MIN_STREAMS: usize = 1_000;
const MIN_CONSUMERS: usize = 1_000;
/// The defaults count at most this many descriptors, because some systems set no limit.
const MAX_DESCRIPTORS: usize = 1 << 18;

const CONNECTIONS: &str = "gateway.http_limits.max_connections";
const STREAMS: &str = "gateway.http_limits.max_streams";
const STREAMS_PER_USER: &str = "gateway.http_limits.max_streams_per_user";
const LIVE_QUERIES: &str = "gateway.http_limits.max_live_queries";
const CONSUMERS: &str = "gateway.http_limits.max_consumers";

const DEFAULT_UNPACKED_BYTES: usize = 64 << 20;

/// The limits with their defaults applied.
struct Limits {
    connections: usize,
    streams: usize,
    streams_per_user: usize,
    live_queries: usize,
    consumers: usize,
}

impl Limits {
    /// By default, streams leave connections for other requests, and HTTP leaves descriptors for MQTT.
    fn new(settings: &HttpLimits, descriptors: usize) -> Limits {
        let or = |setting: Option<NonZeroUsize>, default| setting.map_or(default, NonZeroUsize::get);
        let eighth = descriptors.min(MAX_DESCRIPTORS) / 8;
        let default_streams = match settings.max_connections {
            Some(connections) => connections.get() - connections.get() / 4,
            None => (6 * eighth).max(MIN_STREAMS),
        };
        let streams = or(settings.max_streams, default_streams);
        let default_connections = streams.max(default_streams).saturating_add(eighth).max(MIN_CONNECTIONS);
        Limits {
            connections: or(settings.max_connections, default_connections),
            streams,
            streams_per_user: or(settings.max_streams_per_user, usize::MAX),
            live_queries: or(settings.max_live_queries, (2 * eighth).max(MIN_STREAMS)),
            consumers: or(settings.max_consumers, eighth.max(MIN_CONSUMERS)),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamKind {
    Events,
    LiveQuery,
}

/// The units that one stream or consumer holds.
pub(crate) struct StreamPermit {
    _of_issuer: Option<Permit>,
    _of_user: Option<Permit>,
    _of_kind: Option<Permit>,
    _of_all: Permit,
}

/// Admits connections, streams and consumers under the current policy.
pub(crate) struct HttpQuotas {
    policy: SharedPolicy,
    reached: ReachedLimits,
    streams: Quota,
    streams_by_user: UserQuotas,
    /// The quotas of users with JWTs, towards which their MQTT connections count too.
    issued: UserQuotas,
    live_queries: Quota,
    consumers: Quota,
}

impl HttpQuotas {
    pub(crate) fn new(policy: SharedPolicy, reached: ReachedLimits, issued: UserQuotas) -> HttpQuotas {
        HttpQuotas {
            policy,
            reached,
            streams: Default::default(),
            streams_by_user: Default::default(),
            issued,
            live_queries: Default::default(),
            consumers: Default::default(),
        }
    }

    pub(crate) fn max_unpacked_bytes(&self) -> usize {
        self.policy.get().http_limits.max_unpacked_size.unwrap_or(DEFAULT_UNPACKED_BYTES)
    }

    /// Admits a connection to the listener that has this quota.
    pub(crate) fn admit_connection(&self, listener: &Quota) -> Option<Permit> {
        let limit = self.limits().connections;
        self.checked(listener.try_take(limit), CONNECTIONS, limit)
    }

    /// Returns the number of connections that may wait at a listener's limit. Each holds a descriptor.
    pub(crate) fn max_waiting_connections(&self) -> usize {
        self.limits().connections.max(MIN_CONNECTIONS) / 16
    }

    pub(crate) fn admit_stream(&self, caller: &Caller, kind: StreamKind) -> Result<StreamPermit, Problem> {
        let check = |permit, setting, limit, things| {
            self.checked(permit, setting, limit).ok_or_else(|| {
                refusal("limit_streams", limit, things).hint("put several filters on one stream: ?filter=A&filter=B")
            })
        };
        let Limits { streams, streams_per_user, live_queries, .. } = self.limits();
        let of_issuer = self.admit_issued(caller)?;
        let of_user = self.streams_by_user.try_take(caller, streams_per_user);
        Ok(StreamPermit {
            _of_issuer: of_issuer,
            _of_user: Some(check(of_user, STREAMS_PER_USER, streams_per_user, "streams per user")?),
            _of_kind: (kind == StreamKind::LiveQuery)
                .then(|| check(self.live_queries.try_take(live_queries), LIVE_QUERIES, live_queries, "live queries"))
                .transpose()?,
            _of_all: check(self.streams.try_take(streams), STREAMS, streams, "streams")?,
        })
    }

    pub(crate) fn admit_consumer(&self, caller: &Caller) -> Result<StreamPermit, Problem> {
        let (of_issuer, limit) = (self.admit_issued(caller)?, self.limits().consumers);
        let of_all = self.checked(self.consumers.try_take(limit), CONSUMERS, limit).ok_or_else(|| {
            refusal("limit_consumers", limit, "consumers")
                .hint("reuse each consumer for many fetches, and delete it when you are done")
        })?;
        Ok(StreamPermit { _of_issuer: of_issuer, _of_user: None, _of_kind: None, _of_all: of_all })
    }

    fn admit_issued(&self, caller: &Caller) -> Result<Option<Permit>, Problem> {
        self.issued.admit(caller).map_err(|limit| {
            let detail = format!("this user has reached its limit of {limit} streams, consumers and MQTT connections");
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "limit_streams", detail)
                .with("limit", limit)
                .hint("close one of them, or raise max_streams for the token's issuer")
        })
    }

    fn limits(&self) -> Limits {
        Limits::new(&self.policy.get().http_limits, BUDGET.ceiling(Kind::Http) as usize)
    }

    /// Records the limit if there is no permit.
    fn checked(&self, permit: Option<Permit>, setting: &'static str, limit: usize) -> Option<Permit> {
        if permit.is_none() {
            self.reached.record(setting, limit);
        }
        permit
    }
}

fn refusal(kind: &str, limit: usize, things: &str) -> Problem {
    let detail = format!("the limit of {limit} {things} is reached");
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, kind, detail).with("limit", limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_follow_the_descriptors_and_each_other() {
        for (settings, descriptors, expected) in [
            ("", 825, [2_048, 1_000, 1_000]),
            ("", 16_000, [14_000, 12_000, 2_000]),
            ("", usize::MAX, [229_376, 196_608, 32_768]),
            ("max_streams = 5", 16_000, [14_000, 5, 2_000]),
            ("max_streams = 15000", 16_000, [17_000, 15_000, 2_000]),
            ("max_connections = 100", 16_000, [100, 75, 2_000]),
        ] {
            let limits = Limits::new(&toml::from_str(settings).unwrap(), descriptors);
            assert_eq!([limits.connections, limits.streams, limits.consumers], expected, "{settings} {descriptors}");
            assert_eq!(limits.live_queries, (descriptors / 4).clamp(1_000, 65_536));
        }
    }
}
