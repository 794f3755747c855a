//! Encrypts values before they leave a client or a worker, and decrypts those that come back.
//!
//! ```text
//!   {"id": 7, "card": "4111..."}  ->  {"id": 7, "card": "{{quorus.encrypted:k1:...}}"}
//!   client or worker                  run state, history, task
//! ```
//!
//! Nodes have no keys. Expressions can pass an encrypted value on, as `${input.card}`, and fail if
//! they do anything else with it. So the caller chooses what is encrypted.
//!
//! - `keys.rs` encrypts bytes. This file finds the values to encrypt or decrypt in payloads.
//!
//! Invariant: no error and no debug output has a value or a key.

mod keys;
mod misspelt;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

use std::{
    collections::VecDeque,
    ffi::OsString,
    io::Write as _,
    path::Path,
    sync::{Arc, Once},
};

use quorus_proto::v1::Payload;
use quorus_rules::{ENCRYPTED_MARKER, PayloadFault};
use quorus_secrets::{Mask, read_file};
use serde_json::Value;

use self::{
    keys::{Keys, MARKER_END},
    misspelt::Warned,
};

/// Begin of the encoding of an encrypted payload that is not JSON. The rest is its own encoding.
const OPAQUE: &str = "quorus-encrypted+";
/// How many decrypted texts of an input are masked in logs and messages. Each line is searched for each of them.
const MASKED_MAX: usize = 100;
/// Shorter texts are not masked, because they occur in lines by chance.
const MASKED_BYTES_MIN: usize = 4;
const KEYS: &str = "QUORUS_ENCRYPTION_KEYS";
const FIELDS: &str = "QUORUS_ENCRYPT";

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Why a value can't be encrypted or decrypted. Never contains the value or a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    /// The keys can't be read.
    #[error("the encryption keys can't be used: {0}")]
    Keys(String),
    /// The value was encrypted with a key that is not there.
    #[error("the value is encrypted with the key `{0}`, which is not among the keys here; add it")]
    UnknownKey(String),
    /// The encrypted value was changed, or another key has the same id.
    #[error("an encrypted value can't be decrypted: it was changed, or its key has the id of another one")]
    Damaged,
    /// The value is not JSON, although it claims to be, or can't be stored unchanged.
    #[error("the value can't be encrypted: it {0}")]
    Unfit(String),
    /// The value is too large to be encrypted.
    #[error("the value is too large to be encrypted")]
    TooLarge,
}

/// Encrypts and decrypts values, with AES-256-GCM. Clones are cheap.
///
/// Without [`Encryption::fields`] or [`Encryption::whole_values`], values are only decrypted.
///
/// ```
/// use quorus_sdk::Encryption;
///
/// # fn example(keys: &str) -> Result<(), quorus_sdk::EncryptionError> {
/// // `keys` has lines such as `k1:` and the output of `openssl rand -base64 32`.
/// let encryption = Encryption::from_text(keys)?.fields(["card", "patient.name"]);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Encryption {
    keys: Arc<Keys>,
    /// Paths of the values that are encrypted. An empty path stands for the whole value.
    paths: Arc<Vec<Vec<String>>>,
    warned: Arc<Warned>,
}

impl Encryption {
    /// Reads keys from a text with a line `ID:KEY` for each. A key is 32 bytes in base64. The first
    /// one encrypts, and all of them decrypt. To replace a key, add the new one at the end everywhere,
    /// and then move it to the front.
    pub fn from_text(keys: &str) -> Result<Self, EncryptionError> {
        Ok(Self { keys: Arc::new(Keys::parse(keys)?), paths: Arc::default(), warned: Arc::default() })
    }

    /// Reads keys from a file, see [`Encryption::from_text`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, EncryptionError> {
        let path = path.as_ref();
        let text = read_file(path, None).map_err(|why| EncryptionError::Keys(format!("{}: {why}", path.display())))?;
        Self::from_text(&text)
    }

    /// Reads the keys from the file that `QUORUS_ENCRYPTION_KEYS` names, and the fields from `QUORUS_ENCRYPT`: names separated by
    /// commas, or `.` for whole values. `None` if neither variable is set.
    pub fn from_env() -> Result<Option<Self>, EncryptionError> {
        Self::from_variables(variable(KEYS), variable(FIELDS))
    }

    fn from_variables(keys: Option<OsString>, fields: Option<OsString>) -> Result<Option<Self>, EncryptionError> {
        let unusable = |why: String| Err(EncryptionError::Keys(why));
        match keys {
            None if fields.is_none() => Ok(None),
            None => unusable(format!("{FIELDS} is set, but {KEYS} is not")),
            Some(keys) if keys.to_string_lossy().starts_with("vault:") => {
                unusable(format!("{KEYS} must name a file, and not a path in Vault"))
            }
            Some(keys) => {
                let fields = fields.unwrap_or_default().to_string_lossy().into_owned();
                Ok(Some(Self::from_file(keys)?.fields(fields.split(',').map(str::trim).filter(|field| !field.is_empty()))))
            }
        }
    }

    /// Warns once if the environment asks for encryption, and a client or a worker has none.
    pub(crate) fn warn_if_missing(chosen: Option<&Self>) {
        static WARNED: Once = Once::new();
        if chosen.is_none() && variable(FIELDS).is_some() {
            // Not with `tracing`, because a program without a subscriber would show nothing. A closed stderr is no error.
            let warning = format!("warning: {FIELDS} is set, but this program encrypts nothing: give it `Encryption::from_env()`");
            WARNED.call_once(|| drop(writeln!(std::io::stderr(), "{warning}")));
        }
    }

    /// Encrypts these fields of inputs, signals and outputs, if they exist: `card`, or
    /// `patient.name` for a field of a field. In a list, the field of each element is meant.
    /// Checkpoints are encrypted as a whole.
    pub fn fields<S: AsRef<str>>(mut self, fields: impl IntoIterator<Item = S>) -> Self {
        let path = |field: S| field.as_ref().split('.').filter(|name| !name.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        self.paths = Arc::new(fields.into_iter().map(path).collect());
        self
    }

    /// Encrypts inputs, signals, outputs and checkpoints as a whole.
    pub fn whole_values(mut self) -> Self {
        self.paths = Arc::new(vec![Vec::new()]);
        self
    }

    /// Encrypts a single value. The result can be put anywhere into an input or an output.
    pub fn encrypt_value(&self, value: &Value) -> Result<Value, EncryptionError> {
        self.encrypted_value(value, &random_salt())
    }

    /// Encrypts the chosen parts of a payload. The same salt and payload give the same result.
    pub(crate) fn encrypt(&self, payload: Payload, salt: &[u8]) -> Result<Payload, EncryptionError> {
        if self.paths.is_empty() || payload.data.is_empty() {
            return Ok(payload);
        }
        if !is_json(&payload) {
            // No field can be found in it.
            let is_whole = self.paths.iter().any(Vec::is_empty) && !payload.encoding.starts_with(OPAQUE);
            return if is_whole { self.encrypt_opaque(&payload, salt) } else { Ok(payload) };
        }
        // Parsing would round numbers that a node refuses. The fault itself may show a part of the value.
        quorus_rules::check_payload(&payload.data, &payload.encoding).map_err(|fault| match fault {
            PayloadFault::TooLarge(_) => EncryptionError::TooLarge,
            PayloadFault::WideInteger(_) => {
                EncryptionError::Unfit("has an integer beyond 64 bits, which would be rounded; write it as a text".to_owned())
            }
            _ => EncryptionError::Unfit("is not JSON".to_owned()),
        })?;
        let mut value = parse(&payload.data)?;
        for path in self.paths.iter() {
            self.encrypt_at(&mut value, path, salt)?;
        }
        Ok(Payload { data: value.to_string().into(), encoding: payload.encoding })
    }

    /// True if fields are to be encrypted, and a payload has none of them.
    pub fn misses_fields(&self, payload: &Payload) -> bool {
        let is_readable = |payload: Payload| !payload.encoding.starts_with(OPAQUE) && !holds_marker(&payload.data);
        !self.paths.is_empty() && !payload.data.is_empty() && self.encrypt_output(payload.clone()).is_ok_and(is_readable)
    }

    /// Like [`Encryption::encrypt`], for an output. Each call gives another result.
    pub(crate) fn encrypt_output(&self, payload: Payload) -> Result<Payload, EncryptionError> {
        self.encrypt(payload, &random_salt())
    }

    /// True if this field of outputs, or a part of it, is encrypted.
    pub(crate) fn covers(&self, field: &str) -> bool {
        self.paths.iter().any(|path| path.first().is_none_or(|first| first == field))
    }

    /// Encrypts one more field.
    pub(crate) fn add_field(&mut self, field: &str) {
        Arc::make_mut(&mut self.paths).push(vec![field.to_owned()]);
    }

    /// A mask for the texts and numbers that are encrypted in a payload.
    pub(crate) fn mask_of(&self, payload: &Payload) -> Mask {
        let encrypted = std::str::from_utf8(&payload.data).unwrap_or_default().split(ENCRYPTED_MARKER).skip(1);
        let plain = |text: &str| parse(&self.keys.decrypt(text.split_once(MARKER_END)?.0).ok()?).ok();
        let (mut values, mut texts): (VecDeque<Value>, Vec<String>) = (encrypted.filter_map(plain).collect(), Vec::new());
        while let Some(value) = values.pop_front().filter(|_| texts.len() < MASKED_MAX) {
            let text = match value {
                Value::String(text) => text,
                Value::Number(number) => number.to_string(),
                Value::Array(elements) => {
                    values.extend(elements);
                    continue;
                }
                Value::Object(members) => {
                    values.extend(members.into_values());
                    continue;
                }
                Value::Null | Value::Bool(_) => continue,
            };
            // A log has single lines.
            texts.extend(text.lines().map(str::trim).filter(|line| line.len() >= MASKED_BYTES_MIN).map(str::to_owned));
        }
        // An encrypted value may contain a short text by chance, and could not be decrypted if that is masked.
        Mask::new(texts.iter().take(MASKED_MAX).map(String::as_str)).sparing(ENCRYPTED_MARKER)
    }

    /// Masks the parts of a payload that are not encrypted.
    pub(crate) fn masked(mask: &Mask, payload: Payload) -> Payload {
        if payload.encoding.starts_with(OPAQUE) {
            return payload;
        }
        let data = if is_json(&payload) { mask.json(&payload.data) } else { mask.bytes(&payload.data) };
        Payload { data: data.into_owned().into(), encoding: payload.encoding }
    }

    /// Encrypts a checkpoint as a whole, unless values are only decrypted.
    pub(crate) fn encrypt_checkpoint(&self, payload: Payload) -> Result<Payload, EncryptionError> {
        if self.paths.is_empty() { Ok(payload) } else { self.clone().whole_values().encrypt_output(payload) }
    }

    /// Decrypts all encrypted values in a payload.
    pub(crate) fn decrypt(&self, payload: Payload) -> Result<Payload, EncryptionError> {
        if let Some(encoding) = payload.encoding.strip_prefix(OPAQUE) {
            let text = std::str::from_utf8(&payload.data).map_err(|_| EncryptionError::Damaged)?;
            let inner = text.strip_prefix(ENCRYPTED_MARKER).and_then(|text| text.strip_suffix(MARKER_END));
            let data = self.keys.decrypt(inner.ok_or(EncryptionError::Damaged)?)?;
            return Ok(Payload { data: data.into(), encoding: encoding.to_owned() });
        }
        // The text of a payload without encrypted values stays as it is.
        if !is_json(&payload) || !holds_marker(&payload.data) {
            return Ok(payload);
        }
        let value = self.decrypted(parse(&payload.data)?)?;
        Ok(Payload { data: value.to_string().into(), encoding: payload.encoding })
    }

    /// Decrypts a payload for somebody who reads it. It stays as it is if that is not possible.
    pub(crate) fn show(&self, payload: &mut Option<Payload>) {
        if let Some(known) = payload.as_mut()
            && let Ok(plain) = self.decrypt(known.clone())
        {
            *known = plain;
        }
    }

    fn encrypted_value(&self, value: &Value, salt: &[u8]) -> Result<Value, EncryptionError> {
        self.keys.encrypt(value.to_string().as_bytes(), salt).map(Value::String)
    }

    fn encrypt_opaque(&self, payload: &Payload, salt: &[u8]) -> Result<Payload, EncryptionError> {
        let data = self.keys.encrypt(&payload.data, salt)?;
        Ok(Payload { data: data.into(), encoding: format!("{OPAQUE}{}", payload.encoding) })
    }

    fn encrypt_at(&self, value: &mut Value, path: &[String], salt: &[u8]) -> Result<(), EncryptionError> {
        match (value, path) {
            // Somebody has encrypted it already.
            (Value::String(text), []) if text.starts_with(ENCRYPTED_MARKER) => Ok(()),
            (value, []) => {
                *value = self.encrypted_value(value, salt)?;
                Ok(())
            }
            (Value::Array(elements), path) => elements.iter_mut().try_for_each(|element| self.encrypt_at(element, path, salt)),
            (Value::Object(members), [name, rest @ ..]) => {
                if let Some(member) = members.get_mut(name) {
                    return self.encrypt_at(member, rest, salt);
                }
                self.warned.check(name, members.keys().filter(|member| !self.paths.iter().any(|path| path.contains(member))));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn decrypted(&self, value: Value) -> Result<Value, EncryptionError> {
        match value {
            Value::String(text) if text.contains(ENCRYPTED_MARKER) => self.decrypted_text(&text),
            Value::Array(elements) => {
                elements.into_iter().map(|element| self.decrypted(element)).collect::<Result<_, _>>().map(Value::Array)
            }
            Value::Object(members) => {
                let members = members.into_iter().map(|(name, member)| self.decrypted(member).map(|member| (name, member)));
                members.collect::<Result<_, _>>().map(Value::Object)
            }
            other => Ok(other),
        }
    }

    /// Decrypts a text. One that is a single encrypted value becomes this value, with its type. In a
    /// longer text, a text is inserted unchanged, and any other value as JSON: as for `${...}`.
    fn decrypted_text(&self, text: &str) -> Result<Value, EncryptionError> {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some((before, after)) = rest.split_once(ENCRYPTED_MARKER) {
            let (inner, after) = after.split_once(MARKER_END).ok_or(EncryptionError::Damaged)?;
            let value = parse(&self.keys.decrypt(inner)?)?;
            if out.is_empty() && before.is_empty() && after.is_empty() {
                return Ok(value);
            }
            out.push_str(before);
            match value {
                Value::String(text) => out.push_str(&text),
                other => out.push_str(&other.to_string()),
            }
            rest = after;
        }
        out.push_str(rest);
        Ok(Value::String(out))
    }
}

fn is_json(payload: &Payload) -> bool {
    matches!(payload.encoding.as_str(), "" | "json")
}

fn holds_marker(data: &[u8]) -> bool {
    std::str::from_utf8(data).is_ok_and(|text| text.contains(ENCRYPTED_MARKER))
}

/// Parses JSON. The error leaves out the text of the parser, which may repeat a part of the value.
fn parse(data: &[u8]) -> Result<Value, EncryptionError> {
    serde_json::from_slice(data).map_err(|_| EncryptionError::Unfit("is not JSON".to_owned()))
}

fn random_salt() -> [u8; 16] {
    rand::random()
}
