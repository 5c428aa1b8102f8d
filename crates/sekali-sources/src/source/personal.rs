//! Hides the fields that a preset knows to be personal, if the user has listed no private paths.
//!
//! A user's list hides a whole body that it cannot parse. This default hides only what it finds, so
//! that errors stay readable for a user who has asked for nothing.

use std::borrow::Cow;

use sekali_model::private::{Private, hide, without_secrets_if_present};
use sekali_verify::{Json, Pointer};

use super::{Source, Sources};

impl Source {
    /// Keeps the preset's personal fields out of errors, the log, the console and the API.
    #[must_use]
    pub fn hiding_personal(self) -> Self {
        let paths = self
            .preset
            .map(|preset| preset.payloads().personal)
            .unwrap_or_default();
        let personal = paths.iter().filter_map(|path| path.parse().ok()).collect();
        Self { personal, ..self }
    }

    /// Returns the paths of the personal fields.
    pub fn personal_paths(&self) -> &[Pointer] {
        &self.personal
    }

    pub(super) fn personal_values(&self, body: &[u8]) -> Private {
        if Json::parse(body).is_ok() {
            Private::of(body, &self.personal)
        } else {
            Private::default().with_secrets(body, &self.personal_form_fields())
        }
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
