//! Forwards an event to an application's handlers, with `format = "app"`.

use std::sync::Arc;

use sekali_model::error::{Failure, chain};
use sekali_model::event::StoredAnswer;
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::{Reason, Status};

use super::ForwardResult;
use super::groups::{ForwardOrder, RaisedEvent};
use crate::apply::prepare::MatchedEvent;
use crate::apply::worker::Worker;
use crate::sources::app::{AppAnswer, AppProtocol, AppRequest, FORWARD};
use crate::sources::forward::{Forwarder, forward_failed, idempotency_key, stored_part};

impl Worker {
    /// Calls the handlers for an event, and then for each event that it shows to be newer than they were told.
    pub(super) async fn call_handlers(
        &self,
        prepared: Arc<MatchedEvent>,
        app: &AppProtocol,
        forwarder: &dyn Forwarder,
    ) -> Result<ForwardResult, Failure> {
        let (source, order) = (&prepared.source, self.order_forward(&prepared).await);
        let ForwardOrder {
            placed: own,
            raised,
            ..
        } = order.map_err(|error| forward_failed(chain(&error)))?;
        let mut answer = self.call_once(&prepared, &own, app, forwarder).await?;
        for RaisedEvent {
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
            answer.response.take().map_or_else(usual, stored_part),
            Some(answer),
        ))
    }

    async fn call_once(
        &self,
        prepared: &MatchedEvent,
        placed: &HandlerPosition,
        app: &AppProtocol,
        forwarder: &dyn Forwarder,
    ) -> Result<AppAnswer, Failure> {
        let (event, forward_key) = (
            prepared.for_app(placed.clone(), prepared.body.clone()),
            idempotency_key(&prepared.event),
        );
        let request = AppRequest {
            destination: FORWARD,
            event: &event,
            forward_key: Some(&forward_key),
            action: None,
            wants_handlers: app.takes_turn_to_list(self.clock.now_ms()),
        };
        let reply = app.send(&request, forwarder, &self.clock).await;
        self.claims.observer.handled(request.handled(&reply));
        reply.result.map_err(|failure| Failure {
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
