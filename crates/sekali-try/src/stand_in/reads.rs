//! Follows the reads of customers in a server's store, and makes those that `test` needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Context as _;
use sekali_db::{Database, Store, StoreSettings};
use sekali_engine::store::EventFilter;
use sekali_model::clock::Clock;
use sekali_model::event::{CUSTOMER_STATE, CustomerKey, NewEvent};
use sekali_node::config::Config;
use sekali_provider::api::ProviderApi;
use sekali_provider::customers::{CustomerFetcher, Urgency};
use sekali_sources::Source;
use sekali_status::customers::open_reads::{ListOpenReads, OpenRead};
use sekali_status::reports::messages::{MessageRow, NewestMessages};
use sekali_status::reports::{EventRow, ListEvents};

use super::{StandIn, StandInAddress, Story};
use crate::trial::mark::{Mark, is_at_work};

/// How many of the newest events are read. A storm's round has at most 100, and as many states.
const MAX_EVENTS: i64 = 300;

/// How far a server has got with the customers of the events since a [`Mark`].
pub(crate) struct ReadProgress {
    since: Mark,
    /// Whether an event has yet to ask for its read.
    has_queued_event: bool,
    reads: Vec<OpenRead>,
    /// The states, oldest first.
    pub(crate) states: Vec<EventRow>,
    /// The messages of those states.
    messages: Vec<MessageRow>,
}

impl ReadProgress {
    /// Reads the progress. It includes older reads of `customers` that the server still tries.
    pub(crate) async fn read(
        store: &Store,
        source: &str,
        since: Mark,
        customers: &BTreeSet<String>,
    ) -> anyhow::Result<Self> {
        // Work moves from an event to its read, to a state and to a message, and each exists before
        // the one before it ends. So none is missed if they are read in that order.
        let events = events_since(store, source, since).await?;
        let mut reads = store.read(ListOpenReads(source.to_owned())).await?;
        let mut states = events_since(store, source, since).await?;
        let newest = NewestMessages::new(source, since.message, i64::MAX);
        let mut messages = store.read(newest).await?;

        reads.retain(|read| {
            let is_of_customer = (read.customer.as_ref()).is_some_and(|id| customers.contains(id));
            is_new(read, since) || (is_of_customer && !read.is_given_up)
        });
        states.retain(|event| event.event_type == CUSTOMER_STATE);
        messages.retain(|message| states.iter().any(|state| state.seq == message.event_seq));
        Ok(Self {
            since,
            has_queued_event: events.iter().any(is_event_at_work),
            reads,
            states,
            messages,
        })
    }

    /// Returns why the customer of one of the events could not be read.
    pub(crate) fn problem(&self) -> Option<&str> {
        let mut new = self.reads.iter().filter(|read| is_new(read, self.since));
        new.find_map(|read| read.problem.as_deref())
    }

    /// Returns whether a state is still to come.
    pub(crate) fn is_reading(&self) -> bool {
        self.has_queued_event || !self.reads.is_empty()
    }

    /// Returns whether the server reads a customer, or applies or sends a state.
    /// A retry that is not due yet does not count. `is_called` chooses the destinations.
    pub(crate) fn is_busy(&self, is_called: impl Fn(&str) -> bool) -> bool {
        let now_ms = Clock::System.now_ms();
        let is_being_sent = |sent: &MessageRow| {
            is_called(&sent.destination)
                && is_at_work(&sent.status, &sent.reason, sent.next_attempt_at, now_ms)
        };
        self.is_reading()
            || self.states.iter().any(is_event_at_work)
            || self.messages.iter().any(is_being_sent)
    }
}

fn is_new(read: &OpenRead, since: Mark) -> bool {
    read.event_seq.is_some_and(|seq| seq > since.event)
}

fn is_event_at_work(event: &EventRow) -> bool {
    let now_ms = Clock::System.now_ms();
    is_at_work(&event.status, &event.reason, event.next_attempt_at, now_ms)
}

async fn events_since(store: &Store, source: &str, since: Mark) -> anyhow::Result<Vec<EventRow>> {
    let list = ListEvents {
        filter: EventFilter {
            source: Some(source.to_owned()),
            ..EventFilter::default()
        },
        before_seq: None,
        limit: MAX_EVENTS,
    };
    let mut events = store.read(list).await?.events;
    events.retain(|event| event.seq > since.event);
    events.reverse();
    Ok(events)
}

/// Creates a source's reader of customers. It asks a stand-in, and never sends the real key.
pub(crate) fn reader(
    config: &Config,
    source: &Arc<Source>,
    address: &StandInAddress,
) -> anyhow::Result<CustomerFetcher> {
    let mut definition = config.source_or_only(Some(&source.id))?.clone();
    if let Some(api) = &mut definition.api {
        api.url = Some(format!("http://{}{}", address.socket, address.base_path));
        api.ca_file = None;
    }
    let api = ProviderApi::for_objects(source, &definition, Box::new(|_| Ok(b"fake".to_vec())))?;
    CustomerFetcher::new(source.clone(), api).context("the source does not read customers")
}

/// Returns the last states of a story's customers, as a server would store them.
/// They are read from a stand-in at a port of its own, so `api.url` plays no part.
pub(crate) async fn last_states(
    config: &Config,
    source: &Arc<Source>,
    story: Story,
) -> anyhow::Result<Vec<NewEvent>> {
    let customers: Vec<CustomerKey> = story.read_customers.iter().cloned().collect();
    let stand_in = StandIn::start(&StandInAddress::any_port(), story).await?;
    let reader = reader(config, source, &stand_in.address)?;

    // A read keeps its position and its rate limit in a store.
    let folder = tempfile::tempdir()?;
    let database = Database::Sqlite(folder.path().join("reads.db"));
    let store = Store::open(StoreSettings::serving(database)).await?;

    let mut states = Vec::new();
    for customer in &customers {
        let fresh = reader
            .read_now(&store, customer, Urgency::Event, None)
            .await;
        let fresh =
            fresh.with_context(|| format!("could not read the customer {}", customer.id))?;
        states.push(fresh.state.into_event());
    }
    Ok(states)
}
