//! Creates and extends the tables of mirrors, for `migrate` and before a configuration is served.

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::store::mirror::{FindTables, PrepareTables};
use sekali_model::error::chain;
use sekali_sources::Sources;

/// Brings the tables of all mirrors up to date.
pub async fn prepare_mirrors(store: &Store, sources: &Sources) -> Result<()> {
    for mirror in Vec::from_iter(sources.iter().flat_map(|source| &source.mirror)) {
        let tables = store.read(FindTables(mirror.clone())).await?;
        tables.refuse_other_owners(mirror)?;
        if tables.need_preparing(mirror) {
            store.write(PrepareTables(mirror.clone())).await?;
        }
    }
    Ok(())
}

/// Like [`prepare_mirrors`], but only a wrong configuration is an error.
///
/// A restricted role may not create tables, and has to receive webhooks nevertheless.
/// `status` then names the tables that `migrate` has to create.
pub(super) async fn prepare_to_serve(store: &Store, sources: &Sources) -> Result<()> {
    match prepare_mirrors(store, sources).await {
        Err(error @ sekali_db::error::Error::Store { .. }) => {
            tracing::warn!(
                target: "sekali::run::mirror",
                event = "mirror.tables_missing",
                error = chain(&error),
                "could not create or extend the mirror's tables; run `sekali migrate` as the database's owner"
            );
            Ok(())
        }
        result => result,
    }
}
