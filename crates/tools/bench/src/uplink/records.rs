//! The JSON records that both systems carry.

use crate::random::Random;
use crate::workload::flights;

/// The first flights of the month, in their order. They have 415 bytes on average.
pub(super) fn flights(count: usize) -> Vec<String> {
    let text = flights::json_lines();
    text.lines().filter(|line| line.contains(r#""kind":"flight""#)).take(count).map(str::to_owned).collect()
}

/// Readings of 57 bytes from 20 sensors. Their values are uniformly random, so they compress worse than real ones.
pub(super) fn readings(count: usize) -> Vec<String> {
    let mut random = Random::new(1, 0);
    let reading = |number| {
        let (sensor, n) = (random.below(20), 100_000 + number);
        let (temp, humidity) = (15.0 + 10.0 * random.unit(), 30.0 + 40.0 * random.unit());
        format!(r#"{{"sensor":"s-{sensor:02}","n":{n},"temp":{temp:.2},"humidity":{humidity:.1}}}"#)
    };
    (0..count).map(reading).collect()
}

/// Records of about 570 bytes of random text, which stay a long backlog despite compression.
pub(super) fn bulky(count: usize) -> Vec<String> {
    let mut random = Random::new(2, 0);
    let letters: Vec<char> = ('#'..='~').filter(|letter| *letter != '\\').collect();
    let record = |n| {
        let text: String = (0..550).map(|_| *random.pick(&letters)).collect();
        format!(r#"{{"n":{n},"text":"{text}"}}"#)
    };
    (0..count).map(record).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_reading_has_57_bytes() {
        assert!(super::readings(1_000).iter().all(|reading| reading.len() == 57));
    }
}
