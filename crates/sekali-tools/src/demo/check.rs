//! Prints what became of the demo's requests, and compares the tables with the correct data and with a plain handler's.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::store::EventFilter;
use sekali_status::reports::{ListEvents, ResultKind};
use sekali_terminal::output;

use super::events::{Documents, correct_balance, correct_documents};
use super::plain_handler::PlainHandler;
use super::requests::{DemoTraffic, RequestKind};
use crate::traffic::SendReply;

/// The most errors that are printed.
const MAX_ERRORS: usize = 10;

/// One line of the table of requests.
struct RequestGroup {
    kinds: &'static [RequestKind],
    what: &'static str,
    treatment: &'static str,
    /// The answers that mean this treatment. Either of two parallel twins may arrive first, and the other is the duplicate.
    outcomes: &'static [&'static str],
}

const GROUPS: [RequestGroup; 4] = [
    RequestGroup {
        kinds: &[RequestKind::New],
        what: "new events, in random order",
        treatment: "stored each once",
        outcomes: &["accepted", "duplicate"],
    },
    RequestGroup {
        kinds: &[
            RequestKind::Duplicate,
            RequestKind::Reserialized,
            RequestKind::OldRetry,
        ],
        what: "duplicates, some at the same time",
        treatment: "answered, and applied none",
        outcomes: &["accepted", "duplicate"],
    },
    RequestGroup {
        kinds: &[RequestKind::OtherContent],
        what: "known ids with other content",
        treatment: "kept them for review",
        outcomes: &["rejected_inconsistent_duplicate"],
    },
    RequestGroup {
        kinds: &[
            RequestKind::Forged,
            RequestKind::Tampered,
            RequestKind::OtherId,
            RequestKind::Expired,
        ],
        what: "forged, tampered with or expired",
        treatment: "refused them",
        outcomes: &[
            "rejected_signature",
            "rejected_malformed",
            "rejected_timestamp",
        ],
    },
];

/// Prints the report. Returns whether Sekali's answers and data are right.
pub(super) async fn report(
    store: &Store,
    traffic: &DemoTraffic,
    answers: &[(RequestKind, SendReply)],
) -> anyhow::Result<bool> {
    let mut errors = report_answers(answers);
    errors.extend(report_results(store, traffic).await?);
    errors.extend(report_data(store, traffic).await?);

    for error in errors.iter().take(MAX_ERRORS) {
        output::line(&format!("error: {error}"));
    }
    output::line(if errors.is_empty() {
        "\nSekali's balance and documents are exactly the expected ones."
    } else {
        "\nThe demo FAILED. Its data is kept in the folder above."
    });
    Ok(errors.is_empty())
}

/// Prints the table of requests. Returns the wrong answers.
fn report_answers(answers: &[(RequestKind, SendReply)]) -> Vec<String> {
    let mut errors = Vec::new();
    let mut rows = Vec::new();
    for group in &GROUPS {
        let mut count = 0;
        for (kind, reply) in answers {
            if !group.kinds.contains(kind) {
                continue;
            }
            count += 1;
            if !group.outcomes.contains(&&*reply.outcome) {
                errors.push(format!("a {kind:?} request got {}", reply.outcome));
            }
        }
        rows.push(vec![
            count.to_string(),
            group.what.to_owned(),
            group.treatment.to_owned(),
        ]);
    }
    output::table(&["sent", "requests", "what Sekali did"], rows);
    errors
}

/// Prints the results of the stored events. Returns an error unless each event is stored once, and is done or late.
async fn report_results(store: &Store, traffic: &DemoTraffic) -> anyhow::Result<Option<String>> {
    let list = ListEvents {
        filter: EventFilter::default(),
        before_seq: None,
        limit: traffic.requests().count() as i64,
    };
    let stored = store.read(list).await?.events;
    let count = |kind| {
        let with_result = stored.iter().filter(|event| event.result.kind == kind);
        with_result.count()
    };
    let done = count(ResultKind::Done);
    let late = count(ResultKind::Late);
    output::lines(&format!(
        "\nOf the {} events, {done} are done and {late} are late. A late event is not lost:\n\
         it is stored, but a newer version of its document had arrived before it.",
        stored.len()
    ));

    let is_new = |kind| kind == RequestKind::New;
    let sent = traffic.requests().filter(|one| is_new(one.kind)).count();
    if stored.len() == sent && done + late == sent {
        return Ok(None);
    }
    Ok(Some(format!("{sent} events should be done or late")))
}

/// Prints Sekali's data beside the correct data and a plain handler's. Returns what is wrong in Sekali's.
async fn report_data(store: &Store, traffic: &DemoTraffic) -> anyhow::Result<Vec<String>> {
    let mut plain = PlainHandler::default();
    for request in traffic.requests() {
        plain.receive(request)?;
    }
    let (balance, documents) = store.read(ReadDemoTables).await?;
    let correct = correct_documents()?;
    let mut errors = wrong_documents(&correct, &documents);

    output::lines(
        "\nThe same requests went to a model of a plain handler, which checks each\n\
         signature, and then applies the request as it arrives:\n",
    );
    let row = |name: &str, balance: i64, wrong: usize| {
        let right = correct.len().saturating_sub(wrong);
        vec![
            name.to_owned(),
            format!("${balance}"),
            format!("{right} of {}", correct.len()),
        ]
    };
    let wrong_in_plain = wrong_documents(&correct, &plain.documents).len();
    output::table(
        &["", "balance", "correct documents"],
        vec![
            row("expected", correct_balance(), 0),
            row("Sekali", balance, errors.len()),
            row("plain handler", plain.balance, wrong_in_plain),
        ],
    );

    if balance != correct_balance() {
        errors.push("the balance is wrong".to_owned());
    }
    Ok(errors)
}

/// Describes each document that has other values, is missing, or should not exist.
fn wrong_documents(correct: &Documents, found: &Documents) -> Vec<String> {
    let mut errors = Vec::new();
    for (id, expected) in correct {
        let row = found.get(id).unwrap_or(&None);
        if row != expected {
            errors.push(format!("{id}: expected {expected:?}, found {row:?}"));
        }
    }
    let surplus = found.keys().filter(|id| !correct.contains_key(*id));
    errors.extend(surplus.map(|id| format!("{id}: unexpected row")));
    errors
}

/// Reads the balance and the documents.
struct ReadDemoTables;

impl Transaction for ReadDemoTables {
    type Output = (i64, Documents);
    const STEP: &'static str = "read the result";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const BALANCE: &str = "select amount from balances";
        const DOCUMENTS: &str = "select entity_id, current_source_version, last_event_id, \
            source_url, source_content_hash, summary, updated_at from research_documents";

        let balance = conn.query_one(BALANCE, &[], |row| row.get("amount"));
        let balance = balance.await.step(Self::STEP)?.unwrap_or_default();
        let documents = conn.query(DOCUMENTS, &[], |row| {
            let columns = vec![
                row.get::<i64>("current_source_version")?.to_string(),
                row.get("last_event_id")?,
                row.get("source_url")?,
                row.get("source_content_hash")?,
                row.get("summary")?,
                row.get("updated_at")?,
            ];
            Ok((row.get("entity_id")?, Some(columns)))
        });
        let documents = documents.await.step(Self::STEP)?;
        Ok((balance, BTreeMap::from_iter(documents)))
    }
}
