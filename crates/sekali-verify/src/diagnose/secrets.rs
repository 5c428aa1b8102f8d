//! Detects secrets that have expired or that the sender decodes differently.

use super::{DiagnosisInput, Finding, finding};
use crate::scheme::{KeyForm, Scheme};
use crate::secret::Secret;

/// Ways to derive a key from a secret: finding code, key form, whether the prefix is stripped, and
/// message.
const FORMS: [(&str, KeyForm, bool, &str); 5] = [
    (
        "secret_as_text",
        KeyForm::Text,
        false,
        "the sender uses the whole secret as the key, including its prefix and without decoding it",
    ),
    (
        "secret_base64",
        KeyForm::Base64,
        false,
        "the secret is base64 and must be decoded",
    ),
    (
        "secret_base64_after_prefix",
        KeyForm::Base64,
        true,
        "the secret is base64 after its prefix and must be decoded",
    ),
    (
        "secret_text_after_prefix",
        KeyForm::Text,
        true,
        "the sender uses the secret without its prefix as the key",
    ),
    (
        "secret_hex",
        KeyForm::Hex,
        false,
        "the secret is hexadecimal and must be decoded",
    ),
];

impl DiagnosisInput<'_> {
    /// Checks whether the signature matches if no secret had expired.
    pub(super) fn expired_secrets(&self) -> Vec<Finding> {
        let all: Vec<Secret> = self
            .suspect
            .secrets
            .iter()
            .map(|secret| secret.clone().until(None))
            .collect();
        if self.verifies(self.suspect.schemes, &all, &self.request) {
            vec![finding(
                "older_secret",
                "the provider still signs with an expired secret: extend its `until`",
            )]
        } else {
            Vec::new()
        }
    }

    /// Checks whether the sender derives its key from the secret in another way.
    /// Reports only the first way that works.
    pub(super) fn secret_forms(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (code, form, strips_prefix, sentence) in FORMS {
            for secret in self.suspect.secrets {
                let text = String::from_utf8_lossy(secret.reveal());
                let prefix = text.rfind('_').map(|end| text[..=end].to_owned());
                let schemes: Vec<Scheme> = self
                    .suspect
                    .schemes
                    .iter()
                    .filter(|scheme| {
                        scheme.algorithm.is_symmetric() && scheme.algorithm.signs_text()
                    })
                    .map(|scheme| Scheme {
                        key: form,
                        key_prefix: prefix.clone().filter(|_| strips_prefix),
                        key_prefix_needed: strips_prefix,
                        ..scheme.clone()
                    })
                    .collect();
                if self.verifies(&schemes, std::slice::from_ref(secret), &self.request) {
                    found.push(finding(code, sentence));
                }
            }
        }

        found.extend(self.secret_trailing_whitespace());
        found.truncate(1);
        found
    }

    fn secret_trailing_whitespace(&self) -> Option<Finding> {
        let with_ending = |end: &str| -> Vec<Secret> {
            self.suspect
                .secrets
                .iter()
                .map(|secret| Secret::of_any_length(&[secret.reveal(), end.as_bytes()].concat()))
                .collect()
        };
        let verifies =
            |end: &&str| self.verifies(self.suspect.schemes, &with_ending(end), &self.request);
        if !["\n", "\r\n", " "].iter().any(verifies) {
            return None;
        }

        Some(finding(
            "secret_blank",
            "the provider's copy of the secret ends with a space or newline: \
             enter it again at the provider",
        ))
    }
}
