//! Reads the events that a provider's log has and the inbox lacks, and writes the commands that
//! fill them in.
//!
//! `webhook_missing` has the events, and an event stops counting as soon as the inbox has it.
//!
//! An event is of a *new type* if no webhook of its type had arrived by its time.
//! Another endpoint may have handled it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::text::{counted, shell_word, time};

const STEP: &str = "read the missing events";

/// What is known about the type of a missing event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingType {
    /// The event's type.
    pub name: String,
    /// Whether no webhook of this type had arrived by the event's time.
    pub is_new: bool,
}

/// An event that is still missing.
#[derive(Clone, Debug)]
pub struct UnarrivedEvent {
    /// Its tenant and its id.
    key: (String, String),
    /// Its time in the log, in milliseconds UTC.
    pub listed_at: i64,
    /// `None` if the log has no payload for it.
    pub event_type: Option<MissingType>,
    /// Whether it has left the provider's log, so that it cannot be filled in any more.
    has_expired: bool,
}

impl UnarrivedEvent {
    /// Returns its type if that is new.
    pub fn new_type(&self) -> Option<&str> {
        let event_type = self.event_type.as_ref()?;
        event_type.is_new.then_some(&*event_type.name)
    }
}

/// Reads a source's missing events, oldest first.
pub struct ReadMissing(pub Arc<str>);

impl Transaction for ReadMissing {
    type Output = Vec<UnarrivedEvent>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const MISSING: &str = "select m.scope, m.event_id, m.listed_at, m.event_type, m.is_new_type, r.log_start_at \
            from webhook_missing m left join webhook_reconciliations r on r.source = m.source where m.source = ? \
            and (select i.seq from webhook_inbox i where i.source = m.source and i.scope = m.scope \
            and i.event_id = m.event_id) is null order by m.listed_at";

        conn.query(MISSING, &[Value::Text(&self.0)], |row| {
            let (listed_at, is_new) = (row.get("listed_at")?, row.get("is_new_type")?);
            let name: Option<String> = row.get("event_type")?;
            Ok(UnarrivedEvent {
                key: (row.get("scope")?, row.get("event_id")?),
                listed_at,
                has_expired: Some(listed_at) < row.get("log_start_at")?,
                event_type: name.map(|name| MissingType { name, is_new }),
            })
        })
        .await
        .step(STEP)
    }
}

/// A source's missing events, sorted by what an operator has to do about them.
#[derive(Debug)]
pub struct MissingEvents {
    source: Arc<str>,
    /// The events that this source should have received.
    pub expected: Vec<UnarrivedEvent>,
    /// The events of new types that nobody has dismissed, by type.
    pub of_new_types: BTreeMap<String, Vec<UnarrivedEvent>>,
    /// The events that have left the provider's log, and that nobody has dismissed.
    pub expired: Vec<UnarrivedEvent>,
    /// For each type, the time of the last event that another endpoint may have handled, whether
    /// that was dismissed or not.
    pub shared_until: BTreeMap<String, i64>,
    /// For each type, the time of the last such event that an operator has dismissed.
    pub dismissed_until: BTreeMap<String, i64>,
}

impl MissingEvents {
    /// Sorts events, which come oldest first.
    ///
    /// `is_dismissed` gets a type and an event's time. It is called with the type for an event of
    /// a new type, and with `None` for an event that has expired.
    pub(crate) fn new(
        source: Arc<str>,
        events: Vec<UnarrivedEvent>,
        is_dismissed: impl Fn(Option<&str>, i64) -> bool,
    ) -> Self {
        let mut sorted = Self {
            source,
            expected: Vec::new(),
            of_new_types: BTreeMap::new(),
            expired: Vec::new(),
            shared_until: BTreeMap::new(),
            dismissed_until: BTreeMap::new(),
        };
        for event in events {
            if event.has_expired {
                let is_settled = is_dismissed(None, event.listed_at)
                    || is_dismissed(event.new_type(), event.listed_at);
                if !is_settled {
                    sorted.expired.push(event);
                }
                continue;
            }
            let Some(name) = event.new_type().map(str::to_owned) else {
                sorted.expected.push(event);
                continue;
            };
            sorted.shared_until.insert(name.clone(), event.listed_at);
            if is_dismissed(Some(&name), event.listed_at) {
                sorted.dismissed_until.insert(name, event.listed_at);
            } else {
                sorted.of_new_types.entry(name).or_default().push(event);
            }
        }
        sorted
    }

    /// Lists the events that are a problem, and that the log still has.
    pub fn open(&self) -> impl Iterator<Item = &UnarrivedEvent> {
        self.expected
            .iter()
            .chain(self.of_new_types.values().flatten())
    }

    /// Returns a function that says whether the event with a tenant and an id is a problem.
    pub fn open_keys(&self) -> impl Fn(&str, &str) -> bool {
        let open = BTreeSet::from_iter(self.open().map(|event| &event.key));
        move |scope, event_id| open.contains(&(scope.to_owned(), event_id.to_owned()))
    }

    /// Says how to fill in the expected events.
    /// No command that it names fills an event of a new type.
    ///
    /// Example: a `customer.updated` of Monday and an `invoice.paid` of Friday are missing. Until
    /// Wednesday, the old endpoint got the invoices. One command from Monday on would pay those
    /// again, so `invoice.paid` gets its own, from Friday on.
    pub fn advice_for_expected(&self) -> String {
        let mut first_missing = BTreeMap::new();
        for event in &self.expected {
            let name = event.event_type.as_ref().map(|own| &*own.name);
            first_missing.entry(name).or_insert(event.listed_at);
        }
        let untyped_since = first_missing.remove(&None);

        let (apart, together): (Vec<_>, Vec<_>) = first_missing
            .into_iter()
            .filter_map(|(name, since)| Some((name?, since)))
            .partition(|(name, _)| self.shared_until.contains_key(*name));
        let mut commands = Vec::new();
        if let Some(since) = together.iter().map(|(_, since)| *since).min() {
            let names = Vec::from_iter(together.iter().map(|(name, _)| *name));
            commands.push(self.fill_command(&names.join(","), since));
        }
        commands.extend(
            apart
                .iter()
                .map(|(name, since)| self.fill_command(name, *since)),
        );

        let mut advice = Vec::new();
        if !commands.is_empty() {
            advice.push(format!(
                "to fill them in, run {}. That runs their effects and handlers. If your \
                 previous webhook handler may have applied some of the events, first run the \
                 command without --fill to list them",
                commands.join(" and ")
            ));
        }
        if let Some(since) = untyped_since {
            let source = shell_word(&self.source);
            advice.push(format!(
                "`sekali reconcile {source} --since {}` lists the missing events",
                time(since)
            ));
        }
        advice.join(". ")
    }

    /// Says how to fill in the events of new types.
    pub fn advice_for_new_types(&self) -> String {
        let commands = self.of_new_types.iter().map(|(name, events)| {
            let command = self.fill_command(name, events[0].listed_at);
            format!("{command} for {}", counted(events.len(), "event"))
        });
        format!(
            "Sekali does not fetch these events automatically, because another webhook endpoint \
             may have handled them. If no other endpoint has, run {}",
            Vec::from_iter(commands).join(", and ")
        )
    }

    fn fill_command(&self, types: &str, since_ms: i64) -> String {
        format!(
            "`sekali reconcile {} --fill --type {} --since {}`",
            shell_word(&self.source),
            shell_word(types),
            time(since_ms)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(name: &str, is_new: bool, second: i64) -> UnarrivedEvent {
        let name = name.to_owned();
        UnarrivedEvent {
            key: Default::default(),
            listed_at: second * 1000,
            event_type: Some(MissingType { name, is_new }),
            has_expired: false,
        }
    }

    fn commands(advice: &str) -> Vec<&str> {
        let quoted = advice.split('`').skip(1).step_by(2);
        quoted
            .map(|command| command.trim_start_matches("sekali reconcile shop --fill --type "))
            .collect()
    }

    #[test]
    fn no_command_reaches_back_to_what_another_endpoint_has_handled() {
        let events = vec![
            event("updated", false, 1),
            event("paid", true, 2),
            event("refunded", true, 3),
            event("created", false, 4),
            event("refunded", true, 5),
            event("paid", false, 6),
        ];
        let missing = MissingEvents::new("shop".into(), events, |_, at_ms| at_ms <= 3000);

        assert_eq!(
            commands(&missing.advice_for_expected()),
            [
                "created,updated --since 1970-01-01T00:00:01Z",
                "paid --since 1970-01-01T00:00:06Z"
            ]
        );
        assert_eq!(
            commands(&missing.advice_for_new_types()),
            ["refunded --since 1970-01-01T00:00:05Z"]
        );
        assert_eq!(missing.open().count(), 4);
    }
}
