//! A source's `api`, `reconcile` and `import` tables. `sekali_provider` validates and uses them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use sekali_verify::Span;
use sekali_verify::api::Api;
use serde::Deserialize;

/// Access to the provider's API.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ApiSettings {
    /// The API key, as `env:NAME` or `file:PATH`.
    pub key: String,
    /// A base URL that replaces the preset's, such as a sandbox or a proxy.
    pub url: Option<String>,
    /// A PEM file of additional root certificates.
    pub ca_file: Option<PathBuf>,
    /// The values that the provider's requests need, such as the id of the hook.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The description of the API, if the preset has none.
    pub description: Option<Api>,
    /// Keys that describe how objects are read, in place of the preset's.
    #[cfg_attr(
        feature = "schema",
        schemars(with = "Option<crate::objects::ObjectApi>")
    )]
    pub read: Option<serde_json::Map<String, serde_json::Value>>,
    /// The source's `fetch`, which a file may also have in this table.
    pub fetch: Option<bool>,
}

/// When and how the provider's objects are compared with the rows.
#[derive(Clone, Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ImportSettings {
    /// The time between scheduled runs over all objects.
    pub every: Option<Span>,
    /// Whether scheduled runs write, or only report.
    pub write: bool,
    /// Whether each object that an import writes also goes to the `latest` handlers.
    pub handlers: bool,
    /// The kinds of objects. The default is all that an effect writes.
    pub objects: Vec<String>,
    /// The columns that are compared, as `column` or `table.column`. The default is all.
    pub columns: Vec<String>,
    /// Whether rows that exist are left alone.
    pub missing_only: bool,
    /// The rows that still wait for an event. Their objects are requested more often.
    pub unfinished: Option<UnfinishedSettings>,
}

/// The rows that still wait for an event.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct UnfinishedSettings {
    /// The SQL query that selects the provider's id of each such row.
    pub query: String,
    /// The kind of object that those ids belong to, if the provider has several.
    pub object: Option<String>,
    /// The time between scheduled runs.
    pub every: Option<Span>,
}

/// When and how the inbox is compared with the provider's log.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ReconcileSettings {
    /// The time between scheduled runs. Without it there is no schedule.
    pub every: Option<Span>,
    /// Whether scheduled runs fill in missing events, or only count them.
    pub fill: bool,
    /// How much of the previous run's window a scheduled run reads again.
    pub overlap: Span,
    /// Scheduled runs leave out events younger than this. The default is the preset's `lag`.
    pub margin: Option<Span>,
    /// The event types that the endpoint subscribes to. `*` matches any text.
    /// A schedule fills a type that this does not name only after its first webhook.
    pub types: Vec<String>,
    /// When Sekali took over this source. The default is when it received its first webhook.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub start: Option<jiff::Timestamp>,
    /// Whether to ask the provider for a signed delivery first.
    pub resend: bool,
    /// How long to wait for those deliveries.
    pub resend_wait: Span,
    /// Further tenants whose logs are read, if the provider keeps a log for each.
    /// The tenants of stored events are always read.
    pub tenants: Vec<String>,
    /// How many pages one run reads. The next run continues there.
    pub max_pages: u32,
    /// After this time a run reads no further page.
    pub max_time: Span,
}

impl Default for ReconcileSettings {
    fn default() -> Self {
        Self {
            every: None,
            fill: true,
            overlap: Span(Duration::from_mins(15)),
            margin: None,
            types: vec!["*".to_owned()],
            start: None,
            resend: true,
            tenants: Vec::new(),
            max_pages: 10_000,
            max_time: Span(Duration::from_mins(30)),
            resend_wait: Span(Duration::from_secs(30)),
        }
    }
}
