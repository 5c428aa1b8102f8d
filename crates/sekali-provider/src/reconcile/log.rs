//! Reads the entries of a provider's log that lie in a window of time.

use std::ops::RangeInclusive;

use jiff::Timestamp;
use sekali_db::error::Result;
use sekali_sources::objects::ListFormat;
use sekali_verify::api::Log;
use sekali_verify::{NumberUnit, Settings, parse_any};
use serde_json::value::RawValue;

use crate::api::ProviderApi;
use crate::api::client::Client;
use crate::api::item::ResponseItem;
use crate::api::pages::{PageCursor, Pager};

/// A span of time in milliseconds UTC.
pub(super) type TimeWindow = RangeInclusive<i64>;

/// An item of a log.
pub(super) struct LogEntry {
    pub(super) at_ms: i64,
    pub(super) json: Box<RawValue>,
}

/// The position of a reader in a log.
pub(super) struct LogReader<'r> {
    log: &'r Log,
    window: TimeWindow,
    pub(super) pages: Pager<'r>,
}

impl<'r> LogReader<'r> {
    /// Starts at the first page, or at the one where an earlier run stopped.
    pub(super) fn new(
        api: &'r ProviderApi,
        log: &'r Log,
        window: TimeWindow,
        cursor: Option<PageCursor>,
    ) -> Result<Self> {
        let first = ResponseItem::NONE
            .request(&log.request, &with_window(&api.values, &window))
            .ok_or_else(|| {
                api.error(
                    "is described wrongly: the request for a log cannot use a value of an item",
                )
            })?;
        let listing = ListFormat {
            next: log.next.clone(),
            has_more: log.has_more.clone(),
            items: log.items.clone(),
            omits_empty: log.omits_empty,
        };
        Ok(Self {
            log,
            window,
            pages: Pager::new(api, listing, first).starting_at(cursor),
        })
    }

    /// Returns the next page's entries that lie in the window, or `None` after the last page.
    pub(super) async fn next(&mut self, client: &mut Client<'_>) -> Result<Option<Vec<LogEntry>>> {
        let Some(page) = self.pages.next(client).await? else {
            return Ok(None);
        };

        let log = self.log;
        let mut entries = Vec::new();
        let mut is_past_window = false;
        for item in page.items.iter().map(|json| ResponseItem(json)) {
            let at_ms = item
                .at(&log.time)
                .and_then(|time| parse_any(&time.text(), NumberUnit::Auto, None))
                .ok_or_else(|| {
                    client
                        .api
                        .error(format!("listed an item without a time at \"{}\"", log.time))
                })?
                / 1_000_000;

            is_past_window = log.newest_first && at_ms < *self.window.start();
            let expand = |template| item.expand(template, &client.api.values);
            if self.window.contains(&at_ms)
                && log
                    .only
                    .iter()
                    .all(|(one, other)| expand(one) == expand(other))
            {
                entries.push(LogEntry {
                    at_ms,
                    json: item.0.to_owned(),
                });
            }
        }

        if is_past_window {
            self.pages.stop();
        }
        Ok(Some(entries))
    }
}

/// Adds a window's bounds to the template values. They are whole seconds, since PayPal refuses
/// fractions. The window is widened by a second at each end, since some providers exclude the
/// bounds.
pub(super) fn with_window(values: &Settings, window: &TimeWindow) -> Settings {
    let mut values = values.clone();
    for (name, second) in [
        ("since", window.start() / 1000 - 1),
        ("until", window.end() / 1000 + 1),
    ] {
        values.insert(
            name,
            Timestamp::from_second(second)
                .unwrap_or_default()
                .to_string(),
        );
        values.insert(format!("{name}_unix"), second.to_string());
    }
    values
}
