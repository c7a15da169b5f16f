//! Edge lists with one link per line: spreadsheets as CSV with or without a header, and other separators.

use super::columns::Quantity;
use super::parsed::{Parsed, number, plain};
use super::rocketfuel;
use enroute_input::files::{declared_delimiter, split_table};
use std::collections::{BTreeMap, BTreeSet};

/// The column names for the two ends, best first. One of [`NOUNS`] may precede or follow them, as in `Site A`.
const ENDS: [[&str; 2]; 13] = [
    ["from", "to"],
    ["source", "target"],
    ["source", "destination"],
    ["source", "dest"],
    ["src", "dst"],
    ["src", "dest"],
    ["origin", "destination"],
    ["a", "b"],
    ["a", "z"],
    ["u", "v"],
    ["1", "2"],
    ["local", "remote"],
    ["start", "end"],
];
const NOUNS: [&str; 11] = ["", "node", "site", "end", "broker", "host", "router", "city", "office", "location", "name"];

const SEPARATORS: [u8; 4] = *b";\t,|";

/// The number of lines that are searched for the header.
const SEARCHED_LINES: usize = 50;

const EXPECTED: &str = "expected one link per row, with its ends in the columns \"from\" and \"to\"";

struct Row {
    /// Counts from 1.
    line: usize,
    cells: Vec<String>,
}

impl Row {
    fn cell(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", String::as_str)
    }

    fn is_number(&self, column: usize) -> bool {
        number(self.cell(column)).is_some()
    }

    fn has_numbers(&self) -> bool {
        (2..self.cells.len()).any(|column| self.is_number(column))
    }

    /// The columns of the two ends, if this row is a header that names them.
    fn ends(&self) -> Option<[usize; 2]> {
        let column = |name: &str| {
            let is_end = |heading: String| {
                let rests = NOUNS.iter().flat_map(|noun| [heading.strip_prefix(noun), heading.strip_suffix(noun)]);
                rests.flatten().any(|rest| rest == name)
            };
            self.cells.iter().position(|cell| number(cell).is_none() && is_end(plain(cell)))
        };
        let unpaired = |side: usize| ENDS.iter().find_map(|pair| column(pair[side]));
        let pair = ENDS.into_iter().find_map(|[from, to]| Some([column(from)?, column(to)?]));
        pair.or_else(|| Some([unpaired(0)?, unpaired(1)?]))
    }
}

/// Reads a list of links.
pub(super) fn read(text: &str) -> Result<Parsed, String> {
    // Skipped lines stay as empty ones, so that errors name the right line.
    let mut lines: Vec<&str> = text.lines().map(|line| if is_comment(line.trim()) { "" } else { line }).collect();
    let declared = declared_delimiter(text.as_bytes()).inspect(|_| lines[0] = "");
    let filled = Vec::from_iter(lines.iter().map(|line| line.trim()).filter(|line| !line.is_empty()));
    let first = filled.first().ok_or("the file is empty")?;
    if rocketfuel::link(first).is_some() {
        return rocketfuel(&filled);
    }
    let top = &lines[..lines.len().min(SEARCHED_LINES)];
    let separator = declared
        .or_else(|| SEPARATORS.into_iter().find(|&sign| rows(top, Some(sign)).is_ok_and(|it| header(&it).is_some())))
        .or_else(|| SEPARATORS.into_iter().find(|sign| first.as_bytes().contains(sign)));
    let rows = rows(&lines, separator)?;
    let mut parsed = Parsed { has_semicolons: separator == Some(b';'), ..Parsed::default() };
    if separator.is_none() && filled.iter().any(|line| line.contains("{'")) {
        parsed.note("the attributes in braces are not used; export the network as GraphML to keep them");
    }
    let (headings, ends, body) = layout(&rows, &mut parsed)?;
    for row in body.iter().filter(|row| row.cells != headings) {
        let names = ends.map(|column| row.cell(column));
        // Prose also contains spaces, but no numbers after the first two words.
        let is_text = separator.is_none() && (2..row.cells.len()).any(|column| !row.is_number(column));
        if is_text || names.contains(&"") {
            let text: String = row.cells.join(" ").chars().take(60).collect();
            return Err(format!("line {} of the edge list does not name two brokers: {text:?}", row.line));
        }
        let mut attributes = BTreeMap::new();
        for (column, cell) in row.cells.iter().enumerate().filter(|(column, _)| !ends.contains(column)) {
            let heading = headings.get(column).filter(|heading| !heading.is_empty());
            if heading.is_some() || !cell.is_empty() {
                let name = attribute(column, heading);
                let unnamed = || format!("column {}", column + 1);
                parsed.headings.entry(name.clone()).or_insert_with(|| heading.cloned().unwrap_or_else(unnamed));
                attributes.insert(name, cell.clone());
            }
        }
        parsed.link(names, attributes);
    }
    Ok(parsed)
}

/// The name of a column's attribute. It is the position, because headings may repeat, except for the speeds of the
/// Topology Zoo, which are combined by name.
fn attribute(column: usize, heading: Option<&String>) -> String {
    let is_speed = |name: &String| ["linkspeed", "linkspeedunits"].contains(&name.as_str());
    heading.map(|heading| plain(heading)).filter(is_speed).unwrap_or_else(|| format!("{column:06}"))
}

/// A lone `#` before a separator is the heading of row numbers.
fn is_comment(line: &str) -> bool {
    line.starts_with(['#', '%']) && !line[1..].starts_with([',', ';'])
}

/// Finds the header that names both ends, which may have a title above it. Returns its index and their columns.
fn header(rows: &[Row]) -> Option<(usize, [usize; 2])> {
    let (index, ends) = rows.iter().take(SEARCHED_LINES).enumerate().find_map(|(at, row)| Some((at, row.ends()?)))?;
    let (row, width) = (&rows[index], |row: &Row| row.cells.iter().filter(|cell| !cell.is_empty()).count());
    // Brokers may have such names too, as in the link `a,b,5`.
    let names = ends.map(|end| row.cell(end));
    let recurs = |other: &Row| other.cells != row.cells && ends.iter().any(|&end| names.contains(&other.cell(end)));
    let has_quantity = row.cells.iter().any(|cell| !cell.starts_with(char::is_numeric) && Quantity::of(cell).is_some());
    let is_link = !has_quantity && (row.is_number(2) || rows.iter().any(recurs));
    (!is_link && rows[..index].iter().all(|title| width(title) < width(row))).then_some((index, ends))
}

/// The headings, the columns of the two ends, and the rows with links.
type Layout<'a> = (Vec<String>, [usize; 2], &'a [Row]);

fn layout<'a>(rows: &'a [Row], parsed: &mut Parsed) -> Result<Layout<'a>, String> {
    let (first, rest) = rows.split_first().ok_or("the file is empty")?;
    let labels = BTreeSet::from_iter(rest.iter().map(|row| row.cell(0)));
    let across = &first.cells[1..];
    let is_square = across.len() > 1 && across.len() == rest.len() && across.len() == labels.len();
    if is_square && (first.cell(0).is_empty() || !first.has_numbers()) && across.iter().all(|it| labels.contains(&**it))
    {
        return Err(format!("the table is a matrix; {EXPECTED}"));
    }
    if let Some((index, ends)) = header(rows) {
        if index > 0 {
            parsed.note(format!("skipped the text above the header in line {}", rows[index].line));
        }
        return Ok((rows[index].cells.clone(), ends, &rows[index + 1..]));
    }
    // A row of words above numbers is also a header.
    let is_measured = |row: &Row| row.cells.iter().skip(2).any(|cell| cell.starts_with(char::is_numeric));
    let heads_numbers = !first.is_number(1) && rest.iter().all(|row| row.is_number(1));
    let has_header = !is_measured(first) && !rest.is_empty() && (rest.iter().any(is_measured) || heads_numbers);
    let body = if has_header { rest } else { rows };
    check_ends(has_header.then_some(first), body)?;
    if has_header {
        parsed.note(format!("the columns {:?} and {:?} are read as the ends of a link", first.cell(0), first.cell(1)));
        return Ok((first.cells.clone(), [0, 1], body));
    }
    if !rows.iter().any(|row| row.cell(2).starts_with(char::is_numeric) || row.is_number(2)) {
        parsed.note(format!("found no header, so {:?} and {:?} are read as brokers", first.cell(0), first.cell(1)));
        return Ok((Vec::new(), [0, 1], body));
    }
    parsed.note("the file has no header, so the third column is read as the delay in milliseconds");
    Ok((["", "", "delay (ms)"].map(str::to_owned).into(), [0, 1], body))
}

/// Refuses a table whose first two columns, which have no known heading, do not look like brokers.
fn check_ends(header: Option<&Row>, body: &[Row]) -> Result<(), String> {
    let headings = header.into_iter().flat_map(|header| &header.cells);
    if headings
        .map(|heading| plain(heading))
        .any(|name| name.starts_with("longitude") || name == "lon" || name == "lng")
    {
        return Err(format!("the table lists places, which belong in --places; {EXPECTED}"));
    }
    let is_numeric = |column| 2 * body.iter().filter(|row| row.is_number(column)).count() > body.len();
    let has_fractions = body.iter().any(|row| row.is_number(1) && row.cell(1).contains(['.', ',']));
    // Brokers may be numbered, but then at both ends. Only a short list without a header may link `hub` to `1`.
    let is_wide = header.is_some() || body.iter().any(|row| row.cells.len() > 3);
    if is_numeric(1) && !is_numeric(0) && (has_fractions || is_wide) {
        let heading = header.map(|header| format!(", {:?},", header.cell(1))).unwrap_or_default();
        return Err(format!("the second column{heading} has numbers instead of brokers; {EXPECTED}"));
    }
    Ok(())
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

/// The rows that have any content. Without a separator, the cells are words.
fn rows(lines: &[&str], separator: Option<u8>) -> Result<Vec<Row>, String> {
    let mut rows = match separator {
        Some(separator) => {
            let rows = split_table(&lines.join("\n"), separator).map_err(|error| error.to_string())?;
            Vec::from_iter(rows.into_iter().map(|(line, cells)| Row { line, cells }))
        }
        None => lines.iter().zip(1..).map(|(text, line)| Row { line, cells: words(text) }).collect(),
    };
    rows.retain(|row| row.cells.iter().any(|cell| !cell.is_empty()));
    Ok(rows)
}

/// Splits a line at spaces, and ignores a trailing Python dictionary.
fn words(line: &str) -> Vec<String> {
    line.split('{').next().unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}
