//! Parsers for the values of options.

use enroute_client::{ResumeToken, StartPosition, Timestamp};
use enroute_client_core::units;
use enroute_node::{Multiaddr, PeerId, parse_address, parse_peer_id};
use enroute_types::EventId;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Durations are capped at about 1,000 years, so that adding one to a time cannot overflow.
const MAX_DURATION: Duration = Duration::from_secs(1_000 * 365 * 86_400);

/// Parses a duration such as `10s`, `1.5m`, `500ms` or `2h`. A number without a unit is in seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    Ok(units::duration_argument(text)?.min(MAX_DURATION))
}

/// Parses a name that other users will see.
pub(crate) fn name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("a name must not be empty".to_owned()),
        name if name.len() > 255 => Err("a name must not be longer than 255 bytes".to_owned()),
        name if name.contains(char::is_control) => {
            Err("a name must not contain line breaks or other control characters".to_owned())
        }
        name => Ok(name.to_owned()),
    }
}

/// Parses the name of an attribute.
pub(crate) fn attribute(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("an attribute's name must not be empty".to_owned()) } else { Ok(text.to_owned()) }
}

/// A position in the history of durable events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Start,
    End,
    Ago(Duration),
    Time(SystemTime),
    Event(EventId),
}

impl Position {
    /// Brokers take an age instead of a time, so call this just before sending it.
    pub(crate) fn start(self) -> StartPosition {
        match self {
            Position::Start => StartPosition::Start,
            Position::End => StartPosition::End,
            Position::Ago(duration) => StartPosition::Ago(duration),
            Position::Time(time) => StartPosition::Ago(time.elapsed().unwrap_or_default()),
            Position::Event(event) => StartPosition::Event(event),
        }
    }
}

/// Parses `start`, `end`, a duration, a date, a time or an event id.
pub(crate) fn position(text: &str) -> Result<Position, String> {
    match text.trim() {
        "start" => Ok(Position::Start),
        "end" => Ok(Position::End),
        // A date would also parse as an event id.
        text if text.split_once('-').is_some_and(|(year, _)| year.len() == 4 && year.parse::<u16>().is_ok()) => {
            past_time(text).map(Position::Time)
        }
        text => text.parse().map(Position::Event).or_else(|_| duration(text).map(Position::Ago)).map_err(|_| {
            "expected start, end, a duration such as 2h, a date such as 2026-12-24, a time such as \
             2026-12-24T08:00:00Z, or an event id"
                .to_owned()
        }),
    }
}

/// Parses a time with a zone, or a date, which means midnight UTC.
fn past_time(text: &str) -> Result<SystemTime, String> {
    let time = if text.contains(':') { text.to_owned() } else { format!("{text}T00:00:00Z") };
    let Timestamp(nanoseconds) = time.parse::<Timestamp>().map_err(|error| error.to_string())?;
    let time = UNIX_EPOCH + Duration::from_nanos(nanoseconds.try_into().unwrap_or(0));
    if time > SystemTime::now() { Err("this time is in the future".to_owned()) } else { Ok(time) }
}

/// The start of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    Position(Position),
    Token(ResumeToken),
}

impl Since {
    pub(crate) fn token(&self) -> ResumeToken {
        match self {
            Since::Position(Position::Start) => ResumeToken::at(UNIX_EPOCH),
            Since::Position(Position::End) => ResumeToken::ago(Duration::ZERO),
            Since::Position(Position::Ago(duration)) => ResumeToken::ago(*duration),
            Since::Position(Position::Time(time)) => ResumeToken::at(*time),
            Since::Position(Position::Event(event)) => ResumeToken::ago(Duration::ZERO).after(*event),
            Since::Token(token) => token.clone(),
        }
    }
}

/// Parses a position or a resume token.
pub(crate) fn since(text: &str) -> Result<Since, String> {
    match text.trim().starts_with("resume") {
        true => text.parse::<ResumeToken>().map(Since::Token).map_err(|error| error.to_string()),
        false => position(text).map(Since::Position),
    }
}

/// Parses the address of a broker.
pub(crate) fn address(text: &str) -> Result<Multiaddr, String> {
    parse_address(text).map_err(|error| error.to_string())
}

/// Parses a peer id.
pub(crate) fn peer_id(text: &str) -> Result<PeerId, String> {
    parse_peer_id(text).map_err(|error| error.to_string())
}

/// Parses a positive, finite number.
pub(crate) fn positive(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => Ok(number),
        _ => Err("expected a number above zero".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        assert_eq!(duration("10"), Ok(Duration::from_secs(10)));
        assert_eq!(duration("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(duration("1.5 m"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2h"), Ok(Duration::from_secs(7200)));
        assert_eq!(duration("0.5ms"), Ok(Duration::from_micros(500)));
        assert_eq!(duration("+1e1 min"), Ok(Duration::from_secs(600)));
        assert_eq!(duration("1e19"), Ok(MAX_DURATION));
        for bad in ["", "s", "-1s", "10 parsecs", "nan", "inf", "1e300h", "é"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn positions() {
        let time = |seconds| Ok(Position::Time(UNIX_EPOCH + Duration::from_secs(seconds)));
        assert_eq!(position("7d"), Ok(Position::Ago(Duration::from_secs(7 * 86_400))));
        assert_eq!(position("1970-01-02"), time(86_400));
        assert_eq!(position("1970-01-02T02:00+01:00"), time(90_000));
        assert_eq!(position("1900-01-01"), time(0));
        assert!(matches!(position("e5-17-1"), Ok(Position::Event(_))));
        for bad in ["e5-17", "2020-13-45", "2020-1-2", "2020-01-02T08:00", "2200-01-01", "yesterday", "resume1.5"] {
            assert!(since(bad).is_err(), "{bad}");
        }
        assert!(matches!(since("resume1.5.0"), Ok(Since::Token(_))));
    }

    #[test]
    fn names() {
        assert_eq!(name(" night shift "), Ok("night shift".to_owned()));
        for bad in ["", " ", "a\nb", "\u{1b}[31m", &"x".repeat(256)] {
            assert!(name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn addresses_and_peer_ids() {
        assert_eq!(address("broker.example.org:7440"), address("/dns/broker.example.org/tcp/7440"));
        assert!(peer_id("12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo").is_ok());
        assert!(address("/ip4/7440").unwrap_err().contains("/ip4/127.0.0.1/tcp/7440"));
        assert!(peer_id("961c9ac201fbaf8b").unwrap_err().contains("enroute key"));
    }

    #[test]
    fn positive_numbers() {
        assert_eq!(positive("0.5"), Ok(0.5));
        for bad in ["0", "-1", "nan", "inf", "x", ""] {
            assert!(positive(bad).is_err(), "{bad}");
        }
    }
}
