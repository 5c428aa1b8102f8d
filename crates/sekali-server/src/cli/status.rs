//! `sekali status`: prints the verdict.

use clap::Args;
use sekali_ops::health::Health;

use super::{ConfigArgs, DONE, FAILED, output};
use crate::run;

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl StatusArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let verdict = Health::read_all(&run::open_store(&config).await?, &config.health())
            .await?
            .verdict();
        if self.json {
            output::json(&verdict)?;
        } else {
            output::line(&verdict.headline());
            for problem in &verdict.problems {
                output::line(&format!("- {}", problem.text));
                if let Some(detail) = &problem.detail {
                    output::line(&format!("  {detail}"));
                }
            }
        }
        Ok(if verdict.ok { DONE } else { FAILED })
    }
}
