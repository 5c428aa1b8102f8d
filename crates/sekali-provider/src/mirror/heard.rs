//! Fills a kind that the provider cannot list, from the events that were stored before the source
//! had a mirror.
//!
//! Only the ids are taken from those events. The objects come from the API, so an event that was
//! forged or never confirmed writes nothing that is wrong.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::EventPages;
use sekali_sources::mirror::{Mirror, MirrorKind};

use super::import::MirrorImport;
use super::lists::ListEnding;
use super::requests::{Answer, Requests};

const EVENTS_AT_ONCE: i64 = 100;

impl MirrorImport<'_> {
    /// Reads the objects of the stored events, from the event at which the import stands.
    pub(super) async fn read_heard_of(
        &mut self,
        kind: &Arc<MirrorKind>,
        requests: &mut Requests<'_>,
    ) -> Result<ListEnding> {
        // The unlisted objects are those that nothing has shown since this time.
        let began_ns = requests.interval().earliest_ns;
        let began_ns = *self.running(kind).place.began_ns.get_or_insert(began_ns);
        if self.progress.complete(kind).is_some() {
            return Ok(ListEnding::Complete);
        }

        while !self.is_at_limit() {
            let cursor = self.running(kind).place.cursor.clone();
            let next = ReadNamedIds {
                source: self.reader.source.id.clone(),
                kind: kind.clone(),
                after_seq: cursor.and_then(|cursor| cursor.as_i64()).unwrap_or(0),
            };
            let Some((last_seq, ids)) = self.store.read(next).await? else {
                return Ok(ListEnding::Complete);
            };

            for id in ids {
                if self.listed.insert(id.clone())
                    && let Answer::Found(observations) = requests.one(kind, &id).await?
                {
                    self.write(requests.writes(observations)).await?;
                    self.count(kind, began_ns, vec![id]);
                }
            }
            self.pages += 1;
            self.running(kind).place.cursor = Some(last_seq.into());
            self.save_now_and_then(false).await?;
        }
        Ok(ListEnding::AtLimit)
    }
}

/// Reads the next events of a source. Returns the number of the last one, and the ids of the
/// objects of one kind that they have.
struct ReadNamedIds {
    source: Arc<str>,
    kind: Arc<MirrorKind>,
    after_seq: i64,
}

impl Transaction for ReadNamedIds {
    type Output = Option<(i64, Vec<String>)>;
    const STEP: &'static str = "look for objects in the stored events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const NEXT: &str = "select seq, event_type from webhook_inbox where source = ? and seq > ? order by seq limit ?";
        let kind = &self.kind;
        let values = [
            Value::Text(&self.source),
            self.after_seq.into(),
            EVENTS_AT_ONCE.into(),
        ];
        let events = conn.query(NEXT, &values, |row| {
            Ok((row.get::<i64>("seq")?, row.get::<String>("event_type")?))
        });
        let events = events.await.step(Self::STEP)?;

        let mut ids = Vec::new();
        let of_kind = events.iter().filter(|(_, name)| kind.takes(name));
        let seqs = Vec::from_iter(of_kind.map(|(seq, _)| *seq));
        let mut pages = EventPages::new(&seqs);
        while let Some(page) = pages.next(conn).await? {
            for body in page.into_iter().filter_map(|event| event.body) {
                let event = Mirror::parse_object(&String::from_utf8_lossy(&body));
                let object = (event.as_ref()).and_then(|all| all.pointer(kind.description.at()));
                let object = object.filter(|object| kind.has(object));
                ids.extend(object.and_then(|object| kind.id_of(object)));
            }
        }
        Ok(events.last().map(|(seq, _)| (*seq, ids)))
    }
}
