use super::*;

/// As the definition has it, one entry after the other.
fn plainly(probes: &[Probe], columns: &[u16], stride: usize, verdicts: &mut [Verdict]) {
    verdicts.fill(Verdict::default());
    for entry in 0..verdicts.len() * LANES {
        let at = |column: u16| columns[usize::from(column) * stride + entry];
        let (mut maybe, mut surely) = (true, true);
        for probe in probes {
            match probe.test {
                Test::AtLeast(position) => {
                    maybe &= position >= at(probe.column);
                    surely &= position > at(probe.column);
                }
                Test::AtMost(position) => {
                    maybe &= position <= at(probe.column);
                    surely &= position < at(probe.column);
                }
                Test::Range(position) => {
                    let (first, span) = (at(probe.column), at(probe.column + 1));
                    maybe &= position.wrapping_sub(first) <= span;
                    surely &= (1..span).contains(&position.wrapping_sub(first));
                }
                Test::Mask(bits) => maybe &= at(probe.column) & bits != 0,
            }
        }
        verdicts[entry / LANES].maybe |= u32::from(maybe) << (entry % LANES);
        verdicts[entry / LANES].surely |= u32::from(maybe && surely) << (entry % LANES);
    }
}

#[test]
fn all_variants_of_the_processor_agree() {
    let mut random = 1_u64;
    let mut word = || {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 48) as u16
    };
    let stride = 3 * LANES;
    for round in 0..2_000 {
        // Few different positions, so that some stand at the ends of ranges.
        let mut position = || word() & 0x8003;
        let columns: Vec<u16> = (0..8 * stride).map(|_| position() | position()).collect();
        let probes: Vec<Probe> = (0..round % 4)
            .map(|number| {
                let position = word() & 0x8003;
                let test = match word() >> 14 {
                    0 => Test::AtLeast(position),
                    1 => Test::AtMost(position),
                    2 => Test::Range(position),
                    _ => Test::Mask(1 << (position & 1)),
                };
                Probe { column: 2 * number, test }
            })
            .collect();
        let (mut expected, mut verdicts) = ([Verdict::default(); 2], [Verdict::default(); 2]);
        plainly(&probes, &columns, stride, &mut expected);
        let mut check = |judge: &dyn Fn(&mut [Verdict])| {
            judge(&mut verdicts);
            assert_eq!(verdicts, expected, "{probes:?}");
        };
        check(&|verdicts| judge_lanes(&probes, &columns, stride, verdicts));
        check(&|verdicts| judge(&probes, &columns, stride, verdicts));
        #[cfg(target_arch = "x86_64")]
        {
            if is_x86_feature_detected!("avx2") {
                // SAFETY: the processor has the instructions, as was just asked.
                check(&|verdicts| unsafe { avx2::judge(&probes, &columns, stride, verdicts) });
            }
            if is_x86_feature_detected!("avx512bw") {
                // SAFETY: as above.
                check(&|verdicts| unsafe { avx512::judge(&probes, &columns, stride, verdicts) });
            }
        }
    }
}

#[test]
fn all_variants_choose_alike() {
    let numbers: Vec<u32> = (0..4 * LANES as u32).map(|place| place.wrapping_mul(0x9E37_79B9)).collect();
    for chosen in [[0, 0, 0, 0], [1, 0x8000_0000, 0, u32::MAX], [0xF0F0_1234, 0x00FF_0000, 0x0101_0101, 7]] {
        let choices: Vec<Choice<'_>> = numbers.as_chunks().0.iter().zip(chosen).collect();
        for limit in [0, 1 << 30, numbers[100], u32::MAX] {
            let mut expected = [vec![5], vec![]];
            for (_, &number) in numbers.iter().enumerate().filter(|(at, _)| chosen[at / LANES] >> (at % LANES) & 1 == 1)
            {
                expected[usize::from(number >= limit)].push(number);
            }
            for choose in [choose, choose_without_avx512, choose_each] {
                let mut into = [vec![5], vec![]];
                choose(&choices, limit, into.each_mut());
                assert_eq!(into, expected);
            }
        }
    }
}

#[test]
fn all_variants_find_the_same_words() {
    let mut random = 1_u64;
    let mut next = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((random >> 32) % below) as u32
    };
    let cells: Vec<u8> = (0..40).map(|_| next(4) as u8 * 85).collect();
    for length in 0..200 {
        // The last three cells are there for what reads four at once.
        let words: Vec<u32> = (0..length).map(|_| next(37) << 16 | (next(4) * 85) << 8 | next(256)).collect();
        let plainly = words.iter().zip(0..).filter(|(word, _)| passes(**word, &cells)).map(|(_, place)| place);
        let expected: Vec<u32> = std::iter::once(7).chain(plainly).collect();
        for find in [find_passing, find_passing_without_avx512, find_passing_each] {
            let mut into = vec![7];
            find(&words, &cells, &mut into);
            assert_eq!(into, expected);
        }
    }
}

#[test]
fn numbers_of_a_line_are_counted() {
    let line: [u32; LINE] = std::array::from_fn(|place| [0, 5, 1 << 31, u32::MAX][place / 4]);
    for (number, count) in [(0, 4), (4, 4), (5, 8), (1 << 31, 12), (u32::MAX - 1, 12), (u32::MAX, 16)] {
        assert_eq!(count_up_to(&line, number), count, "{number}");
    }
}

#[test]
#[should_panic]
fn a_word_about_no_cell_is_refused() {
    let cells = [0; 40];
    find_passing(&[(cells.len() as u32) << 16], &cells, &mut Vec::new());
}

#[test]
fn all_variants_unite_alike() {
    let bitmaps: Vec<Vec<u64>> = (0..5_u64)
        .map(|bitmap| {
            (0..72).map(|word| (word * 5 + bitmap).wrapping_mul(0x9E37_79B9_7F4A_7C15) & 1 << (word % 64)).collect()
        })
        .collect();
    for count in 0..=5 {
        let bitmaps: Vec<&[u64]> = bitmaps[..count].iter().map(|bitmap| &bitmap[..]).collect();
        let plainly: Vec<u64> =
            (0..72).map(|word| bitmaps.iter().fold(0, |union, bitmap| union | bitmap[word])).collect();
        let check = |unite: &dyn Fn(&mut [u64])| {
            let mut union = vec![7; 72];
            unite(&mut union);
            assert_eq!(union, plainly);
        };
        check(&|into| unite(into, &bitmaps));
        check(&|into| unite_strips(into, &bitmaps));
        #[cfg(target_arch = "x86_64")]
        {
            if is_x86_feature_detected!("avx2") {
                // SAFETY: the processor has the instructions, as was just asked.
                check(&|into| unsafe { unite_avx2(into, &bitmaps) });
            }
            if is_x86_feature_detected!("avx512f") {
                // SAFETY: as above.
                check(&|into| unsafe { unite_avx512(into, &bitmaps) });
            }
        }
    }
}
