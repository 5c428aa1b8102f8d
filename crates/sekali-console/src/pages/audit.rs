//! The audit log: who changed or viewed what, in the console, the API or the command line.
//!
//! The table has no index but its primary key.
//! Entries are filtered here and not in SQL, so that a search matches the displayed text.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_access::{AuditRow, ListAudit};
use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::text::{or_dash, time};
use sekali_status::display::format::parse_time;
use serde::Deserialize;
use serde_json::Value;

use super::components::{at, filtered, invalid_filter, pager, table, text, url};
use super::handler::{PageError, PageResult, query, render_page};
use crate::input::read;
use crate::state::ConsoleState;

const PAGE_LEN: usize = 100;
/// The number of entries that one query reads.
const BATCH_LEN: usize = 1000;
/// The most queries for one page.
const MAX_BATCHES: usize = 10;
/// How far the entries' times may differ from the order of their ids.
/// An entry gets its time before it gets its id.
const MAX_DISORDER_MS: i64 = 120_000;

/// The plain words for each action code.
const ACTIONS: &[(&str, &str)] = &[
    ("event.redrive", "Retried an event"),
    ("events.redrive", "Retried events"),
    ("event.replay", "Applied an event again"),
    ("event.erase", "Erased an event"),
    ("event.dismiss", "Dismissed a dead letter"),
    ("entities.search", "Searched for a person's data"),
    ("entities.erase", "Erased entities"),
    ("refusals.admit", "Admitted a refused request"),
    ("refusals.settle", "Settled lost deliveries"),
    ("source.dismiss", "Dismissed a problem of a source"),
    ("config.reload", "Asked the nodes to reload"),
    ("variant.accept", "Accepted a variant"),
    ("variant.dismiss", "Dismissed a variant"),
    ("replay.start", "Started a replay"),
    ("replay.handler", "Started a replay of one handler"),
    ("replay.pause", "Paused a replay"),
    ("replay.resume", "Resumed a replay"),
    ("replay.cancel", "Cancelled a replay"),
    ("entity.reset", "Reset an entity"),
    ("destination.pause", "Paused a destination"),
    ("destination.resume", "Resumed a destination"),
    ("destination.test", "Sent a test message"),
    ("destination.dismiss", "Dismissed the problems of handlers"),
    ("messages.redrive", "Retried messages"),
    ("messages.discard", "Discarded messages"),
    ("token.create", "Created a token"),
    ("token.revoke", "Revoked a token"),
    ("table.rebuild", "Started rebuilding a table"),
    ("table.swap", "Replaced a table"),
    ("store.prune", "Started deleting old data"),
    ("source.reconcile", "Started filling in missing events"),
    ("source.refresh", "Refreshed customers"),
    ("source.import", "Started importing objects"),
    ("keys.import", "Imported event ids"),
    ("event.look", "Viewed an event's body"),
    ("customer.look", "Viewed a customer's events"),
    ("customers.search", "Searched for a customer"),
    ("entity.look", "Viewed an entity's values"),
    ("events.search", "Searched in bodies"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct AuditQuery {
    user: String,
    action: String,
    subject: String,
    since: String,
    until: String,
    changes: bool,
    before: Option<i64>,
}

impl AuditQuery {
    fn times(&self) -> Result<(Option<i64>, Option<i64>), String> {
        let parse = |label: &str, value: &str| match value.trim() {
            "" => Ok(None),
            value => parse_time(value)
                .map(Some)
                .map_err(|problem| format!("{label}: {problem}.")),
        };
        match (parse("Since", &self.since)?, parse("Until", &self.until)?) {
            (Some(since), Some(until)) if since >= until => {
                Err("Since must be earlier than Until.".to_owned())
            }
            times => Ok(times),
        }
    }

    fn matches(&self, entry: &AuditRow) -> bool {
        let has =
            |whole: &str, part: &str| whole.to_lowercase().contains(&part.trim().to_lowercase());
        let is_change = !matches!(entry.action.rsplit('.').next(), Some("look" | "search"));
        (is_change || !self.changes)
            && (self.action.is_empty() || self.action == entry.action)
            && has(&entry.who, &self.user)
            && has(&readable(&entry.subject), &self.subject)
    }
}

pub(super) async fn audit(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Audit log", async |_| {
        render_audit(&console, &request).await
    })
    .await
}

async fn render_audit(console: &ConsoleState, request: &Parts) -> PageResult {
    let fields = query(request);
    let which: AuditQuery = read(fields.clone())?;
    let top = html! { h1 { "Audit log" } (filters(&which)) };

    let (since, until) = which
        .times()
        .map_err(|problem| PageError::Input(html! { (top) (invalid_filter(&problem)) }))?;

    let (entries, next) = search(&console.store, &which, since, until).await?;
    let rows: Vec<_> = entries.iter().map(row).collect();
    let list = html! {
        (table("Newest first", &["Time", "User", "Action", "Subject", "Reason"], &rows))
        (pager("entries", which.before.map(|_| next_url(&fields, "")), next.map(|next| next_url(&fields, &next.to_string()))))
        @if next.is_some() && rows.len() < PAGE_LEN { p.about { "Older entries have not been searched yet." } }
    };
    Ok(html! { (top) (filtered(list)) })
}

fn next_url(fields: &[(String, String)], before: &str) -> String {
    let kept = fields
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .filter(|(name, _)| *name != "before");
    url("/audit", kept.chain([("before", before)]))
}

/// Returns a page of matching entries, and the id below which the search continues.
async fn search(
    store: &Store,
    which: &AuditQuery,
    since_ms: Option<i64>,
    until_ms: Option<i64>,
) -> Result<(Vec<AuditRow>, Option<i64>)> {
    let mut before = which.before;
    if let (None, Some(until_ms)) = (before, until_ms) {
        before = Some(first_id_since(store, until_ms.saturating_add(MAX_DISORDER_MS)).await?);
    }

    let times = since_ms.unwrap_or(i64::MIN)..until_ms.unwrap_or(i64::MAX);
    let mut found = Vec::new();
    for _ in 0..MAX_BATCHES {
        let batch = store
            .read(ListAudit {
                before,
                limit: BATCH_LEN as i64,
            })
            .await?;
        let is_last = batch.len() < BATCH_LEN
            || batch
                .last()
                .is_some_and(|entry| entry.at < times.start.saturating_sub(MAX_DISORDER_MS));

        for entry in batch {
            let id = entry.id;
            if times.contains(&entry.at) && which.matches(&entry) {
                if found.len() == PAGE_LEN {
                    return Ok((found, before));
                }
                found.push(entry);
            }
            before = Some(id);
        }

        if is_last {
            return Ok((found, None));
        }
    }
    Ok((found, before))
}

/// Finds, by binary search, the id of the first entry whose time is `at_ms` or later.
async fn first_id_since(store: &Store, at_ms: i64) -> Result<i64> {
    let (mut low, mut high) = (0, i64::MAX);
    let mut probe = high;
    while low < high {
        match store
            .read(ListAudit {
                before: Some(probe),
                limit: 1,
            })
            .await?
            .pop()
        {
            Some(entry) if entry.at >= at_ms => high = entry.id,
            _ => low = probe,
        }
        probe = high - (high - low) / 2;
    }
    Ok(high)
}

fn row(entry: &AuditRow) -> Vec<Markup> {
    let known = ACTIONS.iter().find(|(code, _)| *code == entry.action);
    vec![
        at(entry.at),
        html! { (entry.who) " " span.about { (entry.role) } },
        html! { @if let Some((_, words)) = known { (words) " " } code { (entry.action) } },
        text(readable(&entry.subject)),
        text(or_dash(entry.why.as_deref())),
    ]
}

/// Formats a subject for display.
/// A JSON filter becomes a list of its fields, and any other subject stays as it is.
fn readable(subject: &str) -> String {
    let Ok(Value::Object(fields)) = serde_json::from_str::<Value>(subject) else {
        return subject.to_owned();
    };
    let parts: Vec<String> = fields
        .iter()
        .filter_map(|(name, value)| {
            let label = name.trim_end_matches("_ms").replace('_', " ");
            match value {
                Value::Null | Value::Bool(false) => None,
                Value::Bool(true) => Some(label),
                Value::String(value) => Some(format!("{label}: {value}")),
                Value::Number(at_ms) if name.ends_with("_ms") => {
                    Some(format!("{label}: {}", time(at_ms.as_i64()?)))
                }
                _ => Some(format!("{label}: {value}")),
            }
        })
        .collect();
    if parts.is_empty() {
        "all events".to_owned()
    } else {
        parts.join(", ")
    }
}

fn filters(which: &AuditQuery) -> Markup {
    let fields = [
        ("user", "User", &which.user),
        ("subject", "Subject contains", &which.subject),
        ("since", "Since (2h, or a time)", &which.since),
        ("until", "Until", &which.until),
    ];
    html! {
        form #filters .filters method="get" action="/audit" autocomplete="off" {
            span {
                label for="action" { "Action" }
                select id="action" name="action" {
                    option value="" { "all" }
                    @for (code, words) in ACTIONS {
                        option value=(code) selected[which.action == *code] { (words) }
                    }
                }
            }
            @for (name, label, value) in fields {
                span { label for=(name) { (label) } input id=(name) name=(name) value=(value) data-on-enter[matches!(name, "since" | "until")]; }
            }
            label { input type="checkbox" name="changes" value="true" checked[which.changes]; " Changes only" }
            button.primary { "Show" }
        }
    }
}
