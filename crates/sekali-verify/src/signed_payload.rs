//! Reads the document of a sender whose body is one signed token.
//! Nothing here checks a signature: see `verifier::chain`.

use crate::json::{Json, Pointer};
use crate::jwt::Jwt;
use crate::scheme::{RequestField, Scheme, SigningMethod};
use crate::view::Opening;

/// Where a body has its token, and where that token's claims have further tokens.
#[derive(Clone, Debug)]
pub struct SignedPayload {
    pub(crate) token: Pointer,
    pub(crate) nested: Vec<Pointer>,
}

impl SignedPayload {
    /// Returns the token's claims as JSON, in which each nested token is replaced by its claims.
    ///
    /// `check` is called for each token before its claims are used, and its error is passed on.
    /// If a token cannot be read, the error comes from `malformed`.
    pub(crate) fn decode<E>(
        &self,
        body: &[u8],
        malformed: impl Fn() -> E,
        mut check: impl FnMut(&Jwt) -> Result<(), E>,
    ) -> Result<String, E> {
        let mut open = |json: &Json<'_>| {
            let token = json
                .as_str()
                .and_then(|text| Jwt::split(text.as_bytes()))
                .ok_or_else(&malformed)?;
            check(&token).map(|()| token)
        };

        let body = Json::parse(body).map_err(|_| malformed())?;
        let token_text = body
            .get(&self.token)
            .ok()
            .flatten()
            .ok_or_else(&malformed)?;
        let token = open(token_text)?;
        let mut claims = token.claims().ok_or_else(&malformed)?;

        // Claims borrow from their token, so all nested tokens are opened before any is replaced.
        let mut nested = Vec::new();
        for pointer in &self.nested {
            if let Some(json) = claims
                .get(pointer)
                .map_err(|_| malformed())?
                .filter(|json| **json != Json::Null)
            {
                nested.push((pointer, open(json)?));
            }
        }

        for (pointer, token) in &nested {
            let slot = pointer
                .tokens()
                .iter()
                .try_fold(&mut claims, |json, name| member(json, name));
            *slot.ok_or_else(&malformed)? = token.claims().ok_or_else(&malformed)?;
        }
        Ok(claims.to_string())
    }
}

impl Scheme {
    /// Returns where the body has its token, if that token's claims are the event's document.
    pub fn signed_payload(&self) -> Option<SignedPayload> {
        let (SigningMethod::Chain(rules), RequestField::Json(token)) =
            (&self.method, &self.signature.spot)
        else {
            return None;
        };
        Some(SignedPayload {
            token: token.clone(),
            nested: rules.nested.clone(),
        })
    }
}

impl Opening<'_> {
    /// Uses the claims of the body's token as the document.
    /// If the body has no token, as in a test scenario, it stays the document.
    #[must_use]
    pub fn with_claims(mut self, payload: &SignedPayload) -> Self {
        if let Ok(claims) = payload.decode(&self.document, || (), |_| Ok(())) {
            self.document = claims.into_bytes().into();
        }
        self
    }
}

fn member<'j, 'a>(json: &'j mut Json<'a>, name: &str) -> Option<&'j mut Json<'a>> {
    let Json::Object(members) = json else {
        return None;
    };
    members
        .iter_mut()
        .find(|(key, _)| key.as_str() == Some(name))
        .map(|(_, value)| value)
}
