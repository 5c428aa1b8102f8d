//! Builds reconcilers from the sources' `api` and `reconcile` tables.

use sekali_db::error::{Error, Result};
use sekali_engine::sources::source::Sources;
use sekali_ops::reconcile::Reconciler;

use super::Config;

impl Config {
    /// Builds the reconciler of one source.
    pub(crate) fn reconciler(&self, sources: &Sources, id: &str) -> Result<Reconciler> {
        let (source, settings) = sources
            .get(id)
            .zip(self.source.iter().find(|source| source.id == id))
            .ok_or_else(|| Error::NotFound {
                what: "source",
                name: id.to_owned(),
            })?;
        let resolver = self.resolver.clone();
        let read_secret = Box::new(move |reference: &str| resolver.secret(reference));
        Reconciler::from_definition(
            source.clone(),
            settings,
            self.retention_of(id).keys_ms,
            read_secret,
        )
        .map_err(|error| self.placed(error))
    }

    /// Builds the reconcilers that have a schedule. The server needs no API key for the others.
    pub(crate) fn scheduled_reconcilers(&self, sources: &Sources) -> Result<Vec<Reconciler>> {
        self.source
            .iter()
            .filter(|source| {
                source
                    .reconcile
                    .as_ref()
                    .is_some_and(|reconcile| reconcile.every.is_some())
            })
            .map(|source| self.reconciler(sources, &source.id))
            .collect()
    }

    /// Validates the tables of all sources that have one.
    pub(crate) fn check_reconcilers(&self, sources: &Sources) -> Result<()> {
        self.source
            .iter()
            .filter(|source| source.api.is_some() || source.reconcile.is_some())
            .try_for_each(|source| self.reconciler(sources, &source.id).map(drop))
    }
}
