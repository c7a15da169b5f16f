//! Derives the literals that every match of an expression contains: `.*(GET|PUT) /v\d+/cart` needs `GET /v` or
//! `PUT /v`, and `/cart` at the end.

use super::syntax::{Gap, Syntax, sequence};
use crate::keys::{END, Form, Literal, Needed, START, Tree};
use enroute_collections::Order;
use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};

/// Stands for `\b` in a string under construction. UTF-8 never uses this byte.
const BOUNDARY: u8 = 0xFD;
/// A class with more members ends a literal.
const MAX_CLASS_MEMBERS: usize = 4;
/// Alternatives are multiplied up to this number.
const MAX_PRODUCT: usize = 16;
/// A literal of this length is selective enough, so it is not repeated for each of several alternatives.
const LONG_BYTES: usize = 8;
/// Several alternatives grow only until the shortest has this length.
const MAX_ALTERNATIVE_BYTES: usize = 48;
/// Longer literals lose their boundaries, because each occurrence without them is compared in vain.
const MAX_BOUNDED_BYTES: usize = 64;

/// Alternative strings.
type Strings = Vec<Vec<u8>>;

pub(super) fn of(syntax: &Syntax) -> Needed {
    let mut parts = sequence(&syntax.hir);
    let is_look = |part: Option<&Hir>, look| part.is_some_and(|it| *it.kind() == HirKind::Look(look));
    parts = &parts[usize::from(is_look(parts.first(), Look::Start))..];
    parts = &parts[..parts.len() - usize::from(is_look(parts.last(), Look::End))];
    let before = parts.first().and_then(Gap::of);
    parts = &parts[usize::from(before.is_some())..];
    let after = parts.last().and_then(Gap::of);
    parts = &parts[..parts.len() - usize::from(after.is_some())];

    let edge = |gap: Option<Gap>, byte| vec![if gap.is_none() { vec![byte] } else { Vec::new() }];
    let mut reader = Reader::new(edge(before, START), syntax.ignores_case);
    for part in parts {
        reader.read(part);
    }
    reader.append(edge(after, END));

    let is_one_line = [before, after].contains(&Some(Gap::OneLine));
    let has_lines = [before, after].contains(&Some(Gap::AnyText)) || reader.open.iter().any(|it| it.contains(&b'\n'));
    let is_exact = reader.is_exact && !(is_one_line && has_lines) && reader.open.iter().all(|it| literal(it).1);
    let one_line = (is_exact && is_one_line).then(|| Tree::literal(*b"\n").negated());
    let form = if syntax.ignores_case { Form::AsciiLower } else { Form::Plain };
    Needed { form, tree: Tree::all([reader.finish()].into_iter().chain(one_line)), is_exact }
}

/// Returns the condition for a string, and whether it says all that the string does.
fn literal(string: &[u8]) -> (Tree, bool) {
    // A single byte would rule out too little.
    if string.iter().filter(|byte| **byte < BOUNDARY).count() < 2 {
        return (Tree::TRUE, false);
    }
    let bytes: Box<[u8]> = string.iter().copied().filter(|byte| *byte != BOUNDARY).collect();
    let boundaries =
        [string.first(), string.last()].map(|it| it == Some(&BOUNDARY) && bytes.len() <= MAX_BOUNDED_BYTES);
    let is_exact = bytes.len() + boundaries.into_iter().map(usize::from).sum::<usize>() == string.len();
    (Tree::Literal(Literal { bytes, boundaries }), is_exact)
}

/// Reads a sequence from left to right.
struct Reader {
    /// The conditions on the text before `open`.
    closed: Vec<Tree>,
    /// The text that has been read ends with one of these.
    open: Strings,
    /// Whether `open` covers all that has been read.
    is_whole: bool,
    /// Whether, in addition, each string of `open` matches.
    is_exact: bool,
    ignores_case: bool,
}

impl Reader {
    fn new(open: Strings, ignores_case: bool) -> Reader {
        Reader { closed: Vec::new(), open, is_whole: true, is_exact: true, ignores_case }
    }

    fn read(&mut self, hir: &Hir) {
        match hir.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) if self.ignores_case => {
                self.is_exact &= !literal.0.iter().any(u8::is_ascii_alphabetic);
                self.append(vec![literal.0.to_ascii_lowercase()]);
            }
            HirKind::Literal(literal) => self.append(vec![literal.0.to_vec()]),
            HirKind::Class(class) => self.read_class(class),
            HirKind::Look(Look::WordAscii) => self.append(vec![vec![BOUNDARY]]),
            HirKind::Look(_) => self.is_exact = false,
            HirKind::Capture(capture) => self.read(&capture.sub),
            HirKind::Concat(parts) => parts.iter().for_each(|part| self.read(part)),
            HirKind::Alternation(branches) => self.read_alternatives(branches.iter()),
            HirKind::Repetition(Repetition { min: 0, max: Some(1), sub, .. }) => {
                self.read_alternatives([&Hir::empty(), &**sub].into_iter());
            }
            HirKind::Repetition(Repetition { min, sub, .. }) => {
                if *min > 0 {
                    self.read(sub);
                }
                self.close();
            }
        }
    }

    fn read_class(&mut self, class: &Class) {
        let most = MAX_CLASS_MEMBERS + 1;
        let members: Vec<char> = match class {
            Class::Bytes(it) => it.iter().flat_map(|it| it.start()..=it.end()).map(char::from).take(most).collect(),
            Class::Unicode(it) => it.iter().flat_map(|it| it.start()..=it.end()).take(most).collect(),
        };
        // A class of bytes beyond ASCII is always larger.
        if members.len() == most {
            return self.close();
        }
        let has_both =
            |it: &char| members.contains(&it.to_ascii_lowercase()) && members.contains(&it.to_ascii_uppercase());
        self.is_exact &= !self.ignores_case || members.iter().all(has_both);
        let fold = |it: &char| if self.ignores_case { it.to_ascii_lowercase() } else { *it };
        self.append(members.iter().map(|it| fold(it).to_string().into_bytes()).collect());
    }

    fn read_alternatives<'a>(&mut self, branches: impl Iterator<Item = &'a Hir>) {
        // A short start, such as a boundary, goes into each branch, because a branch may end its literal.
        let is_short = matches!(&self.open[..], [only] if only.len() < LONG_BYTES);
        let start = if is_short { std::mem::take(&mut self.open[0]) } else { Vec::new() };
        let read = |branch| {
            let mut reader = Reader::new(vec![start.clone()], self.ignores_case);
            reader.read(branch);
            reader
        };
        let branches: Vec<Reader> = branches.map(read).collect();
        if branches.iter().all(|branch| branch.is_whole) {
            self.is_exact &= branches.iter().all(|branch| branch.is_exact);
            self.append(branches.into_iter().flat_map(|branch| branch.open).collect());
        } else {
            self.close();
            self.closed.push(Tree::any(branches.into_iter().map(Reader::finish)));
        }
    }

    fn append(&mut self, mut next: Strings) {
        next.order();
        next.dedup();
        let is_long = || self.open.iter().all(|it| it.len() >= LONG_BYTES);
        let fits = match (self.open.len(), &next[..]) {
            (1, [_]) => true,
            (_, [only]) => self.open.iter().any(|it| it.len() + only.len() <= MAX_ALTERNATIVE_BYTES),
            (count, _) => !is_long() && (count == 1 || count * next.len() <= MAX_PRODUCT),
        };
        if !fits {
            self.close();
        }
        match &next[..] {
            [only] => self.open.iter_mut().for_each(|string| string.extend(only)),
            _ => {
                self.open =
                    self.open.iter().flat_map(|it| next.iter().map(move |end| [&it[..], end].concat())).collect()
            }
        }
    }

    /// Ends the current literals, because unknown text follows.
    fn close(&mut self) {
        if !self.open.iter().any(Vec::is_empty) {
            self.closed.push(Tree::any(self.open.iter().map(|string| literal(string).0)));
        }
        self.open.clear();
        self.open.push(Vec::new());
        (self.is_whole, self.is_exact) = (false, false);
    }

    fn finish(mut self) -> Tree {
        self.close();
        Tree::all(self.closed)
    }
}
