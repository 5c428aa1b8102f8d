//! A worker and a database in memory.
//! The order is stored as JSON between events, as a real one stores it.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_model::event::EntityKey;
use sekali_model::placed::SharedOrder;
use sekali_model::reason::{Reason, Status};
use sekali_order::*;

use crate::events::{SCHEMA, SHAPES, Sent};

/// When the first event arrives, in milliseconds. Every event has happened by then.
pub(crate) const START: i64 = 1_000_000;

/// An event in the inbox.
struct Stored {
    sent: Sent,
    status: Status,
    attempts: Vec<PastAttempt>,
    precedes_reset: bool,
    has_body: bool,
    /// The names of the effects that it had when it was applied.
    ran: Vec<String>,
}

/// What became of an attempt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Applied(Status, Option<Reason>),
    Not(Disposition),
}

#[derive(Default)]
pub(crate) struct World {
    inbox: Vec<Stored>,
    entities: BTreeMap<EntityKey, EntityState>,
    entries: BTreeMap<EntryKey, String>,
    owners: BTreeMap<Arc<KeyShape>, Option<Arc<Owner>>>,
    /// The user's rows. Each value is the id of the event that gave it.
    pub(crate) rows: BTreeMap<RowId, BTreeMap<String, String>>,
    /// The highest sort key that an application has had for each entity, and the id of its event.
    pub(crate) latest: BTreeMap<String, (String, String)>,
    /// What was due to be sent again for handlers that follow states.
    pub(crate) resent: Vec<LatestResend>,
    /// The ids of the events whose statements, messages and handlers have run.
    pub(crate) ran: Vec<String>,
    /// How often something was missing.
    pub(crate) loads: usize,
    /// The time since [`START`].
    pub(crate) elapsed_ms: i64,
}

impl World {
    pub(crate) fn after(events: &[Sent]) -> Self {
        Self::default().then(events)
    }

    pub(crate) fn then(mut self, events: &[Sent]) -> Self {
        for sent in events {
            self.receive(sent.clone());
        }
        self
    }

    /// Stores an event, and applies it.
    pub(crate) fn receive(&mut self, mut sent: Sent) -> Ended {
        self.elapsed_ms += 1;
        sent.event.seq = self.inbox.len() as i64 + 1;
        sent.event.received_at_ms = START + self.elapsed_ms;
        if sent.event.remapped.is_untimed {
            sent.event.position.occurred_at = Some(sent.event.received_at_ms * 1_000_000);
        }

        let id = sent.event.position.event_id.clone();
        self.inbox.push(Stored {
            ran: sent
                .event
                .plans
                .iter()
                .map(|plan| plan.name.to_owned())
                .collect(),
            sent,
            status: Status::Received,
            attempts: Vec::new(),
            precedes_reset: false,
            has_body: true,
        });
        self.apply(&id)
    }

    /// Applies a stored event, perhaps once more.
    pub(crate) fn apply(&mut self, id: &str) -> Ended {
        let index = self.index_of(id);
        let mut event = self.inbox[index].sent.event.clone();
        event.is_first_attempt = self.inbox[index].attempts.is_empty();

        let now = START + self.elapsed_ms;
        let mode = DecisionMode::Apply(ApplyOptions {
            now_ms: now,
            checks_rows_first: true,
            has_version_conflict: false,
        });
        let decision = self.transact(&event, mode);
        if decision.disposition != Disposition::Apply {
            return Ended::Not(decision.disposition);
        }

        for Successor { event, freshness } in &decision.successors {
            let successor = self.stored(event.seq).sent.event.clone();
            self.transact(&successor, DecisionMode::Rewrite(*freshness));
        }
        if let Some(placement) = decision.placement {
            self.send(&event, placement);
        }

        let AppliedStatus { status, reason, .. } =
            AppliedStatus::of(&decision.effects, &decision.comparison, false);
        self.inbox[index].status = status;
        self.inbox[index].attempts.push(PastAttempt {
            started_at_ms: now,
            was_newest: status == Status::Processed && !decision.comparison.is_late(),
            is_replay: false,
            status: Some(status),
            reason,
        });
        Ended::Applied(status, reason)
    }

    /// Sends a stored event again, without applying it.
    pub(crate) fn replay_to_handlers(&mut self, id: &str) {
        let event = self.inbox[self.index_of(id)].sent.event.clone();
        let placement = self.transact(&event, DecisionMode::Replay).placement;
        self.send(&event, placement.unwrap());
    }

    /// Gives an application the keys that follow from an event.
    /// The only order with an id of its own is `o`.
    fn send(&mut self, event: &OrderEvent<'_>, mut placement: Placement) {
        let id = event.position.event_id.clone();
        let mut sent = Vec::new();
        if let Some(by_states) = placement.by_states.pop() {
            sent.push((by_states.sort_key, id));
            if let Some(LatestResend::Event { seq, sort_key }) = &by_states.resend {
                let shown = &self.stored(*seq).sent.event.position;
                sent.push((sort_key.clone(), shown.event_id.clone()));
            }
            self.resent.extend(by_states.resend);
        } else {
            sent.push((placement.sort_key.to_string(), id));
            let raised = placement.raised.into_iter();
            sent.extend(raised.map(|(other, placed)| (placed.sort_key, other.position.event_id)));
        }

        for (key, id) in sent {
            let (entity, position) = match SharedOrder::parse(&key) {
                Some(order) => ("o", order.position),
                None => (&*event.entity.entity_id, &*key),
            };
            let latest = self.latest.entry(entity.to_owned()).or_default();
            if *latest.0 <= *position {
                *latest = (position.to_owned(), id);
            }
        }
    }

    /// Gives each stored event the reports to handlers that it has among `events`.
    pub(crate) fn reconfigure(&mut self, events: &[Sent]) {
        for Stored { sent, .. } in &mut self.inbox {
            let changed = events
                .iter()
                .find(|other| other.event.position == sent.event.position)
                .unwrap();
            sent.event.handler_states = changed.event.handler_states.clone();
        }
    }

    /// Does what `sekali entities reset` does to the entity of the last event.
    pub(crate) fn reset(&mut self) {
        let last = self.inbox.last_mut().unwrap();
        last.precedes_reset = true;
        let state = self.entities.get_mut(&last.sent.event.entity).unwrap();
        state.position = None;
        state.origins = None;
        state.reset_at_ms = Some(START + self.elapsed_ms);
    }

    /// Writes a value as the application does.
    /// An item whose `person` is `theirs` belongs to every parent.
    pub(crate) fn set(&mut self, id: RowId, column: &str, value: &str) {
        self.rows
            .entry(id)
            .or_default()
            .insert(column.to_owned(), value.to_owned());
    }

    /// Replaces the plans of a stored event, as a changed configuration does.
    pub(crate) fn replan(&mut self, sent: Sent) {
        let index = self.index_of(&sent.event.position.event_id);
        self.inbox[index].sent.event.plans = sent.event.plans;
    }

    pub(crate) fn erase_body(&mut self, id: &str) {
        let index = self.index_of(id);
        self.inbox[index].has_body = false;
    }

    /// Cuts a byte from the stored order of every entity.
    pub(crate) fn damage(&mut self) {
        for state in self.entities.values_mut() {
            if let Some(json) = &mut state.origins {
                json.pop();
            }
        }
    }

    /// Describes the user's rows, such as `people a: email=e2 name=e3`.
    pub(crate) fn tables(&self) -> String {
        let describe = |(id, columns): (&RowId, &BTreeMap<String, String>)| {
            let values = columns
                .iter()
                .map(|(name, value)| format!(" {name}={value}"));
            format!(
                "{} {}:{}",
                id.shape.table,
                id.values[0].as_ref().unwrap(),
                String::from_iter(values)
            )
        };
        Vec::from_iter(self.rows.iter().map(describe)).join("; ")
    }

    /// Describes the events in the order of their arrival.
    pub(crate) fn story(&self) -> String {
        let mut story = String::new();
        for event in self.events() {
            story += &format!(
                "\n{} of {}",
                event.position.event_id, event.entity.entity_id
            );
            for plan in &event.plans {
                story += &format!(
                    ", rows {:?}",
                    Vec::from_iter(plan.rows().map(|id| &id.values[0]))
                );
                if let PlanAction::Row(row) = &plan.action {
                    story += &format!(": {:?} {:?}", row.effect.change, row.values.columns);
                }
            }
        }
        story
    }

    /// Returns the id of the event at which the `latest` handler of an entity has ended.
    pub(crate) fn latest(&self, entity_id: &str) -> &str {
        &self.latest[entity_id].1
    }

    pub(crate) fn events(&self) -> impl Iterator<Item = &OrderEvent<'static>> {
        self.inbox.iter().map(|stored| &stored.sent.event)
    }

    fn index_of(&self, id: &str) -> usize {
        self.events()
            .position(|event| event.position.event_id == id)
            .unwrap()
    }

    fn stored(&self, seq: i64) -> &Stored {
        &self.inbox[seq as usize - 1]
    }

    /// Locks what an event needs, decides it, runs its writes, and saves the order.
    fn transact(&mut self, event: &OrderEvent<'static>, mode: DecisionMode) -> Decision<'static> {
        let mut snapshot = self.locked_for(event);
        let mut decision = self
            .ask(&mut snapshot, Some(event), |snapshot| {
                decide(event, mode, snapshot)
            })
            .unwrap();

        if decision.disposition == Disposition::Apply {
            for (plan, write) in &decision.writes {
                self.write(event, *plan, write);
            }
            snapshot.record(std::mem::take(&mut decision.changes));
        }

        self.entries.extend(snapshot.entries.changed());
        self.entities.extend(snapshot.entities);
        self.owners = snapshot.owners.by_key;
        decision
    }

    pub(crate) fn snapshot(&self) -> Snapshot<'static> {
        let mut snapshot = Snapshot::new(&SCHEMA);
        snapshot.owners.by_key = self.owners.clone();
        snapshot
    }

    fn locked_for(&mut self, event: &OrderEvent<'static>) -> Snapshot<'static> {
        let mut snapshot = self.snapshot();
        for plan in &event.plans {
            let Some(id) = plan.rows().next() else {
                continue;
            };
            let owner = snapshot.infer_owner(id, event.possible_owner(plan));
            let owners = &mut snapshot.owners.by_key;
            owners
                .entry(id.shape.clone())
                .or_insert(owner.map(Arc::new));
        }

        let mut locks = self
            .ask(&mut snapshot, None, |snapshot| snapshot.locks(&[event]))
            .unwrap();
        snapshot
            .entities
            .insert(event.entity.clone(), self.entity(&event.entity));
        self.lock(&mut snapshot, &locks.rows, &[]);
        locks.add_shared(&snapshot);
        self.lock(&mut snapshot, &locks.rows, &locks.lists);

        for id in &locks.rows {
            let adopted = self.ask(&mut snapshot, None, |snapshot| snapshot.adopt(id));
            if let Some(changes) = adopted.unwrap() {
                snapshot.record(changes);
            }
        }
        snapshot
    }

    fn entity(&self, key: &EntityKey) -> EntityState {
        self.entities.get(key).cloned().unwrap_or_default()
    }

    fn lock(&self, snapshot: &mut Snapshot<'_>, rows: &[RowId], lists: &[ListId]) {
        for owner in Vec::from_iter(rows.iter().filter_map(|id| snapshot.owner_of(id))) {
            let state = self.entity(&owner);
            snapshot.entities.entry(owner).or_insert(state).is_shared = true;
        }

        let unlocked = rows.iter().filter(|id| snapshot.entries.row(id).is_none());
        let rows = snapshot.owners.with_lists(unlocked);
        for (key, entry) in snapshot.entries.to_lock(&rows, lists) {
            snapshot
                .entries
                .add(entry, self.entries.get(&key).map(String::as_str))
                .unwrap();
        }
    }

    /// Loads what a question lacks until it has an answer. Nothing may be missing twice.
    pub(crate) fn ask<T>(
        &mut self,
        snapshot: &mut Snapshot<'static>,
        event: Option<&OrderEvent<'static>>,
        question: impl Fn(&Snapshot<'static>) -> Result<T, NoDecision>,
    ) -> Result<T, NoDecision> {
        let mut loaded = std::collections::HashSet::new();
        loop {
            let needs = match question(snapshot) {
                Err(NoDecision::Missing(needs)) => needs,
                answer => return answer,
            };
            assert!(
                !needs.is_empty() && needs.iter().all(|need| !loaded.contains(need)),
                "{needs:?}"
            );

            self.loads += 1;
            for need in needs {
                self.load(snapshot, event, need.clone());
                loaded.insert(need);
            }
        }
    }

    fn load(
        &self,
        snapshot: &mut Snapshot<'static>,
        event: Option<&OrderEvent<'static>>,
        need: MissingFact,
    ) {
        let facts = &mut snapshot.facts;
        match need {
            MissingFact::LockRow(id) => self.lock(snapshot, &[id], &[]),
            MissingFact::LockList(id) => self.lock(snapshot, &[], &[id]),
            MissingFact::ListParents => {
                snapshot.list_parents = Some(vec![ListParent {
                    list: &SCHEMA.tables["items"].lists[0],
                    shape: SHAPES["people"].clone(),
                    columns: vec!["id".into()],
                }]);
            }

            MissingFact::Row(id) => {
                let json = self.entries.get(&LockedEntries::row_key(&id));
                let row = json.map(|json| SharedRow::decode(json).unwrap());
                facts.rows.insert(id, row.unwrap_or_default());
            }
            MissingFact::Entity(key) => _ = facts.entities.insert(key.clone(), self.entity(&key)),
            MissingFact::History(key) => {
                _ = facts.histories.insert(key.clone(), self.history(&key))
            }
            MissingFact::Recent(key, bounds) => {
                let [version, time] = bounds.map(|bound| Some(bound.unwrap_or(i64::MAX)));
                let mut events = self.history(&key);
                events.retain(|event| {
                    event.position.version <= version && event.position.occurred_at <= time
                });
                events.sort_by_key(|event| std::cmp::Reverse((event.position.version, event.seq)));
                events.truncate(RECENT_EVENTS);
                facts.recent.insert((key, bounds), events);
            }
            MissingFact::WaitingSince(key, version) => {
                let waiting = self.with_versions(&key, version..i64::MAX, true);
                let since = waiting.map(|event| event.received_at_ms).min();
                facts.waiting_since.insert((key, version), since);
            }

            MissingFact::Admission(name) => {
                let event = &self.inbox[self.index_of(&name.event_id)].sent.event;
                let time = AdmissionTime {
                    seq: event.seq,
                    received_at_ms: event.received_at_ms,
                };
                facts.admissions.insert(name, Some(time));
            }
            MissingFact::Attempts(seq) => {
                let attempts = self.stored(seq).attempts.clone();
                facts.attempts.insert(seq, attempts);
            }
            MissingFact::Payload(seq) => {
                _ = facts.payloads.insert(seq, Some(self.stored(seq).payload()))
            }
            MissingFact::Past(seq) => {
                let stored = self.stored(seq);
                let past = if stored.has_body {
                    Some(stored.sent.event.clone().into())
                } else {
                    None
                };
                facts.past.insert(seq, past);
            }
            MissingFact::Considered(_) => unreachable!("no replay here has a new effect"),
            MissingFact::Ran(seq) => _ = facts.ran.insert(seq, Some(self.stored(seq).ran.clone())),

            MissingFact::Answer(question) => {
                let answer = self.answer(question.clone());
                facts.answers.insert(question, answer);
            }
            MissingFact::Table(index, need) => {
                self.read_table(facts, &event.unwrap().plans[index], index, need)
            }
        }
    }

    fn read_table(
        &self,
        facts: &mut Facts<'_>,
        plan: &Plan<'_>,
        index: usize,
        need: MissingTableFact,
    ) {
        let has = |id: &RowId| self.rows.contains_key(id);
        match need {
            MissingTableFact::Found(ids) => facts
                .found
                .extend(ids.into_iter().map(|id| (id.clone(), Ok(has(&id))))),
            MissingTableFact::FoundLater(id) => _ = facts.found_later.insert(id.clone(), has(&id)),
            MissingTableFact::Exists(element) => {
                let exists = has(plan.row(element).unwrap());
                facts.exists.insert((index, element), exists);
            }
            MissingTableFact::ParentExists => _ = facts.parent_exists.insert(index, false),
            MissingTableFact::Required => _ = facts.required.insert(index, Vec::new()),
            MissingTableFact::Guarded => {
                let row = self.rows.get(plan.row(0).unwrap());
                facts
                    .guarded
                    .insert(index, row.map(|row| vec![row.get("status").cloned()]));
            }
            MissingTableFact::Children(list, _) => {
                let is_foreign = |row: &BTreeMap<String, String>| {
                    row.get("person").is_some_and(|person| person == "theirs")
                };
                let rows = self.rows.iter().filter(|(_, row)| is_foreign(row));
                facts
                    .children
                    .insert(list, rows.map(|(id, _)| id.clone()).collect());
            }
            MissingTableFact::State => unreachable!("the machine keeps its state with the entity"),
        }
    }

    fn answer(&self, question: InboxQuery) -> bool {
        match question {
            InboxQuery::WasRequeued(_) | InboxQuery::IsOtherHeld(..) => false,
            InboxQuery::HasGap(key, versions) => {
                self.with_versions(&key, versions.clone(), false).count() < versions.count()
            }
            InboxQuery::IsAnyWaiting(key, versions) => {
                self.with_versions(&key, versions, true).count() > 0
            }
        }
    }

    fn history(&self, key: &EntityKey) -> Vec<EventSummary> {
        self.inbox
            .iter()
            .filter(|stored| stored.sent.event.entity == *key)
            .map(Stored::summary)
            .collect()
    }

    /// Lists an entity's events with some versions that are pending, or else those that are not.
    fn with_versions(
        &self,
        key: &EntityKey,
        versions: std::ops::Range<i64>,
        is_pending: bool,
    ) -> impl Iterator<Item = EventSummary> {
        self.history(key).into_iter().filter(move |event| {
            event.status.unwrap().is_pending() == is_pending
                && versions.contains(&event.position.version.unwrap())
        })
    }

    fn write(&mut self, event: &OrderEvent<'_>, plan: usize, write: &PlannedWrite<'_>) {
        match write {
            PlannedWrite::Row(write) => self.write_row(event, &event.plans[plan], write),
            PlannedWrite::Leave(_, id) => _ = self.rows.remove(id),
            PlannedWrite::Statements(_) | PlannedWrite::Transition(_) | PlannedWrite::Run => {
                self.ran.push(event.position.event_id.clone())
            }
        }
    }

    fn write_row(&mut self, event: &OrderEvent<'_>, plan: &Plan<'_>, write: &RowWrite<'_>) {
        let (change, values) = values_of(plan, write.element);
        let id = values.id.clone().unwrap();
        if change == RowChange::Delete && !write.is_widened {
            self.rows.remove(&id);
            return;
        }
        if write.if_absent.is_some() && !self.rows.contains_key(&id) {
            assert_ne!(
                write.if_absent,
                Some(IfAbsent::Refill),
                "the row was checked first"
            );
            return;
        }

        let given_by = |event: &OrderEvent<'_>, change| match change {
            RowChange::Delete => None,
            _ => Some(event.position.event_id.clone()),
        };
        let mut columns: BTreeMap<_, _> = values
            .columns
            .iter()
            .map(|name| (*name, given_by(event, change)))
            .collect();
        for (name, value) in &write.replaced {
            match *value {
                Replacement::Keep => columns.remove(name),
                Replacement::Default | Replacement::Null => columns.insert(name, None),
                Replacement::Version(version) => columns.insert(name, Some(version.to_string())),
                Replacement::Past(at) => {
                    let past = &self.stored(at.seq).sent.event;
                    let (past_change, _) = values_of(&past.plans[at.plan], at.element);
                    columns.insert(name, given_by(past, past_change))
                }
            };
        }

        let row = self.rows.entry(id).or_default();
        for (name, value) in columns {
            match value {
                Some(value) => row.insert(name.to_owned(), value),
                None => row.remove(name),
            };
        }
    }
}

fn values_of<'p>(plan: &'p Plan<'_>, element: usize) -> (RowChange, &'p RowValues<'p>) {
    match &plan.action {
        PlanAction::Row(row) => (row.effect.change, &row.values),
        PlanAction::List(list) => (
            RowChange::Upsert,
            &list.values.as_ref().unwrap().rows[element],
        ),
        other => panic!("{other:?} has no rows"),
    }
}

impl Stored {
    fn summary(&self) -> EventSummary {
        let event = &self.sent.event;
        let mut position = event.position.clone();
        if event.remapped.is_untimed {
            position.occurred_at = None;
        }
        EventSummary {
            seq: event.seq,
            event_type: String::new(),
            position,
            received_at_ms: event.received_at_ms,
            status: Some(self.status),
            is_accepted_variant: event.is_accepted_variant,
            precedes_reset: self.precedes_reset,
        }
    }

    fn payload(&self) -> PayloadFacts {
        let event = &self.sent.event;
        let document = if self.has_body {
            self.sent.document.clone()
        } else {
            None
        };
        PayloadFacts {
            is_placed: event.is_timed(),
            received_at_ms: event.received_at_ms,
            remapped: event.remapped.clone(),
            has_body: self.has_body,
            sequence: event.sequence,
            document: document.map(String::into_bytes),
        }
    }
}
