//! Probes a Bloom filter with the gram at each position of a text.

/// The positions that one vector probes, and the bytes that it reads.
pub(crate) const GROUP: usize = 8;
pub(crate) const GROUP_BYTES: usize = 16;
/// A hash selects a word by its highest bits, and two bits of the word by the five that start here.
pub(super) const BIT_SELECTORS: [i32; 2] = [5, 10];

/// Hashes the grams of one length. It multiplies their halves separately, because vectors have no wider products.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GramHasher {
    pub(super) masks: [u32; 2],
    pub(super) multipliers: [u32; 2],
}

fn halves(number: u64) -> [u32; 2] {
    [number as u32, (number >> 32) as u32]
}

impl GramHasher {
    #[inline]
    pub(crate) fn new(mask: u64, secret: u64) -> GramHasher {
        GramHasher { masks: halves(mask), multipliers: halves(secret).map(|half| half | 1) }
    }

    #[inline(always)]
    pub(crate) fn hash(self, bytes: u64) -> u32 {
        let product = |half: usize| (halves(bytes)[half] & self.masks[half]).wrapping_mul(self.multipliers[half]);
        product(0).wrapping_add(product(1))
    }
}

/// Returns the word and the bits of a hash, in a filter whose length is a power of two above 1.
#[inline(always)]
pub(crate) fn place(words: &[u32], hash: u32) -> (usize, u32) {
    let [one, other] = BIT_SELECTORS.map(|shift| 1 << 31 >> (hash >> shift & 31));
    ((hash >> (u32::BITS - words.len().ilog2())) as usize, one | other)
}

/// Returns a bit for each position whose gram may be in the filter. It probes up to eight groups, as far as `text` has
/// all their bytes.
#[inline(always)]
pub(crate) fn hits(words: &[u32], hasher: GramHasher, text: &[u8]) -> u64 {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2") {
        // SAFETY: the CPU feature was just checked.
        return unsafe { super::avx2::gram_hits(words, hasher, text) };
    }
    hits_one_by_one(words, hasher, text)
}

#[inline]
fn hits_one_by_one(words: &[u32], hasher: GramHasher, text: &[u8]) -> u64 {
    let mut hits = 0;
    for (start, group) in groups(text) {
        for (at, bytes) in group.array_windows().take(GROUP).enumerate() {
            let (word, bits) = place(words, hasher.hash(u64::from_le_bytes(*bytes)));
            hits |= u64::from(words[word] & bits == bits) << (start + at);
        }
    }
    hits
}

#[inline(always)]
pub(super) fn groups(text: &[u8]) -> impl Iterator<Item = (usize, &[u8; GROUP_BYTES])> {
    (0..u64::BITS as usize / GROUP).map_while(|group| Some((group * GROUP, text.get(group * GROUP..)?.first_chunk()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_agree_with_single_probes() {
        let mut random = enroute_testkit::Random(1);
        for length in 0..100 {
            let words = Vec::from_iter((0..2 << (length % 9)).map(|_| random.below(1 << 32) as u32));
            let text = Vec::from_iter((0..length).map(|_| random.below(256) as u8));
            let hasher = GramHasher::new(u64::MAX >> (8 * random.below(8)), random.below(u64::MAX));
            assert_eq!(hits(&words, hasher, &text), hits_one_by_one(&words, hasher, &text));
        }
    }
}
