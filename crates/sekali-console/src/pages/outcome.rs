//! The progress and the outcome of a retry or replay.

use maud::{Markup, html};
use sekali_engine::store::BulkOutcome;
use sekali_model::text::url_encode;

/// The page of an outcome waits one more second between refreshes for every this many events,
/// because reading the outcome of a larger action costs more.
const EVENTS_PER_REFRESH_SECOND: i64 = 10_000;

/// How far an action is with queueing its events or messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ActionStage {
    Queueing,
    Paused,
    /// It has queued all of them.
    Queued,
    /// It will queue no more of them.
    Cancelled,
}

/// A retry or replay, with what has become of its events or messages so far.
pub(super) struct ActionProgress<'a> {
    pub(super) outcome: BulkOutcome,
    pub(super) stage: ActionStage,
    /// How many it is expected to queue.
    pub(super) total: i64,
    pub(super) destination: Option<&'a str>,
}

impl ActionProgress<'_> {
    fn has_ended(&self) -> bool {
        matches!(self.stage, ActionStage::Queued | ActionStage::Cancelled)
            && self.outcome.is_final()
    }

    /// Returns the seconds between refreshes of its page, or `None` if the outcome is final.
    pub(super) fn refresh_seconds(&self) -> Option<i64> {
        if self.has_ended() {
            None
        } else {
            Some(1 + self.total / EVENTS_PER_REFRESH_SECOND)
        }
    }

    /// Renders its state. That is green only if it has ended, and has left nothing undone.
    pub(super) fn badge(&self) -> Markup {
        let outcome = &self.outcome;
        let (tone, words) = match self.stage {
            ActionStage::Paused => ("odd", "paused"),
            ActionStage::Cancelled if outcome.failed > 0 => ("bad", "cancelled, with failures"),
            ActionStage::Cancelled => ("odd", "cancelled"),
            _ if !self.has_ended() && outcome.failed + outcome.retrying > 0 => {
                ("odd", "in progress, with failures")
            }
            _ if !self.has_ended() => ("quiet", "in progress"),
            _ if outcome.failed > 0 => ("bad", "finished with failures"),
            _ if outcome.cancelled + outcome.unknown > 0 => ("quiet", "finished"),
            _ => ("good", "finished"),
        };
        html! { span class={ "status " (tone) } { (words) } }
    }

    pub(super) fn card(&self) -> Markup {
        let outcome = &self.outcome;
        html! {
            section.card {
                div.heading role="status" { h2 { (outcome.to_string()) } (self.badge()) }
                @if !self.has_ended() {
                    progress aria-label="Progress" value=(outcome.ended()) max=(self.total) {}
                    p { ((self.total - outcome.ended()).max(0)) " to go. " a href="" { "Refresh" } }
                    @if self.destination.is_some() && outcome.pending > 0 {
                        p.about { "A paused destination gets no messages. An unreachable one gets one at a time, and the others follow when it answers." }
                    }
                }
                @if outcome.unchanged > 0 {
                    p.about { "Unchanged: the rows had these values or newer ones, or no handler had to run." }
                }
                @if !outcome.failed_events.is_empty() {
                    p {
                        "Failed:"
                        @for seq in &outcome.failed_events { " " a.id href={ "/events/" (seq) } { "#" (seq) } }
                        @if outcome.failed > outcome.failed_events.len() as i64 { " and more" }
                    }
                }
                @if let Some(id) = self.destination {
                    p { a href={ "/destinations/" (url_encode(id)) } { "Show " (id) " and its messages" } }
                } @else if outcome.retrying > 0 {
                    p { a href="/failures" { "Show the failures" } }
                }
            }
        }
    }
}
