//! `sekali completions`: what a shell needs to complete commands, with the sources and destinations of the configuration.

use std::io::Write as _;

use clap::builder::PossibleValuesParser;
use clap::{Args, Command};
use clap_complete::Shell;

use super::{ConfigArgs, output};

/// Which shell the completions are for.
#[derive(Debug, Args)]
pub(crate) struct Completions {
    #[command(flatten)]
    config: ConfigArgs,
    /// The shell
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(&self, command: Command) -> anyhow::Result<u8> {
        let mut command = command;
        if let Ok(config) = self.config.load() {
            let sources = config.source.iter().map(|source| source.id.clone());
            let destinations = config.destination.iter().map(|one| one.id.clone());
            command = knowing(command, "source", &sources.collect::<Vec<_>>());
            command = knowing(command, "destination", &destinations.collect::<Vec<_>>());
        }
        // The generator panics if a write fails.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command, "sekali", &mut script);
        output::write(|out| out.write_all(&script));
        Ok(super::DONE)
    }
}

/// Has an argument take these values, in whichever command it stands.
fn knowing(command: Command, argument: &'static str, values: &[String]) -> Command {
    if values.is_empty() {
        return command;
    }
    let takes = command.get_arguments().any(|one| one.get_id() == argument);
    let command = if takes {
        command.mut_arg(argument, |one| {
            one.value_parser(PossibleValuesParser::new(values.to_vec()))
        })
    } else {
        command
    };
    command.mut_subcommands(|inner| knowing(inner, argument, values))
}
