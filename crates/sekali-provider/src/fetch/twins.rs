//! Runs only one of two twins: a thin event, and the full event that reports the same change under
//! another id.
//!
//! A shop that moves to thin events gets both for a while. One of the two ids is stored as the
//! event, and the other as a bare key, like those of `sekali import-keys`. The inbox's unique key
//! then makes any later delivery of either a duplicate.
//!
//! | the full event `f` | the thin event `t`, which names `f` |
//! | --- | --- |
//! | has not come | runs, and `f` is stored as a key |
//! | has run, or waits to | is stored as a key |
//! | is a dead letter, since it came while the source fetched | runs, and `f` is discarded |

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::apply::side_paths::fetcher::FetchResult;
use sekali_engine::store::IsStored;
use sekali_model::event::{ClaimedEvent, Delivery, NewEvent};
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_repair::import_keys::{ImportKeys, ImportedKey};
use sekali_sources::Notice;
use sekali_sources::objects::ThinEvents;

use super::{ObjectFetch, admitted};
use crate::api::envelope::to_store;
use crate::api::item::ResponseItem;
use crate::reconcile::store::AdmitListed;

impl ObjectFetch<'_> {
    /// Returns the id of a thin event's twin.
    /// A webhook may lack that id, so the event is then retrieved.
    pub(super) async fn find_twin(
        &mut self,
        thin: &ThinEvents,
        stored: &ClaimedEvent,
        notice: &Notice,
    ) -> Result<Option<String>> {
        let twin_in = |body: &[u8]| twin_id(thin, ResponseItem::parse(body)?);
        if let Some(id) = stored.body.as_deref().and_then(twin_in) {
            return Ok(Some(id));
        }

        let retrieval = thin.event.as_ref().filter(|_| thin.twin.is_some());
        let Some(request) =
            retrieval.and_then(|call| self.reader.request_by_id(call, &notice.event_id))
        else {
            return Ok(None);
        };
        let client = &mut self.reader.client;
        let usual_headers = std::mem::replace(&mut client.headers, thin.headers.clone());
        let response = client.call(&request).await;
        client.headers = usual_headers;
        let response = response?;

        // The key need not be allowed to read events, and an old event is gone.
        // But if the API merely fails, the notice waits.
        if matches!(response.status().as_u16(), 400 | 403 | 404 | 410) {
            return Ok(None);
        }
        Ok(twin_id(thin, client.json(&response)?))
    }

    pub(super) async fn admit_unless_twin_ran(
        &self,
        event: NewEvent,
        twin_id: String,
    ) -> Result<FetchResult> {
        let event_type = event.event_type.clone();
        let admit = AdmitTwin {
            deliveries: to_store(self.source, [event], self.store),
            twin_id: twin_id.clone(),
        };
        Ok(if self.store.write(admit).await? {
            admitted(&[event_type])
        } else {
            FetchResult::Done(format!("it is a duplicate of its full twin {twin_id}"))
        })
    }
}

/// Reads the id of the twin from a thin event.
pub(crate) fn twin_id(thin: &ThinEvents, event: ResponseItem<'_>) -> Option<String> {
    let id = event.at(thin.twin.as_ref()?)?.text();
    let is_usable = (1..=MAX_KEY_BYTES).contains(&id.len()) && !id.contains(char::is_control);
    is_usable.then_some(id)
}

/// Applies the table at the top of this module, and returns whether the thin event runs.
struct AdmitTwin {
    /// The thin event with its object, and nothing else.
    deliveries: Arc<[Delivery]>,
    twin_id: String,
}

impl Transaction for AdmitTwin {
    type Output = bool;
    const STEP: &'static str = "store a thin event unless its twin has run";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let Delivery { source, event, .. } = &self.deliveries[0];
        let twin = NewEvent {
            event_id: self.twin_id.clone(),
            ..event.clone()
        };

        // The lookup finds an erased twin, whose id is masked.
        // The insert decides if the twin arrives at this very moment.
        let is_first = !IsStored::of(source, &twin).run(conn).await?
            && self.store_key(conn, &self.twin_id, &event.event_id).await?;
        let runs = is_first || self.discard_unrun_twin(conn).await?;
        if runs {
            AdmitListed(self.deliveries.clone()).run(conn).await?;
        } else {
            // Without this key, a replay of the notice would run it once the provider has forgotten
            // the twin.
            self.store_key(conn, &event.event_id, &self.twin_id).await?;
        }
        Ok(runs)
    }
}

impl AdmitTwin {
    /// Stores the id of the twin that does not run, and returns whether it was new.
    async fn store_key(&self, conn: &mut Conn<'_>, id: &str, running_id: &str) -> Result<bool> {
        const EXPLAIN: &str = "update webhook_inbox set error_message = ? where source = ? and scope = ? and event_id = ?";
        let Delivery { source, event, .. } = &self.deliveries[0];
        let mut key = ImportedKey::default();
        key.scope.clone_from(&event.scope);
        id.clone_into(&mut key.event_id);
        key.event_type = Some(event.event_type.clone());

        let is_new = ImportKeys::new(&source.id, vec![key]).run(conn).await? == 1;
        if is_new {
            let why = format!("its twin {running_id} runs in its place");
            let values = [&*why, &source.id, &event.scope, id].map(Value::Text);
            conn.execute(EXPLAIN, &values).await.step(Self::STEP)?;
        }
        Ok(is_new)
    }

    /// Discards the twin if admission has refused to run it, and nobody has redriven it.
    /// Returns whether that was so.
    async fn discard_unrun_twin(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const DISCARD: &str = "update webhook_inbox set processing_status = 'discarded', status_reason = 'discarded_by_operator', \
            error_message = ?, next_attempt_at = null where source = ? and scope = ? and event_id = ? \
            and processing_status in ('dead_letter', 'discarded') and attempts = 0";
        let Delivery { source, event, .. } = &self.deliveries[0];
        let why = format!("its twin {} runs in its place", event.event_id);
        let values = [&*why, &source.id, &event.scope, &self.twin_id].map(Value::Text);
        Ok(conn.execute(DISCARD, &values).await.step(Self::STEP)? == 1)
    }
}
