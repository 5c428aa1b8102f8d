//! `sekali token`: manages access tokens for the console and the API.

use clap::{Args, Subcommand};
use sekali_access::actor::COMMAND_LINE;
use sekali_access::tokens::new_token;
use sekali_access::{ListTokens, RevokeToken, TokenRow};
use sekali_model::reason::Role;
use sekali_model::text::{or_dash, time};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use sekali_verify::Span;

use super::audit;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print it (it is shown only once)
    Create(CreateTokenArgs),
    /// List tokens, without their secrets
    List(ListTokensArgs),
    /// Revoke a token and end its sessions immediately
    Revoke(RevokeTokenArgs),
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
pub(crate) struct CreateTokenArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Name of the token's owner, shown in the audit log
    #[arg(value_parser = parse_name)]
    name: String,
    /// Role: viewer (sees results and amounts, but no content) or operator (sees bodies, and can
    /// make changes such as retrying events)
    #[arg(long, default_value = "viewer", value_parser = parse_role)]
    role: Role,
    /// Let a viewer read bodies, the values of columns, differences and errors too
    #[arg(long)]
    bodies: bool,
    /// How long the token is valid, such as 90d [default: until revoked]
    #[arg(long = "for", value_name = "SPAN", value_parser = parse_span)]
    good_for: Option<Span>,
}

fn parse_name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("the name must not be empty".to_owned()),
        name if name.to_lowercase().contains(COMMAND_LINE) => Err(format!(
            "the audit log marks commands with \"{COMMAND_LINE}\", so no name may contain that"
        )),
        name => Ok(name.to_owned()),
    }
}

fn role_words(role: &str, reads_bodies: bool) -> String {
    if reads_bodies {
        format!("{role} with bodies")
    } else {
        role.to_owned()
    }
}

fn parse_role(text: &str) -> Result<Role, String> {
    Role::from_code(text).ok_or_else(|| "expected viewer or operator".to_owned())
}

fn parse_span(text: &str) -> Result<Span, String> {
    text.parse()
        .map_err(|_| "expected a duration, such as 12h or 90d".to_owned())
}

impl CreateTokenArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        let good_for = self.good_for.map(Into::into);
        let (mut add, secret) = new_token(&self.name, self.role, good_for)?;
        add.reads_bodies = self.bodies;
        let id = add.id.clone();
        let role = role_words(self.role.code(), self.bodies);
        let subject = format!("{id} for {} ({role})", self.name);
        audit::actor()
            .commit(&store, "token.create", &subject, add)
            .await?;
        output::line(&secret);
        output::note(&format!(
            "save this token now, it will not be shown again; its id is {id}"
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
                role_words(&token.role, token.reads_bodies),
                time(token.created_at),
                or_dash(token.ends_at.map(time)),
            ]
        };
        output::table(
            &["token", "name", "role", "created", "expires"],
            tokens.iter().map(row).collect(),
        );
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct RevokeTokenArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Token id, from `token list`
    id: String,
}

impl RevokeTokenArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        let id = self.id.clone();
        let tokens = store.read(ListTokens).await?;
        let subject = match tokens.iter().find(|token| token.id == id) {
            Some(token) => format!("{id} of {}", token.name),
            None => id.clone(),
        };
        audit::actor()
            .commit(&store, "token.revoke", &subject, RevokeToken { id })
            .await?;
        output::line(&format!("the token {} was revoked", self.id));
        Ok(DONE)
    }
}
