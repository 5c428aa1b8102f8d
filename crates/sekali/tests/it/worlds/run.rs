//! Delivers the events of some shops in a random order, interferes as an operator may, and compares
//! the tables with the oracle's.

use std::collections::BTreeSet;

use fastrand::Rng;
use sekali_engine::engine::Engine;
use sekali_repair::corrections::Erase;
use sekali_repair::prune::{Cursor, Prune, Retention};
use sekali_repair::rebuild::Rebuild;
use sekali_repair::rebuild::RebuildScope;
use sekali_sources::{Source, Sources};

use super::history::{Event, OLD_QUANTITY, generate};
use super::names::{Names, RENAMABLE};
use super::oracle::Tables;
use sekali_testkit::PATIENCE;

use crate::support::{Options, Rig, sources, store_name};

const TABLES: [(&str, &str); 7] = [
    (
        "customers",
        "select code, name, email, plan, credits from customers",
    ),
    (
        "orders",
        "select o.code, c.code, remark from orders o left join customers c on c.n = o.customer_n",
    ),
    (
        "items",
        "select o.code, sku, quantity from items join orders o on o.n = order_n",
    ),
    (
        "parcels",
        "select p.code, o.code, weight from parcels p join orders o on o.n = order_n",
    ),
    (
        "notes",
        "select t.code, o.code, words, author from notes t join orders o on o.n = order_n",
    ),
    (
        "payments",
        "select code, state, amount, shipped from payments",
    ),
    // The oracle does not know which bills the application has shipped.
    // Those must not be PAID again.
    (
        "bills",
        "select bill_code, case when standing = 'SHIPPED' then 'PAID' \
         when is_shipped = 1 and standing = 'PAID' then 'UNSHIPPED' \
         else standing end, attempt from bills",
    ),
];

/// Finds the dead letters that are expected. A bill cannot show an attempt whose body is pruned.
const REDRIVABLE: &str = "select seq from webhook_inbox where processing_status = 'dead_letter' \
    and (event_type like '%.gated' or status_reason = 'payload_missing')";

/// Returns the sources. A revision gives each event another entity, as the revision of a preset
/// may.
fn shop(revision: u8, has_versions: bool, names: &Names) -> Vec<Source> {
    let entity_type = if revision == 0 {
        "/family".to_owned()
    } else {
        format!("literal:r{revision}")
    };
    let version = if has_versions {
        "version = '/version', "
    } else {
        ""
    };
    let map = format!(
        "{{ {version}event_id = '/id', event_type = '/type', entity_type = '{entity_type}', \
         entity_id = '/entity', occurred_at = '/at', time_unit = 'seconds' }}"
    );
    let config = names.translate(include_str!("shop.toml"));
    sources(&config.replace("MAP", &map))
}

/// Returns the seed in the id of an event or the code of a row.
fn seed_of(name: &str) -> &str {
    &name[1..name.find('-').unwrap()]
}

struct Run {
    rig: Rig,
    /// A second node, on a database server.
    other: Option<Engine>,
    rng: Rng,
    revision: u8,
    has_versions: bool,
    has_pruned: bool,
    has_erased: bool,
    names: Names,
    events: Vec<Event>,
    expected: BTreeSet<String>,
    /// What the operator did, for the message of a failure.
    log: Vec<String>,
}

pub(super) async fn play(seeds: &[u64]) {
    let mut rng = Rng::with_seed(seeds[0]);
    let mut tables = Tables::default();
    let mut inserts = Vec::new();
    let mut events = Vec::new();
    for seed in seeds {
        let (shop_inserts, shop_events) = generate(*seed, &mut tables);
        inserts.extend(shop_inserts);
        events.extend(shop_events);
    }
    rng.shuffle(&mut events);

    let has_versions = rng.bool();
    let options = Options {
        setup: include_str!("shop.sql"),
        workers: 2,
        ..Options::default()
    };
    let names = Names::default();
    let rig = Rig::with(shop(0, has_versions, &names), options).await;
    rig.script(&inserts.join(";\n")).await.unwrap();
    let other = if store_name() == "sqlite" {
        None
    } else {
        Some(rig.second_node(shop(0, has_versions, &names)).await)
    };

    let expected = tables.rows().into_iter().collect();
    let mut run = Run {
        rig,
        other,
        rng,
        revision: 0,
        has_versions,
        has_pruned: false,
        has_erased: false,
        names,
        events,
        expected,
        log: Vec::new(),
    };

    let mut sent = 0;
    while sent < run.events.len() {
        let most = [4, 12, 80][run.rng.usize(..3)];
        let next = run.events.len().min(sent + run.rng.usize(1..=most));
        run.deliver(sent..next).await;
        sent = next;
        run = run.interfere(sent).await;
    }

    run.finish().await;
    run.audit().await;
    run.rig.engine.stop(PATIENCE).await;
    if let Some(other) = run.other {
        other.stop(PATIENCE).await;
    }
}

impl Run {
    fn sources(&self) -> Vec<Source> {
        shop(self.revision, self.has_versions, &self.names)
    }

    async fn script(&self, sql: &str) {
        self.rig.script(&self.names.translate(sql)).await.unwrap();
    }

    /// Sends events, and now and then one of the earlier ones again.
    async fn deliver(&mut self, range: std::ops::Range<usize>) {
        let again = (0..range.len() / 4).map(|_| self.rng.usize(..range.end));
        let events = range.clone().chain(again).map(|index| &self.events[index]);
        futures_util::future::join_all(
            events.map(|event| self.rig.send(event.source, event.body.to_string())),
        )
        .await;
        if self.rng.u8(..4) > 0 {
            self.rig.rest().await;
        }
    }

    async fn interfere(mut self, sent: usize) -> Self {
        let what = match self.rng.u8(..16) {
            0..3 => {
                self.rig.rest().await;
                self.rig.advance(5_000);
                "time passes"
            }
            3 => {
                self.replay(20).await;
                "replay"
            }
            4 => {
                self.redrive().await;
                self.rig.rest().await;
                self.script("update gate set is_open = null").await;
                "redrive"
            }
            5 => {
                // No row is ever filled from the body of a delete.
                self.erase("event_type like '%.deleted'", 3).await;
                "erase"
            }
            6 | 7 => {
                let (table, _) = TABLES[self.rng.usize(..TABLES.len())];
                // The row of a waiting event may be refused.
                self.rebuild(table)
                    .await
                    .write_all(None, |_| {})
                    .await
                    .unwrap();
                table
            }
            8 if self.rng.bool() => {
                self.revision += 1;
                let sources = self.sources();
                self.rig = self.rig.restart(sources, &[]).await.unwrap();
                "new revision"
            }
            9 if self.rng.u8(..4) == 0 => {
                self.prune().await;
                "prune"
            }
            10 | 11 => {
                self.script(
                    "update bills set standing = 'SHIPPED', is_shipped = 1 \
                     where standing = 'PAID' and attempt <> 'before'",
                )
                .await;
                "shipping"
            }
            12 => {
                self.delete_notes(sent).await;
                "the application deletes notes"
            }
            // The order of an event whose body is gone cannot be computed again.
            13 | 14 if !(self.has_pruned || self.has_erased) => return self.rename(sent).await,
            _ => return self,
        };
        self.log.push(format!("{what} after {sent}"));
        self
    }

    /// Deletes the notes whose newest event is still to come.
    /// It brings them back, with the values of the others.
    async fn delete_notes(&self, sent: usize) {
        let is_newest = |event: &&Event| {
            let mut own = self
                .events
                .iter()
                .filter(|other| other.body["entity"] == event.body["entity"]);
            own.all(|other| other.body["at"].as_i64() <= event.body["at"].as_i64())
        };

        let notes = self.events[sent..]
            .iter()
            .filter(|event| event.kind() == "note.set");
        for note in notes.filter(is_newest) {
            let code = note.body["entity"].as_str().unwrap();
            self.script(&format!("delete from notes where code = '{code}'"))
                .await;
        }
    }

    /// Renames a table or a column, and restores the order as the manual says.
    async fn rename(mut self, sent: usize) -> Self {
        let (table, column) = RENAMABLE[self.rng.usize(..RENAMABLE.len())];
        let Some(statement) = self.names.rename(table, column) else {
            return self;
        };

        self.rig.rest().await;
        self.rig.script(&statement).await.unwrap();
        let table = self.names.translate(table);
        let sources = Sources::new(self.sources()).unwrap();
        let rebuild = Rebuild::of(
            self.rig.engine.store(),
            &sources,
            &table,
            &table,
            RebuildScope::Order,
        );
        rebuild.await.unwrap().pass(None, |_| {}).await.unwrap();

        if let Some(other) = self.other.take() {
            other.stop(PATIENCE).await;
            self.other = Some(self.rig.second_node(self.sources()).await);
        }
        let sources = self.sources();
        self.rig = self.rig.restart(sources, &[]).await.unwrap();
        self.log.push(format!("{statement} after {sent}"));
        self
    }

    /// Picks events that were applied.
    async fn pick(&mut self, condition: &str, most: usize) -> Vec<i64> {
        let sql = format!(
            "select i.seq from webhook_inbox i join webhook_payloads p on p.seq = i.seq \
             where processing_status in ('processed', 'ignored_out_of_order') and {condition} \
             order by event_id"
        );
        let mut seqs = self.seqs(&sql).await;
        self.rng.shuffle(&mut seqs);
        seqs.truncate(most);
        seqs
    }

    async fn seqs(&self, sql: &str) -> Vec<i64> {
        self.rig
            .query(sql)
            .await
            .concat()
            .iter()
            .map(|seq| seq.parse().unwrap())
            .collect()
    }

    /// Applies events again, except for those of the ledger.
    async fn replay(&mut self, most: usize) {
        let seqs = self
            .pick(
                "event_type not like 'purchase%' and event_type not like '%.gated'",
                most,
            )
            .await;
        self.rig.redrive(seqs, true).await;
    }

    async fn redrive(&self) {
        self.script("update gate set is_open = 1").await;
        self.rig.rest().await;
        self.rig.redrive(self.seqs(REDRIVABLE).await, false).await;
    }

    async fn erase(&mut self, condition: &str, most: usize) {
        for seq in self.pick(condition, most).await {
            self.rig.engine.store().write(Erase { seq }).await.unwrap();
            self.has_erased = true;
        }
    }

    async fn rebuild(&self, table: &str) -> Rebuild {
        let sources = Sources::new(self.sources()).unwrap();
        let table = self.names.translate(table);
        Rebuild::new(self.rig.engine.store(), &sources, &table, &table)
            .await
            .unwrap()
    }

    /// Redrives the dead letters, and lets time pass until no event waits.
    async fn finish(&self) {
        for _ in 0..30 {
            self.redrive().await;
            self.rig.rest().await;
            let open = format!("{REDRIVABLE} or processing_status in ('received', 'failed')");
            if self.seqs(&open).await.is_empty() {
                break;
            }
            self.rig.advance(120_000);
        }
    }

    /// Checks the tables, and that nothing which an operator does to settled events changes them.
    async fn audit(&mut self) {
        self.check("the last event").await;
        self.replay(usize::MAX).await;
        self.finish().await;
        self.check("a replay").await;

        if !self.has_pruned {
            self.script("update notes set words = 'spoilt' where words is not null")
                .await;
            self.script(&format!(
                "update items set quantity = 0 where quantity <> {OLD_QUANTITY}"
            ))
            .await;
        }
        self.rebuild_all("a repair").await;

        self.erase("1 = 1", 25).await;
        self.rebuild_all("erasing").await;
        self.prune().await;
        assert!(self.has_pruned);
        self.rebuild_all("pruning").await;
    }

    /// Removes the bodies of the oldest events that are finished.
    async fn prune(&mut self) {
        self.rig.advance(10_000);
        let retention = Retention {
            payloads_ms: Some(1),
            audit_ms: None,
            keys_ms: None,
        };
        let prune = Prune {
            retention,
            of_sources: Default::default(),
            batch_len: self.rng.i64(20..150),
            from: Cursor::default(),
        };
        let (pruned, _) = self.rig.engine.store().write(prune).await.unwrap();
        self.has_pruned |= pruned.payloads > 0;
    }

    async fn rebuild_all(&self, after: &str) {
        for (table, _) in TABLES {
            let passed = self.rebuild(table).await.pass(None, |_| {}).await;
            assert!(
                passed.is_ok(),
                "{table} after {after}: {passed:?}; {:?}",
                self.log
            );
        }
        self.check(&format!("{after} and a rebuild")).await;
    }

    async fn check(&self, after: &str) {
        let mut found = BTreeSet::new();
        for (table, sql) in TABLES {
            for row in self.rig.query(&self.names.translate(sql)).await {
                found.insert(format!("{table} {}", row.join(" ")));
            }
        }

        // A new row whose parent is deleted is a dead letter, and is in no table in any order.
        let open = "select event_id, processing_status, error_message from webhook_inbox \
                    where processing_status in ('received', 'failed', 'dead_letter') \
            and coalesce(error_message, '') not like '%that an event has deleted%'";
        let open = self.rig.query(open).await;

        // A row cannot get values back from a pruned event.
        // Its shop is excused only if an attempt says so.
        let warned = "select event_id from webhook_attempts join webhook_inbox on seq = inbox_seq \
                      where decisions like '%no longer stored%'";
        let warned = self.rig.query(warned).await.concat();
        let is_excused = |row: &str| {
            self.has_pruned
                && warned
                    .iter()
                    .any(|id| seed_of(id) == seed_of(row.split(' ').nth(1).unwrap()))
        };

        let lacking = Vec::from_iter(
            self.expected
                .difference(&found)
                .filter(|row| !is_excused(row)),
        );
        let surplus = Vec::from_iter(
            found
                .difference(&self.expected)
                .filter(|row| !is_excused(row)),
        );
        let Some(first) = lacking
            .iter()
            .chain(&surplus)
            .map(|row| row.split(' ').nth(1).unwrap())
            .chain(open.iter().map(|event| &*event[0]))
            .next()
        else {
            return;
        };

        let seed = seed_of(first);
        let story = self.story(seed).await;
        panic!(
            "seed {seed}, after {after}:\nlacking {lacking:?}\nsurplus {surplus:?}\n\
             unsettled {open:?}\noperator {:?}\n{story}",
            self.log
        );
    }

    /// Lists the attempts at a shop's events, in the order in which they were made.
    async fn story(&self, seed: &str) -> String {
        let sql = format!(
            "select i.event_id, i.seq, i.entity_type, a.status, a.reason, a.decisions \
             from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq \
             where i.event_id like 'e{seed}-%' and a.status <> 'received' order by a.id"
        );
        let line = |row: &Vec<String>| {
            let event = self
                .events
                .iter()
                .find(|event| event.id() == row[0])
                .unwrap();
            format!("{}\n    {}\n", event.body, row[1..].join(" "))
        };
        self.rig.query(&sql).await.iter().map(line).collect()
    }
}
