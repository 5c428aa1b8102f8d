//! `sekali token`: who may look at the console and the API, and who may change something there.

use clap::{Args, Subcommand};
use sekali::reason::Role;
use sekali::source::Span;
use sekali::store::{ListTokens, RevokeToken, TokenRow};

use super::output::{self, or_dash, time};
use super::{ConfigArgs, DONE};
use crate::admin::make_token;
use crate::run;

/// Say who may use the console and the API.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Make a token, and print it once
    Create(Create),
    /// List the tokens, without their secrets
    List(ListTokensArgs),
    /// Take a token back; its sessions end at once
    Revoke(Revoke),
}

impl TokenCommand {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::Create(args) => args.run().await,
            Self::List(args) => args.run().await,
            Self::Revoke(args) => args.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    #[command(flatten)]
    config: ConfigArgs,
    /// Whose it is, as the record will say
    name: String,
    /// What he may do: viewer looks, operator also gives events another try
    #[arg(long, default_value = "viewer", value_parser = parse_role)]
    role: Role,
    /// For how long it is good, such as 90d [default: until it is revoked]
    #[arg(long = "for", value_name = "SPAN", value_parser = parse_span)]
    good_for: Option<Span>,
}

fn parse_role(text: &str) -> Result<Role, String> {
    Role::from_code(text).ok_or_else(|| "there are viewer and operator".to_owned())
}

fn parse_span(text: &str) -> Result<Span, String> {
    text.parse()
        .map_err(|_| "write it like 12h or 90d".to_owned())
}

impl Create {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        let good_for = self.good_for.map(Into::into);
        let (id, secret) = make_token(&store, &self.name, self.role, good_for).await?;
        output::line(&secret);
        output::note(&format!(
            "this is the only time that it is shown; it is known as {id}"
        ));
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListTokensArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListTokensArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        let tokens = store.read(ListTokens).await?;
        if self.json {
            output::json(&tokens)?;
            return Ok(DONE);
        }
        let row = |token: &TokenRow| {
            vec![
                token.id.clone(),
                token.name.clone(),
                token.role.clone(),
                time(token.created_at),
                or_dash(token.ends_at.map(time)),
            ]
        };
        output::table(
            &["token", "name", "role", "made", "ends"],
            tokens.iter().map(row).collect(),
        );
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Revoke {
    #[command(flatten)]
    config: ConfigArgs,
    /// What the token is known as, as `token list` gives it
    id: String,
}

impl Revoke {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        let id = self.id.clone();
        store.write(RevokeToken { id }).await?;
        output::line(&format!(
            "the token {} is good for nothing any more",
            self.id
        ));
        Ok(DONE)
    }
}
