//! Finds the delimiter of a table. One **fits** if it gives the header and the rows equally many cells, at least two.

use super::preamble::declared_delimiter;
use super::rows::{Row, Rows};
use super::source::MAX_SNIFF_BYTES;
use super::{InputError, Text};

/// Reads the value of `--delimiter`.
pub fn parse_delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [delimiter] if !b"\"\r\n".contains(delimiter) => Ok(*delimiter),
        _ => Err("expected one ASCII character other than a quote, such as ';', or `tab`".to_owned()),
    }
}

/// Returns the only one of the `known` delimiters that fits, or `None` if the input is not a table.
pub(super) fn detect(head: &[u8], known: &[u8]) -> Result<Option<u8>, InputError> {
    if let Some(declared) = declared_delimiter(head) {
        return Ok(Some(declared));
    }
    let candidates = Vec::from_iter(known.iter().filter_map(|&delimiter| Trial::of(head, delimiter)));
    if candidates.len() <= 1 {
        // A later row with other cells is an error of its own.
        return Ok(candidates.first().map(|only| only.delimiter));
    }
    let mut fitting = Vec::from_iter(candidates.iter().filter(|trial| trial.fits_all));
    if fitting.len() > 1 {
        fitting.retain(|trial| !trial.splits_quotes);
    }
    match fitting[..] {
        [only] => Ok(Some(only.delimiter)),
        _ => Err(unclear("the cells may be separated by", candidates.iter().map(|trial| trial.delimiter))),
    }
}

/// Returns the delimiter of an input that is known to be CSV. If none fits, the header alone decides.
pub(super) fn of_csv(head: &[u8]) -> Result<u8, InputError> {
    let splits_header = |delimiter: &u8| {
        let mut rows = Rows::new(Text::from_bytes(head), *delimiter);
        rows.next(&mut || ()).unwrap_or(false) && rows.row.cells().len() > 1
    };
    match detect(head, b",;|")? {
        Some(delimiter) => Ok(delimiter),
        None if !splits_header(&b',')
            && let Some(other) = b";|".iter().copied().find(splits_header) =>
        {
            Err(unclear(
                "the first row does not fit the header; the cells may be separated by",
                [other, b','].into_iter(),
            ))
        }
        None => Ok(b','),
    }
}

/// Returns the delimiter of a `.tsv` file that tabs do not fit. It has a single column, unless another one fits.
pub(super) fn of_single_column(head: &[u8]) -> Result<u8, InputError> {
    match detect(head, b",;|")? {
        Some(other) => Err(unclear("the cells of this .tsv file may be separated by", [other, b'\t'].into_iter())),
        None => Ok(b'\t'),
    }
}

fn unclear(problem: &str, delimiters: impl Iterator<Item = u8>) -> InputError {
    let name =
        |delimiter: u8| if delimiter == b'\t' { "tab".to_owned() } else { format!("'{}'", char::from(delimiter)) };
    let names = Vec::from_iter(delimiters.map(name));
    let options = Vec::from_iter(names.iter().map(|name| format!("--delimiter {name}")));
    InputError::new(format!("{problem} {}", names.join(" or by "))).hint(format!("add {}", options.join(" or ")))
}

/// The result of splitting the start of an input.
struct Trial {
    delimiter: u8,
    /// Whether it also fits the rows after the first one.
    fits_all: bool,
    /// Whether a heading has a quote, as the parts of a quoted one do.
    splits_quotes: bool,
}

impl Trial {
    /// Returns `None` unless the delimiter fits the first row. Without any row, the header must look like one.
    fn of(head: &[u8], delimiter: u8) -> Option<Trial> {
        let mut rows = Rows::new(Text::from_bytes(head), delimiter);
        let advance = |rows: &mut Rows| rows.next(&mut || ()).unwrap_or(false);
        if !advance(&mut rows) || rows.row.cells().len() < 2 || is_log_or_json_line(&rows.row) {
            return None;
        }
        let (width, has_names) = (rows.row.cells().len(), has_names(&rows.row));
        let splits_quotes = rows.row.cells().any(|cell| cell.contains(&b'"'));
        // A long cell, or one with several lines, can reach beyond the start of the input.
        let may_be_cut = has_names || head.len() == MAX_SNIFF_BYTES;
        let fits = |rows: &Rows, may_be_cut| {
            rows.row.cells().len() == width || may_be_cut && rows.is_last && rows.row.cells().len() < width
        };
        let is_table = if advance(&mut rows) { fits(&rows, may_be_cut) } else { has_names };
        let mut fits_all = is_table;
        while fits_all && advance(&mut rows) {
            fits_all = fits(&rows, true);
        }
        is_table.then_some(Trial { delimiter, fits_all, splits_quotes })
    }
}

/// Whether all cells look like column names, and not like values, pairs such as `a=1`, or prose with a space after each
/// comma.
fn has_names(row: &Row) -> bool {
    !row.original.windows(2).any(|pair| pair == b", ")
        && row.cells().all(|cell| {
            let cell = String::from_utf8_lossy(cell);
            !cell.contains(['=', ':']) && cell.chars().next().is_none_or(|first| first.is_alphabetic() || first == '_')
        })
}

/// Whether a row is a log line that starts with a time, or the tail of a JSON object, and therefore not a header.
fn is_log_or_json_line(row: &Row) -> bool {
    let first = row.cells().next().map(String::from_utf8_lossy).unwrap_or_default();
    let begins_with_time = first.starts_with(|first: char| first.is_ascii_digit()) && first.contains(':');
    begins_with_time || row.original.windows(2).any(|pair| pair == b"\":")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_delimiter_without_a_rival_is_detected() {
        for (text, expected) in [
            ("name,delay\nUA1,5\n", Ok(Some(b','))),
            ("station;00:00;01:00\nA;5;6\n", Ok(Some(b';'))),
            ("2026-12-24 20:00:00,123 INFO start\n2026-12-24 20:00:01,456 WARN disk full\n", Ok(None)),
            ("1\",\"b\":2}\n{\"a\":\"1\",\"b\":2}\n", Ok(None)),
            ("Hello, world\n", Ok(None)),
            ("a,b\n1,2\n3\n4,5\n", Ok(Some(b','))),
            ("Room;Temperature, C\ncellar;11,5\n", Err(())),
            ("Room;Floor;Temperature, C\ncellar;0;11,5\n", Err(())),
            ("Room;Temperature, C\ncellar;11,5\nattic;24\n", Ok(Some(b';'))),
            ("id,\"a;b\"\n1,\"x;y\"\n", Ok(Some(b','))),
        ] {
            let detected = detect(text.as_bytes(), b",;|\t");
            assert_eq!(
                detected.map_err(|error| assert!(error.hint.unwrap().contains("--delimiter ';'"))),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn a_first_row_may_reach_beyond_the_start_of_the_input() {
        let long = format!("id;at:utc;trace;n\n1;2;{}", "x".repeat(MAX_SNIFF_BYTES));
        for head in [&long[..MAX_SNIFF_BYTES], "id;trace;n\n1;\"a\nb, c\n"] {
            assert_eq!(detect(head.as_bytes(), b",;|\t").ok(), Some(Some(b';')));
        }
    }

    #[test]
    fn a_short_first_row_does_not_turn_a_table_into_one_column() {
        assert!(of_csv(b"a;b;c\n1;2\n").unwrap_err().hint.unwrap().contains("--delimiter ';'"));
        for text in ["a,b,c\n1,2\n", "a\n1;2\n"] {
            assert_eq!(of_csv(text.as_bytes()).ok(), Some(b','), "{text}");
        }
    }

    #[test]
    fn a_tsv_file_is_not_split_at_another_delimiter() {
        assert_eq!(of_single_column(b"a\n1\n").ok(), Some(b'\t'));
        assert!(of_single_column(b"Temperature, C\n11,5\n").is_err());
    }
}
