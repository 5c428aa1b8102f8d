//! The embedded preset files, each parsed on first use.

use std::sync::OnceLock;

use super::{Preset, PresetRules};

pub(super) struct PresetFile {
    pub(super) name: &'static str,
    text: &'static str,
    read: OnceLock<(Preset, PresetRules)>,
}

impl PresetFile {
    const fn new(name: &'static str, text: &'static str) -> Self {
        Self {
            name,
            text,
            read: OnceLock::new(),
        }
    }

    pub(super) fn read(&'static self) -> &'static Preset {
        &self.parts().0
    }

    pub(super) fn parts(&'static self) -> &'static (Preset, PresetRules) {
        self.read.get_or_init(|| {
            self.parse().unwrap_or_else(|problem| {
                panic!("the preset {} cannot be read: {problem}", self.name)
            })
        })
    }

    /// Parses the file into two structs, because a new field in the public `Preset` or `Map` would
    /// be a breaking change.
    fn parse(&self) -> Result<(Preset, PresetRules), toml::de::Error> {
        let (rules, mut preset): (toml::Table, toml::Table) = self
            .text
            .parse::<toml::Table>()?
            .into_iter()
            .partition(|(key, _)| PresetRules::KEYS.contains(&&**key));
        let mut rules: PresetRules = rules.try_into()?;

        // Two nested keys belong to the rules too.
        let map = preset.get_mut("map").and_then(toml::Value::as_table_mut);
        if let Some(places) = map.and_then(|map| map.remove("customer_id")) {
            rules.customers.id = places.try_into()?;
        }
        let answer = preset.get_mut("answer").and_then(toml::Value::as_table_mut);
        if let Some(forms) = answer.and_then(|answer| answer.remove("form")) {
            rules.answer_forms = forms.try_into()?;
        }

        Ok((
            Preset {
                name: self.name,
                ..preset.try_into()?
            },
            rules,
        ))
    }
}

/// Declares the files by the names of their presets.
macro_rules! files {
    ($($name:literal),+ $(,)?) => {
        /// All presets, in alphabetical order.
        pub(super) static FILES: [PresetFile; [$($name),+].len()] = [
            $(PresetFile::new($name, include_str!(concat!("../presets/", $name, ".toml")))),+
        ];
    };
}

files! {
    "acuity",
    "adyen",
    "airtable",
    "airwallex",
    "alertmanager",
    "app-store",
    "asana",
    "auth0",
    "aws-sns",
    "azure-devops",
    "azure-event-grid",
    "bigcommerce",
    "bitbucket",
    "box",
    "braintree",
    "brex",
    "buildkite",
    "cal-com",
    "calendly",
    "cashfree",
    "chargebee",
    "checkout-com",
    "circleci",
    "clerk",
    "clickup",
    "cloudevents",
    "coar-notify",
    "coinbase-commerce",
    "confluence",
    "contentful",
    "crossref",
    "datadog",
    "discord",
    "docker-hub",
    "docusign",
    "doku",
    "dropbox",
    "duitku",
    "dwolla",
    "easypost",
    "faspay",
    "flip",
    "flutterwave",
    "front",
    "gitea",
    "github",
    "gitlab",
    "gocardless",
    "google-play",
    "google-pubsub",
    "grafana",
    "greenhouse",
    "gumroad",
    "help-scout",
    "heroku",
    "hubspot",
    "huggingface",
    "intercom",
    "jira",
    "klarna",
    "lemon-squeezy",
    "line",
    "linear",
    "mailchimp",
    "mailgun",
    "mercado-pago",
    "meta",
    "microsoft-graph",
    "midtrans",
    "modern-treasury",
    "mollie",
    "monday",
    "mux",
    "netlify",
    "notion",
    "okta",
    "openai",
    "orcid",
    "paddle",
    "pagerduty",
    "patreon",
    "paymob",
    "paymongo",
    "paypal",
    "paystack",
    "persona",
    "pipedrive",
    "plaid",
    "polar",
    "postmark",
    "quickbooks",
    "razorpay",
    "recurly",
    "render",
    "resend",
    "revenuecat",
    "salesforce",
    "sanity",
    "segment",
    "sendgrid",
    "sentry",
    "shippo",
    "shopify",
    "slack",
    "square",
    "standard-webhooks",
    "statuspage",
    "strava",
    "stripe",
    "supabase",
    "svix",
    "telegram",
    "telnyx",
    "trello",
    "tripay",
    "twilio",
    "twitch",
    "typeform",
    "vercel",
    "vonage",
    "webflow",
    "websub",
    "wise",
    "woocommerce",
    "workos",
    "xendit",
    "xero",
    "zendesk",
    "zoom",
}
