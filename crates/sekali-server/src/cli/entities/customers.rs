//! The output about customers that `entities search` and `entities erase` share.

use std::collections::BTreeMap;

use sekali_db::Store;
use sekali_model::event::{CustomerKey, EntityKey};
use sekali_model::text::counted;
use sekali_node::config::Config;
use sekali_repair::erasure::{EventToErase, HasTenants};
use sekali_sources::Sources;
use sekali_terminal::output;
use serde_json::{Value, json};

use super::lists::{MAX_LISTED, listed};
use super::shell_quote;

/// Returns the sources, which are needed to read customers from bodies.
///
/// If a source is invalid, prints a note and returns none.
/// A mistake in the config file must not keep a person from being found or erased.
pub(in crate::cli) fn sources_if_valid(config: &Config) -> anyhow::Result<Sources> {
    config.sources_without_secrets().or_else(|error| {
        output::note(&format!(
            "note: customers and entities cannot be read from the stored bodies, because the \
             configuration has an error: {error:#}"
        ));
        Ok(Sources::new(Vec::new())?)
    })
}

/// Some events of a customer, and the command that erases that customer.
pub(super) struct CustomerEvents {
    customer: CustomerKey,
    seqs: Vec<i64>,
    command: String,
}

impl CustomerEvents {
    pub(super) async fn list(
        store: &Store,
        events: BTreeMap<CustomerKey, Vec<i64>>,
    ) -> anyhow::Result<Vec<Self>> {
        let mut all = Vec::new();
        for (customer, seqs) in events {
            let CustomerKey { source, scope, id } = &customer;
            let mut command = format!(
                "sekali entities erase {} {}",
                shell_quote(source),
                option("customer", id)
            );
            if !scope.is_empty() || store.read(HasTenants(source.clone())).await? {
                command = format!("{command} {}", option("scope", scope));
            }
            all.push(Self {
                customer,
                seqs,
                command,
            });
        }
        Ok(all)
    }

    pub(super) fn has_events(&self) -> bool {
        !self.seqs.is_empty()
    }

    pub(super) fn json(&self) -> Value {
        let CustomerKey { source, scope, id } = &self.customer;
        json!({ "source": source, "scope": scope, "customer_id": id, "events": self.seqs, "command": self.command })
    }
}

/// Events that name no customer but refer to the erased ids, grouped by the command that erases
/// them.
#[derive(Default)]
pub(super) struct LinkedEvents(BTreeMap<String, Vec<i64>>);

impl LinkedEvents {
    pub(super) fn new(events: &[EventToErase]) -> Self {
        let mut commands = BTreeMap::<_, Vec<i64>>::new();
        for event in events {
            let command = match event.entity() {
                Some(entity) => erase_entity_command(&entity),
                None => format!("sekali events erase '#{}'", event.seq),
            };
            commands.entry(command).or_default().push(event.seq);
        }
        Self(commands)
    }

    pub(super) fn json(&self) -> Value {
        let entry = |(command, seqs)| json!({ "events": seqs, "command": command });
        self.0.iter().map(entry).collect()
    }

    pub(super) fn print(&self) {
        if self.0.is_empty() {
            return;
        }

        output::line(
            "these events refer to the customer's objects, but are not erased because they name no \
             customer; if they belong to the same person, erase them too:",
        );
        for (command, seqs) in self.0.iter().take(MAX_LISTED) {
            output::line(&format!("  {}: {command}", listed(seqs)));
        }
        if let more @ 1.. = self.0.len().saturating_sub(MAX_LISTED) {
            output::line(&format!("  and {more} more; --json lists all"));
        }
    }
}

pub(super) fn erase_entity_command(entity: &EntityKey) -> String {
    let mut words = vec![
        format!("sekali entities erase {}", shell_quote(&entity.source)),
        shell_quote(&entity.entity_id),
    ];
    for (name, value) in [("type", &entity.entity_type), ("scope", &entity.scope)] {
        if !value.is_empty() {
            words.push(option(name, value));
        }
    }
    words.join(" ")
}

/// Formats a command-line option.
/// Without `=`, a value that starts with a dash would be parsed as another option.
fn option(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("--{name}{separator}{}", shell_quote(value))
}

/// Prints each customer's events under a title, with the command that erases the customer.
pub(super) fn print_customers(title: &str, customers: &[CustomerEvents]) {
    if customers.is_empty() {
        return;
    }

    output::line(&format!("{title}:"));
    for CustomerEvents {
        customer,
        seqs,
        command,
    } in customers.iter().take(MAX_LISTED)
    {
        if seqs.is_empty() {
            output::line(&format!("  customer {}", customer.id));
        } else {
            output::line(&format!(
                "  {} of customer {}: {}",
                counted(seqs.len(), "event"),
                customer.id,
                listed(seqs)
            ));
        }
        output::line(&format!("    {command}"));
    }
    if let more @ 1.. = customers.len().saturating_sub(MAX_LISTED) {
        output::line(&format!("  and {more} more; --json lists all"));
    }
}
