//! Publishes messages to an application's handlers.

use std::sync::Arc;

use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::error::Failure;
use sekali_model::placed::Placed;

use super::{Answer, Message, Publisher, Sending};
use crate::sources::app::{App, AppAnswer, AppRequest};
use crate::sources::forward::{ForwardConfig, Forwarder, check_target};

/// The publisher of a destination with `kind = "app"`.
pub struct Handlers {
    destination: String,
    app: App,
    forwarder: Arc<dyn Forwarder>,
    clock: Clock,
}

impl Handlers {
    /// Validates the settings and creates a publisher that sends its requests through `forwarder`.
    pub fn new(
        destination: &str,
        config: &ForwardConfig,
        secret: &[u8],
        forwarder: Arc<dyn Forwarder>,
        clock: Clock,
    ) -> Result<Self> {
        let app = check_target(&config.url, config.timeout)
            .and_then(|timeout| App::new(&config.url, secret, timeout, config.allow_private))
            .map_err(|problem| Error::config("destination", problem))?;
        Ok(Self {
            destination: destination.to_owned(),
            app,
            forwarder,
            clock,
        })
    }

    /// Calls the handlers.
    pub(crate) async fn call(&self, request: &AppRequest<'_>) -> Result<AppAnswer, Failure> {
        self.app.send(request, &*self.forwarder, &self.clock).await
    }
}

impl Publisher for Handlers {
    /// Sends a message that belongs to no stored event, such as a test.
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(async move {
            let request = AppRequest {
                destination: &self.destination,
                message,
                placed: &Placed::default(),
                version: None,
                occurred_at: None,
                document: None,
                forward_key: None,
            };
            Answer {
                http_status: None,
                failure: self.call(&request).await.err(),
            }
        })
    }

    fn as_handlers(&self) -> Option<&Self> {
        Some(self)
    }
}
