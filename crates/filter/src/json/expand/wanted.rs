//! Expands a large document only as far as some filters read it.

use super::{Additions, Marks, cache, is_metadata};
use crate::json::hidden::{is_marker, may_contain_markers};
use crate::json::payload::{Names, without_suffix};
use crate::{Event, Limit, PayloadFields};
use memchr::memmem;

/// Skipping all of a payload takes about as long as this many searches of it for a text.
const SKIP_COST: usize = 32;

/// A part of an event that a filter reads. This is internal to Enroute's crates.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read<'n> {
    /// The value of an attribute.
    Attribute(&'n str),
    /// Whether there is any attribute below a name.
    Object(&'n str),
}

/// The reads that the attributes of an event leave open.
pub(super) struct Wanted<'a, 'n> {
    event: &'a Event,
    marks: &'a Marks<'a>,
    reads: Vec<Read<'n>>,
    /// The names that their fields may have in the payload.
    sources: Vec<Read<'n>>,
    /// Whether a marker is read, whose value depends on all fields.
    has_marker: bool,
}

impl<'n> Read<'n> {
    fn name(self) -> &'n str {
        let (Read::Attribute(name) | Read::Object(name)) = self;
        name
    }

    /// Removes a prefix that ends in a dot. An object that is the prefix itself becomes the unnamed top-level one.
    fn below(self, prefix: &str) -> Option<Read<'n>> {
        match self {
            _ if prefix.is_empty() => Some(self),
            Read::Object(name) if prefix.strip_suffix('.') == Some(name) => Some(TOP_LEVEL),
            Read::Object(name) => name.strip_prefix(prefix).map(Read::Object),
            Read::Attribute(name) => name.strip_prefix(prefix).map(Read::Attribute),
        }
    }
}

const TOP_LEVEL: Read<'static> = Read::Object("");

impl<'n> Extend<Read<'n>> for Wanted<'_, 'n> {
    fn extend<I: IntoIterator<Item = Read<'n>>>(&mut self, reads: I) {
        for read in reads.into_iter().filter(|read| read.name().len() <= Limit::AttributeName.default_maximum()) {
            let is_marker = match read {
                Read::Attribute(name) => is_marker(name.as_bytes()),
                Read::Object(name) => may_contain_markers(name),
            };
            let own = read.below(self.marks.prefix);
            let sources = [own, own.and_then(|own| own.below(PayloadFields::RENAMED))].into_iter().flatten();
            let mut sources = sources.filter(|it| *it == TOP_LEVEL || self.marks.covers(it.name())).peekable();
            let is_settled = || match read {
                Read::Attribute(name) => is_metadata(name) || self.event.get(name).is_some(),
                Read::Object(name) => self.event.has_attribute_below(name),
            };
            if is_marker || sources.peek().is_some() && !is_settled() {
                self.has_marker |= is_marker;
                self.reads.push(read);
                self.sources.extend(sources);
            }
        }
    }
}

impl<'a, 'n> Wanted<'a, 'n> {
    pub(super) fn new(event: &'a Event, marks: &'a Marks<'a>) -> Wanted<'a, 'n> {
        Wanted { event, marks, reads: Vec::new(), sources: Vec::new(), has_marker: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// Returns the event with at least the wanted fields, or `None` if it has none of them.
    pub(super) fn expand(self) -> Option<Event> {
        let payload = self.event.payload_bytes();
        let needs_all = self.has_marker || self.sources.contains(&TOP_LEVEL);
        let searches = self.sources.len().min(SKIP_COST);
        let whole = if needs_all { cache::whole(self.event) } else { cache::whole_if_cheaper(self.event, searches) };
        if whole.is_some() || !needs_all && searches < SKIP_COST && !may_have_any(payload, &self.sources) {
            return whole;
        }
        if let Some(whole) = cache::whole_if_cheaper(self.event, SKIP_COST) {
            return Some(whole);
        }
        let (mut paths, mut objects) = (Names::default(), Names::default());
        for source in &self.sources {
            paths.extend(ancestors(source.name()).chain([source.name(), without_suffix(source.name())]));
            objects.extend(matches!(source, Read::Object(_)).then(|| source.name()));
        }
        let is_below_object = |name: &str| !objects.is_empty() && ancestors(name).any(|it| objects.contains(it));
        let is_wanted =
            |name: &str| (needs_all || paths.contains(name) || is_below_object(name)) && self.marks.covers(name);
        let fields = PayloadFields::read_members(payload, &is_wanted)?;
        let mut additions = Additions::of(self.event, self.marks.prefix, &fields)?;
        additions.keep_only(&self.reads);
        (self.has_marker || !additions.fields.is_empty()).then(|| additions.encode(self.event, self.has_marker))?
    }
}

/// Returns `a` and `a.b` for `a.b.c`.
fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(move |(end, _)| &name[..end])
}

/// Returns false if the text of a payload shows that it has none of these fields.
fn may_have_any(payload: &[u8], sources: &[Read<'_>]) -> bool {
    let may_have = |source: &Read<'_>| {
        let key = without_suffix(source.name()).rsplit('.').next().unwrap_or_default();
        // Other characters have several encodings, and an array has the name `value` without any key.
        let has_one_spelling = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_- ".contains(&byte));
        let end = if matches!(source, Read::Attribute(_)) { "\"" } else { "" };
        !has_one_spelling
            || key == PayloadFields::VALUE && !payload.starts_with(b"{")
            || memmem::find(payload, [key, end].concat().as_bytes()).is_some()
    };
    let escapes_ascii = |at: usize| matches!(payload.get(at + r"\u00".len()), Some(b'2'..=b'7'));
    sources.iter().any(may_have) || memmem::find_iter(payload, r"\u00").any(escapes_ascii)
}
