//! The values with which a reader and a source compare their views of the source's log.

use super::stream::Numbers;
use crate::{BrokerId, EventId, Gap, Position};
use serde::{Deserialize, Serialize};

/// The number of the latest runs that a trail keeps, and that a reader presents.
const RECENT_RUNS: usize = 16;
/// The number of the first runs that it keeps besides those. A device's image usually stems from one of them.
const FIRST_RUNS: usize = 16;
/// The base of a run's sequence numbers is a multiple of two to this power.
pub(crate) const BASE_SHIFT: u32 = 32;
/// The numbers below this belong to a run without a base. They last for three years at 10,000 events a second.
const PLAIN_RUN_SPAN: u64 = 1 << 40;
/// Higher numbers belong to one run if they are closer than this. One pair of random bases in 30,000 is too.
const BASED_RUN_SPAN: u64 = 1 << 36;

/// The base for a run whose incarnation may have been used before. JavaScript still represents its numbers exactly.
pub(crate) fn random_base(random: u64) -> u64 {
    2 * PLAIN_RUN_SPAN + ((random % (1 << 20)) << BASE_SHIFT)
}

/// Whether two positions seem to belong to one run. Runs with the same incarnation have distant bases.
///
/// A wrong "no" can only repeat events after a restore, whereas a wrong "yes" can skip some.
pub(crate) fn is_same_run(one: Position, other: Position) -> bool {
    one.incarnation == other.incarnation
        && (one.number.max(other.number) < PLAIN_RUN_SPAN || one.number.abs_diff(other.number) < BASED_RUN_SPAN)
}

/// The last position that a reader has reached in each run that it has left, in the order in which it first left them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trail(Vec<Position>);

impl Trail {
    /// A trail of any length, which is only examined and never sent.
    pub(crate) fn unlimited(ends: Vec<Position>) -> Trail {
        Trail(ends)
    }

    /// Adds a position that the reader has reached.
    pub(crate) fn push(&mut self, at: Position) {
        match self.0.iter().rposition(|known| is_same_run(*known, at)) {
            Some(index) if index + RECENT_RUNS >= self.0.len() => self.0[index] = at.max(self.0[index]),
            Some(index) => {
                let known = self.0.remove(index);
                self.0.push(at.max(known));
            }
            None if at == Position::default() => {}
            None => self.0.push(at),
        }
        if self.0.len() > FIRST_RUNS + RECENT_RUNS {
            self.0.remove(FIRST_RUNS);
        }
    }

    /// The part that a reader presents. It uses the rest to recognise the events that an old copy of the log repeats.
    pub(crate) fn recent(&self) -> Trail {
        Trail(self.0[self.0.len().saturating_sub(RECENT_RUNS)..].to_vec())
    }

    /// Whether the run of a position has been read that far.
    pub(crate) fn has_passed(&self, at: Position) -> bool {
        self.positions().any(|known| is_same_run(known, at) && at <= known)
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        self.0.iter().copied()
    }

    /// Whether a presented trail may omit earlier runs.
    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= RECENT_RUNS
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<Position> for Trail {
    fn from_iter<I: IntoIterator<Item = Position>>(positions: I) -> Trail {
        let mut trail = Trail::default();
        for at in positions {
            trail.push(at);
        }
        trail
    }
}

/// The events that a gap reports, where they are not those between the positions of its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostRange {
    pub(crate) after: Position,
    pub(crate) until: Position,
}

impl LostRange {
    /// The end of a loss whose last incarnation is unknown.
    pub(crate) const OPEN_END: Position = Position { incarnation: Gap::OPEN_INCARNATION, number: 0 };

    pub(crate) fn is_open(self) -> bool {
        self.until == LostRange::OPEN_END
    }

    pub(crate) fn to_gap(self, origin: BrokerId) -> Gap {
        let id = |at: Position| EventId { origin, incarnation: at.incarnation, sequence: at.number };
        Gap { after: id(self.after), until: id(self.until) }
    }

    /// Whether an earlier gap has reported this loss. Its reader has the events of the run in which that gap begins.
    pub(crate) fn repeats(self, earlier: Gap) -> bool {
        let after = earlier.after.into();
        self.until == earlier.until.into() && (after <= self.after || is_same_run(after, self.after))
    }

    pub(super) fn numbers(self) -> [u64; 4] {
        [self.after.incarnation, self.after.number, self.until.incarnation, self.until.number]
    }

    pub(super) fn read(numbers: &mut Numbers) -> Option<LostRange> {
        Some(LostRange { after: numbers.position()?, until: numbers.position()? })
    }
}

/// A reader presents what it has read to the incarnation that sent a prompt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Witness {
    pub(crate) reader: BrokerId,
    pub(crate) prompt: Position,
    /// The reader's position.
    pub(crate) at: Position,
    pub(crate) trail: Trail,
}

impl Witness {
    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        let positions = [self.prompt, self.at].into_iter().chain(self.trail.positions());
        [self.reader.0, self.trail.0.len() as u64]
            .into_iter()
            .chain(positions.flat_map(|at| [at.incarnation, at.number]))
    }

    pub(super) fn read(numbers: &mut Numbers) -> Option<Witness> {
        let reader = BrokerId(numbers.number()?);
        let count = numbers.number()?;
        let prompt = numbers.position()?;
        let at = numbers.position()?;
        let trail = (0..count).map(|_| numbers.position()).collect::<Option<_>>()?;
        Some(Witness { reader, prompt, at, trail })
    }
}

/// The answer to a [`Witness`], whose first three fields it repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) reader: BrokerId,
    pub(crate) prompt: Position,
    pub(crate) at: Position,
    /// The position after which the reader continues, if that is not its own.
    pub(crate) resume: Option<Position>,
    /// The end of the lost range after the reader's position, if that is on an abandoned branch.
    pub(crate) lost_until: Option<Position>,
}

impl Verdict {
    /// An absent position is written as 0.0.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        let positions = [self.prompt, self.at, self.resume.unwrap_or_default(), self.lost_until.unwrap_or_default()];
        [self.reader.0].into_iter().chain(positions.into_iter().flat_map(|at| [at.incarnation, at.number]))
    }

    pub(super) fn read(numbers: &mut Numbers) -> Option<Verdict> {
        Some(Verdict {
            reader: BrokerId(numbers.number()?),
            prompt: numbers.position()?,
            at: numbers.position()?,
            resume: numbers.optional_position()?,
            lost_until: numbers.optional_position()?,
        })
    }
}
