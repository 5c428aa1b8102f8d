//! Generates the tables of warnings and problems in `docs/reference` from their declarations.
//!
//! After a change to a declaration, run these tests with `SEKALI_WRITE_DOCS=1`.

use sekali_model::warning::{SearchInput, Strictness, WarningCode, WarningCommand};
use sekali_status::health::{DismissalRule, DoctorLevel, ProblemKind};

use crate::support::asked;

/// Compares a page with what `table` writes below each line `<!-- NAME -->`.
/// A name without a table is left alone.
fn assert_generated(name: &str, tables: usize, table: impl Fn(&str) -> Option<String>) {
    let path = format!("{}/../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(&path).unwrap();

    let mut generated = String::new();
    let mut written = 0;
    let mut lines = page.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        generated += line;
        let marker = line
            .strip_prefix("<!-- ")
            .and_then(|rest| rest.strip_suffix(" -->\n"));
        if let Some(rows) = marker.and_then(&table) {
            while lines.next_if(|line| line.starts_with('|')).is_some() {}
            generated += &rows;
            written += 1;
        }
    }
    assert_eq!(written, tables, "{name} lacks the marker of a table");

    if asked("SEKALI_WRITE_DOCS", 0) > 0 {
        std::fs::write(path, generated).unwrap();
    } else {
        assert!(
            page == generated,
            "{name} is out of date; run this test with SEKALI_WRITE_DOCS=1"
        );
    }
}

fn markdown<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let head = [head.map(str::to_owned), ["---"; N].map(str::to_owned)];
    let lines = head.into_iter().chain(rows);
    lines
        .map(|cells| format!("| {} |\n", cells.join(" | ")))
        .collect()
}

#[test]
fn the_page_of_warnings_has_their_declarations() {
    let row = |code: &WarningCode| {
        let spec = code.spec();
        let commands = spec
            .shown_by
            .iter()
            .map(|command| format!("`{command:?}`").to_lowercase());
        let fails = match spec.strict {
            _ if !WarningCommand::Check.shows(*code) => "never",
            Strictness::Always => "`--strict`",
            Strictness::FromEdition2 => "edition 2",
            Strictness::OnlyAll => "`--strict=all`",
        };
        [
            format!("`{code}`"),
            spec.meaning.into(),
            spec.remedy.into(),
            Vec::from_iter(commands).join(", "),
            fails.into(),
        ]
    };
    assert_generated("warnings.md", 3, |marker| {
        let needs = match marker.strip_prefix("warnings that need: ")? {
            "file" => SearchInput::File,
            "database" => SearchInput::Database,
            "events" => SearchInput::Events,
            _ => return None,
        };
        let codes = WarningCode::ALL
            .iter()
            .filter(|code| code.spec().found_by.needs() == needs);
        let mut rows = Vec::from_iter(codes.map(row));
        rows.sort();
        Some(markdown(
            ["code", "meaning", "what to do", "shown by", "fails"],
            rows,
        ))
    });
}

#[test]
fn the_page_of_problems_has_their_declarations() {
    let problem = |kind: &ProblemKind| {
        let spec = kind.spec();
        let command = match spec.dismissal {
            DismissalRule::Never => "",
            DismissalRule::Causes | DismissalRule::Fields(_) | DismissalRule::Payments => {
                "`sources dismiss`"
            }
            DismissalRule::Handlers => "`destinations dismiss`",
        };
        [
            format!("`{kind}`"),
            spec.means.into(),
            spec.reported_after.into(),
            command.into(),
        ]
    };
    let failing = |kind: &ProblemKind| {
        let when = match kind.spec().level {
            DoctorLevel::OwnCheck | DoctorLevel::Warning => return None,
            DoctorLevel::ErrorWhileServing => "while a server runs",
            DoctorLevel::Error => "always",
        };
        Some([
            format!("`{kind}`"),
            when.into(),
            kind.spec().level_exceptions.into(),
        ])
    };
    let kinds = || ProblemKind::ALL.iter();
    assert_generated("monitoring.md", 2, |marker| match marker {
        "problems" => Some(markdown(
            ["kind", "means", "reported after", "dismissed by"],
            kinds().map(problem),
        )),
        "problems that fail doctor" => Some(markdown(
            ["problem", "fails `doctor`", "exceptions"],
            kinds().filter_map(failing),
        )),
        _ => None,
    });
}
