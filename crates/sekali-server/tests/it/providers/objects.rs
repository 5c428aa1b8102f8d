//! Each main object of the most used providers, sent into a table with all its fields, by the
//! effects that `init` writes.

use rusqlite::Connection;
use sekali_verify::{FieldKind, PayloadObject, Payloads};

use super::fixture::{Fixture, Object};
use crate::support::{Server, Start};

fn column(field: &str) -> String {
    field.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

/// Amounts in minor units get decimal columns, so each needs its currency.
fn create_table(name: &str, object: &PayloadObject, minor_units: &[String]) -> String {
    let define = |(field, kind): (&str, FieldKind)| {
        let kind = match kind {
            _ if field == object.id => "text primary key",
            _ if minor_units
                .iter()
                .any(|name| field.rsplit('/').next() == Some(name))
                && kind != FieldKind::Json =>
            {
                "decimal(12,2)"
            }
            FieldKind::Integer => "bigint",
            FieldKind::Decimal => "numeric",
            FieldKind::Boolean => "boolean",
            FieldKind::Time => "datetime",
            _ => "text",
        };
        format!("\"{}\" {kind}", column(field))
    };
    format!(
        "create table if not exists \"{name}\" ({});",
        object.fields().map(define).collect::<Vec<_>>().join(", ")
    )
}

#[test]
fn no_field_is_lost_without_a_reason() {
    let fixtures: Vec<_> = Fixture::all()
        .filter(|fixture| !fixture.objects.is_empty())
        .collect();
    assert!(fixtures.len() >= 30, "{}", fixtures.len());
    let mut wrong = Vec::new();
    for fixture in fixtures {
        let Payloads {
            objects: described,
            minor_units,
            ..
        } = fixture.preset().payloads();
        assert!(
            described.keys().eq(fixture.objects.keys()),
            "{}",
            fixture.name
        );
        let schema: String = described
            .iter()
            .map(|(name, object)| create_table(name, object, &minor_units))
            .collect();
        let folder = Start::new("");
        Connection::open(folder.folder.path().join("sekali.db"))
            .unwrap()
            .execute_batch(&schema)
            .unwrap();
        let mut config = String::new();
        for name in described.keys() {
            let file = format!("{name}.toml");
            let printed = folder.succeeds(&[
                "init",
                &file,
                "--preset",
                fixture.name,
                "--store",
                "sqlite:sekali.db",
                "--table",
                name,
            ]);
            folder.confirm_guesses(&file);
            let written = super::init::without_store(&folder.read(&file));
            assert!(!written.contains("edition"));
            let amounts = create_table(name, &described[name], &minor_units)
                .matches("decimal(12,2)")
                .count();
            let is_unconfirmed =
                amounts > 0 && fixture.preset().payloads().currency_exponents.is_empty();
            assert_eq!(printed.contains("ISO 4217"), is_unconfirmed, "{printed}");
            let first = written.split("[[source.effect]]").nth(1).unwrap();
            if first.matches("minor_units = ").count() != amounts {
                wrong.push(format!(
                    "{} {name}: not all {amounts} amounts are converted",
                    fixture.name
                ));
            }
            config += &fixture.source(name, Some(3));
            let effects = &written[written.find("\n[[source.effect]]").unwrap_or(written.len())..];
            let without_api = effects.split("\n[source.api]").next().unwrap();
            config += &without_api.replace('\n', "\n ");
        }
        let server = fixture
            .start(&config, &[])
            .file("schema.sql", schema)
            .serve();
        for (name, object) in &fixture.objects {
            wrong.extend(
                fault(&fixture, &server, name, object, &described[name])
                    .map(|fault| format!("{} {name}: {fault}", fixture.name)),
            );
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn fault(
    fixture: &Fixture,
    server: &Server,
    name: &str,
    object: &Object,
    described: &PayloadObject,
) -> Option<String> {
    let count = |what: &str| server.count(&format!("select count({what}) from \"{name}\""), &[]);
    let events = || {
        let sql = "select concat_ws(' ', event_type, status_reason, error_message) \
                   from webhook_inbox where source = ?";
        server.column(sql, &[&name])
    };

    fixture.deliver(server, name, &fixture.event(&object.send), None);
    if count("*") != 1 {
        return Some(format!("no row: {:?}", events()));
    }

    let is_unexpected = |field: &&str| {
        (count(&format!("\"{}\"", column(field))) == 0) != object.null.contains_key(*field)
    };
    let unexpected: Vec<_> = described
        .fields()
        .map(|(field, _)| field)
        .filter(is_unexpected)
        .collect();
    if !unexpected.is_empty() {
        return Some(format!(
            "null without a reason, or the reverse: {unexpected:?}"
        ));
    }

    if let Some(ended) = &object.ended {
        fixture.deliver(server, name, &fixture.event(ended), None);
    }
    if !described.ended.is_empty() && count("*") > 0 {
        return Some(format!("not deleted: {:?}", events()));
    }
    None
}
