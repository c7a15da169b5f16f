//! SNDlib's native format, which has sections in parentheses and one entry per line.

use super::parsed::Parsed;
use std::collections::BTreeMap;

/// Whether a text is in this format.
pub(super) fn is_one(text: &str) -> bool {
    text.starts_with("?SNDlib") || (section(text, "NODES").is_some() && section(text, "LINKS").is_some())
}

/// Reads `NODES ( … )` and `LINKS ( … )`.
pub(super) fn read(text: &str) -> Result<Parsed, String> {
    let mut parsed = Parsed::default();
    for words in section(text, "NODES").ok_or("the NODES section is missing")? {
        let [name, rest @ ..] = &words[..] else { continue };
        let node = parsed.node(name);
        if let [longitude, latitude, ..] = rest {
            let place = [("latitude", latitude), ("longitude", longitude)];
            node.attributes = place.map(|(name, value)| (name.to_owned(), (*value).to_owned())).into();
        }
    }
    for words in section(text, "LINKS").ok_or("the LINKS section is missing")? {
        if let [_, from, to, installed, ..] = &words[..] {
            parsed.link([from, to], BTreeMap::from([("capacity".to_owned(), (*installed).to_owned())]));
        }
    }
    Ok(parsed)
}

/// The words of each line of a section, without parentheses and comments.
fn section<'a>(text: &'a str, name: &str) -> Option<Vec<Vec<&'a str>>> {
    let mut lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    lines.find(|line| line.strip_prefix(name).is_some_and(|rest| rest.trim() == "("))?;
    let words = |line: &'a str| line.split(|letter: char| letter.is_whitespace() || "()".contains(letter));
    let words = |line| words(line).filter(|word| !word.is_empty()).collect::<Vec<_>>();
    Some(lines.take_while(|&line| line != ")").map(words).filter(|words| !words.is_empty()).collect())
}
