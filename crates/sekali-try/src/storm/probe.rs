//! Resets the endpoint's data and reads it, with SQL or with shell commands.
//! It refuses a first reset that could destroy data.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use sekali_db::{DataLossRisk, Database, DirectConnection, TextRows};
use sekali_node::config::parse_database;
use tokio::time::timeout;

use super::Storm;

/// How long a reset or a check may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A check that returns more rows shows the wrong data.
const MAX_ROWS: usize = 10_000;

pub(super) struct Probe {
    reset: Action,
    check: Action,
    /// What `--destroy` has to be from now on.
    pub(super) name: String,
}

enum Action {
    Sql(Box<DirectConnection>, String),
    Command(String),
}

impl Probe {
    pub(super) async fn open(storm: &Storm) -> anyhow::Result<Self> {
        const UNREACHABLE: &str = "could not open --database";
        let reset_command = Action::Command(storm.reset_command.clone().unwrap_or_default());
        let check_command = Action::Command(storm.check_command.clone().unwrap_or_default());

        let Some(url) = &storm.database else {
            let name = storm.destroy.clone().unwrap_or_default();
            ensure!(
                !name.is_empty(),
                "--reset-command may destroy anything; if it resets a test store, confirm with \
                 --destroy and that store's name"
            );
            return Ok(Self {
                reset: reset_command,
                check: check_command,
                name,
            });
        };

        let database = parse_database("--database", url)?;
        let mut reader = DirectConnection::read_only(&database)
            .await
            .context(UNREACHABLE)?;
        let name = reader.name().await.context(UNREACHABLE)?;

        // A reset that could destroy data needs the database's name as a confirmation.
        if let Some(given) = &storm.destroy {
            ensure!(
                is_name_of(&database, &name, given),
                "--destroy names {given}, but the database is {name}"
            );
        } else if let Some(risk) = describe_risk(&mut reader, storm.reset.as_deref()).await {
            bail!("{risk}\n  If {database} is a test database, confirm with --destroy {name}");
        }

        let reset = match &storm.reset {
            Some(sql) => {
                let writer = DirectConnection::open(&database)
                    .await
                    .context(UNREACHABLE)?;
                Action::Sql(writer.into(), sql.clone())
            }
            None => reset_command,
        };
        let check = match &storm.check {
            Some(sql) => Action::Sql(reader.into(), sql.clone()),
            None => check_command,
        };
        Ok(Self { reset, check, name })
    }

    pub(super) async fn reset(&mut self) -> anyhow::Result<()> {
        match &mut self.reset {
            Action::Sql(db, sql) => {
                let script = async {
                    db.script(sql).await?;
                    // The statements may have begun a transaction and left it open.
                    // Without one, this fails or does nothing.
                    let _ = db.script("commit").await;
                    anyhow::Ok(())
                };
                in_time(script).await.context("--reset failed")
            }
            Action::Command(command) => in_time(shell(command))
                .await
                .map(drop)
                .context("--reset-command failed"),
        }
    }

    pub(super) async fn check(&mut self) -> anyhow::Result<TextRows> {
        let found = match &mut self.check {
            Action::Sql(db, sql) => in_time(async { Ok(db.rows(sql).await?) })
                .await
                .context("--check failed")?,
            Action::Command(command) => {
                let output = in_time(shell(command))
                    .await
                    .context("--check-command failed")?;
                rows_of(&output)
            }
        };

        ensure!(
            found.rows.len() <= MAX_ROWS,
            "the check returns more than {MAX_ROWS} rows; select only those that the events write"
        );
        Ok(found)
    }
}

/// Says why the reset could destroy data, if it could. `reset_sql` is `None` for a shell command.
async fn describe_risk(reader: &mut DirectConnection, reset_sql: Option<&str>) -> Option<String> {
    let Some(sql) = reset_sql else {
        return Some("--reset-command may delete rows".to_owned());
    };
    let risk = match reader.find_loss(sql).await? {
        DataLossRisk::Rows(statement) => {
            format!("--reset would delete or overwrite rows: {statement}")
        }
        DataLossRisk::Unknown(statement) => {
            format!("--reset may delete rows, because it is not known what this does: {statement}")
        }
    };
    Some(risk)
}

/// Returns whether `given` names the database. A SQLite file may also be named by its path, or
/// without its extension.
fn is_name_of(database: &Database, name: &str, given: &str) -> bool {
    if given == name {
        return true;
    }
    let Database::Sqlite(path) = database else {
        return false;
    };
    path.as_os_str() == given || path.file_stem().is_some_and(|stem| stem == given)
}

async fn in_time<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let ended = timeout(TIMEOUT, work).await.ok();
    ended.with_context(|| format!("it did not end within {} s", TIMEOUT.as_secs()))?
}

/// Kills a command and its children if it is abandoned.
struct Running(Option<Pid>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs a command, and returns its output.
async fn shell(command: &str) -> anyhow::Result<String> {
    use std::os::unix::process::CommandExt as _;
    let child = std::process::Command::new("/bin/sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()?;

    let mut running = Running(Some(Pid::from_child(&child)));
    let output = tokio::task::spawn_blocking(|| child.wait_with_output()).await??;
    running.0 = None;

    ensure!(
        output.status.success(),
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

/// Reads lines as rows, whose values are separated by tabs or by `|`.
fn rows_of(text: &str) -> TextRows {
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let row = |line: &str| {
        line.split(['\t', '|'])
            .map(|value| Some(value.trim().to_owned()))
            .collect()
    };
    TextRows {
        columns: Vec::new(),
        rows: lines.map(row).collect(),
    }
}
