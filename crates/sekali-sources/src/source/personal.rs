//! Hides the fields that a preset knows to be personal from a destination with `hide_private`, if
//! the user has listed no private paths.

use std::borrow::Cow;

use sekali_model::private::{hide, without_secrets_if_present};
use sekali_verify::Json;

use super::{Source, Sources};

impl Source {
    /// Makes [`Sources::hide_personal`] hide the preset's personal fields.
    #[must_use]
    pub fn hiding_personal(self) -> Self {
        let paths = self
            .preset
            .map(|preset| preset.payloads().personal)
            .unwrap_or_default();
        let personal = paths.iter().filter_map(|path| path.parse().ok()).collect();
        Self { personal, ..self }
    }

    /// Lists the fields of a form that the paths mean, such as `From` for `/From`.
    fn personal_form_fields(&self) -> Vec<String> {
        let single = self.personal.iter().filter(|path| path.tokens().len() == 1);
        single.map(|path| path.tokens()[0].clone()).collect()
    }
}

impl Sources {
    /// Returns a body of a source without its sender's secret and its personal fields.
    pub fn hide_personal<'b>(&self, source: &str, body: &'b [u8]) -> Cow<'b, [u8]> {
        let body = self.hide_secret(source, body);
        let Some(source) = self
            .get(source)
            .filter(|source| !source.personal.is_empty())
        else {
            return body;
        };

        Cow::Owned(match Json::parse(&body) {
            Ok(mut json) => {
                hide(&mut json, &source.personal);
                json.to_string().into_bytes()
            }
            Err(_) => {
                without_secrets_if_present(&body, &source.personal_form_fields()).into_owned()
            }
        })
    }
}
