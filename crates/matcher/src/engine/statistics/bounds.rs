//! The bucket boundaries of a histogram, laid out so that a search reads only two cache lines.

use crate::engine::simd::{LINE, count_up_to};
use enroute_collections::prefetch;

/// The most boundaries that one index line and its leaf lines can hold.
const MAX_BOUNDS: usize = LINE * LINE;

/// One cache line of codes.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
struct Line([u32; LINE]);

/// Codes in ascending order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bounds {
    count: usize,
    /// An index line with the last code of each leaf line, if there are several, and then the leaf lines. Unused
    /// entries hold `u32::MAX`.
    lines: Box<[Line]>,
}

impl Line {
    /// Counts the codes that are at most `code`.
    #[inline(always)]
    fn up_to(&self, code: u32) -> usize {
        count_up_to(&self.0, code)
    }
}

impl Bounds {
    /// Takes at most 256 codes in ascending order.
    pub(crate) fn new(codes: &[u32]) -> Bounds {
        assert!(codes.len() <= MAX_BOUNDS, "more codes than two lines can tell apart");
        let lines = codes.chunks(LINE).map(|codes| {
            let mut line = Line([u32::MAX; LINE]);
            line.0[..codes.len()].copy_from_slice(codes);
            line
        });
        let mut first = Line([u32::MAX; LINE]);
        for (last, line) in first.0.iter_mut().zip(lines.clone()) {
            *last = line.0[LINE - 1];
        }
        let first = (codes.len() > LINE).then_some(first);
        Bounds { count: codes.len(), lines: first.into_iter().chain(lines).collect() }
    }

    /// Counts the codes that are at most `code`.
    #[inline(always)]
    pub(crate) fn up_to(&self, code: u32) -> usize {
        let before = match &*self.lines {
            [] => 0,
            [only] => only.up_to(code),
            [first, lines @ ..] => {
                let line = first.up_to(code).min(lines.len() - 1);
                line * LINE + lines[line].up_to(code)
            }
        };
        before.min(self.count)
    }

    pub(crate) fn get(&self, index: usize) -> Option<u32> {
        let line = index / LINE + usize::from(self.count > LINE);
        (index < self.count).then(|| self.lines[line].0[index % LINE])
    }

    /// Prefetches the line that a search reads first.
    #[inline]
    pub(crate) fn prefetch(&self) {
        if let Some(line) = self.lines.first() {
            prefetch(line);
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        size_of_val(&*self.lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_agree_with_a_binary_search() {
        for count in [0, 1, 2, 15, 16, 17, 31, 32, 33, 252, 255, 256] {
            let codes: Vec<u32> = (0..count).map(|number| 7 + 3 * number * number).collect();
            let greatest =
                codes.iter().copied().take(codes.len().saturating_sub(1)).chain((count > 0).then_some(u32::MAX));
            for codes in [codes.clone(), greatest.collect()] {
                let bounds = Bounds::new(&codes);
                assert_eq!(bounds.count, codes.len());
                assert!((0..codes.len() + 20).all(|index| bounds.get(index) == codes.get(index).copied()));
                let around = codes.iter().flat_map(|&code| [code - 1, code, code.saturating_add(1)]);
                for code in around.chain([0, 1, u32::MAX - 1, u32::MAX]) {
                    let expected = codes.partition_point(|&bound| bound <= code);
                    assert_eq!(bounds.up_to(code), expected, "{code} in {codes:?}");
                }
            }
        }
    }
}
