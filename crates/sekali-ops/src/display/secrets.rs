//! Hides the secret that a sender puts into its bodies, also after its source was renamed or removed.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;

use sekali_engine::sources::source::{SourceDefinition, body_secrets_of};
use sekali_model::private::without_secrets;
use sekali_verify::Preset;

static OF_PRESETS: LazyLock<BTreeSet<String>> =
    LazyLock::new(|| Preset::all().flat_map(body_secrets_of).collect());

/// The names of the fields that hold a secret, by source.
#[derive(Debug)]
pub struct BodySecrets(HashMap<String, Vec<String>>);

impl BodySecrets {
    /// Collects the fields of the configured sources.
    pub fn new(sources: &[SourceDefinition]) -> Self {
        let fields = |source: &SourceDefinition| (source.id.clone(), source.body_secrets());
        Self(sources.iter().map(fields).collect())
    }

    /// Returns a body of a source without its secret.
    ///
    /// The scheme of a removed source is unknown, and its secret may still be valid. So its bodies lose every field in which
    /// a preset or a configured source has a secret.
    pub fn hide<'b>(&self, source: &str, body: &'b [u8]) -> Cow<'b, [u8]> {
        if let Some(names) = self.0.get(source) {
            return without_secrets(body, names);
        }
        let text = String::from_utf8_lossy(body);
        let known = OF_PRESETS.iter().chain(self.0.values().flatten());
        let present: Vec<String> = known.filter(|name| text.contains(*name)).cloned().collect();
        without_secrets(body, &present)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_source_keeps_the_bytes_of_a_body_without_a_secret() {
        for body in ["{ \"id\": 1 }", "<feed/>", "a=1&b=2"] {
            assert_eq!(
                BodySecrets::new(&[]).hide("gone", body.as_bytes()),
                body.as_bytes()
            );
        }
    }
}
