//! Publishes to Amazon SQS. A message is delivered once the queue has accepted it.
//! A FIFO queue keeps each entity's messages in order, and drops repeats within five minutes.
//!
//! Credentials come from the standard AWS chain: environment variables, profiles or the machine's
//! role.

use std::time::Duration;

use aws_config::environment::EnvironmentVariableRegionProvider;
use aws_config::meta::region::RegionProviderChain;
use aws_config::retry::RetryConfig;
use aws_config::{BehaviorVersion, Region};
use aws_sdk_sqs::Client;
use aws_sdk_sqs::error::{ProvideErrorMetadata as _, SdkError};
use aws_sdk_sqs::operation::send_message::SendMessageError;
use aws_sdk_sqs::types::MessageAttributeValue;
use aws_smithy_http_client::Builder;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sekali_model::error::chain;
use sekali_sources::outbox::{Answer, Message, Publisher, Sending};
use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;

use super::{CaFile, metadata, with_timeout};

/// Used if neither the URL nor the environment names a region. SQS emulators accept any.
const DEFAULT_REGION: &str = "us-east-1";
/// The error codes for a message that the queue will never accept.
const PERMANENT_ERRORS: [&str; 3] = [
    "InvalidMessageContents",
    "InvalidParameterValue",
    "UnsupportedOperation",
];

/// Sends to a queue.
pub(crate) struct Sqs {
    queue: String,
    /// The queue's URL without its path.
    endpoint: String,
    region: Option<Region>,
    tls: TlsContext,
    timeout: Duration,
    client: OnceCell<Client>,
}

impl Sqs {
    /// Parses the queue's URL. An error shows the expected format.
    pub(crate) fn new(url: &str, ca: Option<CaFile>, timeout: Duration) -> Result<Self, String> {
        let uri: Option<http::Uri> = url.parse().ok();
        let (scheme, authority) = uri
            .as_ref()
            .and_then(|uri| {
                let is_queue = uri
                    .path()
                    .split('/')
                    .filter(|name| !name.is_empty())
                    .count()
                    == 2
                    && matches!(uri.scheme_str(), Some("http" | "https"));
                let scheme = uri.scheme_str().filter(|_| is_queue)?;
                Some((scheme, uri.authority()?))
            })
            .ok_or_else(|| {
                "write the queue's URL: https://sqs.eu-west-1.amazonaws.com/123456789012/orders"
                    .to_owned()
            })?;

        let mut roots = TrustStore::default();
        if let Some(ca) = ca {
            roots.add_pem_certificate(ca.pem);
        }
        Ok(Self {
            queue: url.to_owned(),
            endpoint: format!("{scheme}://{authority}"),
            region: region(authority.host()),
            tls: TlsContext::builder()
                .with_trust_store(roots)
                .build()
                .map_err(|error| chain(&error))?,
            timeout,
            client: OnceCell::new(),
        })
    }

    async fn connect(&self) -> Client {
        let tls = Provider::Rustls(CryptoMode::Ring);
        let region = RegionProviderChain::first_try(self.region.clone())
            .or_else(EnvironmentVariableRegionProvider::new())
            .or_else(DEFAULT_REGION);
        let config = aws_config::defaults(BehaviorVersion::v2026_12_14())
            .http_client(
                Builder::new()
                    .tls_provider(tls)
                    .tls_context(self.tls.clone())
                    .build_https(),
            )
            // The relay does the retries, and counts them.
            .retry_config(RetryConfig::disabled())
            .region(region);
        let config = aws_sdk_sqs::config::Builder::from(&config.load().await);
        Client::from_conf(config.endpoint_url(&self.endpoint).build())
    }

    async fn put(&self, message: &Message) -> Answer {
        if message.body.is_empty() {
            return Answer::refused("the body is empty, and SQS does not accept empty messages");
        }
        let client = self.client.get_or_init(|| self.connect()).await;

        // SQS accepts only text with certain characters.
        // Any other body is sent as base64, and an attribute says so.
        let text = std::str::from_utf8(&message.body)
            .ok()
            .filter(|text| text.chars().all(is_allowed));
        let encoding = text.is_none().then_some(("x-sekali-encoding", "base64"));
        let text = text.map_or_else(|| STANDARD.encode(&message.body), str::to_owned);
        let mut send = client
            .send_message()
            .queue_url(&self.queue)
            .message_body(text);

        let known = [("idempotency-key", message.id.as_str())];
        for (name, value) in metadata(message).chain(known).chain(encoding) {
            let value = MessageAttributeValue::builder()
                .data_type("String")
                .string_value(value);
            match value.build() {
                Ok(value) => send = send.message_attributes(name, value),
                Err(error) => return Answer::refused(error.to_string()),
            }
        }

        if self.queue.ends_with(".fifo") {
            send = send
                .message_group_id(group(message))
                .message_deduplication_id(&message.id);
        }

        match send.send().await {
            Ok(_) => Answer::taken(None),
            Err(error) => classify_error(&error),
        }
    }
}

impl Publisher for Sqs {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(with_timeout(self.timeout, self.put(message)))
    }
}

/// Extracts the region from a queue's host name.
fn region(host: &str) -> Option<Region> {
    let (names, _) = [".amazonaws.", ".api.aws", ".api.amazonwebservices."]
        .iter()
        .find_map(|domain| host.split_once(domain))?;
    let region = match names.split('.').collect::<Vec<_>>()[..] {
        [.., "sqs" | "sqs-fips", region]
        | [.., "sqs" | "sqs-fips", region, "vpce"]
        | [region, "queue"] => region,
        ["queue"] => DEFAULT_REGION,
        _ => return None,
    };
    Some(Region::new(region.to_owned()))
}

/// Returns the message group id, which identifies the entity.
/// A FIFO queue keeps each group in order.
fn group(message: &Message) -> String {
    if message.entity_id.is_empty() {
        return message.id.clone();
    }
    let parts = [
        &message.source,
        &message.scope,
        &message.entity_type,
        &message.entity_id,
    ];
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hex::encode(hasher.finalize())
}

/// Returns whether SQS allows a character in a message:
/// <https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessage.html>.
fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

fn classify_error(error: &SdkError<SendMessageError>) -> Answer {
    let detail = chain(error);
    let code = error.as_service_error().and_then(|error| error.code());
    // Some servers prefix the code with the service name.
    let code = code.unwrap_or_default().rsplit(['.', '#']).next();
    match code.unwrap_or_default() {
        code if PERMANENT_ERRORS.contains(&code) => Answer::refused(detail),
        "NonExistentQueue" | "QueueDoesNotExist" => Answer::not_now(detail),
        _ => Answer::unavailable(detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_is_read_from_the_queue_url() {
        let region = |url| Sqs::new(url, None, Duration::ZERO).unwrap().region;
        let known = region("https://sqs.eu-west-1.amazonaws.com/123456789012/orders.fifo");
        assert_eq!(known, Some(Region::new("eu-west-1")));
        for host in [
            "sqs-fips.r-1.amazonaws.com",
            "sqs.r-1.api.aws",
            "sqs-fips.r-1.api.aws",
            "sqs.r-1.amazonaws.com.cn",
            "sqs.r-1.api.amazonwebservices.com.cn",
            "r-1.queue.amazonaws.com",
        ] {
            assert_eq!(super::region(host), Some(Region::new("r-1")), "{host}");
        }
        let inside =
            region("https://vpce-1-2.sqs.us-west-2.vpce.amazonaws.com/123456789012/orders");
        assert_eq!(inside, Some(Region::new("us-west-2")));
        assert_eq!(region("http://127.0.0.1:9324/queue/orders"), None);
        for url in [
            "orders",
            "https://sqs.eu-west-1.amazonaws.com",
            "ftp://host/1/q",
        ] {
            assert!(Sqs::new(url, None, Duration::ZERO).is_err(), "{url}");
        }
    }

    #[test]
    fn characters_that_sqs_forbids_are_detected() {
        assert!("a\tb\n{\"é\": \"😀\"}".chars().all(is_allowed));
        for text in ["\0", "\u{1b}", "\u{fffe}"] {
            assert!(!text.chars().all(is_allowed), "{text:?}");
        }
    }
}
