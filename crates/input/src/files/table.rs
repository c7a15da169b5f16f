//! Converts a table with a header row to JSON records. A column's type is inferred from all of its cells: one postal
//! code such as 01234 makes the whole column text.

use super::InputError;
use super::numbers::{Decimal, Notation};
use super::preamble::{declared_delimiter, title_hint};
use super::records::{Record, RecordOptions, Warnings};
use super::rows::Rows;
use super::{NOT_UTF8, Reader, Source, Text};
use std::borrow::Cow;
use std::collections::HashSet;
use std::io::{self, Cursor};

/// Common spellings of a missing value. In a text column, only the first two count as missing.
const MISSING: [&str; 7] = ["", "\\N", "NA", "N/A", "NaN", "NULL", "None"];
/// Those of them that are also words. They are missing only beside numbers, booleans or times.
const WORDS: [&str; 3] = ["NA", "N/A", "None"];
/// The name of a first column that has values but no heading, as pandas and R write their row labels.
const FIRST_COLUMN: &str = "column1";

pub(super) struct Table {
    rows: Rows,
    columns: Vec<Column>,
    notation: Notation,
    /// The current row as JSON.
    json: String,
    /// Warnings to report with the next row.
    warnings: Warnings,
}

#[derive(Default)]
struct Column {
    /// It is empty only if the first rows have no value.
    name: String,
    kind: Kind,
    /// The number of numeric or boolean cells.
    typed: u64,
    texts: u64,
    words: u64,
    /// Whether the reading of one of the [`WORDS`] has been reported.
    has_warned_of_word: bool,
    is_time: bool,
    /// Whether a type mismatch has been reported.
    has_warned_of_type: bool,
    /// Whether the guess of a decimal comma has been reported.
    has_warned_of_comma: bool,
}

/// The type of a column or cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    /// No value has been seen.
    #[default]
    Unknown,
    Bool,
    Number,
    Text,
}

impl Table {
    /// Returns the start of the header, for messages.
    pub(super) fn header(&self) -> String {
        let names: Vec<&str> = self.columns.iter().map(|column| &*column.name).collect();
        names.join(",").chars().take(60).collect()
    }

    /// Starts reading `text`, of which `head` is a prefix. A file is scanned once beforehand to infer the column types.
    /// For a pipe, they are inferred from the rows in `head`.
    pub(super) fn begin(
        source: &mut Source,
        head: Vec<u8>,
        text: Reader,
        delimiter: u8,
        options: &RecordOptions,
    ) -> Result<Table, InputError> {
        let has_directive = declared_delimiter(&head).is_some();
        let rows = |text: Reader| {
            let mut rows = Rows::new(Text::new(text), delimiter);
            if has_directive {
                rows.next(&mut || ()).map_err(failed)?;
            }
            Ok::<_, InputError>(rows)
        };
        // The last row of `head` may be incomplete.
        let length = head.iter().rposition(|&byte| byte == b'\n').map_or(head.len(), |end| end + 1);
        let first_rows = || -> Reader { Box::new(Cursor::new(head[..length].to_vec())) };
        let notation = match options.decimal {
            Some(decimal) => Notation::Given(decimal),
            None => Notation::Guessed(guess_decimal(rows(first_rows())?, delimiter).map_err(failed)?),
        };
        let (sample, text) = if source.is_file() { (text, None) } else { (first_rows(), Some(text)) };
        let (mut columns, warnings) = columns(rows(sample)?, notation, source.is_file()).map_err(failed)?;
        for column in &mut columns {
            column.is_time = options.times.contains(&column.name);
        }
        let text = text.map_or_else(|| source.text(), Ok)?;
        let mut table = Table::of(rows(text)?, columns, notation, warnings)?;
        table.check_header(&head)?;
        Ok(table)
    }

    /// Skips the header in `rows`.
    fn of(mut rows: Rows, columns: Vec<Column>, notation: Notation, warnings: Warnings) -> Result<Table, InputError> {
        rows.next(&mut || ()).map_err(failed)?;
        rows.check_quotes().map_err(failed)?;
        Ok(Table { rows, columns, notation, json: String::new(), warnings })
    }

    /// Checks that the header has unique column names.
    fn check_header(&mut self, head: &[u8]) -> Result<(), InputError> {
        if let Some(first) = self.columns.first_mut().filter(|it| it.name.is_empty() && it.kind != Kind::Unknown) {
            first.name = FIRST_COLUMN.to_owned();
            self.warnings
                .push((self.rows.row.line, format!("the first column has no name, and is called {FIRST_COLUMN:?}")));
        }
        let mut names = HashSet::new();
        for (number, column) in self.columns.iter().enumerate() {
            let name = column.name.as_str();
            if name.is_empty() && column.kind != Kind::Unknown {
                let hint = title_hint(head).unwrap_or_else(|| "give the column a name in the header row".to_owned());
                return Err(InputError::new(format!("column {} has values but no name", number + 1)).hint(hint));
            }
            if !name.is_empty() && !names.insert(name) {
                return Err(InputError::new(format!("two columns are named {name:?}")).hint("rename one of them"));
            }
        }
        let is_number = |column: &Column| self.notation.number(&column.name).is_some();
        if self.columns.iter().all(|column| is_number(column) == (column.kind == Kind::Number))
            && self.columns.iter().any(is_number)
        {
            let warning = "this row is used as the header, but it looks like data";
            self.warnings.push((self.rows.row.line, warning.to_owned()));
        }
        Ok(())
    }

    /// See [`Records::next`](super::records::Records::next).
    pub(super) fn next(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<Option<Record<'_>>> {
        let written = loop {
            if !self.rows.next(before_wait)? {
                return Ok(None);
            }
            self.rows.check_quotes()?;
            let written = self.write_json();
            // Skip the empty rows with which spreadsheets pad a table.
            if written.is_err() || self.json != "{}" {
                break written;
            }
        };
        Ok(Some(Record {
            line: self.rows.row.line,
            column: 0,
            json: written.map(|()| self.json.as_str()),
            original: self.rows.row.original.trim_ascii(),
            warnings: std::mem::take(&mut self.warnings),
        }))
    }

    /// Converts the current row to a JSON object.
    fn write_json(&mut self) -> Result<(), String> {
        let (row, columns) = (&self.rows.row, &mut self.columns);
        self.json.clear();
        self.json.push('{');
        if row.cells().len() != columns.len() && !row.original.trim_ascii().is_empty() {
            let count = row.cells().len();
            let cells = if count == 1 { "cell" } else { "cells" };
            return Err(format!("the row has {count} {cells}, but the header has {}", columns.len()));
        }
        for (number, (cell, column)) in (1..).zip(row.cells().zip(columns)) {
            let cell = std::str::from_utf8(cell).map_err(|_| NOT_UTF8)?;
            // A pipe may have a value where its first rows had none.
            if column.name.is_empty() && Kind::of(cell.trim(), self.notation) != Kind::Unknown {
                column.name = format!("column{number}");
            }
            let Some(value) = column.value(cell, self.notation, row.line, &mut self.warnings) else { continue };
            if self.json.len() > 1 {
                self.json.push(',');
            }
            self.json += &quoted(&column.name);
            self.json.push(':');
            self.json += &value;
        }
        self.json.push('}');
        Ok(())
    }
}

impl Column {
    /// Converts a cell to JSON, or returns `None` for a missing value.
    fn value<'c>(
        &mut self,
        cell: &'c str,
        notation: Notation,
        line: u64,
        warnings: &mut Warnings,
    ) -> Option<Cow<'c, str>> {
        let cell = cell.trim();
        if self.name.is_empty()
            || MISSING[..2].contains(&cell)
            || self.is_time && Kind::of(cell, notation) == Kind::Unknown
        {
            return None;
        }
        if self.kind == Kind::Text {
            return Some(quoted(cell).into());
        }
        let kind = Kind::of(cell, notation);
        if self.kind == Kind::Unknown {
            self.kind = kind;
            if kind == Kind::Text && !notation.decimal_hint(cell).is_empty() {
                warnings.push((line, self.text_column_warning(cell, notation)));
            }
        }
        match kind {
            // The JSON reader warns about NaN.
            Kind::Unknown if self.kind == Kind::Number && cell.eq_ignore_ascii_case("NaN") => Some("NaN".into()),
            Kind::Unknown => {
                if self.kind == Kind::Unknown && is_word(cell) && !std::mem::replace(&mut self.has_warned_of_word, true)
                {
                    let name = &self.name;
                    warnings
                        .push((line, format!("{name:?} is {cell:?} before any other value, and is read as missing")));
                }
                None
            }
            Kind::Bool if kind == self.kind => Some(cell.to_ascii_lowercase().into()),
            Kind::Number if kind == self.kind => {
                let number = notation.number(cell)?;
                let is_guess = notation == Notation::Guessed(Decimal::Comma) && cell.contains(',');
                if is_guess && !std::mem::replace(&mut self.has_warned_of_comma, true) {
                    let (name, hint) = (&self.name, notation.decimal_hint(cell));
                    warnings.push((line, format!("{name:?} is {cell:?}, which is read as {number}{hint}")));
                }
                Some(number)
            }
            Kind::Bool | Kind::Number | Kind::Text => {
                if kind != self.kind && !std::mem::replace(&mut self.has_warned_of_type, true) {
                    let (name, hint) = (&self.name, notation.decimal_hint(cell));
                    warnings.push((
                        line,
                        format!(
                            "{name:?} is {cell:?}, which does not fit the column's type and is read as a string{hint}"
                        ),
                    ));
                }
                Some(quoted(cell).into())
            }
        }
    }

    fn text_column_warning(&self, cell: &str, notation: Notation) -> String {
        format!("{:?} is {cell:?}, so the whole column is read as strings{}", self.name, notation.decimal_hint(cell))
    }
}

impl Kind {
    fn of(cell: &str, notation: Notation) -> Kind {
        match cell {
            _ if MISSING.iter().any(|missing| cell.eq_ignore_ascii_case(missing)) => Kind::Unknown,
            _ if cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false") => Kind::Bool,
            _ if notation.number(cell).is_some() => Kind::Number,
            _ => Kind::Text,
        }
    }

    /// Returns the type of a column that has cells of both types.
    fn and(self, other: Kind) -> Kind {
        match (self, other) {
            (Kind::Unknown, known) | (known, Kind::Unknown) => known,
            (one, two) if one == two => one,
            _ => Kind::Text,
        }
    }
}

/// Infers the column types from all rows. Warns of cells that turn a mostly numeric column into text.
fn columns(mut rows: Rows, notation: Notation, is_whole: bool) -> io::Result<(Vec<Column>, Warnings)> {
    let (mut columns, mut warnings) = (Vec::new(), Vec::new());
    if rows.next(&mut || ())? {
        for cell in rows.row.cells() {
            let name =
                str::from_utf8(cell).map_err(|_| io::Error::other(format!("line {}: {NOT_UTF8}", rows.row.line)))?;
            columns.push(Column { name: name.trim().to_owned(), ..Column::default() });
        }
    }
    let mut first_texts = vec![None; columns.len()];
    while rows.next(&mut || ())? {
        if is_whole {
            rows.check_quotes()?;
        }
        for ((cell, column), first_text) in rows.row.cells().zip(&mut columns).zip(&mut first_texts) {
            let cell = String::from_utf8_lossy(cell);
            let kind = Kind::of(cell.trim(), notation);
            column.kind = column.kind.and(kind);
            column.typed += u64::from(matches!(kind, Kind::Bool | Kind::Number));
            column.texts += u64::from(kind == Kind::Text);
            column.words += u64::from(kind == Kind::Unknown && is_word(cell.trim()));
            if kind == Kind::Text && first_text.is_none() {
                *first_text = Some((rows.row.line, cell.trim().to_owned()));
            }
        }
    }
    for (column, first_text) in columns.iter_mut().zip(first_texts) {
        if is_whole && column.kind == Kind::Unknown && column.words > 0 && !column.name.is_empty() {
            column.kind = Kind::Text;
        }
        if let Some((line, text)) = first_text
            && (column.typed > column.texts
                || column.typed > 0 && is_integer(&text)
                || !notation.decimal_hint(&text).is_empty())
        {
            warnings.push((line, column.text_column_warning(&text, notation)));
        }
    }
    Ok((columns, warnings))
}

fn is_word(cell: &str) -> bool {
    WORDS.iter().any(|word| cell.eq_ignore_ascii_case(word))
}

fn is_integer(text: &str) -> bool {
    text.strip_prefix('-').unwrap_or(text).bytes().all(|byte| byte.is_ascii_digit())
}

/// Guesses a decimal comma if a cell uses one and the delimiter is a semicolon or a tab.
fn guess_decimal(mut rows: Rows, delimiter: u8) -> io::Result<Decimal> {
    let shows = |cell: &str| {
        // 1,400 may have a thousands separator, but locales that write it so rarely delimit with semicolons.
        cell.split_once(',').is_some_and(|(_, decimals)| delimiter == b';' || decimals.len() != 3)
            && Notation::Guessed(Decimal::Comma).number(cell).is_some()
    };
    while matches!(delimiter, b';' | b'\t') && rows.next(&mut || ())? {
        if rows.row.cells().any(|cell| shows(String::from_utf8_lossy(cell).trim())) {
            return Ok(Decimal::Comma);
        }
    }
    Ok(Decimal::Point)
}

fn failed(error: io::Error) -> InputError {
    InputError::new("cannot read the table").because(error)
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    /// Returns the records and warnings of a piped table, each prefixed with its line. Type inference sees only the
    /// first `head` bytes.
    fn read(text: &str, delimiter: u8, head: usize) -> Result<(Vec<String>, Vec<String>), String> {
        let reader = |text: &str| -> Reader { Box::new(Cursor::new(text.as_bytes().to_vec())) };
        let mut source = Source::new(File::open(if cfg!(windows) { "NUL" } else { "/dev/null" }).unwrap());
        let table = Table::begin(
            &mut source,
            text.as_bytes()[..head].to_vec(),
            reader(text),
            delimiter,
            &RecordOptions::default(),
        );
        let mut table = table.map_err(|failure| format!("{failure:?}"))?;
        let (mut objects, mut warnings) = (Vec::new(), Vec::new());
        while let Some(record) = table.next(&mut || ()).unwrap() {
            objects.push(format!("{} {}", record.line, record.json.unwrap_or_else(|error| Box::leak(error.into()))));
            warnings.extend(record.warnings.into_iter().map(|(line, warning)| format!("{line} {warning}")));
        }
        Ok((objects, warnings))
    }

    fn whole(text: &str, delimiter: u8) -> (Vec<String>, Vec<String>) {
        read(text, delimiter, text.len()).unwrap()
    }

    #[test]
    fn the_whole_column_decides() {
        let text = "id,zip,delay,late,note,empty\r\n1,94105,NA,TRUE,NA,\r\n\r\n2,01234,-1.5e0,false,\"a \"\"b\"\",\nc\",\r\n,,,,,\r\n   \r\n3,,.5,,,\r\n4,1\r\n";
        let (objects, warnings) = whole(text, b',');
        assert_eq!(
            objects,
            [
                r#"2 {"id":1,"zip":"94105","late":true,"note":"NA"}"#,
                r#"4 {"id":2,"zip":"01234","delay":-1.5e0,"late":false,"note":"a \"b\",\nc"}"#,
                r#"8 {"id":3,"delay":0.5}"#,
                "9 the row has 2 cells, but the header has 6",
            ]
        );
        assert_eq!(warnings, [r#"4 "zip" is "01234", so the whole column is read as strings"#]);
        let (objects, _) = whole("id\tn\n12345678901234567890\t+1\n", b'\t');
        assert_eq!(objects, [r#"2 {"id":"12345678901234567890","n":"+1"}"#]);
    }

    #[test]
    fn cell_that_makes_a_column_text_is_reported() {
        let (objects, warnings) = whole("a,b\n1,x\n\"1,400\",y\n2,z\n", b',');
        assert_eq!(objects[0], r#"2 {"a":"1","b":"x"}"#);
        assert_eq!(
            warnings,
            [
                r#"3 "a" is "1,400", so the whole column is read as strings; --decimal point reads it as 1400; --decimal comma reads it as 1.400"#
            ]
        );
        // The warning also appears if no cell is a plain number, and if the first such cell of a pipe is beyond the
        // head.
        let text = "a,b\n,x\n\"1,234.5\",y\n";
        for head in [7, text.len()] {
            let (_, warnings) = read(text, b',', head).unwrap();
            assert!(warnings.len() == 1 && warnings[0].ends_with("--decimal point reads it as 1234.5"), "{warnings:?}");
        }
    }

    #[test]
    fn nan_and_huge_integers_are_not_dropped_silently() {
        let (objects, warnings) = whole("a,n\nNaN,123456789012345678901234567890\n1.5,5\n", b',');
        assert_eq!(objects, [r#"2 {"a":NaN,"n":"123456789012345678901234567890"}"#, r#"3 {"a":1.5,"n":"5"}"#]);
        assert_eq!(warnings, [r#"2 "n" is "123456789012345678901234567890", so the whole column is read as strings"#]);
    }

    #[test]
    fn each_column_with_a_decimal_comma_is_named_once() {
        let expected = [
            r#"2 "a" is "1,5", which is read as 1.5"#,
            r#"3 "b" is "1,234", which is read as 1.234; --decimal point reads it as 1234"#,
        ];
        assert_eq!(whole("a;b\n1,5;1\n2,5;1,234\n3;2,345\n", b';').1, expected);
    }

    #[test]
    fn decimal_comma_is_guessed_with_other_delimiters() {
        let (objects, warnings) = whole("a;b\n-,5;1.400\n2;3,25\n", b';');
        assert_eq!(objects, [r#"2 {"a":-0.5,"b":"1.400"}"#, r#"3 {"a":2,"b":"3,25"}"#]);
        assert!(warnings.len() == 2 && warnings[1].ends_with("is read as -0.5"), "{warnings:?}");
        assert_eq!(whole("a;b\n1.5;x\n", b';').0, [r#"2 {"a":1.5,"b":"x"}"#]);
        let (objects, warnings) = whole("a;b\n1;1.234,50\n2;3,50\n", b';');
        assert_eq!(objects, [r#"2 {"a":1,"b":"1.234,50"}"#, r#"3 {"a":2,"b":"3,50"}"#]);
        assert!(warnings.len() == 1 && warnings[0].ends_with("--decimal comma reads it as 1234.50"), "{warnings:?}");
        assert_eq!(whole("a\tb\n1,5\tx\n", b'\t').0, [r#"2 {"a":1.5,"b":"x"}"#]);
        assert_eq!(whole("a\tb\n1,400\tx\n", b'\t').0, [r#"2 {"a":"1,400","b":"x"}"#]);
    }

    #[test]
    fn pipe_types_are_inferred_from_the_first_rows() {
        let text = "a,b,c\n1,,x\n2,true,y\nn/a,5,z\nmany,,z\nmore,,z\n";
        let (objects, warnings) = read(text, b',', 11).unwrap();
        let expected = [
            r#"2 {"a":1,"c":"x"}"#,
            r#"3 {"a":2,"b":true,"c":"y"}"#,
            r#"4 {"b":"5","c":"z"}"#,
            r#"5 {"a":"many","c":"z"}"#,
            r#"6 {"a":"more","c":"z"}"#,
        ];
        assert_eq!(objects, expected);
        assert!(warnings.len() == 2 && warnings[0].starts_with("4 ") && warnings[1].starts_with("5 "), "{warnings:?}");
    }

    #[test]
    fn a_separator_directive_is_not_the_header() {
        assert_eq!(whole("sep=;\r\nid;amount\r\n1;2,5\r\n", b';').0, [r#"3 {"id":1,"amount":2.5}"#]);
    }

    #[test]
    fn a_header_without_names_is_noticed() {
        assert!(read("Weather,,\n,,\na,b,c\n1,2,3\n", b',', 25).unwrap_err().contains("tail -n +3 "));
        assert!(read("Weather,,\na,b,c\n1,2,3\n", b',', 22).unwrap_err().contains("column 2"));
        assert!(read("a,b,a\n1,2,3\n", b',', 12).unwrap_err().contains("two columns"));
        assert!(read("a,\"b\n1,2\n", b',', 9).unwrap_err().contains("the quote that opens in line 1 is never closed"));
        let (objects, warnings) = whole(",a,\n0,5,\n1,6,\n", b',');
        assert_eq!(objects, [r#"2 {"column1":0,"a":5}"#, r#"3 {"column1":1,"a":6}"#]);
        assert!(warnings.len() == 1 && warnings[0].contains("first column"), "{warnings:?}");
        let (_, warnings) = whole("x,12.8\ny,10.6\n", b',');
        assert!(warnings.len() == 1 && warnings[0].contains("used as the header"), "{warnings:?}");
    }
}
