//! Warns if a source that the user described trusts a value that no signature covers.
//!
//! What a preset leaves unsigned is the provider's choice, and its page says so.

use sekali_model::warning::{Warning, WarningCode};
use sekali_sources::{Source, SourceDefinition};
use sekali_verify::{Scheme, ValueSource, signs_values};

pub(super) fn unsigned_values(written: &SourceDefinition, source: &Source) -> Vec<Warning> {
    let Some(verifier) = source.verifier() else {
        return Vec::new();
    };
    let schemes = verifier.schemes();
    let mut problems = Vec::new();

    if written.scheme.is_some() && schemes.iter().any(Scheme::trusts_unsigned_hash) {
        problems.push(
            "the signature does not cover the field of body_hash, so anyone who has seen one \
             request can send another body with its hash; add that field to `signed`, or name a \
             claim of the token"
                .to_owned(),
        );
    }

    let mapping = &source.mapping;
    let batch_when = written.batch_when.as_deref().unwrap_or_default();
    let accepts_unsplit = |scheme: &Scheme| scheme.accepts_unsplit(mapping.batch(), batch_when);
    if schemes.iter().any(accepts_unsplit) {
        problems.push(
            "`each` verifies only a request's elements, so a request that is not split becomes an \
             event that nobody has signed; set batch, and repeat any batch_when in the scheme's `when`"
                .to_owned(),
        );
    }

    // With `secrets_query`, the secret proves the tenant. With "equals", nothing is signed, and
    // anyone who has seen a request has the secret anyway.
    let is_own = written.scheme.is_some() || written.map.scope.is_some();
    let signatures = Vec::from_iter(schemes.into_iter().filter(Scheme::is_signature));
    // This errs towards a warning: a tenant in the signed query of a GET, or in the URL that an
    // audience placeholder falls back to, is not recognized as signed.
    if is_own
        && source.secrets_query().is_none()
        && !signs_values(&signatures, &mapping.decode, &mapping.scope)
    {
        let places = Vec::from_iter(mapping.scope.iter().map(ValueSource::to_string));
        problems.push(format!(
            "the signature does not cover the tenant ({}), so anyone who has seen one request can \
             send it for another tenant; read map.scope from a signed field, or use secrets_query",
            places.join(", ")
        ));
    }

    let warning = |problem| Warning::new(WarningCode::UnsignedValue, problem).of_source(&source.id);
    problems.into_iter().map(warning).collect()
}
