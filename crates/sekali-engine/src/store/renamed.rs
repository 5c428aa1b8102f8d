//! Finds a source that has got a new id, and has kept its path.
//!
//! Events are stored under their source's id. So the sender's retry of an event that the old source
//! has applied would be new, and would be applied again.

use sekali_db::error::{Error, Result};
use sekali_db::{Conn, Store, Transaction};
use sekali_sources::{Entrance, Sources};

use super::scan::candidates::all_sources;

/// Fails if a source without events seems to replace one that has some, and is not `retired`.
///
/// A source's former path is not stored. It was the source's id, or else the `path` that the new
/// one still writes.
pub async fn check_renamed(store: &Store, sources: &Sources, retired: &[String]) -> Result<()> {
    let with_own_path = Vec::from_iter(
        sources
            .iter()
            .filter(|source| source.entrance == Entrance::Hook && source.path != *source.id),
    );
    if with_own_path.is_empty() {
        return Ok(());
    }

    let stored = store.read(StoredSources).await?;
    let is_gone = |id: &&String| sources.get(id).is_none() && !retired.contains(id);
    for source in with_own_path
        .into_iter()
        .filter(|source| !stored.iter().any(|id| **id == *source.id))
    {
        let gone = stored.iter().filter(is_gone);
        if let Some(old) = gone.max_by_key(|id| **id == source.path) {
            let problem = format!(
                "this source is new, and {old} has events but is no longer configured. If it was \
                 renamed, a retry of those events would be applied again, so keep id = {old:?}. If \
                 it is another sender, write retired = [{old:?}] in the first line of the file"
            );
            return Err(Error::config(format!("source.{}.path", source.id), problem));
        }
    }
    Ok(())
}

struct StoredSources;

impl Transaction for StoredSources {
    type Output = Vec<String>;
    const STEP: &'static str = "list the sources that have events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        all_sources(conn).await
    }
}
