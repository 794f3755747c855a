//! The factor of the setting `limits.scale`, for the whole process.
//!
//! Invariant: it only decides whether something is accepted. Nodes may have different factors, so neither the plan of a stored
//! definition nor applying the log depends on it. Limits of depth protect the stack, and are not scaled.
//!
//! ```
//! use serde_json::json;
//! let schema = quorus_language::Schema::compile(&json!({"anyOf": vec![json!({"minLength": 1}); 2_000]})).unwrap();
//! let long = json!("x".repeat(2_000_000));
//! assert!(schema.violations(&long)[0].message.contains("limits.scale"));
//! for factor in [2, 0] {
//!     quorus_language::scale::set(factor);
//!     assert!(schema.violations(&long).is_empty());
//! }
//! ```

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

/// The environment variable of the setting. The command line reads it, too.
pub const VARIABLE: &str = "QUORUS_LIMITS_SCALE";
/// The end of each refusal by a scaled limit.
pub const OR_RAISE: &str = "or raise `limits.scale` (QUORUS_LIMITS_SCALE, for nodes and the command line)";

static FACTOR: AtomicU32 = AtomicU32::new(1);

/// Sets the factor when a program starts. 0 lifts the limits.
pub fn set(factor: u32) {
    FACTOR.store(factor, Ordering::Relaxed);
}

/// Scales a limit of a count or a size.
pub fn limit(max: usize) -> usize {
    match FACTOR.load(Ordering::Relaxed) {
        0 => usize::MAX,
        factor => max.saturating_mul(factor as usize),
    }
}

/// Scales a limit of time. The result may be too large to add to an instant.
pub fn time(max: Duration) -> Duration {
    match FACTOR.load(Ordering::Relaxed) {
        0 => Duration::MAX,
        factor => max.saturating_mul(factor),
    }
}
