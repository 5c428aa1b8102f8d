//! The released [`EventRow`] and [`MessageRow`], the results that contain them, and their queries.
//! Programs build these with struct literals, so they never get another field. Each wraps the item
//! of the same name in `sekali_status`.

use std::collections::HashMap;

use sekali_engine::store::markers;
use serde::Serialize;

use super::{AttemptRow, DeliveryRow, EventFilter, GapRow, SendRow, VariantRow};
use crate::db::{Conn, Transaction};
use crate::event::{EntityKey, EventOrigin};
use crate::{Result, Status};

/// The inner items, under their released names.
mod reports {
    pub(super) use sekali_status::reports::messages::{ListMessages, MessageRow};
    pub(super) use sekali_status::reports::{
        EventHistory as Story, EventWithBody as StoredEvent, *,
    };
}

/// Declares structs, and converts to each from its namesake.
/// A field that ends in `= f` is passed through `f`.
macro_rules! released {
    ($($(#[$meta:meta])* pub struct $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty $(= $convert:path)?,)+ })+) => {$(
        #[doc = concat!("See [`reports::", stringify!($name), "`].")]
        #[derive(Clone, Debug)]
        $(#[$meta])*
        pub struct $name {
            $(#[doc = "See the field of the same name there."] $(#[$attribute])* pub $field: $type,)+
        }

        impl From<reports::$name> for $name {
            fn from(inner: reports::$name) -> Self {
                Self { $($field: $($convert)?(inner.$field),)+ }
            }
        }
    )+};
}

fn all<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}

fn optional<A, B: From<A>>(item: Option<A>) -> Option<B> {
    item.map(B::from)
}

released! {
    #[derive(Serialize)]
    #[serde(remote = "Self")]
    pub struct EventRow {
        seq: i64,
        source: String,
        scope: String,
        event_id: String,
        event_type: String,
        entity_type: String,
        entity_id: String,
        source_version: Option<i64>,
        occurred_at: Option<i64>,
        source_url: Option<String>,
        content_hash: Option<String>,
        producer: Option<String>,
        payload_hash: String,
        signature_valid: Option<bool>,
        received_at: i64,
        processed_at: Option<i64>,
        status: String,
        reason: Option<String>,
        error_message: Option<String>,
        attempts: i64,
        next_attempt_at: Option<i64>,
    }

    #[derive(Serialize)]
    pub struct MessageRow {
        seq: i64,
        id: String,
        destination: String,
        event_seq: i64,
        event_id: Option<String>,
        effect: String,
        topic: Option<String>,
        status: String,
        reason: Option<String>,
        http_status: Option<i64>,
        message: Option<String>,
        attempts: i64,
        created_at: i64,
        processed_at: Option<i64>,
        next_attempt_at: Option<i64>,
    }

    #[derive(Serialize)]
    pub struct Story {
        event: EventRow = EventRow::from,
        headers: Option<String>,
        #[serde(skip)]
        body: Option<Vec<u8>>,
        deliveries: Vec<DeliveryRow>,
        variants: Vec<VariantRow>,
        attempts: Vec<AttemptRow>,
        messages: Vec<MessageRow> = all,
        sends: Vec<SendRow>,
        entity: Option<EntityHistory> = optional,
    }

    #[derive(Serialize)]
    pub struct EntityHistory {
        source: String,
        scope: String,
        entity_type: String,
        entity_id: String,
        version: Option<i64>,
        occurred_at: Option<i64>,
        last_event_id: Option<String>,
        deleted: bool,
        state: Option<String>,
        events: Vec<EventRow> = all,
        gaps: Vec<GapRow>,
    }

    #[derive(Default)]
    pub struct EventPage {
        events: Vec<EventRow> = all,
        next: Option<i64>,
    }

    pub struct StoredEvent {
        row: EventRow = EventRow::from,
        headers: String,
        body: Option<Vec<u8>>,
    }

    #[non_exhaustive]
    pub struct EntityPage {
        history: EntityHistory = EntityHistory::from,
        states: HashMap<i64, String>,
        older: Option<EventRow> = optional,
        next: Option<(i64, i64)>,
    }

    #[non_exhaustive]
    pub struct IdMatches {
        entities: Vec<EntityKey>,
        events: Vec<EventRow> = all,
        messages: Vec<MessageRow> = all,
        replays: Vec<String>,
        has_more: bool,
        skipped_tenants: bool,
    }
}

impl EventRow {
    /// Returns how the event entered the inbox.
    pub fn origin(&self) -> EventOrigin {
        markers::origin(None, self.signature_valid, self.payload_hash.as_bytes())
    }
}

/// Adds the two fields of the JSON that the struct lacks.
impl Serialize for EventRow {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct WithDerived<'r> {
            #[serde(flatten, with = "EventRow")]
            row: &'r EventRow,
            origin: EventOrigin,
            occurred_at_ms: Option<i64>,
        }
        WithDerived {
            row: self,
            origin: self.origin(),
            occurred_at_ms: self.occurred_at.map(|at| at.div_euclid(1_000_000)),
        }
        .serialize(serializer)
    }
}

/// Gives structs the schema of their namesakes, whose JSON they have except for `status_detail` and
/// an event's result, which are optional.
macro_rules! same_schema {
    ($($name:ident),+) => {$(
        #[cfg(feature = "schema")]
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                reports::$name::schema_name()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                reports::$name::json_schema(generator)
            }

            fn schema_id() -> std::borrow::Cow<'static, str> {
                reports::$name::schema_id()
            }
        }
    )+};
}

same_schema!(EventRow, MessageRow, Story, EntityHistory);

/// Declares queries that run their namesakes, and pass the result through a function.
macro_rules! queries {
    ($(pub struct $name:ident { $($field:ident: $type:ty),+ } -> $output:ty = $convert:expr;)+) => {$(
        #[doc = concat!("See [`reports::", stringify!($name), "`].")]
        #[derive(Clone, Debug)]
        pub struct $name {
            $(#[doc = "See the field of the same name there."] pub $field: $type,)+
        }

        impl Transaction for $name {
            type Output = $output;
            const STEP: &'static str = reports::$name::STEP;

            async fn run(&self, conn: &mut Conn<'_>) -> Result<$output> {
                let Self { $($field),+ } = self.clone();
                reports::$name { $($field),+ }.run(conn).await.map($convert)
            }
        }
    )+};
}

queries! {
    pub struct ShowEvent { id: String, source: Option<String> } -> Story = Story::from;
    pub struct ShowEntity { entity: EntityKey } -> EntityHistory = EntityHistory::from;
    pub struct ListEvents { filter: EventFilter, before_seq: Option<i64>, limit: i64 } -> EventPage = EventPage::from;
    pub struct ReadEvents { seqs: Vec<i64> } -> (Vec<StoredEvent>, usize) = |(events, used)| (all(events), used);
    pub struct ListMessages { destination: String, dead: bool, after: i64, limit: i64 } -> Vec<MessageRow> = all;
}

/// See [`reports::SearchIds`].
#[derive(Clone, Debug)]
pub struct SearchIds(reports::SearchIds);

impl SearchIds {
    /// See [`reports::SearchIds::RECENT_EVENTS`].
    pub const RECENT_EVENTS: i64 = reports::SearchIds::RECENT_EVENTS;

    /// See [`reports::SearchIds::new`].
    pub fn new(text: &str) -> Self {
        Self(reports::SearchIds::new(text))
    }
}

impl Transaction for SearchIds {
    type Output = IdMatches;
    const STEP: &'static str = reports::SearchIds::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<IdMatches> {
        self.0.run(conn).await.map(IdMatches::from)
    }
}

/// See [`reports::ReadEntityPage`].
#[derive(Clone, Debug)]
pub struct ReadEntityPage(reports::ReadEntityPage);

impl ReadEntityPage {
    /// See [`reports::ReadEntityPage::new`].
    pub fn new(entity: EntityKey, before: Option<(i64, i64)>) -> Self {
        Self(reports::ReadEntityPage::new(entity, before))
    }
}

impl Transaction for ReadEntityPage {
    type Output = EntityPage;
    const STEP: &'static str = reports::ReadEntityPage::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EntityPage> {
        self.0.run(conn).await.map(EntityPage::from)
    }
}

/// See [`reports::PageMessages`].
#[derive(Clone, Debug)]
pub struct PageMessages(reports::PageMessages);

impl PageMessages {
    /// See [`reports::PageMessages::MIN_QUEUED`].
    pub const MIN_QUEUED: i64 = reports::PageMessages::MIN_QUEUED;

    /// See [`reports::PageMessages::new`].
    pub fn new(destination: &str, status: Status, cursor: Option<i64>) -> Self {
        Self(reports::PageMessages::new(destination, status, cursor))
    }
}

impl Transaction for PageMessages {
    type Output = (Vec<MessageRow>, Option<i64>);
    const STEP: &'static str = reports::PageMessages::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (messages, next) = self.0.run(conn).await?;
        Ok((all(messages), next))
    }
}
