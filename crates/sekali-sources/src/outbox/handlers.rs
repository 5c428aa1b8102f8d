//! Publishes messages to an application's handlers, and sends them the requests of commands.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::error::Failure;
use sekali_model::observer::Observer;

use super::{Answer, Message, Publisher, Sending};
use crate::app::{
    AppAnswer, AppEvent, AppProtocol, AppReply, AppRequest, FORWARD, LibraryAction, SignedRequest,
    TooOld,
};
use crate::forward::{ForwardSettings, Forwarder, check_target, scoped_key};
use crate::source::{IMPORTED, ORIGIN_HEADER, Source};

/// The publisher of a destination with `kind = "app"`.
/// Commands also reach the application of a forward through it.
#[derive(Clone)]
pub struct Handlers {
    destination: String,
    is_forward: bool,
    app: AppProtocol,
    forwarder: Arc<dyn Forwarder>,
    clock: Clock,
}

impl Handlers {
    /// Validates the settings and creates a publisher that sends its requests through `forwarder`.
    pub fn new(
        destination: &str,
        config: &ForwardSettings,
        secret: &[u8],
        forwarder: Arc<dyn Forwarder>,
        clock: Clock,
    ) -> Result<Self> {
        let app = check_target(&config.url, config.timeout)
            .and_then(|timeout| {
                AppProtocol::new(&config.url, secret, timeout, config.allow_private)
            })
            .map_err(|problem| Error::config("destination", problem))?;
        Ok(Self {
            destination: destination.to_owned(),
            is_forward: false,
            app,
            forwarder,
            clock,
        })
    }

    /// Returns the handlers behind a source's forward, if that has `format = "app"`.
    pub fn of_forward(source: &Source, forwarder: Arc<dyn Forwarder>) -> Option<Self> {
        let forward = source.forward()?;
        Some(Self {
            destination: FORWARD.to_owned(),
            is_forward: true,
            app: forward.app()?.clone(),
            forwarder: forward.headers.added_to(forwarder),
            clock: Clock::System,
        })
    }

    /// Returns the application's URL.
    pub fn url(&self) -> &str {
        self.app.url()
    }

    /// Returns how long the handlers may take for one event.
    pub fn timeout(&self) -> Duration {
        self.app.timeout()
    }

    /// Returns when the application has signed a request for `refresh`, in Unix seconds.
    /// Returns `None` if the signature is not that application's.
    pub fn refresh_signed_at(&self, signature: &str, body: &[u8]) -> Option<i64> {
        self.app.refresh_signed_at(signature, body)
    }

    /// Returns the request for an event, which the application has asked for and runs itself.
    pub fn signed(&self, event: &AppEvent) -> serde_json::Result<SignedRequest> {
        let request = AppRequest {
            destination: &self.destination,
            event,
            forward_key: None,
            action: None,
            wants_handlers: false,
        };
        self.app.signed(&request, self.clock.now_ms())
    }

    /// Sends an event with an action. Only commands call this.
    pub async fn ask(&self, event: &AppEvent, action: &LibraryAction) -> Result<AppReply, TooOld> {
        let Message {
            source,
            scope,
            event_id,
            ..
        } = &event.message;
        // A rollback is a trial of the real forward.
        // So it has a forward's key too, with which a handler may answer the sender.
        let forward_key = (self.is_forward && *action == LibraryAction::Rollback)
            .then(|| scoped_key(source, scope, event_id));
        let request = AppRequest {
            action: Some(action),
            forward_key: forward_key.as_deref(),
            ..self.request(event)
        };
        let reply = self.send_request(&request).await;
        if reply.is_too_old {
            Err(TooOld)
        } else {
            Ok(reply)
        }
    }

    /// Sends an event to all of its handlers, as the relay does. Only commands call this.
    pub async fn run_all(&self, event: &AppEvent) -> AppReply {
        self.send_request(&self.request(event)).await
    }

    /// Sends a message that belongs to no stored event, such as a test, and asks for the list of
    /// handlers.
    pub async fn test(&self, message: Message) -> AppReply {
        let event = AppEvent::new(message, None);
        let request = AppRequest {
            wants_handlers: true,
            ..self.request(&event)
        };
        self.send_request(&request).await
    }

    /// Like [`Self::test`], but sends the message as an imported object, to learn whether the
    /// library supports imports.
    pub async fn test_import(&self, mut message: Message) -> Result<AppReply, TooOld> {
        message
            .headers
            .insert(ORIGIN_HEADER, http::HeaderValue::from_static(IMPORTED));
        let reply = self.test(message).await;
        if reply.is_too_old {
            Err(TooOld)
        } else {
            Ok(reply)
        }
    }

    /// Calls the handlers for a stored event.
    pub async fn call(
        &self,
        event: &AppEvent,
        observer: &dyn Observer,
    ) -> Result<AppAnswer, Failure> {
        let request = self.request(event);
        let reply = self.send_request(&request).await;
        observer.handled(request.handled(&reply));
        reply.result
    }

    fn request<'r>(&'r self, event: &'r AppEvent) -> AppRequest<'r> {
        AppRequest {
            destination: &self.destination,
            event,
            forward_key: None,
            action: None,
            wants_handlers: self.app.takes_turn_to_list(self.clock.now_ms()),
        }
    }

    async fn send_request(&self, request: &AppRequest<'_>) -> AppReply {
        self.app.send(request, &*self.forwarder, &self.clock).await
    }
}

impl Publisher for Handlers {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(async move {
            Answer {
                http_status: None,
                failure: self.test(message.clone()).await.result.err(),
            }
        })
    }

    fn as_handlers(&self) -> Option<&Self> {
        Some(self)
    }
}
