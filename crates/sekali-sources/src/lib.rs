//! The language in which a user describes a source, and what that description makes of an event.
//!
//! A *source* is one configured sender. Its *mapping* says where a payload has the event's id,
//! entity and version. Its *effects* say what the event does to the user's tables. This crate
//! starts no task and opens no connection, but it reads through the connections that it is given,
//! and runs jq filters in helper processes. `sekali_order` decides the order of events.
//!
//! | step | from | to | by |
//! | --- | --- | --- | --- |
//! | read | the config file | [`SourceDefinition`] | serde |
//! | validate | that definition | [`Source`], [`Sources`] | [`Source::new`] |
//! | check | the sources | warnings, and checks of the schema | `Sources::risks`, `Source::checks` |
//! | identify | a delivery | [`MappedFields`] | the source's [`Mapping`] |
//! | plan | a stored event | an [`EffectPlan`] for each [`Effect`] | `Effect::plan` |
//!
//! ```
//! use sekali_sources::{Source, SourceDefinition};
//!
//! let definition: SourceDefinition = toml::from_str(r#"
//!     id = "shop"
//!     scheme = "body-hmac"
//!     secrets = ["env:SHOP_SECRET"]
//!     map = { event_id = "/id", event_type = "/type", entity_id = "/order", version = "/version" }
//!
//!     [[effect]]
//!     kind = "upsert"
//!     when = ["order.*"]
//!     table = "orders"
//!     key = { id = "/order" }
//!     columns = { status = "/status" }
//! "#)?;
//! let read_secret = |_: &str| Ok(b"fake-0f3a9c51d7e24b68a1c5e97d3b20".to_vec());
//! let source = Source::new(definition, &read_secret)?;
//!
//! let effects: Vec<_> = source.effects_for("order.paid").map(|effect| effect.name()).collect();
//! assert_eq!(effects, ["upsert orders"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The list below has all that other crates may name.
//! `effect/kind.rs` says how to add a kind of effect.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`. If that crate exports a type, then the members
//! that only Sekali's own crates use are `#[doc(hidden)]`.

mod effect;
mod mapping;
mod source;

// What a source can hand its events to, and how it asks its provider. These open no connections.
pub mod app;
pub mod forward;
pub mod handler;
pub mod mirror;
pub mod objects;
pub mod outbox;

// What the config file says.
pub use effect::{
    EffectDefinition, EventField, FieldRef, FieldRefs, NoRow, ValueDefinition, ValuePath,
};
pub use source::{
    Addresses, ApiSettings, EnvironmentSetting, FetchCustomers, ImportSettings, Mode, Network,
    Ordering, RateLimit, ReconcileSettings, RetryConfig, SchemeRef, SecretRef, SourceDefinition,
    UnfinishedSettings, Work,
};

// Validated sources and effects.
pub use effect::{
    ColumnLookup, ColumnLookups, Effect, EffectAction, Filter, FilterSandbox, ListEffect,
    ListReader, ListRows, ParentRow, RowEffect, RowKey, Statements, StoredChild, Transition,
    WrittenTable, WrittenTables, check_name, column_signature,
};
pub use source::{Entrance, MAX_SECRET_ROWS, Resolve, SecretsQuery, Source, Sources};

// What the checks find.
pub use effect::{
    ColumnValue, EffectValues, GivenColumn, NeededRow, OrderDifference, UnknownName, ValueShape,
    clearly_matches, payment_fields, row_mismatch,
};
pub use effect::{FindTableRisks, is_replaceable_status};

// The values that are taken from an event.
pub use effect::{
    EffectPlan, PlannedList, PlannedMessage, PlannedRow, PlannedStatements, PlannedTransition,
};
pub use mapping::{
    FieldReader, IdGenerator, MappedFields, MappedKey, Mapping, MatchedRules, UnusableField,
    traceparent,
};
pub use source::{Payment, PaymentReader, hide_body_secret};

// Events that come from the provider's API.
pub use effect::{ImportWriteMask, ObjectForm};
pub use source::{
    CHANGED_BACK_HEADER, CREATED_HEADER, FETCHED, IMPORTED, NOTICE_TYPE, Notice, NoticeKind,
    ORIGIN_HEADER,
};
pub use source::{ExpectedChange, MirrorSchedule, ObjectOwner, ReadCause, is_usable_id};
