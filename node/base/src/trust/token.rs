//! Join tokens: what a new node needs to find the right cluster, and to be let in.
//!
//! The new node checks the cluster's root certificate with the hash in the token before it sends the secret. Group 0
//! keeps only the hash of the secret.

use std::{fmt, path::Path, str::FromStr};

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use quorus_tls::KeyHash;
use sha2::{Digest as _, Sha256};

use super::Error;

/// Beginning of the text of a token, so that people and scanners for leaked secrets recognise it.
const PREFIX: &str = "quorus-join-";
/// The environment variable with a token.
pub const TOKEN_VARIABLE: &str = "QUORUS_JOIN_TOKEN";

/// A token that lets a node into a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The hash of the key of the cluster's root certificate.
    pub root: KeyHash,
    /// The random secret in a join token.
    secret: [u8; 32],
}

impl JoinToken {
    /// Makes a token for a cluster with this root certificate.
    pub fn new(root: KeyHash) -> Self {
        Self { root, secret: rand::random() }
    }

    /// The token whose secret follows from a random text.
    pub(super) fn of_text(root: KeyHash, text: &str) -> Self {
        Self { root, secret: Sha256::digest(text).into() }
    }

    /// A digest of some texts that only those can compute who have this token. It does not reveal the secret.
    pub fn prove<'a>(&self, texts: impl IntoIterator<Item = &'a str>) -> Bytes {
        let mut message = Sha256::new();
        for text in texts {
            message.update(Sha256::digest(text));
        }
        // The input has a fixed length, so nobody can extend it to get the digest of other texts.
        let proof = Sha256::new().chain_update(self.secret).chain_update(self.root.0).chain_update(message.finalize());
        Bytes::copy_from_slice(&proof.finalize())
    }

    /// The secret, to be sent over an encrypted connection to a node of this cluster.
    pub fn secret(&self) -> Bytes {
        Bytes::copy_from_slice(&self.secret)
    }

    /// The token as text, as people copy it and files contain it.
    pub fn text(&self) -> String {
        let bytes = [self.root.0, self.secret].concat();
        format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes))
    }

    /// Reads the token that a node was given: in a file, or in the environment. It is never an argument,
    /// because others on the machine can see those.
    ///
    /// # Errors
    /// If the file can't be read, or the text is not a token.
    pub fn given(file: Option<&Path>) -> Result<Option<Self>, Error> {
        let text = match file {
            Some(path) => quorus_secrets::read_text(path).map_err(|source| Error::TokenFile { path: path.to_owned(), source })?,
            None => match std::env::var(TOKEN_VARIABLE) {
                Ok(text) if !text.trim().is_empty() => text,
                _ => return Ok(None),
            },
        };
        text.parse().map(Some)
    }
}

/// The hash of a token's secret. Group 0 stores only this.
pub fn hash_of_secret(secret: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(secret))
}

impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        // A variable that was filled from a file has the byte-order mark of that file.
        let encoded = text.trim_start_matches('\u{feff}').trim().strip_prefix(PREFIX).ok_or(Error::Token)?;
        let bytes = BASE64URL_NOPAD.decode(encoded.as_bytes()).map_err(|_| Error::Token)?;
        let (root, secret) = bytes.split_at_checked(32).ok_or(Error::Token)?;
        Ok(Self { root: KeyHash(root.try_into().map_err(|_| Error::Token)?), secret: secret.try_into().map_err(|_| Error::Token)? })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("root", &self.root).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reads_back_and_hides_its_secret() {
        let token = JoinToken::new(KeyHash([7; 32]));
        assert_eq!(format!("{}\n", token.text()).parse::<JoinToken>().unwrap(), token);
        assert!(!format!("{token:?}").contains("secret"));
        assert_eq!(hash_of_secret(&token.secret()).len(), 32);
    }

    #[test]
    fn what_is_no_token_is_refused() {
        let text = JoinToken::new(KeyHash([7; 32])).text();
        for wrong in ["", "quorus-join-", "abc", &text[..text.len() - 4], &format!("{text}AAAA")] {
            assert!(wrong.parse::<JoinToken>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_token_may_be_saved_as_windows_does_it() {
        let token = JoinToken::new(KeyHash([7; 32]));
        let text = format!("\u{feff}{}\r\n", token.text());
        assert_eq!(text.parse::<JoinToken>().unwrap(), token);
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(JoinToken::given(Some(file.path())).unwrap().as_ref(), Some(&token));
        }
    }
}
