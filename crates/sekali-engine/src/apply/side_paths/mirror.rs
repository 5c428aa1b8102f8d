//! Writes the objects of a claim's events to their sources' mirrors.
//!
//! That is committed before the events run, and whatever becomes of them. So an effect that fails
//! or waits does not keep a row out of the mirror, and a handler finds its event's row there. If
//! the process dies between the two commits, the event writes the same state again.

use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;
use sekali_model::facts::AllowedEffects;
use sekali_model::reason::Reason;

use crate::apply::prepare::MatchedEvent;
use crate::apply::worker::Worker;
use crate::store::mirror::MirrorWrite;

/// How far the provider's clock may be ahead of ours.
/// An event with a later time would keep every other state out of its row until then.
const MAX_SKEW_MS: i64 = 300_000;

impl Worker {
    /// Writes the objects of these events, and notes the outcome in each event.
    pub(crate) async fn write_mirrors(&self, events: &mut [MatchedEvent]) -> Result<()> {
        for writer in self.mirrors.iter() {
            let mut writes = Vec::new();
            // An event's first write is about its own object, and the others about those inside.
            let mut own_writes = Vec::new();
            for matched in events.iter_mut() {
                if matched.source.id != writer.mirror.source || !is_for_mirror(matched) {
                    continue;
                }
                let MatchedEvent { event, body, .. } = &*matched;
                let observations =
                    writer
                        .mirror
                        .observe_event(&event.event_type, body, time_of(event));
                if !observations.is_empty() {
                    own_writes.push((matched, writes.len()));
                    writes.extend(observations.into_iter().map(MirrorWrite::from));
                }
            }

            let written = writer.write(&self.claims.store, writes).await?;
            if written.iter().any(|written| written.is_due) {
                self.reads_due.send_replace(());
            }
            for (matched, index) in own_writes {
                matched.mirrored = Some(written[index].clone());
            }
        }
        Ok(())
    }
}

/// Returns when an event happened, in nanoseconds UTC.
fn time_of(event: &ClaimedEvent) -> i64 {
    let [received_ns, at_most_ns] =
        [0, MAX_SKEW_MS].map(|ms| (event.received_at + ms).saturating_mul(1_000_000));
    event
        .position
        .occurred_at
        .unwrap_or(received_ns)
        .min(at_most_ns)
}

fn is_for_mirror(matched: &MatchedEvent) -> bool {
    let event = &matched.event;
    // An event that waits is tried again and again, and each try could ask for a read.
    let has_waited = matches!(
        event.waited_for,
        Some(Reason::WaitingForRow | Reason::EffectFailed)
    );
    matched.excluded.is_none()
        && event.allowed_effects == AllowedEffects::All
        && event.chosen_effects.is_none()
        && !has_waited
}
