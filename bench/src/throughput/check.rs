//! Checks a contender's correctness before it is measured, with new, repeated, concurrent, forged
//! and late deliveries.

use sekali_model::clock::Clock;

use crate::contender::{Contender, ContenderKind};
use crate::error::Result;
use crate::event::{ENTITIES, Event, Ids, Shape};
use crate::peer::Kind;
use crate::product::Mode;
use crate::request::{Connection, Signer};
use crate::servers::{BenchDatabase, Servers};

/// Events that are sent twice at once.
const CONCURRENT: std::ops::Range<usize> = 10..40;
/// Events sent one by one. The second is an older version of the first one's entity.
const SEQUENTIAL: [usize; 3] = [ENTITIES + 1, 1, 2];

/// Sends a few deliveries to a contender with an empty database, and checks its answers and rows.
pub(crate) async fn check(
    who: ContenderKind,
    db: &BenchDatabase,
    servers: &mut Servers,
) -> Result<()> {
    let contender = Contender::start(who, db, servers).await?;
    let mut sender = Sender {
        signer: Signer::new(who.shape())?,
        connection: Connection::open(contender.address()).await?,
        request: Vec::new(),
        shape: who.shape(),
    };
    let new = match who {
        ContenderKind::Peer(kind) if kind.applies() => 200,
        ContenderKind::Product(Mode::Answer) | ContenderKind::Forward => 200,
        _ => 202,
    };
    for status in [new, 200] {
        for number in SEQUENTIAL {
            let answered = sender.send(number, 0).await?;
            expect(who, &format!("event {number}"), answered, &[status])?;
        }
    }
    let mut other_connection = Connection::open(contender.address()).await?;
    for number in CONCURRENT {
        sender.write(number, 0);
        let (first, second) = tokio::join!(
            sender.connection.exchange(&sender.request),
            other_connection.exchange(&sender.request)
        );
        let mut answered = [first?, second?];
        answered.sort_unstable();
        expect(
            who,
            "the first concurrent duplicate",
            answered[0],
            &[200, new],
        )?;
        expect(
            who,
            "the second concurrent duplicate",
            answered[1],
            &[200, new, 409, 429],
        )?;
    }
    let late = sender.send(50, -600_000).await?;
    expect(who, "a late delivery", late, &[400])?;
    sender.write(51, 0);
    let forged_byte = sender.request.len() - 100;
    sender.request[forged_byte] ^= 1;
    let forged = sender.connection.exchange(&sender.request).await?;
    expect(who, "a forged delivery", forged, &[401])?;

    let events = SEQUENTIAL.len() + CONCURRENT.len();
    // Refused deliveries are written asynchronously, so deliveries are not counted.
    contender.count(events, None).await?;
    if let Some((sql, expected)) = state(who, events) {
        let found = contender.session()?.number(sql)?;
        if found != expected as i64 {
            return Err(format!("{who:?}: {sql}: {found} instead of {expected}").into());
        }
    }
    Ok(())
}

/// Returns a query on the resulting rows, and its expected result.
fn state(who: ContenderKind, events: usize) -> Option<(&'static str, usize)> {
    let newest = ENTITIES + 1;
    match who {
        ContenderKind::Product(Mode::Admit) | ContenderKind::Peer(Kind::EmptyHandler(_)) => None,
        // The older version is stored, but updates nothing.
        ContenderKind::Product(Mode::Answer)
        | ContenderKind::Peer(Kind::ExpressWithLock | Kind::ExpressWithoutLock) => {
            Some(("select sum(applied) from counters", events - 1))
        }
        // Two events of an entity may run in either order.
        ContenderKind::Handlers
        | ContenderKind::Forward
        | ContenderKind::Peer(Kind::ExpressQueue | Kind::ExpressHandlers) => Some((
            "select current_source_version from documents where entity_id = 'doc_000001'",
            newest,
        )),
        // Each order has five items. Those of the order with two versions have the newer
        // quantity, 2.
        ContenderKind::Product(Mode::Orders) | ContenderKind::Peer(Kind::ExpressOrders) => Some((
            "select sum(quantity) from items i join orders o on o.id = i.order_id join customers c on c.id = o.customer_id",
            5 * events,
        )),
        ContenderKind::Product(_) | ContenderKind::Peer(Kind::Php | Kind::Limit) => Some((
            "select current_source_version from research_documents where entity_id = 'doc_000001'",
            newest,
        )),
        ContenderKind::Peer(Kind::ExpressInsert | Kind::FastApiInsert) => Some((
            "select count(*) from events where convert_from(body, 'UTF8')::json ->> 'event_id' = event_id",
            events,
        )),
    }
}

fn expect(who: ContenderKind, what: &str, answered: u16, right: &[u16]) -> Result<()> {
    if right.contains(&answered) {
        Ok(())
    } else {
        Err(format!("{who:?}: {what} was answered {answered}").into())
    }
}

struct Sender {
    signer: Signer,
    connection: Connection,
    request: Vec<u8>,
    shape: Shape,
}

impl Sender {
    fn write(&mut self, number: usize, later_ms: i64) {
        let event = Event::new(number, Ids::Rising, self.shape);
        let now = Clock::System.now_ms() + later_ms;
        self.signer.write(&mut self.request, &event, now);
    }

    async fn send(&mut self, number: usize, later_ms: i64) -> Result<u16> {
        self.write(number, later_ms);
        self.connection.exchange(&self.request).await
    }
}
