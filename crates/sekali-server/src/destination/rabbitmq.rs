//! RabbitMQ: a message counts as taken once the broker confirmed it, and a queue was there for it.
//!
//! Confirmations come back with the number that a message had on its channel, and may stand for several at once. A broker that
//! refuses something closes the channel with all that was under way on it: that is sent again over a new one.
//!
//! During a memory or disk alarm the broker stops reading, and queues everything that was sent once the alarm ends. So a retry
//! waits for the copy that is unconfirmed and sends no other. Heartbeats tell such a broker from a dead connection. The broker
//! sends `connection.blocked` only to clients that ask for it, which amqprs cannot do.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{BasicPublishArguments, Channel, ConfirmSelectArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::error::Error;
use amqprs::security::SecurityCredentials;
use amqprs::tls::TlsAdaptor;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, FieldTable, FieldValue, Nack, Return};
use sekali::outbox::{Answer, Message, Publisher, Sending};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use super::{CaFile, about, decoded};

/// The longest routing key.
const MAX_KEY_BYTES: usize = 255;
/// RabbitMQ advises against shorter heartbeats, which end healthy connections under load.
const MIN_HEARTBEAT_SECONDS: u16 = 5;
/// A channel that owes a confirmation for this long is replaced, at the price of duplicates.
const MAX_SILENCE: Duration = Duration::from_secs(3600);
/// Nothing more is published while this many confirmations are overdue.
const MAX_OVERDUE: usize = 1024;
/// The same for the bytes of their messages, which the client may still hold.
const MAX_OVERDUE_BYTES: usize = 16 << 20;

/// Publishes to an exchange.
pub(crate) struct RabbitMq {
    broker: OpenConnectionArguments,
    /// The URL without percent-decoding, for a password or vhost that really contains something like `%41`.
    literal: Option<OpenConnectionArguments>,
    exchange: String,
    timeout: Duration,
    open: tokio::sync::Mutex<Option<OpenChannel>>,
    /// The confirmations that outlasted an attempt, by message id.
    overdue: Mutex<HashMap<String, Overdue>>,
}

struct Overdue {
    confirmation: oneshot::Receiver<Answer>,
    len: usize,
}

/// An open channel.
struct OpenChannel {
    /// Holds the connection open, and tells when it ends.
    watch: AbortHandle,
    channel: Channel,
    /// The number that the broker gives the next message.
    next: u64,
    under_way: Arc<Unconfirmed>,
}

impl OpenChannel {
    fn is_usable(&self) -> bool {
        self.channel.is_open()
            && !self.watch.is_finished()
            && self
                .under_way
                .all()
                .first_key_value()
                .is_none_or(|(_, oldest)| oldest.since.elapsed() < MAX_SILENCE)
    }
}

impl Drop for OpenChannel {
    fn drop(&mut self) {
        self.watch.abort();
        self.under_way.end(&ended());
    }
}

fn ended() -> Answer {
    Answer::unavailable("the connection to the broker ended")
}

/// What the broker has not confirmed yet, by number.
#[derive(Default)]
struct Unconfirmed(Mutex<BTreeMap<u64, PendingConfirm>>);

struct PendingConfirm {
    id: String,
    since: Instant,
    len: usize,
    /// Why no queue got it: it is confirmed all the same.
    returned: Option<String>,
    tell: oneshot::Sender<Answer>,
}

impl RabbitMq {
    /// Reads where the broker is; the error says what can be written.
    pub(crate) fn new(
        url: &str,
        exchange: &str,
        ca: Option<CaFile>,
        timeout: Duration,
    ) -> Result<Self, String> {
        const HINT: &str = "write it like amqp://user:password@host/vhost";
        // amqprs panics on a parameter without a value.
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let mut literal = OpenConnectionArguments::try_from(url).map_err(|_| HINT)?;
        let (_, rest) = url.split_once("://").ok_or(HINT)?;
        let (authority, vhost) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = authority.split_once('@').unwrap_or(("guest", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, "guest"));
        let seconds = u16::try_from(timeout.as_secs()).unwrap_or(u16::MAX);
        let heartbeat = query
            .split('&')
            .find_map(|pair| pair.strip_prefix("heartbeat=")?.parse().ok())
            .unwrap_or(seconds.max(MIN_HEARTBEAT_SECONDS));
        literal.connection_name("sekali").heartbeat(heartbeat);
        if let Some(ca) = ca {
            let address: http::uri::Authority = address.parse().map_err(|_| HINT)?;
            let tls = TlsAdaptor::without_client_auth(Some(&ca.path), address.host().to_owned());
            literal.tls_adaptor(tls.map_err(|error| error.to_string())?);
        }
        let mut broker = literal.clone();
        broker.credentials(SecurityCredentials::new_plain(
            &decoded(user),
            &decoded(password),
        ));
        if vhost.contains('%') {
            broker.virtual_host(&decoded(vhost));
        }
        Ok(Self {
            broker,
            literal: url.contains('%').then_some(literal),
            exchange: exchange.to_owned(),
            timeout,
            open: tokio::sync::Mutex::default(),
            overdue: Mutex::default(),
        })
    }

    async fn connect(&self) -> Result<OpenChannel, Error> {
        let connection = match (Connection::open(&self.broker).await, &self.literal) {
            (Err(error), Some(literal)) => Connection::open(literal).await.map_err(|_| error)?,
            (opened, _) => opened?,
        };
        let channel = connection.open_channel(None).await?;
        let under_way = Arc::new(Unconfirmed::default());
        channel
            .register_callback(ChannelListener(under_way.clone()))
            .await?;
        channel
            .confirm_select(ConfirmSelectArguments::default())
            .await?;
        let left = under_way.clone();
        let watch = tokio::spawn(async move {
            connection.listen_network_io_failure().await;
            left.end(&ended());
        });
        Ok(OpenChannel {
            watch: watch.abort_handle(),
            channel,
            next: 1,
            under_way,
        })
    }

    fn overdue(&self) -> MutexGuard<'_, HashMap<String, Overdue>> {
        self.overdue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether more may be published. Forgets late confirmations if they pile up because no retry collects them.
    fn make_room(&self) -> bool {
        let mut all = self.overdue();
        let is_owed = |one: &Overdue| one.confirmation.is_empty();
        if all.len() > 4 * MAX_OVERDUE {
            all.retain(|_, one| is_owed(one));
        }
        let owed = all.values().filter(|one| is_owed(one));
        owed.clone().count() < MAX_OVERDUE
            && owed.map(|one| one.len).sum::<usize>() < MAX_OVERDUE_BYTES
    }

    /// Publishes a message, and returns where its confirmation arrives.
    async fn publish(&self, message: &Message) -> Result<oneshot::Receiver<Answer>, Error> {
        let mut place = self.open.lock().await;
        let mut open = match place.take().filter(OpenChannel::is_usable) {
            Some(open) => open,
            None => self.connect().await?,
        };
        let (tell, told) = oneshot::channel();
        let waiting = PendingConfirm {
            id: message.id.clone(),
            since: Instant::now(),
            len: message.body.len(),
            returned: None,
            tell,
        };
        open.under_way.all().insert(open.next, waiting);
        open.next += 1;
        let key = message.topic.as_deref().unwrap_or(&message.event_type);
        let mut to = BasicPublishArguments::new(&self.exchange, key);
        let (properties, body) = (properties(message), message.body.to_vec());
        open.channel
            .basic_publish(properties, body, to.mandatory(true).finish())
            .await?;
        *place = Some(open);
        Ok(told)
    }

    async fn send_within(&self, message: &Message) -> Answer {
        let key = message.topic.as_deref().unwrap_or(&message.event_type);
        if key.len() > MAX_KEY_BYTES {
            return Answer::refused("the topic is longer than the 255 bytes of a routing key");
        }
        let mut pending = self
            .overdue()
            .remove(&message.id)
            .map(|overdue| overdue.confirmation);
        let sent = async {
            self.open.lock().await.take_if(|open| !open.is_usable());
            if let Some(earlier) = &mut pending
                && let Ok(answer) = earlier.await
                && answer.failure.is_none()
            {
                return answer;
            }
            pending = None;
            if !self.make_room() {
                return self.silence();
            }
            match self.publish(message).await {
                Ok(told) => pending.insert(told).await.unwrap_or_else(|_| ended()),
                Err(error) => Answer::unavailable(error.to_string()),
            }
        };
        if let Ok(answer) = tokio::time::timeout(self.timeout, sent).await {
            return answer;
        }
        let Some(confirmation) = pending else {
            return Answer::unavailable(format!(
                "the broker was not reached within {:?}",
                self.timeout
            ));
        };
        let len = message.body.len();
        self.overdue()
            .insert(message.id.clone(), Overdue { confirmation, len });
        self.silence()
    }

    fn silence(&self) -> Answer {
        Answer::unavailable(format!(
            "the broker confirmed nothing within {:?}; it may have a memory or disk alarm, \
             which `rabbitmq-diagnostics alarms` shows",
            self.timeout
        ))
    }
}

impl Publisher for RabbitMq {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(self.send_within(message))
    }
}

fn properties(message: &Message) -> BasicProperties {
    let mut headers = FieldTable::new();
    for (name, value) in about(message) {
        if let Ok(name) = name.try_into() {
            headers.insert(name, FieldValue::from(value));
        }
    }
    let mut properties = BasicProperties::default();
    properties
        .with_persistence(true)
        .with_message_id(&message.id)
        .with_app_id("sekali")
        .with_headers(headers)
        .with_timestamp(u64::try_from(message.received_at / 1000).unwrap_or(0));
    if message.event_type.len() <= MAX_KEY_BYTES {
        properties.with_message_type(&message.event_type);
    }
    let kind = message.headers.get("content-type");
    let kind = kind.and_then(|kind| kind.to_str().ok());
    if let Some(kind) = kind.filter(|kind| kind.len() <= MAX_KEY_BYTES) {
        properties.with_content_type(kind);
    }
    properties.finish()
}

impl Unconfirmed {
    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, PendingConfirm>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells what became of a message, or of all up to it.
    fn confirm(&self, number: u64, are_several: bool, answer: &Answer) {
        let mut all = self.all();
        let done = if are_several {
            let later = all.split_off(&(number + 1));
            std::mem::replace(&mut *all, later)
        } else {
            all.remove_entry(&number).into_iter().collect()
        };
        drop(all);
        for waiting in done.into_values() {
            let answer = match waiting.returned {
                Some(why) => Answer::not_now(why),
                None => answer.clone(),
            };
            // Whoever waited may have given up.
            let _ = waiting.tell.send(answer);
        }
    }

    /// Gives up on everything.
    fn end(&self, answer: &Answer) {
        self.confirm(u64::MAX - 1, true, answer);
    }
}

/// Hears what the broker says about a channel.
struct ChannelListener(Arc<Unconfirmed>);

#[async_trait::async_trait]
impl ChannelCallback for ChannelListener {
    async fn close(&mut self, _: &Channel, close: CloseChannel) -> Result<(), Error> {
        const NOT_FOUND: u16 = 404;
        let mut said = format!("the broker closed the channel: {}", close.reply_text());
        if close.reply_code() == NOT_FOUND {
            said.push_str("; the login works, but Sekali declares nothing: declare the exchange and bind a queue to it");
        }
        // One that is too large is the only one whose fault it is; the text tells its length.
        let mut words = close
            .reply_text()
            .split(|character: char| !character.is_ascii_digit());
        let is_length = |word: &str, len: usize| word.parse() == Ok(len);
        let culprit = words.find_map(|word| {
            let all = self.0.all();
            all.iter()
                .filter(|(_, waiting)| is_length(word, waiting.len))
                .next()
                .map(|(number, _)| *number)
        });
        if let Some(number) = culprit.filter(|_| said.contains("message size")) {
            self.0
                .confirm(number, false, &Answer::refused(said.clone()));
        }
        self.0.end(&Answer::unavailable(said));
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, Error> {
        Ok(active)
    }

    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        let taken = Answer::taken(None);
        self.0.confirm(ack.delivery_tag(), ack.mutiple(), &taken);
    }

    async fn publish_nack(&mut self, _: &Channel, nack: Nack) {
        let answer = Answer::unavailable("the broker could not take it");
        self.0
            .confirm(nack.delivery_tag(), nack.multiple(), &answer);
    }

    async fn publish_return(
        &mut self,
        _: &Channel,
        returned: Return,
        properties: BasicProperties,
        _: Vec<u8>,
    ) {
        let id = properties.message_id();
        let mut all = self.0.all();
        let waiting = all.values_mut().find(|waiting| Some(&waiting.id) == id);
        if let Some(waiting) = waiting {
            let why = returned.reply_text();
            waiting.returned = Some(format!(
                "no queue gets it: {why}; the login works and the exchange exists, but no queue is bound for the routing key {}",
                returned.routing_key()
            ));
        }
    }
}
