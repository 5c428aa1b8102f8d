//! The filter options that the `events` subcommands share.

use anyhow::bail;
use clap::Args;
use sekali_db::Store;
use sekali_db::error::Error;
use sekali_engine::store::EventFilter;
use sekali_model::reason::{Reason, Status};
use sekali_repair::bulk;
use sekali_status::display::format::parse_time;
use sekali_status::reports::{EventRow, FindEvents, ListEvents, ResultKind, ShowEvent};

#[derive(Debug, Args)]
pub(super) struct FilterArgs {
    /// Only events of this source
    #[arg(long)]
    pub(super) source: Option<String>,
    /// Only events of this tenant
    #[arg(long, visible_alias = "scope")]
    pub(super) tenant: Option<String>,
    /// Only events with this stored status: received, processed, failed, dead_letter, … The status
    /// does not say whether the event's handlers and messages succeeded
    #[arg(long, value_parser = parse_status)]
    pub(super) status: Option<Status>,
    /// Only events with this reason code: constraint, older_version, …
    #[arg(long, value_parser = parse_reason)]
    reason: Option<Reason>,
    /// Only events whose id starts with this prefix
    #[arg(long, value_name = "PREFIX")]
    id: Option<String>,
    /// Only events of this entity
    #[arg(long, value_name = "ENTITY_ID")]
    entity: Option<String>,
    /// Only events of this type; one * matches any text, as in 'order.*'
    #[arg(long = "type", value_name = "EVENT_TYPE", value_parser = EventFilter::parse_type)]
    event_type: Option<String>,
    /// Only events received since this time: 2026-12-01T08:00:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<i64>,
    /// Only events received before this time: 2026-12-01T08:00:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<i64>,
}

fn parse_status(text: &str) -> Result<Status, String> {
    Status::from_code(text).ok_or_else(|| {
        let known: Vec<_> = Status::ALL.iter().map(|status| status.code()).collect();
        format!("expected one of {}", known.join(", "))
    })
}

fn parse_reason(text: &str) -> Result<Reason, String> {
    Reason::from_code(text).ok_or_else(|| {
        let codes = Reason::ALL.iter().map(|reason| reason.code());
        let words = || text.split(['_', '-', ' ']).filter(|word| word.len() > 3);
        let similar: Vec<_> = codes
            .filter(|code| words().any(|word| code.contains(word)))
            .collect();
        if similar.is_empty() {
            "unknown reason; `events list` shows the reason of each event".to_owned()
        } else {
            format!("unknown reason; similar ones are {}", similar.join(", "))
        }
    })
}

/// The filter by result. A replay lacks it, because a replay changes the results while it runs.
#[derive(Debug, Args)]
pub(super) struct ResultArgs {
    /// Only events with one of these results: done, nothing_to_do, late, waiting, retrying, failed
    #[arg(long = "result", value_name = "RESULT", value_delimiter = ',')]
    pub(super) kinds: Vec<ResultKind>,
}

/// The filters of `events list` and `events tail`.
#[derive(Debug, Args)]
pub(super) struct ListFilterArgs {
    #[command(flatten)]
    pub(super) common: FilterArgs,
    #[command(flatten)]
    pub(super) results: ResultArgs,
    /// Only events that name one of your rows by this key, such as an order number
    #[arg(long)]
    key: Option<String>,
}

impl ListFilterArgs {
    /// Builds the query for one page of events below `before_seq`.
    pub(super) fn page(&self, before_seq: Option<i64>, limit: i64) -> anyhow::Result<FindEvents> {
        Ok(FindEvents {
            list: ListEvents {
                filter: self.common.to_filter()?,
                before_seq,
                limit,
            },
            tenant: self.common.tenant.clone(),
            row_key: self.key.clone(),
            results: self.results.kinds.clone(),
            except_source: None,
            hides_fetched_notices: false,
        })
    }
}

impl FilterArgs {
    /// Finds an event by its id or its #NUMBER, within the source and the tenant.
    pub(super) async fn find(&self, store: &Store, id: &str) -> anyhow::Result<EventRow> {
        let mut show = ShowEvent {
            id: id.to_owned(),
            source: self.source.clone(),
        };

        // Several tenants may have an event with this id.
        if let Some(tenant) = &self.tenant
            && let [seq] = bulk::with_id(store, &show, tenant).await?[..]
        {
            show.id = format!("#{seq}");
        }
        let event = store.read(show).await?.event;
        if self
            .tenant
            .as_ref()
            .is_some_and(|tenant| *tenant != event.scope)
        {
            let (what, name) = ("event", id.to_owned());
            return Err(Error::NotFound { what, name }.into());
        }
        Ok(event)
    }

    /// Converts the options to the store's filter. Fails if the time range is empty.
    pub(super) fn to_filter(&self) -> anyhow::Result<EventFilter> {
        if let (Some(since), Some(until)) = (self.since, self.until)
            && since >= until
        {
            bail!("--since must be earlier than --until; swap the two");
        }
        Ok(EventFilter {
            source: self.source.clone(),
            tenant: self.tenant.clone(),
            status: self.status,
            reason: self.reason,
            id_prefix: self.id.clone(),
            entity_id: self.entity.clone(),
            event_type: self.event_type.clone(),
            since_ms: self.since,
            until_ms: self.until,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_similar_reasons() {
        assert_eq!(parse_reason("constraint"), Ok(Reason::Constraint));
        assert_eq!(
            parse_reason("old_version").unwrap_err().split(", ").next(),
            Some("unknown reason; similar ones are version_invalid")
        );
        assert!(parse_reason("x").unwrap_err().contains("events list"));
    }
}
