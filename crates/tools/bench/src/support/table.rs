//! The Markdown table of a comparison with other brokers.

use crate::forward::process::Process;
use crate::report::median;
use std::fmt::{self, Write};

/// One run of one broker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) events: f64,
    pub(crate) seconds: f64,
    /// The CPU time of the broker, and that of the clients.
    pub(crate) server_seconds: f64,
    pub(crate) client_seconds: f64,
}

/// A table with each broker's median rate and CPU time, and the ratio of the first broker's rate to the best other one.
pub(crate) struct Rates {
    text: String,
    /// The largest share of one core that the clients of each broker used.
    client_loads: Vec<(String, f64)>,
}

impl Rates {
    pub(crate) fn new(subject: &str, unit: &str, brokers: &[Process]) -> Rates {
        let mut header: Vec<String> = Vec::new();
        for broker in brokers {
            header.extend([format!("{}, {unit}", broker.name), "CPU µs".to_owned()]);
        }
        header.extend((brokers.len() > 1).then(|| "ratio".to_owned()));
        let text = format!("| {subject} | {} |\n| --- |{}\n", header.join(" | "), " ---: |".repeat(header.len()));
        Rates { text, client_loads: brokers.iter().map(|broker| (broker.name.clone(), 0.0)).collect() }
    }

    /// Adds a row from the runs of each broker.
    pub(crate) fn add_row(&mut self, name: &str, samples: &[Vec<Sample>]) {
        let (mut row, mut rates) = (format!("| {name} |"), Vec::new());
        for (runs, (_, client_load)) in samples.iter().zip(&mut self.client_loads) {
            let rate = median(runs.iter().map(|run| run.events / run.seconds));
            let microseconds = median(runs.iter().map(|run| run.server_seconds / run.events * 1e6));
            *client_load = client_load.max(median(runs.iter().map(|run| run.client_seconds / run.seconds)));
            let rates_of_runs = runs.iter().map(|run| run.events / run.seconds);
            let _ = write!(row, " {} | {} |", with_spread(rates_of_runs), rounded(microseconds));
            rates.push(rate);
        }
        if let Some(best) = rates.iter().skip(1).copied().reduce(f64::max) {
            let _ = write!(row, " {:.1} |", rates[0] / best);
        }
        let _ = writeln!(self.text, "{row}");
    }
}

impl fmt::Display for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.text)?;
        for (name, load) in &self.client_loads {
            writeln!(f, "The clients of {name} used at most {:.0} % of a core.", load * 100.0)?;
        }
        Ok(())
    }
}

/// Formats the median of some runs, and half their range as a percentage of it.
pub(crate) fn with_spread(runs: impl Iterator<Item = f64> + Clone) -> String {
    let range = runs.clone().fold(0.0, f64::max) - runs.clone().fold(f64::INFINITY, f64::min);
    let middle = median(runs);
    format!("{} ±{:.0} %", rounded(middle), if middle > 0.0 { range / middle * 50.0 } else { 0.0 })
}

/// Formats a number that is not negative with three significant digits and thousands separators.
pub(crate) fn rounded(number: f64) -> String {
    let number: f64 = format!("{number:.2e}").parse().unwrap_or(number);
    if number < 100.0 {
        let decimals = if number > 0.0 { 2.0 - number.log10().floor() } else { 0.0 };
        return format!("{number:.*}", decimals as usize);
    }
    let mut text = format!("{number:.0}");
    for position in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spread_is_half_the_range() {
        assert_eq!(with_spread([1_300.0, 900.0, 1_000.0].into_iter()), "1,000 ±20 %");
        assert_eq!(with_spread([0.0].into_iter()), "0 ±0 %");
    }

    #[test]
    fn numbers_have_three_significant_digits() {
        let numbers = [0.0, 0.012_345, 1.0, 9.999, 99.96, 123.4, 1_234.0, 999_999.0, 12_345_678.0];
        let expected = ["0", "0.0123", "1.00", "10.0", "100", "123", "1,230", "1,000,000", "12,300,000"];
        assert_eq!(numbers.map(rounded), expected);
    }
}
