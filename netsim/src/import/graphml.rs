//! XML formats: GraphML (Topology Zoo, NetworkX, yEd) and SNDlib.

use super::parsed::{Parsed, plain};
use roxmltree::{Document, Node, ParsingOptions};
use std::collections::BTreeMap;

/// The most XML nodes. A larger network could not be simulated.
const MAX_XML_NODES: u32 = 10_000_000;

/// Reads GraphML or SNDlib XML.
pub(super) fn read(text: &str) -> Result<Parsed, String> {
    // Real files declare a document type. The parser limits its entity expansion.
    let options = ParsingOptions { allow_dtd: true, nodes_limit: MAX_XML_NODES, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(|error| format!("invalid XML: {error}"))?;
    let root = document.root_element();
    match root.tag_name().name() {
        "graphml" => Ok(graphml(root)),
        "network" => Ok(sndlib(root)),
        other => Err(format!("the root element is <{other}>; expected <graphml> or SNDlib's <network>")),
    }
}

fn children<'a, 'd>(of: Node<'a, 'd>, name: &'a str) -> impl Iterator<Item = Node<'a, 'd>> {
    of.children().filter(move |child| child.tag_name().name() == name)
}

/// All text within an element.
fn text(of: Node<'_, '_>) -> String {
    of.descendants().filter(Node::is_text).filter_map(|node| node.text()).collect::<String>().trim().to_owned()
}

fn graphml(root: Node<'_, '_>) -> Parsed {
    let mut parsed = Parsed::default();
    let key = |key: Node<'_, '_>| {
        let name = key.attribute("attr.name").or_else(|| key.attribute("yfiles.type"));
        Some((key.attribute("id")?.to_owned(), plain(name?)))
    };
    let keys: BTreeMap<String, String> = children(root, "key").filter_map(key).collect();
    let data = |of: Node<'_, '_>| {
        let named = |data: Node<'_, '_>| Some((keys.get(data.attribute("key")?)?.clone(), text(data)));
        children(of, "data").filter_map(named).collect::<BTreeMap<String, String>>()
    };
    for element in root.descendants() {
        match element.tag_name().name() {
            "graph" => {
                let said = data(element);
                let name = said.get("network").or(said.get("label")).or(said.get("name")).cloned();
                parsed.name = if parsed.name.is_empty() { name.unwrap_or_default() } else { parsed.name };
            }
            "node" => {
                let Some(id) = element.attribute("id") else { continue };
                let mut attributes = data(element);
                // yEd stores the label in the node's graphics.
                let drawn =
                    attributes.remove("nodegraphics").map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
                let label = attributes.get("label").or(attributes.get("name")).cloned().or(drawn);
                let node = parsed.node(id);
                (node.label, node.attributes) = (label, attributes);
            }
            "edge" => {
                if let (Some(from), Some(to)) = (element.attribute("source"), element.attribute("target")) {
                    parsed.link([from, to], data(element));
                }
            }
            _ => {}
        }
    }
    parsed
}

fn sndlib(root: Node<'_, '_>) -> Parsed {
    let mut parsed = Parsed::default();
    let inner = |of: Node<'_, '_>, name: &str| of.descendants().find(|it| it.tag_name().name() == name).map(text);
    for element in root.descendants() {
        let name = element.tag_name().name();
        match (name, element.attribute("id")) {
            ("node", Some(id)) => {
                let nodes = element.parent().and_then(|nodes| nodes.attribute("coordinatesType"));
                let geographical = nodes.is_none_or(|kind| kind == "geographical");
                let place = inner(element, "y").zip(inner(element, "x")).filter(|_| geographical);
                let node = parsed.node(id);
                if let Some((latitude, longitude)) = place {
                    node.attributes = [("latitude".to_owned(), latitude), ("longitude".to_owned(), longitude)].into();
                }
            }
            ("link", Some(_)) => {
                if let (Some(from), Some(to)) = (inner(element, "source"), inner(element, "target")) {
                    let capacity = inner(element, "capacity").map(|capacity| ("capacity".to_owned(), capacity));
                    parsed.link([&from, &to], capacity.into_iter().collect());
                }
            }
            _ => {}
        }
    }
    parsed
}
