//! `sekali init`: a config file to start from, complete for a provider and a table where they are named.

use std::fs::OpenOptions;
use std::io::{BufRead, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{ArgGroup, Args};
use sekali_verify::Preset;

use super::output;
use crate::config::{Config, DEFAULT_FILE, TEMPLATE};

mod columns;
mod deploy;
mod effects;
mod file;
mod new_table;
mod object;
mod plan;
mod sample;

/// Write a config file; what is there is never overwritten.
///
/// Without arguments it asks for a provider, a database and a table where somebody can answer, and else writes a file with
/// every key and its default.
#[derive(Clone, Debug, Default, Args)]
#[command(group = ArgGroup::new("payload").args(["preset", "sample"]).multiple(true))]
pub(crate) struct Init {
    /// Where to write it [default: sekali.toml]; `-` writes to standard output
    path: Option<PathBuf>,
    /// The provider whose webhooks are received; `sekali providers` lists them
    #[arg(long, value_name = "NAME")]
    preset: Option<String>,
    /// The database: sqlite:PATH, postgres://…, mysql://… or env:NAME
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// The table of yours that the events are to keep current
    #[arg(long, requires = "payload")]
    table: Option<String>,
    /// One event as JSON. Its fields are matched with the table's columns, and the row is shown
    #[arg(long, value_name = "FILE")]
    sample: Option<PathBuf>,
    /// The provider's object that the table keeps, such as customer; by default the table's name tells
    #[arg(long, value_name = "NAME", requires = "payload")]
    object: Option<String>,
    /// The column that holds the provider's id; by default one that is named so, or the primary key
    #[arg(long, value_name = "COLUMN", requires = "payload")]
    key: Option<String>,
    /// Write a Dockerfile and a compose file, too
    #[arg(long)]
    docker: bool,
    /// Write a unit for systemd, too
    #[arg(long)]
    systemd: bool,
}

impl Init {
    pub(crate) async fn run(mut self) -> anyhow::Result<u8> {
        let path = self.path.take().unwrap_or_else(|| DEFAULT_FILE.into());
        let is_bare = self.is_bare();
        let has_somebody = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        if is_bare && path.exists() && (self.docker || self.systemd) {
            return self.deploy(&path);
        }
        if is_bare && has_somebody && path.as_os_str() != "-" && !path.exists() {
            self.ask(&mut std::io::stdin().lock(), &mut std::io::stderr())?;
        }
        // Beside a file that is new, and under its name: other files have other tables.
        let schema = if path.as_os_str() == "-" {
            Path::new(DEFAULT_FILE).with_extension("sql")
        } else {
            path.with_extension("sql")
        };
        let made = if self.is_bare() {
            file::Made::template(TEMPLATE)
        } else {
            file::make(
                &self,
                &schema.file_name().unwrap_or_default().to_string_lossy(),
            )
            .await?
        };
        if path.as_os_str() == "-" {
            output::line(made.config.trim_end());
            if !made.summary.is_empty() {
                output::note(made.summary.trim_end());
            }
            if let Some(sql) = made.schema {
                output::note(&format!("{} has to say:\n{sql}", schema.display()));
            }
            return Ok(super::DONE);
        }
        let config = if self.docker {
            deploy::in_container(&made.config)
        } else {
            made.config
        };
        let setup = schema.file_name().filter(|_| made.schema.is_some());
        let mut files = vec![(path.clone(), config)];
        files.extend(self.deployment(&path, setup.map(Path::new))?);
        files.extend(made.schema.map(|sql| (schema, sql)));
        write_all(&files)?;
        output::note(&format!("\n{}{}", made.summary, made.next_steps));
        Ok(super::DONE)
    }

    fn is_bare(&self) -> bool {
        self.preset.is_none() && self.store.is_none() && self.sample.is_none()
    }

    fn source_id(&self) -> &str {
        self.preset.as_deref().unwrap_or("provider")
    }

    /// Writes what runs a configuration that is there already, as far as it is missing.
    fn deploy(&self, path: &Path) -> anyhow::Result<u8> {
        let setup = if self.docker {
            Config::load(Some(path))?.store.setup
        } else {
            None
        };
        let (known, missing): (Vec<_>, Vec<_>) = self
            .deployment(path, setup.as_deref())?
            .into_iter()
            .partition(|(path, _)| path.exists());
        for (path, _) in known {
            output::note(&format!(
                "{} is there already and was left as it is",
                path.display()
            ));
        }
        write_all(&missing)?;
        if self.docker {
            output::note(&format!(
                "\nin a container, {} has to say: server.listen = \"{}\"",
                path.display(),
                deploy::LISTEN
            ));
        }
        Ok(super::DONE)
    }

    /// Makes the files that were asked for beside the configuration, which may name a file of set-up statements.
    fn deployment(
        &self,
        config: &Path,
        setup: Option<&Path>,
    ) -> anyhow::Result<Vec<(PathBuf, String)>> {
        let mut files = Vec::new();
        if self.docker {
            files.extend(deploy::docker(config, setup));
        }
        if self.systemd {
            files.push(deploy::systemd(config)?);
        }
        Ok(files)
    }

    /// Asks for what was not said; an empty answer takes what stands in brackets.
    fn ask(
        &mut self,
        answers: &mut impl BufRead,
        questions: &mut impl Write,
    ) -> anyhow::Result<()> {
        let mut ask = |question: &str| -> anyhow::Result<Option<String>> {
            write!(questions, "{question} ")?;
            questions.flush()?;
            let mut answer = String::new();
            answers.read_line(&mut answer)?;
            let answer = answer.trim();
            Ok((!answer.is_empty()).then(|| answer.to_owned()))
        };
        loop {
            self.preset =
                ask("Whose webhooks? A provider such as stripe [none: a file with every key]")?;
            match &self.preset {
                None => return Ok(()),
                Some(name) if Preset::find(name).is_some() => break,
                Some(name) => output::note(&format!(
                    "{name} is not known; `sekali providers` lists all"
                )),
            }
        }
        self.store = ask("Which database? postgres://…, mysql://… [sqlite:sekali.db]")?;
        self.table = ask("Which table of yours do the events keep current? [none yet]")?;
        Ok(())
    }
}

/// Writes a text as TOML and JSON have it.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Writes files that are not there yet, or none of them.
fn write_all(files: &[(PathBuf, String)]) -> anyhow::Result<()> {
    if let Some((path, _)) = files.iter().find(|(path, _)| path.exists()) {
        bail!(
            "{} is there already and was left as it is; `sekali init -` prints a file to copy from",
            path.display()
        );
    }
    for (path, text) in files {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .open(path)
            .with_context(|| format!("could not create {}", path.display()))?;
        file.write_all(text.as_bytes())
            .with_context(|| format!("could not write {}", path.display()))?;
        output::note(&format!("{} was written", path.display()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_answer_takes_the_default_and_a_wrong_one_is_asked_for_again() {
        let ask = |answers: &str| {
            let (mut init, mut questions) = (Init::default(), Vec::new());
            init.ask(&mut answers.as_bytes(), &mut questions).unwrap();
            let asked = questions.iter().filter(|byte| **byte == b'?').count();
            (init.preset, init.store, init.table, asked)
        };
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(ask("\n"), (None, None, None, 1));
        assert_eq!(ask("strip\nstripe\n\n\n"), (some("stripe"), None, None, 4));
        assert_eq!(
            ask("github\npostgres://db/app\nissues\n"),
            (some("github"), some("postgres://db/app"), some("issues"), 3)
        );
    }
}
