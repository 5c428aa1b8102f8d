//! Builds events for these tables:
//!
//! | table      | key    | columns                                      |
//! | ---------- | ------ | -------------------------------------------- |
//! | `people`   | `id`   | `email`, `name`                              |
//! | `invoices` | `id`   | `person`, which looks up `people`, `total`   |
//! | `items`    | `id`   | `person`, the parent of a list, and `count`  |
//! | `orders`   | `id`   | `fee`, `status`, with payment attempts       |

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use sekali_model::event::EntityKey;
use sekali_model::machine::Machine;
use sekali_model::order::{EffectOrder, EqualVersion, Position, Tie};
use sekali_order::*;
use sekali_verify::Change;

const TABLES: [(&str, [&str; 2]); 4] = [
    ("invoices", ["person", "total"]),
    ("items", ["count", "person"]),
    ("orders", ["fee", "status"]),
    ("people", ["email", "name"]),
];

fn strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}

pub(crate) static SCHEMA: LazyLock<OrderSchema> = LazyLock::new(|| {
    let mut schema = OrderSchema::default();
    let mut ordered = Vec::new();
    for (name, columns) in TABLES {
        let table = TableRules {
            columns: strings(&columns),
            has_deletes: ["people", "items"].contains(&name),
            ..TableRules::default()
        };
        schema.tables.insert(name.to_owned(), table);
        ordered.push(OrderedTable {
            name: name.to_owned(),
            columns: strings(&columns),
            has_opaque_writes: false,
            has_transitions: false,
            has_several_keys: false,
        });
    }

    let invoices = schema.tables.get_mut("invoices").unwrap();
    invoices.lookups.insert(("person".into(), "people".into()));

    schema
        .tables
        .get_mut("items")
        .unwrap()
        .lists
        .push(ListRules {
            name: "items".into(),
            parent: vec![("person".into(), "person".into())],
            keys: [SHAPES["items"].clone(), SHAPES["items"].clone()],
            deletes_unknown: true,
        });

    schema.tables.get_mut("orders").unwrap().guards.push(Guard {
        refunded: vec!["refunded".into()],
        column: "status".into(),
        paid: strings(&["paid"]),
        keep: strings(&["shipped"]),
        provider_states: None,
    });

    schema.sources.insert("shop".into(), ordered);
    schema
});

pub(crate) static SHAPES: LazyLock<BTreeMap<&str, Arc<KeyShape>>> = LazyLock::new(|| {
    let shape = |table: &str| KeyShape {
        table: table.to_owned(),
        columns: "id".into(),
    };
    TABLES
        .map(|(table, _)| (table, Arc::new(shape(table))))
        .into()
});

static STATES: LazyLock<States> = LazyLock::new(|| States {
    order: strings(&["pending", "paid", "expired", "partly_refunded", "refunded"]),
    paid: strings(&["paid"]),
    refunded: strings(&["partly_refunded", "refunded"]),
    failed: strings(&["expired"]),
});

static MACHINE: LazyLock<Machine> = LazyLock::new(|| {
    let steps =
        [("new", "paid"), ("paid", "shipped")].map(|(from, to)| (from.to_owned(), strings(&[to])));
    Machine::new("new", &steps.into()).unwrap()
});

/// Where a [linked](Sent::changing) event has its values.
static CHANGE: LazyLock<Change> = LazyLock::new(|| {
    serde_json::from_str(r#"{"previous": "/previous", "current": "/current"}"#).unwrap()
});

pub(crate) fn row(table: &str, id: &str) -> RowId {
    RowId {
        shape: SHAPES[table].clone(),
        values: [Some(id.to_owned())].into(),
    }
}

fn key(table: &'static str) -> EffectKey<'static> {
    static ID: LazyLock<Vec<String>> = LazyLock::new(|| strings(&["id"]));
    EffectKey {
        table,
        shape: &SHAPES[table],
        columns: &ID,
        constants: Some(&[false]),
    }
}

fn effect(table: &'static str, change: RowChange) -> RowOperation<'static> {
    RowOperation {
        key: key(table),
        change,
        version_column: None,
        waits_for_row: false,
    }
}

fn values(table: &str, id: &str, columns: &[&'static str]) -> RowValues<'static> {
    RowValues {
        id: Some(row(table, id)),
        columns: columns.to_vec(),
        ..RowValues::default()
    }
}

/// An event, and its payload if the order reads that.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) event: OrderEvent<'static>,
    pub(crate) document: Option<String>,
}

/// Starts an event of the entity `a`, which happened at this second.
pub(crate) fn at(second: i64, id: &str) -> Sent {
    let source = SourceRules {
        rules: RULES,
        equal_version: EqualVersion::TieBreak,
        sequence: None,
        tie: Tie::Id,
        tie_breakers: ConfiguredTieBreakers::default(),
        gaps: None,
        has_untimed: false,
        deletion_rank: None,
        tables: &SCHEMA.sources["shop"],
    };

    let event = OrderEvent {
        source,
        entity: EntityKey {
            source: "shop".into(),
            scope: String::new(),
            entity_type: String::new(),
            entity_id: "a".into(),
        },
        seq: 0,
        position: Position {
            occurred_at: Some(second * 1_000_000_000),
            event_id: id.to_owned(),
            ..Position::default()
        },
        received_at_ms: 0,
        sequence: None,
        remapped: RemappedEvent::default(),
        is_accepted_variant: false,
        is_first_attempt: true,
        has_waited_for_row: false,
        is_answered: false,
        needs_sort_key: true,
        handler_states: Vec::new(),
        plans: Vec::new(),
    };

    Sent {
        event,
        document: None,
    }
}

/// Starts the event `eN`, which happened at second N.
pub(crate) fn e(number: i64) -> Sent {
    at(number, &format!("e{number}"))
}

impl Sent {
    pub(crate) fn with(mut self, change: impl FnOnce(&mut OrderEvent<'static>)) -> Self {
        change(&mut self.event);
        self
    }

    pub(crate) fn of(self, entity: &str) -> Self {
        self.with(|event| event.entity.entity_id = entity.to_owned())
    }

    pub(crate) fn version(self, version: i64) -> Self {
        self.with(|event| event.position.version = Some(version))
    }

    /// Makes it report that a value changed, by which tied events are linked.
    pub(crate) fn changing(mut self, from: &str, to: &str) -> Self {
        self.document = Some(format!(
            r#"{{"previous": {{"v": "{from}"}}, "current": {{"v": "{to}"}}}}"#
        ));
        self.with(|event| event.source.sequence = Some(SenderSequence::Follows(&CHANGE, None)))
    }

    pub(crate) fn does(self, order: EffectOrder, action: PlanAction<'static>) -> Self {
        self.with(|event| {
            event.plans.push(Plan {
                name: "effect",
                order,
                action,
                failure: None,
                is_found_right: false,
                runs_afresh: false,
                is_new: false,
            });
        })
    }

    /// Changes its last plan.
    pub(crate) fn plan(self, change: impl FnOnce(&mut Plan<'static>)) -> Self {
        self.with(|event| change(event.plans.last_mut().unwrap()))
    }

    /// Changes its last plan, which is that of a row.
    pub(crate) fn row_plan(self, change: impl FnOnce(&mut RowPlan<'static>)) -> Self {
        self.plan(|plan| match &mut plan.action {
            PlanAction::Row(row) => change(row),
            other => panic!("{other:?} is no row"),
        })
    }

    pub(crate) fn writes(
        self,
        change: RowChange,
        table: &'static str,
        id: &str,
        columns: &[&'static str],
    ) -> Self {
        let plan = RowPlan {
            effect: effect(table, change),
            values: values(table, id, columns),
            parents: Parents::default(),
            states: None,
            guards: SCHEMA.tables[table].guards.iter().collect(),
        };
        self.does(EffectOrder::LatestWins, PlanAction::Row(plan))
    }

    /// Upserts the person `a`.
    pub(crate) fn upsert(self, columns: &[&'static str]) -> Self {
        self.writes(RowChange::Upsert, "people", "a", columns)
    }

    pub(crate) fn update(self, columns: &[&'static str]) -> Self {
        self.writes(RowChange::Update, "people", "a", columns)
    }

    pub(crate) fn delete(self) -> Self {
        self.writes(RowChange::Delete, "people", "a", &["email", "name"])
    }

    /// Upserts the invoice `i`, which looks up the person `a`.
    pub(crate) fn invoice(self, is_person_optional: bool) -> Self {
        let lookup = Lookup {
            name: "person",
            row: row("people", "a"),
            table: "people",
            is_optional: is_person_optional,
        };
        self.of("i")
            .writes(RowChange::Upsert, "invoices", "i", &["person", "total"])
            .row_plan(|plan| plan.values.lookups.push(lookup))
    }

    /// Adds the list of a person's items.
    pub(crate) fn items(self, person: &str, ids: &[impl AsRef<str>]) -> Self {
        let columns = ["person", "count"];
        let parents =
            BTreeMap::from([("person".to_owned(), parent_digest("person", Some(person)))]);
        let list = ListValues {
            id: SCHEMA.tables["items"].lists[0].of(&parents).unwrap(),
            parents: parents.into(),
            parent: ParentReference::ForeignKey(row("people", person), "people".into()),
            rows: ids
                .iter()
                .map(|id| values("items", id.as_ref(), &columns))
                .collect(),
            is_cut_short: false,
            failure: None,
        };

        let plan = ListPlan {
            effect: effect("items", RowChange::Upsert),
            columns: columns.into(),
            values: Some(list),
        };
        self.does(EffectOrder::LatestWins, PlanAction::List(plan))
    }

    /// Reports the state of a payment attempt of the order `o`.
    pub(crate) fn reports(self, attempt: &str, state: &str) -> Self {
        let planned = PlannedState {
            attempt: attempt.to_owned(),
            state: Some((state.to_owned(), STATES.rank_of(state))),
            is_found_right: false,
        };
        self.of(attempt)
            .writes(RowChange::Upsert, "orders", "o", &["fee", "status"])
            .row_plan(|plan| plan.states = Some((&STATES, planned)))
    }

    /// Gives its last report to handlers that follow states, too.
    /// Without an `order`, its entity is the order.
    pub(crate) fn followed(self, order: Option<&str>) -> Self {
        self.with(|event| {
            let PlanAction::Row(row) = &event.plans.last().unwrap().action else {
                panic!("it reports nothing")
            };
            let (states, planned) = row.states.clone().unwrap();
            let order = order.map(|id| ("payment", id));
            let states = Arc::new(states.clone());
            let followed =
                HandlerStateUpdate::new("app".into(), &event.entity, order, states, planned);
            event.handler_states.extend(followed);
        })
    }

    /// Runs a statement that sets columns of `people`, and names no row.
    pub(crate) fn sets(self, columns: &[&str]) -> Self {
        let write = TableWrite {
            change: RowChange::Update,
            columns: strings(columns),
        };
        let plan = StatementsPlan {
            row: None,
            writes: vec![(SCHEMA.sources["shop"].last().unwrap(), write)],
            compares_columns: true,
            only_sets: None,
            waits_for_row: false,
            lookups: Vec::new(),
        };
        self.does(EffectOrder::LatestWins, PlanAction::Statements(plan))
    }

    /// Asks for a state of a machine that goes from `new` over `paid` to `shipped`.
    /// It waits for ten seconds.
    pub(crate) fn moves_to(self, state: &str) -> Self {
        let plan = TransitionPlan {
            machine: &MACHINE,
            to: Some(state.to_owned()),
            wait_ms: 10_000,
            row: None,
            on: None,
        };
        self.does(EffectOrder::None, PlanAction::Transition(plan))
    }
}
