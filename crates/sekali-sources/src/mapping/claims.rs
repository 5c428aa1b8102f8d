//! Finds events whose unsigned fields contradict their signed ones.
//!
//! Admission makes such an event a dead letter. Workers and the relay check again, because it may
//! have been stored before its preset had the check.

use bytes::Bytes;
use http::HeaderMap;
use sekali_model::pattern::matches_pattern;
use sekali_verify::{Claim, FieldValues, ValueSource};

use super::{FieldReader, Mapping};

impl Mapping {
    /// Returns whether an event can contradict its signature.
    pub fn has_claims(&self) -> bool {
        !self.rules.claims.is_empty()
    }

    /// Names the fields of an event that contradict each other, if any do.
    /// It quotes none of the event's values.
    pub fn contradiction(&self, lookup: &FieldReader<'_>) -> Option<String> {
        let mut claims = self.rules.claims.iter();
        claims.find_map(|claim| contradiction(claim, lookup))
    }

    /// Like [`Self::contradiction`], for a stored event.
    /// It parses the body only if the source has claims.
    pub fn stored_contradiction(&self, headers: &HeaderMap, body: &Bytes) -> Option<String> {
        if !self.has_claims() {
            return None;
        }
        self.look(headers, body, |lookup| self.contradiction(&lookup))
    }
}

/// Checks one claim: if an unsigned field has one of the values of `when`, the signed field must
/// have one of the values of `needs`.
///
/// A field that cannot be read, such as a repeated key, counts against the event, because an
/// application may read it differently.
fn contradiction(claim: &Claim, lookup: &FieldReader<'_>) -> Option<String> {
    let makes_claim = |field: &&ValueSource| match lookup.scalar_at(field) {
        Ok(Some(value)) => is_listed(&claim.when, &value.as_text().trim().to_lowercase()),
        Ok(None) => false,
        Err(_) => true,
    };
    let withdraws = |unless: &FieldValues| {
        let mut values = unless
            .at
            .0
            .iter()
            .filter_map(|field| lookup.scalar_at(field).ok()?);
        values.any(|value| is_listed(unless, value.as_text()))
    };
    let contradicts = |field: &&ValueSource| match lookup.scalar_at(field) {
        Ok(Some(value)) => !is_listed(&claim.needs, value.as_text()),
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

fn is_listed(values: &FieldValues, text: &str) -> bool {
    values
        .is
        .iter()
        .any(|pattern| matches_pattern(pattern, text))
}
