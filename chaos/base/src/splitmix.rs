//! SplitMix64, the random number generator behind every seed of this crate.
//!
//! It is written here so that a seed gives the same numbers on every machine and with every version
//! of every dependency. Published by Steele, Lea and Flood: Fast splittable pseudorandom number
//! generators (2014). Not for secrets.

/// Advances the state and returns the next 64 random bits. The first state is the seed.
pub fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mix(*state)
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
    fn the_numbers_are_the_published_ones() {
        let mut state = 1_234_567;
        let drawn = [next(&mut state), next(&mut state), next(&mut state)];
        assert_eq!(drawn, [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]);
    }
}
