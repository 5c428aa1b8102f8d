//! Injects faults between a node and its database, just before or just after a commit.
//!
//! While armed, either the node's commits never reach the database, or they succeed and the reply
//! is lost. For a database server, a proxy watches for commits. For SQLite, a commit hook does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use sekali_db::{Conn, Database, Store, Transaction};
use sekali_testkit::proxy::{Fault, Proxy};

/// Text that marks a commit on the wire: the keyword, or the body of an event admitted in a single
/// statement.
const COMMIT: &[&str] = &["COMMIT", "{\"entity\":"];

/// The side of the commit on which the fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitSide {
    Before,
    After,
}

#[derive(Default)]
pub(super) struct FaultInjector {
    proxy: Option<Proxy>,
    file: Arc<HookState>,
}

#[derive(Default)]
struct HookState {
    is_armed: AtomicBool,
    refuses: AtomicBool,
    hits: AtomicUsize,
}

impl FaultInjector {
    /// Creates an injector, and returns it with the database that the node must connect to.
    pub(super) fn wrap(database: &Database) -> (Self, Database) {
        let (Database::Postgres(url) | Database::MySql(url)) = database else {
            return (Self::default(), database.clone());
        };

        let address = url.rsplit('@').next().unwrap().split('/').next().unwrap();
        let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();
        let proxy = Proxy::start(port);
        let own = url.replace(address, &format!("127.0.0.1:{}", proxy.port()));
        let injector = Self {
            proxy: Some(proxy),
            ..Self::default()
        };
        (injector, Database::parse(&own).unwrap())
    }

    /// Installs the commit hook if the store is SQLite.
    pub(super) async fn install(&self, store: &Store) {
        let file = self.file.clone();
        store.write(Hook(file)).await.unwrap();
    }

    /// Injects the fault into every commit from now on.
    pub(super) fn arm(&self, side: CommitSide) {
        self.file.is_armed.store(true, Ordering::SeqCst);
        let is_before = side == CommitSide::Before;
        self.file.refuses.store(is_before, Ordering::SeqCst);
        if let Some(proxy) = &self.proxy {
            proxy.spoil(match side {
                CommitSide::Before => Fault::LoseRequest(COMMIT),
                CommitSide::After => Fault::LoseAnswer(COMMIT),
            });
        }
    }

    /// Lets commits through again.
    pub(super) fn disarm(&self) {
        self.file.is_armed.store(false, Ordering::SeqCst);
        self.file.refuses.store(false, Ordering::SeqCst);
        if let Some(proxy) = &self.proxy {
            proxy.resume();
        }
    }

    /// Returns how many commits the fault has hit.
    pub(super) fn hits(&self) -> usize {
        match &self.proxy {
            Some(proxy) => proxy.lost(),
            None => self.file.hits.load(Ordering::SeqCst),
        }
    }
}

/// Installs SQLite's commit hook.
struct Hook(Arc<HookState>);

impl Transaction for Hook {
    type Output = ();
    const STEP: &'static str = "install the commit hook";

    async fn run(&self, conn: &mut Conn<'_>) -> sekali_db::error::Result<()> {
        if let Conn::Sqlite { db, .. } = conn {
            let file = self.0.clone();
            let is_refused = move || {
                if file.is_armed.load(Ordering::SeqCst) {
                    file.hits.fetch_add(1, Ordering::SeqCst);
                }
                file.refuses.load(Ordering::SeqCst)
            };
            db.commit_hook(Some(is_refused)).unwrap();
        }
        Ok(())
    }
}
