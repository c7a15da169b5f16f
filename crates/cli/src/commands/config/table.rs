//! Splits off a table of the configuration file that the node does not parse itself.

use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Returns the text without the named table, and the table. Removed lines are left blank in both, so that errors keep
/// their line numbers. Invalid TOML is returned whole in the first string.
pub(super) fn take(text: &str, name: &str) -> (String, String) {
    let mut places = Vec::new();
    if let Ok(document) = DeTable::parse(text)
        && let Some((key, value)) = document.get_ref().get_key_value(name)
    {
        places.push(key.span());
        note_places(value, &mut places);
    }
    let (mut others, mut own, mut at) = (String::new(), String::new(), 0);
    for line in text.split_inclusive('\n') {
        let is_own = places.iter().any(|place| place.start < at + line.len() && place.end > at);
        at += line.len();
        let (has_it, has_not) = if is_own { (&mut own, &mut others) } else { (&mut others, &mut own) };
        has_it.push_str(line);
        has_not.push('\n');
    }
    (others, own)
}

/// Collects the spans of a value and its children, because a table can be defined in several places.
fn note_places(value: &Spanned<DeValue<'_>>, places: &mut Vec<Range<usize>>) {
    places.push(value.span());
    match value.get_ref() {
        DeValue::Table(table) => {
            for (key, value) in table.iter() {
                places.push(key.span());
                note_places(value, places);
            }
        }
        DeValue::Array(array) => {
            for value in array.iter() {
                note_places(value, places);
            }
        }
        DeValue::String(_) | DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_taken_out_however_it_is_written() {
        let (rest, table) = ("mesh = true\n", "http = '127.0.0.1:7480'\n");
        for text in [
            format!("{rest}[gateway]\n{table}"),
            format!("{rest}gateway.{table}"),
            format!("{rest}gateway = {{ {} }}\n", table.trim_end()),
            format!(
                "{rest}[gateway]\nhosts = [\n  'a',\n\n  'b',\n]\n{table}[[gateway.users]]\nname = 'a'\n[[gateway.users]]\nname = 'b'"
            ),
        ] {
            let (others, own) = take(&text, "gateway");
            assert_eq!(others.trim_end(), rest.trim_end(), "{text}");
            let own: toml::Table = toml::from_str(&own).unwrap();
            assert_eq!(own["gateway"]["http"].as_str(), Some("127.0.0.1:7480"), "{text}");
        }
        assert_eq!(take("[gateway", "gateway").0, "[gateway");
        assert_eq!(
            take("a = 1\n[gateway]\nx = 1\n[b]\n", "gateway"),
            ("a = 1\n\n\n[b]\n".into(), "\n[gateway]\nx = 1\n\n".into())
        );
    }
}
