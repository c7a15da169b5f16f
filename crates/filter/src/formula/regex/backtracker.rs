//! A backtracking matcher with a limit on its steps.
//!
//! Most expressions need hardly any backtracking on a text that has their literals. A program is then faster than an
//! automaton, takes a few cache lines, and has no state that threads would share.

use regex_automata::util::look::{Look, LookMatcher};
use regex_syntax::hir::{Class, Hir, HirKind, Repetition};

const MAX_INSTRUCTIONS: usize = 512;
/// Reading one byte is one step.
const STEPS_PER_INSTRUCTION: usize = 4;

pub(super) struct Backtracker {
    program: Vec<Instruction>,
    /// The bytes of all literals.
    literals: Vec<u8>,
}

enum Instruction {
    /// A range of [`Backtracker::literals`].
    Literal(usize, usize),
    /// Takes as many characters as it may, and gives them back one by one.
    Run {
        members: Members,
        min: u16,
        max: u16,
    },
    /// One character from these sorted ranges.
    Class(Box<[(char, char)]>),
    Look(Look),
    /// Continues with the next instruction, and with this one if that fails.
    Split(usize),
    Jump(usize),
}

const UNLIMITED: u16 = u16::MAX;

/// A class that has all characters beyond ASCII or none, with one bit for each byte.
#[derive(Clone, Copy)]
struct Members([u64; 4]);

impl Members {
    fn of(hir: &Hir) -> Option<Members> {
        let ranges = match hir.kind() {
            HirKind::Class(Class::Bytes(class)) => class,
            HirKind::Class(Class::Unicode(class)) => &class.to_byte_class()?,
            HirKind::Concat(parts) if parts.len() == 2 && is_continuation(&parts[1]) => return Members::of(&parts[0]),
            _ => return None,
        };
        let mut words = [0; 4];
        for byte in ranges.iter().flat_map(|range| range.start()..=range.end()) {
            words[usize::from(byte / 64)] |= 1 << (byte % 64);
        }
        // The continuation bytes go with the first bytes.
        words[2] = words[3];
        Some(Members(words))
    }

    #[inline]
    fn has(&self, byte: u8) -> bool {
        self.0[usize::from(byte / 64)] >> (byte % 64) & 1 == 1
    }

    /// Returns the end of the longest run of at most `max` characters, and their number.
    #[inline]
    fn take(&self, text: &[u8], mut at: usize, max: usize) -> (usize, usize) {
        let mut count = 0;
        while count < max && at < text.len() && self.has(text[at]) {
            (at, count) = (at + 1, count + 1);
            while text.get(at).is_some_and(|byte| byte & 0xC0 == 0x80) {
                at += 1;
            }
        }
        (at, count)
    }

    /// Like [`Members::take`] without a maximum.
    #[inline]
    fn take_all(&self, text: &[u8], at: usize) -> usize {
        const ALL: u64 = u64::MAX;
        let length = match self.0 {
            [ALL, ALL, ALL, ALL] => None,
            [low, ALL, ALL, ALL] if low == !(1 << b'\n') => memchr::memchr(b'\n', &text[at..]),
            _ => text[at..].iter().position(|byte| !self.has(*byte)),
        };
        length.map_or(text.len(), |length| at + length)
    }
}

/// Returns whether this is the part that [`super::syntax`] puts after the first byte of any character.
fn is_continuation(hir: &Hir) -> bool {
    let HirKind::Repetition(Repetition { sub, .. }) = hir.kind() else { return false };
    matches!(sub.kind(), HirKind::Class(Class::Bytes(it)) if it.ranges().first().is_some_and(|it| it.start() == 0x80))
}

/// An instruction that has yet to be tried at the positions `first..=last`.
struct Choice {
    next: usize,
    first: usize,
    last: usize,
}

impl Backtracker {
    /// Returns `None` if the program would be too long, or could loop without reading a character.
    pub(super) fn new(hir: &Hir) -> Option<Backtracker> {
        let mut new = Backtracker { program: Vec::new(), literals: Vec::new() };
        new.compile(hir)?;
        new.program.shrink_to_fit();
        new.literals.shrink_to_fit();
        Some(new)
    }

    /// Returns the position of the new instruction.
    fn push(&mut self, instruction: Instruction) -> Option<usize> {
        self.program.push(instruction);
        (self.program.len() <= MAX_INSTRUCTIONS).then(|| self.program.len() - 1)
    }

    fn compile(&mut self, hir: &Hir) -> Option<()> {
        let instruction = match hir.kind() {
            _ if is_continuation(hir) => return Some(()),
            _ if let Some(members) = Members::of(hir) => Instruction::Run { members, min: 1, max: 1 },
            HirKind::Empty => return Some(()),
            HirKind::Literal(literal) => {
                self.literals.extend_from_slice(&literal.0);
                Instruction::Literal(self.literals.len() - literal.0.len(), self.literals.len())
            }
            HirKind::Class(Class::Unicode(it)) => {
                Instruction::Class(it.iter().map(|it| (it.start(), it.end())).collect())
            }
            HirKind::Class(Class::Bytes(_)) => return None,
            HirKind::Look(look) => Instruction::Look(Look::from_repr(look.as_repr())?),
            HirKind::Capture(capture) => return self.compile(&capture.sub),
            HirKind::Concat(parts) => return parts.iter().try_for_each(|part| self.compile(part)),
            HirKind::Alternation(branches) => return self.compile_alternatives(branches),
            HirKind::Repetition(repetition) => return self.compile_repetition(repetition),
        };
        self.push(instruction).map(drop)
    }

    fn compile_alternatives(&mut self, branches: &[Hir]) -> Option<()> {
        let (last, others) = branches.split_last()?;
        let mut exits = Vec::new();
        for branch in others {
            let split = self.push(Instruction::Split(0))?;
            self.compile(branch)?;
            exits.push(self.push(Instruction::Jump(0))?);
            self.program[split] = Instruction::Split(self.program.len());
        }
        self.compile(last)?;
        for exit in exits {
            self.program[exit] = Instruction::Jump(self.program.len());
        }
        Some(())
    }

    fn compile_repetition(&mut self, Repetition { min, max, sub, .. }: &Repetition) -> Option<()> {
        let count = |count: u32| u16::try_from(count).ok().filter(|count| *count < UNLIMITED);
        let (min, max) = (count(*min)?, max.map_or(Some(UNLIMITED), count)?);
        if let Some(members) = Members::of(sub) {
            return self.push(Instruction::Run { members, min, max }).map(drop);
        }
        if max == UNLIMITED && sub.properties().minimum_len().is_none_or(|bytes| bytes == 0) {
            return None;
        }
        (0..min).try_for_each(|_| self.compile(sub))?;
        let mut exits = Vec::new();
        for _ in 0..if max == UNLIMITED { 1 } else { max - min } {
            exits.push(self.push(Instruction::Split(0))?);
            self.compile(sub)?;
        }
        if max == UNLIMITED {
            self.push(Instruction::Jump(exits[0]))?;
        }
        for exit in exits {
            self.program[exit] = Instruction::Split(self.program.len());
        }
        Some(())
    }

    /// Returns whether the whole text matches, and deducts the work from `steps`. Returns `None` if they run out.
    pub(super) fn is_match(&self, text: &str, steps: &mut usize) -> Option<bool> {
        let mut choices = Vec::with_capacity(16);
        choices.push(Choice { next: 0, first: 0, last: 0 });
        while let Some(choice) = choices.pop() {
            let start = self.last_start(&choice, text);
            *steps = steps.checked_sub(choice.last - start.unwrap_or(choice.first))?;
            let Some(start) = start else { continue };
            if start > choice.first {
                choices.push(Choice { last: start - 1, ..choice });
            }
            if self.follow(choice.next, text, start, &mut choices, steps)? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Returns the last position of a choice that its first byte does not rule out.
    #[inline]
    fn last_start(&self, &Choice { next, first, last }: &Choice, text: &str) -> Option<usize> {
        let bytes = &text.as_bytes()[first..text.len().min(last + 1)];
        let offset = match self.program[next..].iter().take(2).find(|it| !matches!(it, Instruction::Look(_))) {
            Some(Instruction::Literal(start, _)) => memchr::memrchr(self.literals[*start], bytes),
            Some(Instruction::Run { members, min: 1.., .. }) => {
                bytes.iter().rposition(|byte| members.has(*byte) && byte & 0xC0 != 0x80)
            }
            _ => text.floor_char_boundary(last).checked_sub(first),
        };
        Some(first + offset?)
    }

    /// Follows one path until it fails or ends, and notes the others.
    #[inline]
    fn follow(
        &self,
        mut next: usize,
        text: &str,
        mut at: usize,
        choices: &mut Vec<Choice>,
        steps: &mut usize,
    ) -> Option<bool> {
        let bytes = text.as_bytes();
        while let Some(instruction) = self.program.get(next) {
            let before = at;
            next += 1;
            let holds = match instruction {
                Instruction::Literal(start, end) => {
                    at += self.literals[*start..*end].iter().zip(&bytes[at..]).take_while(|(a, b)| a == b).count();
                    at - before == end - start
                }
                Instruction::Run { members, min, max } => {
                    let (first, count) = members.take(bytes, at, usize::from(*min));
                    at = match *max {
                        UNLIMITED => members.take_all(bytes, first),
                        max => members.take(bytes, first, usize::from(max - min)).0,
                    };
                    if at > first {
                        choices.push(Choice { next, first, last: at - 1 });
                    }
                    count == usize::from(*min)
                }
                Instruction::Class(ranges) => text[at..].chars().next().is_some_and(|character| {
                    at += character.len_utf8();
                    ranges.get(ranges.partition_point(|it| it.1 < character)).is_some_and(|it| it.0 <= character)
                }),
                Instruction::Look(look) => LookMatcher::new().matches(*look, bytes, at),
                Instruction::Split(other) => {
                    choices.push(Choice { next: *other, first: at, last: at });
                    true
                }
                Instruction::Jump(target) => {
                    next = *target;
                    true
                }
            };
            *steps = steps.checked_sub(STEPS_PER_INSTRUCTION + at - before)?;
            if !holds {
                return Some(false);
            }
        }
        *steps = steps.checked_sub(STEPS_PER_INSTRUCTION)?;
        Some(at == text.len())
    }
}
