//! Edge lists with one link per line: CSV with or without a header, and other separators.

use super::parsed::{Parsed, number, plain};
use super::rocketfuel;
use std::collections::BTreeMap;

/// The accepted column names for the two ends.
const FROM: [&str; 12] =
    ["source", "from", "src", "a", "node1", "nodea", "u", "start", "origin", "sourcenode", "end1", "site1"];
const TO: [&str; 12] =
    ["target", "to", "dst", "b", "node2", "nodeb", "v", "end", "destination", "targetnode", "end2", "site2"];

/// Reads a list of links.
pub(super) fn read(text: &str) -> Result<Parsed, String> {
    let lines: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(['#', '%'])).collect();
    let Some(&first) = lines.first() else { return Err("the file is empty".into()) };
    if rocketfuel::link(first).is_some() {
        return rocketfuel(&lines);
    }
    let separator = [b';', b'\t', b','].into_iter().find(|&sign| first.as_bytes().contains(&sign));
    let rows = match separator {
        Some(separator) => separated(&lines.join("\n"), separator)?,
        None => lines.iter().map(|line| words(line)).collect(),
    };
    let mut parsed = Parsed::default();
    let head: Vec<String> = rows[0].iter().map(|name| plain(name)).collect();
    let column = |names: &[&str]| head.iter().position(|name| names.contains(&name.as_str()));
    let columns = column(&FROM).zip(column(&TO)).filter(|(from, to)| from != to);
    let (from, to) = columns.unwrap_or((0, 1));
    // A row of words above numbers is also a header.
    let third = |row: &Vec<String>| row.get(2).is_some_and(|cell| number(cell).is_some());
    let headless = columns.is_none() && (third(&rows[0]) || !rows.iter().any(third));
    if headless && rows.iter().any(third) {
        parsed.note("the file has no header, so the third column is read as the delay in milliseconds");
    }
    for (line, row) in rows.iter().enumerate().skip(usize::from(!headless)) {
        let end = |column: usize| row.get(column).map(|name| name.trim()).filter(|name| !name.is_empty());
        // Prose also contains spaces, but no numbers after the first two words.
        let is_text = separator.is_none() && row.iter().skip(2).any(|word| number(word).is_none());
        let (Some(from), Some(to)) = (end(from), end(to).filter(|_| !is_text)) else {
            let row: String = row.join(" ").chars().take(60).collect();
            return Err(format!("line {} of the edge list does not name two brokers: {row:?}", line + 1));
        };
        let attributes: BTreeMap<String, String> = match headless {
            true if third(row) => [("delayms".into(), row[2].clone())].into(),
            true => BTreeMap::new(),
            false => head.iter().cloned().zip(row.iter().cloned()).collect(),
        };
        parsed.link([from, to], attributes);
    }
    Ok(parsed)
}

fn rocketfuel(lines: &[&str]) -> Result<Parsed, String> {
    let mut parsed = Parsed::default();
    parsed.note("the numbers are read as latencies in milliseconds; do not import a file of Rocketfuel weights");
    for line in lines {
        let ([from, to], delay) = rocketfuel::link(line).ok_or_else(|| format!("invalid link: {line}"))?;
        parsed.link([&from, &to], BTreeMap::from([("delayms".to_owned(), delay)]));
    }
    Ok(parsed)
}

fn separated(text: &str, separator: u8) -> Result<Vec<Vec<String>>, String> {
    let mut reader = csv::ReaderBuilder::new();
    reader.has_headers(false).flexible(true).delimiter(separator).trim(csv::Trim::All);
    let rows = reader.from_reader(text.as_bytes()).into_records();
    rows.map(|row| row.map(|row| row.iter().map(str::to_owned).collect()).map_err(|error| error.to_string())).collect()
}

/// Splits a line at spaces, and ignores a trailing Python dictionary.
fn words(line: &str) -> Vec<String> {
    line.split('{').next().unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}
