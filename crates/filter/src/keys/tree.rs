//! Conditions on the literals that a text contains.

use memchr::memmem::Finder;

/// The bytes that [frame](super::Form::frame) a text, which makes prefixes and suffixes ordinary literals. UTF-8 never
/// uses them.
pub(crate) const START: u8 = 0xFE;
pub(crate) const END: u8 = 0xFF;

/// Returns each framed value of a text.
#[inline]
pub fn frames(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    memchr::memchr_iter(END, text).map(move |end| &text[std::mem::replace(&mut start, end + 1)..=end])
}

/// Bytes to look for in a framed text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Literal {
    pub(crate) bytes: Box<[u8]>,
    /// Whether `\b` must hold before the bytes, and after them.
    pub(crate) boundaries: [bool; 2],
}

impl Literal {
    /// Returns the bytes. There is at least one.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether the literal occurs exactly if it is one of the [`frames`].
    pub fn is_whole(&self) -> bool {
        matches!(*self.bytes, [START, .., END]) && self.boundaries == [false; 2]
    }

    /// Returns whether the literal starts at this position of a framed text.
    #[inline]
    pub fn is_at(&self, text: &[u8], start: usize) -> bool {
        let is_word = |at: usize| text.get(at).is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        let is_boundary = |at: usize| is_word(at.wrapping_sub(1)) != is_word(at);
        let end = start + self.bytes.len();
        let [before, after] = self.boundaries;
        text.get(start..end) == Some(&self.bytes) && (!before || is_boundary(start)) && (!after || is_boundary(end))
    }

    /// Returns whether the literal occurs anywhere in a framed text.
    pub fn is_in(&self, text: &[u8]) -> bool {
        let (finder, mut from) = (Finder::new(&self.bytes), 0);
        while let Some(skipped) = finder.find(&text[from..]) {
            if self.is_at(text, from + skipped) {
                return true;
            }
            from += skipped + 1;
        }
        false
    }
}

/// A Boolean condition on the occurrence of literals. Unlike the canonical form, it is not multiplied out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tree {
    /// The literal occurs.
    Literal(Literal),
    /// The condition does not hold.
    Not(Box<Tree>),
    /// All conditions hold.
    All(Vec<Tree>),
    /// At least one condition holds.
    Any(Vec<Tree>),
}

impl Tree {
    pub(crate) const TRUE: Tree = Tree::All(Vec::new());

    pub(crate) fn literal(bytes: impl Into<Box<[u8]>>) -> Tree {
        Tree::Literal(Literal { bytes: bytes.into(), boundaries: [false; 2] })
    }

    pub(crate) fn negated(self) -> Tree {
        Tree::Not(Box::new(self))
    }

    pub(crate) fn all(parts: impl IntoIterator<Item = Tree>) -> Tree {
        let mut all = Vec::new();
        for part in parts {
            if let Tree::All(inner) = part { all.extend(inner) } else { all.push(part) }
        }
        if all.len() == 1 { all.remove(0) } else { Tree::All(all) }
    }

    pub(crate) fn any(parts: impl IntoIterator<Item = Tree>) -> Tree {
        let mut any = Vec::new();
        for part in parts {
            if let Tree::Any(inner) = part { any.extend(inner) } else { any.push(part) }
        }
        match any.len() {
            _ if any.contains(&Tree::TRUE) => Tree::TRUE,
            1 => any.remove(0),
            _ => Tree::Any(any),
        }
    }

    /// Returns whether the condition can hold only if some literal occurs, so that an index can find it by its literals.
    pub(crate) fn has_key(&self) -> bool {
        match self {
            Tree::Literal(_) => true,
            Tree::Not(_) => false,
            Tree::All(parts) => parts.iter().any(Tree::has_key),
            Tree::Any(parts) => !parts.is_empty() && parts.iter().all(Tree::has_key),
        }
    }

    /// Returns a wider condition, which no further text can make false.
    pub(crate) fn without_negations(self) -> Tree {
        match self {
            Tree::Literal(_) => self,
            Tree::Not(_) => Tree::TRUE,
            Tree::All(parts) => Tree::all(parts.into_iter().map(Tree::without_negations)),
            Tree::Any(parts) => Tree::any(parts.into_iter().map(Tree::without_negations)),
        }
    }

    pub(crate) fn literal_count(&self) -> usize {
        match self {
            Tree::Literal(_) => 1,
            Tree::Not(inner) => inner.literal_count(),
            Tree::All(parts) | Tree::Any(parts) => parts.iter().map(Tree::literal_count).sum(),
        }
    }

    /// Evaluates the condition for a framed text, which it reads once for each literal.
    pub(crate) fn holds(&self, text: &[u8]) -> bool {
        match self {
            Tree::Literal(literal) => literal.is_in(text),
            Tree::Not(inner) => !inner.holds(text),
            Tree::All(parts) => parts.iter().all(|part| part.holds(text)),
            Tree::Any(parts) => parts.iter().any(|part| part.holds(text)),
        }
    }
}
