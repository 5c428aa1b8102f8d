//! The App Store's notifications, signed with a chain that each test generates.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::HeaderMap;
use proptest::prelude::*;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384,
    date_time_ymd,
};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use sekali_verify::{
    NoDocuments, Preset, Rejection, Request, SignatureProblem, Verifier, Verify as _,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// 2026-01-10.
const NOW_MS: i64 = 1_768_003_200_000;
const DAY_MS: i64 = 86_400_000;

/// The parameters of the signing certificate and of its issuer.
type Edit = fn(&mut CertificateParams, &mut CertificateParams);

#[derive(Clone)]
struct Chain {
    /// The signing certificate, its issuer and the root.
    certificates: Vec<Vec<u8>>,
    root: Vec<u8>,
    key: Vec<u8>,
}

fn params(name: &str, purpose: &[u64], is_ca: bool) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = if is_ca {
        IsCa::Ca(BasicConstraints::Unconstrained)
    } else {
        IsCa::ExplicitNoCa
    };
    let oid = [&[1, 2, 840, 113_635, 100, 6], purpose].concat();
    params.custom_extensions = vec![CustomExtension::from_oid_content(&oid, vec![5, 0])];
    params
}

impl Chain {
    /// Generates a chain with Apple's curves.
    /// With `skips_issuer`, the root signs the signing certificate itself.
    fn with(edit: Edit, skips_issuer: bool) -> Self {
        let mut leaf = params("fake leaf", &[11, 1], false);
        let mut issuer = params("fake issuer", &[2, 1], true);
        edit(&mut leaf, &mut issuer);

        let authority_key = || KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
        let root =
            CertifiedIssuer::self_signed(params("fake root", &[0], true), authority_key()).unwrap();
        let issuer = CertifiedIssuer::signed_by(issuer, authority_key(), &root).unwrap();
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let leaf = leaf
            .signed_by(&key, if skips_issuer { &root } else { &issuer })
            .unwrap();
        Self {
            certificates: [leaf.der(), issuer.der(), root.der()]
                .map(|der| der.to_vec())
                .into(),
            root: root.der().to_vec(),
            key: key.serialize_der(),
        }
    }

    fn good() -> Self {
        Self::with(|_, _| {}, false)
    }

    fn token(&self, claims: &Value) -> String {
        let chain: Vec<String> = self
            .certificates
            .iter()
            .map(|der| BASE64_STANDARD.encode(der))
            .collect();
        let signed = [&json!({ "alg": "ES256", "x5c": chain }), claims]
            .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let random = SystemRandom::new();
        let key =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &self.key, &random).unwrap();
        format!(
            "{signed}.{}",
            BASE64_URL_SAFE_NO_PAD.encode(key.sign(&random, signed.as_bytes()).unwrap())
        )
    }

    /// Returns the claims of a notification whose transaction this chain has signed.
    fn notification(&self, signed_at: i64, edit: impl Fn(&mut Value)) -> Value {
        let app = json!({ "bundleId": "com.example.app", "environment": "Production", "appAppleId": 1234, "signedDate": signed_at });
        let mut transaction = app.clone();
        edit(&mut transaction);
        let mut claims = json!({ "notificationType": "DID_RENEW", "notificationUUID": "1", "signedDate": signed_at, "data": app });
        claims["data"]["signedTransactionInfo"] = self.token(&transaction).into();
        claims
    }

    fn verify(&self, claims: &Value) -> Result<(), SignatureProblem> {
        self.verify_body(
            json!({ "signedPayload": self.token(claims) })
                .to_string()
                .into(),
        )
    }

    fn verify_body(&self, body: Bytes) -> Result<(), SignatureProblem> {
        let preset = Preset::find("app-store").unwrap();
        let mut settings = preset.defaults();
        settings.insert("bundle_id", "com.example.app");
        settings.insert("app_apple_id", "1234");
        settings.insert("root_sha256", hex::encode(Sha256::digest(&self.root)));
        let verifier = Verifier::new(&preset.schemes, &[], settings, preset.window()).unwrap();
        match verifier.verify(
            &Request::post(&HeaderMap::new(), &body),
            NOW_MS,
            &NoDocuments,
        ) {
            Ok(_) => Ok(()),
            Err(Rejection::Signature(problem)) => Err(problem),
            Err(other) => panic!("{other:?}"),
        }
    }

    fn verdict(&self) -> Result<(), SignatureProblem> {
        self.verify(&self.notification(NOW_MS, |_| {}))
    }
}

const UNTRUSTED: Result<(), SignatureProblem> = Err(SignatureProblem::UntrustedKey);
const WRONG: Result<(), SignatureProblem> = Err(SignatureProblem::WrongSignature);

#[test]
fn only_a_whole_chain_to_the_trusted_root_counts() {
    let (good, other) = (Chain::good(), Chain::good());
    assert_eq!(good.verdict(), Ok(()));
    assert_eq!(
        Chain {
            root: other.root.clone(),
            ..good.clone()
        }
        .verdict(),
        UNTRUSTED,
        "another root"
    );
    let mut borrowed = Chain {
        root: good.root.clone(),
        ..other.clone()
    };
    borrowed.certificates[2].clone_from(&good.root);
    assert_eq!(
        borrowed.verdict(),
        UNTRUSTED,
        "the trusted root behind another chain"
    );
    for order in [
        &[1, 0, 2][..],
        &[0, 2, 1],
        &[2, 1, 0],
        &[0, 1],
        &[0, 2],
        &[0, 1, 2, 2],
        &[],
    ] {
        let certificates = order
            .iter()
            .map(|index| good.certificates[*index].clone())
            .collect();
        assert_eq!(
            Chain {
                certificates,
                ..good.clone()
            }
            .verdict(),
            UNTRUSTED,
            "{order:?}"
        );
    }
    assert_eq!(
        Chain::with(|_, _| {}, true).verdict(),
        UNTRUSTED,
        "an issuer that has signed nothing"
    );
    assert_eq!(
        Chain {
            key: other.key,
            ..good
        }
        .verdict(),
        WRONG,
        "another key"
    );
}

#[test]
fn certificates_must_be_valid_and_meant_for_this() {
    let edits: [Edit; 7] = [
        |leaf, _| leaf.custom_extensions.clear(),
        |_, issuer| issuer.custom_extensions.clear(),
        |leaf, _| leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
        |_, issuer| issuer.is_ca = IsCa::ExplicitNoCa,
        |leaf, _| leaf.not_after = date_time_ymd(2026, 1, 9),
        |_, issuer| issuer.not_after = date_time_ymd(2026, 1, 9),
        |leaf, _| leaf.not_before = date_time_ymd(2026, 1, 11),
    ];
    for (index, edit) in edits.into_iter().enumerate() {
        assert_eq!(Chain::with(edit, false).verdict(), UNTRUSTED, "{index}");
    }
}

#[test]
fn a_retry_outlives_its_certificate_by_a_week_at_most() {
    let recent = Chain::with(|leaf, _| leaf.not_after = date_time_ymd(2026, 1, 9), false);
    assert_eq!(
        recent.verify(&recent.notification(NOW_MS - 2 * DAY_MS, |_| {})),
        Ok(())
    );
    let old = Chain::with(|leaf, _| leaf.not_after = date_time_ymd(2026, 1, 1), false);
    assert_eq!(
        old.verify(&old.notification(NOW_MS - 20 * DAY_MS, |_| {})),
        UNTRUSTED
    );
}

#[test]
fn the_notification_and_its_signed_objects_must_be_this_apps() {
    let chain = Chain::good();
    for (name, value) in [
        ("bundleId", json!("com.example.other")),
        ("environment", json!("Sandbox")),
    ] {
        assert_eq!(
            chain.verify(&chain.notification(NOW_MS, |inner| inner[name] = value.clone())),
            WRONG,
            "{name}"
        );
    }
    for (name, value) in [
        ("bundleId", json!("com.example.other")),
        ("appAppleId", json!(99)),
    ] {
        let mut claims = chain.notification(NOW_MS, |_| {});
        claims["data"][name] = value;
        assert_eq!(chain.verify(&claims), WRONG, "{name}");
    }
    assert_eq!(
        chain.verify(&json!({ "notificationUUID": "1" })),
        WRONG,
        "no bundle id at all"
    );
    assert_eq!(
        chain.verify(&json!({ "summary": { "bundleId": "com.example.app" } })),
        Ok(())
    );
    assert_eq!(
        chain.verify(&Chain::good().notification(NOW_MS, |_| {})),
        UNTRUSTED,
        "a transaction of another chain"
    );
    let mut claims = chain.notification(NOW_MS, |_| {});
    claims["data"]["signedRenewalInfo"] = json!({ "autoRenewStatus": 1 });
    assert_eq!(
        chain.verify(&claims),
        Err(SignatureProblem::Malformed),
        "an object that is not signed"
    );
}

proptest! {
    #[test]
    fn no_change_of_a_certificate_passes_or_panics(index in 0..2_usize, place in any::<prop::sample::Index>(), bits in 1..=u8::MAX) {
        let mut chain = Chain::good();
        *place.get_mut(&mut chain.certificates[index]) ^= bits;
        prop_assert!(chain.verdict().is_err());
    }
}
