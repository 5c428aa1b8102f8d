//! `sekali handshakes`: lists providers' setup requests, newest first, with their outcomes and
//! tokens.

use clap::Args;
use sekali_model::text::{or_dash, time};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_status::reports::{HandshakeRow, ListHandshakes};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

#[derive(Debug, Args)]
pub(crate) struct HandshakesArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Only handshakes of this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Show the secrets that were received, such as Notion's verification token
    #[arg(long)]
    reveal: bool,
    /// Maximum number of handshakes
    #[arg(long, default_value_t = 50, value_name = "COUNT")]
    limit: u16,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl HandshakesArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load_for_source(self.source.as_deref())?).await?;
        let list = ListHandshakes {
            source: self.source.clone(),
            limit: self.limit.into(),
        };
        let rows = store.read(list).await?;
        if self.json {
            let all: Vec<_> = rows.iter().map(|row| self.to_json(row)).collect();
            output::json(&all)?;
            return Ok(DONE);
        }

        let row = |row: &HandshakeRow| {
            vec![
                time(row.at_ms),
                row.source.clone(),
                row.kind.clone(),
                row.outcome.clone(),
                or_dash(row.remote_address.clone()),
                or_dash(row.detail.clone()),
                or_dash(self.secret(row)),
            ]
        };
        let head = [
            "at",
            "source",
            "handshake",
            "outcome",
            "from",
            "detail",
            "secret",
        ];
        output::table(&head, rows.iter().map(row).collect());

        let mut secrets: Vec<_> = rows.iter().filter_map(|row| row.secret.as_ref()).collect();
        secrets.dedup();
        if self.reveal && secrets.len() > 1 {
            output::note(
                "there is more than one secret, and anyone can send a handshake. Use the secret \
                 that the provider shows you, or the one that arrived from the provider's address \
                 at the time when you requested it",
            );
        }
        Ok(DONE)
    }

    fn secret(&self, row: &HandshakeRow) -> Option<String> {
        row.secret.as_ref().map(|secret| {
            if self.reveal {
                String::from_utf8_lossy(secret.reveal()).into_owned()
            } else {
                "*** (--reveal shows it)".to_owned()
            }
        })
    }

    fn to_json(&self, row: &HandshakeRow) -> serde_json::Value {
        let mut value = serde_json::to_value(row).unwrap_or_default();
        if self.reveal {
            value["secret"] = self.secret(row).into();
        }
        value
    }
}
