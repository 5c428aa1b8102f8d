//! The destinations and forwards that call an application's handlers.

use std::sync::Arc;

use anyhow::Context as _;
use sekali_http::applications::Applications;
use sekali_sources::Sources;
use sekali_sources::forward::{ForwardFormat, Forwarder};
use sekali_sources::outbox::Handlers;
use sekali_status::handlers::{ApplicationId, ConfiguredApplication};
use sekali_status::health::ALERTS;
use sekali_status::test_delivery::AppClient;

use super::Config;

impl Config {
    /// Lists the applications. This reads no secret.
    pub fn applications(&self) -> Vec<ConfiguredApplication> {
        let effects = self
            .source
            .iter()
            .map(|source| (&*source.id, &source.effect));
        let effects = effects.chain(self.alerts.iter().map(|alerts| (ALERTS, &alerts.effect)));
        let destinations = self.destination.iter().filter(|to| self.is_app(&to.id));
        let destinations = destinations.map(|to| ConfiguredApplication {
            id: ApplicationId::of_destination(&to.id),
            sources: effects
                .clone()
                .filter(|(_, effects)| effects.iter().any(|one| one.destination() == Some(&to.id)))
                .map(|(id, _)| id.to_owned())
                .collect(),
        });

        let forwards = self
            .source
            .iter()
            .filter(|source| {
                source.forward.as_ref().map(|to| to.format) == Some(ForwardFormat::App)
            })
            .map(|source| ConfiguredApplication {
                id: ApplicationId::of_forward(&source.id),
                sources: vec![source.id.clone()],
            });

        destinations.chain(forwards).collect()
    }

    /// Creates the client with which a command calls an application.
    pub fn app_client(
        &self,
        application: ConfiguredApplication,
        sources: &Sources,
    ) -> anyhow::Result<AppClient> {
        let id = &application.id;
        let forwarder: Arc<dyn Forwarder> = Arc::new(Applications::new()?);
        let (handlers, destination) = match &id.forward_of {
            Some(source) => (
                sources
                    .get(source)
                    .and_then(|source| Handlers::of_forward(source, forwarder)),
                None,
            ),
            None => {
                let destination = self.build_destination(&id.destination, &forwarder)?;
                let publisher = destination.as_ref().and_then(|to| to.outlet.as_ref());
                (
                    publisher.and_then(|one| one.as_handlers()).cloned(),
                    destination,
                )
            }
        };

        Ok(AppClient {
            handlers: handlers.with_context(|| format!("{id} does not call handlers"))?,
            application,
            destination,
        })
    }
}
