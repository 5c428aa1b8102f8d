//! Schemes and conditions as they are written, before their parts were held against each other.

use http::HeaderName;
use serde::Deserialize;
use thiserror::Error;

use super::consistency::{check_key, check_label, check_outside, check_signed, check_time};
use super::{
    Algorithm, Condition, Encoding, Entries, JwtRules, KeyForm, MessageRules, OutsideKeys, Part,
    Predicate, RequestField, Scheme, Signature, Time, TimeUnit,
};
use crate::batch::Pattern;
use crate::json::Pointer;

/// The reason why a declaration cannot be used.
#[derive(Debug, Error)]
pub(crate) enum Unfit {
    #[error(
        "`signed` must name the body, the timestamp or another part of the request: literals alone prove nothing"
    )]
    NothingSigned,
    #[error("`signed` has no meaning with the algorithms \"equals\" and \"jwt\"")]
    SignedUnused,
    #[error("`time` is set, but `signed` lacks \"timestamp\": an unsigned time proves nothing")]
    TimeNotSigned,
    #[error("`signed` contains \"timestamp\", but `time` does not say where it stands")]
    TimeNotPlaced,
    #[error("the signature and the time cannot be the same entry")]
    SameEntry,
    #[error("`label` must be visible ASCII without its own separators")]
    Label,
    #[error("one place is needed, and only one: {0}")]
    Spots(&'static str),
    #[error(
        "a condition has at most one of is, one_of, absent, setting, in_setting, hex and not_hex"
    )]
    Tests,
    #[error("the plain hashes need the secret as the part \"key\", and only they")]
    KeyPart,
    #[error("`key` does not fit the algorithm")]
    Key,
    #[error("`signature` is missing: it says where the signature stands")]
    SignatureMissing,
    #[error(
        "`message` goes with hmac_sha256, ed25519, ecdsa_p256_sha256 or rsa_sha256, and without `signed`, `signature` and `time`"
    )]
    Message,
    #[error(
        "a component is the name of a header in lower case, or one of @method, @target-uri, @authority, @scheme, @request-target, @path and @query"
    )]
    Component,
    #[error("{0}")]
    Outside(&'static str),
}

/// The places that can be written; each table has exactly one of them.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    pub(crate) header: Option<String>,
    pub(crate) numbered: Option<String>,
    pub(crate) query: Option<String>,
    pub(crate) json: Option<Pointer>,
    pub(crate) form: Option<String>,
    pub(crate) claim: Option<String>,
    pub(crate) tail: Option<usize>,
    pub(crate) method: bool,
    pub(crate) content_type: bool,
}

impl Fields {
    /// Finds the one place that is written.
    pub(crate) fn spot(self) -> Result<RequestField, Unfit> {
        const NAMES: &str =
            "header, numbered, query, json, form, claim, tail, method or content_type";
        let header = match self.header {
            Some(name) => Some(RequestField::Header(header(&name)?)),
            None => None,
        };
        let all = [
            header,
            self.numbered.map(RequestField::Numbered),
            self.query.map(RequestField::Query),
            self.json.map(RequestField::Json),
            self.form.map(RequestField::Form),
            self.claim.map(RequestField::Claim),
            self.tail.map(RequestField::Tail),
            self.method.then_some(RequestField::Method),
            self.content_type.then_some(RequestField::ContentType),
        ];
        let mut written = all.into_iter().flatten();
        match (written.next(), written.next()) {
            (Some(spot), None) => Ok(spot),
            _ => Err(Unfit::Spots(NAMES)),
        }
    }
}

fn header(name: &str) -> Result<HeaderName, Unfit> {
    name.parse()
        .map_err(|_| Unfit::Outside("a name is no header name"))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SchemeDeclaration {
    #[serde(default)]
    when: Vec<Condition>,
    #[serde(default)]
    signed: Vec<Part>,
    algorithm: Algorithm,
    #[serde(default)]
    key: KeyForm,
    key_prefix: Option<String>,
    #[serde(default)]
    key_prefix_needed: bool,
    signature: Option<SignatureDeclaration>,
    time: Option<TimeDeclaration>,
    #[serde(default)]
    url_ports: bool,
    body_hash: Option<FieldDeclaration>,
    each: Option<Pattern>,
    jwt: Option<JwtRules>,
    keys: Option<OutsideKeys>,
    message: Option<MessageRules>,
}

impl SchemeDeclaration {
    /// Completes a scheme after RFC 9421, in which the sender says what is signed and where everything stands.
    fn message(self, rules: MessageRules) -> Result<Scheme, Unfit> {
        rules.check()?;
        let algorithm = match self.algorithm {
            Algorithm::EcdsaP256Sha256 => Algorithm::EcdsaP256Sha256Fixed,
            known @ (Algorithm::HmacSha256 | Algorithm::Ed25519 | Algorithm::RsaSha256) => known,
            _ => return Err(Unfit::Message),
        };
        check_key(algorithm, self.key)?;
        let others = [
            self.signature.is_some(),
            self.time.is_some(),
            !self.signed.is_empty(),
            self.body_hash.is_some(),
            self.each.is_some(),
            self.jwt.is_some(),
            self.keys.is_some(),
        ];
        if others.contains(&true) {
            return Err(Unfit::Message);
        }
        Ok(Scheme {
            when: self.when,
            signed: Vec::new().into(),
            algorithm,
            key: self.key,
            key_prefix: self.key_prefix,
            key_prefix_needed: self.key_prefix_needed,
            signature: Signature {
                spot: RequestField::Header(HeaderName::from_static("signature")),
                entries: Entries::default(),
                encoding: Encoding::Base64,
            },
            time: None,
            url_ports: self.url_ports,
            body_hash: None,
            each: None,
            jwt: None,
            keys: None,
            message: Some(rules),
        })
    }
}

/// A place alone.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FieldDeclaration {
    header: Option<String>,
    query: Option<String>,
    json: Option<Pointer>,
    form: Option<String>,
    claim: Option<String>,
}

impl FieldDeclaration {
    pub(crate) fn spot(self) -> Result<RequestField, Unfit> {
        let fields = Fields {
            header: self.header,
            query: self.query,
            json: self.json,
            form: self.form,
            claim: self.claim,
            ..Fields::default()
        };
        fields.spot()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignatureDeclaration {
    header: Option<String>,
    numbered: Option<String>,
    query: Option<String>,
    json: Option<Pointer>,
    form: Option<String>,
    tail: Option<usize>,
    #[serde(default)]
    separator: String,
    #[serde(default)]
    label: String,
    #[serde(default)]
    label_optional: bool,
    encoding: Encoding,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TimeDeclaration {
    header: Option<String>,
    json: Option<Pointer>,
    claim: Option<String>,
    #[serde(default)]
    separator: String,
    #[serde(default)]
    label: String,
    unit: TimeUnit,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConditionDeclaration {
    header: Option<String>,
    query: Option<String>,
    json: Option<Pointer>,
    form: Option<String>,
    #[serde(default)]
    method: bool,
    #[serde(default)]
    content_type: bool,
    is: Option<String>,
    one_of: Option<Vec<String>>,
    #[serde(default)]
    absent: bool,
    setting: Option<String>,
    in_setting: Option<String>,
    hex: Option<(usize, usize)>,
    not_hex: Option<(usize, usize)>,
}

impl TryFrom<ConditionDeclaration> for Condition {
    type Error = Unfit;

    fn try_from(declared: ConditionDeclaration) -> Result<Self, Unfit> {
        let tests = [
            declared.is.map(|text| Predicate::OneOf(vec![text])),
            declared.one_of.map(Predicate::OneOf),
            declared.absent.then_some(Predicate::Absent),
            declared.setting.map(Predicate::Setting),
            declared.in_setting.map(Predicate::InSetting),
            declared.hex.map(|(min, max)| Predicate::Hex(min, max)),
            declared
                .not_hex
                .map(|(min, max)| Predicate::NotHex(min, max)),
        ];
        let mut written = tests.into_iter().flatten();
        let test = match (written.next(), written.next()) {
            (_, Some(_)) => return Err(Unfit::Tests),
            (test, None) => test.unwrap_or(Predicate::Present),
        };
        let fields = Fields {
            header: declared.header,
            query: declared.query,
            json: declared.json,
            form: declared.form,
            method: declared.method,
            content_type: declared.content_type,
            ..Fields::default()
        };
        Ok(Self {
            spot: fields.spot()?,
            test,
        })
    }
}

impl TryFrom<SignatureDeclaration> for Signature {
    type Error = Unfit;

    fn try_from(declared: SignatureDeclaration) -> Result<Self, Unfit> {
        let fields = Fields {
            header: declared.header,
            numbered: declared.numbered,
            query: declared.query,
            json: declared.json,
            form: declared.form,
            tail: declared.tail,
            ..Fields::default()
        };
        let entries = Entries {
            separator: declared.separator,
            label: declared.label,
            label_optional: declared.label_optional,
        };
        check_label(&entries)?;
        Ok(Self {
            spot: fields.spot()?,
            entries,
            encoding: declared.encoding,
        })
    }
}

impl TryFrom<TimeDeclaration> for Time {
    type Error = Unfit;

    fn try_from(declared: TimeDeclaration) -> Result<Self, Unfit> {
        let fields = Fields {
            header: declared.header,
            json: declared.json,
            claim: declared.claim,
            ..Fields::default()
        };
        let entries = Entries {
            separator: declared.separator,
            label: declared.label,
            label_optional: false,
        };
        check_label(&entries)?;
        Ok(Self {
            spot: fields.spot()?,
            entries,
            unit: declared.unit,
        })
    }
}

impl TryFrom<SchemeDeclaration> for Scheme {
    type Error = Unfit;

    fn try_from(mut declared: SchemeDeclaration) -> Result<Self, Unfit> {
        if let Some(rules) = declared.message.take() {
            return declared.message(rules);
        }
        let signature = declared.signature.ok_or(Unfit::SignatureMissing)?;
        let signature = Signature::try_from(signature)?;
        let time = declared.time.map(Time::try_from).transpose()?;
        check_signed(&declared.signed, declared.algorithm)?;
        check_key(declared.algorithm, declared.key)?;
        check_outside(
            declared.algorithm,
            declared.key,
            declared.jwt.as_ref(),
            declared.keys.as_ref(),
        )?;
        match &time {
            Some(time) => check_time(time, &declared.signed, &signature)?,
            None if declared.signed.contains(&Part::Timestamp) => return Err(Unfit::TimeNotPlaced),
            None => {}
        }
        Ok(Self {
            when: declared.when,
            signed: declared.signed.into(),
            algorithm: declared.algorithm,
            key: declared.key,
            key_prefix: declared.key_prefix,
            key_prefix_needed: declared.key_prefix_needed,
            signature,
            time,
            url_ports: declared.url_ports,
            body_hash: declared.body_hash.map(FieldDeclaration::spot).transpose()?,
            each: declared.each,
            jwt: declared.jwt,
            keys: declared.keys,
            message: None,
        })
    }
}
