//! Finds the boundaries of JSON records in a byte stream, without parsing them.

use memchr::{memchr, memchr3};

/// An incremental scanner for JSON records that are one per line, span several lines, are elements of an array, or
/// are simply concatenated. It does no I/O and keeps no text, so it serves both blocking and asynchronous readers.
///
/// It tracks only brackets and strings. Pass each record to [`JsonEvents`](crate::JsonEvents) to validate it.
///
/// ```
/// # use enroute_filter::JsonScanner;
/// let mut scanner = JsonScanner::default();
/// assert!(scanner.skip_separator(b'['));
/// scanner.start_record();
/// assert_eq!(scanner.find_end(br#"{"a":"}"#), None);
/// assert_eq!(scanner.find_end(br#""},{"#), Some(2));
/// assert!(scanner.in_array() && !scanner.is_broken());
/// ```
#[derive(Clone, Debug, Default)]
pub struct JsonScanner {
    in_array: bool,
    /// Number of open brackets in the record.
    depth: usize,
    /// One bit for each of the 64 innermost brackets, set for an object. The lowest bit is the innermost bracket.
    braces: u64,
    in_string: bool,
    is_escaped: bool,
    /// The last non-whitespace byte of the previous chunks.
    last: u8,
    is_broken: bool,
}

impl JsonScanner {
    /// The byte that precedes each record of a JSON text sequence (RFC 7464).
    pub const RECORD_SEPARATOR: u8 = 0x1e;

    /// Consumes a byte between records, and returns whether it was a separator: whitespace, a comma, a record
    /// separator, or a bracket of the enclosing array. Any other byte starts a record.
    pub fn skip_separator(&mut self, byte: u8) -> bool {
        match byte {
            b'[' if !self.in_array => self.in_array = true,
            b']' if self.in_array => self.in_array = false,
            b' ' | b'\t' | b'\r' | b'\n' | b',' | JsonScanner::RECORD_SEPARATOR => {}
            _ => return false,
        }
        true
    }

    /// Discards the state of the previous record.
    pub fn start_record(&mut self) {
        *self = JsonScanner { in_array: self.in_array, ..JsonScanner::default() };
    }

    /// Scans the next chunk of a record that starts with `{` or `[`. Returns the offset in `bytes` at which the record
    /// ends, or `None` if it continues in the next chunk. A [broken](JsonScanner::is_broken) record ends before the
    /// byte that cannot continue it.
    pub fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        if self.depth == 0
            && let Some(end) = flat_object_end(bytes)
        {
            return Some(end);
        }
        let is_structural = |byte: &u8| matches!(byte, b'"' | b'{' | b'}' | b'[' | b']');
        let mut next = 0;
        while let Some(&first) = bytes.get(next) {
            if std::mem::take(&mut self.is_escaped) && first != b'\n' {
                next += 1;
                continue;
            }
            let rest = &bytes[next..];
            let fields =
                if self.in_string { memchr3(b'"', b'\\', b'\n', rest) } else { rest.iter().position(is_structural) };
            let Some(fields) = fields else { break };
            let at = next + fields;
            next = at + 1;
            match bytes[at] {
                b'"' => self.in_string = !self.in_string,
                b'\\' => self.is_escaped = true,
                open @ (b'{' | b'[') if self.depth == 0 || self.expects_value(&bytes[..at]) => {
                    (self.depth, self.braces) = (self.depth + 1, (self.braces << 1) | u64::from(open == b'{'))
                }
                b'}' | b']' if self.depth > 0 => (self.depth, self.braces) = (self.depth - 1, self.braces >> 1),
                _ => {
                    self.is_broken = true;
                    return Some(at);
                }
            }
            if self.depth == 0 {
                return Some(next);
            }
        }
        self.last = self.last_token_byte(bytes);
        None
    }

    /// Returns whether the records are inside an array that has not been closed yet.
    pub fn in_array(&self) -> bool {
        self.in_array
    }

    /// Returns whether the current record has unclosed brackets.
    pub fn is_open(&self) -> bool {
        self.depth > 0
    }

    /// Returns whether the record ended at a line break inside a string or at a misplaced bracket. The usual cause is
    /// a truncated line.
    pub fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Returns whether a value may follow `bytes`. Inside an object, a comma is followed by a name instead.
    fn expects_value(&self, bytes: &[u8]) -> bool {
        let last = self.last_token_byte(bytes);
        matches!(last, b'[' | b':') || (last == b',' && self.braces & 1 == 0)
    }

    /// Returns the last non-whitespace byte of `bytes`, or else of the previous chunks.
    fn last_token_byte(&self, bytes: &[u8]) -> u8 {
        bytes.trim_ascii_end().last().copied().unwrap_or(self.last)
    }
}

/// The fast path for the common case, an object without nested values that ends its line. Strings need no tracking
/// here, because they cannot span lines.
fn flat_object_end(bytes: &[u8]) -> Option<usize> {
    let (first, rest) = bytes.split_first()?;
    let end = 1 + memchr3(b'{', b'}', b'\n', rest)? + 1;
    let ends = bytes[end - 1] == b'}' && (bytes[end..].starts_with(b"\n") || bytes[end..].starts_with(b"\r\n"));
    (*first == b'{' && ends && memchr(b'[', &rest[..end - 1]).is_none()).then_some(end)
}
