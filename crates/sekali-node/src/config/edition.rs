//! The line `edition = 2`: the defaults that it fills in, and what it would change for a file
//! without it.

use sekali_model::edition::Edition;
use sekali_model::order::EffectOrder;
use sekali_model::warning::WarningCode;
use sekali_sources::{Effect, Source, SourceDefinition, Sources};
use sekali_verify::Preset;

use super::Config;

impl Config {
    /// Fills in the defaults of the file's edition, so that the code that reads a setting does not
    /// depend on the edition.
    pub(super) fn apply_edition(&mut self) {
        if self.edition < Edition::Second {
            return;
        }
        for source in &mut self.source {
            source.edition = Some(self.edition);
            source.apply_edition();
        }
        for destination in &mut self.destination {
            destination.apply_second_edition();
        }
        self.metrics.negative_buckets.get_or_insert(false);
    }

    /// Lists what a later edition would change, each with the key that keeps today's behaviour.
    pub fn edition_changes(&self, edition: Edition, sources: &Sources) -> Vec<String> {
        if self.edition >= edition {
            return Vec::new();
        }

        let mut changes = Vec::new();
        if self.metrics.negative_buckets.is_none() {
            changes.push("the histogram of timestamp drift loses its buckets below zero; negative_buckets = true under [metrics] keeps them".to_owned());
        }

        for source in sources.iter() {
            let definition = self
                .source
                .iter()
                .find(|definition| *definition.id == *source.id);
            let of_source = definition
                .into_iter()
                .flat_map(source_changes)
                .chain(effect_changes(source));
            changes.extend(of_source.map(|change| format!("source {}: {change}", source.id)));
        }

        for destination in self
            .destination
            .iter()
            .filter(|to| to.lacks_header_encoding())
        {
            changes.push(format!("destination {}: {PERCENT}", destination.id));
        }

        changes.extend(sources.risks().into_iter().filter_map(|risk| {
            let keeps = match risk.code {
                WarningCode::ImplicitOrder => "order = \"none\" keeps the current behaviour",
                WarningCode::ImplicitNoRow => "no_row = \"skip\" keeps the current behaviour",
                WarningCode::UnreadablePath => "remove or correct the path",
                _ => return None,
            };
            Some(format!("{}. That becomes an error; {keeps}", risk.message))
        }));
        changes
    }
}

const PERCENT: &str = "ids outside of ASCII are percent-encoded in headers; header_encoding = \"utf8\" keeps them as they are";

fn source_changes(source: &SourceDefinition) -> Vec<String> {
    let mut changes = Vec::new();
    if let (Some(preset), None) = (
        source.preset.as_deref().and_then(Preset::find),
        source.revision,
    ) {
        let what = preset
            .rules()
            .revision_2
            .as_ref()
            .map_or_else(String::new, |what| format!(": {what}"));
        changes.push(format!(
            "its preset gets revision 3{what}; revision = 1 keeps the current revision"
        ));
    }

    let Some(forward) = &source.forward else {
        return changes;
    };
    let mut upgraded = forward.clone();
    upgraded.apply_second_edition();
    if forward.final_statuses.is_none() {
        changes.push("every 4xx answer of the application is retried; list those that stay permanent in forward.final, such as final = [400, 422]".to_owned());
    }
    if upgraded.idempotency_key != forward.idempotency_key {
        changes.push(
            "new events get a scoped Idempotency-Key; forward.idempotency_key = \
            \"event_id\" keeps the current key"
                .to_owned(),
        );
    }
    if forward.header_encoding.is_none() {
        changes.push(format!("forward: {PERCENT}"));
    }
    changes
}

fn effect_changes(source: &Source) -> Vec<String> {
    let mut changes = Vec::new();
    let writes = |effect: &Effect| {
        effect
            .any_row()
            .is_some_and(|row| !row.write.kind().deletes())
    };
    if source.effects.iter().any(writes) {
        changes.push(
            "an upsert or update that violates a unique index waits before it becomes a \
            dead letter; there is no setting to keep the current behaviour"
                .to_owned(),
        );
        changes.push("on SQLite, a datetime column gets a Unix time as text; unix_time = \"number\" on the column keeps the number".to_owned());
    }

    if source
        .effects
        .iter()
        .any(|effect| effect.destination().is_some())
    {
        changes.push(
            "the ids of new messages are derived from their events, so stop all nodes of \
            0.1.1 first; there is no setting to keep the current behaviour"
                .to_owned(),
        );
    }

    for effect in source
        .effects
        .iter()
        .filter(|effect| effect.order() == EffectOrder::LatestWins)
    {
        if effect.statements().is_some() && effect.key().is_none() {
            changes.push(format!(
                "{} is skipped only if a newer event of its entity wrote one of its columns, and \
                 no longer for any newer event; there is no setting to keep the current \
                 behaviour",
                effect.name()
            ));
        }
    }
    changes
}
