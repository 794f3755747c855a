//! The ids by which tokens are revoked.
//!
//! An id does not depend on the signature. A signature of ECDSA has a second valid form, which anybody can compute.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::Token;
use crate::{credential_id, signatures};

/// How many of the 16 digits of an id identify the token. The others are check digits.
const HASH_DIGITS: usize = 12;

/// The id of a token: the beginning of the SHA-256 of its header and claims, and check digits.
pub(super) fn of(token: &Token<'_>) -> String {
    with_check_digits(&credential_id(&Sha256::digest(token.signed))[..HASH_DIGITS])
}

/// The ids that version 0.2.0 gave to each form of a token. Stored revocations and older audit lines have these.
pub(super) fn former(token: &Token<'_>) -> Vec<String> {
    let forms = [Some(token.signature.clone()), signatures::second_form(&token.header.alg, &token.signature)];
    let text = |signature: Vec<u8>| format!("{}.{}", token.signed, URL_SAFE_NO_PAD.encode(signature));
    forms.into_iter().flatten().map(text).map(|text| credential_id(&Sha256::digest(text))).collect()
}

/// True if a text can be the id of a token. The cluster stores no tokens, so only the check digits reveal a typing mistake.
pub fn is_token_id(id: &str) -> bool {
    id.get(..HASH_DIGITS).is_some_and(|hash| with_check_digits(hash) == id)
}

fn with_check_digits(hash: &str) -> String {
    format!("{hash}{}", HEXLOWER.encode(&Sha256::digest(hash)[..2]))
}
