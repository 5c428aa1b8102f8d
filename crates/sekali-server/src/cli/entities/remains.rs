//! Reports the data of a person that `entities erase` leaves behind.

use sekali_db::Store;
use sekali_model::event::CustomerKey;
use sekali_model::text::counted;
use sekali_repair::erasure;
use sekali_repair::erasure::{
    CountForgotten, CountUnreadable, ErasurePlan, ErasureSelection, FindEntities,
};
use sekali_sources::Sources;
use sekali_terminal::output;
use serde_json::Value;

use super::customers::{CustomerEvents, LinkedEvents, erase_entity_command, print_customers};
use super::lists::MAX_LISTED;

/// The data that an erasure plan leaves of the customers of its events.
/// It must be read before the plan is executed.
#[derive(Default)]
pub(super) struct RemainingData {
    /// The customers that have other events.
    others: Vec<CustomerEvents>,
    /// The customers that have no other events, but no erasure mark either.
    unmarked: Vec<CustomerEvents>,
    linked: LinkedEvents,
}

impl RemainingData {
    /// Reads what remains after a plan that erases a whole customer.
    pub(super) async fn of_customer(
        store: &Store,
        sources: &Sources,
        plan: &ErasurePlan,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            linked: LinkedEvents::new(&erasure::linked_events(store, sources, plan).await?),
            ..Self::default()
        })
    }

    /// Reads what remains after a plan that erases some entities.
    pub(super) async fn of_entities(
        store: &Store,
        sources: &Sources,
        plan: &ErasurePlan,
    ) -> anyhow::Result<Self> {
        let events = erasure::other_events(store, sources, plan).await?;
        let customers = CustomerEvents::list(store, events).await?;
        let (others, unmarked) = customers.into_iter().partition(CustomerEvents::has_events);
        Ok(Self {
            others,
            unmarked,
            ..Self::of_customer(store, sources, plan).await?
        })
    }

    pub(super) fn add_to(&self, json: &mut Value) {
        json["other_events"] = self.others.iter().map(CustomerEvents::json).collect();
        json["unmarked_customers"] = self.unmarked.iter().map(CustomerEvents::json).collect();
        json["linked_events"] = self.linked.json();
    }

    pub(super) fn print(&self) {
        print_customers(
            "other events of the same customer remain; erase them with the command below them",
            &self.others,
        );
        print_customers(
            "this erases every stored event of these customers, but a late event about a new \
             entity of theirs would still be stored; to prevent that, run the command below each \
             customer",
            &self.unmarked,
        );
        self.linked.print();
    }
}

/// Prints the entities, events and kept requests that stay because they also belong to another
/// person.
pub(super) fn print_shared(selection: &ErasureSelection, plan: &ErasurePlan) {
    for entity in selection.shared.iter().take(MAX_LISTED) {
        output::line(&format!(
            "{} keeps its id and its other events, because it also has events of another customer",
            entity.entity_id
        ));
    }
    for seq in selection.shared_variants.iter().take(MAX_LISTED) {
        output::line(&format!(
            "#{seq} stays, because it belongs to another customer, although one of its variants \
             names this customer; to erase the event with its variants: sekali events erase \
             '#{seq}'"
        ));
    }
    for id in plan.shared_requests.iter().take(MAX_LISTED) {
        output::line(&format!(
            "kept request {id} stays, because it also contains other events; `sekali refusals \
             admit {id}` stores those events, and an erasure with --matching deletes the whole \
             request"
        ));
    }
}

/// Prints notes about data that may be the customer's, although no stored event links it to the
/// customer.
pub(super) async fn note_what_is_left(store: &Store, customer: &CustomerKey) -> anyhow::Result<()> {
    let CustomerKey { source, scope, id } = customer.clone();
    for entity in store
        .read(FindEntities {
            source,
            scope,
            ids: vec![id],
        })
        .await?
    {
        output::note(&format!(
            "note: an entity with the same id remains; if it is the customer, run: {}",
            erase_entity_command(&entity)
        ));
    }

    if let count @ 1.. = store.read(CountUnreadable(customer.clone())).await? {
        output::note(&format!(
            "note: the customer of {} is unknown, because no customer id was stored and the body \
             was pruned; only the ids and results of those events remain",
            counted(count, "older event")
        ));
    }

    if let count @ 1.. = store.read(CountForgotten(customer.clone())).await? {
        output::note(&format!(
            "note: Sekali still stores {} whose events were pruned, so it cannot tell whether they \
             belong to this customer; look up the customer's ids in your own tables, and erase \
             them with `sekali entities erase`",
            counted(count, "entity id")
        ));
    }
    Ok(())
}
