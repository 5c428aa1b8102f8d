//! Paging through lists, and the cost of a page in SQLite VM steps.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use rusqlite::Connection;
use sekali_db::{Conn, Database, Store, StoreSettings, Transaction as _};
use sekali_engine::store::EventFilter;
use sekali_model::clock::Clock;
use sekali_model::reason::Status;
use sekali_status::reports::{EventPage, ListEvents};
use tempfile::TempDir;

use crate::lists::newest;

/// VM steps between calls of the progress handler.
const STRIDE: i32 = 100;

fn numbers(page: &EventPage) -> Vec<i64> {
    page.events.iter().map(|event| event.seq).collect()
}

/// An SQLite inbox with many finished events and a few widely spaced dead letters.
struct Inbox {
    db: Connection,
    steps: Arc<AtomicI64>,
    _dir: TempDir,
}

impl Inbox {
    async fn fill(events: i64) -> Self {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("big.db");
        let options = StoreSettings::serving(Database::Sqlite(path.clone()));
        drop(Store::open(options).await.unwrap());

        let mut db = Connection::open(path).unwrap();
        let fill = "with recursive n (i) as (select 1 union all select i + 1 from n where i < ?) \
            insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, \
            fingerprint, received_at, processing_status, next_attempt_at) select 'docs', 'tenant-' || (i % 50), 'e-' || i, \
            't', '', '', 0, x'00', x'00', i * 1000, case when i % 10000 = 3 then 'dead_letter' else 'processed' end, \
            case when i % 10000 = 3 then 253402300799000 end from n";
        db.execute(fill, [events]).unwrap();

        let steps = Arc::<AtomicI64>::default();
        let counted = steps.clone();
        let count = move || {
            counted.fetch_add(i64::from(STRIDE), Ordering::Relaxed);
            false
        };
        db.progress_handler(STRIDE, Some(count)).unwrap();
        Self {
            db,
            steps,
            _dir: dir,
        }
    }

    /// Returns a page of events and the VM steps that it took.
    async fn list(&mut self, list: ListEvents) -> (EventPage, i64) {
        self.steps.store(0, Ordering::Relaxed);
        let mut conn = Conn::Sqlite {
            db: &mut self.db,
            clock: &Clock::System,
            guard: &Arc::default(),
        };
        let page = list.run(&mut conn).await.unwrap();
        (page, self.steps.load(Ordering::Relaxed))
    }
}

#[tokio::test]
async fn a_list_costs_the_same_however_big_the_inbox_is() {
    let mut inboxes = [Inbox::fill(30_000).await, Inbox::fill(120_000).await];
    let text = |text: &str| Some(text.to_owned());
    for list in [
        newest(20, EventFilter::default()),
        newest(
            2,
            EventFilter {
                status: Some(Status::DeadLetter),
                ..EventFilter::default()
            },
        ),
        newest(
            1,
            EventFilter {
                id_prefix: text("e-20003"),
                ..EventFilter::default()
            },
        ),
        newest(
            20,
            EventFilter {
                source: text("nobody"),
                ..EventFilter::default()
            },
        ),
        newest(
            20,
            EventFilter {
                event_type: text("never"),
                ..EventFilter::default()
            },
        ),
        newest(
            20,
            EventFilter {
                since_ms: Some(5_000_000),
                until_ms: Some(5_003_000),
                ..EventFilter::default()
            },
        ),
    ] {
        let (_, small) = inboxes[0].list(list.clone()).await;
        let (_, big) = inboxes[1].list(list.clone()).await;
        assert!(big < small + small / 4 + 2_000, "{small} {big} {list:?}");
    }
}

#[tokio::test]
async fn following_the_cursor_scans_the_whole_inbox() {
    let mut inbox = Inbox::fill(50_000).await;
    let mut list = newest(
        20,
        EventFilter {
            event_type: Some("never".to_owned()),
            ..EventFilter::default()
        },
    );
    let mut stops = Vec::new();
    while let Some(next) = inbox.list(list.clone()).await.0.next {
        stops.push(next);
        list.before_seq = Some(next);
    }
    assert_eq!(stops, [29_001, 8_001]);
    let mut dead = newest(
        2,
        EventFilter {
            status: Some(Status::DeadLetter),
            ..EventFilter::default()
        },
    );
    let mut found = Vec::new();
    loop {
        let (page, _) = inbox.list(dead.clone()).await;
        found.extend(numbers(&page));
        dead.before_seq = page.next;
        if page.next.is_none() {
            break;
        }
    }
    assert_eq!(found, [40_003, 30_003, 20_003, 10_003, 3]);
}

#[tokio::test]
async fn old_pending_events_are_found_whether_queued_or_scheduled() {
    let mut inbox = Inbox::fill(50_000).await;
    let pending = "update webhook_inbox set processing_status = 'failed', next_attempt_at = 5 where seq = 7; \
        update webhook_inbox set processing_status = 'received', next_attempt_at = 5 where seq = 8; \
        update webhook_inbox set processing_status = 'received' where seq in (9, 11); \
        insert into webhook_parcels (source, seqs, events, bytes, received_at) values ('docs', '9,11', 2, 2, 5)";
    inbox.db.execute_batch(pending).unwrap();
    for (status, seqs) in [
        (Status::Failed, &[7][..]),
        (Status::Received, &[11, 9, 8]),
        (Status::Processing, &[]),
    ] {
        for source in [None, Some("docs".to_owned())] {
            let list = newest(
                20,
                EventFilter {
                    status: Some(status),
                    source,
                    ..EventFilter::default()
                },
            );
            let (page, _) = inbox.list(list).await;
            assert_eq!(numbers(&page), seqs, "{status}");
            assert_eq!(page.next, None, "{status}");
        }
    }
}
