//! The raw content of a topology file.

use std::collections::BTreeMap;

/// The nodes and links of a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Parsed {
    /// The network's name.
    pub(super) name: String,
    /// The nodes by id.
    pub(super) nodes: BTreeMap<String, Node>,
    /// The ids of nodes, in the order of the file.
    pub(super) order: Vec<String>,
    pub(super) links: Vec<Link>,
    /// A table's headings as they were written, by the names of their attributes.
    pub(super) headings: BTreeMap<String, String>,
    /// Whether the cells are separated by semicolons, as they are where numbers have a decimal comma.
    pub(super) has_semicolons: bool,
    /// The settings of most links.
    pub(super) profile: LinkProfile,
    /// Notes for the user.
    pub(super) notes: Vec<String>,
}

/// The settings that determine a link's bytes on the wire.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinkProfile {
    pub(super) keep_alive_ms: u64,
    pub(super) compression: &'static str,
}

impl LinkProfile {
    pub(super) const METERED: LinkProfile = LinkProfile { keep_alive_ms: 60_000, compression: "on" };
}

impl Default for LinkProfile {
    fn default() -> LinkProfile {
        LinkProfile { keep_alive_ms: 1_000, compression: "auto" }
    }
}

/// A broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    pub(super) label: Option<String>,
    pub(super) region: Option<String>,
    /// The ids of a leaf's parents, in dialling order. A core broker has none.
    pub(super) uplinks: Vec<String>,
    /// Whether it is a metered leaf in a network with other settings.
    pub(super) is_metered: bool,
    /// The attributes, by normalised name.
    pub(super) attributes: BTreeMap<String, String>,
}

/// A link.
#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    /// The ids of its ends.
    pub(super) ends: [String; 2],
    /// The attributes, by normalised name.
    pub(super) attributes: BTreeMap<String, String>,
}

/// Normalises an attribute name, so that `Link Speed`, `link_speed` and `LinkSpeed` are equal.
pub(super) fn plain(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The first of the named attributes that has a value.
pub(super) fn first<'a>(attributes: &'a BTreeMap<String, String>, names: &[&str]) -> Option<&'a str> {
    let said = |name: &&str| Some(attributes.get(*name)?.trim());
    names
        .iter()
        .filter_map(said)
        .find(|text| !text.is_empty() && !["none", "null", "nan"].contains(&plain(text).as_str()))
}

/// Parses a number with a decimal point or comma.
pub(super) fn number(text: &str) -> Option<f64> {
    let text = text.trim();
    let read = text.parse::<f64>().or_else(|_| text.replacen(',', ".", 1).parse());
    read.ok().filter(|number| number.is_finite())
}

/// Lists the first few items for a note.
pub(super) fn some_of(items: &[String]) -> String {
    const SHOWN: usize = 5;
    match items.split_at_checked(SHOWN) {
        Some((shown, rest @ [_, ..])) => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

impl Parsed {
    /// Adds a note for the user.
    pub(super) fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Returns a node, and adds it if it is new.
    pub(super) fn node(&mut self, id: &str) -> &mut Node {
        if !self.nodes.contains_key(id) {
            self.order.push(id.to_owned());
        }
        self.nodes.entry(id.to_owned()).or_default()
    }

    /// Adds a link, and its nodes if they are new.
    pub(super) fn link(&mut self, ends: [&str; 2], attributes: BTreeMap<String, String>) {
        for end in ends {
            self.node(end);
        }
        self.links.push(Link { ends: ends.map(str::to_owned), attributes });
    }
}
