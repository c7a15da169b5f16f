//! Splits input into JSON objects: one per line, spanning several lines, in an array, or concatenated.

use super::elements::EACH_HINT;
use super::records::Record;
use crate::input::{MAX_RECORD_BYTES, NOT_UTF8, Text};
use enroute_filter::JsonScanner;
use memchr::memchr;
use std::io;

/// Reads JSON records and resynchronises after malformed ones.
pub(super) struct Objects {
    text: Text,
    scanner: JsonScanner,
    /// The current object, truncated if it exceeds the limit.
    object: Vec<u8>,
    /// The column in which the next object must start. After a broken multi-line object, only the column distinguishes
    /// the next record from a nested object.
    column: Option<usize>,
    /// The start column of the last object, if it spanned several lines.
    tall: Option<usize>,
    /// The offset and line number of the next line in `object` that is a separate record, if any remain.
    swallowed: Option<(usize, u64)>,
}

impl Objects {
    pub(super) fn new(text: Text) -> Objects {
        Objects { text, scanner: JsonScanner::default(), object: Vec::new(), column: None, tall: None, swallowed: None }
    }

    /// See [`Records::next`](super::records::Records::next). Text that is not an object is one record up to the line
    /// end.
    pub(super) fn next(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<Option<Record<'_>>> {
        if let Some((start, line)) = self.swallowed {
            return Ok(Some(self.single_line(start, line, 0)));
        }
        let Some(first) = self.find(before_wait)? else { return Ok(self.end()) };
        let (line, column, in_array) = (self.text.line, self.text.column, self.scanner.in_array());
        if let Some(expected) = self.column.take()
            && (first != b'{' || column != expected)
        {
            self.pass_parts(expected, before_wait)?;
            let last = self.text.line - u64::from(self.text.is_line_start);
            let json =
                Err(format!("skipped the text up to line {last}, which may belong to the preceding invalid object"));
            return Ok(Some(Record { line, column, json, original: &[], warnings: Vec::new() }));
        }
        self.object.clear();
        self.scanner.start_record();
        if matches!(first, b'{' | b'[') {
            self.read(before_wait, JsonScanner::find_end)?;
        } else {
            self.read(before_wait, |_, bytes| other_end(bytes, in_array))?;
        }
        if first == b'{' {
            self.tall = (self.text.line > line).then_some(column);
        } else {
            // The previous multi-line object may have been closed too early.
            self.column = self.tall;
        }
        if self.scanner.is_broken() {
            self.column = (self.text.line > line).then_some(column);
            if !self.text.is_line_start {
                self.read(before_wait, |_, bytes| memchr(b'\n', bytes))?;
            }
        }
        if self.scanner.is_open()
            && first == b'{'
            && self.object.len() <= MAX_RECORD_BYTES
            && has_swallowed(&self.object, column)
        {
            self.tall = None;
            return Ok(Some(self.single_line(0, line, column)));
        }
        let json = match std::str::from_utf8(&self.object) {
            _ if self.object.len() > MAX_RECORD_BYTES => {
                Err(format!("the object is longer than {} MiB; {EACH_HINT}", MAX_RECORD_BYTES >> 20))
            }
            Ok(json) => Ok(json),
            Err(_) => Err(NOT_UTF8.to_owned()),
        };
        Ok(Some(Record { line, column, json, original: &self.object, warnings: Vec::new() }))
    }

    /// Returns the first non-blank line of `object` from `start` as a record. `line` and `column` are the position of
    /// `start`.
    fn single_line(&mut self, start: usize, mut line: u64, mut column: usize) -> Record<'_> {
        let (blanks, rest) = self.object[start..].split_at(indent(&self.object[start..]));
        for &blank in blanks {
            (line, column) = if blank == b'\n' { (line + 1, 0) } else { (line, column + 1) };
        }
        let (text, rest) = rest.split_at(memchr(b'\n', rest).unwrap_or(rest.len()));
        self.swallowed = (indent(rest) < rest.len()).then_some((self.object.len() - rest.len(), line));
        let text = text.trim_ascii_end();
        let original = text.strip_suffix(b",").filter(|object| object.ends_with(b"}")).unwrap_or(text);
        let json = std::str::from_utf8(original).map_err(|_| NOT_UTF8.to_owned());
        Record { line, column, json, original, warnings: Vec::new() }
    }

    /// Skips separators and returns the first byte of the next record, or `None` at the end of the input.
    fn find(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<Option<u8>> {
        loop {
            let available = self.text.fill_buf(before_wait)?;
            let Some(&first) = available.first() else { return Ok(None) };
            // Concatenating files leaves byte-order marks between records. No object starts with these bytes.
            if !self.scanner.skip_separator(first) && !matches!(first, 0xef | 0xbb | 0xbf) {
                return Ok(Some(first));
            }
            self.text.consume(1);
        }
    }

    /// Skips to the next line that starts an object in this column or closes the enclosing array.
    fn pass_parts(&mut self, column: usize, before_wait: &mut dyn FnMut()) -> io::Result<()> {
        loop {
            let Some(&first) = self.text.fill_buf(before_wait)?.first() else { return Ok(()) };
            let (is_start, at) = (self.text.is_line_start, self.text.column);
            if is_start
                && ((first == b'{' && at == column) || (first == b']' && self.scanner.in_array() && at < column))
            {
                return Ok(());
            }
            match first {
                b' ' | b'\t' | b'\r' | b'\n' if is_start => self.text.consume(1),
                _ => {
                    self.object.clear();
                    self.read(before_wait, |_, bytes| memchr(b'\n', bytes))?;
                    let line_end = self.text.fill_buf(before_wait)?.len().min(1);
                    self.text.consume(line_end);
                }
            }
        }
    }

    /// Appends input to `object` until `end` finds the end of the record.
    fn read(
        &mut self,
        before_wait: &mut dyn FnMut(),
        mut end: impl FnMut(&mut JsonScanner, &[u8]) -> Option<usize>,
    ) -> io::Result<()> {
        loop {
            let available = self.text.fill_buf(before_wait)?;
            let end = end(&mut self.scanner, available);
            let count = end.unwrap_or(available.len());
            let room = (MAX_RECORD_BYTES + 1).saturating_sub(self.object.len());
            self.object.extend_from_slice(&available[..count.min(room)]);
            let is_last = end.is_some() || available.is_empty();
            self.text.consume(count);
            if is_last {
                return Ok(());
            }
        }
    }

    /// Returns an error record if the input ends inside an array.
    fn end(&mut self) -> Option<Record<'_>> {
        let Text { line, column, .. } = self.text;
        let json = Err("the array is not closed: the input may be truncated".to_owned());
        std::mem::take(&mut self.scanner).in_array().then_some(Record {
            line,
            column,
            json,
            original: &[],
            warnings: Vec::new(),
        })
    }
}

/// Returns whether an unclosed object is really a line truncated before a value, followed by further records. In that
/// case each further line starts an object in the same column.
fn has_swallowed(object: &[u8], column: usize) -> bool {
    let mut lines =
        object.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii_end).filter(|line| indent(line) < line.len());
    let (Some(first), Some(second)) = (lines.next(), lines.next()) else { return false };
    // Elements of a nested array belong to the object even if they are not indented.
    let is_list = first.contains(&b'[') && !first.ends_with(b":") && second.ends_with(b"},");
    !is_list && [second].into_iter().chain(lines).all(|line| indent(line) == column && line[column] == b'{')
}

/// Returns the number of leading separator bytes.
fn indent(text: &[u8]) -> usize {
    text.iter().take_while(|&&byte| byte.is_ascii_whitespace() || byte == JsonScanner::RECORD_SEPARATOR).count()
}

/// Finds the end of a record that is not an object.
fn other_end(bytes: &[u8], in_array: bool) -> Option<usize> {
    bytes.iter().position(|&byte| byte == b'\n' || (in_array && matches!(byte, b',' | b']')))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Cursor, Read};

    /// Returns each record's line with its text or error. Checks that chunk sizes from 1 to 9 give the same result.
    fn read(text: &str) -> Vec<(u64, String)> {
        let read = |piece: usize| {
            let mut objects = Objects::new(Text::new(Box::new(Pieces(Cursor::new(text.as_bytes().to_vec()), piece))));
            let mut all = Vec::new();
            loop {
                match objects.next(&mut || ()) {
                    Ok(None) => return all,
                    Ok(Some(Record { line, json, .. })) => all.push((line, json.map_or_else(|why| why, str::to_owned))),
                    Err(error) => {
                        all.push((0, error.to_string()));
                        return all;
                    }
                }
            }
        };
        let whole = read(usize::MAX);
        (1..10).for_each(|piece| assert_eq!(read(piece), whole, "{text}"));
        whole
    }

    struct Pieces(Cursor<Vec<u8>>, usize);

    impl Read for Pieces {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = buffer.len().min(self.1);
            self.0.read(&mut buffer[..length])
        }
    }

    fn owned(expected: &[(u64, &str)]) -> Vec<(u64, String)> {
        expected.iter().map(|&(line, text)| (line, text.to_owned())).collect()
    }

    #[test]
    fn objects_are_found_in_any_layout() {
        let (a, b) = (r#"{"a":"}\"{"}"#, r#"{"b":[{},{"c":[1]}]}"#);
        let layouts = [
            (format!("{a}\n{b}"), 2),
            (format!("\r\n{a}\r\n\r\n{b}\r\n"), 4),
            (format!("[{a},{b}]"), 1),
            (format!("[\n  {a}\n,\n  {b}\n]\n"), 4),
            (format!("[{a}]\n[]\n[{b}]"), 3),
            (format!("{a}{b}"), 1),
            (format!("{a},\n{b},\n"), 2),
            (format!("\u{1e}{a}\n\u{1e}{b}\n"), 2),
            (format!("{a}\n\u{feff}{b}\n"), 2),
        ];
        for (text, line) in layouts {
            let first = text.split('{').next().unwrap().matches('\n').count() as u64 + 1;
            assert_eq!(read(&text), owned(&[(first, a), (line, b)]), "{text}");
        }
        let lines = "{\n  \"a\":\n  {\n\"b\": [\n1, {}]\n}}";
        assert_eq!(read(&format!("{lines}\n{lines}")), owned(&[(1, lines), (7, lines)]));
    }

    #[test]
    fn truncated_line_does_not_affect_others() {
        for cut in [r#"{"a":1"#, r#"{"a":"x"#, r#"{"a":{"b":1}"#, r#"{"a":[1"#, r#"{"a"#, r#"{"a":1 {"b":2}"#, "{\"a\\"]
        {
            let found = read(&format!("{{}}\n{cut}\n{{\"c\":3}}\n"));
            let [(1, first), (2, errors), (3, last)] = &found[..] else { panic!("{cut}: {found:?}") };
            assert_eq!((first.as_str(), errors.trim_end(), last.as_str()), ("{}", cut, "{\"c\":3}"));
        }
        assert_eq!(read("{}\nno\n1,{}\n{}"), owned(&[(1, "{}"), (2, "no"), (3, "1,{}"), (4, "{}")]));
        assert_eq!(read("[1, {}]"), owned(&[(1, "1"), (1, "{}")]));
        // `read` checks that the result does not depend on the chunk size.
        let found = read("{\"a\":[1}\n,{\"b\":1}]}\n");
        assert!(found.iter().all(|(_, text)| text != "{\"b\":1}"), "{found:?}");
    }

    #[test]
    fn truncation_at_any_offset_does_not_affect_other_lines() {
        let good = r#"{"a": 1, "b":[1,{"c":"x\"y"},[2]],"d":{"e":null}}"#;
        for cut in (1..good.len()).map(|length| &good[..length]) {
            for lines in
                [&[cut, good][..], &[good, cut, good, good], &[cut, "", good, cut, good], &[r#"{"a":"#, cut, good]]
            {
                for (before, behind) in [("", "\n"), ("  ", "\r\n"), ("\u{1e}", "\n")] {
                    let text: String = lines.iter().map(|line| format!("{before}{line}{behind}")).collect();
                    let found: Vec<_> = read(&text).into_iter().map(|(line, text)| (line, text == good)).collect();
                    let records = (1..).zip(lines).filter(|(_, text)| !text.is_empty());
                    assert_eq!(found, records.map(|(line, text)| (line, *text == good)).collect::<Vec<_>>(), "{text}");
                }
            }
        }
        assert_eq!(read("[\n{\"a\":\n{},\n{}\n]"), owned(&[(2, "{\"a\":"), (3, "{}"), (4, "{}")]));
    }

    #[test]
    fn values_that_begin_a_line_stay_in_their_object() {
        for text in ["{\"a\":\n{}\n}", "{\"a\":\n{}}", "{\"a\":[\n{},\n{}\n]}", "{\"a\":[\n{},\n{}", "{\"a\":\n  {}"] {
            assert_eq!(read(text), owned(&[(1, text)]));
        }
    }

    #[test]
    fn nested_values_of_a_broken_object_are_skipped() {
        let found = read("{\n  \"a\": \"x\n  y\",\n  \"list\": [\n    {\"b\": 1}\n  ]\n}\n");
        assert!(found.len() == 2 && found[1].0 == 3 && found[1].1.contains("up to line 7"), "{found:?}");
        // An object that is closed too early, followed by the rest of its fields.
        let (first, last) = ("{\n \"a\": {\"b\": 1}}", "{\n \"c\": 2\n}");
        let found = read(&format!("{first},\n \"items\": [\n  {{\"d\": 5}}\n ]\n}}\n{last}\n"));
        assert_eq!((found.len(), &found[0].1[..], &found[3].1[..]), (4, first, last), "{found:?}");
        assert!(found[2].1.contains("up to line 6"), "{found:?}");
        // The same inside an array, whose closing bracket must still be found.
        let found = read("[\n {\n  \"a\": \"x\n  y\"\n },\n {\"b\":\n 1}\n]\n");
        assert_eq!((found.len(), &found[2].1[..]), (3, "{\"b\":\n 1}"), "{found:?}");
        let found = read("[{\"a\":1},");
        assert!(found.len() == 2 && found[1].1.contains("not closed"), "{found:?}");
    }
}
