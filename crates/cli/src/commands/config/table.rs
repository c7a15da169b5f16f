//! Splits off a table of the configuration file that the node does not parse itself.

use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Returns the text without the named table, and the table. Removed lines are left blank in both, so that errors keep
/// their line numbers. Invalid TOML is returned whole in the first string.
pub(super) fn split_off(text: &str, name: &str) -> (String, String) {
    split_off_all(text, &[name])
}

/// As [`split_off`], for several tables or settings.
pub(super) fn split_off_all(text: &str, names: &[&str]) -> (String, String) {
    let mut spans = Vec::new();
    if let Ok(document) = DeTable::parse(text) {
        for (key, value) in names.iter().filter_map(|name| document.get_ref().get_key_value(*name)) {
            spans.push(key.span());
            collect_spans(value, &mut spans);
        }
    }
    spans.sort_unstable_by_key(|span| span.start);
    let mut spans = spans.into_iter().peekable();
    let mut others = String::new();
    let mut own = String::new();
    let mut at = 0;
    for line in text.split_inclusive('\n') {
        while spans.next_if(|span| span.end <= at).is_some() {}
        let is_own = spans.peek().is_some_and(|span| span.start < at + line.len());
        at += line.len();
        let (has_it, has_not) = if is_own { (&mut own, &mut others) } else { (&mut others, &mut own) };
        has_it.push_str(line);
        has_not.push('\n');
    }
    (others, own)
}

/// Collects the spans of a value and its children, because a table can be defined in several places.
fn collect_spans(value: &Spanned<DeValue<'_>>, spans: &mut Vec<Range<usize>>) {
    spans.push(value.span());
    match value.get_ref() {
        DeValue::Table(table) => {
            for (key, value) in table.iter() {
                spans.push(key.span());
                collect_spans(value, spans);
            }
        }
        DeValue::Array(array) => {
            for value in array.iter() {
                collect_spans(value, spans);
            }
        }
        DeValue::String(_) | DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_split_off_in_any_syntax() {
        let (rest, table) = ("mesh = true\n", "http = '127.0.0.1:7480'\n");
        for text in [
            format!("{rest}[gateway]\n{table}"),
            format!("{rest}gateway.{table}"),
            format!("{rest}gateway = {{ {} }}\n", table.trim_end()),
            format!(
                "{rest}[gateway]\nhosts = [\n  'a',\n\n  'b',\n]\n{table}[[gateway.users]]\nname = 'a'\n[[gateway.users]]\nname = 'b'"
            ),
        ] {
            let (others, own) = split_off(&text, "gateway");
            assert_eq!(others.trim_end(), rest.trim_end(), "{text}");
            let own: toml::Table = toml::from_str(&own).unwrap();
            assert_eq!(own["gateway"]["http"].as_str(), Some("127.0.0.1:7480"), "{text}");
        }
        assert_eq!(split_off("[gateway", "gateway").0, "[gateway");
        assert_eq!(
            split_off("a = 1\n[gateway]\nx = 1\n[b]\n", "gateway"),
            ("a = 1\n\n\n[b]\n".into(), "\n[gateway]\nx = 1\n\n".into())
        );
    }
}
