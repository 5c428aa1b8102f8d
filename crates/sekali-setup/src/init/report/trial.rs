//! Writes the `sekali test` command for what `init` has written.

use std::path::Path;

use sekali_db::{Database, Sandbox, TableName, is_same_table};
use sekali_model::clock::Clock;
use sekali_model::text::shell_word;
use sekali_node::config::{Config, DEFAULT_FILE, resolve_url};
use sekali_sources::SourceDefinition;
use sekali_verify::Preset;

use crate::init::Init;
use crate::init::decide::plan::InitPlan;
use sekali_try::samples::scenarios;
use sekali_try::trial::has_password;

/// Returns the last lines of `init`'s output, or nothing if the effects are only comments.
/// `file` is the config file that it wrote.
pub(crate) async fn next_step(init: &Init, file: &Path, plan: &InitPlan) -> Option<String> {
    let config = Config::load(Some(file)).ok()?;
    let writes_table = |table: &str| is_same_table(table, &plan.table);
    let has_effect = |source: &&SourceDefinition| {
        source
            .effect
            .iter()
            .filter_map(|effect| effect.table())
            .any(writes_table)
    };
    let is_meant = |id: &String| init.source.as_ref().is_none_or(|given| given == id);
    let source = config
        .source
        .iter()
        .filter(has_effect)
        .rfind(|source| is_meant(&source.id))?;

    // `words` make up the command, and `needs` say what the user has to do before running it.
    let mut words = vec![format!("sekali test --source {}", source.id)];
    let mut needs = Vec::new();
    if file != Path::new(DEFAULT_FILE) {
        words.push(format!(
            "--config {}",
            shell_word(&file.display().to_string())
        ));
    }

    let written: Vec<&str> = source
        .effect
        .iter()
        .filter_map(|effect| effect.table())
        .collect();
    let database = match usable_database(&config, plan, &written).await {
        Some(url) => url,
        None => {
            needs
                .push("set TEST_DATABASE_URL to a database that has your tables, empty".to_owned());
            "env:TEST_DATABASE_URL".to_owned()
        }
    };
    words.push(format!("--database {}", shell_word(&database)));

    let mut looked_up = plan.unwritten.clone();
    if plan.map.as_ref().is_some_and(|map| map.is_update) {
        looked_up.push(plan.table.clone());
    }
    if !looked_up.is_empty() {
        needs.push(format!(
            "write before.sql, which inserts the rows that events look up in {}",
            looked_up.join(" and ")
        ));
        words.push("--before before.sql".to_owned());
    }

    let preset = init.preset.as_deref().and_then(Preset::find);
    let scenario = preset.and_then(|preset| scenarios::for_object(preset, &plan.object.name));
    if let Some(scenario) = scenario {
        words.push(format!("--scenario {}", scenario.name));
    } else if let Some(sample) = &init.sample {
        words.push(shell_word(&sample.display().to_string()));
    } else {
        needs.push("save some real events in events.jsonl, one per line".to_owned());
        words.push("events.jsonl".to_owned());
    }

    let needs: String = needs.iter().map(|need| format!("  # {need}\n")).collect();
    Some(format!(
        "\n\nto test it in every order of events, on empty tables, which it leaves \
         empty:\n{needs}  {}",
        words.join(" ")
    ))
}

/// Returns the URL of a database on which the test can run as it is: the configured one, if the
/// tables that it writes are empty.
async fn usable_database(config: &Config, plan: &InitPlan, written: &[&str]) -> Option<String> {
    let is_from_environment = config
        .store
        .url
        .as_ref()
        .is_some_and(|url| url.starts_with("env:"));
    let url = match config.database().ok()? {
        // It is never created, so the command still works after `serve` has received events.
        Database::Sqlite(_) if plan.schema.is_some() => return Some("sqlite:test.db".to_owned()),
        Database::Sqlite(path) if !is_from_environment => format!("sqlite:{}", path.display()),
        _ => config.store.url.clone().filter(|url| !has_password(url))?,
    };
    // An option cannot use the variables of `env_file`.
    resolve_url("--database", &url).ok()?;

    let schema = config.store.schema.as_deref();
    let sandbox = Sandbox::open(config.database().ok()?, schema, Clock::System)
        .await
        .ok()?;
    let is_written = |table: &TableName| {
        table.name == "webhook_inbox" || written.iter().any(|name| is_same_table(name, &table.name))
    };
    let tables: Vec<TableName> = sandbox
        .tables()
        .await
        .ok()?
        .into_iter()
        .filter(is_written)
        .collect();
    let is_empty = sandbox.filled(&tables).await.ok()?.is_empty();
    sandbox.close().await.ok()?;

    if is_empty { Some(url) } else { None }
}
