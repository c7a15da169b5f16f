//! Recognises unsupported formats by their magic bytes, and suggests a conversion.

use super::InputError;

/// The magic bytes, description and hint of each format.
const FORMATS: [(&[u8], &str, &str); 10] = [
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -dc FILE | enroute pub -"),
    (b"\xfd7zXZ\0", "compressed with xz", "xz -dc FILE | enroute pub -"),
    (b"BZh", "compressed with bzip2", "bzip2 -dc FILE | enroute pub -"),
    (b"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -dc FILE | enroute pub -"),
    (b"7z\xbc\xaf\x27\x1c", "a 7z archive", "7z x -so FILE | enroute pub -"),
    (b"PK\x03\x04", "a zip archive", "unzip -p FILE | enroute pub -"),
    (b"PAR1", "a Parquet file", "duckdb -c \"COPY (FROM 'FILE') TO '/dev/stdout' (FORMAT json)\" | enroute pub -"),
    (b"SQLite format 3\0", "an SQLite database", "sqlite3 -json FILE 'SELECT * FROM …' | enroute pub -"),
    (b"\xd0\xcf\x11\xe0", "a legacy Office document", SAVE_AS_CSV),
    (b"%PDF", "a PDF", "export its source data as JSON or CSV"),
];

const SAVE_AS_CSV: &str = "save the sheet as CSV, which `enroute pub` reads";

/// Strings near the start of a zip archive that identify a spreadsheet.
const SPREADSHEETS: [&[u8]; 3] = [b"[Content_Types].xml", b"xl/", b"opendocument.spreadsheet"];

/// Returns the error for an input that starts with `head`, or `None` if it is text. `bytes` is its start before
/// decoding.
pub(super) fn refusal(bytes: &[u8], head: &[u8]) -> Option<InputError> {
    let holds = |part: &&[u8]| head.windows(part.len()).any(|window| window == *part);
    let known = FORMATS.iter().find(|(magic, _, _)| bytes.starts_with(magic));
    let (what, hint) = match known {
        Some((b"PK\x03\x04", _, _)) if SPREADSHEETS.iter().any(holds) => ("a spreadsheet", SAVE_AS_CSV),
        // The magic bytes of tar are in the first file's header.
        _ if head.get(257..262) == Some(b"ustar") => ("a tar archive", "tar -xOf FILE | enroute pub -"),
        Some((_, what, hint)) => (*what, *hint),
        None if head.contains(&0) => {
            ("binary data", "the supported formats are JSON, CSV and TSV, plain or gzip-compressed")
        }
        None => return None,
    };
    Some(InputError::new(format!("the input is {what}, which is not supported")).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_formats_are_refused_with_a_hint() {
        let mut tar = vec![b'a'; 512];
        tar[257..262].copy_from_slice(b"ustar");
        let cases: [(&[u8], &str); 6] = [
            (b"\x28\xb5\x2f\xfd\x24\x26", "zstd -dc FILE"),
            (b"PK\x03\x04....[Content_Types].xml", "CSV"),
            (b"PK\x03\x04....january.json", "unzip -p FILE"),
            (b"PAR1....", "Parquet"),
            (b"\x7fELF\x02\x01\x01\0\0\0", "binary"),
            (&tar, "tar -xOf FILE"),
        ];
        for (head, hint) in cases {
            let refusal = format!("{:?}", refusal(head, head));
            assert!(refusal.contains(hint), "{refusal}");
        }
        assert!(refusal(b"{", "{\"a\":\"é\"}\n".as_bytes()).is_none());
    }
}
