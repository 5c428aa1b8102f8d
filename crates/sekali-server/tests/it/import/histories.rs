//! Seeded histories that lose a tenth of their webhooks.
//!
//! The configuration is what `init --api-key` writes, with a ledger and a handler, and with
//! schedules that run every second. An import runs during a backlog, and an operator then does what
//! `status` says and nothing else. Before and after that, `status` is green if and only if the
//! ledger is complete. No entry is there twice. `SEKALI_SEEDS` sets the number of histories.

use std::collections::BTreeSet;
use std::time::Duration;

use super::app::{App, settle};
use super::prepare;
use crate::support::{Shop, Start, TestStore, asked, eventually, now};

mod midtrans;
mod stripe;

const LEDGER_TABLE: &str =
    "create table if not exists ledger (kind varchar(64) not null, id varchar(64) not null);";

/// What is special about a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Story {
    /// An earlier handler has paid what came before. The first webhook is a retry from its time.
    EarlierHandler,
    /// The old endpoint goes on handling one type for the first half.
    OneTypeAtATime,
    FirstRefundLost,
}

/// Runs a history for each seed. Any three seeds in a row have all stories.
fn for_each_seed(history: impl Fn(Story, fastrand::Rng)) {
    let stories = [
        Story::EarlierHandler,
        Story::OneTypeAtATime,
        Story::FirstRefundLost,
    ];
    for (seed, story) in (0..asked("SEKALI_SEEDS", 3) as u64).zip(stories.into_iter().cycle()) {
        println!("seed {seed}: {story:?}");
        history(story, fastrand::Rng::with_seed(seed));
    }
}

/// A provider, as `init` and the ledger need to know it.
struct Setup<'a> {
    preset: &'a str,
    /// The flags of `init` that name the table.
    flags: &'a str,
    schema: &'a str,
    /// Further keys of `[source.api]`.
    api: String,
    /// The types that the ledger takes, and the path of their object's id.
    types: &'a [&'a str],
    id: &'a str,
}

/// A receiver, its application, and the entries that its ledger should have.
struct History<'s> {
    shop: Shop<'s>,
    app: App,
    /// Each entry is a type and an object's id, with `|` between them.
    expected: BTreeSet<String>,
    /// How many of them another handler has written.
    paid_elsewhere: usize,
}

impl<'s> History<'s> {
    fn start(store: &'s TestStore, setup: &Setup<'_>) -> Self {
        let Setup {
            preset,
            flags,
            schema,
            api,
            types,
            id,
        } = setup;

        store.run(&format!("{LEDGER_TABLE}{schema}"));
        let init = Start::new("").env("URL", &store.url);
        let line = format!(
            "init new.toml --preset {preset} --store env:URL --api-key file:api.key {flags}"
        );
        init.succeeds(&Vec::from_iter(line.split_whitespace()));
        init.confirm_guesses("new.toml");

        let written = init
            .read("new.toml")
            .replace(&format!("id = \"{preset}\""), "id = 'shop'")
            .replace(
                &format!("{}_WEBHOOK_SECRET", preset.to_uppercase()),
                "SECRET",
            )
            .replace(
                "[source.api]",
                &format!(
                    "[source.api]\nca_file = 'ca.pem'\n\
                     read = {{ lag = '0s', interval = '1ms' }}\n {api}"
                ),
            )
            .replace("\"15m\"", "'1s'\nmargin = '0s'")
            .replace("\"5m\"", "'1s'");

        let handlers = Vec::from_iter(
            types
                .iter()
                .map(|own| format!("each shop on_{} {own}", own.replace('.', "_"))),
        );
        let app = App::start(&handlers.join("\n"));

        let accepted = if api.contains("fetch") {
            "accept_fetched = true\n"
        } else {
            ""
        };
        let config = format!(
            "{written}\n[[source.effect]]\nkind = 'sql'\nwhen = {types:?}\norder = 'none'\n\
             {accepted}\
             statements = ['insert into ledger (kind, id) values (:kind, :id)']\n\
             parameters = {{ kind = 'event:type', id = '{id}' }}\n{}\n\
             [alerts]\nevery = '1s'\n",
            app.config
                .replace("to = 'app'\n", &format!("to = 'app'\n{accepted}"))
        );

        Self {
            shop: Shop::serve(store, prepare(store, &config, "")),
            app,
            expected: BTreeSet::new(),
            paid_elsewhere: 0,
        }
    }

    fn expect(&mut self, event_type: &str, id: &str) {
        self.expected.insert(format!("{event_type}|{id}"));
    }

    /// Writes an entry as the earlier handler, or the old endpoint, would.
    fn pay_elsewhere(&mut self, event_type: &str, id: &str) {
        self.shop.store.run(&format!(
            "insert into ledger values ('{event_type}', '{id}')"
        ));
        self.paid_elsewhere += 1;
    }

    /// Returns the entries that the ledger lacks.
    /// Fails if it has one twice, or if the handlers have run for others.
    fn missing(&self, types: &[&str]) -> BTreeSet<String> {
        settle(&self.shop);
        let ledger = self.shop.store.query("select kind, id from ledger");
        let mut missing = self.expected.clone();
        for entry in ledger.lines() {
            assert!(missing.remove(entry), "{entry} is doubled or invented");
        }

        let runs = types.iter().map(|own| {
            self.app
                .runs(&format!("on_{}", own.replace('.', "_")))
                .len()
        });
        assert_eq!(
            runs.sum::<usize>() + self.paid_elsewhere,
            ledger.lines().count()
        );
        missing
    }

    /// Runs an import while the workers are behind, and asserts that it calls no queued event lost.
    ///
    /// `happen` delivers the events of the backlog, and returns the ids of their objects.
    fn import_during_backlog(shop: &Shop<'_>, happen: impl FnOnce() -> Vec<String>) {
        shop.stop_workers();
        let queued = happen();
        let preview = shop.succeeds("import shop --all");
        for id in queued {
            let is_called_lost = |what| preview.contains(&format!(" {id}: {what}"));
            assert!(
                !is_called_lost("changed, never handled") && !is_called_lost("event missing"),
                "{id} is only queued:\n{preview}"
            );
        }
        shop.start_workers();
    }

    /// Asserts that `status` is red exactly while the ledger lacks an entry, and returns what it
    /// says.
    ///
    /// `is_unsure` says that events of another endpoint are not dismissed yet, which is red too.
    fn assert_status_tells(&self, types: &[&str], is_unsure: bool) -> String {
        let missing = self.missing(types);
        let mut status = String::new();
        // A row that an event has written since the import stops counting in the node's next round.
        eventually("status agrees with the ledger", || {
            status = self.shop.prints("status");
            let is_green = status.starts_with("All is well");
            assert!(
                !is_green || missing.is_empty(),
                "nothing names {missing:?}:\n{status}"
            );
            is_green || is_unsure || !missing.is_empty()
        });
        status
    }

    /// Waits until a scheduled run has begun and ended.
    fn wait_for_schedule(&self, log_event: &str) {
        let runs = || self.shop.server.log().matches(log_event).count();
        let before = runs();
        eventually(log_event, || runs() >= before + 2);
    }
}

/// Waits for the next second, and returns it. Providers' times have whole seconds.
fn next_second() -> i64 {
    let next = now() + 1;
    while now() < next {
        std::thread::sleep(Duration::from_millis(10));
    }
    next
}
