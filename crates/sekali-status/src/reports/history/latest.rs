//! The newest event of each entity in a source.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::payloads::StoredBody;

/// An entity's newest event, regardless of status.
#[derive(Clone, Debug, Default)]
pub struct Latest {
    /// The event's version, or the entity's current version if the event was pruned.
    pub version: Option<i64>,
    /// The event's body, if it is still stored and not damaged.
    pub body: Option<Vec<u8>>,
}

/// Reads the newest event of each entity, by entity type and id.
/// Only suitable for sources with few entities.
#[derive(Clone, Debug)]
pub struct ReadLatest {
    /// The source's stable id.
    pub source: String,
}

const VERSIONS: &str = concat!(
    "select entity_type, entity_id, version from webhook_entities where source = ? and scope = '' and ",
    super::entity_list::has_events!()
);

const NEWEST: &str = "select i.entity_type, i.entity_id, i.source_version, p.body, p.encoding, p.raw_bytes, i.payload_hash \
    from (select max(seq) as seq from webhook_inbox where source = ? and scope = '' group by entity_type, entity_id) newest \
    join webhook_inbox i on i.seq = newest.seq left join webhook_payloads p on p.seq = i.seq";

impl Transaction for ReadLatest {
    type Output = BTreeMap<(String, String), Latest>;
    const STEP: &'static str = "read the newest events of a source";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let source = [Value::Text(&self.source)];
        let mut latest: Self::Output = conn
            .query(VERSIONS, &source, |row| {
                let (version, body) = (row.get("version")?, None);
                Ok((
                    (row.get("entity_type")?, row.get("entity_id")?),
                    Latest { version, body },
                ))
            })
            .await
            .step(Self::STEP)?
            .into_iter()
            .collect();

        let newest = conn.query(NEWEST, &source, |row| {
            let version = row.get("source_version")?;
            let body = StoredBody::read(row)?.and_then(StoredBody::intact);
            Ok((
                (row.get("entity_type")?, row.get("entity_id")?),
                Latest { version, body },
            ))
        });
        for (entity, event) in newest.await.step(Self::STEP)? {
            let known = latest.entry(entity).or_default();
            if event.version >= known.version {
                *known = event;
            }
        }
        Ok(latest)
    }
}
