//! `sekali import-keys`: imports the event ids and stored answers from an earlier handler's table.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use indicatif::ProgressBar;
use sekali_db::error::Error;
use sekali_db::{Database, Store, TextRow, query_foreign};
use sekali_node::config::args::ConfigArgs;
use sekali_node::config::parse_database;
use sekali_node::run;
use sekali_repair::import_keys::{ImportKeys, ImportedKey, RehearseImport};
use sekali_sources::{Mode, SourceDefinition};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use sekali_verify::Preset;
use serde::Serialize;
use tokio::sync::mpsc;

use super::audit;

mod row;
mod types;

use row::{Completion, HandlerRow};

/// The most keys in one transaction. It is small so that deliveries barely wait.
const BATCH_LEN: usize = 250;

#[derive(Debug, Args)]
pub(crate) struct ImportKeysArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Id of the source that replaces the handler
    source: String,
    /// The handler's database, as a URL or env:NAME; it is only read [default: store.url]
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// The handler's table, such as processed_webhooks or webhook_idempotency_keys
    #[arg(long, required_unless_present = "query", conflicts_with = "query")]
    table: Option<String>,
    /// A query to run instead of reading a whole table
    #[arg(long, value_name = "SQL")]
    query: Option<String>,
    /// The tenant of rows that name none
    #[arg(long)]
    tenant: Option<String>,
    /// The values of the status column that mean completed [default: completed, processed, done and
    /// the like]
    #[arg(long, value_name = "STATUS,…", value_delimiter = ',')]
    completed: Vec<String>,
    /// Count the rows and check that the import would work, but store nothing
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The counts of what happened to the rows.
#[derive(Default, Serialize)]
struct KeyImportSummary {
    rows: usize,
    completed: usize,
    /// Completed rows whose key was new.
    imported: usize,
    unfinished: usize,
    /// Rows that could not be understood, by cause.
    unusable: BTreeMap<String, usize>,
    used_columns: Vec<String>,
    ignored_columns: Vec<String>,
    #[serde(skip)]
    lacks_outcome: bool,
    #[serde(skip)]
    has_answers: bool,
    #[serde(skip)]
    lacks_tenants: bool,
}

impl ImportKeysArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load_for_source(Some(&self.source))?;
        let source = config
            .source
            .iter()
            .find(|source| source.id == self.source)
            .ok_or_else(|| Error::NotFound {
                what: "source",
                name: self.source.clone(),
            })?;
        let database = match &self.from {
            Some(url) => parse_database("--from", url)?,
            None => config.database()?,
        };
        let store = run::open_store(&config).await?;

        let (sender, rows) = mpsc::channel(BATCH_LEN * 2);
        let (read, summary) = tokio::join!(
            query_foreign(database.clone(), self.sql(&database), sender),
            self.import(source, &store, rows),
        );
        read.with_context(|| format!("could not read the keys from {database}"))?;
        self.report(source, &summary?)?;
        Ok(DONE)
    }

    fn sql(&self, database: &Database) -> String {
        let quote = if matches!(database, Database::MySql(_)) {
            "`"
        } else {
            "\""
        };
        self.query.clone().unwrap_or_else(|| {
            let parts: Vec<String> = self
                .table
                .iter()
                .flat_map(|name| name.split('.'))
                .map(|part| format!("{quote}{}{quote}", part.replace(quote, &quote.repeat(2))))
                .collect();
            format!("select * from {}", parts.join("."))
        })
    }

    async fn import(
        &self,
        source: &SourceDefinition,
        store: &Store,
        mut rows: mpsc::Receiver<TextRow>,
    ) -> anyhow::Result<KeyImportSummary> {
        let mut summary = KeyImportSummary::default();
        let mut batch = Vec::new();
        let spinner = ProgressBar::new_spinner();
        let maps_tenant = !tenant_places(source).is_empty();
        let preset = source.preset.as_deref().and_then(Preset::find);
        let is_tenant_optional = source.map.scope.is_none()
            && preset.is_some_and(|preset| preset.payloads().is_tenant_optional);
        let types = types::KnownTypes::of(source);

        while rows.recv_many(&mut batch, BATCH_LEN).await > 0 {
            let mut keys = Vec::new();
            for row in batch.drain(..) {
                let row = HandlerRow::new(row, self.table.as_deref())?;
                if summary.rows == 0 {
                    (summary.used_columns, summary.ignored_columns) = row.columns();
                    summary.lacks_outcome = !row.has_outcome_column();
                }
                summary.rows += 1;

                summary.lacks_tenants =
                    maps_tenant && self.tenant.is_none() && !row.has_tenant_column();
                ensure!(
                    !summary.lacks_tenants || is_tenant_optional,
                    "the events of source {} have a tenant ({}), so a key without one would never \
                     match; select a column as tenant, or add --tenant with that value",
                    source.id,
                    tenant_places(source).join(", ")
                );

                match row.read(&self.completed, self.tenant.as_deref(), &types) {
                    Ok(Completion::Done(key)) if !maps_tenant && !key.scope.is_empty() => {
                        bail!(
                            "the rows have tenants, but source {} has none; set its map.scope, or leave the tenant out with --query",
                            source.id
                        );
                    }
                    Ok(Completion::Done(key)) => keys.push(key),
                    Ok(Completion::Unfinished) => summary.unfinished += 1,
                    Err(cause) => *summary.unusable.entry(cause).or_default() += 1,
                }
            }

            summary.completed += keys.len();
            summary.has_answers |= keys.iter().any(|key| key.answer.is_some());
            if !keys.is_empty() {
                let is_first = summary.completed == keys.len();
                summary.imported += self.store(store, &source.id, keys, is_first).await?;
            }
            spinner.set_message(format!("{} rows", summary.rows));
        }
        Ok(summary)
    }

    /// Stores a batch of keys, and returns how many were new.
    ///
    /// Only the first batch gets an audit entry.
    /// A dry run writes only that batch, and rolls it back.
    async fn store(
        &self,
        store: &Store,
        source: &str,
        keys: Vec<ImportedKey>,
        is_first: bool,
    ) -> Result<usize, Error> {
        let import = ImportKeys::new(source, keys);
        match (self.dry_run, is_first) {
            (true, true) => store.write(RehearseImport(import)).await.map(|()| 0),
            (true, false) => Ok(0),
            (false, true) => {
                let actor = audit::actor();
                actor.commit(store, "keys.import", source, import).await
            }
            (false, false) => store.write(import).await,
        }
    }

    fn report(&self, source: &SourceDefinition, summary: &KeyImportSummary) -> anyhow::Result<()> {
        let KeyImportSummary {
            rows,
            completed,
            imported,
            unfinished,
            unusable,
            ..
        } = summary;
        if self.json {
            output::json(summary)?;
        } else if self.dry_run {
            output::line(&format!(
                "{rows} rows: {completed} completed, {unfinished} failed or unfinished; nothing was imported"
            ));
        } else {
            let stored = completed - imported;
            output::line(&format!(
                "{rows} rows: {imported} imported, {stored} already stored, {unfinished} skipped as failed or unfinished"
            ));
        }

        for (verb, names) in [
            ("used", &summary.used_columns),
            ("ignored", &summary.ignored_columns),
        ] {
            if !self.json && !names.is_empty() {
                output::note(&format!(
                    "columns {verb}: {}",
                    names.join(", ").escape_debug()
                ));
            }
        }

        if summary.lacks_outcome {
            output::note(
                "there is no status column, so every row counts as completed; if some failed, leave them out with --query",
            );
        }
        if summary.lacks_tenants {
            output::note(
                "these keys have no tenant, which is right for a single account. If you receive the events of several accounts, \
                 as with Stripe Connect, import again with --tenant or a tenant column",
            );
        }
        if summary.has_answers && source.mode != Mode::Sync {
            output::note("warning: duplicates only get their stored answers with mode = \"sync\"");
        }

        for (cause, count) in unusable.iter().take(20) {
            output::note(&format!("{count} × {cause}"));
        }
        ensure!(
            unusable.is_empty(),
            "some rows were left out, so their retries would count as new events"
        );
        Ok(())
    }
}

/// Lists the paths at which a source reads an event's tenant.
fn tenant_places(source: &SourceDefinition) -> Vec<String> {
    let of_preset = || Preset::find(source.preset.as_ref()?)?.map.scope.as_ref();
    let places = source.map.scope.as_ref().or_else(of_preset);
    places
        .iter()
        .flat_map(|places| &places.0)
        .map(ToString::to_string)
        .collect()
}
