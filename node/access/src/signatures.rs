//! Verifies the signatures of tokens with the crate `jsonwebtoken`. It lacks ES512, which Vault offers, so aws-lc-rs does that.
//!
//! Only algorithms with public keys exist, so a token that was "signed" with a published key as a shared secret
//! (HS256), or not at all (`none`), has no algorithm.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind, crypto};

/// The algorithms of `jsonwebtoken` that are accepted.
const ACCEPTED: [&str; 9] = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/// The orders of the curves P-256 and P-384.
const P256_ORDER: &[u8] = b"ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551";
const P384_ORDER: &[u8] = b"ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf581a0db248b0a77aecec196accc52973";

/// An algorithm of tokens that is accepted.
#[derive(Clone, Copy)]
pub(super) enum Algorithm {
    OfLibrary(jsonwebtoken::Algorithm),
    Es512,
}

impl Algorithm {
    /// The algorithm that the `alg` of a token names. `None` if it is not accepted.
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "ES512" => Some(Self::Es512),
            _ if ACCEPTED.contains(&name) => name.parse().ok().map(Self::OfLibrary),
            _ => None,
        }
    }

    /// True if the owner of the key has signed the message. False for a key of another algorithm.
    pub(super) fn verifies(self, key: &DecodingKey, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::OfLibrary(algorithm) => {
                let signature = BASE64URL_NOPAD.encode(signature);
                crypto::verify(&signature, message, &without_leading_zeros(key), algorithm).unwrap_or(false)
            }
            Self::Es512 => {
                let is_signed = |point| UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point).verify(message, signature).is_ok();
                key.family() == AlgorithmFamily::Ec && key.try_get_as_bytes().is_ok_and(is_signed)
            }
        }
    }
}

/// Some OIDC issuers write a zero before the modulus of RSA, which aws-lc-rs refuses.
fn without_leading_zeros(key: &DecodingKey) -> DecodingKey {
    let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() else { return key.clone() };
    let zeros = n.iter().take_while(|byte| **byte == 0).count();
    DecodingKey::from_rsa_raw_components(&n[zeros..], e)
}

/// The other valid form of a signature of ES256 or ES384: `(r, order - s)` for `(r, s)`. `None` for other algorithms.
pub(super) fn second_form(algorithm: &str, signature: &[u8]) -> Option<Vec<u8>> {
    let order = match algorithm {
        "ES256" => P256_ORDER,
        "ES384" => P384_ORDER,
        _ => return None,
    };
    let mut difference = HEXLOWER.decode(order).ok()?;
    let (r, s) = signature.split_at_checked(difference.len())?;
    let mut borrow = false;
    for (digit, taken) in difference.iter_mut().zip(s).rev() {
        (*digit, borrow) = u8::borrowing_sub(*digit, *taken, borrow);
    }
    Some([r, difference.as_slice()].concat())
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        rand::SystemRandom,
        rsa::KeySize,
        signature::{self, KeyPair as _, RsaEncoding, RsaKeyPair, RsaPublicKeyComponents},
    };

    use super::*;

    #[test]
    fn a_signature_of_rsa_holds_only_for_its_algorithm_and_message() {
        let encodings: [(&str, &'static dyn RsaEncoding); 6] = [
            ("RS256", &signature::RSA_PKCS1_SHA256),
            ("RS384", &signature::RSA_PKCS1_SHA384),
            ("RS512", &signature::RSA_PKCS1_SHA512),
            ("PS256", &signature::RSA_PSS_SHA256),
            ("PS384", &signature::RSA_PSS_SHA384),
            ("PS512", &signature::RSA_PSS_SHA512),
        ];
        let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        let RsaPublicKeyComponents { n, e } = RsaPublicKeyComponents::<Vec<u8>>::from(pair.public_key());
        for modulus in [n.clone(), [vec![0], n].concat()] {
            let key = DecodingKey::from_rsa_raw_components(&modulus, &e);
            for (name, encoding) in encodings {
                let mut signed = vec![0; pair.public_modulus_len()];
                pair.sign(encoding, &SystemRandom::new(), b"message", &mut signed).unwrap();
                let holds = |name: &str, message: &[u8]| Algorithm::named(name).unwrap().verifies(&key, message, &signed);
                let all = ACCEPTED.into_iter().chain(["ES512"]);
                assert_eq!(all.filter(|other| holds(other, b"message")).collect::<Vec<_>>(), [name]);
                assert!(!holds(name, b"another message"), "{name}");
            }
        }
    }
}
