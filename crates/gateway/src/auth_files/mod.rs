//! Password files and ACL files, in Mosquitto's formats.

pub(crate) mod acl;
pub(crate) mod passwords;

/// Returns the trimmed lines of a file with their numbers, except for comments and empty lines.
fn lines(bytes: &[u8]) -> impl Iterator<Item = Result<(usize, &str), String>> {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let lines = (1..).zip(bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(b"#")).map(|(number, line)| {
        let text = std::str::from_utf8(line).ok().filter(|text| !text.contains('\0'));
        text.map(|text| (number, text)).ok_or_else(|| format!("line {number} is not UTF-8; save the file as UTF-8"))
    })
}
