//! Warnings about settings that are valid but probably unintended.
//! They need only the config file, and no database.

use std::time::Duration;

use sekali_model::machine::Machine;
use sekali_sources::forward::IdempotencyKey;
use sekali_sources::{Effect, Source, Sources};
use sekali_status::health::ALERTS;

use sekali_model::warning::{Warning, WarningCode, WarningCommand, WarningSearch};
use sekali_verify::{Preset, ValueSource};

use super::Config;
use super::explain::pasted;
use super::unsigned::unsigned_values;

impl Config {
    /// Lists the warnings about this configuration that a command shows.
    pub fn warnings(&self, sources: &Sources, command: WarningCommand) -> Vec<Warning> {
        // Comparing every effect with every other takes long in a large file.
        let compares_effects = command.runs(WarningSearch::Effects);
        let limits = self.limits();
        let workers = self.worker.count.unwrap_or(2);

        let mut warnings: Vec<_> = self
            .missing_event_ids()
            .chain(self.shared_keys())
            .chain(self.tenants_from_urls())
            .chain(self.implicit_missing())
            .chain(self.odd_event_types())
            .chain(self.extended_retentions())
            .collect();
        if compares_effects {
            warnings.extend(sources.risks());
        }
        warnings.extend(self.guesses(None));
        warnings.extend(self.ignored_keys(sources));
        for written in &self.source {
            if let Some(source) = sources.get(&written.id) {
                warnings.extend(unsigned_values(written, source));
            }
        }

        if sources.received().next().is_none() {
            warnings.push(Warning::new(
                WarningCode::NoSource,
                "no source is configured: every webhook will be answered 404; add a [[source]] \
                 table",
            ));
        }

        for source in sources.iter() {
            warnings.extend(repeating_types(source));
            warnings.extend(handlers_on_old_revision(source));

            let longest = source
                .effects
                .iter()
                .filter_map(Effect::timeout)
                .max()
                .unwrap_or_default()
                .max(limits.effect_timeout);
            // A lease is renewed after a third of its duration, and once more if that fails.
            if !source.effects.is_empty() && longest > limits.lease / 2 {
                let message = format!(
                    "source {}: an effect may take {longest:?}, but a worker's claim on an event \
                     (its lease) lasts {:?}, so after one failed renewal another worker can take \
                     over an event that is still running; set worker.lease to at least {:?}",
                    source.id,
                    limits.lease,
                    longest.saturating_mul(2)
                );
                warnings.push(Warning::new(WarningCode::ShortLease, message));
            }

            if compares_effects {
                warnings.extend(source.effects.iter().flat_map(|effect| {
                    races(&source.id, effect).map(|race| {
                        Warning::new(WarningCode::TransitionRace, race).about(effect.name())
                    })
                }));
            }

            if source
                .work
                .concurrency
                .is_some_and(|most| most as usize > workers)
            {
                let message = format!(
                    "source {}: worker.concurrency is higher than the number of workers per \
                     process ({workers}), so it limits nothing; lower it, or raise worker.count",
                    source.id
                );
                warnings.push(Warning::new(WarningCode::UnusedConcurrency, message));
            }
        }

        if limits.apply_budget > Duration::from_secs(1) {
            let message = format!(
                "worker.apply_budget: on SQLite, deliveries may wait up to {:?} for an answer \
                 while a worker applies events; set it to 1s or less",
                limits.apply_budget
            );
            warnings.push(Warning::new(WarningCode::LongApplyBudget, message));
        }
        warnings.extend(self.writable_secrets());

        warnings.retain(|warning| command.shows(warning.code));
        warnings
    }

    /// Warns of sources that cannot recognise a resend. Every preset names an event id.
    fn missing_event_ids(&self) -> impl Iterator<Item = Warning> {
        let without_id = self
            .source
            .iter()
            .filter(|source| source.preset.is_none() && source.map.event_id.is_none());
        without_id.map(|source| {
            let message = format!(
                "source {}: map.event_id is not set, so an event that is sent twice is applied \
                 twice; set the path of the event's id, such as event_id = \"/id\", or event_id = \
                 \"none\" if the sender has no ids",
                source.id
            );
            Warning::new(WarningCode::MissingEventId, message)
        })
    }

    /// Warns of forwards whose idempotency keys can collide.
    /// URLs with the same host and port count as one application.
    fn shared_keys(&self) -> impl Iterator<Item = Warning> {
        let unscoped = self.source.iter().filter_map(|source| {
            let forward = source.forward.as_ref()?;
            let url: http::Uri = forward.url.parse().ok()?;
            (forward.idempotency_key == IdempotencyKey::EventId)
                .then(|| (source, url.into_parts().authority))
        });

        unscoped.clone().filter_map(move |(source, application)| {
            let preset = source.preset.as_deref().and_then(Preset::find);
            let scope = source
                .map
                .scope
                .as_ref()
                .or_else(|| preset?.map.scope.as_ref());
            let other_user = if scope.is_some_and(|paths| !paths.0.is_empty()) {
                "another tenant".to_owned()
            } else {
                let (other, _) = unscoped.clone().find(|(other, authority)| {
                    other.id != source.id && *authority == application
                })?;
                format!("source {}", other.id)
            };

            let message = format!(
                "source {}: if {other_user} uses the same event id, the application gets \
                 the same Idempotency-Key and drops an event; write \
                 forward.idempotency_key = \"scoped\"",
                source.id
            );
            Some(Warning::new(WarningCode::SharedIdempotencyKey, message))
        })
    }

    /// Warns of sources that seem to have a secret for each tenant, although nothing ties a secret
    /// to its tenant.
    fn tenants_from_urls(&self) -> impl Iterator<Item = Warning> {
        let is_in_url =
            |place: &&ValueSource| matches!(place, ValueSource::Tail(_) | ValueSource::Query(_));
        let with_several = self.source.iter().filter(|source| source.secrets.len() > 1);
        with_several.filter_map(move |source| {
            let place = source.map.scope.as_ref()?.all().find(is_in_url)?;
            let message = format!(
                "each of its secrets is valid for every tenant, because the tenant comes from the \
                 URL ({place}). So any tenant can sign for another; use secrets_query instead of \
                 secrets, or accept this warning if all the secrets belong to one sender"
            );
            Some(Warning::new(WarningCode::TenantFromUrl, message).of_source(&source.id))
        })
    }

    /// Warns of optional columns that do not say what a missing field means.
    fn implicit_missing(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for source in &self.source {
            for effect in &source.effect {
                let undecided: Vec<&str> = effect
                    .columns()
                    .iter()
                    .filter(|(_, column)| column.value.optional && column.missing.is_none())
                    .map(|(name, _)| &**name)
                    .collect();
                if undecided.is_empty() {
                    continue;
                }

                let usual = source
                    .preset
                    .as_deref()
                    .and_then(Preset::find)
                    .map(|preset| {
                        format!(
                            " (for {}, init writes \"{}\")",
                            preset.title,
                            preset.payloads().missing
                        )
                    });
                let message = format!(
                    "source {}: an event that lacks a field erases its value in {} ({}); in place \
                     of optional = true, write missing = \"keep\" if an absent field means that \
                     the value is unchanged, or missing = \"null\" if it means that the value was \
                     removed{}",
                    source.id,
                    effect.table().unwrap_or_default(),
                    undecided.join(", "),
                    usual.unwrap_or_default()
                );
                warnings.push(Warning::new(WarningCode::ImplicitMissing, message));
            }
        }
        warnings
    }

    /// Warns of event types with stray characters from pasting.
    /// No event has such a type, so they would never match.
    fn odd_event_types(&self) -> impl Iterator<Item = Warning> {
        let is_odd = |text: &&String| {
            text.trim() != *text || text.chars().any(|character| pasted(character).is_some())
        };
        self.source.iter().flat_map(move |source| {
            source
                .effect
                .iter()
                .flat_map(|effect| &effect.when)
                .filter(is_odd)
                .map(|text| {
                    let id = &source.id;
                    let message = format!(
                        "source {id}: the type {text:?} has a stray character, \
                        such as a space or an invisible one; type it again in `when`"
                    );
                    Warning::new(WarningCode::OddEventType, message)
                })
        })
    }

    /// Warns of sources whose largest body does not fit into a packet of the database.
    pub fn oversized_bodies(&self, sources: &Sources, max_packet: usize) -> Vec<Warning> {
        let oversized = sources.received().filter_map(|source| {
            let max_body = source.max_body().unwrap_or(self.max_body());
            // A body is sent as base64, together with the rest of its statement.
            let needed = max_body.saturating_add(max_body / 2);
            (needed > max_packet).then(|| {
                let message = format!(
                    "source {}: bodies may have {max_body} bytes, which the database would \
                     refuse with max_allowed_packet = {max_packet}; lower server.max_body, or \
                     run: set global max_allowed_packet = {needed};",
                    source.id
                );
                Warning::new(WarningCode::PacketTooSmall, message)
            })
        });
        oversized.collect()
    }

    /// Returns a note that lists the configured sources, if `id` is neither configured nor retired.
    pub(crate) fn unknown_source_note(&self, id: &str) -> Option<String> {
        let ids = self.source.iter().map(|source| source.id.as_str());
        let retired = self.retired.iter().map(String::as_str);
        let mut known = ids.clone().chain(retired).chain([ALERTS]);
        if known.any(|known| known == id) {
            return None;
        }
        let configured = match ids.collect::<Vec<_>>() {
            ids if ids.is_empty() => "the config file has no sources".to_owned(),
            ids => format!("configured sources: {}", ids.join(", ")),
        };
        Some(format!("note: no source {id} is configured; {configured}"))
    }
}

/// Warns of effects that a replayed delivery would repeat.
fn repeating_types(source: &Source) -> impl Iterator<Item = Warning> {
    source
        .effects
        .iter()
        .filter(|effect| !effect.is_safe_to_repeat())
        .map(Some)
        .chain(source.forward().map(|_| None))
        .filter_map(|effect| {
            let types = source.repeating_types(effect);
            let message = format!(
                "source {}: {} may run twice for {}, because different events of these types can \
                 have identical bodies, so Sekali may mistake a resent request for a new event; \
                 make the effect safe to run twice, or leave these types out of `when`",
                source.id,
                effect.map_or("the forward", Effect::name),
                types.join(", ")
            );

            // Files with an effect for only these types pass `check --strict`, which fails for the
            // other code.
            let is_in_tenant = |event_type: &&str| source.repeats_only_in_tenant(event_type);
            let code = if types.iter().all(is_in_tenant) {
                WarningCode::RepeatingInTenant
            } else {
                WarningCode::RepeatingType
            };
            let warning = Warning::new(code, message);
            (!types.is_empty()).then(|| warning.about(effect.map_or("forward", Effect::name)))
        })
}

/// Describes each pair of transitions whose arrival order decides the entity's final state.
fn races(source: &str, effect: &Effect) -> impl Iterator<Item = String> {
    effect
        .machine()
        .map(Machine::races)
        .unwrap_or_default()
        .into_iter()
        .map(move |race| {
            let [one, other] = race.to;
            let [first, second] = race.ends;
            format!(
                "source {source}: {}: if the state is {}, and events for both {one} and {other} \
                 arrive, the final state is {first} or {second}, depending on which arrives first; \
                 add a transition between them if one of them should win",
                effect.name(),
                race.from
            )
        })
}

/// Warns if handlers run on an old revision of a preset.
/// A later revision renames the entities, which loses the handlers' order.
fn handlers_on_old_revision(source: &Source) -> Option<Warning> {
    let message = "this source uses an old revision of its preset, whose entity ids differ from \
        the newest revision's. If you switch later, handlers lose the order of earlier events, and \
        a late event could overwrite a newer one; write revision = 4 before the \
        handlers get their first event";
    (source.feeds_app() && source.has_newer_entities())
        .then(|| Warning::new(WarningCode::HandlersOnOldRevision, message).of_source(&source.id))
}
