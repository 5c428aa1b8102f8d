//! Reads the events that a provider's log has and the inbox lacks, and writes the commands that
//! fill them in.
//!
//! `webhook_missing` has the events, and an event stops counting as soon as the inbox has it. Their
//! types are kept beside that table, in the `findings` of the source's row, so that older nodes can
//! go on using the table as it is.
//!
//! An event is of a *new type* if no webhook of its type had arrived by its time.
//! Another endpoint may have handled it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::fingerprint::payload_hash;
use sekali_model::text::{counted, shell_word, time};
use serde::{Deserialize, Serialize};

const STEP: &str = "read the missing events";

/// What is known about the type of a missing event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MissingType {
    /// The event's type.
    pub name: String,
    /// Whether no webhook of this type had arrived by the event's time.
    pub is_new: bool,
}

/// The stored types, each with the digests of its events' keys. An erasure need not find those.
#[derive(Default, Serialize, Deserialize)]
struct StoredTypes {
    missing: Vec<(MissingType, BTreeSet<String>)>,
    /// How far back the provider's log went at the last comparison, in milliseconds UTC.
    #[serde(default)]
    log_start_ms: i64,
}

/// An event that is still missing.
#[derive(Clone, Debug)]
pub struct UnarrivedEvent {
    digest: String,
    /// Its time in the log, in milliseconds UTC.
    pub listed_at: i64,
    /// `None` if the log has no payload for it, or an older node has found it.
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

fn digest(scope: &str, event_id: &str) -> String {
    hex::encode(&payload_hash(format!("{scope}\n{event_id}").as_bytes())[..8])
}

/// Reads a source's missing events, oldest first.
pub struct ReadMissing(pub Arc<str>);

impl Transaction for ReadMissing {
    type Output = Vec<UnarrivedEvent>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const TYPES: &str = "select findings from webhook_reconciliations where source = ?";
        const MISSING: &str = "select m.scope, m.event_id, m.listed_at from webhook_missing m where m.source = ? \
            and (select i.seq from webhook_inbox i where i.source = m.source and i.scope = m.scope \
            and i.event_id = m.event_id) is null order by m.listed_at";
        let source = [Value::Text(&self.0)];

        let json = conn.query_value::<Option<String>>(TYPES, &source).await;
        let stored: StoredTypes = json
            .step(STEP)?
            .flatten()
            .and_then(|json| serde_json::from_str(&json).ok())
            .unwrap_or_default();

        conn.query(MISSING, &source, |row| {
            let digest = digest(
                &row.get::<String>("scope")?,
                &row.get::<String>("event_id")?,
            );
            let group = stored
                .missing
                .iter()
                .find(|(_, keys)| keys.contains(&digest));
            let listed_at = row.get("listed_at")?;
            Ok(UnarrivedEvent {
                listed_at,
                has_expired: listed_at < stored.log_start_ms,
                event_type: group.map(|(event_type, _)| event_type.clone()),
                digest,
            })
        })
        .await
        .step(STEP)
    }
}

/// Stores the types of events that were just added to `webhook_missing`, and forgets those of the
/// events that have left it.
///
/// Each event is given by its tenant and its id.
pub async fn save_types<'e>(
    conn: &mut Conn<'_>,
    source: &Arc<str>,
    log_start_ms: i64,
    added: impl Iterator<Item = (&'e str, &'e str, &'e MissingType)>,
) -> Result<()> {
    const SAVE: &str = "update webhook_reconciliations set findings = ? where source = ?";
    let added = BTreeMap::from_iter(added.map(|(scope, id, own)| (digest(scope, id), own)));

    let mut groups = BTreeMap::<MissingType, BTreeSet<String>>::new();
    for event in ReadMissing(source.clone()).run(conn).await? {
        let newest = added.get(&event.digest).copied().cloned();
        if let Some(event_type) = newest.or(event.event_type) {
            groups.entry(event_type).or_default().insert(event.digest);
        }
    }

    let missing = groups.into_iter().collect();
    let json = serde_json::json!(StoredTypes {
        missing,
        log_start_ms
    })
    .to_string();
    let values = [&*json, source].map(Value::Text);
    conn.execute(SAVE, &values).await.step(STEP).map(drop)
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
        let open = BTreeSet::from_iter(self.open().map(|event| &event.digest));
        move |scope, event_id| open.contains(&digest(scope, event_id))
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
            digest: String::new(),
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
