//! `sekali events show`: prints an event with its deliveries, attempts, messages, variants and
//! entity.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use sekali_model::reason::Detail;
use sekali_model::text::{or_dash, shell_word, time, time_ns};
use sekali_sources::app::missed_in;
use sekali_status::display::format::{columns_note, decision_text, signature};
use sekali_status::display::redact::Audience;
use sekali_status::reports::EventHistory;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

use super::EventArgs;
use crate::cli::{entities, messages};

#[derive(Debug, Args)]
pub(crate) struct ShowEventArgs {
    #[command(flatten)]
    event: EventArgs,
    /// Also print the body
    #[arg(long)]
    body: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ShowEventArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let (store, mut history) = self.event.find().await?;
        let config = self.event.config.load()?;
        Audience::with_content(config.private())
            .redact_history(&mut history, &store)
            .await?;

        let redact = config.redactor();
        let body = if self.body {
            history.checked_body()?
        } else {
            None
        };
        let redacted = body.map(|body| redact(&history.event.source, body));
        let body = redacted.as_deref().map(String::from_utf8_lossy);

        let variants = history.variants.iter().filter(|_| self.body);
        let variant_bodies = BTreeMap::from_iter(variants.filter_map(|variant| {
            let body = redact(&history.event.source, variant.body.as_ref()?);
            Some((variant.id, String::from_utf8_lossy(&body).into_owned()))
        }));

        if self.json {
            let mut value = serde_json::to_value(&history)?;
            if self.body {
                value["body"] = body.into();
            }
            if !variant_bodies.is_empty() {
                value["variant_bodies"] = serde_json::to_value(variant_bodies)?;
            }
            output::json(&value)?;
            return Ok(DONE);
        }

        print_history(&history);
        if let Some(body) = body {
            output::lines(&format!("\nBody\n{body}"));
        }
        for (id, body) in variant_bodies {
            output::lines(&format!("\nBody of variant {id}\n{body}"));
        }
        Ok(DONE)
    }
}

fn print_history(history: &EventHistory) {
    print_details(history);
    print_deliveries(history);
    print_attempts(history);
    if !history.messages.is_empty() {
        output::line("\nOutgoing messages");
        messages::print_messages(&history.messages);
        print_missed(history);
    }
    if !history.sends.is_empty() {
        output::line("\nSend attempts");
        messages::print_sends(&history.sends);
    }
    if !history.variants.is_empty() {
        print_variants(history);
    }
    if let Some(entity) = &history.entity {
        entities::print_entity(entity);
    }
}

/// Prints the commands that run the handlers which were added after the event was handled.
fn print_missed(history: &EventHistory) {
    let missed = history.messages.iter().flat_map(|message| {
        missed_in(message.message.as_deref().unwrap_or_default())
            .map(|name| (&message.destination, name))
    });
    for (to, name) in BTreeSet::from_iter(missed) {
        output::line(&format!(
            "To run {name} alone for the events that lack it: sekali events replay --to {} --handler {}",
            shell_word(to),
            shell_word(name)
        ));
    }
}

fn print_details(history: &EventHistory) {
    let event = &history.event;
    let gone = match history.body {
        Some(_) => "",
        None if history.body_damaged => " (damaged)",
        None => " (no longer stored)",
    };
    output::line(&format!(
        "Event {} (#{}) of source {}",
        event.event_id, event.seq, event.source
    ));

    let message_label = match event.status_detail {
        Some(Detail::Fetched) => "fetched",
        _ => "error",
    };
    let facts = [
        (
            "result",
            format!("{}: {}", event.result.kind, event.result.text()),
        ),
        ("tenant", event.scope.clone()),
        ("type", event.event_type.clone()),
        ("announces", history.announced().unwrap_or_default()),
        (
            "entity",
            format!("{} {}", event.entity_type, event.entity_id),
        ),
        ("version", or_dash(event.source_version)),
        ("occurred", or_dash(event.occurred_at.map(time_ns))),
        ("received", time(event.received_at)),
        ("finished", or_dash(event.processed_at.map(time))),
        ("signature", signature(event).to_owned()),
        ("content", or_dash(event.content_hash.as_deref())),
        ("source URL", or_dash(event.source_url.as_deref())),
        ("body", format!("sha256:{}{gone}", event.payload_hash)),
        (
            "status",
            format!("{} {}", event.status, event.codes().unwrap_or_default()),
        ),
        (
            "because",
            event.explanation().unwrap_or_default().to_owned(),
        ),
        (message_label, or_dash(event.error_message.as_deref())),
        ("next try", or_dash(event.next_attempt_at.map(time))),
    ];

    for (name, value) in facts
        .into_iter()
        .filter(|(_, value)| !value.trim().is_empty() && value != "-")
    {
        output::line(&format!("  {name:<11} {}", value.trim()));
    }

    if let Some(stored) = &history.headers
        && sekali_model::headers::decode(stored).is_none()
    {
        output::line(
            "  The stored headers are damaged. Restore them from a backup, or erase the event.",
        );
    }
}

fn print_deliveries(history: &EventHistory) {
    output::line("\nDeliveries");
    let rows = history.deliveries.iter().map(|delivery| {
        vec![
            time(delivery.received_at),
            delivery.outcome.clone(),
            or_dash(delivery.reason.as_deref()),
            delivery.http_status.to_string(),
            or_dash(delivery.remote_address.as_deref()),
            format!("{} µs", delivery.duration_us),
        ]
    });
    output::table(
        &["received", "outcome", "reason", "answer", "from", "took"],
        rows.collect(),
    );
}

fn print_variants(history: &EventHistory) {
    output::line("\nVariants (kept as evidence, not applied)");
    let rows = history.variants.iter().map(|variant| {
        vec![
            variant.id.to_string(),
            format!("sha256:{}", variant.payload_hash),
            variant.seen.to_string(),
            time(variant.last_at),
            or_dash(variant.decision.as_deref()),
            history.variant_words(variant).to_owned(),
        ]
    });
    output::table(
        &[
            "variant",
            "body",
            "seen",
            "last",
            "decision",
            "what arrived",
        ],
        rows.collect(),
    );
}

fn print_attempts(history: &EventHistory) {
    output::line("\nAttempts");
    let rows = history.attempts.iter().map(|attempt| {
        let decisions: Vec<_> = attempt
            .decisions
            .as_array()
            .into_iter()
            .flatten()
            .map(|decision| {
                let text = |name: &str| decision[name].as_str().unwrap_or_default().to_owned();
                let tie = decision["tie"]
                    .as_str()
                    .map(|rule| format!("(equal times: {rule} decides)"));
                let parts = [
                    decision_text(decision),
                    text("reason"),
                    tie.unwrap_or_default(),
                ]
                .into_iter()
                .filter(|part| !part.is_empty());
                format!(
                    "{}: {}",
                    text("effect"),
                    parts.collect::<Vec<_>>().join(" ")
                ) + &columns_note(decision)
            })
            .collect();

        let who = if attempt.attempt == 0 {
            "operator".to_owned()
        } else {
            attempt.attempt.to_string()
        };
        let why = attempt.message.clone().or(attempt.reason.clone());
        vec![
            time(attempt.started_at),
            who,
            attempt.status.clone(),
            or_dash(why),
            decisions.join("; "),
        ]
    });

    output::table(
        &["started", "attempt", "status", "why", "effects"],
        rows.collect(),
    );
}
