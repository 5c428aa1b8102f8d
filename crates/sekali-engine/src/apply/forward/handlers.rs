//! Forwards an event to an application's handlers, with `format = "app"`.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::error::{Failure, chain};
use sekali_model::event::StoredAnswer;
use sekali_model::placed::Placed;
use sekali_model::reason::{Reason, Status};

use super::Forwarded;
use crate::apply::placement::{Compared, Occasion, Placing, forced_replay};
use crate::apply::prepare::{Prepared, prepare_stored};
use crate::apply::untimed::overtakers;
use crate::apply::worker::Worker;
use crate::sources::app::{App, AppAnswer, AppRequest, FORWARD};
use crate::sources::forward::{Forwarder, forward_failed, idempotency_key, stored_part};
use crate::sources::outbox::Message;
use crate::store::{lock_entities, record_positions};

impl Worker {
    /// Calls the handlers for an event, and then for each event that it shows to be newer than they were told.
    pub(super) async fn call_handlers(
        &self,
        prepared: Arc<Prepared>,
        app: &App,
        forwarder: &dyn Forwarder,
    ) -> Result<Forwarded, Failure> {
        let (source, store) = (&prepared.source, &self.claims.store);
        let place = PlaceForward(prepared.clone());
        let placed = if source.mapping.orders_by_history() {
            store.write(place).await
        } else {
            store.read(place).await
        };
        let (own, raised) = placed.map_err(|error| forward_failed(chain(&error)))?;
        let answer = self.call_once(&prepared, &own, app, forwarder).await?;
        for Raised {
            prepared,
            placed,
            is_in_flight,
        } in &raised
        {
            let Err(failure) = self.call_once(prepared, placed, app, forwarder).await else {
                continue;
            };
            // The application answers "wait" for an event that it has no receipt for. Such an event gets the higher key
            // at its own next attempt, unless that attempt has already begun.
            let was_never_handled = !is_in_flight && failure.reason == Reason::WaitingForRow;
            if !failure.is_permanent && !was_never_handled {
                let id = &prepared.event.position.event_id;
                let message = format!(
                    "this event is handled, and shows that {id} is newer; for that one, {}",
                    failure.message
                );
                return Err(Failure { message, ..failure });
            }
        }
        let usual = || {
            StoredAnswer::of(
                &source.sender.answers,
                (Status::Processed, None),
                &prepared.event.position.event_id,
            )
        };
        Ok((
            answer.response.map_or_else(usual, stored_part),
            Some(answer.summary),
        ))
    }

    async fn call_once(
        &self,
        prepared: &Prepared,
        placed: &Placed,
        app: &App,
        forwarder: &dyn Forwarder,
    ) -> Result<AppAnswer, Failure> {
        let event = &prepared.event;
        let (headers, body) = prepared.payload.clone().unwrap_or_default();
        let document = prepared.source.mapping.form_as_json(&headers, &body);
        let message = Message {
            id: String::new(),
            source: event.source.clone(),
            scope: event.scope.clone(),
            event_id: event.position.event_id.clone(),
            event_type: event.event_type.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
            topic: None,
            headers,
            body,
            is_stale: false,
            attempt: event.attempt,
            received_at: event.received_at,
            traceparent: event.traceparent.clone(),
        };
        let forward_key = idempotency_key(event);
        let request = AppRequest {
            destination: FORWARD,
            message: &message,
            placed,
            version: event.position.version,
            occurred_at: event
                .position
                .occurred_at
                .filter(|_| !prepared.remapped.is_untimed),
            document,
            forward_key: Some(&forward_key),
        };
        app.send(&request, forwarder, &self.clock)
            .await
            .map_err(|failure| Failure {
                // Events have other codes for these than messages.
                reason: match failure.reason {
                    Reason::DestinationUnavailable => Reason::ForwardFailed,
                    Reason::MessageRefused => Reason::HandlerFailed,
                    other => other,
                },
                ..failure
            })
    }
}

/// Another event that is sent again with a higher key.
struct Raised {
    prepared: Prepared,
    placed: Placed,
    is_in_flight: bool,
}

impl Raised {
    /// Returns `None` if the event cannot be sent, because its body is gone.
    fn new(prepared: Prepared, status: Option<Status>, placed: Placed) -> Option<Self> {
        let is_in_flight = match status {
            Some(Status::Received) => prepared.event.waited_for.is_none(),
            status => status == Some(Status::Processing),
        };
        prepared.payload.is_some().then_some(Self {
            prepared,
            placed,
            is_in_flight,
        })
    }
}

/// Places an event before it is forwarded. Writes only if its key depends on other events, so that those in flight find each other.
struct PlaceForward(Arc<Prepared>);

impl Transaction for PlaceForward {
    /// The event's own place, and the events that it raises.
    type Output = (Placed, Vec<Raised>);
    const STEP: &'static str = "order an event before it is forwarded";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let Self(prepared) = self;
        let (event, source) = (&prepared.event, &prepared.source);
        if let Some(key) = event
            .entity()
            .filter(|_| source.mapping.orders_by_history())
        {
            let now = conn.now_ms().await.step(Self::STEP)?;
            lock_entities(conn, std::iter::once(key.clone()), now).await?;
            record_positions(
                conn,
                std::iter::once((&key, event.position.version, event.seq)),
            )
            .await?;
        }
        let (compared, occasion) = (&Compared::read(conn, prepared).await?, Occasion::Forward);
        let placement = Placing {
            prepared,
            compared,
            occasion,
        }
        .place(conn)
        .await?;
        let mut raised = raise_overtakers(conn, prepared).await?;
        for (other, placed) in placement.raised {
            let stored = prepare_stored(conn, source, other.seq, |_| false).await?;
            raised.extend(stored.and_then(|stored| Raised::new(stored, other.status, placed)));
        }
        let own = Placed {
            sort_key: placement.sort_key,
            replayed_at: forced_replay(conn, event, None).await?,
            is_latest_only: false,
        };
        Ok((own, raised))
    }
}

/// Gives new keys to the events that overtook one without a time.
///
/// Say a restore was forwarded before the deletion that it undoes. Its key is then lower than the deletion's, and must be raised.
async fn raise_overtakers(conn: &mut Conn<'_>, untimed: &Prepared) -> Result<Vec<Raised>> {
    let (event, source) = (&untimed.event, &untimed.source);
    let Some(key) = event.entity().filter(|_| untimed.remapped.is_untimed) else {
        return Ok(Vec::new());
    };
    let mut raised = Vec::new();
    for other in overtakers(conn, &key, event.seq).await? {
        if let Some(prepared) = prepare_stored(conn, source, other.seq, |_| false).await? {
            let compared = Compared::read(conn, &prepared).await?;
            if compared.comparison.is_late() {
                continue;
            }
            let placing = Placing {
                prepared: &prepared,
                compared: &compared,
                occasion: Occasion::Forward,
            };
            let placed = Placed {
                sort_key: placing.place(conn).await?.sort_key,
                replayed_at: None,
                is_latest_only: true,
            };
            raised.extend(Raised::new(prepared, other.status, placed));
        }
    }
    Ok(raised)
}
