use aws_lc_rs::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _,
    },
};
use quorus_node_state::system::{AccessBook, Entered};
use quorus_proto::v1::{Access, AccessSpec, ClaimRule, TokenIssuer};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::*;
use crate::{credential_id, rules::Roles, signatures};

const URL: &str = "https://id.test";
const NOW: Timestamp = Timestamp(1_800_000_000_000);
const FAR: i64 = 4_000_000_000;

/// An issuer, and a cluster whose access rules `corp` have its keys.
struct World {
    algorithm: &'static str,
    key: EcdsaKeyPair,
    spec: TokenIssuer,
    revoked: Vec<String>,
}

impl World {
    fn new(algorithm: &'static str) -> Self {
        let (signing, curve) = match algorithm {
            "ES256" => (&ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"),
            "ES384" => (&ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"),
            _ => (&ECDSA_P521_SHA512_FIXED_SIGNING, "P-521"),
        };
        let key = EcdsaKeyPair::generate(signing).unwrap();
        let point = &key.public_key().as_ref()[1..];
        let [x, y] = [&point[..point.len() / 2], &point[point.len() / 2..]].map(|half| URL_SAFE_NO_PAD.encode(half));
        let keys = json!({"keys": [{"kty": "EC", "crv": curve, "kid": "k1", "alg": algorithm, "x": x, "y": y}]}).to_string();
        let spec = TokenIssuer { url: URL.into(), audience: "quorus".into(), keys, ..TokenIssuer::default() };
        Self { algorithm, key, spec, revoked: Vec::new() }
    }

    /// A token of ada. `changed` replaces or adds claims.
    fn token(&self, changed: Value) -> String {
        self.token_with(&json!({"alg": self.algorithm, "kid": "k1"}), changed)
    }

    fn token_with(&self, header: &Value, changed: Value) -> String {
        let mut claims = json!({"iss": URL, "aud": "quorus", "sub": "ada", "exp": FAR});
        claims.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        let signed = [header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    async fn verify(&self, token: &str) -> Result<Verified, String> {
        let entry = Access { spec: Some(AccessSpec { grants: Vec::new(), issuer: Some(self.spec.clone()) }), ..Access::default() };
        let book = AccessBook {
            rules: [("corp".into(), Entered { entry, ..Entered::default() })].into(),
            revoked: self.revoked.iter().map(|id| (id.clone(), Entered::default())).collect(),
            ..AccessBook::default()
        };
        verify(token, &Rules::new(book.into()), &Arc::default(), NOW).await
    }

    async fn subject(&self, changed: Value) -> Result<String, String> {
        self.verify(&self.token(changed)).await.map(|verified| verified.subject)
    }

    /// Whether the only rule holds for a token, and the notes about the token.
    async fn holds(&mut self, when: &str, changed: Value) -> (bool, String) {
        self.spec.rules = vec![ClaimRule { when: when.into(), roles: vec!["viewer".into()], namespaces: Vec::new() }];
        let verified = self.verify(&self.token(changed)).await.unwrap();
        let mut roles = Roles::new();
        verified.issuer.add_roles(&verified.claims, &mut roles);
        (!roles.is_empty(), verified.notes.join("\n"))
    }
}

#[tokio::test]
async fn a_valid_token_names_somebody() {
    for algorithm in ["ES256", "ES384", "ES512"] {
        let world = World::new(algorithm);
        assert_eq!(world.subject(json!({})).await.as_deref(), Ok("ada"), "{algorithm}");
        let within_leeway = json!({"aud": ["other", "quorus"], "exp": NOW.0 / 1000 - 30, "nbf": NOW.0 / 1000 + 30});
        assert_eq!(world.subject(within_leeway).await.as_deref(), Ok("ada"), "{algorithm}");
        assert_eq!(world.subject(json!({"exp": 4_000_000_000.5})).await.as_deref(), Ok("ada"), "{algorithm}");
    }
}

#[tokio::test]
async fn a_token_that_does_not_fit_is_refused() {
    let world = World::new("ES256");
    for (changed, why) in [
        (json!({"exp": NOW.0 / 1000 - 31}), "has expired"),
        (json!({"exp": null}), "lacks"),
        (json!({"exp": "never"}), "no number"),
        (json!({"nbf": NOW.0 / 1000 + 31}), "not valid yet"),
        (json!({"nbf": "soon"}), "no number"),
        (json!({"aud": "other"}), "another program"),
        (json!({"aud": ""}), "another program"),
        (json!({"aud": []}), "another program"),
        (json!({"aud": null}), "lacks"),
        (json!({"iss": "https://evil.test"}), "does not know the issuer"),
        (json!({"iss": null}), "does not know the issuer"),
        (json!({"iss": [URL]}), "does not know the issuer"),
        (json!({"sub": ""}), "no claim `sub`"),
        (json!({"sub": null}), "no claim `sub`"),
        (json!({"groups": "x".repeat(TOKEN_BYTES_MAX)}), "fewer groups"),
    ] {
        let refused = world.subject(changed).await.unwrap_err();
        assert!(refused.contains(why), "{why}: {refused}");
    }
    for (header, why) in [
        (json!({"alg": "none", "kid": "k1"}), "not accepted"),
        (json!({"alg": "None", "kid": "k1"}), "not accepted"),
        (json!({"kid": "k1"}), "neither a key"),
        (json!({"alg": "ES384", "kid": "k1"}), "signature"),
        (json!({"alg": "HS256", "kid": "k1"}), "not accepted"),
        (json!({"alg": "RS256", "kid": "k1"}), "signature"),
        (json!({"alg": "EdDSA", "kid": "k1"}), "signature"),
        (json!({"alg": "ES256", "kid": "k2"}), "current keys"),
        (json!({"alg": "ES256", "kid": "k1", "crit": ["b64"]}), "extension"),
    ] {
        let refused = world.verify(&world.token_with(&header, json!({}))).await.unwrap_err();
        assert!(refused.contains(why), "{header}: {refused}");
    }
    let forged = World::new("ES256").token(json!({}));
    assert!(world.verify(&forged).await.unwrap_err().contains("signature"));
    assert!(world.verify("no token").await.unwrap_err().contains("neither a key"));
}

#[tokio::test]
async fn a_token_has_one_spelling() {
    let world = World::new("ES256");
    let token = world.token(json!({}));
    let (signed, _) = token.rsplit_once('.').unwrap();
    // The last character has four bits that are not used. The next letter sets one of them.
    let (rest, last) = token.split_at(token.len() - 1);
    let unused_bit = format!("{rest}{}", char::from(last.as_bytes()[0] + 1));
    for other in [unused_bit, format!("{token}=="), format!("{token}."), format!("{signed}."), signed.to_owned()] {
        assert!(world.verify(&other).await.is_err(), "{other}");
    }
}

#[tokio::test]
async fn a_key_for_encryption_verifies_nothing() {
    let (mut world, other) = (World::new("ES256"), World::new("ES256"));
    let key = |world: &World| serde_json::from_str::<Value>(&world.spec.keys).unwrap()["keys"][0].clone();
    let mut for_encryption = key(&other);
    for_encryption["use"] = json!("enc");
    world.spec.keys = json!({"keys": [for_encryption, key(&world)]}).to_string();
    for header in [json!({"alg": "ES256", "kid": "k1"}), json!({"alg": "ES256"})] {
        assert!(world.verify(&world.token_with(&header, json!({}))).await.is_ok(), "{header}");
        assert!(world.verify(&other.token_with(&header, json!({}))).await.unwrap_err().contains("signature"), "{header}");
    }
}

#[tokio::test]
async fn only_people_are_told_to_log_in() {
    let mut world = World::new("ES256");
    world.spec.client_id = "quorus".into();
    for programs in [false, true] {
        world.spec.programs = programs;
        let refused = world.subject(json!({"exp": 1})).await.unwrap_err();
        assert_eq!(refused.contains("quorus login"), !programs, "{refused}");
    }
}

#[tokio::test]
async fn one_definition_accepts_the_tokens_of_several_clients() {
    let mut world = World::new("ES256");
    (world.spec.console_client_id, world.spec.other_audiences) = ("console".into(), vec!["proxy".into()]);
    for audience in ["quorus", "console", "proxy"] {
        assert_eq!(world.subject(json!({"aud": audience})).await.as_deref(), Ok("ada"), "{audience}");
    }
    assert!(world.subject(json!({"aud": "other"})).await.unwrap_err().contains("`quorus` or `console` or `proxy`"));
}

#[tokio::test]
async fn an_email_address_names_somebody_only_if_it_is_verified() {
    let mut world = World::new("ES256");
    world.spec.subject_claim = "email".into();
    // Whether the token is accepted: by default, and with `trust_email`.
    for (verified, accepted) in [
        (json!(true), [true, true]),
        (json!("true"), [true, true]),
        (json!(null), [false, true]),
        (json!(false), [false, false]),
        (json!("false"), [false, false]),
    ] {
        for (setting, accepted) in [false, true].into_iter().zip(accepted) {
            world.spec.trust_email = setting;
            let subject = world.subject(json!({"email": "root@example.org", "email_verified": verified})).await;
            assert_eq!(subject.is_ok(), accepted, "{verified} with {setting:?}: {subject:?}");
        }
    }
    world.spec.trust_email = false;
    assert!(world.subject(json!({"email": "root@example.org"})).await.unwrap_err().contains("`trust_email: true`"));
}

#[tokio::test]
async fn rules_see_only_a_verified_email_address() {
    let (mut world, rule) = (World::new("ES256"), "claims.email == 'root@example.org'");
    assert_eq!(world.holds(rule, json!({"email": "root@example.org", "email_verified": true})).await, (true, String::new()));
    let (holds, notes) = world.holds(rule, json!({"email": "root@example.org"})).await;
    assert!(!holds && notes.contains("`email_verified`"), "{notes}");
}

#[tokio::test]
async fn a_single_group_counts_and_groups_that_were_left_out_are_explained() {
    let (mut world, rule) = (World::new("ES256"), "'release' in claims.groups");
    assert!(world.holds(rule, json!({"groups": "release"})).await.0);
    assert!(!world.holds(rule, json!({"groups": "no-release"})).await.0);
    assert!(world.holds("claims.groups == 'release'", json!({"groups": "release"})).await.0);
    assert!(!world.holds("claims.groups != 'guests'", json!({"groups": "guests"})).await.0);
    let (holds, notes) = world.holds(rule, json!({"_claim_names": {"groups": "src1"}})).await;
    assert!(!holds && notes.contains("left the claim `groups` out"), "{notes}");
}

#[tokio::test]
async fn a_revoked_token_is_refused_in_both_forms() {
    for algorithm in ["ES256", "ES384"] {
        let mut world = World::new(algorithm);
        let first = world.token(json!({}));
        let parts = Token::read(&first).unwrap();
        let second = format!("{}.{}", parts.signed, URL_SAFE_NO_PAD.encode(signatures::second_form(algorithm, &parts.signature).unwrap()));
        let id = world.verify(&first).await.unwrap().id;
        assert_ne!(first, second);
        assert_eq!(world.verify(&second).await.unwrap().id, id);
        // Version 0.2.0 stored the hash of the whole text.
        for revoked in [id, credential_id(&Sha256::digest(&first))] {
            world.revoked = vec![revoked];
            for form in [&first, &second] {
                assert!(world.verify(form).await.unwrap_err().contains("revoked"), "{algorithm}");
            }
            assert!(world.subject(json!({"exp": FAR + 1})).await.is_ok(), "the next token of this person");
        }
    }
}

#[tokio::test]
async fn a_mistyped_id_is_not_that_of_a_token() {
    let world = World::new("ES256");
    let id = world.verify(&world.token(json!({}))).await.unwrap().id;
    assert!(is_token_id(&id) && quorus_node_base::api_key::is_id(&id), "{id}");
    let mistyped = format!("{}{}", &id[..15], if id.ends_with('0') { '1' } else { '0' });
    assert!(!is_token_id(&mistyped) && !is_token_id("short"), "{mistyped}");
}
