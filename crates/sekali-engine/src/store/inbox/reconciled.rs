//! Lets a webhook take the place of a reconciled event that could not be applied.
//!
//! A provider's API may render an event in another version than its webhook. Payloads never change, so the webhook becomes an
//! event of its own, `ID#webhook`. The reconciled one is discarded in the same transaction, and at most one of the two runs.

use std::borrow::Cow;

use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};
use sekali_model::event::{Delivery, webhook_id};
use sekali_model::facts::EventOrigin;

use super::known::{find_known, is_same_content};
use super::{EventKey, key};

/// Gives each delivery that replaces a reconciled event, or has replaced it before, the id of the replacement.
pub(super) async fn redirect(conn: &mut Conn<'_>, all: &mut Cow<'_, [Delivery]>) -> Result<()> {
    let may_replace = |delivery: &Delivery| {
        delivery.source.has_api && delivery.event.origin == EventOrigin::Webhook
    };
    let indexes: Vec<usize> = (0..all.len())
        .filter(|index| may_replace(&all[*index]))
        .collect();
    if indexes.is_empty() {
        return Ok(());
    }
    let known = find_known(conn, indexes.iter().map(|index| key(&all[*index]))).await?;
    let mut redirected = Vec::new();
    for index in indexes {
        let delivery = &all[index];
        let Some(known) = known
            .get(&key(delivery))
            .filter(|known| known.origin == EventOrigin::Reconciled)
        else {
            continue;
        };
        let id = webhook_id(&delivery.event.event_id);
        let own: EventKey<'_> = (&delivery.source.id, &delivery.event.scope, &id);
        let may_be_new =
            delivery.only_if_known.is_none() && !is_same_content(conn, delivery, known).await?;
        // The discard comes first, because it waits for a twin on another node.
        if (may_be_new && discard_reconciled(conn, known.seq).await?)
            || !find_known(conn, [own].into_iter()).await?.is_empty()
        {
            redirected.push((index, id));
        }
    }
    for (index, id) in redirected {
        let event = &mut all.to_mut()[index].event;
        // The reconciled event may have adopted the replay key.
        (event.position.event_id, event.replay_key) = (id.clone(), None);
        event.event_id = id;
    }
    Ok(())
}

/// Discards a reconciled event that has failed or waits, unless some of it may have run. Returns whether it did.
pub async fn discard_reconciled(conn: &mut Conn<'_>, seq: i64) -> Result<bool> {
    // An application may have committed although its forward failed, or although the worker's lease expired.
    const DISCARD: &str = "update webhook_inbox set processing_status = 'discarded', status_reason = null, next_attempt_at = null, \
        error_message = 'the body from the provider''s API could not be applied, so its webhook was stored as an event of its own' \
        where seq = ? and signature_valid = 0 and response is null and (processing_status in ('dead_letter', 'discarded') \
        or (processing_status in ('failed', 'received') and status_reason is not null and next_attempt_at is not null)) \
        and not exists (select 1 from webhook_attempts a where a.inbox_seq = ? \
        and (a.status not in ('received', 'failed', 'dead_letter', 'discarded') or a.reason in ('forward_failed', 'lease_expired', 'replayed')))";
    let discarded = conn.execute(DISCARD, &[seq.into(), seq.into()]).await;
    Ok(discarded.step("discard a reconciled event")? == 1)
}
