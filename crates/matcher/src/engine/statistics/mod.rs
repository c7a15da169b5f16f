//! Running statistics: samples of values, and the histograms that divide them into buckets.

mod bounds;
mod landmarks;

use super::predicates::codes::{code_of, implied_key};
use bounds::Bounds;
use enroute_collections::{Order, hash_number, prefetch};
use enroute_filter::keys::Grids;
use landmarks::landmarks;
use std::cmp::Ordering;
use std::mem::size_of;

/// With fewer observed values than this, the operands are a better guide.
pub(super) const MIN_SAMPLE: usize = 64;
const SAMPLE_SIZE: usize = 256;
/// The most buckets in a histogram. Bucket 0 is absence, and two more numbers stay unused.
pub(super) const MAX_BUCKETS: usize = 253;

/// A sample of recent codes. It keeps the first [`SAMPLE_SIZE`], and later codes replace earlier ones.
#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    codes: Vec<u32>,
    seen: u32,
}

impl Sample {
    pub(super) fn add(&mut self, code: u32) {
        self.seen = self.seen.wrapping_add(1);
        if self.codes.len() < SAMPLE_SIZE {
            self.codes.push(code);
            return;
        }
        // One later value in four replaces an earlier one. The sample turns over in about a thousand values, so it
        // follows drift.
        let mixed = self.seen.wrapping_mul(0x9E37_79B9);
        if mixed >> 30 == 0 {
            self.codes[(mixed >> 16) as usize % SAMPLE_SIZE] = code;
        }
    }

    /// Returns the share that a code would have in the sample if it were added.
    pub(super) fn share_of(&self, code: u32) -> f32 {
        (1 + self.codes.iter().map(|other| u32::from(*other == code)).sum::<u32>()) as f32
            / (1 + self.codes.len()) as f32
    }

    pub(super) fn codes(&self) -> &[u32] {
        &self.codes
    }

    pub(super) fn memory_usage(&self) -> usize {
        self.codes.capacity() * size_of::<u32>()
    }
}

/// One bit set per bucket.
pub(super) type Posted = [u32; 256];

/// An equi-depth histogram: it divides a slot's codes into buckets of about equal probability, numbered from 1 in
/// order. Numbers and times also have some buckets for values that have not occurred.
#[derive(Clone, Debug, Default)]
pub(super) struct Histogram {
    /// The generation that it was built for, or 0 if it was never built.
    pub(super) generation: u32,
    /// The probability that an event had a value in the slot, at the time of building.
    pub(super) present: f32,
    /// Whether it was built from too few values.
    pub(super) is_early: bool,
    /// The least and the greatest code of the sample.
    least: u32,
    greatest: u32,
    /// The first code of the first bucket, and of each later one.
    first: u32,
    bounds: Bounds,
    /// The cumulative probability up to and including each bucket, in units of 1/65535.
    cumulative: Box<[u16]>,
    /// The probability of one infrequent value.
    one: f32,
    /// If a bucket is more probable than this, its first value counts as frequent.
    frequent: f32,
    /// The distance between consecutive bucket numbers. A few buckets are spread out, so that the upper bits of their
    /// numbers differ too.
    step: u8,
    /// For each bucket, one bit per kind of bucket range that contains it and has had entries posted. See
    /// [`super::postings::keys`].
    pub(super) posted: Option<Box<Posted>>,
    /// The grids whose cells have had entries posted. See [`super::postings::cells`].
    pub(super) grids: Grids,
}

impl Histogram {
    /// Builds a histogram from sampled `codes` in any order. The `operands` of numbers or times give it
    /// [further buckets](landmarks) where the sample has no values.
    pub(super) fn new(generation: u32, present: f32, mut codes: Vec<u32>, operands: &[u32]) -> Histogram {
        codes.order();
        let codes = smoothed(&codes);
        let total = codes.len().max(1);
        let mut starts = landmarks(&codes, operands);
        let buckets = (MAX_BUCKETS - starts.len()).min(codes.len());
        starts.extend((0..buckets).map(|bucket| codes[bucket * total / buckets]));
        starts.order();
        starts.dedup();
        let (&first, bounds) = starts.split_first().unwrap_or((&0, &[]));
        let share_below = |bound: &u32| (codes.partition_point(|code| code < bound) * 65_535 / total) as u16;
        let cumulative: Box<[u16]> = bounds.iter().map(share_below).chain([65_535]).collect();
        Histogram {
            generation,
            present,
            is_early: codes.len() < MIN_SAMPLE,
            least: codes.first().copied().unwrap_or(0),
            greatest: codes.last().copied().unwrap_or(0),
            first,
            bounds: Bounds::new(bounds),
            one: rare_probability(&codes),
            frequent: MAX_RARE_COUNT as f32 / total as f32 + 0.001,
            step: (MAX_BUCKETS / cumulative.len()) as u8,
            cumulative,
            posted: None,
            grids: Grids::default(),
        }
    }

    /// Returns the bucket of a non-zero code.
    #[inline(always)]
    pub(super) fn bucket(&self, code: u32) -> u8 {
        self.number(self.index(code))
    }

    /// Prefetches the line that a bucket search reads first.
    #[inline]
    pub(super) fn prefetch(&self) {
        self.bounds.prefetch();
    }

    /// Prefetches a bucket's element of `posted`.
    #[inline]
    pub(super) fn prefetch_posted(&self, bucket: u8) {
        if let Some(posted) = &self.posted {
            prefetch(&posted[usize::from(bucket)]);
        }
    }

    /// Returns the number of buckets before that of `code`.
    #[inline(always)]
    fn index(&self, code: u32) -> usize {
        self.bounds.up_to(code)
    }

    #[inline]
    fn number(&self, index: usize) -> u8 {
        1 + index as u8 * self.step
    }

    /// Returns the first code of the bucket at `index`.
    fn start(&self, index: usize) -> u32 {
        index.checked_sub(1).and_then(|before| self.bounds.get(before)).unwrap_or(self.first)
    }

    /// Returns the *position* of a non-zero key: its bucket in the upper byte, and its offset within the bucket in the
    /// lower. Positions are even and preserve the order of keys. Absence has position 0.
    ///
    /// The first value of a bucket has a position to itself, and a frequent value is always first: see [`is_sharp`].
    #[inline(always)]
    pub(super) fn position(&self, key: u64) -> u16 {
        let code = code_of(key);
        let index = self.index(code);
        let start = self.start(index);
        let inside = match key.cmp(&implied_key(start)) {
            Ordering::Less => 0,
            Ordering::Equal => START,
            Ordering::Greater if code == start => 2,
            Ordering::Greater => {
                let end = self.bounds.get(index).unwrap_or(self.greatest.saturating_add(1));
                let width = u64::from(end.saturating_sub(start)).max(1);
                3 + (u64::from(code - start) * 125 / width).min(124) as u16
            }
        };
        u16::from(self.number(index)) << 8 | inside << 1
    }

    /// Returns whether the codes `first..=last` are all below or all above the sample, where positions are coarse.
    pub(super) fn is_beyond(&self, first: u32, last: u32) -> bool {
        last < self.least || first > self.greatest
    }

    /// Returns the probability of the buckets `first..=last`, given that there is a value.
    pub(super) fn probability(&self, first: u8, last: u8) -> f32 {
        // Without a sample, any bucket may have all values.
        if self.greatest == 0 {
            return 1.0;
        }
        let up_to = |bucket: u8| match bucket {
            0 => 0,
            _ => i32::from(self.cumulative[usize::from((bucket - 1) / self.step).min(self.cumulative.len() - 1)]),
        };
        let share = up_to(last) - up_to(first - 1);
        share as f32 / 65_535.0 + 0.001
    }

    /// Returns the probability of one code.
    pub(super) fn probability_of(&self, code: u32) -> f32 {
        self.probability_in(code, self.bucket(code))
    }

    /// Returns the probability of one code in a known bucket.
    pub(super) fn probability_in(&self, code: u32, bucket: u8) -> f32 {
        let whole = self.probability(bucket, bucket);
        // A frequent code is the first of its bucket.
        let is_start = self.start(usize::from((bucket - 1) / self.step)) == code;
        if is_start && whole > self.frequent { whole } else { self.one.min(whole) }
    }

    /// Returns whether these observations would give a substantially different histogram.
    pub(super) fn has_drifted(&self, present: f32, sample: &Sample) -> bool {
        if (present - self.present).abs() > 0.05 + 0.5 * present.min(self.present) {
            return true;
        }
        if self.is_early && sample.codes.len() >= MIN_SAMPLE {
            return true;
        }
        let total = sample.codes.len();
        if total < MIN_SAMPLE {
            return false;
        }
        let indexes: Vec<usize> = sample.codes.iter().map(|&code| self.index(code)).collect();
        let is_off = |last: usize| {
            let share = indexes.iter().filter(|&&index| index <= last).count() as f32 / total as f32;
            (share - self.probability(1, self.number(last))).abs() > 0.2
        };
        // The buckets of the landmarks beyond the sample are empty, and would hide a shift within it.
        let first = self.index(self.least);
        let buckets = self.index(self.greatest).saturating_sub(first) + 1;
        let mut counts = (1..4).map(|quarter| buckets * quarter / 4).filter(|&count| count > 0);
        let outside = indexes.iter().filter(|&&index| index < first || index >= first + buckets).count();
        if 5 * outside > total || counts.any(|count| is_off(first + count - 1)) {
            return true;
        }
        // Frequent values start their buckets. If most values now start none, there are more distinct values than the
        // few that the histogram was built from.
        let between = sample.codes.iter().zip(&indexes).filter(|&(&code, &index)| self.start(index) != code).count();
        buckets < MAX_BUCKETS / 2 && 2 * between > total
    }

    pub(super) fn memory_usage(&self) -> usize {
        let posted = if self.posted.is_some() { size_of::<Posted>() } else { 0 };
        self.bounds.memory_usage() + size_of_val(&*self.cumulative) + posted + self.grids.memory_usage()
    }
}

/// Replaces each code of a sorted sample with the mean of the nine around it, if those are distinct. The gaps in a
/// sample vary by chance. Without smoothing, most values would fall into the wide gaps and share their bucket with the
/// ends of many ranges.
fn smoothed(codes: &[u32]) -> Vec<u32> {
    const NEIGHBOURS: usize = 9;
    let mut smoothed = codes.to_vec();
    for (index, some) in (NEIGHBOURS / 2..).zip(codes.windows(NEIGHBOURS)) {
        if some.is_sorted_by(|a, b| a < b) {
            smoothed[index] = (some.iter().map(|&code| u64::from(code)).sum::<u64>() / NEIGHBOURS as u64) as u32;
        }
    }
    smoothed.order();
    smoothed
}

/// A value that occurs more often than this in a sample is frequent.
const MAX_RARE_COUNT: usize = 2;

/// Estimates the probability of one infrequent value from a sorted sample. The fewer such values occur twice, the more
/// distinct ones exist.
fn rare_probability(codes: &[u32]) -> f32 {
    let mut once = 0;
    let mut twice = 0;
    for equal in codes.chunk_by(|a, b| a == b) {
        match equal.len() {
            1 => once += 1,
            MAX_RARE_COUNT => twice += 1,
            _ => {}
        }
    }
    let rare = once + MAX_RARE_COUNT * twice;
    // This is a birthday estimate from the number of equal pairs. A sample without any counts as half a pair.
    (twice as f32).max(0.5) * 2.0 / (rare.max(1) * codes.len().max(1)) as f32
}

/// The offset of a bucket's first value within the bucket.
const START: u16 = 1;

/// Returns whether exactly one key has this position.
pub(super) fn is_sharp(position: u16) -> bool {
    position & 255 == START << 1
}

/// The weight, in events, of the prior that subscriptions give for an attribute's frequency.
const PRIOR_WEIGHT: f32 = 16.0;

/// The observed values of one slot.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotStatistics {
    pub(super) present: f32,
    pub(super) sample: Sample,
}

/// The statistics of matched events, from a sample of one in [`Observations::SAMPLING_INTERVAL`].
#[derive(Clone, Debug, Default)]
pub(super) struct Observations {
    pub(super) events: f32,
    pub(super) slots: Vec<SlotStatistics>,
}

impl Observations {
    /// On average, one event in this many is sampled.
    pub(super) const SAMPLING_INTERVAL: u32 = 8;
    /// At this many events all counts are halved, so that old events lose weight.
    const DECAY_EVENTS: f32 = 8192.0;

    /// Returns whether to sample the event with this number. The choice is hashed, so that it cannot lock onto a period
    /// in the events.
    #[inline]
    pub(super) fn wants(number: u32) -> bool {
        hash_number(number.into(), 0).is_multiple_of(Self::SAMPLING_INTERVAL.into())
    }

    pub(super) fn begin(&mut self) {
        self.events += 1.0;
    }

    /// Returns the probability that an event has a value in a slot. `prior` is the estimate from subscriptions.
    pub(super) fn present(&self, slot: u32, prior: f32) -> f32 {
        let seen = self.slots.get(slot as usize).map_or(0.0, |seen| seen.present);
        (seen + PRIOR_WEIGHT * prior.min(1.0)) / (self.events + PRIOR_WEIGHT)
    }

    pub(super) fn is_full(&self) -> bool {
        self.events >= Self::DECAY_EVENTS
    }

    pub(super) fn decay(&mut self) {
        self.events /= 2.0;
        for seen in &mut self.slots {
            seen.present /= 2.0;
        }
    }

    pub(super) fn add(&mut self, slot: u32, code: u32) {
        let slot = slot as usize;
        if self.slots.len() <= slot {
            self.slots.resize(slot + 1, SlotStatistics::default());
        }
        self.slots[slot].present += 1.0;
        self.slots[slot].sample.add(code);
    }

    /// Samples another element of an array, after [`Observations::add`] has counted its slot.
    pub(super) fn add_further(&mut self, slot: u32, code: u32) {
        self.slots[slot as usize].sample.add(code);
    }

    pub(super) fn forget(&mut self, slot: u32) {
        if let Some(seen) = self.slots.get_mut(slot as usize) {
            *seen = SlotStatistics::default();
        }
    }

    pub(super) fn memory_usage(&self) -> usize {
        self.slots.capacity() * size_of::<SlotStatistics>()
            + self.slots.iter().map(|seen| seen.sample.memory_usage()).sum::<usize>()
    }
}

/// Approximate frequencies of hashes, in a fixed array of counters.
#[derive(Clone, Debug, Default)]
pub(super) struct FrequencySketch {
    counts: Vec<u32>,
    total: u32,
}

impl FrequencySketch {
    const COUNTERS: usize = 4096;
    /// Counting starts after this many hashes.
    const MIN_TOTAL: u32 = 256;
    /// At this total, all counts are halved.
    const DECAY_TOTAL: u32 = 1 << 20;

    /// Counts a hash, and returns its approximate share of the total.
    pub(super) fn share(&mut self, hash: u32) -> f32 {
        self.total += 1;
        if self.total < Self::MIN_TOTAL {
            return 0.0;
        }
        if self.counts.is_empty() {
            self.counts = vec![0; Self::COUNTERS];
        }
        if self.total == Self::DECAY_TOTAL {
            self.total /= 2;
            for count in &mut self.counts {
                *count /= 2;
            }
        }
        let count = &mut self.counts[hash as usize % Self::COUNTERS];
        *count += 1;
        // Subtracts the expected collisions. It uses twice the average, because some counters get far more.
        (*count as f32 - 2.0 * self.total as f32 / Self::COUNTERS as f32).max(0.0) / self.total as f32
    }

    pub(super) fn memory_usage(&self) -> usize {
        self.counts.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram_of(codes: Vec<u32>) -> Histogram {
        Histogram::new(1, 1.0, codes, &[])
    }

    #[test]
    fn buckets_are_ordered_and_about_equally_probable() {
        // Cubes give a strongly skewed distribution.
        let codes: Vec<u32> = (0..1_000).map(|number| 10 + number * number * number).collect();
        let histogram = histogram_of(codes.clone());
        assert!(codes.windows(2).all(|pair| histogram.bucket(pair[0]) <= histogram.bucket(pair[1])));
        assert_eq!((histogram.bucket(1), histogram.bucket(u32::MAX)), (1, MAX_BUCKETS as u8));
        for bucket in 1..=MAX_BUCKETS as u8 {
            assert!(histogram.probability(bucket, bucket) < 0.008, "{bucket}");
        }
        assert!((histogram.probability(1, 128) - 0.5).abs() < 0.02);
    }

    #[test]
    fn two_values_rarely_share_a_bucket_despite_a_small_sample() {
        let code = |number: u64| (hash_number(hash_number(number, 1), 2) >> 40) as u32 + 1;
        let histogram = histogram_of((0..SAMPLE_SIZE as u64).map(code).collect());
        let shared = (1_000..101_000)
            .filter(|&number| histogram.bucket(code(number)) == histogram.bucket(code(!number)))
            .count();
        // Buckets of exactly equal width would give 395, and the sample's raw gaps twice as many.
        assert!((350..550).contains(&shared), "{shared}");
    }

    #[test]
    fn a_frequent_code_has_its_own_bucket() {
        let histogram = histogram_of([vec![5; 50], vec![7; 30], (100..120).collect()].concat());
        assert!(histogram.bucket(5) < histogram.bucket(7) && histogram.bucket(7) < histogram.bucket(100));
        assert!((histogram.probability_of(5) - 0.5).abs() < 0.02 && (histogram.probability_of(7) - 0.3).abs() < 0.02);
        let empty = histogram_of(Vec::new());
        assert_eq!((empty.bucket(1), empty.bucket(9)), (1, 1));
    }

    #[test]
    fn few_buckets_get_widely_spaced_numbers() {
        let histogram = histogram_of((0..600).map(|number| 100 + number % 12).collect());
        let buckets: Vec<u8> = (100..112).map(|code| histogram.bucket(code)).collect();
        assert!(
            buckets.windows(2).all(|pair| pair[1] - pair[0] > 16) && buckets[11] <= MAX_BUCKETS as u8,
            "{buckets:?}"
        );
        for (before, &bucket) in buckets.iter().enumerate() {
            assert!((histogram.probability(bucket, bucket) - 1.0 / 12.0).abs() < 0.01);
            assert!((histogram.probability(1, bucket) - (before + 1) as f32 / 12.0).abs() < 0.01);
            assert!((histogram.probability_of(100 + before as u32) - 1.0 / 12.0).abs() < 0.01);
        }
    }

    #[test]
    fn a_small_histogram_has_drifted_once_there_are_more_values() {
        let sample = |values: u32| {
            let mut sample = Sample::default();
            // The order is scrambled, so that it does not correlate with the sample's replacement.
            for number in 0..10_000_u32 {
                sample.add(number.wrapping_mul(2_654_435_761) >> 8 & (values - 1));
            }
            sample
        };
        for values in [16, 64, 1 << 20] {
            let (few, all) = (sample(values.min(64)), sample(values));
            let codes = |sample: &Sample, number: usize| sample.codes()[..number].to_vec();
            assert!(!histogram_of(codes(&few, 256)).has_drifted(1.0, &few), "{values}");
            let early = histogram_of(codes(&all, 100));
            assert_eq!(early.has_drifted(1.0, &all), values > 100, "{values}");
            assert!(!histogram_of(codes(&all, 256)).has_drifted(1.0, &all), "{values}");
        }
    }

    #[test]
    fn landmarks_hide_no_shift_within_the_sample() {
        let codes = |common: u32| (0..256).map(move |number| if number % 8 == 0 { 101 + number % 3 } else { common });
        let sample = |common| {
            let mut sample = Sample::default();
            codes(common).for_each(|code| sample.add(code));
            sample
        };
        let thresholds = Vec::from_iter((1..200).map(|number| 1_000 * number));
        let histogram = Histogram::new(1, 1.0, codes(101).collect(), &thresholds);
        assert_eq!([101, 103, 50_000].map(|common| histogram.has_drifted(1.0, &sample(common))), [false, true, true]);
    }

    #[test]
    fn positions_are_ordered_and_unique_for_frequent_values() {
        let codes: Vec<u32> = (0..1_000).map(|number| 0x7FFF_F000 + number * number % 8_192 / 4).collect();
        let histogram = histogram_of([codes, vec![0x7FFF_F800; 900], vec![0x8000_0010; 900]].concat());
        let keys =
            (0x7FFF_EFF0..0x8000_0900_u64).flat_map(|code| [0, 1, u64::from(u32::MAX)].map(|low| code << 32 | low));
        let (mut last, mut sharp) = ((0, 0), 0);
        for key in keys {
            let position = histogram.position(key);
            assert!(position >= last.1 && position & 1 == 0 && (position >> 8) as u8 == histogram.bucket(code_of(key)));
            assert!(!is_sharp(last.1) || position > last.1, "{key:x} and {:x} have {position:x}", last.0);
            sharp += u32::from(is_sharp(position));
            last = (key, position);
        }
        assert!(sharp > 50, "{sharp}");
        assert!([0x7FFF_F800, 0x8000_0010].iter().all(|&code| is_sharp(histogram.position(implied_key(code)))));
    }

    #[test]
    fn samples_follow_a_drift() {
        let mut sample = Sample::default();
        for _ in 0..2_000 {
            sample.add(1);
        }
        for _ in 0..20_000 {
            sample.add(2);
        }
        let old = sample.codes().iter().filter(|&&code| code == 1).count();
        assert!(old < 20 && sample.codes().len() == SAMPLE_SIZE, "{old}");
    }
}
