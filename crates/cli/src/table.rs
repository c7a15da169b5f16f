//! Text tables and number formats for human-readable output.

use std::fmt;

/// A longer cell, such as a long filter, widens only its own row.
const MAX_COLUMN_WIDTH: usize = 120;

/// Rows of cells under a heading. Numeric columns are right-aligned.
pub(crate) struct Table {
    heading: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(heading: &[&str]) -> Table {
        Table { heading: heading.iter().map(|&cell| cell.to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row; it must have as many cells as the heading.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let row: Vec<_> = cells.into_iter().map(|cell| printable(&cell)).collect();
        debug_assert_eq!(row.len(), self.heading.len());
        self.rows.push(row);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Keeps the first rows, and returns the number of rows removed.
    pub(crate) fn truncate(&mut self, rows: usize) -> usize {
        self.rows.drain(rows.min(self.rows.len())..).len()
    }
}

impl fmt::Display for Table {
    /// Indents every line by two spaces, and writes no final newline.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.heading.len();
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| &row[column]).chain([&self.heading[column]]);
            cells.map(|cell| cell.chars().count()).filter(|&width| width <= MAX_COLUMN_WIDTH).max().unwrap_or(0)
        };
        let widths: Vec<_> = (0..columns).map(width).collect();
        let numeric = |column: usize| {
            let mut values = self.rows.iter().map(|row| &row[column]).filter(|cell| *cell != "-").peekable();
            values.peek().is_some() && values.all(|cell| is_number(cell))
        };
        let right: Vec<_> = (0..columns).map(numeric).collect();

        for (line, row) in [&self.heading].into_iter().chain(&self.rows).enumerate() {
            let mut text = String::new();
            for (column, cell) in row.iter().enumerate() {
                let width = widths[column];
                text += "  ";
                text += &if right[column] { format!("{cell:>width$}") } else { format!("{cell:<width$}") };
            }
            let newline = if line > 0 { "\n" } else { "" };
            write!(f, "{newline}{}", text.trim_end())?;
        }
        Ok(())
    }
}

/// Escapes control characters, so that a name chosen by a user cannot break a line or control the terminal.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() { escaped.extend(character.escape_debug()) } else { escaped.push(character) }
    }
    escaped
}

/// Whether a cell is a number, with an optional fraction and unit.
fn is_number(cell: &str) -> bool {
    let number = cell.split(' ').next().unwrap_or_default();
    number.starts_with(|c: char| c.is_ascii_digit())
        && number.chars().all(|c| c.is_ascii_digit() || c == ',' || c == '.')
}

/// Formats a duration in one unit: 3 h.
pub(crate) fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}

/// Formats a count with thousands separators: 29,230.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with a singular or plural noun: `1 broker`, `2 brokers`.
pub(crate) fn counted(number: u64, one: &str, many: &str) -> String {
    format!("{} {}", count(number), if number == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_right_aligned() {
        let mut table = Table::new(&["name", "n"]);
        table.row(["a".into(), count(7)]);
        table.row(["longer".into(), count(1_234_567)]);
        assert_eq!(table.to_string(), "  name            n\n  a               7\n  longer  1,234,567");
    }

    #[test]
    fn a_very_long_cell_widens_its_own_row_alone() {
        let mut table = Table::new(&["a", "b"]);
        table.row(["x".repeat(MAX_COLUMN_WIDTH + 1), "y".into()]);
        table.row(["xy".into(), "z".into()]);
        assert_eq!(table.to_string(), format!("  a   b\n  {}  y\n  xy  z", "x".repeat(MAX_COLUMN_WIDTH + 1)));
    }

    #[test]
    fn missing_numbers_and_control_characters_keep_the_columns_aligned() {
        let mut table = Table::new(&["name", "count"]);
        table.row(["a\nb".into(), "-".into()]);
        table.row(["c".into(), count(7)]);
        assert_eq!(table.to_string(), "  name  count\n  a\\nb      -\n  c         7");
    }

    #[test]
    fn an_empty_table_is_its_heading() {
        assert_eq!(Table::new(&["a", "b"]).to_string(), "  a  b");
    }

    #[test]
    fn counts() {
        for (number, text) in [(0, "0"), (999, "999"), (1000, "1,000"), (29_230, "29,230"), (1_000_000, "1,000,000")] {
            assert_eq!(count(number), text);
        }
        assert_eq!(counted(1, "line", "lines"), "1 line");
        assert_eq!(counted(0, "line", "lines"), "0 lines");
    }
}
