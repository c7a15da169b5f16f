//! Reproducible random numbers.

/// The SplitMix64 generator, created from a seed (Steele, Lea and Flood: Fast Splittable Pseudorandom Number
/// Generators, OOPSLA 2014).
#[derive(Clone, Debug)]
pub struct Random(pub u64);

impl Random {
    /// Returns 64 random bits.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        bits ^ (bits >> 31)
    }

    /// Returns a number in `0..bound`.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound
    }

    /// Returns a multiple of 0.01 in `0..bound`.
    pub fn float(&mut self, bound: u64) -> f64 {
        self.below(bound * 100) as f64 / 100.0
    }

    /// Returns one of the items.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }
}

/// Returns the value of `ENROUTE_TEST_SEED`, or `default` if it is not set. Print the seed when an assertion fails.
pub fn seed(default: u64) -> u64 {
    match std::env::var("ENROUTE_TEST_SEED") {
        Ok(text) => text.parse().unwrap_or_else(|error| panic!("ENROUTE_TEST_SEED={text}: {error}")),
        Err(_) => default,
    }
}
