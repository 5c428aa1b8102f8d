//! Pages through a provider's log.
//!
//! A response that does not look as described is an error. Skipping it would report that nothing is missing.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use sekali_db::error::Result;
use sekali_model::event::Hash;
use sekali_verify::api::{Log, Paging};
use sekali_verify::{NumberUnit, Settings, parse_any};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::Reconciler;
use super::client::Client;
use super::item::{ApiRequest, Item};
use super::setup::host_of;

/// A span of time in milliseconds UTC.
pub(super) type Window = RangeInclusive<i64>;

/// An item of a log.
pub(super) struct LogEntry {
    pub(super) at_ms: i64,
    pub(super) json: Box<RawValue>,
}

/// A provider may filter after paging, so some pages are empty. More than this many in a row means that the log never ends.
const MAX_EMPTY_PAGES: u32 = 100;

/// The page that a reader will ask for next.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PageCursor {
    request: ApiRequest,
    /// How many pages came before it.
    before: u32,
    /// How many of the last ones were empty.
    empty: u32,
}

/// The position of a reader in a log.
pub(super) struct Pages<'r> {
    reconciler: &'r Reconciler,
    log: &'r Log,
    window: Window,
    first: ApiRequest,
    next: Option<ApiRequest>,
    count: u32,
    empty: u32,
    is_refused: bool,
    /// The hash of each page so far. It detects an API that ignores the paging.
    seen: HashSet<Hash>,
    requested: HashSet<ApiRequest>,
}

impl<'r> Pages<'r> {
    pub(super) fn new(reconciler: &'r Reconciler, log: &'r Log, window: Window) -> Result<Self> {
        let first = Item::NONE
            .request(&log.request, &with_window(&reconciler.values, &window))
            .ok_or_else(|| {
                reconciler.api_error(
                    "is described wrongly: the request for a log cannot use a value of an item",
                )
            })?;
        Ok(Self {
            reconciler,
            log,
            window,
            next: Some(first.clone()),
            first,
            count: 0,
            empty: 0,
            is_refused: false,
            seen: HashSet::new(),
            requested: HashSet::new(),
        })
    }

    /// Continues where an earlier run stopped.
    pub(super) fn starting_at(self, cursor: Option<PageCursor>) -> Self {
        match cursor {
            // The settings may name another log by now.
            Some(PageCursor {
                request,
                before,
                empty,
            }) if request.path == self.first.path => Self {
                next: Some(request),
                count: before,
                empty,
                ..self
            },
            _ => self,
        }
    }

    /// Returns the next page, unless the last one has been read.
    pub(super) fn cursor(&self) -> Option<PageCursor> {
        Some(PageCursor {
            request: self.next.clone()?,
            before: self.count,
            empty: self.empty,
        })
    }

    /// Returns how many pages have been read.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// Returns whether the key may not read this tenant's log, as happens after an account was disconnected.
    pub(super) fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// Returns the next page's entries that lie in the window, or `None` after the last page.
    pub(super) async fn next(&mut self, client: &mut Client<'_>) -> Result<Option<Vec<LogEntry>>> {
        let Some(request) = self.next.take() else {
            return Ok(None);
        };
        let (log, reconciler) = (self.log, self.reconciler);
        let response = client.call(&request).await?;
        self.is_refused = self.count == 0
            && !client.tenant.is_empty()
            && matches!(
                response.status(),
                StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN
            );
        if self.is_refused {
            return Ok(None);
        }
        let page = client.json(&response)?;
        let items = match page.at(&log.items) {
            Some(items) => items.elements(),
            None => (log.omits_empty && is_plain_object(page)).then(Vec::new),
        }
        .ok_or_else(|| {
            reconciler.api_error(format!("answered without a list at \"{}\"", log.items))
        })?;
        let content = items
            .iter()
            .fold(Sha256::new(), |hash, item| hash.chain_update(item.0.get()));
        if !self.requested.insert(request.clone())
            || !(items.is_empty() || self.seen.insert(content.finalize().into()))
        {
            return Err(reconciler.api_error("returned the same page twice"));
        }

        self.count += 1;
        self.empty = if items.is_empty() { self.empty + 1 } else { 0 };
        if self.empty > MAX_EMPTY_PAGES {
            return Err(reconciler.api_error(format!(
                "returned more than {MAX_EMPTY_PAGES} empty pages in a row"
            )));
        }
        let mut entries = Vec::new();
        let mut is_past_window = false;
        for item in &items {
            let at_ms = item
                .at(&log.time)
                .and_then(|time| parse_any(&time.text(), NumberUnit::Auto, None))
                .ok_or_else(|| {
                    reconciler
                        .api_error(format!("listed an item without a time at \"{}\"", log.time))
                })?
                / 1_000_000;
            is_past_window = log.newest_first && at_ms < *self.window.start();
            let expand = |template| item.expand(template, &reconciler.values);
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
        let has_more = log
            .has_more
            .as_ref()
            .and_then(|flag| page.at(flag))
            .map(|flag| flag.text() == "true");
        if !is_past_window && has_more != Some(false) {
            self.next = self.after(page, items.last(), response.headers())?;
            if self
                .next
                .as_ref()
                .map_or(has_more == Some(true), |next| *next == request)
            {
                return Err(
                    reconciler.api_error("has more pages, but named no way to the next one")
                );
            }
        }
        Ok(Some(entries))
    }

    /// Returns the request for the page after this one, if there is one.
    fn after(
        &self,
        page: Item<'_>,
        last: Option<&Item<'_>>,
        headers: &HeaderMap,
    ) -> Result<Option<ApiRequest>> {
        let with_cursor = |parameter: &str, cursor: Option<Item<'_>>| {
            let cursor = cursor.map(Item::text).filter(|cursor| !cursor.is_empty())?;
            Some(self.first.with(parameter, cursor.into()))
        };
        match &self.log.next {
            Paging::LastItem { parameter, at } => last
                .map(|item| {
                    with_cursor(parameter, item.at(at)).ok_or_else(|| {
                        self.reconciler
                            .api_error(format!("listed an item without \"{at}\""))
                    })
                })
                .transpose(),
            Paging::Cursor { parameter, at } => Ok(with_cursor(parameter, page.at(at))),
            Paging::Page { parameter } => {
                Ok(last.map(|_| self.first.with(parameter, (self.count + 1).into())))
            }
            Paging::Link { at: Some(at) } => self.follow(page.at(at).and_then(link_in_body)),
            Paging::Link { at: None } => self.follow(link_in_headers(headers)),
            _ => Err(self
                .reconciler
                .api_error("pages in a way that this version does not know")),
        }
    }

    /// Takes only the query of a link, so that the key goes to the configured URL even if the link names another one.
    fn follow(&self, link: Option<String>) -> Result<Option<ApiRequest>> {
        let Some(link) = link.filter(|link| !link.is_empty()) else {
            return Ok(None);
        };
        let Reconciler { api, host: own, .. } = self.reconciler;
        let is_known = |host: String| {
            host == *own || api.link_hosts.contains(&host) || Some(host) == host_of(&api.url)
        };
        let is_relative = link.starts_with(['/', '?']) && !link.starts_with("//");
        if !is_relative && !host_of(&link).is_some_and(is_known) {
            return Err(self
                .reconciler
                .api_error("named a next page on another host, which was not followed"));
        }
        let (_, query) = link.split_once('?').unwrap_or_default();
        Ok(Some(ApiRequest {
            query: query.to_owned(),
            ..self.first.clone()
        }))
    }
}

/// Adds a window's bounds to the template values. They are whole seconds, since PayPal refuses fractions. They are a
/// second wider, since some providers exclude them.
pub(super) fn with_window(values: &Settings, window: &Window) -> Settings {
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

/// Returns whether a response is an object that reports no error.
fn is_plain_object(page: Item<'_>) -> bool {
    let has = |name: &&str| page.member(name).is_some_and(|value| value.text() != "[]");
    page.members().is_some() && !["error", "errors", "message"].iter().any(has)
}

fn link_in_body(links: Item<'_>) -> Option<String> {
    let link = match links.elements() {
        Some(all) => all
            .iter()
            .find(|link| link.member("rel").is_some_and(|rel| rel.text() == "next"))?
            .member("href")?,
        None => links,
    };
    Some(link.text())
}

fn link_in_headers(headers: &HeaderMap) -> Option<String> {
    headers
        .get_all(http::header::LINK)
        .iter()
        .flat_map(|header| header.to_str().unwrap_or_default().split('<'))
        .filter_map(|link| link.split_once('>'))
        .find(|(_, parameters)| parameters.replace('"', "").contains("rel=next"))
        .map(|(url, _)| url.to_owned())
}
