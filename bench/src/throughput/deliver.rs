//! Measures delivery to destinations: the latency to an application, and the rate at which a
//! backlog reaches RabbitMQ compared with a plain publisher.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{
    BasicPublishArguments, Channel, ConfirmSelectArguments, QueueBindArguments,
    QueueDeclareArguments, QueuePurgeArguments,
};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, FieldTable, FieldValue, Nack, Return};
use sekali_testkit::rabbitmq::RabbitMq;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::contender::Figures;
use crate::error::Result;
use crate::event::{Event, Ids, Shape};
use crate::harness::Harness;
use crate::latencies::Latencies;
use crate::load::Load;
use crate::product::{Destination, Mode, Product};
use crate::quiet;
use crate::report::{Fact, Row, Section};
use crate::servers::Store;

/// Events per second in the latency measurement.
const PER_SECOND: f64 = 1000.0;
/// The size of the backlog for the broker.
const MESSAGES: usize = 50_000;
/// How many messages the plain publisher sends before it waits for confirmation.
const BATCH: u64 = 256;
const QUEUE: &str = "bench";
const EXCHANGE: &str = "amq.topic";
/// The headers that Sekali sends with an event of the example.
const HEADERS: &[(&str, &str)] = &[
    ("x-sekali-source", "research"),
    ("x-sekali-event-id", "evt_00000000000000000042"),
    ("x-sekali-event-type", "research.document.updated"),
    ("x-sekali-entity-type", "research_document"),
    ("x-sekali-entity-id", "doc_000042"),
];

pub(crate) async fn measure(harness: &mut Harness<'_>, section: &mut Section) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let application = Destination::Http(listener.local_addr()?.port());
    tokio::spawn(serve(listener));
    for store in [Store::Sqlite, Store::Postgres] {
        latency(harness, section, store, application).await?;
    }
    let broker = RabbitMq::start();
    let queue = Queue::open(&broker).await?;
    for what in [Publish::Bodies, Publish::Messages] {
        quiet::wait(harness.settings.patience).await;
        section.rows.push(queue.publish(what).await?);
        queue.empty().await?;
    }
    for store in [Store::Sqlite, Store::Postgres] {
        for order in ["entity", "none"] {
            let to = Destination::RabbitMq(broker.port());
            section.rows.push(relay(harness, store, to, order).await?);
            queue.empty().await?;
        }
    }
    Ok(())
}

/// Measures how long events take to reach an application.
async fn latency(
    harness: &mut Harness<'_>,
    section: &mut Section,
    store: Store,
    to: Destination,
) -> Result<()> {
    let db = harness.servers.create_database(store)?;
    quiet::wait(harness.settings.patience).await;
    let product = Product::start(Mode::Deliver(to), db.clone(), 0)?;
    let before = product.usage();
    let load = Load {
        per_second: Some(PER_SECOND),
        within: Some(harness.settings.within),
        ..Load::new(product.address, usize::MAX)
    };
    let done = load.run().await?;
    sent(&product, done.events).await?;
    let used = before.until(&product.usage());
    let took = format!(
        "select o.processed_at - i.received_at from webhook_outbox o join webhook_inbox i on i.seq = o.inbox_seq \
         order by 1 desc limit 1 offset {}",
        done.events / 20
    );
    section.facts.push(Fact {
        name: format!(
            "{}, {PER_SECOND} events a second: p95 from received to delivered, ms",
            store.title()
        ),
        values: vec![product.session()?.number(&took)? as f64],
        is_disturbed: used.is_disturbed,
    });
    drop(product);
    db.remove();
    Ok(())
}

/// Measures how fast a backlog of messages reaches a broker, with this value of its key `order`.
async fn relay(
    harness: &mut Harness<'_>,
    store: Store,
    to: Destination,
    order: &str,
) -> Result<Row> {
    let db = harness.servers.create_database(store)?;
    let id = "id = \"there\"";
    let edit = (id.to_owned(), format!("{id}\norder = \"{order}\""));
    let product = Product::start_wrapped(Mode::Deliver(to), db.clone(), &[edit], &[])?;
    product.time_of(&["destinations", "pause", "there"]);
    // The server polls for paused destinations once a second.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let done = Load::new(product.address, MESSAGES).run().await?;
    product.wait_until_done().await?;
    quiet::wait(harness.settings.patience).await;
    product.time_of(&["destinations", "resume", "there"]);
    let before = product.usage();
    sent(&product, done.events).await?;
    let used = before.until(&product.usage());
    let figures = Figures::new(&used, done.events, &Latencies::default());
    drop(product);
    db.remove();
    Ok(Row::once(
        format!("relay to RabbitMQ, {}, order {order}", store.title()),
        figures,
    ))
}

/// Waits until this many messages have been sent.
async fn sent(product: &Product, messages: usize) -> Result<()> {
    let mut session = product.session()?;
    let sql = "select count(*) from webhook_outbox where processing_status = 'processed'";
    let began = Instant::now();
    while session.number(sql)? < messages as i64 {
        if began.elapsed() > Duration::from_secs(300) {
            return Err("messages were still waiting".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// What the plain publisher sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Publish {
    /// An event's body, and nothing else.
    Bodies,
    /// The same as Sekali sends. The broker must parse and store the headers, and check that a
    /// queue got the message.
    Messages,
}

impl Publish {
    fn name(self) -> String {
        let what = match self {
            Self::Bodies => "plain publisher",
            Self::Messages => "plain publisher of the same headers",
        };
        format!("{what}, {BATCH} confirmed at once")
    }

    fn properties(self) -> Result<BasicProperties> {
        let mut properties = BasicProperties::default();
        properties.with_persistence(true);
        if self == Self::Messages {
            let mut headers = FieldTable::new();
            for &(name, value) in HEADERS {
                headers.insert(name.try_into()?, FieldValue::from(value.to_owned()));
            }
            properties.with_message_id("out_0123456789abcdef0123456789");
            properties.with_message_type("research.document.updated");
            properties.with_content_type("application/json");
            properties.with_app_id("sekali").with_headers(headers);
        }
        Ok(properties.finish())
    }
}

/// The broker queue that receives the messages.
struct Queue {
    /// Must outlive the channel.
    _connection: Connection,
    channel: Channel,
    confirmed: Arc<AtomicU64>,
}

impl Queue {
    async fn open(broker: &RabbitMq) -> Result<Self> {
        let arguments = OpenConnectionArguments::try_from(broker.url().as_str())?;
        let connection = Connection::open(&arguments).await?;
        let channel = connection.open_channel(None).await?;
        let queue = QueueDeclareArguments::durable_client_named(QUEUE);
        channel.queue_declare(queue).await?;
        channel
            .queue_bind(QueueBindArguments::new(QUEUE, EXCHANGE, "#"))
            .await?;
        let confirmed = Arc::<AtomicU64>::default();
        channel
            .register_callback(Confirmations(confirmed.clone()))
            .await?;
        channel
            .confirm_select(ConfirmSelectArguments::default())
            .await?;
        Ok(Self {
            _connection: connection,
            channel,
            confirmed,
        })
    }

    async fn empty(&self) -> Result<()> {
        let purge = QueuePurgeArguments::new(QUEUE);
        self.channel.queue_purge(purge).await?;
        Ok(())
    }

    /// Publishes as many messages as the relay, of the same size, and waits for each batch's
    /// confirmation.
    async fn publish(&self, what: Publish) -> Result<Row> {
        let properties = what.properties()?;
        let body = Event::new(0, Ids::Rising, Shape::Document).body.to_vec();
        let (first, began) = (self.confirmed.load(Ordering::Relaxed), Instant::now());
        let usage = quiet::Usage::now(std::process::id(), &[]);
        for number in 1..=MESSAGES as u64 {
            let mut to = BasicPublishArguments::new(EXCHANGE, "bench");
            to.mandatory(what == Publish::Messages);
            self.channel
                .basic_publish(properties.clone(), body.clone(), to)
                .await?;
            let is_last = number % BATCH == 0 || number == MESSAGES as u64;
            while is_last && self.confirmed.load(Ordering::Relaxed) < first + number {
                tokio::task::yield_now().await;
            }
        }
        let used = usage.until(&quiet::Usage::now(std::process::id(), &[]));
        let figures = Figures {
            rate: MESSAGES as f64 / began.elapsed().as_secs_f64(),
            ..Figures::new(&used, MESSAGES, &Latencies::default())
        };
        Ok(Row::once(what.name(), figures))
    }
}

/// Records the highest delivery tag that the broker has confirmed.
struct Confirmations(Arc<AtomicU64>);

#[async_trait::async_trait]
impl ChannelCallback for Confirmations {
    async fn close(&mut self, _: &Channel, _: CloseChannel) -> Result<(), amqprs::error::Error> {
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), amqprs::error::Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, amqprs::error::Error> {
        Ok(active)
    }

    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        self.0.fetch_max(ack.delivery_tag(), Ordering::Relaxed);
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {}

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {}
}

/// Runs an application that accepts every request.
async fn serve(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(answer(stream));
    }
}

async fn answer(mut stream: TcpStream) -> std::io::Result<()> {
    let (mut read, mut more) = (Vec::new(), [0; 16 << 10]);
    loop {
        let head = read.windows(4).position(|end| end == b"\r\n\r\n");
        let len = head.and_then(|head| {
            let text = String::from_utf8_lossy(&read[..head]).to_lowercase();
            let (_, len) = text.split_once("content-length: ")?;
            let len: usize = len.lines().next()?.trim().parse().ok()?;
            Some(head + 4 + len)
        });
        if let Some(len) = len.filter(|len| *len <= read.len()) {
            read.drain(..len);
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
            continue;
        }
        match stream.read(&mut more).await? {
            0 => return Ok(()),
            len => read.extend_from_slice(&more[..len]),
        }
    }
}
