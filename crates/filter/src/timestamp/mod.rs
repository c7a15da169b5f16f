//! Timestamps and their text forms: RFC 3339 with a mandatory zone, and common variations of it.

mod clock;
mod serialize;

pub(crate) use serialize::NEWTYPE_NAME;

use jiff::civil::Date;
use std::fmt;
use std::str::FromStr;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Later and earlier years are far out of range. The calendar repeats after 400 years, so this is a multiple of that.
const MAX_YEAR: i64 = 8_000;
/// The start of the year 10000, in seconds since the epoch.
const YEAR_10000: i128 = 253_402_300_800;

/// A point in time, in nanoseconds since the Unix epoch. The range is September 1677 to April 2262.
///
/// `Display` prints RFC 3339 in UTC (`2013-01-01T05:00:00.5Z`) with as many decimals as needed. Parsing also accepts
/// any offset (`+01:00`, `+0100`, `+01`, `UTC`), a space instead of the `T`, and omitted seconds. It truncates decimals
/// after the ninth, reads a leap second as the following second, and clamps values such as `9999-12-31T23:59:59Z` to
/// the range.
///
/// Serde uses the text in human-readable formats and the number in others. [`Timestamp::now`] reads the system clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

/// The error returned when a text is not a valid timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimestampError {
    /// The text is not in RFC 3339 format.
    #[error("not an RFC 3339 time; expected something like 2013-01-01T06:00:00Z")]
    Malformed,
    /// The time zone is missing.
    #[error("a time needs a zone: Z, or an offset like +01:00")]
    NoZone,
    /// The date or the time of day does not exist.
    #[error("there is no such day or time of day")]
    NoSuchTime,
    /// More than nine decimals. Parsing never returns this error, because it truncates extra decimals.
    #[error("a time is kept to the nanosecond: at most nine decimals")]
    TooPrecise,
    /// The timestamp is before 1677 or after 2262. Only strict JSON reading returns this error; other parsers clamp the
    /// value.
    #[error("the time is out of range; times reach from September 1677 to April 2262")]
    OutOfRange,
}

impl FromStr for Timestamp {
    type Err = TimestampError;

    fn from_str(text: &str) -> Result<Timestamp, TimestampError> {
        let mut cursor = Cursor(text.trim().as_bytes());
        let (year, month, day) = cursor.date()?;
        if cursor.0.is_empty() {
            return Err(TimestampError::NoZone);
        }
        cursor.one_of(b"Tt ")?;
        let hour = cursor.digits(2)?;
        cursor.one_of(b":")?;
        let minute = cursor.digits(2)?;
        let (mut second, mut nanosecond) = (0, 0);
        if cursor.one_of(b":").is_ok() {
            second = cursor.digits(2)?;
            nanosecond = cursor.fraction()?;
        }
        let offset = cursor.zone()?;
        // ISO 8601 calls midnight at the end of a day 24:00; a leap second is :60.
        let is_time = (hour < 24 && minute < 60 && second <= 60) || (hour, minute, second, nanosecond) == (24, 0, 0, 0);
        let year = if year.abs() > MAX_YEAR { year.signum() * MAX_YEAR + year % 400 } else { year };
        let date = Date::new(year as i16, month as i8, day as i8).ok().filter(|_| is_time);
        let midnight = date.ok_or(TimestampError::NoSuchTime)?.duration_since(Date::constant(1970, 1, 1));
        // A leap second maps to the start of the next second, without its decimals.
        let nanosecond = if second == 60 { 0 } else { nanosecond };
        let seconds = midnight.as_secs() + hour * 3600 + minute * 60 + second - offset;
        Ok(Timestamp::at(i128::from(seconds) * NANOS_PER_SECOND + i128::from(nanosecond)))
    }
}

impl Timestamp {
    /// Converts nanoseconds since the epoch, clamping to the supported range.
    fn at(nanoseconds: i128) -> Timestamp {
        Timestamp(nanoseconds.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
    }

    /// Parses a number of seconds, milliseconds, microseconds or nanoseconds since the epoch, choosing the largest unit
    /// that gives a time before the year 10000. Returns `None` if the text is not a number, or is eight digits that
    /// look like a date (`20130101`).
    ///
    /// ```
    /// # use enroute_filter::Timestamp;
    /// for text in ["1357020000.5", "1357020000500", "1357020000500000000"] {
    ///     assert_eq!(Timestamp::from_epoch(text).unwrap().to_string(), "2013-01-01T06:00:00.5Z");
    /// }
    /// ```
    pub fn from_epoch(number: &str) -> Option<Timestamp> {
        let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let float = number.parse::<f64>().ok().filter(|float| float.is_finite())?;
        // Printing the float removes the exponent but can lose digits, so do it only when needed.
        let plain = if number.contains(['e', 'E']) { float.to_string() } else { number.to_owned() };
        let digits = plain.trim_start_matches(['-', '+']);
        let (whole, decimals) = digits.split_once('.').unwrap_or((digits, ""));
        if !is_plain(whole) || !is_plain(decimals) || reads_as_date(whole) {
            return None;
        }
        // A number that overflows `i128` is out of range in any unit.
        let count = format!("0{whole}").parse::<i128>().unwrap_or(i128::MAX);
        // Nanoseconds per unit, as a power of ten.
        let unit = [9, 6, 3].into_iter().find(|unit| count < YEAR_10000 * 10_i128.pow(9 - unit)).unwrap_or(0);
        let decimals: String = decimals.chars().chain(std::iter::repeat('0')).take(unit as usize).collect();
        let nanoseconds = count.saturating_mul(10_i128.pow(unit)).saturating_add(decimals.parse().unwrap_or(0));
        Some(Timestamp::at(if plain.starts_with('-') { -nanoseconds } else { nanoseconds }))
    }
}

/// Returns whether the digits look like a YYYYMMDD date between 1900 and 2099.
fn reads_as_date(digits: &str) -> bool {
    let mut cursor = Cursor(digits.as_bytes());
    let (year, month, day) = (cursor.digits(4), cursor.digits(2), cursor.digits(2));
    cursor.0.is_empty()
        && year.is_ok_and(|year| (1900..2100).contains(&year))
        && month.is_ok_and(|month| (1..=12).contains(&month))
        && day.is_ok_and(|day| (1..=31).contains(&day))
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The range of `jiff` includes ours. A new formatter keeps a precision from cutting the decimals.
        write!(f, "{}", jiff::Timestamp::from_nanosecond(self.0.into()).map_err(|_| fmt::Error)?)
    }
}

/// The unparsed rest of a timestamp.
struct Cursor<'a>(&'a [u8]);

impl Cursor<'_> {
    fn digits(&mut self, count: usize) -> Result<i64, TimestampError> {
        let (digits, rest) = self.0.split_at_checked(count).ok_or(TimestampError::Malformed)?;
        self.0 = rest;
        digits.iter().try_fold(0, |number, digit| match digit {
            b'0'..=b'9' => Ok(number * 10 + i64::from(digit - b'0')),
            _ => Err(TimestampError::Malformed),
        })
    }

    fn one_of(&mut self, accepted: &[u8]) -> Result<u8, TimestampError> {
        match self.0.split_first() {
            Some((first, rest)) if accepted.contains(first) => {
                self.0 = rest;
                Ok(*first)
            }
            _ => Err(TimestampError::Malformed),
        }
    }

    /// Parses year, month and day. A six-digit year has a sign, as in JavaScript.
    fn date(&mut self) -> Result<(i64, i64, i64), TimestampError> {
        let year = match self.one_of(b"+-") {
            Ok(b'-') => -self.digits(6)?,
            Ok(_) => self.digits(6)?,
            Err(_) => self.digits(4)?,
        };
        self.one_of(b"-")?;
        let month = self.digits(2)?;
        self.one_of(b"-")?;
        Ok((year, month, self.digits(2)?))
    }

    /// Parses the optional decimals of the second as nanoseconds, truncating further digits.
    fn fraction(&mut self) -> Result<i64, TimestampError> {
        if self.one_of(b".,").is_err() {
            return Ok(0);
        }
        let count = self.0.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if count == 0 {
            return Err(TimestampError::Malformed);
        }
        let kept = count.min(9);
        let nanoseconds = self.digits(kept)? * 10_i64.pow(9 - kept as u32);
        self.0 = &self.0[count - kept..];
        Ok(nanoseconds)
    }

    /// Parses the zone, which must end the text, as seconds east of UTC.
    fn zone(&mut self) -> Result<i64, TimestampError> {
        // Ruby and git put a space before the zone.
        let _ = self.one_of(b" ");
        if self.0.is_empty() {
            return Err(TimestampError::NoZone);
        }
        if [&b"Z"[..], b"UTC", b"GMT"].iter().any(|name| self.0.eq_ignore_ascii_case(name)) {
            return Ok(0);
        }
        let sign = self.one_of(b"+-")?;
        let hours = self.digits(2)?;
        let has_minutes = self.one_of(b":").is_ok() || !self.0.is_empty();
        let minutes = if has_minutes { self.digits(2)? } else { 0 };
        if !self.0.is_empty() {
            return Err(TimestampError::Malformed);
        }
        if hours > 23 || minutes > 59 {
            return Err(TimestampError::NoSuchTime);
        }
        let seconds = hours * 3600 + minutes * 60;
        Ok(if sign == b'-' { -seconds } else { seconds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_prints() {
        for (text, nanoseconds, printed) in [
            ("1970-01-01T00:00:00Z", 0, "1970-01-01T00:00:00Z"),
            ("2013-01-01T06:00:00Z", 1_357_020_000_000_000_000, "2013-01-01T06:00:00Z"),
            ("2013-01-01t06:00:00.50+01:30", 1_357_014_600_500_000_000, "2013-01-01T04:30:00.5Z"),
            ("2012-02-29 23:59:59.000000001z", 1_330_559_999_000_000_001, "2012-02-29T23:59:59.000000001Z"),
            ("1969-12-31T23:59:59.999999999-00:00", -1, "1969-12-31T23:59:59.999999999Z"),
            ("2000-03-01T00:00:00Z", 951_868_800_000_000_000, "2000-03-01T00:00:00Z"),
            ("1677-09-21T00:12:43.145224192Z", i64::MIN, "1677-09-21T00:12:43.145224192Z"),
            ("2262-04-11T23:47:16.854775807Z", i64::MAX, "2262-04-11T23:47:16.854775807Z"),
        ] {
            assert_eq!(text.parse(), Ok(Timestamp(nanoseconds)), "{text}");
            assert_eq!(Timestamp(nanoseconds).to_string(), printed);
        }
    }

    #[test]
    fn reads_what_other_programs_write() {
        for (text, printed) in [
            ("2016-12-31T23:59:60Z", "2017-01-01T00:00:00Z"),
            ("2016-12-31T23:59:60.75Z", "2017-01-01T00:00:00Z"),
            ("2013-01-01T24:00:00Z", "2013-01-02T00:00:00Z"),
            ("2013-01-01T06:00:00.01234567899Z", "2013-01-01T06:00:00.012345678Z"),
            ("2013-01-01 06:00:00,123Z", "2013-01-01T06:00:00.123Z"),
            ("2013-01-01T06:00Z", "2013-01-01T06:00:00Z"),
            ("2013-01-01T06:00:00+0100", "2013-01-01T05:00:00Z"),
            ("2013-01-01 06:00:00+01", "2013-01-01T05:00:00Z"),
            ("2013-01-01 06:00:00 -0130", "2013-01-01T07:30:00Z"),
            (" 2013-01-01 06:00:00 UTC\n", "2013-01-01T06:00:00Z"),
            ("0001-01-01T00:00:00Z", "1677-09-21T00:12:43.145224192Z"),
            ("1677-09-21T00:12:43.145224191Z", "1677-09-21T00:12:43.145224192Z"),
            ("2262-04-11T23:47:16.854775808Z", "2262-04-11T23:47:16.854775807Z"),
            ("9999-12-31T23:59:59Z", "2262-04-11T23:47:16.854775807Z"),
            ("+275760-09-13T00:00:00.000Z", "2262-04-11T23:47:16.854775807Z"),
            ("-271821-04-20T00:00:00.000Z", "1677-09-21T00:12:43.145224192Z"),
        ] {
            assert_eq!(text.parse::<Timestamp>().map(|time| time.to_string()), Ok(printed.to_owned()), "{text}");
        }
    }

    #[test]
    fn refuses() {
        use TimestampError::*;
        for (text, error) in [
            ("", Malformed),
            ("2013-1-1T06:00:00Z", Malformed),
            ("+013-01-01T06:00:00Z", Malformed),
            ("2013-01-01T06:00:00.Z", Malformed),
            ("2013-01-01T06:00:00Zx", Malformed),
            ("2013-01-01T06:00:00+01:00x", Malformed),
            ("2013-01-01T06:00:00+01:", Malformed),
            ("2013-01-01T06:00:00é", Malformed),
            ("2013-01-01T06:00:00 CET", Malformed),
            ("2013-01-01", NoZone),
            ("2013-01-01T06:00", NoZone),
            ("2013-01-01T06:00:00", NoZone),
            ("2013-01-01T06:00:00.5", NoZone),
            ("2013-02-29T06:00:00Z", NoSuchTime),
            ("1900-02-29T06:00:00Z", NoSuchTime),
            ("2013-13-01T06:00:00Z", NoSuchTime),
            ("2013-04-31T06:00:00Z", NoSuchTime),
            ("2013-00-01T06:00:00Z", NoSuchTime),
            ("2013-01-00T06:00:00Z", NoSuchTime),
            ("2013-01-01T24:00:01Z", NoSuchTime),
            ("2013-01-01T25:00:00Z", NoSuchTime),
            ("2013-01-01T06:60:00Z", NoSuchTime),
            ("2013-01-01T06:00:61Z", NoSuchTime),
            ("2013-01-01T06:00:00+24:00", NoSuchTime),
        ] {
            assert_eq!(text.parse::<Timestamp>(), Err(error), "{text}");
        }
    }

    #[test]
    fn numbers_count_from_the_epoch() {
        for (number, nanoseconds) in [
            ("0", 0),
            ("-0", 0),
            ("5", 5_000_000_000),
            ("-1.5", -1_500_000_000),
            ("1720250000", 1_720_250_000_000_000_000),
            ("1720250000.123456789123", 1_720_250_000_123_456_789),
            ("1.72025e9", 1_720_250_000_000_000_000),
            ("1720250000123", 1_720_250_000_123_000_000),
            ("1720250000123.5", 1_720_250_000_123_500_000),
            ("1720250000123456", 1_720_250_000_123_456_000),
            ("1720250000123456789", 1_720_250_000_123_456_789),
            // 9999-12-31T23:59:59Z in each unit.
            ("253402300799", i64::MAX),
            ("253402300799000", i64::MAX),
            ("253402300800", 253_402_300_800_000_000),
            ("9999999999999999999999", i64::MAX),
            ("-1e300", i64::MIN),
        ] {
            assert_eq!(Timestamp::from_epoch(number), Some(Timestamp(nanoseconds)), "{number}");
        }
        for text in
            ["", "-", "a", "20130101", "20130101.0", "NaN", "inf", "1e999", "--5", "1.2.3", "0x10", "1_000", "٣"]
        {
            assert_eq!(Timestamp::from_epoch(text), None, "{text}");
        }
    }
}
