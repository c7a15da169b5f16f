//! Tests of the features `chrono` and `jiff`. They have their own binary, so that the other tests are compiled only once.

use enroute_filter::Timestamp;

const TIMES: [&str; 2] = ["2013-01-01T06:00:00.000000001+01:00", "1969-12-31T23:59:59.5Z"];

#[test]
fn times_of_chrono_are_the_same_moments() {
    for text in TIMES {
        let time: chrono::DateTime<chrono::FixedOffset> = text.parse().unwrap();
        assert_eq!(Timestamp::from(time), text.parse().unwrap());
    }
}

#[test]
fn times_of_jiff_are_the_same_moments() {
    for text in TIMES {
        assert_eq!(Timestamp::from(text.parse::<jiff::Timestamp>().unwrap()), text.parse().unwrap());
    }
}
