//! The option `--config`, and how a command loads the file that it names.

use std::path::PathBuf;
use std::sync::Once;

use clap::Args;
use sekali_terminal::output;

use super::{Config, environment};

/// The `--config` option.
#[derive(Clone, Debug, Args)]
pub struct ConfigArgs {
    /// Path to the config file [default: $SEKALI_CONFIG, or sekali.toml]
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl ConfigArgs {
    /// Loads the configuration, and prints once which variables came from its `env_file`.
    pub fn load(&self) -> anyhow::Result<Config> {
        self.load_quietly().inspect(note_env_file)
    }

    /// Loads the configuration, and prints nothing.
    pub fn load_quietly(&self) -> anyhow::Result<Config> {
        let path = self
            .config
            .clone()
            .or_else(|| environment("SEKALI_CONFIG").map(PathBuf::from));
        Config::load(path.as_deref()).inspect(|config| config.worker.filter_sandbox().enable())
    }

    /// Reloads the configuration of a running server. An empty file is an error: a pipe is empty on
    /// the second read, and that must not remove every source.
    pub fn reload(&self) -> anyhow::Result<Config> {
        let config = self.load_quietly().inspect(log_env_file)?;
        anyhow::ensure!(
            !config.is_empty(),
            "the config file is empty; if it is a pipe, restart to change the configuration"
        );
        Ok(config)
    }

    /// Loads the configuration and warns if `source` is not in it, so a typo does not look like a
    /// source without events.
    pub fn load_for_source(&self, source: Option<&str>) -> anyhow::Result<Config> {
        let config = self.load()?;
        if let Some(warning) = source.and_then(|id| config.unknown_source_note(id)) {
            output::note(&warning);
        }
        Ok(config)
    }
}

/// Prints to standard error which variables came from `env_file`, once for each process.
pub fn note_env_file(config: &Config) {
    static NOTED: Once = Once::new();
    if let Some(note) = config.resolver.note() {
        NOTED.call_once(|| output::note(&format!("note: {note}")));
    }
}

/// Logs which variables came from `env_file`.
pub fn log_env_file(config: &Config) {
    if let Some(note) = config.resolver.note() {
        tracing::info!(event = "config.env_file_read", "{note}");
    }
}
