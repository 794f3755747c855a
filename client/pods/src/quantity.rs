//! Reads the quantities of Kubernetes.

use serde_json::Value;

const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
/// Each with its power of ten.
const DECIMAL: [(&str, i32); 9] = [("n", -9), ("u", -6), ("m", -3), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];

/// An amount such as `2`, `500m`, `256Mi` or `1e9`, in cores or bytes. `None` if it is no quantity, or a negative one.
pub fn quantity(value: &Value) -> Option<f64> {
    let amount = value.as_f64().or_else(|| {
        let text = value.as_str()?.trim();
        let binary = BINARY.into_iter().zip(1..).map(|(unit, power)| (unit, 1024_f64.powi(power)));
        let mut units = binary.chain(DECIMAL.map(|(unit, power)| (unit, 10_f64.powi(power))));
        let (number, factor) = units.find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, factor))).unwrap_or((text, 1.0));
        Some(number.parse::<f64>().ok()? * factor)
    });
    amount.filter(|amount| amount.is_finite() && *amount >= 0.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_quantity_is_a_number_with_a_unit() {
        for (written, expected) in
            [(json!(2), 2.0), (json!("500m"), 0.5), (json!("1.5Ki"), 1536.0), (json!("2G"), 2e9), (json!("1E3"), 1e3)]
        {
            assert_eq!(quantity(&written), Some(expected), "{written}");
        }
        for wrong in [json!(null), json!(""), json!("1GiB"), json!("-1"), json!("inf"), json!([1])] {
            assert_eq!(quantity(&wrong), None, "{wrong}");
        }
    }
}
