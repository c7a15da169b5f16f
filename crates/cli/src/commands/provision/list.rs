//! The names of sites, from the command line or from a list.

use crate::failure::Failure;
use crate::input::read_text;
use crate::values;
use enroute_node::PeerId;
use std::path::Path;

/// A broker's display name has the same limit.
const MAX_NAME_CHARS: usize = 64;

/// A site to add.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Site {
    pub(super) name: String,
    /// The peer id of a key that was made on the device.
    pub(super) peer: Option<PeerId>,
}

/// Parses a site's name, which must be usable as a file name and as a level of an MQTT topic.
pub(super) fn name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let is_allowed = |c: char| c.is_alphanumeric() || ['-', '_', '.'].contains(&c);
    if !name.starts_with(char::is_alphanumeric) || !name.chars().all(is_allowed) {
        return Err(format!(
            "{name:?} is not a valid name: begin with a letter or digit, and use only those, '-', '_' and '.'"
        ));
    }
    if name.ends_with('.') {
        return Err(format!("the name {name:?} ends with a dot, which Windows cannot store in a directory's name"));
    }
    if name.chars().count() > MAX_NAME_CHARS {
        return Err(format!("the name {name:?} is longer than {MAX_NAME_CHARS} characters"));
    }
    Ok(name.to_owned())
}

/// Reads a list of sites from a file, or from standard input for `-`. It has at least one site.
pub(super) fn read(file: &Path) -> Result<Vec<Site>, Failure> {
    let source = if file == Path::new("-") { "standard input".into() } else { file.display().to_string() };
    match parse(&read_text(file)?) {
        Ok(sites) if sites.is_empty() => Err(Failure::new(format!("{source} lists no sites"))),
        Ok(sites) => Ok(sites),
        Err(error) => Err(Failure::new(format!("in {source}, {error}"))),
    }
}

/// Parses a list with one site per line: its name, and optionally its peer id. A `#` at the start of a line or of a
/// field begins a comment.
pub(super) fn parse(text: &str) -> Result<Vec<Site>, String> {
    let lines = (1..).zip(text.lines().flat_map(|line| line.split('\r')));
    let sites = lines.map(|(number, line)| site(line).map_err(|error| format!("line {number}: {error}")));
    sites.filter_map(Result::transpose).collect()
}

fn site(line: &str) -> Result<Option<Site>, String> {
    let fields = line.split(|c: char| c.is_whitespace() || c == ',' || c == ';').map(|field| field.trim_matches('"'));
    let fields: Vec<_> = fields.filter(|field| !field.is_empty()).take_while(|field| !field.starts_with('#')).collect();
    match fields[..] {
        [] => Ok(None),
        [first] => Ok(Some(Site { name: name(first)?, peer: None })),
        [first, second] => {
            let peer = values::peer_id(second).map_err(|error| {
                format!("a name has no spaces, so {first:?} must be followed by a peer id: {error}")
            })?;
            Ok(Some(Site { name: name(first)?, peer: Some(peer) }))
        }
        _ => Err("expected a name without spaces, and optionally a peer id".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_editors_and_spreadsheets_save_them() {
        let peer = PeerId::random();
        let expected = [("van-1", None), ("Zürich", Some(peer))].map(|(name, peer)| Site { name: name.into(), peer });
        for text in [
            format!("van-1\nZürich {peer}"),
            format!("# Sites\r\n\r\n van-1 # new \r\nZürich\t{peer}  \r\n"),
            format!("\"van-1\",\n\"Zürich\",\"{peer}\"\n,\n"),
            format!("van-1;\rZürich;{peer}\r"),
        ] {
            assert_eq!(parse(&text).unwrap(), expected, "{text:?}");
        }
    }

    #[test]
    fn errors_name_the_line() {
        let long = "x".repeat(MAX_NAME_CHARS + 1);
        for line in ["van 7", "a b c", "../up", "a/b", "+", "van#7", "$SYS", "it's", "-x", "a\u{1b}b", &long] {
            let error = parse(&format!("van-1\r\n\r\n{line}")).unwrap_err();
            assert!(error.starts_with("line 3: "), "{line}: {error}");
        }
    }
}
