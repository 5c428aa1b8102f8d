//! Decides whether to trust certificates and key sets that are fetched from a URL.
//!
//! This crate fetches nothing. It describes the document ([`KeyDocument`]), and the caller supplies
//! it ([`KeyDocuments`]). The URL must use HTTPS and an allowed host. A certificate must have an
//! expected name, be within its validity period, and chain to a trusted root unless
//! [`OutsideKeys::alone`] applies.

use std::time::Duration;

use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::context::VerificationContext;
use crate::documents::{KeyDocument, KeyDocuments};
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::request::split_authority;
use crate::scheme::{KeyUrl, OutsideKeys};

/// Describes the document that holds a request's key. `kid` is the key id of a token, or empty.
pub(crate) fn document(
    rules: &OutsideKeys,
    context: &VerificationContext<'_, '_>,
    kid: &str,
) -> Result<KeyDocument, SignatureProblem> {
    let untrusted = SignatureProblem::UntrustedKey;
    let url = match &rules.url {
        KeyUrl::Fixed(text) => context.settings.expand(text).ok_or(untrusted)?,
        KeyUrl::At(field) => {
            let value = context.value(field)?.ok_or(SignatureProblem::Missing)?;
            String::from_utf8(value.into_owned()).map_err(|_| untrusted)?
        }
    };

    // The URL and the key id may come from a request that is not verified yet.
    let has_suffix = rules
        .path_suffix
        .as_deref()
        .is_none_or(|suffix| url.ends_with(suffix));
    // A URL from the request must have no query or fragment.
    // Otherwise a sender could give one document any number of URLs.
    let is_plain = matches!(rules.url, KeyUrl::Fixed(_)) || !url.contains(['?', '#']);
    if !is_plain || !has_suffix || !is_allowed(&url, &rules.hosts) || !is_valid_key_id(kid) {
        return Err(untrusted);
    }

    let mut settings = context.settings.clone();
    settings.insert("kid", kid);
    let member = |(name, text): (&String, &String)| Some((name.clone(), settings.expand(text)?));
    let post = if rules.post.is_empty() {
        None
    } else {
        let members: Option<Vec<_>> = rules.post.iter().map(member).collect();
        Some(json_object(&members.ok_or(untrusted)?))
    };

    Ok(KeyDocument {
        url,
        hosts: rules.hosts.clone(),
        post,
        is_refresh: false,
    })
}

/// Returns whether a key id is safe to pass to the key server.
fn is_valid_key_id(kid: &str) -> bool {
    kid.len() <= 256 && kid.bytes().all(|byte| byte.is_ascii_graphic())
}

fn json_object(members: &[(String, String)]) -> String {
    use crate::json::{Json, Text};
    let text = |text: &str| Text::Unescaped(text.to_owned());
    Json::Object(
        members
            .iter()
            .map(|(name, value)| (text(name), Json::String(text(value))))
            .collect(),
    )
    .to_string()
}

/// Returns whether a URL uses HTTPS, has no user info, and has an allowed host.
/// A port must be listed with its host.
pub fn is_allowed(url: &str, hosts: &[String]) -> bool {
    let (front, _) = split_authority(url);
    let Some(host) = front.strip_prefix("https://") else {
        return false;
    };
    let is_name = !host.is_empty()
        && host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b':'));
    is_name && hosts.iter().any(|pattern| matches_host(pattern, host))
}

fn matches_host(pattern: &str, host: &str) -> bool {
    let mut labels = host.split('.');
    let mut wanted = pattern.split('.');
    loop {
        match (wanted.next(), labels.next()) {
            (None, None) => return true,
            (Some(wanted), Some(label)) if !label.is_empty() => {
                if !matches_label(wanted.as_bytes(), label.as_bytes()) {
                    return false;
                }
            }
            _ => return false,
        }
    }
}

/// Matches one label of a host name.
/// `*` matches any characters within the label, and `?` matches one letter.
pub fn matches_label(pattern: &[u8], label: &[u8]) -> bool {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    match (pattern.split_first(), label.split_first()) {
        (None, None) => true,
        (Some((b'*', rest)), _) => (0..=label.len())
            .take_while(|end| label[..*end].iter().all(is_part))
            .any(|end| matches_label(rest, &label[end..])),
        (Some((b'?', rest)), Some((first, left))) => {
            first.is_ascii_alphabetic() && matches_label(rest, left)
        }
        (Some((wanted, rest)), Some((first, left))) => {
            wanted.eq_ignore_ascii_case(first) && matches_label(rest, left)
        }
        _ => false,
    }
}

/// Returns a certificate's public key if the certificate is trusted for one of the expected names.
pub(crate) fn certified_key(
    pem: &[u8],
    rules: &OutsideKeys,
    documents: &dyn KeyDocuments,
    now_ms: i64,
) -> Result<Vec<u8>, Rejection> {
    let untrusted = || Rejection::from(SignatureProblem::UntrustedKey);
    let chain = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| untrusted())?;
    let (leaf, rest) = chain.split_first().ok_or_else(untrusted)?;
    let leaf = EndEntityCert::try_from(leaf).map_err(|_| untrusted())?;

    if documents.checks_certificates() {
        let is_named = leaf
            .valid_dns_names()
            .any(|name| rules.names.iter().any(|wanted| matches_name(wanted, name)));
        let is_trusted = match verify_chain(&leaf, rest, documents, now_ms) {
            Ok(()) => true,
            // The key usage and validity checks succeeded. Only the issuer is missing.
            Err(webpki::Error::UnknownIssuer) => rules.alone && rest.is_empty(),
            Err(_) => false,
        };
        if !is_named || !is_trusted {
            return Err(untrusted());
        }
    }

    Ok(leaf.subject_public_key_info().to_vec())
}

fn verify_chain(
    leaf: &EndEntityCert<'_>,
    chain: &[CertificateDer<'_>],
    documents: &dyn KeyDocuments,
    now_ms: i64,
) -> Result<(), webpki::Error> {
    let extra: Vec<CertificateDer<'_>> = CertificateDer::pem_slice_iter(documents.extra_roots())
        .flatten()
        .collect();
    let mut roots: Vec<TrustAnchor<'_>> = webpki_roots::TLS_SERVER_ROOTS.to_vec();
    roots.extend(
        extra
            .iter()
            .filter_map(|root| anchor_from_trusted_cert(root).ok()),
    );
    let now = Duration::from_millis(u64::try_from(now_ms).unwrap_or_default());
    leaf.verify_for_usage(
        webpki::ALL_VERIFICATION_ALGS,
        &roots,
        chain,
        UnixTime::since_unix_epoch(now),
        KeyUsage::server_auth(),
        None,
        None,
    )
    .map(drop)
}

/// Compares a certificate's name with `host.example` or `*.example`.
fn matches_name(wanted: &str, name: &str) -> bool {
    match wanted.strip_prefix("*.") {
        Some(domain) => name.len().checked_sub(domain.len()).is_some_and(|at| {
            at > 1 && name[..at].ends_with('.') && name[at..].eq_ignore_ascii_case(domain)
        }),
        None => matches_host(wanted, name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::NoDocuments;

    #[test]
    fn only_listed_hosts_are_allowed() {
        let hosts = [
            "sns.??-*-*.amazonaws.com",
            "keys.example",
            "localhost:8443",
            "any.*",
        ];
        let hosts = hosts.map(str::to_owned);
        for url in [
            "https://sns.eu-west-1.amazonaws.com/a.pem",
            "https://SNS.eu-west-1.amazonaws.com",
            "https://keys.example?x",
            "https://localhost:8443/keys",
            "https://any.example/",
            "https://sns.us-gov-west-1.amazonaws.com/a.pem",
        ] {
            assert!(is_allowed(url, &hosts), "{url}");
        }
        for url in [
            "http://keys.example/",
            "https://keys.example.evil.test/",
            "https://keys.example@evil.test/",
            "https://evil.test\\@keys.example/",
            "https://keys.example:444/",
            "https://localhost/keys",
            "https://any.example:444/",
            "https://sns.a.b.amazonaws.com/",
            "https://sns..amazonaws.com/",
            // S3 buckets named `sns`.
            "https://sns.s3.amazonaws.com/a.pem",
            "https://sns.s3-us-west-2.amazonaws.com/a.pem",
            "https://keys.example./",
            "keys.example",
            "https://",
        ] {
            assert!(!is_allowed(url, &hosts), "{url}");
        }
    }

    #[test]
    fn a_certificate_without_its_issuer_is_trusted_only_if_allowed() {
        const LEAF: &[u8] = include_bytes!("../testdata/leaf.pem");
        const YEAR_MS: i64 = 365 * 86_400_000;
        const IN_2027: i64 = 57 * YEAR_MS + YEAR_MS / 2;
        let rules = |alone, name: &str| OutsideKeys {
            url: KeyUrl::Fixed(String::new()),
            hosts: Vec::new(),
            path_suffix: None,
            names: vec![name.to_owned()],
            alone,
            post: std::collections::BTreeMap::new(),
        };
        let key = |rules, now_ms| certified_key(LEAF, &rules, &NoDocuments, now_ms);
        assert!(key(rules(true, "localhost"), IN_2027).is_ok());
        let is_untrusted = |rules, now_ms| {
            let untrusted = SignatureProblem::UntrustedKey;
            matches!(key(rules, now_ms), Err(Rejection::Signature(problem)) if problem == untrusted)
        };
        assert!(is_untrusted(rules(false, "localhost"), IN_2027));
        assert!(is_untrusted(rules(true, "other.example"), IN_2027));
        for now_ms in [0, IN_2027 + 200 * YEAR_MS] {
            assert!(is_untrusted(rules(true, "localhost"), now_ms));
        }
    }

    #[test]
    fn label_patterns_support_wildcards() {
        let matches =
            |pattern: &str, label: &str| matches_label(pattern.as_bytes(), label.as_bytes());
        assert!(matches("*", "a") && matches("a*c", "abbc") && matches("??-*", "eu-1"));
        assert!(matches("A", "a") && matches("a*", "a") && matches("localhost:1", "localhost:1"));
        for (pattern, label) in [
            ("?", "1"),
            ("?", ""),
            ("a*c", "ab"),
            ("*", "a:1"),
            ("a", "ab"),
        ] {
            assert!(!matches(pattern, label), "{pattern} {label}");
        }
    }

    #[test]
    fn wildcard_names_match_only_subdomains() {
        assert!(matches_name(
            "*.paypal.com",
            "messageverificationcerts.paypal.com"
        ));
        assert!(matches_name("sns.amazonaws.com", "sns.amazonaws.com"));
        for name in [
            "paypal.com",
            "evilpaypal.com",
            ".paypal.com",
            "paypal.com.evil.test",
        ] {
            assert!(!matches_name("*.paypal.com", name), "{name}");
        }
    }
}
