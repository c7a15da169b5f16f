//! A sorted list that is optimised for reading long runs and for changing single entries.

/// Entries (code, number) in ascending order, stored in blocks. An update costs a binary search over the blocks and a
/// shift within one block.
#[derive(Clone, Debug, Default)]
pub(crate) struct SortedList {
    /// The last entry of each block.
    lasts: Vec<(u64, u32)>,
    blocks: Vec<Block>,
}

#[derive(Clone, Debug, Default)]
struct Block {
    codes: Vec<u64>,
    numbers: Vec<u32>,
}

/// A block that grows beyond this length is split in half.
const MAX_BLOCK_LEN: usize = 512;

impl SortedList {
    pub(crate) fn insert(&mut self, code: u64, number: u32) {
        if self.blocks.is_empty() {
            self.blocks.push(Block::default());
            self.lasts.push((code, number));
        }
        let entry = (code, number);
        let index = self.lasts.partition_point(|&last| last < entry).min(self.blocks.len() - 1);
        let block = &mut self.blocks[index];
        let position = block.position(entry);
        block.codes.insert(position, code);
        block.numbers.insert(position, number);
        self.lasts[index] = self.lasts[index].max(entry);
        if block.codes.len() > MAX_BLOCK_LEN {
            let half = MAX_BLOCK_LEN / 2;
            let upper = Block { codes: block.codes.split_off(half), numbers: block.numbers.split_off(half) };
            self.lasts.insert(index, (block.codes[half - 1], block.numbers[half - 1]));
            self.blocks.insert(index + 1, upper);
        }
    }

    /// Removes an entry, which must exist.
    pub(crate) fn remove(&mut self, code: u64, number: u32) {
        let entry = (code, number);
        let index = self.lasts.partition_point(|&last| last < entry);
        let block = &mut self.blocks[index];
        let position = block.position(entry);
        debug_assert_eq!((block.codes[position], block.numbers[position]), entry);
        block.codes.remove(position);
        block.numbers.remove(position);
        match block.codes.last().zip(block.numbers.last()) {
            Some((&code, &number)) => self.lasts[index] = (code, number),
            None => {
                self.blocks.remove(index);
                self.lasts.remove(index);
            }
        }
    }

    /// The numbers of all entries with at least this code, in runs.
    pub(crate) fn at_least(&self, code: u64) -> impl Iterator<Item = &[u32]> {
        let (index, position) = self.first_at_least(code);
        let (partial, whole) = self.blocks[index..].split_at(usize::from(index < self.blocks.len()));
        partial.iter().map(move |block| &block.numbers[position..]).chain(whole.iter().map(|block| &block.numbers[..]))
    }

    /// The numbers of all entries with a smaller code, in runs.
    pub(crate) fn below(&self, code: u64) -> impl Iterator<Item = &[u32]> {
        let (index, position) = self.first_at_least(code);
        let whole = self.blocks[..index].iter().map(|block| &block.numbers[..]);
        whole.chain(self.blocks.get(index).map(|block| &block.numbers[..position]))
    }

    /// The numbers of all entries with this code, in runs.
    pub(crate) fn equal(&self, code: u64) -> impl Iterator<Item = &[u32]> {
        let (index, mut from) = self.first_at_least(code);
        self.blocks[index..].iter().map_while(move |block| {
            let to = from + block.codes[from..].partition_point(|&other| other == code);
            let run = &block.numbers[std::mem::take(&mut from)..to];
            (!run.is_empty()).then_some(run)
        })
    }

    /// The numbers of all entries, in runs.
    pub(crate) fn all(&self) -> impl Iterator<Item = &[u32]> {
        self.blocks.iter().map(|block| &block.numbers[..])
    }

    /// The block and position of the first entry with at least this code.
    fn first_at_least(&self, code: u64) -> (usize, usize) {
        let index = self.lasts.partition_point(|&(last, _)| last < code);
        let position = self.blocks.get(index).map_or(0, |block| block.codes.partition_point(|&other| other < code));
        (index, position)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let block = |block: &Block| {
            block.codes.capacity() * size_of::<u64>() + block.numbers.capacity() * size_of::<u32>() + size_of::<Block>()
        };
        self.blocks.iter().map(block).sum::<usize>() + self.lasts.capacity() * size_of::<(u64, u32)>()
    }
}

impl Block {
    fn position(&self, (code, number): (u64, u32)) -> usize {
        let from = self.codes.partition_point(|&other| other < code);
        let same = self.codes[from..].partition_point(|&other| other == code);
        from + self.numbers[from..from + same].partition_point(|&other| other < number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn behaves_like_a_sorted_set() {
        let (mut list, mut set) = (SortedList::default(), BTreeSet::new());
        let mut random = enroute_testkit::Random(1);
        for step in 0..20_000_u32 {
            let entry = (random.below(128), random.below(50) as u32);
            // The list grows for the first half of the steps and then shrinks.
            if set.contains(&entry) && (step > 10_000 || step % 2 == 0) {
                set.remove(&entry);
                list.remove(entry.0, entry.1);
            } else if step < 10_000 && set.insert(entry) {
                list.insert(entry.0, entry.1);
            }
            if step % 97 == 0 {
                check(&list, &set, entry.0);
            }
        }
        for entry in std::mem::take(&mut set) {
            list.remove(entry.0, entry.1);
        }
        assert!(list.is_empty());
        check(&list, &set, 5);
    }

    fn check(list: &SortedList, set: &BTreeSet<(u64, u32)>, code: u64) {
        let which = |wanted: &dyn Fn(u64) -> bool| -> Vec<u32> {
            set.iter().filter(|&&(code, _)| wanted(code)).map(|&(_, number)| number).collect()
        };
        let flat = |runs: Vec<&[u32]>| runs.concat();
        assert_eq!(flat(list.at_least(code).collect()), which(&|other| other >= code));
        assert_eq!(flat(list.below(code).collect()), which(&|other| other < code));
        assert_eq!(flat(list.equal(code).collect()), which(&|other| other == code));
        assert_eq!(flat(list.all().collect()), which(&|_| true));
    }
}
