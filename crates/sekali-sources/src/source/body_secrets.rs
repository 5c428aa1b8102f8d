//! Hides the secret that a sender puts into its bodies, also after its source was renamed or
//! removed.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use bytes::Bytes;
use sekali_model::private::{mask_secrets, without_secrets, without_secrets_if_present};
use sekali_verify::Preset;

use super::verification::body_secrets_of;
use super::{Source, Sources};

static OF_PRESETS: LazyLock<BTreeSet<String>> =
    LazyLock::new(|| Preset::all().flat_map(body_secrets_of).collect());

/// Returns a body without its sender's secret.
///
/// `source_fields` names the fields that hold the secret.
/// It is `None` if the source was removed from the configuration.
///
/// A removed source's secret may still be valid, but its field is unknown.
/// This then hides the secret fields of all presets, and those of the `configured` sources.
pub fn hide_body_secret<'b, 'n>(
    body: &'b [u8],
    source_fields: Option<&[String]>,
    configured: impl Iterator<Item = &'n String>,
) -> Cow<'b, [u8]> {
    if let Some(names) = source_fields {
        return without_secrets(body, names);
    }
    let names: Vec<String> = OF_PRESETS.iter().chain(configured).cloned().collect();
    without_secrets_if_present(body, &names)
}

impl Source {
    /// Returns a body as it is passed on, with its sender's secret masked.
    pub fn masked(&self, body: Bytes) -> Bytes {
        match mask_secrets(&body, &self.body_secrets) {
            Cow::Borrowed(_) => body,
            Cow::Owned(masked) => masked.into(),
        }
    }
}

impl Sources {
    /// Returns a body of a source without its sender's secret.
    pub fn hide_secret<'b>(&self, source: &str, body: &'b [u8]) -> Cow<'b, [u8]> {
        let source_fields = self.get(source).map(|source| &source.body_secrets[..]);
        hide_body_secret(
            body,
            source_fields,
            self.iter().flat_map(|source| &source.body_secrets),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_source_keeps_the_bytes_of_a_body_without_a_secret() {
        for body in [
            "{ \"page_token\": 1 }",
            "<feed>token</feed>",
            "Body=your+token&b=2",
        ] {
            assert_eq!(
                hide_body_secret(body.as_bytes(), None, [].iter()),
                body.as_bytes()
            );
        }
    }
}
