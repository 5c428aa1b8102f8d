//! Blocks writes to the inbox, so that deliveries queue up and share a batch.

use std::sync::{Mutex, mpsc};
use std::time::Duration;

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction};
use tokio::sync::mpsc as signals;
use tokio::task::JoinHandle;

use super::Rig;

/// Keeps the inbox locked until it is released.
pub(crate) struct InboxGuard {
    release: mpsc::Sender<()>,
    holding: JoinHandle<Result<()>>,
}

struct LockInbox {
    began: signals::UnboundedSender<()>,
    released: Mutex<mpsc::Receiver<()>>,
}

impl Transaction for LockInbox {
    type Output = ();
    const STEP: &'static str = "hold the inbox";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        match conn {
            // SQLite has one writer, on a thread of its own.
            Conn::Sqlite { .. } => {
                self.began.send(()).unwrap();
                let _ = self.released.lock().unwrap().recv();
                return Ok(());
            }
            Conn::Postgres { .. } => conn.script("lock table webhook_inbox").await.unwrap(),
            Conn::MySql { .. } => conn
                .change_tables("lock tables webhook_inbox write")
                .await
                .unwrap(),
        }

        self.began.send(()).unwrap();
        while self.released.lock().unwrap().try_recv() == Err(mpsc::TryRecvError::Empty) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        if let Conn::MySql { .. } = conn {
            conn.change_tables("unlock tables").await.unwrap();
        }
        Ok(())
    }
}

impl Rig {
    /// Locks the inbox, and returns once other writes are blocked.
    pub(crate) async fn hold_writer(&self) -> InboxGuard {
        let (began, mut begins) = signals::unbounded_channel();
        let (release, released) = mpsc::channel();
        let hold = LockInbox {
            began,
            released: Mutex::new(released),
        };
        let store = self.engine.store().clone();
        let holding = tokio::spawn(async move { store.write(hold).await });
        begins.recv().await.unwrap();
        InboxGuard { release, holding }
    }
}

impl InboxGuard {
    /// Lets all spawned tasks queue up, then unlocks the inbox.
    pub(crate) async fn release(self) {
        settle().await;
        drop(self.release);
        self.holding.await.unwrap().unwrap();
    }
}

/// Lets every task of a single-threaded runtime run.
pub(crate) async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}
