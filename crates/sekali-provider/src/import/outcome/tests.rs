use sekali_engine::apply::side_paths::import::AttemptFacts;

use super::*;

/// Builds the facts from words. A column is written as `name`, or as `!name` if a worker would
/// leave it.
fn facts(row_words: &str, run_words: &str) -> (RowFacts, RunFacts) {
    let mut row = RowFacts::default();
    for word in row_words.split_whitespace() {
        match word {
            "same" => row.exists = true,
            "absent" => row.comparison = Comparison::Absent,
            "absent-for-update" => row.comparison = Comparison::AbsentForUpdate,
            "to-delete" => (row.comparison, row.exists) = (Comparison::ToDelete, true),
            "not-in-list" => (row.comparison, row.exists) = (Comparison::NotInList, true),
            "unfit" => row.unfit_value = Some("too long".to_owned()),
            "no-parent" => row.absent_parent = Some("customers".to_owned()),
            "same-event-creates" => row.is_created_by_same_event = true,
            "once-written" => row.was_written = true,
            "no-write" => row.write = PredictedWrite::None,
            "skips-absent" => row.write = PredictedWrite::SkipsAbsentRow,
            "skips-deleted" => row.write = PredictedWrite::SkipsDeletedRow,
            "late" => row.obstacle = WriteObstacle::NewerEvent,
            "paid-elsewhere" => row.obstacle = WriteObstacle::PaidElsewhere,
            "own-attempt" => row.attempt = Some(AttemptFacts::default()),
            "other-attempt" => row.attempt.get_or_insert_default().is_other_shown = true,
            "recorded" => row.attempt.get_or_insert_default().has_state = true,
            "recorded-later" => row.attempt.get_or_insert_default().has_later_time = true,
            "plan" | "!plan" | "email" | "!email" => {
                (row.comparison, row.exists) = (Comparison::Differs, true);
                row.differences.push(ColumnDifference {
                    column: word.trim_start_matches('!').to_owned(),
                    stored: None,
                    provider: None,
                    is_written: !word.starts_with('!'),
                });
            }
            _ => panic!("{word} is no fact about a row"),
        }
    }

    let mut run = RunFacts::default();
    for word in run_words.split_whitespace() {
        match word {
            "include-deleted" => run.includes_deleted = true,
            "narrowed" => run.is_narrowed = true,
            "would-exist" => run.needed_row_would_exist = true,
            "customer-deleted" => run.customer_is_deleted = true,
            "nullable" => run.can_lack_parent = true,
            "updated-by-other" => run.is_claimed = true,
            "created-by-other" => (run.is_claimed, run.existence_is_claimed) = (true, true),
            "better-type" => run.has_better_type = true,
            "overwritten" => run.is_overwritten = true,
            "rival" => run.has_rival = true,
            "keep-plan" => drop(run.kept_columns.insert("plan".to_owned())),
            "contested-plan" => drop(run.contested_columns.insert("plan".to_owned())),
            _ => panic!("{word} is no fact about a run"),
        }
    }
    (row, run)
}

#[test]
fn each_kind_of_row_gets_its_finding() {
    use RowFinding::*;

    #[rustfmt::skip]
    let cases = [
        // What the table shows.
        ("same", "", Equal),
        ("absent", "", Missing),
        ("plan", "", Differs),
        ("to-delete", "", Surplus),
        ("not-in-list", "", Surplus),
        ("absent-for-update", "", NotCreated),
        ("absent-for-update same-event-creates", "", Equal),
        ("absent no-parent", "", LacksParent),
        ("plan no-parent", "", LacksParent),
        ("unfit", "keep-plan", Unfit),

        // What the order says.
        ("!plan late", "", Newer),
        ("plan !email late", "", Differs),
        ("absent no-write late", "", Newer),
        ("absent skips-absent", "", Newer),
        ("to-delete skips-absent", "", Newer),
        ("not-in-list no-write", "", NotInList),
        ("absent-for-update skips-deleted", "", Equal),
        ("absent-for-update no-write", "", Equal),
        ("absent no-parent no-write", "", Equal),
        ("!plan no-parent", "", Equal),
        ("absent once-written", "", DeletedHere),

        // Payments.
        ("!plan paid-elsewhere", "", PaidOnlyHere),
        ("!plan", "", KeptByStates),
        ("!plan own-attempt", "", KeptByStates),
        ("!plan other-attempt", "", AttemptMissing),
        ("!plan other-attempt recorded", "", KeptByStates),
        ("!plan other-attempt recorded-later", "", Newer),
        ("plan other-attempt", "", Differs),
        ("plan other-attempt recorded", "", KeptByStates),
        ("plan own-attempt recorded", "", Differs),

        // The run's options.
        ("absent once-written", "include-deleted", Missing),
        ("absent", "narrowed", Missing),
        ("to-delete", "narrowed", NotAskedFor),
        ("!plan other-attempt", "narrowed keep-plan", NotAskedFor),
        ("plan", "keep-plan", Equal),
        ("!plan late", "keep-plan", Equal),

        // Rows that are needed.
        ("absent no-parent", "would-exist", Missing),
        ("plan no-parent", "would-exist", Differs),
        ("absent-for-update", "would-exist", Equal),
        ("absent no-parent", "customer-deleted nullable", Missing),
        ("absent no-parent", "customer-deleted", CustomerDeleted),
        ("absent no-parent", "nullable", LacksParent),
        ("absent-for-update", "customer-deleted", CustomerDeleted),

        // Other objects and other effects.
        ("absent", "updated-by-other", Missing),
        ("absent", "created-by-other", ShowsAnotherObject),
        ("absent once-written", "created-by-other", ShowsAnotherObject),
        ("to-delete", "updated-by-other", ShowsAnotherObject),
        ("to-delete", "better-type", NotAskedFor),
        ("absent-for-update", "better-type", NotAskedFor),
        ("absent", "rival", Undecided),
        ("to-delete", "rival", Undecided),
        ("absent", "overwritten", Overwritten),
        ("plan", "overwritten", Differs),
        ("plan", "contested-plan", Equal),
        ("!plan late", "contested-plan", Newer),
    ];
    for (row_words, run_words, finding) in cases {
        let (row, run) = facts(row_words, run_words);
        let found = classify(&row, &run).finding;
        assert_eq!(found, finding, "{row_words} in a run with [{run_words}]");
    }
}

#[test]
fn each_column_is_reported_kept_or_undecided() {
    for (row_words, run_words, expected) in [
        ("plan email", "", ["plan email", "", ""]),
        ("plan !email late", "", ["plan", "", ""]),
        ("!plan !email late", "", ["plan email", "", ""]),
        ("plan email", "keep-plan", ["email", "plan", ""]),
        ("plan email", "contested-plan", ["email", "", "plan"]),
        ("plan", "keep-plan contested-plan", ["", "plan", ""]),
    ] {
        let (row, run) = facts(row_words, run_words);
        let outcome = classify(&row, &run);
        let names = [outcome.columns, outcome.kept, outcome.undecided].map(|columns| {
            Vec::from_iter(columns.iter().map(|difference| &*difference.column)).join(" ")
        });
        assert_eq!(names, expected, "{row_words} in a run with [{run_words}]");
    }
}

#[test]
fn only_a_new_row_or_another_attempt_needs_all_columns() {
    for (row_words, needs_all) in [
        ("absent", true),
        ("plan other-attempt", true),
        ("plan own-attempt", false),
        ("plan", false),
    ] {
        let (row, run) = facts(row_words, "");
        assert_eq!(
            classify(&row, &run).needs_all_columns,
            needs_all,
            "{row_words}"
        );
    }
}
