//! Lists the keys of a source that can have no effect, given its other settings.
//!
//! The list does not say whether a key is set, or who set it. The caller has the file, and reports
//! only the keys that the user wrote there.

use sekali_model::answers::Answers;
use sekali_model::fingerprint::FingerprintRule;
use sekali_verify::{Handshake, IgnoredKey, Scheme};

use super::{Mode, Source, SourceDefinition};
use crate::sources::mapping::Mapping;

impl Source {
    /// Lists the keys that would have no effect if this source had them.
    #[doc(hidden)]
    pub fn ignored_keys(&self) -> &[IgnoredKey] {
        &self.ignored_keys
    }
}

impl<E> SourceDefinition<E> {
    /// Call this after the preset's defaults are merged in.
    pub(super) fn ignored_keys(
        &self,
        schemes: &[Scheme],
        mapping: &Mapping,
        answers: &Answers,
    ) -> Vec<IgnoredKey> {
        let mut ignored = self.ignored_in_verification(schemes);
        ignored.extend(self.ignored_in_mapping(mapping));

        let is_scheduled = self.import.as_ref().is_some_and(|import| {
            let mut unfinished = import.unfinished.iter();
            import.every.is_some() || unfinished.any(|unfinished| unfinished.every.is_some())
        });
        ignored.extend(IgnoredKey::select([
            (
                "answer.content_type",
                answers.body.is_none(),
                "without answer.body, the answer is Sekali's own JSON",
            ),
            (
                "answer.in_progress",
                self.mode != Mode::Sync,
                "it applies only with mode = \"sync\"",
            ),
            (
                "import.write",
                !is_scheduled,
                "it applies only to a schedule, and import.every is not set",
            ),
        ]));
        ignored
    }

    fn ignored_in_verification(&self, schemes: &[Scheme]) -> Vec<IgnoredKey> {
        const NO_TIME: &str = "the sender signs no time, so Sekali cannot tell a request's age";
        let handshakes = self.handshake.as_deref().unwrap_or_default();
        let signs_time = schemes.iter().any(Scheme::signs_time);
        let can_expire = schemes.iter().any(Scheme::can_expire);
        let has_only_chains = schemes
            .iter()
            .all(|scheme| scheme.signed_payload().is_some());

        let mut ignored = Vec::from_iter(IgnoredKey::select([
            ("tolerance", !signs_time, NO_TIME),
            ("tolerance_future", !signs_time, NO_TIME),
            ("strict_expiry", !can_expire, NO_TIME),
            (
                "secrets",
                has_only_chains,
                "each request is verified with the certificates that it carries",
            ),
            (
                "confirm_handshakes",
                !handshakes.iter().any(Handshake::has_confirmation),
                "no handshake of this source has a URL to confirm",
            ),
        ]));

        for (index, scheme) in schemes.iter().enumerate() {
            let table = format!("scheme[{index}]");
            ignored.extend(scheme.ignored_keys().iter().map(|key| key.within(&table)));
        }

        // A preset refuses the settings that it does not know, and may demand those that it does.
        if self.preset.is_none() {
            for name in self.settings.keys() {
                let is_read = schemes.iter().any(|scheme| scheme.reads_setting(name))
                    || handshakes
                        .iter()
                        .any(|handshake| handshake.reads_setting(name));
                if !is_read {
                    let reason = "no scheme or handshake of this source refers to it";
                    ignored.push(IgnoredKey::new(format!("settings.{name}"), reason));
                }
            }
        }
        ignored
    }

    fn ignored_in_mapping(&self, mapping: &Mapping) -> impl Iterator<Item = IgnoredKey> {
        const NO_GAPS: &str = "it applies only with order.contiguous = true";
        const NO_VERSION: &str = "the source's events have no version; see map.version";
        let mut rules = mapping.rules.all.iter();
        let has_version = !mapping.version.is_empty() || rules.any(|rule| rule.version.is_some());
        let (_, times) = mapping.position_places();

        IgnoredKey::select([
            (
                "volatile",
                self.fingerprint == FingerprintRule::Raw,
                "fingerprint = \"raw\" compares every byte of a body",
            ),
            ("batch_when", !mapping.has_batches(), "batch is not set"),
            ("order.gap_wait", !self.order.contiguous, NO_GAPS),
            ("order.first_version", !self.order.contiguous, NO_GAPS),
            ("equal_version", !has_version, NO_VERSION),
            ("map.version_is", !has_version, NO_VERSION),
            (
                "max_future",
                times.0.is_empty(),
                "the source's events have no time; see map.occurred_at",
            ),
        ])
    }
}
