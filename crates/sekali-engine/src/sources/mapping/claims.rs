//! Finds events whose unsigned fields contradict their signed ones.
//!
//! Admission makes such an event a dead letter. Workers and the relay ask again, because an old node may have stored,
//! redriven or applied it.

use bytes::Bytes;
use http::HeaderMap;
use sekali_model::pattern::matches_pattern;
use sekali_verify::{Claim, FieldValues, ValueSource};

use super::{FieldReader, Mapping};

impl Mapping {
    /// Returns whether an event can contradict its signature.
    pub(crate) fn has_claims(&self) -> bool {
        !self.rules.claims.is_empty()
    }

    /// Names the fields of an event that contradict each other, if any do. It quotes none of the event's values.
    pub(crate) fn contradiction(&self, lookup: &FieldReader<'_>) -> Option<String> {
        let mut claims = self.rules.claims.iter();
        claims.find_map(|claim| contradiction(claim, lookup))
    }

    /// Does the same for a stored event. It parses the body only if the source has claims.
    pub(crate) fn stored_contradiction(&self, headers: &HeaderMap, body: &Bytes) -> Option<String> {
        if !self.has_claims() {
            return None;
        }
        self.look(headers, body, |lookup| self.contradiction(&lookup))
    }
}

/// A field that cannot be read, such as a repeated key, counts against the event. An application may read it differently.
fn contradiction(claim: &Claim, lookup: &FieldReader<'_>) -> Option<String> {
    let makes_claim = |field: &&ValueSource| match lookup.scalar_at(field) {
        Ok(Some(value)) => lists(&claim.when, &value.as_text().trim().to_lowercase()),
        Ok(None) => false,
        Err(_) => true,
    };
    let withdraws = |unless: &FieldValues| {
        let mut values = unless
            .at
            .0
            .iter()
            .filter_map(|field| lookup.scalar_at(field).ok()?);
        values.any(|value| lists(unless, value.as_text()))
    };
    let contradicts = |field: &&ValueSource| match lookup.scalar_at(field) {
        Ok(Some(value)) => !lists(&claim.needs, value.as_text()),
        Ok(None) => false,
        Err(_) => true,
    };
    let unsigned = claim.when.at.0.iter().find(makes_claim)?;
    if claim.unless.as_ref().is_some_and(withdraws) {
        return None;
    }
    let signed = claim.needs.at.0.iter().find(contradicts)?;
    Some(format!(
        "the unsigned {unsigned} contradicts the signed {signed}, which would have to be {}; \
         the event may be forged, so ask the provider for the true state",
        claim.needs.is.join(" or ")
    ))
}

fn lists(values: &FieldValues, text: &str) -> bool {
    values
        .is
        .iter()
        .any(|pattern| matches_pattern(pattern, text))
}
