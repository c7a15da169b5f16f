//! Lines that spreadsheets write above the header of a table: a `sep=;` directive, a title, or empty rows.

use super::Text;
use super::numbers::{Decimal, Notation};
use super::rows::{Row, Rows};

const DELIMITERS: &[u8] = b",;|\t";

/// The number of rows that are searched for the header.
const SEARCHED_ROWS: usize = 50;

/// Returns the delimiter that Excel's `sep=` directive in the first line declares.
pub fn declared_delimiter(head: &[u8]) -> Option<u8> {
    let line = head.split(|byte| matches!(byte, b'\r' | b'\n')).next()?;
    let (keyword, rest) = line.strip_prefix(b"\"").unwrap_or(line).split_at_checked(4)?;
    let (&delimiter, padding) = rest.split_first()?;
    let is_directive = keyword.eq_ignore_ascii_case(b"sep=")
        && DELIMITERS.contains(&delimiter)
        && padding.iter().all(|&byte| byte == delimiter || byte == b'"');
    is_directive.then_some(delimiter)
}

/// Returns a hint that skips the lines above the header, if the header appears to be below the first row.
///
/// These lines are never skipped automatically: a wrong guess would turn a row of data into the header.
pub(super) fn title_hint(head: &[u8]) -> Option<String> {
    let candidates = DELIMITERS.iter().filter_map(|&delimiter| widest_row(head, delimiter));
    let line = candidates.max_by_key(|row| row.width).filter(|row| row.is_lower_header)?.line;
    Some(format!(
        "the header must be the first line; if it is line {line}, skip the lines above it: \
         `tail -n +{line} FILE | enroute pub -` (FILE must be uncompressed UTF-8)"
    ))
}

struct WidestRow {
    line: u64,
    width: usize,
    /// Whether the row could be a header and has other rows above it.
    is_lower_header: bool,
}

/// Finds the first of the rows with the most named columns.
fn widest_row(head: &[u8], delimiter: u8) -> Option<WidestRow> {
    let mut rows = Rows::new(Text::from_bytes(head), delimiter);
    if declared_delimiter(head).is_some() {
        rows.next(&mut || ()).ok()?;
    }
    let mut widest: Option<WidestRow> = None;
    for index in 0..SEARCHED_ROWS {
        if !rows.next(&mut || ()).ok()? {
            break;
        }
        let width = width(&rows.row);
        if width > widest.as_ref().map_or(1, |widest| widest.width) {
            let is_lower_header = index > 0 && rows.row.cells().take(width).all(could_be_name);
            widest = Some(WidestRow { line: rows.row.line, width, is_lower_header });
        }
    }
    widest
}

/// Counts the cells before the first empty one. The first cell may be empty, because row labels often have no name.
fn width(row: &Row) -> usize {
    1 + row.cells().skip(1).take_while(|cell| !cell.trim_ascii().is_empty()).count()
}

fn could_be_name(cell: &[u8]) -> bool {
    Notation::Guessed(Decimal::Point).number(String::from_utf8_lossy(cell).trim()).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directive_declares_a_delimiter() {
        for (text, expected) in [
            ("sep=,\na,b\n", Some(b',')),
            ("SEP=;\r\na;b\r\n", Some(b';')),
            ("\"sep=|\"\n", Some(b'|')),
            ("sep=\t\t\n", Some(b'\t')),
            ("sep=,oct=\n", None),
            ("sep=\n", None),
            ("sep,oct\n", None),
            ("", None),
        ] {
            assert_eq!(declared_delimiter(text.as_bytes()), expected, "{text:?}");
        }
    }

    #[test]
    fn the_hint_names_the_line_of_the_header() {
        for (text, expected) in [
            ("Orders,,\nid,city,amount\n1,Leeds,2.5\n", Some(2)),
            ("Orders,,\n,,\nid,city,amount\n1,Leeds,2.5\n", Some(3)),
            ("Orders, all\r\n\r\nExported;today\r\n\r\nid;city;amount\r\n1;Leeds;2,5\r\n", Some(5)),
            ("sep=;\nOrders;;January\n;city;amount\n1;Leeds;2\n", Some(3)),
            ("id,,amount\n1,Leeds,2.5\n", None),
            ("id,city\n1,Leeds\n", None),
            ("one\ntwo\n", None),
        ] {
            let hint = title_hint(text.as_bytes());
            assert_eq!(hint.is_some(), expected.is_some(), "{text:?}: {hint:?}");
            if let (Some(hint), Some(line)) = (hint, expected) {
                assert!(hint.contains(&format!("tail -n +{line} ")), "{text:?}: {hint}");
            }
        }
    }
}
