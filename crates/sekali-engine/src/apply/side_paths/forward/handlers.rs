//! Forwards an event to an application's handlers, with `format = "app"`.

use std::sync::Arc;

use sekali_model::error::{Failure, chain};
use sekali_model::event::StoredAnswer;
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::{Reason, Status};
use sekali_sources::app::{AppAnswer, AppProtocol, AppRequest, FORWARD};
use sekali_sources::forward::{Forwarder, forward_failed, idempotency_key, stored_part};

use super::ForwardResult;
use super::groups::ForwardOrder;
use crate::apply::prepare::{MatchedEvent, is_first_attempt};
use crate::apply::worker::Worker;
use crate::store::ReadFirstWait;

impl Worker {
    /// Calls the handlers for an event.
    /// Then calls them again for each event that it reveals to be newer than its sort key said.
    ///
    /// Example: a restore is forwarded before the deletion that it undoes, and has the lower key.
    /// When the deletion is forwarded, the restore is sent again with a higher key.
    pub(super) async fn call_handlers(
        &self,
        matched: Arc<MatchedEvent>,
        app: &AppProtocol,
        forwarder: &dyn Forwarder,
    ) -> Result<ForwardResult, Failure> {
        let ForwardOrder { placed, raised, .. } = self
            .order_forward(&matched)
            .await
            .map_err(|error| forward_failed(chain(&error)))?;
        let mut answer = self.call_once(&matched, &placed, app, forwarder).await?;

        for raised_event in &raised {
            let result = self
                .call_once(&raised_event.matched, &raised_event.placed, app, forwarder)
                .await;
            let Err(failure) = result else {
                continue;
            };

            // The application answers "wait" for an event that it has no receipt for. Such an event
            // gets the higher key at its next attempt, unless that attempt has already begun. After
            // any other temporary failure, this forward has to be retried, so that the higher key
            // is not lost.
            let was_never_handled =
                !raised_event.is_in_flight && failure.reason == Reason::WaitingForRow;
            if !failure.is_permanent && !was_never_handled {
                let id = &raised_event.matched.event.position.event_id;
                let message = format!(
                    "this event is handled, and shows that {id} is newer; for that one, {}",
                    failure.message
                );
                return Err(Failure { message, ..failure });
            }
        }

        // The sender gets a handler's response, or else the source's usual answer for a processed
        // event.
        let answer_for_sender = match answer.response.take() {
            Some(response) => stored_part(response),
            None => StoredAnswer::of(
                &matched.source.sender.answers,
                (Status::Processed, None),
                &matched.event.position.event_id,
            ),
        };
        Ok((answer_for_sender, Some(answer)))
    }

    /// Sends one event to the handlers, and reports the call to the observer.
    async fn call_once(
        &self,
        matched: &MatchedEvent,
        placed: &HandlerPosition,
        app: &AppProtocol,
        forwarder: &dyn Forwarder,
    ) -> Result<AppAnswer, Failure> {
        let mut event = matched.for_app(placed.clone(), matched.body.clone());
        if !is_first_attempt(&matched.event) {
            let first_wait = self.claims.store.read(ReadFirstWait(matched.event.seq));
            event.first_wait_ms = first_wait
                .await
                .map_err(|error| forward_failed(chain(&error)))?;
        }

        let forward_key = idempotency_key(&matched.event);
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
            // `send` returns the reason codes of messages.
            // A forwarded event has different codes for these two failures.
            reason: match failure.reason {
                Reason::DestinationUnavailable => Reason::ForwardFailed,
                Reason::MessageRefused => Reason::HandlerFailed,
                other => other,
            },
            ..failure
        })
    }
}
