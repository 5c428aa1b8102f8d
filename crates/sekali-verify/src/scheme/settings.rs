//! Lists the settings that a scheme reads, so that a source can report those that nothing reads.

use super::{Condition, KeyUrl, Part, Predicate, RequestField, Scheme, SigningMethod};
use crate::settings::Settings;

impl Scheme {
    /// Returns whether the scheme reads the setting of this name.
    pub fn reads_setting(&self, name: &str) -> bool {
        let is_in = |template: &str| Settings::names(template).any(|found| found == name);
        let is_in_rules = match &self.method {
            SigningMethod::Text(text) | SigningMethod::Each(text, _) => {
                text.signed.iter().any(|part| part.reads_setting(name))
            }
            SigningMethod::Token(token) => {
                let mut templates = token.jwt.claims.values().chain(&token.jwt.audience);
                templates.any(|template| is_in(template))
            }
            SigningMethod::Message(rules) => rules.key_id.as_deref().is_some_and(is_in),
            SigningMethod::Chain(rules) => {
                let mut named = rules.claims.iter().flat_map(|rule| &rule.setting);
                is_in(&rules.roots) || named.any(|setting| setting == name)
            }
        };
        let is_in_keys = self.outside_keys().is_some_and(|keys| {
            let is_in_url = match &keys.url {
                KeyUrl::Fixed(url) => is_in(url),
                KeyUrl::At(field) => field.reads_setting(name),
            };
            is_in_url || keys.post.values().any(|template| is_in(template))
        });
        let mut fields = std::iter::once(&self.signature.spot).chain(self.body_hash());

        is_in_rules
            || is_in_keys
            || is_in(&self.signature.entries.label)
            || fields.any(|field| field.reads_setting(name))
            || self.when.iter().any(|when| when.reads_setting(name))
    }
}

impl Condition {
    pub(crate) fn reads_setting(&self, name: &str) -> bool {
        match &self.test {
            Predicate::Setting(read) | Predicate::InSetting(read) if read == name => true,
            _ => self.field.reads_setting(name),
        }
    }
}

impl Part {
    pub(crate) fn reads_setting(&self, name: &str) -> bool {
        match self {
            Self::Setting(read) => read == name,
            Self::Query(template) | Self::QueryLowercase(template) => {
                Settings::names(template).any(|read| read == name)
            }
            Self::Mac(inner) => inner.reads_setting(name),
            _ => false,
        }
    }
}

impl RequestField {
    /// Returns whether this is a query parameter whose name has a placeholder for the setting.
    pub(crate) fn reads_setting(&self, name: &str) -> bool {
        matches!(self, Self::Query(template) if Settings::names(template).any(|read| read == name))
    }
}
