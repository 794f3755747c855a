//! Writes numbers and durations for people.

/// A duration with its unit. A non-breaking space keeps them on one line.
pub fn span(us: u64) -> String {
    let ms = us as f64 / 1_000.0;
    match us {
        0..1_000 => format!("{us}\u{a0}µs"),
        1_000..10_000 => format!("{ms:.1}\u{a0}ms"),
        10_000..1_000_000 => format!("{ms:.0}\u{a0}ms"),
        1_000_000..100_000_000 => format!("{:.2}\u{a0}s", ms / 1_000.0),
        _ => format!("{:.0}\u{a0}s", ms / 1_000.0),
    }
}

/// A number with thin spaces between thousands.
pub fn number(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push('\u{202f}');
        }
        text.push(digit);
    }
    text
}

/// A number with its noun, such as `1 run` or `2 runs`.
pub fn count(value: u64, one: &str, many: &str) -> String {
    format!("{} {}", number(value), if value == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_for_people() {
        assert_eq!((number(0), number(1_234_567)), ("0".into(), "1\u{202f}234\u{202f}567".into()));
        let spans: Vec<String> = [7, 1_500, 45_000, 2_345_678, 130_000_000].into_iter().map(span).collect();
        assert_eq!(spans, ["7\u{a0}µs", "1.5\u{a0}ms", "45\u{a0}ms", "2.35\u{a0}s", "130\u{a0}s"]);
        assert_eq!((count(1, "run", "runs"), count(2, "run", "runs")), ("1 run".into(), "2 runs".into()));
    }
}
