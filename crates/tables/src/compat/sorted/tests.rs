//! Compares the map and the set with those of the standard library.

use super::{Entry, SortedMap, SortedSet};
use enroute_testkit::{Random, seed};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

fn random_range(random: &mut Random, keys: u64) -> (Bound<u64>, Bound<u64>) {
    let start = random.below(keys);
    let end = start + 1 + random.below(keys / 2 + 1);
    let mut bound = |key| *random.pick(&[Bound::Included(key), Bound::Excluded(key), Bound::Unbounded]);
    (bound(start), bound(end))
}

/// Takes items from both ends, in the order of a number's bits.
fn from_both_ends<T>(mut items: impl DoubleEndedIterator<Item = T>, bits: u64) -> Vec<T> {
    (0..).map_while(|turn| if bits.rotate_left(turn) & 1 == 0 { items.next() } else { items.next_back() }).collect()
}

fn assert_same(map: &SortedMap<u64, u64>, model: &BTreeMap<u64, u64>) {
    assert!(map.iter().eq(model), "{map:?} differs from {model:?}");
    assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
    assert_eq!((map.first_key_value(), map.last_key_value()), (model.first_key_value(), model.last_key_value()));
    assert!(map.chunks.list.len() <= 1 || map.chunks.list.iter().all(|chunk| !chunk.is_empty()));
}

fn change(map: &mut SortedMap<u64, u64>, model: &mut BTreeMap<u64, u64>, random: &mut Random, keys: u64) {
    let (key, value, range) = (random.below(keys), random.next_u64() / 2, random_range(random, keys));
    match random.below(10) {
        0 => assert_eq!(map.remove(&key), model.remove(&key)),
        1 => assert_eq!(map.pop_first(), model.pop_first()),
        2 => assert_eq!(map.pop_last(), model.pop_last()),
        3 => assert_eq!(map.entry(key).or_insert(value), model.entry(key).or_insert(value)),
        4 => match map.entry(key) {
            Entry::Occupied(entry) => assert_eq!(Some(entry.remove_entry()), model.remove_entry(&key)),
            Entry::Vacant(entry) => assert_eq!(entry.insert(value), model.entry(key).or_insert(value)),
        },
        5 => {
            let (share, limit) = (1 + random.below(4), random.below(keys / 4 + 2) as usize);
            let select = |key: &u64, value: &mut u64| {
                *value += 1;
                key.is_multiple_of(share)
            };
            assert!(map.extract_if(range, select).take(limit).eq(model.extract_if(range, select).take(limit)));
        }
        6 => {
            let keep = |key: &u64, value: &mut u64| {
                *value += 1;
                !(key + *value).is_multiple_of(8)
            };
            map.retain(keep);
            model.retain(keep);
        }
        7 => {
            for ((key, one), (_, other)) in map.range_mut(range).zip(model.range_mut(range)) {
                (*one, *other) = (*key, *key);
            }
            assert_eq!(map.range_mut(range).count(), model.range(range).count());
        }
        8 => assert_eq!(map.insert(key, value), model.insert(key, value)),
        _ => {
            let step = 1 + random.below(3) as usize;
            let mut run: Vec<(u64, u64)> = (key..keys).step_by(step).map(|key| (key, value)).collect();
            if value.is_multiple_of(2) {
                run.reverse();
            }
            map.extend(run.clone());
            model.extend(run);
        }
    }
}

#[test]
fn a_map_behaves_like_the_standard_one() {
    let mut random = Random(seed(1));
    for keys in [2, 20, 70, 400] {
        let (mut map, mut model) = (SortedMap::new(), BTreeMap::new());
        for _ in 0..3_000 {
            change(&mut map, &mut model, &mut random, keys);
            assert_same(&map, &model);
            let (key, range, bits) = (random.below(keys), random_range(&mut random, keys), random.next_u64());
            assert_eq!((map.get(&key), map.contains_key(&key)), (model.get(&key), model.contains_key(&key)));
            assert_eq!(from_both_ends(map.range(range), bits), from_both_ends(model.range(range), bits));
            assert_eq!(from_both_ends(map.clone().into_iter(), bits), from_both_ends(model.clone().into_iter(), bits));
        }
    }
}

#[test]
fn a_set_behaves_like_the_standard_one() {
    let mut random = Random(seed(2));
    let (mut set, mut model) = (SortedSet::new(), BTreeSet::new());
    for _ in 0..3_000 {
        let (item, range) = (random.below(200), random_range(&mut random, 200));
        match random.below(8) {
            0 => assert_eq!(set.remove(&item), model.remove(&item)),
            1 => assert_eq!((set.pop_first(), set.pop_last()), (model.pop_first(), model.pop_last())),
            _ => assert_eq!(set.insert(item), model.insert(item)),
        }
        assert_eq!(format!("{set:?}"), format!("{model:?}"));
        assert_eq!((set.first(), set.last()), (model.first(), model.last()));
        assert!(set.range(range).eq(model.range(range)));
        assert!(set.difference(&(item..150).collect()).eq(model.difference(&(item..150).collect())));
    }
}

#[test]
fn a_range_that_ends_before_its_start_is_empty() {
    let set: SortedSet<u32> = (0..100).collect();
    assert_eq!(set.range((Bound::Included(90), Bound::Included(10))).count(), 0);
    assert_eq!(set.range((Bound::Excluded(31), Bound::Excluded(31))).count(), 0);
}

/// An operation shifts the items of one chunk, and a split or a merge also shifts the list of chunks.
#[test]
fn chunks_stay_few_and_short_in_any_order_of_keys() {
    const LEN: u64 = 200_000;
    let orders: [fn(u64) -> u64; 3] = [|index| index, |index| LEN - index, |index| crate::hash_number(index, 1)];
    for order in orders {
        let mut map: SortedMap<u64, u64> = (0..LEN).map(|index| (order(index), index)).collect();
        assert!(map.len() == LEN as usize && map.keys().is_sorted());
        assert!(map.chunks.list.len() < 6_000, "{} chunks", map.chunks.list.len());
        assert!(map.chunks.list.iter().all(|chunk| chunk.len() < 200));
        map.retain(|_, index| index.is_multiple_of(100));
        assert_eq!(map.len(), 2_000);
        assert!(map.chunks.list.len() <= 2_000 / 8, "{} chunks", map.chunks.list.len());
        while map.pop_first().is_some() {}
        assert!(map.chunks.list.iter().map(Vec::capacity).sum::<usize>() <= 16);
    }
}

#[test]
fn a_map_is_serialised_like_the_standard_one() {
    let entries = || (0..100_u32).map(|key| (key * 7 % 100, key.to_string()));
    let (map, model): (SortedMap<_, _>, BTreeMap<_, _>) = (entries().collect(), entries().collect());
    let json = serde_json::to_string(&model).unwrap();
    assert_eq!(serde_json::to_string(&map).unwrap(), json);
    assert_eq!(serde_json::from_str::<SortedMap<u32, String>>(&json).unwrap(), map);
}
