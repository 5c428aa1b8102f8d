//! Decides from the configuration whether a column or an id may hold a private value.
//!
//! Redacting a body is not enough for a value that is read from a table, because the body may be
//! gone.

use sekali_model::private::{CLIENT_SECRET, holds_former_values};
use sekali_model::warning::{Warning, WarningCode};
use sekali_verify::{MapRule, Path, Pointer, ValueSource, ValueSources};

use crate::effect::{ValueDefinition, ValuePath};
use crate::source::Source;

impl ValueDefinition {
    /// Returns whether the value is read from outside of a batch element, as `../../shop` is.
    pub fn reads_context(&self) -> bool {
        let mut places = self.paths().flat_map(ValuePath::places);
        places.any(|place| matches!(place, ValueSource::Above(..)))
    }

    /// Returns whether the value may contain a private value, or be a part of one.
    /// Returns true if that is unknown.
    pub fn may_read(&self, private: &[Pointer]) -> bool {
        let may_read = |path: &ValuePath| match path {
            ValuePath::Item(_) | ValuePath::Jq(_) => true,
            _ => path
                .places()
                .iter()
                .any(|place| private.iter().any(|hidden| overlaps(place, hidden))),
        };
        let is_hidden = !private.is_empty() && self.paths().any(may_read);
        is_hidden || self.paths().any(reads_client_secret)
    }
}

/// Returns whether a path names a [`CLIENT_SECRET`], which is private without being listed.
fn reads_client_secret(path: &ValuePath) -> bool {
    let is_secret = |path: &Path| path.to_string().ends_with(CLIENT_SECRET);
    match path {
        ValuePath::Item(path) => is_secret(path),
        ValuePath::Jq(filter) => filter.text().contains(CLIENT_SECRET),
        _ => path.places().iter().any(|place| match place {
            ValueSource::Body(path) | ValueSource::Above(_, path) => is_secret(path),
            _ => false,
        }),
    }
}

/// Returns whether the value at `place` may contain the private value at `hidden`, or be a part of
/// it.
fn overlaps(place: &ValueSource, hidden: &Pointer) -> bool {
    match place {
        ValueSource::Header(_)
        | ValueSource::DecodedHeader(_)
        | ValueSource::Literal(_)
        | ValueSource::Nonce => false,
        ValueSource::Body(path) => path.pointer().is_none_or(|read| {
            let hidden = hidden.tokens();
            let read = read.tokens();

            // Providers send the values from before a change below a member such as
            // `previous_attributes`, and those are private too. The member mirrors either its
            // parent or one of its siblings. So if `/data/object/email` is private, so are
            // `/data/object/old/email` and `/data/previous_attributes/email`.
            let former = read.iter().position(|name| holds_former_values(name));
            starts_alike(hidden, read)
                || former.is_some_and(|at| {
                    let is_below = |from| {
                        hidden
                            .get(from..)
                            .is_some_and(|hidden| starts_alike(hidden, &read[at + 1..]))
                    };
                    starts_alike(hidden, &read[..at]) && (is_below(at) || is_below(at + 1))
                })
        }),
        _ => true,
    }
}

fn starts_alike(hidden: &[String], read: &[String]) -> bool {
    hidden
        .iter()
        .zip(read)
        .all(|(hidden, read)| hidden == "*" || hidden == read)
}

impl Source {
    /// Returns whether the customer id of some event may be a private value.
    pub fn may_hide_customers(&self, private: &[Pointer]) -> bool {
        let mut places = self.mapping.customer_places();
        places.any(|place| private.iter().any(|hidden| overlaps(place, hidden)))
    }

    /// Warns if an id is made of a private value.
    /// Ids are shown to every viewer, and written to logs.
    pub(crate) fn private_ids(&self) -> impl Iterator<Item = Warning> {
        let mapping = &self.mapping;
        let of_rules = |key: fn(&MapRule) -> &Option<ValueSources>| {
            let rules = mapping
                .rules
                .all
                .iter()
                .filter(|rule| rule.revision <= mapping.rules.revision);
            rules
                .flat_map(key)
                .flat_map(|places| places.0.clone())
                .collect::<Vec<_>>()
        };

        let ids = [
            (
                "event id",
                [mapping.id_places(), &of_rules(|rule| &rule.event_id_suffix)].concat(),
            ),
            (
                "entity id",
                [&mapping.entity_id[..], &of_rules(|rule| &rule.entity_id)].concat(),
            ),
            ("tenant", mapping.scope.clone()),
        ];

        ids.into_iter().filter_map(|(id, mut places)| {
            // A hash does not reveal the value.
            places.retain(|place| !matches!(place, ValueSource::Hash(_)));
            let places = ValueSources(places);
            let hidden = self
                .private
                .iter()
                .find(|hidden| places.all().any(|place| is_within(place, hidden)))?;
            let message = format!(
                "the private path {hidden} is part of the {id}, which the console, the API and the \
                 logs show; use another field for the id, or accept this warning"
            );
            Some(Warning::new(WarningCode::PrivateInId, message))
        })
    }
}

/// Returns whether a place is the hidden path, or below it.
fn is_within(place: &ValueSource, hidden: &Pointer) -> bool {
    let hidden = hidden.tokens();
    match place {
        ValueSource::Body(path) => path.pointer().is_some_and(|read| {
            read.tokens().len() >= hidden.len() && starts_alike(hidden, read.tokens())
        }),
        ValueSource::Form(name) => hidden == std::slice::from_ref(name),
        _ => false,
    }
}
