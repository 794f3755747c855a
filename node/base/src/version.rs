//! The version of this program, for `quorusd version` and `/version`.

use std::fmt;

use serde::Serialize;

/// The version of this program, and how it was built.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Version {
    /// The version number of this release.
    pub version: &'static str,
    /// The commit that the program was built from; `None` if the packager did not set it.
    pub commit: Option<&'static str>,
    /// The oldest version of Rust that can compile the program.
    pub rust_version: &'static str,
    /// The processor architecture that the program was built for.
    pub arch: &'static str,
    /// The operating system that the program was built for.
    pub os: &'static str,
    /// True if the program was built with debug assertions.
    pub debug: bool,
}

impl Version {
    /// The version of this program.
    pub const fn current() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            commit: option_env!("QUORUS_COMMIT"),
            rust_version: env!("CARGO_PKG_RUST_VERSION"),
            arch: std::env::consts::ARCH,
            os: std::env::consts::OS,
            debug: cfg!(debug_assertions),
        }
    }

    /// Formats the version as one line of JSON.
    pub fn json(&self) -> String {
        // Texts and a truth value can always be serialised.
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quorusd {}", self.version)?;
        if let Some(commit) = self.commit {
            write!(f, " ({commit})")?;
        }
        if self.debug { f.write_str(" debug") } else { Ok(()) }
    }
}
