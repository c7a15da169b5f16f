//! What each version of the protocols has added to the one before it. A connection speaks the highest version that both sides do,
//! [as the hellos say](VersionRange::highest_common), and nothing that a later one has added.
//!
//! | version | between brokers | between a client and its broker |
//! | --- | --- | --- |
//! | 1 | all that is not named below | all that is not named below |
//! | 2 | events of [many attributes](can_encode); [signed records](supports_signatures) | the same; [signs of life](supports_keepalive) from both sides; [how much a slow client has lost](supports_loss_reports); [reliable and durable events, requests and their answers](supports_reliable); [traces](supports_traces); [groups, durable subscriptions, and filters with formulas](check_command); [access rules](refusal_for) |
//! | 3 | not used | [extension commands](supports_extensions) |
//!
//! Whoever adds a version adds a line here, and a function that says what the other side may be sent from then on.

use crate::{VersionRange, WireError};
use enroute_filter::Conjunction;
use enroute_protocol::{Command, Refusal};

/// The versions of the protocol between brokers that this crate speaks.
pub const BROKER_VERSIONS: VersionRange = VersionRange { min: 1, max: 2 };
/// The versions of the client protocol that this crate speaks.
pub const CLIENT_VERSIONS: VersionRange = VersionRange { min: 1, max: 3 };

/// The most attributes that an event may have in version 1 of both protocols.
pub const MAX_V1_ATTRIBUTES: u16 = 256;

/// Whether an event, in its bytes, may be sent to whoever speaks this version of either protocol. In version 1 it ends the
/// connection if it has more than 256 attributes, so that it must be withheld. Costs a comparison.
#[inline]
pub fn can_encode(version: u16, event: &[u8]) -> bool {
    // The number of its attributes stands behind two other bytes.
    let attributes = || event.first_chunk().map_or(0, |&[_, _, low, high]| u16::from_le_bytes([low, high]));
    // What begins otherwise is no event but a word about one, which nobody on the way looks into.
    version >= 2 || event.first() != Some(&1) || attributes() <= MAX_V1_ATTRIBUTES
}

/// Whether brokers pass on in this version of the protocol between them what the [origins of records have signed](crate::Claim).
pub const fn supports_signatures(version: u16) -> bool {
    version >= 2
}

/// Whether both sides of a client's connection send [signs of life](crate::Kind::KeepAlive) in this version of the client protocol, so that
/// either may take the other's silence for its end.
pub const fn supports_keepalive(version: u16) -> bool {
    version >= 2
}

/// Whether a client may ask in this version of the client protocol for [reliable and durable delivery](crate::ClientFrame::PublishAs),
/// and hears of [gaps](crate::ServerFrame::Gap) in it. It may also publish requests and answer them.
pub const fn supports_reliable(version: u16) -> bool {
    version >= 2
}

/// Whether this version of the client protocol carries [extension frames](crate::ClientFrameExt).
pub const fn supports_extensions(version: u16) -> bool {
    version >= 3
}

/// Whether a client may ask in this version of the client protocol [where an event would go](crate::ClientFrame::Trace).
pub const fn supports_traces(version: u16) -> bool {
    version >= 2
}

/// Refuses a command that a broker does not know which speaks this version of the client protocol: it would end the connection. The first
/// version subscribes and advertises, without formulas such as `price * quantity > 1000`.
///
/// # Errors
/// The broker is older than what is asked for.
pub fn check_command(version: u16, command: &Command) -> Result<(), WireError> {
    let what = match command {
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

/// A refusal that a client of this version of the client protocol understands. The first version has four reasons; any other comes as a
/// limit that says why.
pub fn refusal_for(version: u16, refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::NotAdvertised | Refusal::UnknownName { .. } | Refusal::Limit { .. } | Refusal::ShuttingDown => refusal,
        _ if version >= 2 => refusal,
        newer => Refusal::Limit { what: newer.to_string(), limit: 0 },
    }
}

/// Whether a client hears in this version of the client protocol what [access rules leave](crate::Kind::Judged) of its subscriptions.
pub const fn supports_narrowing(version: u16) -> bool {
    version >= 2
}

/// Whether a client hears in this version of the client protocol [how many events it has lost](crate::Kind::Lost).
pub const fn supports_loss_reports(version: u16) -> bool {
    version >= 2
}
