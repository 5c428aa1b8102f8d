//! Stops counting a refused delivery as owed when its body is admitted, or is sent again.
//!
//! An outage's row lists the hashes of the owed bodies, and is deleted when nothing is owed.
//!
//! A resend is not recognised if the sender has changed the body. Nor is a batch, since only its
//! events' hashes are stored. Both stay owed until a reconcile or an operator settles the outage.

use std::collections::HashSet;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, from_row};

const STEP: &str = "find the refused deliveries that have arrived since";
/// The most deliveries that one round compares with an outage.
const PAGE_LEN: i64 = 100_000;
/// Ids do not commit in order, so deliveries are compared again until they are this old.
const SETTLE_MS: i64 = 60_000;

/// The start of a body's SHA-256.
pub(super) type BodyKey = [u8; 8];

pub(super) fn body_key(payload_hash: &[u8]) -> BodyKey {
    payload_hash.first_chunk().copied().unwrap_or_default()
}

/// What one period with a wrong secret still owes.
#[derive(Clone)]
pub(super) struct OwedDeliveries {
    pub(super) source: String,
    /// When the period began. Together with the source, it names the outage's row.
    pub(super) first_at: i64,
    /// How many are owed, including those whose bodies are not known.
    pub(super) count: i64,
    pub(super) bodies: Vec<BodyKey>,
    /// The id of the last delivery that was compared with the bodies.
    pub(super) compared_to: i64,
}

impl OwedDeliveries {
    /// Removes these bodies. Returns whether any of them was owed.
    fn remove(&mut self, arrived: &HashSet<BodyKey>) -> bool {
        let removed = self.bodies.extract_if(.., |body| arrived.contains(body));
        let removed = removed.count() as i64;
        self.count -= removed;
        removed > 0
    }

    /// Writes the outage's row, unless its count is no longer `stored_count`. Another node has then
    /// been faster, and the next round compares the same deliveries again.
    pub(super) async fn save(&self, conn: &mut Conn<'_>, stored_count: i64) -> Result<()> {
        const ROW: &str =
            "where kind = 'secret_wrong' and subject = ? and first_at = ? and refused = ?";
        let (change, mut values) = if self.count == 0 {
            ("delete from webhook_outages", Vec::new())
        } else {
            let bodies = Value::Bytes(self.bodies.as_flattened());
            (
                "update webhook_outages set refused = ?, owed_bodies = ?, compared_to = ?",
                vec![self.count.into(), bodies, self.compared_to.into()],
            )
        };

        values.extend([
            Value::Text(&self.source),
            self.first_at.into(),
            stored_count.into(),
        ]);
        let sql = format!("{change} {ROW}");
        conn.execute(&sql, &values).await.step(STEP).map(drop)
    }
}

/// Removes the body of an admitted request from the owed ones.
pub(super) async fn remove_admitted(
    conn: &mut Conn<'_>,
    source: &str,
    body: BodyKey,
) -> Result<()> {
    for mut owed in ListOwed.run(conn).await? {
        let stored_count = owed.count;
        if owed.source == source && owed.remove(&HashSet::from([body])) {
            owed.save(conn, stored_count).await?;
        }
    }
    Ok(())
}

/// Removes the owed bodies that their senders have delivered since the last call.
pub(super) async fn remove_resent(store: &Store) -> Result<()> {
    for stored in store.read(ListOwed).await? {
        let owed = store.read(CompareNext(stored.clone())).await?;
        if (owed.count, owed.compared_to) != (stored.count, stored.compared_to) {
            let stored_count = stored.count;
            store.write(SaveOwed { owed, stored_count }).await?;
        }
    }
    Ok(())
}

/// Lists the outages that owe a known body.
struct ListOwed;

impl Transaction for ListOwed {
    type Output = Vec<OwedDeliveries>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const OWED: &str = "select subject, first_at, refused, owed_bodies, compared_to from webhook_outages \
            where kind = 'secret_wrong' and length(owed_bodies) > 0";
        let rows = conn.query(OWED, &[], |row| {
            Ok(from_row!(row => OwedDeliveries {
                source: row.get("subject")?,
                count: row.get("refused")?,
                bodies: row.get::<Vec<u8>>("owed_bodies")?.as_chunks().0.to_vec(),
                first_at, compared_to,
            }))
        });
        rows.await.step(STEP)
    }
}

/// Compares an outage with the next deliveries, and returns what it owes after them.
struct CompareNext(OwedDeliveries);

impl Transaction for CompareNext {
    type Output = OwedDeliveries;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<OwedDeliveries> {
        const NEXT: &str = "select id, source, received_at, inbox_seq, payload_hash from webhook_deliveries \
            where id > ? order by id limit ?";
        let mut owed = self.0.clone();
        let settled_ms = conn.now_ms().await.step(STEP)? - SETTLE_MS;

        let values = [owed.compared_to.into(), PAGE_LEN.into()];
        let deliveries = conn.query(NEXT, &values, |row| {
            let is_stored = row.get::<Option<i64>>("inbox_seq")?.is_some();
            let is_own = row.get::<String>("source")? == self.0.source;
            let body = match row.get::<Option<Vec<u8>>>("payload_hash")? {
                Some(hash) if is_own && is_stored => Some(body_key(&hash)),
                _ => None,
            };
            Ok((row.get::<i64>("id")?, row.get::<i64>("received_at")?, body))
        });

        let mut arrived = HashSet::new();
        for (id, received_at, body) in deliveries.await.step(STEP)? {
            arrived.extend(body);
            if received_at < settled_ms {
                owed.compared_to = id;
            }
        }
        owed.remove(&arrived);
        Ok(owed)
    }
}

struct SaveOwed {
    owed: OwedDeliveries,
    stored_count: i64,
}

impl Transaction for SaveOwed {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        self.owed.save(conn, self.stored_count).await
    }
}
