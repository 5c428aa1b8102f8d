use std::collections::BTreeSet;

use super::*;

const TEXT: ColumnType = ColumnType::Text { max_chars: None };

/// Builds an event from a text such as `/a=1 /b=null`.
fn event(text: &str) -> EventValues {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(path, value)| (path.to_owned(), (value != "null").then(|| value.to_owned())))
        .collect()
}

fn column(
    name: &str,
    column_type: ColumnType,
    rows: usize,
    cell: impl Fn(usize) -> String,
) -> ColumnValues {
    ColumnValues {
        name: name.to_owned(),
        column_type,
        is_nullable: true,
        cells: (0..rows)
            .map(|row| Some(cell(row)).filter(|text| text != "null"))
            .collect(),
        ..ColumnValues::default()
    }
}

/// `story` returns the events of a row's object, with `;` between them.
fn findings(columns: Vec<ColumnValues>, story: impl Fn(usize) -> String) -> Findings {
    let events: Vec<Vec<EventValues>> = (0..columns[0].cells.len())
        .map(|row| story(row).split(';').map(event).collect())
        .collect();
    let borrowed: Vec<Vec<&EventValues>> = events.iter().map(|own| own.iter().collect()).collect();
    learn(&PairedRows {
        columns,
        histories: borrowed.iter().map(|own| History(own)).collect(),
        time_offset: Some("+07:00"),
    })
}

fn agreeing(findings: &Findings, column: &str) -> Vec<String> {
    let candidates = findings.columns[column].candidates.iter();
    candidates
        .filter(|candidate| candidate.errors == 0)
        .map(|candidate| format!("{} {:?}", candidate.path, candidate.conversion))
        .collect()
}

#[test]
fn each_conversion_is_found() {
    let time = ColumnType::Timestamp { has_zone: false };
    let number = ColumnType::Number {
        whole_digits: 9,
        scale: None,
    };
    let found = findings(
        vec![
            column("paid", time.clone(), 60, |row| {
                format!("2026-01-01 03:00:{row:02}")
            }),
            column("ends", time.clone(), 60, |row| {
                format!("2026-01-01 00:00:{row:02}+00")
            }),
            column("local", time.clone(), 60, |row| {
                format!("2026-01-01 10:00:{row:02}")
            }),
            column("near", time.clone(), 60, |row| {
                format!("2026-01-01 00:01:{row:02}")
            }),
            column("unix", time, 60, |row| (1_767_225_600 + row).to_string()),
            column("total", number, 60, |row| format!("{row}.5")),
            column("code", TEXT, 60, |row| format!("C{row}")),
            column("name", TEXT, 60, |row| format!("f{row} l{row}")),
        ],
        |row| {
            format!(
                "/local=2026-01-01T10:00:{row:02}.250 /end={} /cents={row}50 /code=c{row} \
                 /first=f{row} /last=l{row}",
                1_767_225_600 + row
            )
        },
    );

    for (column, expected) in [
        ("paid", "/local Plain"),
        ("ends", "/end Plain"),
        ("local", "/local LocalTime"),
        ("near", ""),
        ("unix", "/end UnixNumber"),
        ("total", "/cents MinorUnits"),
        ("code", "/code UpperCase"),
        ("name", r#"/first JoinedWith("/last")"#),
    ] {
        assert_eq!(agreeing(&found, column).join(", "), expected, "{column}");
    }
}

#[test]
fn stale_rows_are_set_aside() {
    // Row 0 has missed its second event, row 1 an event that the sample lacks, and row 2 all of its
    // events.
    let seats = column("seats", TEXT, 120, |row| match row {
        0 => "old".into(),
        1 => "other".into(),
        2 => "null".into(),
        _ => format!("s{row}"),
    });
    let until = column("until", TEXT, 120, |row| match row {
        1 => "other".into(),
        2 => "null".into(),
        _ => format!("u{row}"),
    });
    let found = findings(vec![seats, until], |row| match row {
        2 => "/seats=s2 /until=null".into(),
        _ => format!("/seats=old /until=u{row};/seats=s{row}"),
    });
    assert_eq!((found.usable, found.stale), (117, 3));
    assert!(found.is_conclusive());
    assert_eq!(agreeing(&found, "seats"), ["/seats Plain"]);
    assert_eq!(agreeing(&found, "until"), ["/until Plain"]);
}

#[test]
fn one_row_that_nothing_explains_counts_against_a_field() {
    let email = column("email", TEXT, 120, |row| {
        if row == 7 {
            "second".into()
        } else {
            format!("m{row}")
        }
    });
    let name = column("name", TEXT, 120, |row| format!("n{row}"));
    let found = findings(vec![email, name], |row| {
        format!("/emails/0=m{row} /name=n{row}")
    });
    assert_eq!(found.stale, 0);
    assert_eq!(found.columns["email"].candidates[0].errors, 1);
}

#[test]
fn a_field_that_is_always_null_does_not_explain_a_sparse_column() {
    let sparse = column("cancel_at", TEXT, 100, |row| {
        if row < 10 {
            format!("t{row}")
        } else {
            "null".into()
        }
    });
    let constant = column("active", ColumnType::Boolean, 100, |_| "1".into());
    let found = findings(vec![sparse, constant], |_| {
        "/ended=null /livemode=true".into()
    });
    assert!(found.columns["cancel_at"].candidates.is_empty());
    let active = &found.columns["active"];
    assert!(!active.is_explained_by(&active.candidates[0]));
}

#[test]
fn only_the_words_of_a_state_or_a_plan_are_printable() {
    let owner = column("owner", TEXT, 60, |row| format!("Seller {}", row % 2));
    let team = column("tier", TEXT, 60, |row| format!("team{}", row % 3));
    let mail = column("level", TEXT, 60, |row| format!("{}@example.com", row % 2));
    let found = findings(vec![owner, team, mail], |row| {
        format!("/plan=p{} /login=l{}", row % 2, row % 3)
    });
    let printable = |column: &str| -> Vec<&str> {
        let tables = found.columns[column].word_tables.iter();
        tables
            .filter(|table| table.is_printable())
            .map(|table| &*table.path)
            .collect()
    };
    assert!(printable("owner").is_empty() && printable("level").is_empty());
    assert_eq!(printable("tier"), ["/plan"]);
}

#[test]
fn words_are_counted_and_never_become_a_candidate() {
    let active = column("active", ColumnType::Boolean, 60, |row| {
        (row % 3 > 0 || row == 0).to_string()
    });
    let found = findings(vec![active], |row| {
        format!("/status={}", ["gone", "on", "trial"][row % 3])
    });
    let active = &found.columns["active"];
    assert!(active.candidates.is_empty());
    assert_eq!(
        Vec::from_iter(active.word_tables[0].pairs()),
        [
            (Some("gone"), Some("false"), 19),
            (Some("gone"), Some("true"), 1),
            (Some("on"), Some("true"), 20),
            (Some("trial"), Some("true"), 20),
        ]
    );
    assert_eq!(active.word_tables[0].exceptions(), 1);
}

#[test]
fn a_key_is_a_field_that_differs_between_objects() {
    let events: Vec<_> = (0..10)
        .map(|n| event(&format!("/id=i{n} /order=o{n} /currency=usd")))
        .collect();
    let fields = identifying_values(&events, "/id");
    assert_eq!(
        BTreeSet::from_iter(fields.keys().copied()),
        ["/id", "/order"].into()
    );

    let stored = [
        ("code".to_owned(), (0..9).map(|n| format!("o{n}")).collect()),
        ("note".to_owned(), vec!["i1".to_owned()]),
    ];
    let keys = find_keys(&fields, &stored);
    let pairs: Vec<_> = keys
        .iter()
        .map(|key| (&*key.column, &*key.path, key.found))
        .collect();
    assert_eq!(pairs, [("code", "/order", 9)]);
}

#[test]
fn a_column_that_only_some_events_fill_has_the_values_of_its_field() {
    let method = column("method", TEXT, 100, |row| {
        if row % 3 == 0 {
            "null".into()
        } else {
            format!("m{}", row % 2)
        }
    });
    let found = findings(vec![method], |row| format!("/method=m{}", row % 2));
    let method = &found.columns["method"];
    assert_eq!(method.candidates[0].errors, 34);
    assert!(method.has_values_of(&method.candidates[0]));
}
