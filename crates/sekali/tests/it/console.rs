//! The store's queries for the console: tokens, sessions, the audit log, entities and table
//! descriptions.

use std::time::Duration;

use sekali_access::{
    AddToken, AuditEntry, CloseSession, Credential, FindPerson, ListAudit, ListTokens, OpenSession,
    Person, RevokeToken,
};
use sekali_db::{ReadTable, TableColumn};
use sekali_model::reason::Role;
use sekali_repair::corrections::DismissVariant;
use sekali_status::reports::{CountStatuses, FindEntity, ListEntities, ListVariants, ReadClock};

use super::support::{Recorded, Rig};

const SOURCE: &str = r#"
[[source]]
id = "pay"
scheme = "timestamped"
secrets = ["test"]
[source.map]
event_id = "/id"
entity_type = "/kind"
entity_id = "/thing"
occurred_at = "/at"
[[source.effect]]
kind = "upsert"
table = "docs"
key = { entity = "/thing" }
columns = { event = "/id" }
"#;

fn body(id: &str, kind: &str, entity: &str, text: &str) -> String {
    format!(
        r#"{{"id":"{id}","kind":"{kind}","thing":"{entity}","at":"2026-12-01T00:00:00Z","text":"{text}"}}"#
    )
}

async fn person(rig: &Rig, proves: Credential) -> Option<Person> {
    rig.engine.store().read(FindPerson(proves)).await.unwrap()
}

#[tokio::test]
async fn sessions_end_when_closed_expired_or_their_token_is_revoked() {
    let rig = Rig::start(SOURCE).await;
    let store = rig.engine.store();
    let (token, session, other) = ([1; 32], [2; 32], [3; 32]);
    let day = Duration::from_secs(24 * 3600);
    for (id, secret_hash, good_for) in [("a", token, None), ("b", other, Some(day))] {
        let add = AddToken {
            id: id.to_owned(),
            name: format!("ådå {id}"),
            role: Role::Operator,
            reads_bodies: true,
            secret_hash,
            good_for,
        };
        store.write(add).await.unwrap();
    }
    let ada = person(&rig, Credential::Token(token)).await.unwrap();
    assert_eq!((ada.name.as_str(), ada.role), ("ådå a", Role::Operator));
    assert_eq!(person(&rig, Credential::Session(token)).await, None);
    let open = OpenSession {
        token_id: "a".to_owned(),
        secret_hash: session,
        good_for: day / 2,
    };
    store.write(open.clone()).await.unwrap();
    assert_eq!(person(&rig, Credential::Session(session)).await, Some(ada));
    store.write(CloseSession(session)).await.unwrap();
    assert_eq!(person(&rig, Credential::Session(session)).await, None);
    store.write(open.clone()).await.unwrap();
    rig.clock.advance(13 * 3600 * 1000);
    assert_eq!(person(&rig, Credential::Session(session)).await, None);
    assert!(person(&rig, Credential::Token(other)).await.is_some());
    rig.clock.advance(13 * 3600 * 1000);
    assert!(person(&rig, Credential::Token(other)).await.is_none());
    // Opening a session deletes the expired ones.
    store.write(open).await.unwrap();
    let revoke = RevokeToken { id: "a".to_owned() };
    store.write(revoke.clone()).await.unwrap();
    assert_eq!(person(&rig, Credential::Session(session)).await, None);
    assert!(store.write(revoke).await.is_err());
    assert_eq!(store.read(ListTokens).await.unwrap().len(), 1);
    assert_eq!(store.read(ReadClock).await.unwrap(), rig.clock.now_ms());
}

#[tokio::test]
async fn a_change_and_its_audit_entry_commit_together() {
    let rig = Rig::start(SOURCE).await;
    let store = rig.engine.store();
    rig.accept("pay", body("e", "order", "o", "first")).await;
    rig.send("pay", body("e", "order", "o", "other")).await;
    rig.drain().await;
    let list = ListVariants {
        before: None,
        limit: 10,
    };
    let open = store.read(list).await.unwrap();
    assert_eq!(
        (open.len(), open[0].event_id.as_str(), open[0].seen),
        (1, "e", 1)
    );
    let dismiss = Recorded {
        act: AuditEntry {
            person: Person {
                token_id: "a".to_owned(),
                name: "ada".to_owned(),
                role: Role::Operator,
                reads_bodies: true,
            },
            action: "variant.dismiss",
            subject: "other content\0 of e".to_owned(),
            why: None,
        },
        change: DismissVariant { id: open[0].id },
    };
    store.write(dismiss.clone()).await.unwrap();
    assert!(store.write(dismiss).await.is_err());
    assert!(store.read(list).await.unwrap().is_empty());
    let acts = ListAudit {
        before: None,
        limit: 10,
    };
    let acts = store.read(acts).await.unwrap();
    assert_eq!(acts.len(), 1);
    assert_eq!(
        (acts[0].who.as_str(), acts[0].action.as_str(), &acts[0].why),
        ("ada", "variant.dismiss", &None)
    );
}

#[tokio::test]
async fn entities_are_found_by_id_and_listed_by_type() {
    let rig = Rig::start(SOURCE).await;
    let store = rig.engine.store();
    for (number, (kind, entity)) in [
        ("order", "a"),
        ("order", "b"),
        ("refund", "a"),
        ("user", "c"),
    ]
    .into_iter()
    .enumerate()
    {
        rig.accept("pay", body(&format!("e{number}"), kind, entity, ""))
            .await;
    }
    rig.drain().await;
    let find = |id: &str| FindEntity {
        source: "pay".to_owned(),
        scope: String::new(),
        entity_id: id.to_owned(),
    };
    let found = store.read(find("a")).await.unwrap();
    assert_eq!(
        (found.with_id.join(" "), found.all.join(" ")),
        ("order refund".to_owned(), "order refund user".to_owned())
    );
    let list = |after: Option<(&str, &str)>, limit| ListEntities {
        source: "pay".to_owned(),
        scope: String::new(),
        entity_type: None,
        after: after.map(|(kind, id)| (kind.to_owned(), id.to_owned())),
        limit,
    };
    let ids = async |list: ListEntities| {
        let rows = store.read(list).await.unwrap();
        rows.iter()
            .map(|row| format!("{}:{}", row.entity_type, row.entity_id))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(ids(list(None, 3)).await, "order:a order:b refund:a");
    assert_eq!(ids(list(Some(("refund", "a")), 3)).await, "user:c");
    let counted = store.read(CountStatuses).await.unwrap();
    assert_eq!((counted.total(), counted.is_cut), (4, false));
    assert_eq!(counted.counts["processed"], 4);
}

#[tokio::test]
async fn describing_a_table_lists_its_columns() {
    let rig = Rig::start(SOURCE).await;
    let store = rig.engine.store();
    let make = "create table things (id varchar(40) primary key, name varchar(40) not null, n integer default 7, note text)";
    rig.script(make).await.unwrap();
    let describe = ReadTable::new;
    let summary = |column: &TableColumn| {
        (
            column.name.clone(),
            column.is_primary,
            column.is_nullable,
            column.default.is_some(),
        )
    };
    let columns: Vec<_> = store
        .read(describe("things"))
        .await
        .unwrap()
        .unwrap()
        .columns
        .iter()
        .map(summary)
        .collect();
    let name = |name: &str| name.to_owned();
    // SQLite allows null in a primary key that is not an integer.
    let is_sqlite = super::support::store_name() == "sqlite";
    assert_eq!(
        columns,
        [
            (name("id"), true, is_sqlite, false),
            (name("name"), false, false, false),
            (name("n"), false, true, true),
            (name("note"), false, true, false),
        ]
    );
    assert!(store.read(describe("nothings")).await.unwrap().is_none());
}
