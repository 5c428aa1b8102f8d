//! Detects signatures and timestamps whose format differs from the scheme's.

use http::{HeaderMap, HeaderValue};

use super::{DiagnosisInput, Finding, finding};
use crate::request::Request;
use crate::scheme::{Algorithm, Encoding, RequestField, Scheme, TimeUnit};

impl DiagnosisInput<'_> {
    /// Checks whether the signature has another encoding or algorithm than the scheme says, or
    /// lacks its label.
    pub(super) fn signature_forms(&self) -> Vec<Finding> {
        let changed_schemes = |change: &dyn Fn(&Scheme) -> Scheme| -> Vec<Scheme> {
            self.suspect.schemes.iter().map(change).collect()
        };
        let verifies =
            |schemes: &[Scheme]| self.verifies(schemes, self.suspect.secrets, &self.request);

        for (encoding, name) in [
            (Encoding::Hex, "hexadecimal"),
            (Encoding::Base64, "base64"),
            (Encoding::Base64url, "base64url"),
        ] {
            let schemes = changed_schemes(&|scheme: &Scheme| {
                let mut scheme = scheme.clone();
                scheme.signature.encoding = encoding;
                scheme
            });
            if verifies(&schemes) {
                return vec![finding(
                    "signature_encoding",
                    format!("the signature is encoded as {name}"),
                )];
            }
        }

        for (algorithm, name) in [
            (Algorithm::HmacSha1, "HMAC-SHA1"),
            (Algorithm::HmacSha256, "HMAC-SHA256"),
            (Algorithm::HmacSha384, "HMAC-SHA384"),
            (Algorithm::HmacSha512, "HMAC-SHA512"),
        ] {
            let schemes = changed_schemes(&|scheme: &Scheme| Scheme {
                algorithm,
                ..scheme.clone()
            });
            let is_hmac = self
                .suspect
                .schemes
                .iter()
                .all(|scheme| scheme.algorithm.is_symmetric());
            if is_hmac && verifies(&schemes) {
                return vec![finding(
                    "algorithm",
                    format!("the request was signed with {name}"),
                )];
            }
        }

        let schemes = changed_schemes(&|scheme: &Scheme| {
            let mut scheme = scheme.clone();
            scheme.signature.entries.label_optional = true;
            scheme
        });
        if verifies(&schemes) {
            vec![finding(
                "label_missing",
                "the signature lacks its prefix, such as sha256=",
            )]
        } else {
            Vec::new()
        }
    }

    /// Checks whether the sender signed the timestamp in another unit than the header has.
    pub(super) fn timestamps(&self) -> Vec<Finding> {
        let changed = |digits: &dyn Fn(&str) -> Option<String>| -> Option<HeaderMap> {
            let mut headers = self.request.headers.clone();
            for scheme in self.suspect.schemes {
                let Some(RequestField::Header(name)) = scheme.time().map(|time| &time.spot) else {
                    continue;
                };
                let text = headers.get(name)?.to_str().ok()?;
                let value = HeaderValue::from_bytes(digits(text)?.as_bytes()).ok()?;
                headers.insert(name, value);
            }
            Some(headers)
        };

        let to_seconds = |text: &str| {
            text.strip_suffix("000")
                .map(str::to_owned)
                .or_else(|| text.get(..10).map(str::to_owned))
        };
        let to_millis = |text: &str| Some(format!("{text}000"));

        let verifies = |headers: Option<HeaderMap>| {
            headers.is_some_and(|headers| {
                let request = Request {
                    headers: &headers,
                    ..self.request
                };
                self.verifies(self.suspect.schemes, self.suspect.secrets, &request)
            })
        };

        let is_numeric = self
            .suspect
            .schemes
            .iter()
            .filter_map(Scheme::time)
            .all(|time| time.unit != TimeUnit::Rfc3339);
        if is_numeric && (verifies(changed(&to_seconds)) || verifies(changed(&to_millis))) {
            return vec![finding(
                "timestamp_unit",
                "the signed timestamp and the timestamp header use different units (seconds and milliseconds)",
            )];
        }
        Vec::new()
    }
}
