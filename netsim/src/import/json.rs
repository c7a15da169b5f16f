//! NetworkX JSON in the node-link and adjacency formats, which other tools also write.

use super::parsed::{Parsed, plain};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Reads either format.
pub(super) fn read(text: &str) -> Result<Parsed, String> {
    let value: Value = serde_json::from_str(&without_nan(text)).map_err(|error| format!("invalid JSON: {error}"))?;
    let list = |name: &str| value.get(name).and_then(Value::as_array);
    let mut parsed = Parsed::default();
    let nodes = list("nodes").ok_or("expected `enroute status --json`, or NetworkX JSON with a \"nodes\" list")?;
    let ids: Vec<String> = nodes.iter().enumerate().map(|(place, node)| id(node, place)).collect();
    let known: BTreeSet<&String> = ids.iter().collect();
    for (id, node) in ids.iter().zip(nodes) {
        let attributes = node.as_object().map(attributes).unwrap_or_default();
        let label = attributes.get("label").or(attributes.get("name")).cloned();
        let node = parsed.node(id);
        (node.label, node.attributes) = (label, attributes);
    }
    let end_id = |end: &Value| {
        let name = name(end);
        // Old versions identify the ends by their index in the node list.
        let by_place =
            end.as_u64().filter(|_| !known.contains(&name)).and_then(|place| ids.get(place as usize)).cloned();
        by_place.unwrap_or(name)
    };
    if let Some(links) = list("links").or_else(|| list("edges")) {
        for link in links {
            let ends = link.get("source").zip(link.get("target")).ok_or("a link lacks \"source\" or \"target\"")?;
            parsed.link([&end_id(ends.0), &end_id(ends.1)], properties(link));
        }
    } else if let Some(adjacency) = list("adjacency") {
        for (id, links) in ids.iter().zip(adjacency) {
            for link in links.as_array().into_iter().flatten() {
                let end = link.get("id").ok_or("a neighbour in \"adjacency\" lacks its \"id\"")?;
                parsed.link([id, &end_id(end)], properties(link));
            }
        }
    } else {
        return Err("expected NetworkX JSON with a \"links\", \"edges\" or \"adjacency\" list".into());
    }
    let graph = value.get("graph").and_then(Value::as_object).map(attributes).unwrap_or_default();
    parsed.name = graph.get("name").or(graph.get("network")).or(graph.get("label")).cloned().unwrap_or_default();
    Ok(parsed)
}

fn id(node: &Value, place: usize) -> String {
    match node {
        Value::Object(fields) => fields.get("id").or(fields.get("name")).map_or_else(|| place.to_string(), name),
        other => name(other),
    }
}

fn name(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The attributes of a link, without those that identify it.
fn properties(link: &Value) -> BTreeMap<String, String> {
    let mut properties = link.as_object().map(attributes).unwrap_or_default();
    properties.retain(|name, _| !["source", "target", "id", "key"].contains(&name.as_str()));
    properties
}

fn attributes(fields: &Map<String, Value>) -> BTreeMap<String, String> {
    fields.iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (plain(key), name(value))).collect()
}

/// Replaces NaN and Infinity, which Python writes but JSON does not allow, with null.
fn without_nan(text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let (mut rest, mut quoted) = (text, false);
    while let Some(letter) = rest.chars().next() {
        let word = ["NaN", "-Infinity", "Infinity"].into_iter().find(|word| !quoted && rest.starts_with(word));
        let length = match (word, letter) {
            (Some(word), _) => word.len(),
            (None, '\\') if quoted => 1 + rest[1..].chars().next().map_or(0, char::len_utf8),
            (None, _) => letter.len_utf8(),
        };
        quoted ^= letter == '"';
        json.push_str(if word.is_some() { "null" } else { &rest[..length] });
        rest = &rest[length..];
    }
    json
}
