use super::*;

/// Returns a probe and its reference implementation, which maps an entry's two words to whether it may match and
/// whether it certainly does.
fn probe_and_meaning(kind: u16, column: u16, position: u16) -> (Probe, impl Fn([u16; 2]) -> (bool, bool)) {
    let bit = 1 << (position & 1);
    let probes = [Probe::at_least, Probe::at_most, Probe::range].map(|probe| probe(column, position));
    let meaning = move |[word, span]: [u16; 2]| match kind {
        0 => (word <= position, 0 < word && word < position),
        1 => (position <= word, position < word && word < u16::MAX),
        2 => (position.wrapping_sub(word) <= span, (1..span).contains(&position.wrapping_sub(word))),
        _ => (word & bit != 0, word & bit != 0),
    };
    (probes.get(usize::from(kind)).copied().unwrap_or(Probe::mask(column, bit)), meaning)
}

#[test]
fn all_variants_select_the_same_entries() {
    let mut random = enroute_testkit::Random(1);
    // There are few distinct positions, so that some fall on the ends of ranges.
    let mut position = || *random.pick(&[0, 1, 2, 3, 0x8000, 0x8002, u16::MAX - 1, u16::MAX]);
    let (stride, mut selected) = (4, 0);
    let numbers: Vec<u32> = (100..).take(stride * LANES).collect();
    for round in 0..4_000 {
        let count = round % (3 * LANES + 1) + 1;
        let words: Vec<u16> = (0..12 * stride * LANES).map(|_| position()).collect();
        let one = |number: usize| probe_and_meaning(position() % 4, 2 * number as u16, position());
        let (probes, meanings): (Vec<_>, Vec<_>) = (0..round % 7).map(one).unzip();
        let mut expected = (vec![7], [0; 32]);
        for entry in 0..count {
            let of = |number: usize| [0, 1].map(|column| words[(2 * number + column) * stride * LANES + entry]);
            let verdicts = || meanings.iter().enumerate().map(|(number, meaning)| meaning(of(number)));
            let (maybe, certain) = (verdicts().all(|(maybe, _)| maybe), verdicts().all(|(_, certain)| certain));
            expected.0.extend(certain.then_some(numbers[entry]));
            expected.1[entry / LANES] |= u32::from(maybe && !certain) << (entry % LANES);
        }
        let numbers = &numbers.as_chunks().0[..count.div_ceil(LANES)];
        let entries = Entries { count, words: words.as_chunks().0, stride, numbers };
        for select in [select, select_without_avx512, select_lanes] {
            let mut found = (vec![7], [0; 32]);
            assert_eq!(select(&probes, entries, &mut found.0, &mut found.1), expected.1 != [0; 32]);
            assert_eq!(found, expected, "{probes:?}");
        }
        selected += usize::from(probes.len() > 2 && expected.0.len() > 1);
    }
    assert!(selected > 100, "{selected}");
}

#[test]
fn all_variants_take_the_same_ids() {
    for length in 0..70 {
        let numbers: Vec<u32> = (0..length).map(|index: u32| index.wrapping_mul(0x9E37_79B9)).collect();
        for limit in [0, 1, 1 << 30, 1 << 31, u32::MAX] {
            let (short, others): (Vec<u32>, Vec<u32>) = numbers.iter().partition(|&&number| number < limit);
            let ids: Vec<SubscriptionId> = [5].iter().chain(&short).map(|&id| SubscriptionId(id.into())).collect();
            for take in [take_ids, take_each_id] {
                let mut found = (numbers.clone(), vec![SubscriptionId(5)]);
                take(&mut found.0, limit, &mut found.1);
                assert_eq!((&found.0, &found.1), (&others, &ids));
            }
        }
    }
}

#[test]
fn all_variants_find_the_same_words() {
    let mut random = enroute_testkit::Random(1);
    let mut next = |bound| random.below(bound) as u32;
    let buckets: Vec<u8> = (0..40).map(|_| next(4) as u8 * 85).collect();
    for length in 0..200 {
        // The last three buckets are padding for four-byte reads.
        let words: Vec<u32> = (0..length).map(|_| next(37) << 16 | (next(4) * 85) << 8 | next(256)).collect();
        let plainly = words.iter().zip(0..).filter(|(word, _)| passes(**word, &buckets)).map(|(_, index)| index);
        let expected: Vec<u32> = std::iter::once(7).chain(plainly).collect();
        for find in [find_passing, find_passing_each] {
            let mut into = vec![7];
            find(&words, &buckets, &mut into);
            assert_eq!(into, expected);
        }
    }
}

#[test]
fn numbers_of_a_line_are_counted() {
    let line: [u32; LINE] = std::array::from_fn(|index| [0, 5, 1 << 31, u32::MAX][index / 4]);
    for (number, count) in [(0, 4), (4, 4), (5, 8), (1 << 31, 12), (u32::MAX - 1, 12), (u32::MAX, 16)] {
        assert_eq!(count_up_to(&line, number), count, "{number}");
    }
}

#[test]
#[should_panic]
fn a_word_for_an_unknown_view_panics() {
    let buckets = [0; 40];
    find_passing(&[(buckets.len() as u32) << 16], &buckets, &mut Vec::new());
}

#[test]
fn all_variants_compute_the_same_union() {
    let bitmaps: Vec<Vec<u64>> = (0..5_u64)
        .map(|bitmap| {
            (0..72).map(|word| (word * 5 + bitmap).wrapping_mul(0x9E37_79B9_7F4A_7C15) & 1 << (word % 64)).collect()
        })
        .collect();
    for count in 0..=5 {
        let bitmaps: Vec<&[u64]> = bitmaps[..count].iter().map(|bitmap| &bitmap[..]).collect();
        let plainly: Vec<u64> =
            (0..72).map(|word| bitmaps.iter().fold(0, |union, bitmap| union | bitmap[word])).collect();
        let check = |union_into: &dyn Fn(&mut [u64])| {
            let mut found = vec![7; 72];
            union_into(&mut found);
            assert_eq!(found, plainly);
        };
        check(&|into| union_into(into, &bitmaps));
        check(&|into| union_strips(into, &bitmaps));
        #[cfg(target_arch = "x86_64")]
        {
            if is_x86_feature_detected!("avx2") {
                // SAFETY: the CPU features were just checked.
                check(&|into| unsafe { union_avx2(into, &bitmaps) });
            }
            if is_x86_feature_detected!("avx512f") {
                // SAFETY: the CPU features were just checked.
                check(&|into| unsafe { union_avx512(into, &bitmaps) });
            }
        }
    }
}
