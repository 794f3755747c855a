//! The names of images, and the patterns with which an operator allows them.

use std::{fmt, str::FromStr};

/// With one of these before a colon, podman reads the image from a path of the worker's machine.
const TRANSPORTS: [&str; 10] =
    ["atomic", "containers-storage", "dir", "docker-archive", "docker-daemon", "oci", "oci-archive", "ostree", "sif", "tarball"];

/// Names of images that steps may use, compared as they are written.
///
/// | pattern | allows |
/// |---|---|
/// | `debian` | all its tags and digests |
/// | `debian:12*` | `*` stands for any characters but `/` |
/// | `registry.example.org/team/*` | all below this path |
/// | `*` | all |
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagePattern(String);

impl ImagePattern {
    pub(super) fn allows(&self, image: &str) -> bool {
        let (patterns, parts): (Vec<_>, Vec<_>) = (self.0.split('/').collect(), image.split('/').collect());
        let (Some((last, path)), Some(name)) = (patterns.split_last(), parts.last()) else { return false };
        if parts.len() < patterns.len() || !path.iter().zip(&parts).all(|(pattern, part)| fits(pattern, part)) {
            return false;
        }
        let untagged = name.split([':', '@']).next().unwrap_or_default();
        *last == "*" || (parts.len() == patterns.len() && (fits(last, name) || fits(last, untagged)))
    }
}

impl FromStr for ImagePattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_image(&text.replace('*', "a")) {
            return Ok(Self(text.to_owned()));
        }
        Err("expected the name of an image, such as `debian`, `debian:12` or `registry.example.org/team/*`".to_owned())
    }
}

impl fmt::Display for ImagePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// True for a text that no program takes for an option or a path.
pub(super) fn is_image(text: &str) -> bool {
    let is_part = |part: &str| {
        part.starts_with(|first: char| first.is_ascii_alphanumeric())
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:@".contains(&byte))
    };
    text.split('/').all(is_part) && !text.split_once(':').is_some_and(|(first, _)| TRANSPORTS.contains(&first))
}

fn fits(pattern: &str, text: &str) -> bool {
    let mut pieces = pattern.split('*');
    let Some(mut rest) = pieces.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let Some(last) = pieces.next_back() else { return rest.is_empty() };
    for piece in pieces {
        let Some((_, after)) = rest.split_once(piece) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_allows_no_image_of_another_registry() {
        for (pattern, allowed, refused) in [
            ("debian", &["debian", "debian:12", "debian@sha256:ab"][..], &["debian2", "debian:5000/a", "a/debian", "debian/a"][..]),
            ("debian:12*", &["debian:12", "debian:12.1"], &["debian", "debian:11", "debian:1234/a"]),
            (
                "r.example.org/team/*",
                &["r.example.org/team/a:1", "r.example.org/team/a/b"],
                &["r.example.org/team", "r.example.org/teams/a"],
            ),
            ("*.example.org/*", &["r.example.org/a"], &["other.test/r.example.org/a", "r.example.org.test/a"]),
            ("a/b@sha256:*", &["a/b@sha256:ab"], &["a/b", "a/b:1"]),
            ("*", &["a", "a/b:1"], &[]),
        ] {
            let pattern: ImagePattern = pattern.parse().unwrap();
            allowed.iter().for_each(|image| assert!(pattern.allows(image), "{pattern} {image}"));
            refused.iter().for_each(|image| assert!(!pattern.allows(image), "{pattern} {image}"));
        }
    }

    #[test]
    fn options_and_paths_are_no_images() {
        for text in ["", "--privileged", "team/../a", "/a", "a b", "oci-archive:a.tar", "dir:a", "docker://a"] {
            assert!(!is_image(text), "{text}");
        }
        assert!(is_image("localhost:5000/a_b/c:1.2@sha256:ab"));
    }
}
