//! The random numbers behind every seed of the simulation, the game days and the load tool.
//!
//! The generator is SplitMix64, by Steele, Lea and Flood: Fast splittable pseudorandom number generators (2014). It is written here so
//! that a seed gives the same numbers on every machine and with every version of every dependency. Not for secrets.

/// A stream of random numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rng {
    state: u64,
}

impl Rng {
    /// The stream of a seed.
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// The stream of a seed for a named purpose, so that drawing more for one purpose does not change what is drawn for another.
    pub fn for_purpose(seed: u64, purpose: &str) -> Self {
        Self::new(purpose.bytes().fold(Self::new(seed).draw(), |state, byte| mix(state ^ u64::from(byte))))
    }

    /// A separate stream for a part of the workload, so that drawing more for one part does not
    /// change what is drawn for another.
    pub fn fork(&self, label: &str, number: u64) -> Self {
        // FNV-1a over label and number, mixed with the state.
        let bytes = label.bytes().chain(number.to_le_bytes());
        let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        let mut forked = Self { state: self.state ^ hash };
        forked.draw();
        forked
    }

    /// The next 64 random bits.
    pub fn draw(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.state)
    }

    /// A number from `low` to `high`, both included. If `high` is below `low`, the result is `low`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        let span = high.saturating_sub(low);
        // The remainder is slightly biased towards small numbers; no workload is affected by that.
        if span == u64::MAX { self.draw() } else { low + self.draw() % (span + 1) }
    }

    /// A number below `end`; 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.between(0, end.saturating_sub(1))
    }

    /// A number around `mean`, from a fifth of it to twice as much.
    pub fn around(&mut self, mean: u64) -> u64 {
        self.between(mean / 5, mean) + self.between(0, mean)
    }

    /// A random index of a list with this length; 0 if the list is empty.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }

    /// A random element; None if the slice is empty.
    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> Option<&'a T> {
        of.get(self.index(of.len()))
    }

    /// A random element. Panics if the slice is empty.
    pub fn one_of<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.index(of.len())]
    }

    /// `count` random elements in their original order, or all if there are fewer.
    pub fn some<T: Clone>(&mut self, of: &[T], count: usize) -> Vec<T> {
        let mut left = of.to_vec();
        while left.len() > count {
            left.remove(self.index(left.len()));
        }
        left
    }

    /// True with the given probability in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// A number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        (self.draw() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// True with the given probability, from 0 to 1.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.unit() < probability
    }

    /// A random choice, each with a probability proportional to its weight. None if all weights are 0.
    pub fn weighted<T: Copy>(&mut self, choices: &[(T, u32)]) -> Option<T> {
        let total: u64 = choices.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let mut left = if total == 0 { return None } else { self.between(0, total - 1) };
        for (choice, weight) in choices {
            match left.checked_sub(u64::from(*weight)) {
                Some(rest) => left = rest,
                None => return Some(*choice),
            }
        }
        None
    }

    /// The time until the next event, if events are independent and come `mean` apart on average
    /// (an exponential distribution).
    pub fn exponential(&mut self, mean: f64) -> f64 {
        -(1.0 - self.unit()).ln() * mean
    }

    /// 32 random hexadecimal digits, for ids.
    pub fn hex(&mut self) -> String {
        format!("{:016x}{:016x}", self.draw(), self.draw())
    }
}

/// Scrambles 64 bits, so that similar inputs give unrelated outputs.
pub fn mix(bits: u64) -> u64 {
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_draws_the_same_for_ever() {
        // Reference values of SplitMix64 for the seed 1234567.
        let mut rng = Rng::new(1_234_567);
        assert_eq!([rng.draw(), rng.draw()], [6_457_827_717_110_365_317, 3_203_168_211_198_807_973]);
        assert_ne!(Rng::new(1).fork("a", 0), Rng::new(1).fork("a", 1));
        assert_ne!(Rng::new(1).fork("a", 0), Rng::new(1).fork("b", 0));
    }

    #[test]
    fn draws_stay_within_their_bounds() {
        let mut rng = Rng::new(7);
        let drawn: Vec<u64> = (0..1000).map(|_| rng.between(3, 5)).collect();
        assert!([3, 4, 5].iter().all(|value| drawn.contains(value)) && drawn.iter().all(|value| (3..=5).contains(value)));
        assert_eq!((rng.between(9, 2), rng.index(0)), (9, 0));
        assert_eq!(rng.weighted(&[("a", 0), ("b", 3)]), Some("b"));
        assert_eq!(rng.weighted::<u8>(&[(1, 0)]), None);
        let mean = (0..20_000).map(|_| rng.exponential(4.0)).sum::<f64>() / 20_000.0;
        assert!((3.8..4.2).contains(&mean), "{mean}");
    }

    #[test]
    fn some_are_as_many_as_asked_for_and_everyone_has_a_chance() {
        let mut dice = Rng::new(2);
        let mut met = std::collections::BTreeSet::new();
        for _ in 0..100 {
            let some = dice.some(&[1, 2, 3, 4, 5], 2);
            assert!(some.len() == 2 && some.is_sorted());
            met.extend(some);
        }
        assert_eq!(met.len(), 5);
    }
}
