//! Parses an expression with `regex-syntax`, and gives it the meaning that it has in `regex-lite`.
//!
//! The former's own translation has either Unicode classes or single bytes. The latter matches whole characters, but
//! its named classes, word boundaries and case folding know only ASCII.

use regex_syntax::ast::{
    self, AssertionKind, Ast, ClassAsciiKind, ClassSetItem, Flag, RepetitionKind, RepetitionRange,
};
use regex_syntax::hir::{
    Class, ClassBytes, ClassBytesRange, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look, Repetition,
};
use std::sync::LazyLock;

/// An expression that is valid only on UTF-8, and only when it must end at the end of a character.
pub(super) struct Syntax {
    pub(super) hir: Hir,
    /// Whether the flag `i` occurs anywhere.
    pub(super) ignores_case: bool,
}

/// Returns `None` for the rare syntax that only `regex-lite` accepts. That library must have accepted the pattern,
/// which limits its nesting.
pub(super) fn parse(pattern: &str) -> Option<Syntax> {
    let mut translator = Translator::default();
    let hir = translator.translate(&ast::parse::Parser::new().parse(pattern).ok()?)?;
    Some(Syntax { hir, ignores_case: translator.has_ignored_case })
}

/// The parts of an expression, in order.
pub(super) fn sequence(hir: &Hir) -> &[Hir] {
    if let HirKind::Concat(parts) = hir.kind() { parts } else { std::slice::from_ref(hir) }
}

/// The two meanings of `.*`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Gap {
    AnyText,
    OneLine,
}

impl Gap {
    pub(super) fn of(hir: &Hir) -> Option<Gap> {
        static DOTS: LazyLock<[(Gap, Hir); 2]> = LazyLock::new(|| {
            [(Gap::AnyText, 0), (Gap::OneLine, 1 << b'\n')].map(|(gap, but)| (gap, Characters::all_but(but).into_hir()))
        });
        let HirKind::Repetition(Repetition { min: 0, max: None, sub, .. }) = hir.kind() else { return None };
        DOTS.iter().find(|(_, dot)| *dot == **sub).map(|(gap, _)| *gap)
    }
}

pub(super) fn bytes(ranges: impl IntoIterator<Item = (u8, u8)>) -> Hir {
    Hir::class(Class::Bytes(ClassBytes::new(ranges.into_iter().map(|(first, last)| ClassBytesRange::new(first, last)))))
}

fn repeated(sub: Hir, min: u32, max: Option<u32>) -> Hir {
    Hir::repetition(Repetition { min, max, greedy: true, sub: Box::new(sub) })
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_takes_lines: bool,
    is_crlf: bool,
}

#[derive(Default)]
struct Translator {
    flags: Flags,
    has_ignored_case: bool,
}

impl Translator {
    fn translate(&mut self, ast: &Ast) -> Option<Hir> {
        Some(match ast {
            Ast::Empty(_) => Hir::empty(),
            Ast::Flags(set) => {
                self.set_flags(&set.flags);
                Hir::empty()
            }
            Ast::Literal(literal) if self.is_folded(literal.c) => {
                bytes([literal.c.to_ascii_uppercase(), literal.c.to_ascii_lowercase()].map(|it| (it as u8, it as u8)))
            }
            Ast::Literal(literal) => Hir::literal(literal.c.encode_utf8(&mut [0; 4]).as_bytes()),
            Ast::Dot(_) if self.flags.dot_takes_lines => Characters::all_but(0).into_hir(),
            Ast::Dot(_) => Characters::all_but(1 << b'\n' | u128::from(self.flags.is_crlf) << b'\r').into_hir(),
            Ast::Assertion(assertion) => Hir::look(self.look(&assertion.kind)),
            Ast::ClassUnicode(_) => return None,
            Ast::ClassPerl(class) => Characters::perl(class).into_hir(),
            Ast::ClassBracketed(class) => {
                let ast::ClassSet::Item(item) = &class.kind else { return None };
                let members = self.members(item)?;
                if self.flags.ignores_case { members.folded() } else { members }.negated_if(class.negated).into_hir()
            }
            Ast::Repetition(repetition) => {
                let (min, max) = match repetition.op.kind {
                    RepetitionKind::ZeroOrOne => (0, Some(1)),
                    RepetitionKind::ZeroOrMore => (0, None),
                    RepetitionKind::OneOrMore => (1, None),
                    RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, Some(count)),
                    RepetitionKind::Range(RepetitionRange::AtLeast(min)) => (min, None),
                    RepetitionKind::Range(RepetitionRange::Bounded(min, max)) => (min, Some(max)),
                };
                repeated(self.translate(&repetition.ast)?, min, max)
            }
            Ast::Group(group) => {
                let outer = self.flags;
                if let Some(flags) = group.flags() {
                    self.set_flags(flags);
                }
                let inner = self.translate(&group.ast)?;
                self.flags = outer;
                inner
            }
            Ast::Alternation(all) => {
                Hir::alternation(all.asts.iter().map(|it| self.translate(it)).collect::<Option<_>>()?)
            }
            Ast::Concat(all) => self.concat(&all.asts)?,
        })
    }

    /// Collects adjacent characters first, because each node takes several allocations.
    fn concat(&mut self, asts: &[Ast]) -> Option<Hir> {
        let (mut parts, mut text) = (Vec::new(), String::new());
        let take = |text: &mut String| (!text.is_empty()).then(|| Hir::literal(std::mem::take(text).into_bytes()));
        for ast in asts {
            match ast {
                Ast::Literal(literal) if !self.is_folded(literal.c) => text.push(literal.c),
                _ => parts.extend(take(&mut text).into_iter().chain([self.translate(ast)?])),
            }
        }
        parts.extend(take(&mut text));
        Some(Hir::concat(parts))
    }

    fn is_folded(&self, character: char) -> bool {
        self.flags.ignores_case && character.is_ascii_alphabetic()
    }

    fn set_flags(&mut self, written: &ast::Flags) {
        let Flags { ignores_case, is_multi_line, dot_takes_lines, is_crlf } = &mut self.flags;
        for (flag, value) in [
            (Flag::CaseInsensitive, ignores_case),
            (Flag::MultiLine, is_multi_line),
            (Flag::DotMatchesNewLine, dot_takes_lines),
            (Flag::CRLF, is_crlf),
        ] {
            *value = written.flag_state(flag).unwrap_or(*value);
        }
        self.has_ignored_case |= self.flags.ignores_case;
    }

    fn look(&self, kind: &AssertionKind) -> Look {
        let Flags { is_multi_line, is_crlf, .. } = self.flags;
        match kind {
            AssertionKind::StartLine if is_multi_line && is_crlf => Look::StartCRLF,
            AssertionKind::EndLine if is_multi_line && is_crlf => Look::EndCRLF,
            AssertionKind::StartLine if is_multi_line => Look::StartLF,
            AssertionKind::EndLine if is_multi_line => Look::EndLF,
            AssertionKind::StartLine | AssertionKind::StartText => Look::Start,
            AssertionKind::EndLine | AssertionKind::EndText => Look::End,
            AssertionKind::WordBoundary => Look::WordAscii,
            AssertionKind::NotWordBoundary => Look::WordAsciiNegate,
            AssertionKind::WordBoundaryStart | AssertionKind::WordBoundaryStartAngle => Look::WordStartAscii,
            AssertionKind::WordBoundaryEnd | AssertionKind::WordBoundaryEndAngle => Look::WordEndAscii,
            AssertionKind::WordBoundaryStartHalf => Look::WordStartHalfAscii,
            AssertionKind::WordBoundaryEndHalf => Look::WordEndHalfAscii,
        }
    }

    fn members(&self, item: &ClassSetItem) -> Option<Characters> {
        Some(match item {
            ClassSetItem::Literal(it) if it.kind != ast::LiteralKind::Verbatim && self.flags.ignores_case => {
                Characters::range(it.c, it.c)?.folded()
            }
            ClassSetItem::Literal(literal) => Characters::range(literal.c, literal.c)?,
            ClassSetItem::Range(range) => Characters::range(range.start.c, range.end.c)?,
            ClassSetItem::Ascii(class) => Characters::named(&class.kind).negated_if(class.negated),
            ClassSetItem::Perl(class) => Characters::perl(class),
            ClassSetItem::Union(union) => {
                let mut all = Characters::default();
                for item in &union.items {
                    let more = self.members(item)?;
                    all.ascii |= more.ascii;
                    all.others.extend(more.others);
                }
                all
            }
            ClassSetItem::Empty(_) | ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_) => return None,
        })
    }
}

/// The members of a class.
#[derive(Default)]
struct Characters {
    /// One bit for each ASCII character.
    ascii: u128,
    others: Vec<ClassUnicodeRange>,
}

/// Returns the bits from `first` to `last`, which are ASCII.
const fn span(first: u8, last: u8) -> u128 {
    u128::MAX << first & u128::MAX >> (127 - last)
}

const UPPER: u128 = span(b'A', b'Z');
const LOWER: u128 = span(b'a', b'z');
const DIGITS: u128 = span(b'0', b'9');

fn beyond_ascii() -> ClassUnicodeRange {
    ClassUnicodeRange::new('\u{80}', char::MAX)
}

impl Characters {
    fn all_but(ascii: u128) -> Characters {
        Characters { ascii: !ascii, others: vec![beyond_ascii()] }
    }

    fn range(first: char, last: char) -> Option<Characters> {
        let ascii = if first.is_ascii() { span(first as u8, last.min('\x7F') as u8) } else { 0 };
        let others = (!last.is_ascii()).then(|| ClassUnicodeRange::new(first.max('\u{80}'), last));
        // The libraries negate a class differently if its only gap is the surrogates.
        (last != '\u{D7FF}').then(|| Characters { ascii, others: Vec::from_iter(others) })
    }

    fn perl(class: &ast::ClassPerl) -> Characters {
        let kind = match class.kind {
            ast::ClassPerlKind::Digit => ClassAsciiKind::Digit,
            ast::ClassPerlKind::Space => ClassAsciiKind::Space,
            ast::ClassPerlKind::Word => ClassAsciiKind::Word,
        };
        Characters::named(&kind).negated_if(class.negated)
    }

    fn named(kind: &ClassAsciiKind) -> Characters {
        let ascii = match kind {
            ClassAsciiKind::Alnum => UPPER | LOWER | DIGITS,
            ClassAsciiKind::Alpha => UPPER | LOWER,
            ClassAsciiKind::Ascii => u128::MAX,
            ClassAsciiKind::Blank => 1 << b' ' | 1 << b'\t',
            ClassAsciiKind::Cntrl => !span(b' ', b'~'),
            ClassAsciiKind::Digit => DIGITS,
            ClassAsciiKind::Graph => span(b'!', b'~'),
            ClassAsciiKind::Lower => LOWER,
            ClassAsciiKind::Print => span(b' ', b'~'),
            ClassAsciiKind::Punct => span(b'!', b'~') & !(UPPER | LOWER | DIGITS),
            ClassAsciiKind::Space => 1 << b' ' | span(b'\t', b'\r'),
            ClassAsciiKind::Upper => UPPER,
            ClassAsciiKind::Word => UPPER | LOWER | DIGITS | 1 << b'_',
            ClassAsciiKind::Xdigit => DIGITS | span(b'A', b'F') | span(b'a', b'f'),
        };
        Characters { ascii, others: Vec::new() }
    }

    /// Adds the other case of each letter. In a range with letters of both cases, `regex-lite` folds only the lowercase.
    fn folded(self) -> Characters {
        let unfolded = (b'A'..=b'Z').map(|first| span(first, b'a')).find(|range| self.ascii & range == *range);
        let (upper, lower) = (self.ascii & UPPER & !unfolded.unwrap_or(0), self.ascii & LOWER);
        Characters { ascii: self.ascii | upper << (b'a' - b'A') | lower >> (b'a' - b'A'), ..self }
    }

    fn negated_if(self, is_negated: bool) -> Characters {
        if !is_negated {
            return self;
        }
        let mut others = ClassUnicode::new([beyond_ascii()]);
        others.difference(&ClassUnicode::new(self.others));
        Characters { ascii: !self.ascii, others: others.ranges().to_vec() }
    }

    fn into_hir(mut self) -> Hir {
        let ascii = std::iter::from_fn(|| {
            let first = (self.ascii != 0).then(|| self.ascii.trailing_zeros() as u8)?;
            let last = first + ((self.ascii >> first).trailing_ones() - 1) as u8;
            self.ascii &= !span(first, last);
            Some((first, last))
        });
        if self.others.is_empty() {
            bytes(ascii)
        } else if self.others.contains(&beyond_ascii()) {
            // The text is valid UTF-8, so a character is a first byte and any continuation bytes. This takes far fewer
            // states than validating it. No match can stop early, because nothing else starts with such a byte.
            Hir::concat(vec![bytes(ascii.chain([(0xC0, 0xFF)])), repeated(bytes([(0x80, 0xBF)]), 0, None)])
        } else {
            let ascii = ascii.map(|(first, last)| ClassUnicodeRange::new(first.into(), last.into()));
            Hir::class(Class::Unicode(ClassUnicode::new(ascii.chain(self.others))))
        }
    }
}
