//! The keys, and the encryption of single texts of bytes.

use std::{collections::BTreeMap, fmt};

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use quorus_rules::ENCRYPTED_MARKER;

use super::EncryptionError;

/// End of the text that stands for an encrypted value.
pub(super) const MARKER_END: &str = "}}";

/// Length of a key in bytes.
const KEY_BYTES: usize = 32;

/// The keys of the encryption, by their ids. New values are encrypted with the first key of the key file.
pub(super) struct Keys {
    first: String,
    keys: BTreeMap<String, Key>,
}

struct Key {
    cipher: LessSafeKey,
    /// The key from which nonces are made.
    nonces: hmac::Key,
}

impl Key {
    fn new(bytes: &[u8]) -> Option<Self> {
        let cipher = UnboundKey::new(&AES_256_GCM, bytes).ok()?;
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, bytes), b"quorus nonces");
        Some(Self { cipher: LessSafeKey::new(cipher), nonces: hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()) })
    }

    /// Makes the nonce from the salt and the value. So the same request is encrypted to the same
    /// text when it is repeated, and a nonce never stands for two different values.
    fn nonce(&self, salt: &[u8], plain: &[u8]) -> [u8; NONCE_LEN] {
        let mut context = hmac::Context::with_key(&self.nonces);
        context.update(&(salt.len() as u64).to_be_bytes());
        context.update(salt);
        context.update(plain);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&context.sign().as_ref()[..NONCE_LEN]);
        nonce
    }
}

impl Keys {
    /// Reads keys from lines `ID:KEY`. A key is 32 bytes in base64. Empty lines and lines that begin
    /// with `#` are skipped. Errors have the number of the line, but nothing of its text.
    pub(super) fn parse(text: &str) -> Result<Self, EncryptionError> {
        let (mut first, mut keys) = (None, BTreeMap::new());
        for (index, line) in text.lines().enumerate() {
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let wrong = |why: &str| EncryptionError::Keys(format!("line {}: {why}", index + 1));
            let (id, key) = line.split_once(':').ok_or_else(|| wrong("expected ID:KEY"))?;
            if id.is_empty() || id.len() > 64 || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
                return Err(wrong("the id must have 1 to 64 letters, digits, `.`, `_` and `-`"));
            }
            let bytes = BASE64.decode(key.trim().as_bytes()).ok().filter(|bytes| bytes.len() == KEY_BYTES);
            let key = bytes.as_deref().and_then(Key::new).ok_or_else(|| wrong("the key must be 32 bytes in base64"))?;
            if keys.insert(id.to_owned(), key).is_some() {
                return Err(wrong("another key has the same id"));
            }
            first.get_or_insert_with(|| id.to_owned());
        }
        let first = first.ok_or_else(|| EncryptionError::Keys("there are none, expected lines ID:KEY".to_owned()))?;
        Ok(Self { first, keys })
    }

    /// Encrypts bytes with the first key, to a text that begins with [`ENCRYPTED_MARKER`].
    pub(super) fn encrypt(&self, plain: &[u8], salt: &[u8]) -> Result<String, EncryptionError> {
        let key = self.keys.get(&self.first).ok_or_else(|| EncryptionError::UnknownKey(self.first.clone()))?;
        let nonce = key.nonce(salt, plain);
        let mut data = [&nonce[..], plain].concat();
        let (nonce, bound_to) = (Nonce::assume_unique_for_key(nonce), bound_to(&self.first));
        let tag = key.cipher.seal_in_place_separate_tag(nonce, bound_to, &mut data[NONCE_LEN..]);
        // It fails only for values of many gigabytes.
        data.extend_from_slice(tag.map_err(|_| EncryptionError::TooLarge)?.as_ref());
        Ok(format!("{ENCRYPTED_MARKER}{}:{}{MARKER_END}", self.first, BASE64URL_NOPAD.encode(&data)))
    }

    /// Decrypts what stands between [`ENCRYPTED_MARKER`] and [`MARKER_END`].
    pub(super) fn decrypt(&self, inner: &str) -> Result<Vec<u8>, EncryptionError> {
        let (id, data) = inner.split_once(':').ok_or(EncryptionError::Damaged)?;
        let key = self.keys.get(id).ok_or_else(|| EncryptionError::UnknownKey(shown(id)))?;
        let mut data = BASE64URL_NOPAD.decode(data.as_bytes()).map_err(|_| EncryptionError::Damaged)?;
        let (nonce, data) = data.split_at_mut_checked(NONCE_LEN).ok_or(EncryptionError::Damaged)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| EncryptionError::Damaged)?;
        let plain = key.cipher.open_in_place(nonce, bound_to(id), data).map_err(|_| EncryptionError::Damaged)?;
        Ok(plain.to_vec())
    }
}

impl fmt::Debug for Keys {
    /// Shows only the ids.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.keys.keys()).finish()
    }
}

/// The data that is authenticated together with a value.
fn bound_to(id: &str) -> Aad<String> {
    Aad::from(format!("{ENCRYPTED_MARKER}{id}"))
}

/// The id of a key for an error message. It may come from anybody.
fn shown(id: &str) -> String {
    id.chars().filter(|c| !c.is_control()).take(64).collect()
}
