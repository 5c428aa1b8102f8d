//! Makes one event of one state, although a webhook and the API end its id in different codes.
//!
//! Midtrans notifies `tx:expire:202`, and its API says `tx:expire:407`. Whichever comes second takes the id of the first.

use std::borrow::Cow;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::event::{Delivery, NewEvent, Sender};

use crate::store::erasures::ErasureKey;

/// Gives each delivery the id under which its event is stored, if that has another code.
pub(super) async fn adopt_stored(conn: &mut Conn<'_>, all: &mut Cow<'_, [Delivery]>) -> Result<()> {
    for index in 0..all.len() {
        let Delivery { source, event, .. } = &all[index];
        if let Some(id) = with_other_code(
            conn,
            source,
            &event.scope,
            &event.event_type,
            &event.event_id,
        )
        .await?
        {
            all.to_mut()[index].event.event_id = id;
        }
    }
    Ok(())
}

/// Reads whether the inbox has an event: under its id, with another code, or masked.
pub struct IsStored {
    pub(crate) source: Arc<Sender>,
    pub(crate) scope: String,
    pub(crate) event_type: String,
    pub(crate) event_id: String,
}

impl IsStored {
    /// Asks for an event that is about to be admitted.
    pub fn of(source: &Arc<Sender>, event: &NewEvent) -> Self {
        Self {
            source: source.clone(),
            scope: event.scope.clone(),
            event_type: event.event_type.clone(),
            event_id: event.event_id.clone(),
        }
    }
}

impl Transaction for IsStored {
    type Output = bool;
    const STEP: &'static str = "find an event by its id";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const FIND: &str =
            "select seq from webhook_inbox where source = ? and scope = ? and event_id in (?, ?)";
        let Self {
            source,
            scope,
            event_type,
            event_id,
        } = self;
        let mask = ErasureKey::read(conn)
            .await?
            .map(|key| key.event(&source.id, scope, event_id));
        let values = [
            &*source.id,
            scope,
            event_id,
            mask.as_deref().unwrap_or(event_id),
        ]
        .map(Value::Text);
        let found = conn
            .query_column::<i64>(FIND, &values)
            .await
            .step(Self::STEP)?;
        Ok(!found.is_empty()
            || with_other_code(conn, source, scope, event_type, event_id)
                .await?
                .is_some())
    }
}

async fn with_other_code(
    conn: &mut Conn<'_>,
    source: &Sender,
    scope: &str,
    event_type: &str,
    event_id: &str,
) -> Result<Option<String>> {
    const SIMILAR: &str = "select event_id from webhook_inbox where source = ? and scope = ? and event_id > ? and event_id < ?";
    let Some(parts) = source.around_code(event_type, event_id) else {
        return Ok(None);
    };
    let [from, to] = [':', ';'].map(|end| format!("{}{end}", parts.0));
    let values = [&*source.id, scope, &from, &to].map(Value::Text);
    let ids: Vec<String> = conn
        .query_column(SIMILAR, &values)
        .await
        .step("find an event by its state")?;
    if ids.iter().any(|id| id == event_id) {
        return Ok(None);
    }
    Ok(ids
        .into_iter()
        .find(|id| source.around_code(event_type, id) == Some(parts)))
}
