//! `sekali reload`: asks all nodes to read their config files again, and waits for their answers.
//!
//! The request goes through the database, so it needs no process id and reaches other machines.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use sekali_db::Store;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_status::nodes::{ConfigLag, Node, NodeState, ReadNodes, RequestReload};
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use sekali_verify::Span;
use serde::Serialize;

use super::audit;

const POLL: Duration = Duration::from_millis(200);

const USE_SIGNAL: &str = "send SIGHUP instead, and read the server's log";

#[derive(Debug, Args)]
pub(crate) struct ReloadArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// How long to wait for the nodes' answers
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    timeout: Span,
    /// If the file needs a table or column that the database lacks, keep waiting until it exists
    #[arg(long)]
    until_fits: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// One node's answer to the request.
#[derive(Serialize)]
struct ReloadAnswer {
    node: String,
    loaded: bool,
    text: String,
    detail: Option<String>,
}

impl ReloadArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let store = run::open_store(&config).await?;

        let nodes = store
            .read(ReadNodes)
            .await
            .context(format!("could not find the nodes; {USE_SIGNAL}"))?;
        let asked: Vec<String> = nodes.running().map(|node| node.id.clone()).collect();
        if asked.is_empty() || store.database().is_served() == Some(false) {
            bail!(
                "no running node reports to {}; start `sekali serve`, or {USE_SIGNAL}",
                store.database()
            );
        }

        let request = audit::actor()
            .commit(
                &store,
                "config.reload",
                &config.shared_digest(),
                RequestReload,
            )
            .await?;
        let nodes = self.wait(&store, &asked, request).await?;
        let answers: Vec<_> = nodes
            .iter()
            .map(|node| answer(node, request, &config.shared_digest()))
            .collect();

        if self.json {
            output::json(&answers)?;
        } else {
            for ReloadAnswer {
                node, text, detail, ..
            } in &answers
            {
                output::line(&format!("node {node} {text}"));
                detail
                    .iter()
                    .for_each(|detail| output::line(&format!("  {detail}")));
            }
        }

        if answers.is_empty() {
            bail!("all nodes stopped before they could reload");
        }
        Ok(if answers.iter().all(|answer| answer.loaded) {
            DONE
        } else {
            FAILED
        })
    }

    /// Returns the asked nodes once all have answered, or at the timeout.
    /// A node that has stopped or crashed is left out.
    async fn wait(
        &self,
        store: &Store,
        asked: &[String],
        request: i64,
    ) -> anyhow::Result<Vec<Node>> {
        let began = Instant::now();
        let has_answered = |node: &Node| {
            let config = &node.report.config;
            let is_waiting =
                self.until_fits && matches!(config.lag, Some(ConfigLag::Waiting { .. }));
            config.answered >= request && !is_waiting
        };

        loop {
            let mut nodes = store.read(ReadNodes).await?.all;
            nodes.retain(|node| asked.contains(&node.report.id));
            let ended: Vec<Node> = nodes
                .extract_if(.., |node| node.state != NodeState::Running)
                .collect();

            if nodes.iter().all(has_answered) || began.elapsed() >= self.timeout.0 {
                for node in ended {
                    output::note(&format!(
                        "note: node {} has stopped or crashed; it loads the file when it starts",
                        node.report.name
                    ));
                }
                return Ok(nodes);
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn answer(node: &Node, request: i64, digest: &str) -> ReloadAnswer {
    let config = &node.report.config;
    let refusal = if config.answered < request {
        Some((
            "did not answer".to_owned(),
            "check that it runs, and read its log".to_owned(),
        ))
    } else if let Some(lag) = &config.lag {
        Some((lag.text().to_owned(), lag.detail()))
    } else if config.digest != digest {
        let text = format!("loaded its {}, which differs from this file", config.path);
        Some((
            text,
            "copy this file to its machine, and run `sekali reload` again".to_owned(),
        ))
    } else {
        None
    };
    let (text, detail) = refusal.unzip();
    ReloadAnswer {
        node: node.report.name.clone(),
        loaded: text.is_none(),
        text: text.unwrap_or_else(|| "loaded the file".to_owned()),
        detail,
    }
}
