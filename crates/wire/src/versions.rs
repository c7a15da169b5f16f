//! The features of each protocol version. A connection uses the [highest version](VersionRange::highest_common) that
//! both sides speak, and no feature of a later one.
//!
//! | version | between brokers | between a client and its broker |
//! | --- | --- | --- |
//! | 1 | everything not listed below | everything not listed below |
//! | 2 | events with [many attributes](crate::can_encode); [signed records](supports_signatures) | events with many attributes; [heartbeats](supports_keepalive) in both directions; [loss reports](supports_loss_reports); [reliable and durable events, request-reply](supports_reliable); [traces](supports_traces); [groups, durable subscriptions, and filters with expressions](crate::check_command); [access rules](crate::refusal_for) |
//! | 3 | not used | [extension commands](supports_extensions); [filters in encoding 3](crate::filter_for), such as array tests |
//! | 4 | not used | [subscription handles](supports_handles) in deliveries |
//! | 5 | not used | [filters in encoding 4](crate::check_command), with words or large regular expressions |
//! | 6 | not used | [ages of plain deliveries](supports_ages); [filters in encoding 5](crate::check_command), with `CAST` or with ORs that are not multiplied out |
//! | 7 | not used | [unknown ages](supports_unknown_ages) of durable deliveries; [rejections that name a delay or give up](supports_retry_choice) |
//!
//! A new version needs a row in this table, and a function that tells senders whether the peer supports the feature.

use crate::VersionRange;

/// The versions of the protocol between brokers that this crate speaks.
pub const BROKER_VERSIONS: VersionRange = VersionRange { min: 2, max: 3 };
/// The versions of the client protocol that this crate speaks.
pub const CLIENT_VERSIONS: VersionRange = VersionRange { min: 1, max: 7 };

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

/// Whether a plain delivery may follow its [age](crate::encode_age) in this version of the client protocol.
pub const fn supports_ages(version: u16) -> bool {
    version >= 6
}

/// Whether the age of a durable delivery may be marked as unknown in this version of the
/// client protocol.
pub const fn supports_unknown_ages(version: u16) -> bool {
    version >= 7
}

/// Whether a rejection may [choose its retry](enroute_protocol::Retry) in this version of the client protocol.
pub const fn supports_retry_choice(version: u16) -> bool {
    version >= 7
}

/// Whether this version of the client protocol has [traces](crate::ClientFrame::Trace).
pub const fn supports_traces(version: u16) -> bool {
    version >= 2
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
