//! Random numbers from a seed, by SplitMix64. It takes a few lines, is fast, and never
//! changes. A library could change the meaning of a seed with a new version.

/// A stream of random numbers.
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    /// The stream of a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The stream for one purpose at one moment of a run. It does not depend on anything else that
    /// happens, so the removal of a client or a fault leaves the others as they were.
    pub fn at(seed: u64, purpose: u64, moment: u64) -> Self {
        Self(Self(Self(seed).draw() ^ purpose).draw() ^ moment).fork()
    }

    /// An independent stream. A part of the world that has its own stream does not depend
    /// on the others.
    pub fn fork(&mut self) -> Self {
        Self(self.draw())
    }

    /// The next number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number in `0..below`.
    pub fn below(&mut self, below: u64) -> u64 {
        assert!(below > 0, "there is nothing to choose from");
        // The bias is too small to matter here.
        ((u128::from(self.draw()) * u128::from(below)) >> 64) as u64
    }

    /// An index in `0..below`.
    pub fn index(&mut self, below: usize) -> usize {
        self.below(below as u64) as usize
    }

    /// A number in `from..to`.
    pub fn between(&mut self, from: u64, to: u64) -> u64 {
        from + self.below(to.saturating_sub(from).max(1))
    }

    /// True with this probability per thousand.
    pub fn chance(&mut self, permille: u32) -> bool {
        permille > 0 && self.below(1_000) < u64::from(permille)
    }

    /// One of these values.
    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.index(of.len())]
    }
}
