//! Withholds or converts the values that a peer with an older protocol version cannot decode.

use crate::WireError;
use enroute_filter::{Conjunction, Filter};
use enroute_protocol::{Command, CommandExt, DurableCommand, Refusal, SetCommand};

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
            if let Some(what) = unreadable_tests(version, filter) =>
        {
            what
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

/// Like [`check_command`], for the filters in encoding 5 of an extension command. An older broker would refuse them
/// without naming the cause.
///
/// # Errors
/// The broker is too old for one of the filters.
#[doc(hidden)]
pub fn check_command_ext(version: u16, command: &CommandExt) -> Result<(), WireError> {
    let of_optional = |filter: &Option<Filter>| filter.as_ref().and_then(Filter::feature_of_encoding_5);
    let unreadable = match command {
        _ if version >= 6 => None,
        CommandExt::Durable { command, .. } => match command {
            DurableCommand::Create { filter, .. } => filter.feature_of_encoding_5(),
            DurableCommand::Attach(attachment) => of_optional(&attachment.filter),
            DurableCommand::Update { filter, .. } => of_optional(filter),
            _ => None,
        },
        CommandExt::FilterSet { command, .. } => match &**command {
            SetCommand::Create { within, .. } => of_optional(within),
            SetCommand::Open { readable } => readable.feature_of_encoding_5(),
            SetCommand::Put(batch) => batch.filters.iter().find_map(|it| it.filter.feature_of_encoding_5()),
            _ => None,
        },
        CommandExt::FindRetained(query) => query.filter.feature_of_encoding_5(),
        CommandExt::Session { command, .. } => command
            .clone()
            .change_mut()
            .and_then(|change| change.put.iter().find_map(|(_, it)| of_optional(&it.filter))),
        _ => None,
    };
    unreadable.map_or(Ok(()), |what| Err(WireError::Older { what }))
}

/// Describes the tests of encoding 3 or later, if a filter has some that this version of the client protocol lacks.
fn unreadable_tests(version: u16, filter: &Filter) -> Option<&'static str> {
    match (version < 6).then(|| filter.encoding())? {
        5.. => filter.feature_of_encoding_5(),
        4 if version < 5 => {
            Some("CONTAINS WORD, large regular expressions, more than 16 of them, or long lists of patterns")
        }
        3 if version < 3 => {
            Some("array tests, MATCHES, IN_CIDR, IN_POLYGON, ILIKE, IS DISTINCT FROM, COALESCE or EXISTS with `.*`")
        }
        _ => None,
    }
}

/// Converts a filter that a broker reports to a client of version 2 or later. A client that cannot decode it receives
/// the wider filter without the tests of encoding 3 or later.
pub fn filter_for(version: u16, filter: Filter) -> Filter {
    if unreadable_tests(version, &filter).is_none() { filter } else { filter.without_new_tests() }
}

/// Converts a refusal for a client that speaks this version of the client protocol. Version 1 knows four reasons, and
/// receives any other as a [`Refusal::Limit`] with the original message.
pub fn refusal_for(version: u16, refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::NotAdvertised | Refusal::UnknownName { .. } | Refusal::Limit { .. } | Refusal::ShuttingDown => refusal,
        Refusal::NotPermitted(mut denial) if version >= 2 => {
            denial.may = filter_for(version, denial.may);
            // A wider suggestion would be refused too.
            denial.instead.take_if(|instead| unreadable_tests(version, instead).is_some());
            Refusal::NotPermitted(denial)
        }
        _ if version >= 2 => refusal,
        newer => Refusal::Limit { what: newer.to_string(), limit: 0 },
    }
}
