//! Amazon SQS: a message counts as taken once its queue has it. A FIFO queue keeps those about one thing in their order, and takes
//! one that comes twice within five minutes once.
//!
//! Who the receiver is, the client finds out as all clients of AWS do: variables, profiles, or the role of the machine.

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
use sekali::chain;
use sekali::outbox::{Answer, Message, Publisher, Sending};
use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;

use super::{CaFile, about, within};

/// The region where nothing says one: servers that stand in for SQS do not care.
const USUAL_REGION: &str = "us-east-1";
/// What SQS calls it where a message can never be in this queue.
const NEVER: [&str; 3] = [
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
    /// Reads which queue it is; the error says what can be written.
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
            .or_else(USUAL_REGION);
        let config = aws_config::defaults(BehaviorVersion::v2026_12_14())
            .http_client(
                Builder::new()
                    .tls_provider(tls)
                    .tls_context(self.tls.clone())
                    .build_https(),
            )
            // The relay tries again, and counts.
            .retry_config(RetryConfig::disabled())
            .region(region);
        let config = aws_sdk_sqs::config::Builder::from(&config.load().await);
        Client::from_conf(config.endpoint_url(&self.endpoint).build())
    }

    async fn put(&self, message: &Message) -> Answer {
        if message.body.is_empty() {
            return Answer::refused("the body is empty, and SQS takes no empty message");
        }
        let client = self.client.get_or_init(|| self.connect()).await;
        let text = std::str::from_utf8(&message.body).ok();
        let text = text.filter(|text| text.chars().all(is_allowed));
        let encoding = text.is_none().then_some(("x-sekali-encoding", "base64"));
        let text = text.map_or_else(|| STANDARD.encode(&message.body), str::to_owned);
        let mut send = client
            .send_message()
            .queue_url(&self.queue)
            .message_body(text);
        let known = [("idempotency-key", message.id.as_str())];
        for (name, value) in about(message).chain(known).chain(encoding) {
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
            Err(error) => judge(&error),
        }
    }
}

impl Publisher for Sqs {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(within(self.timeout, self.put(message)))
    }
}

/// Reads the region out of the host of a queue.
fn region(host: &str) -> Option<Region> {
    let (names, _) = [".amazonaws.", ".api.aws", ".api.amazonwebservices."]
        .iter()
        .find_map(|domain| host.split_once(domain))?;
    let region = match names.split('.').collect::<Vec<_>>()[..] {
        [.., "sqs" | "sqs-fips", region]
        | [.., "sqs" | "sqs-fips", region, "vpce"]
        | [region, "queue"] => region,
        ["queue"] => USUAL_REGION,
        _ => return None,
    };
    Some(Region::new(region.to_owned()))
}

/// Names the thing that a message is about; the queue keeps those of one name in their order.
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

/// Tells whether a character may stand in a message: <https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessage.html>.
fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

fn judge(error: &SdkError<SendMessageError>) -> Answer {
    let said = chain(error);
    let code = error.as_service_error().and_then(|error| error.code());
    // Some put the name of the service before it.
    let code = code.unwrap_or_default().rsplit(['.', '#']).next();
    match code.unwrap_or_default() {
        code if NEVER.contains(&code) => Answer::refused(said),
        "NonExistentQueue" | "QueueDoesNotExist" => Answer::not_now(said),
        _ => Answer::unavailable(said),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_tells_its_region() {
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
    fn what_is_no_text_for_sqs_is_told_from_what_is() {
        assert!("a\tb\n{\"é\": \"😀\"}".chars().all(is_allowed));
        for text in ["\0", "\u{1b}", "\u{fffe}"] {
            assert!(!text.chars().all(is_allowed), "{text:?}");
        }
    }
}
