//! The features of each protocol version. A connection uses the [highest version](VersionRange::highest_common) that
//! both sides speak, and no feature of a later one.
//!
//! | version | between brokers | between a client and its broker |
//! | --- | --- | --- |
//! | 1 | everything not listed below | everything not listed below |
//! | 2 | events with [many attributes](can_encode); [signed records](supports_signatures) | events with many attributes; [heartbeats](supports_keepalive) in both directions; [loss reports](supports_loss_reports); [reliable and durable events, request-reply](supports_reliable); [traces](supports_traces); [groups, durable subscriptions, and filters with expressions](check_command); [access rules](refusal_for) |
//! | 3 | not used | [extension commands](supports_extensions); [filters in encoding 3](filter_for), such as array tests |
//! | 4 | not used | [subscription handles](supports_handles) in deliveries |
//!
//! A new version needs a row in this table, and a function that tells senders whether the peer supports the feature.

use crate::{VersionRange, WireError};
use enroute_filter::{Conjunction, Filter};
use enroute_protocol::{Command, Refusal};

/// The versions of the protocol between brokers that this crate speaks.
pub const BROKER_VERSIONS: VersionRange = VersionRange { min: 1, max: 2 };
/// The versions of the client protocol that this crate speaks.
pub const CLIENT_VERSIONS: VersionRange = VersionRange { min: 1, max: 4 };

/// The most attributes that an event may have in version 1 of both protocols.
pub const MAX_V1_ATTRIBUTES: u16 = 256;

/// Whether an encoded event may be sent to a peer that speaks this version of either protocol. A version 1 peer closes
/// the connection if an event has more than 256 attributes, so such an event must be withheld. For later versions, the
/// check is a single comparison.
#[inline]
pub fn can_encode(version: u16, event: &[u8]) -> bool {
    // The number of attributes is in the third and fourth byte.
    let attributes = || event.first_chunk().map_or(0, |&[_, _, low, high]| u16::from_le_bytes([low, high]));
    // Any other first byte marks a control message in an event frame, which forwarding brokers do not inspect.
    version >= 2 || event.first() != Some(&1) || attributes() <= MAX_V1_ATTRIBUTES
}

/// Whether this version of the broker protocol carries the [signatures of records](crate::Claim).
pub const fn supports_signatures(version: u16) -> bool {
    version >= 2
}

/// Whether both sides send [heartbeats](crate::Kind::KeepAlive) in this version of the client protocol, so that either
/// may treat silence as a lost connection.
pub const fn supports_keepalive(version: u16) -> bool {
    version >= 2
}

/// Whether this version of the client protocol has [reliable and durable delivery](crate::ClientFrame::PublishAs), [gap
/// notifications](crate::ServerFrame::Gap) and request-reply.
pub const fn supports_reliable(version: u16) -> bool {
    version >= 2
}

/// Whether this version of the client protocol carries [extension frames](crate::ClientFrameExt).
pub const fn supports_extensions(version: u16) -> bool {
    version >= 3
}

/// Whether a delivery may list its subscriptions by [handle](crate::HandleDelivery) in this version of the client
/// protocol.
pub const fn supports_handles(version: u16) -> bool {
    version >= 4
}

/// Whether this version of the client protocol has [traces](crate::ClientFrame::Trace).
pub const fn supports_traces(version: u16) -> bool {
    version >= 2
}

/// Checks that this version of the client protocol supports a command, because an unknown one would make the broker
/// close the connection. Version 1 has only subscriptions and advertisements, without expressions such as `price *
/// quantity > 1000`.
///
/// # Errors
/// The broker is too old for the command.
pub fn check_command(version: u16, command: &Command) -> Result<(), WireError> {
    let what = match command {
        Command::Subscribe { filter, .. }
        | Command::Advertise { filter, .. }
        | Command::Join { filter, .. }
        | Command::Replay { filter, .. }
        | Command::SubscribeDurably { filter, .. }
            if version < 3 && filter.encoding() >= 3 =>
        {
            "array tests, MATCHES, IN_CIDR, IN_POLYGON, ILIKE, IS DISTINCT FROM, COALESCE or EXISTS with `.*`"
        }
        _ if version >= 2 => return Ok(()),
        Command::Unsubscribe { .. } | Command::Unadvertise { .. } => return Ok(()),
        Command::Subscribe { filter, .. } | Command::Advertise { filter, .. } => {
            let has_formulas = |conjunction: &Conjunction| !conjunction.formulas().is_empty();
            match filter.conjunctions().iter().any(has_formulas) {
                true => "filters with expressions",
                false => return Ok(()),
            }
        }
        Command::Join { .. } => "groups",
        Command::Replay { .. } => "replay",
        Command::ReloadAccess => "access rules",
        Command::SubscribeDurably { .. }
        | Command::Acknowledge { .. }
        | Command::Refuse { .. }
        | Command::Forget { .. }
        | Command::FindDurable { .. }
        | Command::Publisher { .. } => "durable events",
    };
    Err(WireError::Older { what })
}

/// Converts a filter that a broker reports to a client of version 2 or later. Version 2 cannot decode the tests of
/// encoding 3, and receives the wider filter without them.
pub fn filter_for(version: u16, filter: Filter) -> Filter {
    if version >= 3 { filter } else { filter.without_new_tests() }
}

/// Converts a refusal for a client that speaks this version of the client protocol. Version 1 knows four reasons, and
/// receives any other as a [`Refusal::Limit`] with the original message.
pub fn refusal_for(version: u16, refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::NotAdvertised | Refusal::UnknownName { .. } | Refusal::Limit { .. } | Refusal::ShuttingDown => refusal,
        Refusal::NotPermitted(mut denial) if version == 2 => {
            denial.may = filter_for(version, denial.may);
            // A wider suggestion would be refused too.
            denial.instead.take_if(|instead| instead.encoding() >= 3);
            Refusal::NotPermitted(denial)
        }
        _ if version >= 2 => refusal,
        newer => Refusal::Limit { what: newer.to_string(), limit: 0 },
    }
}

/// Whether this version of the client protocol reports that access rules have [narrowed or ended](crate::Kind::Judged)
/// a subscription.
pub const fn supports_narrowing(version: u16) -> bool {
    version >= 2
}

/// Whether this version of the client protocol reports the [events dropped](crate::Kind::Lost) for a slow client.
pub const fn supports_loss_reports(version: u16) -> bool {
    version >= 2
}
