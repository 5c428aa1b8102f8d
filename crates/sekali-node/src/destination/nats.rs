//! Publishes to NATS JetStream. A message is delivered once a stream has stored it.
//! Within its duplicate window, the stream drops repeats by message id.

use std::time::Duration;

use async_nats::jetstream::Context;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::message::PublishMessage;
use async_nats::{ConnectOptions, HeaderMap, ServerAddr};
use sekali_model::error::chain;
use sekali_sources::outbox::{Answer, Message, Publisher, Sending};
use tokio::sync::OnceCell;

use super::{CaFile, decoded, metadata, with_timeout};

/// Publishes to streams.
pub(crate) struct Nats {
    servers: Vec<ServerAddr>,
    /// A user and a password, or only a token.
    /// The login is removed from `servers`, because the client logs those addresses.
    login: Option<(String, Option<String>)>,
    ca: Option<CaFile>,
    timeout: Duration,
    context: OnceCell<Context>,
}

impl Nats {
    /// Parses a comma-separated list of server URLs. An error shows the expected format.
    pub(crate) fn new(url: &str, ca: Option<CaFile>, timeout: Duration) -> Result<Self, String> {
        let mut servers = url
            .split(',')
            .map(str::parse::<ServerAddr>)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| "expected a URL like nats://user:password@host:4222".to_owned())?;

        let login = servers
            .iter()
            .find_map(|server| Some((decoded(server.username()?), server.password().map(decoded))));
        for server in &mut servers {
            let mut address = server.clone().into_inner();
            if address.set_username("").is_ok() && address.set_password(None).is_ok() {
                *server = ServerAddr::from_url(address).map_err(|error| error.to_string())?;
            }
        }

        Ok(Self {
            servers,
            login,
            ca,
            timeout,
            context: OnceCell::new(),
        })
    }

    async fn connect(&self) -> Result<Context, async_nats::ConnectError> {
        let options = ConnectOptions::new()
            .name("sekali")
            .connection_timeout(self.timeout);
        let options = match self.login.clone() {
            Some((user, Some(password))) => options.user_and_password(user, password),
            Some((token, None)) => options.token(token),
            None => options,
        };
        let options = match &self.ca {
            Some(ca) => options
                .add_root_certificates(ca.path.clone())
                .require_tls(true),
            None => options,
        };
        let client = options.connect(&self.servers[..]).await?;
        let mut context = async_nats::jetstream::new(client);
        context.set_timeout(self.timeout);
        Ok(context)
    }

    async fn publish(&self, message: &Message) -> Answer {
        let subject = message.topic.as_deref().unwrap_or(&message.event_type);
        if !is_subject(subject) {
            let problem = "the topic is not a valid NATS subject; remove whitespace, wildcards and empty segments";
            return Answer::refused(problem);
        }

        let context = match self.context.get_or_try_init(|| self.connect()).await {
            Ok(context) => context,
            Err(error) => return Answer::unavailable(error.to_string()),
        };

        let mut headers = HeaderMap::new();
        for (name, value) in metadata(message) {
            headers.insert(name, value);
        }
        let publish = PublishMessage::build()
            .headers(headers)
            .message_id(&message.id)
            .payload(message.body.clone());

        let stored = async {
            context
                .send_publish(subject.to_owned(), publish)
                .await?
                .await
        };
        match stored.await {
            Ok(_) => Answer::taken(None),
            Err(error) => classify_error(&error),
        }
    }
}

impl Publisher for Nats {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(with_timeout(self.timeout, self.publish(message)))
    }
}

fn classify_error(error: &PublishError) -> Answer {
    let detail = error.to_string();
    match error.kind() {
        PublishErrorKind::MaxPayloadExceeded => Answer::refused(detail),
        PublishErrorKind::StreamNotFound => Answer::not_now(detail),
        // A stream's size limit may be lower than the server's.
        _ if chain(error).contains("message size exceeds maximum allowed") => {
            Answer::refused(chain(error))
        }
        _ => Answer::unavailable(detail),
    }
}

fn is_subject(text: &str) -> bool {
    let is_part = |part: &str| {
        let is_plain = |character: char| !character.is_whitespace() && !character.is_control();
        !part.is_empty() && part != "*" && part != ">" && part.chars().all(is_plain)
    };
    text.split('.').all(is_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_have_parts_without_blanks() {
        for text in ["orders", "orders.paid.eu", "a-b_c.1"] {
            assert!(is_subject(text), "{text}");
        }
        for text in ["", "a b", ".a", "a..b", "a.*", ">", "a.\n"] {
            assert!(!is_subject(text), "{text}");
        }
    }
}
