use super::super::entry::encode;
use super::super::pieces::Pieces;
use super::*;
use crate::common::Checkpoint;

const USER: u64 = 1;

fn at(number: u64) -> Position {
    Position { incarnation: 1, number }
}

pub(super) fn entry(owner: u64, number: u64) -> KeyEntry {
    (KeyRecord { hash: (owner, number), fingerprint: 0, stored: Time(0) }, at(number))
}

fn checkpoint(table: &KeyTable) -> Checkpoint {
    let mut pieces = Pieces::default();
    table.encode(&mut pieces);
    Checkpoint { ledger: pieces.finish(), blocks: Vec::new() }
}

/// The encoding of earlier releases.
fn encoded(list: &[KeyEntry]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&list, &mut bytes);
    bytes
}

fn limited(keys: usize) -> KeyTable {
    KeyTable { max_bytes: Some(keys * KEY_BYTES), ..KeyTable::default() }
}

impl KeyTable {
    fn add(&mut self, owner: u64, numbers: std::ops::Range<u64>) {
        for (key, at) in numbers.map(|number| entry(owner, number)) {
            self.insert(key, at);
        }
    }

    fn add_to_import(&mut self, name: u64, number: u64) {
        let (key, at) = entry(name, number);
        self.insert(key.under_import_owner(), at);
    }
}

#[test]
fn the_oldest_key_makes_room_at_the_limit() {
    // The oldest keys belong to the smaller owner.
    let mut table = KeyTable::from_entries((0..MAX_KEYS as u64).map(|n| entry(u64::from(n >= 450_000), n)));
    let (key, at) = entry(0, u64::MAX);
    table.insert(key, at);
    assert_eq!(table.len, MAX_KEYS);
    assert_eq!([0, 1, u64::MAX].map(|n| table.get((0, n)).is_some()), [false, true, true]);
}

#[test]
fn the_table_agrees_with_a_list_and_with_its_checkpoint() {
    let mut table = KeyTable::default();
    let mut list: Vec<KeyEntry> = Vec::new();
    let owners = |list: &[KeyEntry]| BTreeSet::from_iter(list.iter().map(|it| it.0.hash.0)).len();
    let mut now = Time(0);
    let mut evicted = 0;
    for number in 0..3_000u64 {
        let max_bytes = [30, 12, 40][number as usize / 70 % 3] * KEY_BYTES;
        let random = xxh3_64(&number.to_le_bytes());
        now = now + Duration::from_secs((random >> 32) % 40);
        let new = KeyRecord { hash: (u64::from(random.trailing_zeros()), number), fingerprint: 0, stored: now };
        table.max_bytes = Some(max_bytes);
        table.insert(new, at(number));
        list.push((new, at(number)));
        list.retain(|it| now.since(it.0.stored) < KEY_LIFETIME);
        while list.len() * KEY_BYTES + owners(&list) * OWNER_BYTES > max_bytes {
            let count = |index: &usize| list.iter().filter(|it| it.0.hash.0 == list[*index].0.hash.0).count();
            let oldest_of_largest = (0..list.len()).rev().max_by_key(count).unwrap();
            assert_eq!(table.get(list.remove(oldest_of_largest).0.hash), None);
            evicted += 1;
        }
        if number % 100 == 99 {
            table.forget_range(at(number - 3), at(number));
            list.retain(|it| it.1 <= at(number - 3));
        }
        let bytes = checkpoint(&table).to_bytes();
        assert_eq!(bytes, encoded(&list));
        assert_eq!(KeyTable::decode(&bytes).unwrap().0, table);
        assert_eq!(table.evicted, evicted);
        assert!(list.iter().all(|it| table.get(it.0.hash) == Some(*it)));
    }
    assert!(evicted > 100, "{evicted}");
}

#[test]
fn a_checkpoint_has_the_keys_of_its_moment_in_the_order_of_the_log() {
    let list = Vec::from_iter((0..5_000).map(|number| entry(number % 3, number)));
    let mut table = KeyTable::from_entries(list.clone());
    let checkpoint = checkpoint(&table);
    table.max_bytes = Some(100 * KEY_BYTES);
    table.add(USER, 5_000..5_010);
    let bytes = checkpoint.to_bytes();
    assert_eq!(bytes, encoded(&list));
    assert_eq!(checkpoint.stream_size(), bytes.len());
    assert!(KeyTable::decode(&bytes[..bytes.len() - 1]).is_none());
}

#[test]
fn a_lower_limit_frees_the_index_too() {
    let mut table = KeyTable::from_entries((0..50_000).map(|number| entry(USER, number)));
    table.max_bytes = Some(1_000 * KEY_BYTES + OWNER_BYTES);
    table.evict_excess();
    assert!(table.index.memory_usage() < 40_000, "{}", table.index.memory_usage());
    assert!((0..50_000).all(|number| table.get((USER, number)).is_some() == (number >= 49_000)));
}

#[test]
fn a_key_that_was_used_again_has_its_latest_event() {
    let (key, _) = entry(USER, 1);
    let mut table = KeyTable::from_entries([(key, at(1)), (key, at(2))]);
    assert_eq!(table.get(key.hash), Some((key, at(2))));
    table.forget_oldest(USER);
    assert_eq!(table.get(key.hash), Some((key, at(2))));
}

#[test]
fn any_number_of_imports_takes_only_the_part_of_their_host() {
    for imports in [1, 2, IMPORT_OWNERS, 5_000] {
        let mut table = limited(1_000);
        table.add(USER, 0..450);
        for number in 450..5_000 {
            table.add_to_import(100 + number % imports, number);
            if number == 3_000 {
                table.forget_range(at(2_990), at(3_000));
            }
            if number == 4_000 {
                let restored = KeyTable::decode(&checkpoint(&table).to_bytes()).unwrap().0;
                table = KeyTable { max_bytes: table.max_bytes, ..restored };
            }
        }
        assert_eq!(table.len_of(USER), 450, "{imports}");
        assert!(table.queues.len() <= IMPORT_OWNERS as usize + 1);
    }
}

#[test]
fn a_busy_import_leaves_other_imports_and_its_host_their_keys() {
    let mut table = limited(1_000);
    let owners = [import_host(), import_owner(100), import_owner(101)];
    table.add(import_host(), 0..400);
    (400..500).for_each(|number| table.add_to_import(100, number));
    (500..5_000).for_each(|number| table.add_to_import(101, number));
    assert_eq!(owners.map(|owner| table.len_of(owner)), [400, 100, 494]);
    table.add(import_host(), 5_000..10_000);
    assert_eq!(owners.map(|owner| table.len_of(owner)), [497, 100, 397]);
}

#[test]
fn the_keys_of_lost_events_are_forgotten() {
    let mut table = KeyTable::from_entries((1..=4).map(|number| entry(0, number)));
    table.forget_range(at(1), at(3));
    assert_eq!([1, 2, 3, 4].map(|n| table.get((0, n)).is_some()), [true, false, false, true]);
}
