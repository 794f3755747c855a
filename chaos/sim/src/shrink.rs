//! Shrinks a failing run: leaves out faults while the run still fails.
//!
//! This is delta debugging over the numbers of the planned faults: it leaves out halves first, then
//! smaller parts, then single faults.

/// Returns the fewest faults found for which `fails` is true. The caller has seen the run fail with
/// `all`. Calls `fails` at most `tries` times.
pub(super) fn shrink(all: &[u64], mut tries: u32, mut fails: impl FnMut(&[u64]) -> bool) -> Vec<u64> {
    let mut smallest = all.to_vec();
    let mut parts = 2;
    while smallest.len() > 1 && tries > 0 {
        let size = smallest.len().div_ceil(parts);
        let mut found = None;
        for at in (0..smallest.len()).step_by(size) {
            if tries == 0 {
                break;
            }
            tries -= 1;
            let without: Vec<u64> = [&smallest[..at], &smallest[(at + size).min(smallest.len())..]].concat();
            if fails(&without) {
                found = Some(without);
                break;
            }
        }
        match found {
            Some(without) => {
                smallest = without;
                parts = parts.saturating_sub(1).max(2);
            }
            None if size == 1 => break,
            None => parts = (parts * 2).min(smallest.len()),
        }
    }
    // The run may fail without any fault.
    if smallest.len() == 1 && tries > 0 && fails(&[]) { Vec::new() } else { smallest }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_is_what_it_takes() {
        let all: Vec<u64> = (1..=40).collect();
        let mut runs = 0;
        let found = shrink(&all, 1000, |faults| {
            runs += 1;
            faults.contains(&7) && faults.contains(&31)
        });
        assert_eq!(found, [7, 31]);
        assert!(runs < 60, "{runs}");
        assert_eq!(shrink(&all, 1000, |_| true), Vec::<u64>::new());
        assert_eq!(shrink(&all, 1000, |faults| faults.len() == 40), all);
    }

    #[test]
    fn it_gives_up_in_time() {
        let all: Vec<u64> = (1..=40).collect();
        assert!(shrink(&all, 3, |faults| faults.contains(&7)).contains(&7));
    }
}
