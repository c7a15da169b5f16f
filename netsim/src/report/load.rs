//! The traffic of each link over time.

use enroute_types::Time;

/// The limits on intervals per link. Long runs and networks with very many links get longer intervals.
const MAX_INTERVALS: usize = 60;
const MIN_INTERVALS: usize = 10;

/// The limit on the intervals of all links together.
const MAX_TOTAL_INTERVALS: usize = 200_000;

/// The bytes per link, direction and interval.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// The length of an interval, in microseconds.
    pub(crate) span_us: u64,
    /// The most intervals per link.
    most: u64,
    /// The intervals of each link. Trailing empty intervals are omitted.
    pub(crate) links: Vec<Vec<[u64; 2]>>,
}

impl Load {
    pub(crate) fn new(links: usize) -> Load {
        let most = (MAX_TOTAL_INTERVALS / links.max(1)).clamp(MIN_INTERVALS, MAX_INTERVALS) as u64;
        Load { span_us: 100_000, most, links: vec![Vec::new(); links] }
    }

    /// Counts bytes that leave one end of a link.
    pub(crate) fn add(&mut self, link: usize, side: usize, at: Time, bytes: u64) {
        while at.0 / self.span_us >= self.most {
            self.double();
        }
        let (spans, place) = (&mut self.links[link], (at.0 / self.span_us) as usize);
        if spans.len() <= place {
            // Reserve the final size once, because growing thousands of vectors gradually would fragment memory.
            spans.reserve_exact(self.most as usize - spans.len());
            spans.resize(place + 1, [0; 2]);
        }
        spans[place][side] += bytes;
    }

    fn double(&mut self) {
        self.span_us *= 2;
        for spans in &mut self.links {
            for place in 0..spans.len() {
                let bytes = std::mem::take(&mut spans[place]);
                spans[place / 2] = [0, 1].map(|side| spans[place / 2][side] + bytes[side]);
            }
            spans.truncate(spans.len().div_ceil(2));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_has_longer_spans_and_the_same_bytes() {
        let mut load = Load::new(2);
        for second in 0..100 {
            load.add(1, 0, Time(second * 1_000_000), 10);
        }
        load.add(1, 1, Time(0), 5);
        assert_eq!(load.span_us, 3_200_000);
        assert!(load.links[0].is_empty() && load.links[1].len() <= MAX_INTERVALS);
        assert_eq!(load.links[1][0], [40, 5]);
        assert_eq!(load.links[1].iter().map(|bytes| bytes[0]).sum::<u64>(), 1_000);
    }
}
