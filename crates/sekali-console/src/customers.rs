//! The queries for customers that the console and the API share.
//! They read bodies, so they are recorded in the audit log.

use schemars::JsonSchema;
use sekali_access::Person;
use sekali_access::actor::Actor;
use sekali_model::event::CustomerKey;
use sekali_status::customers::{CustomerReader, Matches, Timeline, TimelineRequest};
use serde::Deserialize;

use super::problem::Problem;
use super::state::ConsoleState;

/// The length limit of a search text. No customer id or email address is longer.
const MAX_TEXT_CHARS: usize = 255;

/// A search for customers.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CustomerSearch {
    /// A customer's whole id, or a whole email address in any letter case.
    pub(super) q: String,
    /// Continues the look into bodies. Pass `looked_back.seq` of the previous answer.
    pub(super) look_from: Option<i64>,
}

/// A request for a customer's events.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CustomerQuery {
    /// The source's id.
    source: String,
    /// The sender's id of the customer.
    id: String,
    /// The tenant, if the source maps one.
    #[serde(default)]
    scope: String,
    /// Only events below this number. Pass `next` of the previous page.
    pub(super) before: Option<i64>,
    /// Continues the look into the bodies of older events.
    /// Pass `looked_back.seq` of the previous answer.
    look_from: Option<i64>,
    /// The numbers in `found` of the previous answer, separated by commas.
    found: Option<String>,
}

impl ConsoleState {
    /// Returns a reader of customers for a user.
    pub(super) fn customer_reader(&self, person: &Person) -> CustomerReader {
        CustomerReader {
            sources: self.sources.clone(),
            audience: self.audience(person),
        }
    }

    /// Finds customers by id or address.
    pub(super) async fn find_customers(
        &self,
        actor: &Actor,
        search: &CustomerSearch,
    ) -> Result<Matches, Problem> {
        let text = search.q.trim();
        if text.chars().count() > MAX_TEXT_CHARS {
            return Err(Problem::invalid(format!(
                "q: must be at most {MAX_TEXT_CHARS} characters"
            )));
        }

        if Matches::address_in(text).is_some() {
            actor
                .record(&self.store, "customers.search", "an email address")
                .await?;
        }

        let matches = self
            .customer_reader(&actor.person)
            .search(&self.store, text, search.look_from)
            .await?;
        for timeline in &matches.customers {
            self.audit_look(actor, timeline).await?;
        }
        Ok(matches)
    }

    /// Reads a page of a customer's events.
    pub(super) async fn customer(
        &self,
        actor: &Actor,
        query: &CustomerQuery,
    ) -> Result<Timeline, Problem> {
        let found = query
            .found
            .iter()
            .flat_map(|list| list.split(','))
            .map(str::parse);
        let request = TimelineRequest {
            customer: CustomerKey {
                source: query.source.clone(),
                scope: query.scope.clone(),
                id: query.id.clone(),
            },
            before: query.before,
            look_from: query.look_from,
            found: found
                .collect::<Result<_, _>>()
                .map_err(|_| Problem::invalid("found: must be numbers, separated by commas"))?,
        };

        let timeline = self
            .customer_reader(&actor.person)
            .timeline(&self.store, request)
            .await?;
        self.audit_look(actor, &timeline).await?;
        Ok(timeline)
    }

    /// Records in the audit log that a user saw a customer's payments.
    ///
    /// The entry names the newest event and not the customer, because the audit log outlives an
    /// erasure.
    async fn audit_look(&self, actor: &Actor, timeline: &Timeline) -> Result<(), Problem> {
        if let Some(newest) = timeline.events.first() {
            let subject = format!(
                "the customer of #{} of {}",
                newest.event.seq, timeline.source
            );
            actor.record(&self.store, "customer.look", &subject).await?;
        }
        Ok(())
    }
}
