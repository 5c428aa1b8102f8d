//! Effects: what applying an event does to the user's tables, declared in the configuration.
//!
//! An effect is validated once, when its source is built. For each event it is then planned, which
//! reads its values from the payload and needs no database. The worker runs the plan in the apply
//! transaction.
//!
//! | folder | holds |
//! | --- | --- |
//! | [`kind`] | one file for each kind of effect, and how to add one |
//! | [`value`] | where a value comes from, and how it is read from an event |
//! | [`check`] | the searches for effects that are valid but risky |

use std::sync::Arc;
use std::time::Duration;

use sekali_db::{SchemaCheckTarget, StatementBatch};
use sekali_model::error::Failure;
use sekali_model::event::{CUSTOMER_STATE, ClaimedEvent};
use sekali_model::machine::Machine;
use sekali_model::order::EffectOrder;
use sekali_model::pattern::{matches_pattern, patterns_overlap};
use sekali_model::reason::Reason;
use sekali_verify::{PayloadObject, Payloads, Preset, ValueSource, View};

use crate::handler::ErasedHandler;
use crate::mapping::{ActiveRules, FieldReader, Mapping};

mod check;
mod definition;
mod follow;
mod footprint;
mod imports;
mod key;
mod kind;
mod mismatch;
mod plan;
mod preset_defaults;
mod reading;
mod state_column;
mod states;
mod stored_rows;
mod tables;
pub(crate) mod value;

pub(crate) use check::needs::{SourceEffects, check_row_dependencies};
pub use check::remedy::OrderDifference;
pub(crate) use check::risks::between as risk_between;
pub use check::spelling::UnknownName;
pub use check::table_risks::{FindTableRisks, is_replaceable_status};
pub use definition::EffectDefinition;
pub use footprint::{ColumnValue, GivenColumn};
pub use imports::{ImportWriteMask, ObjectForm};
pub use key::{ColumnLookup, ColumnLookups, RowKey, column_signature};
use kind::KindFacts;
pub use kind::list::{ListEffect, ListRows, ParentRow, PlannedList};
pub(crate) use kind::message::MessageEffect;
pub use kind::message::PlannedMessage;
pub use kind::row::{NoRow, PlannedRow, RowEffect};
pub use kind::statements::{PlannedStatements, Statements};
pub use kind::transition::{PlannedTransition, Transition};
pub use kind::{EffectAction, EffectPlan};
pub use mismatch::{clearly_matches, payment_fields, row_mismatch};
pub(crate) use preset_defaults::build_effects;
pub use reading::{EffectValues, NeededRow};
pub(crate) use states::StateRule;
pub use stored_rows::{ListReader, StoredChild};
pub(crate) use tables::ordered_tables;
pub use tables::{WrittenTable, WrittenTables};
use value::ValueReader;
pub use value::column::ValueDefinition;
pub(crate) use value::column::{ColumnDefinition, ParameterDefinition};
pub(crate) use value::context::ContextPaths;
pub use value::field::{EventField, FieldRef, FieldRefs};
pub use value::filter::{Filter, FilterSandbox};
pub use value::path::ValuePath;
pub(crate) use value::path::ValuePaths;
pub use value::shape::ValueShape;

/// A validated effect with its SQL statements.
#[derive(Clone, Debug)]
pub struct Effect {
    name: String,
    when: Vec<String>,
    condition: Option<Filter>,
    order: EffectOrder,
    /// Whether the effect has `accept_fetched`. An effect that runs for each event then also runs
    /// for a thin event, although the object that was fetched for it may show a later state than
    /// the event did.
    pub(crate) accepts_fetched: bool,
    timeout: Option<Duration>,
    act: EffectAction,
    /// Why the effect lacks the preset's states, although it writes a payment's status.
    unordered_status: Option<String>,
}

impl Effect {
    /// Validates a definition and creates the effect.
    /// The caller prefixes the error with the effect's configuration path.
    pub(crate) fn from_definition(config: &EffectDefinition) -> Result<Self, String> {
        let act = EffectAction::build(config.clone())?;

        let default_order = act.description().facts().default_order;
        let order = config.order.unwrap_or(default_order);
        if order == EffectOrder::None && config.version_column.is_some() {
            return Err(
                "version_column cannot be used with order = \"none\"; remove one of them".into(),
            );
        }
        if order == EffectOrder::None && config.states.is_some() {
            return Err(
                "states decides which event wins, so it cannot be used with order = \"none\""
                    .into(),
            );
        }

        let effect = Self {
            accepts_fetched: config.accept_fetched,
            name: config.name.clone().unwrap_or_else(|| config.default_name()),
            when: config.when.clone(),
            condition: config.condition.as_deref().map(Filter::parse).transpose()?,
            order,
            timeout: config.timeout.map(Duration::from),
            act,
            unordered_status: None,
        };
        effect.check_items()?;
        effect.check_explicit(config.order.is_some())?;
        Ok(effect)
    }

    /// Refuses a path into an element if there is no list.
    fn check_items(&self) -> Result<(), String> {
        match self.paths().into_iter().find(|path| path.reads_item()) {
            Some(path) if self.list().is_none() => Err(format!(
                "{path} reads an element of a list, so the effect needs each, which is the path of \
                 that list"
            )),
            _ => Ok(()),
        }
    }

    /// Refuses an `sql` effect that does not set `order`, or that needs `no_row` and does not set
    /// it.
    fn check_explicit(&self, has_written_order: bool) -> Result<(), String> {
        let Some(statements) = self.statements() else {
            return Ok(());
        };

        let mut problems = Vec::new();
        if !has_written_order {
            problems.push(format!("order is missing; {}", check::risks::ORDER_ADVICE));
        }
        if statements.lacks_no_row() {
            problems.push(format!(
                "no_row is missing; {}",
                check::risks::NO_ROW_ADVICE
            ));
        }

        if problems.is_empty() {
            Ok(())
        } else {
            Err(problems.join(". Also, "))
        }
    }

    /// Wraps a handler in an effect, which also runs for stale events.
    pub(crate) fn from_handler(when: Vec<String>, handler: Arc<dyn ErasedHandler>) -> Self {
        Self {
            name: "handler".to_owned(),
            when,
            condition: None,
            order: EffectOrder::None,
            accepts_fetched: false,
            timeout: None,
            act: EffectAction::Handler(handler),
            unordered_status: None,
        }
    }

    /// Expands each bare `name` in `when` to also match `name.*`, if the preset's event types have
    /// actions.
    pub(crate) fn with_preset_rules(mut self, rules: &ActiveRules) -> Self {
        self.when = rules.with_actions(&self.when);
        self
    }

    /// Returns whether the effect applies to any event type that matches the pattern.
    pub fn may_match(&self, types: &str) -> bool {
        self.when.is_empty()
            || self
                .when
                .iter()
                .any(|pattern| patterns_overlap(pattern, types))
    }

    /// Returns the effect's name in decisions and logs.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the ordering rule, which decides whether the effect runs for stale events.
    pub fn order(&self) -> EffectOrder {
        self.order
    }

    /// Returns the effect's own statement timeout, if it has one.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Returns the state machine of a transition effect.
    pub fn machine(&self) -> Option<&Machine> {
        self.transition().map(|transition| &transition.machine)
    }

    /// Returns the destination of a message effect.
    pub fn destination(&self) -> Option<&str> {
        self.message().map(|message| &*message.to)
    }

    /// Returns whether the effect sends a message to an application's handlers.
    pub fn is_for_app(&self) -> bool {
        self.message().is_some_and(|message| message.is_for_app)
    }

    /// Records that the effect's destination has `kind = "app"`.
    /// The error is the name of a key that does not apply to such a destination.
    pub(crate) fn send_to_app(&mut self) -> Result<(), &'static str> {
        let EffectAction::Message(message) = &mut self.act else {
            return Ok(());
        };
        message.is_for_app = true;
        message.key_unsupported_by_app().map_or(Ok(()), Err)
    }

    /// Finds the objects of the source's preset that `follow_states` applies to.
    /// Call [`Self::send_to_app`] first.
    pub(crate) fn follow_states(
        &mut self,
        preset: Option<&Preset>,
        mapping: &Mapping,
    ) -> Result<(), String> {
        let written = self
            .message()
            .and_then(|message| message.follow_states.as_ref());
        // An effect that drops late events cannot follow states.
        if written.is_none() && (!self.is_for_app() || self.is_ordered()) {
            return Ok(());
        }
        if !self.is_for_app() {
            return Err("applies only to a destination with kind = \"app\"".into());
        }

        let payloads = mapping.payloads(preset);
        let is_sent = |object: &PayloadObject| !self.types_of(object).is_empty();
        let mut objects = follow::followed_objects(written, &payloads, is_sent)?;
        if self.is_ordered() && !objects.is_empty() {
            return Err("also needs the events that arrive late, so remove order = \
                \"latest_wins\""
                .into());
        }

        // An object is left out if the usual sort keys already order its events correctly.
        objects.retain(|object| object.is_needed(mapping));
        if let EffectAction::Message(message) = &mut self.act {
            message.followed = objects;
        }
        Ok(())
    }

    /// Returns whether the effect sends a message to handlers that follow states.
    pub fn follows_states(&self) -> bool {
        self.message()
            .is_some_and(|message| !message.followed.is_empty())
    }

    /// Returns whether the effect copies payload values into a message's topic or transformed body.
    pub(crate) fn copies_payload(&self) -> bool {
        self.message().is_some_and(MessageEffect::copies_payload)
    }

    /// Returns whether this is a transition that stores its state with the entity's position
    /// instead of in a user's column.
    pub(crate) fn keeps_state(&self) -> bool {
        self.transition()
            .is_some_and(|transition| transition.column.is_none())
    }

    /// Returns whether the effect writes rows in the order of events.
    /// Running such an effect again is harmless.
    pub fn is_ordered_row(&self) -> bool {
        self.any_row().is_some() && self.order == EffectOrder::LatestWins
    }

    /// Returns whether the effect has `order = "latest_wins"`.
    pub fn is_ordered(&self) -> bool {
        self.order == EffectOrder::LatestWins
    }

    /// Returns the effect's `states`, if it has any.
    pub fn states(&self) -> Option<&StateRule> {
        self.row()?.states.as_ref()
    }

    /// Returns whether the effect needs events to have a version or a time.
    /// An effect with `states` can order them without either.
    pub fn needs_position(&self) -> bool {
        self.is_ordered() && self.states().is_none()
    }

    /// Returns whether the effect needs events to have an entity.
    pub fn needs_entity(&self) -> bool {
        self.is_ordered() || self.keeps_state() || self.reads(EventField::EntityId)
    }

    /// Returns whether one of the effect's values is this field of the event.
    pub fn reads(&self, field: EventField) -> bool {
        self.paths()
            .contains(&&ValuePath::Field(FieldRef::Event(field)))
    }

    /// Returns whether the effect reads the body as JSON.
    pub fn reads_json(&self) -> bool {
        let is_json = |place: &ValueSource| {
            matches!(
                place,
                ValueSource::Body(_) | ValueSource::Inner(_) | ValueSource::Key(_)
            )
        };
        self.has_filter()
            || self
                .paths()
                .iter()
                .any(|path| path.places().iter().any(is_json))
    }

    /// Returns whether the effect may read or pass on a value that contains `text`.
    ///
    /// Messages, handlers and filters get the whole body, so the answer is always true for them.
    pub(crate) fn may_read_text(&self, lookup: &FieldReader<'_>, text: &str) -> bool {
        let has_text = |place: &ValueSource| matches!(lookup.view.json_at(place), Ok(Some(json)) if json.to_string().contains(text));
        self.is_handler()
            || self.message().is_some()
            || self.has_filter()
            || self
                .paths()
                .iter()
                .any(|path| path.places().iter().any(has_text))
    }

    /// Returns the jq text of the effect's condition.
    pub fn condition(&self) -> Option<&str> {
        self.condition.as_ref().map(Filter::text)
    }

    /// Returns the part of the effect that depends on its kind.
    pub fn action(&self) -> &EffectAction {
        &self.act
    }

    fn facts(&self) -> KindFacts {
        self.act.description().facts()
    }

    /// Returns whether the effect may run SQL or Rust code that a user wrote.
    pub fn runs_user_code(&self) -> bool {
        self.facts().runs_user_code
    }

    /// Returns whether the effect hands the event to code that Sekali cannot read.
    pub(crate) fn reaches_application(&self) -> bool {
        self.facts().reaches_application
    }

    /// Returns whether running the effect twice is harmless.
    pub fn is_safe_to_repeat(&self) -> bool {
        self.facts().is_safe_to_repeat
    }

    /// Returns whether the effect adds, sends or calls a handler, so that a replay must not run it
    /// again unasked. A transition with statements counts, since its states may form a cycle.
    pub fn needs_confirmation(&self) -> bool {
        !self.is_safe_to_repeat() || self.all_statements().next().is_some()
    }

    /// Returns whether the effect may change a row of `other` without naming it by the same key.
    pub fn may_reach_unnamed(&self, other: &RowKey) -> bool {
        self.act.description().may_reach_unnamed(other)
    }

    /// Returns the row that the effect upserts, updates or deletes. Returns `None` for a list.
    pub fn row(&self) -> Option<&RowEffect> {
        if self.list().is_some() {
            return None;
        }
        self.any_row().map(Arc::as_ref)
    }

    /// Like [`Self::row`], but for a list, returns the upsert of each element.
    pub fn any_row(&self) -> Option<&Arc<RowEffect>> {
        self.act.row()
    }

    /// Returns the list of an upsert with `each`.
    pub fn list(&self) -> Option<&Arc<ListEffect>> {
        if let EffectAction::List(list) = &self.act {
            Some(list)
        } else {
            None
        }
    }

    /// Returns the statements of an `sql` effect.
    pub fn statements(&self) -> Option<&Statements> {
        if let EffectAction::Statements(statements) = &self.act {
            Some(statements)
        } else {
            None
        }
    }

    /// Returns the settings of a `transition` effect.
    pub fn transition(&self) -> Option<&Transition> {
        if let EffectAction::Transition(transition) = &self.act {
            Some(transition)
        } else {
            None
        }
    }

    fn message(&self) -> Option<&MessageEffect> {
        if let EffectAction::Message(message) = &self.act {
            Some(message)
        } else {
            None
        }
    }

    /// Returns whether the effect runs Rust code, which gets the raw payload and may write any
    /// table.
    pub fn is_handler(&self) -> bool {
        matches!(self.act, EffectAction::Handler(_))
    }

    /// Returns the key by which the effect identifies rows.
    pub fn key(&self) -> Option<&RowKey> {
        self.act.description().row_key()
    }

    /// Lists the user-written SQL that the effect may run.
    pub fn all_statements(&self) -> impl Iterator<Item = &Statements> {
        let steps = self
            .transition()
            .into_iter()
            .flat_map(Transition::statements);
        self.statements().into_iter().chain(steps)
    }

    /// Lists the effect's statements that a session can install ahead of time.
    pub fn statement_batches(&self) -> impl Iterator<Item = &StatementBatch> {
        self.all_statements()
            .map(|statements| &statements.statement_batch)
    }

    /// Lists every value that the effect reads.
    fn values(&self) -> Vec<&ValueDefinition> {
        self.act.description().values()
    }

    fn paths(&self) -> Vec<&ValuePath> {
        self.values()
            .into_iter()
            .flat_map(ValueDefinition::paths)
            .collect()
    }

    /// Returns the checks to run against the schema, each with the path of its setting.
    pub(crate) fn checks(&self, payloads: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
        self.act.description().checks(payloads)
    }

    /// Returns the patterns of `when`. If there are none, the effect applies to all event types.
    pub fn type_patterns(&self) -> &[String] {
        &self.when
    }

    /// Returns whether the effect applies to an event type.
    pub fn matches(&self, event_type: &str) -> bool {
        // A customer's state looks like none of the provider's events, so an effect that was
        // written for all of those would fail on it. Handlers choose their types themselves.
        if event_type == CUSTOMER_STATE && !self.is_for_app() {
            return self.when.iter().any(|pattern| pattern == event_type);
        }
        self.when.is_empty()
            || self
                .when
                .iter()
                .any(|pattern| matches_pattern(pattern, event_type))
    }

    /// Evaluates the effect's condition. Returns true if it has none.
    pub fn matches_condition(&self, view: &View<'_>) -> Result<bool, Failure> {
        let Some(condition) = &self.condition else {
            return Ok(true);
        };
        match view.json().and_then(|json| condition.test_parsed(json)) {
            Some(holds) => Ok(holds),
            None => condition
                .test(view.document())
                .map_err(|error| error.of(&self.name)),
        }
    }

    /// Returns whether planning the effect runs a jq filter.
    fn has_filter(&self) -> bool {
        self.condition.is_some() || self.needs_filter_helper()
    }

    /// Returns whether planning the effect usually runs a jq filter in a helper process.
    pub fn needs_filter_helper(&self) -> bool {
        self.condition.as_ref().is_some_and(Filter::needs_helper)
            || self.list().is_some_and(|list| list.incomplete_if.is_some())
            || self
                .paths()
                .iter()
                .any(|path| matches!(path, ValuePath::Jq(_)))
            || self
                .message()
                .is_some_and(|message| message.transform.is_some())
    }

    /// Returns the keys, columns, parameters and states that are read from the body, each with its
    /// configured paths.
    pub fn body_fields(&self) -> Vec<(String, &ValueDefinition)> {
        self.configured_values()
            .into_iter()
            .filter(|value| value.reads_body())
            .map(|value| (value.from.to_string(), value))
            .collect()
    }

    /// Reads the effect's values from an event.
    pub fn plan(
        &self,
        event: &ClaimedEvent,
        lookup: &FieldReader<'_>,
    ) -> Result<EffectPlan, Failure> {
        if let Some(reason) = self.why_unorderable(event) {
            let message = format!("{}: {}", self.name, reason.sentence());
            return Err(Failure {
                reason,
                message,
                is_permanent: true,
                retry_after: None,
            });
        }

        let planned = self.act.plan(&ValueReader::new(event, lookup));
        planned.map_err(|failure| Failure {
            message: format!("{}: {}", self.name, failure.message),
            ..failure
        })
    }

    /// Returns why an event cannot be ordered.
    /// This happens if it was admitted under a different configuration.
    fn why_unorderable(&self, event: &ClaimedEvent) -> Option<Reason> {
        if self.is_ordered() && event.entity_id.is_empty() {
            Some(Reason::EntityMissing)
        } else if self.needs_position() && !event.position.is_placed() {
            Some(Reason::PositionMissing)
        } else {
            None
        }
    }
}

/// Validates the name of a user's table or column.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_word = |part: &str| {
        part.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            && part
                .bytes()
                .next()
                .is_some_and(|first| !first.is_ascii_digit())
    };
    let is_reserved = name.to_ascii_lowercase().starts_with("webhook_");

    if name.contains(['"', '`']) {
        return Err(format!(
            "write {name} without SQL quotes; Sekali quotes names and keeps their case"
        ));
    }
    if name.split('.').count() > 2 || !name.split('.').all(is_word) {
        return Err(format!(
            "{name} is not a valid table or column name; use letters, digits and _"
        ));
    }
    if is_reserved {
        return Err(format!(
            "{name} starts with webhook_, which is reserved for Sekali"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_smuggle_sql() {
        for name in [
            "a;drop",
            "a\"b",
            "",
            "1a",
            "a.b.c",
            "a b",
            "webhook_inbox",
            "main.é",
        ] {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert!(check_name("main.research_documents").is_ok());
    }
}
