//! Verifies the signatures of tokens with aws-lc-rs, which the whole program uses.
//!
//! Only algorithms with public keys exist, so a token that was "signed" with a published key as a shared secret
//! (HS256), or not at all (`none`), has no algorithm.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use data_encoding::HEXLOWER;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind};

/// The orders of the curves P-256 and P-384.
const P256_ORDER: &[u8] = b"ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551";
const P384_ORDER: &[u8] = b"ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf581a0db248b0a77aecec196accc52973";

/// An algorithm of tokens that is accepted.
#[derive(Clone, Copy)]
pub(super) enum Algorithm {
    Rsa(&'static RsaParameters),
    Curve(&'static dyn VerificationAlgorithm, AlgorithmFamily),
}

impl Algorithm {
    /// The algorithm that the `alg` of a token names. `None` if it is not accepted.
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Curve(&ECDSA_P256_SHA256_FIXED, AlgorithmFamily::Ec),
            "ES384" => Self::Curve(&ECDSA_P384_SHA384_FIXED, AlgorithmFamily::Ec),
            "ES512" => Self::Curve(&ECDSA_P521_SHA512_FIXED, AlgorithmFamily::Ec),
            "EdDSA" => Self::Curve(&ED25519, AlgorithmFamily::Ed),
            _ => return None,
        })
    }

    /// True if the owner of the key has signed the message. False for a key of another algorithm.
    pub(super) fn verifies(self, key: &DecodingKey, message: &[u8], signature: &[u8]) -> bool {
        match (self, key.kind()) {
            (Self::Rsa(parameters), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                // Some OIDC issuers write a zero before the modulus, which aws-lc-rs refuses.
                let n = &n[n.iter().take_while(|byte| **byte == 0).count()..];
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(parameters, message, signature).is_ok()
            }
            (Self::Curve(algorithm, family), DecodingKeyKind::SecretOrDer(point)) if key.family() == family => {
                UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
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
