//! Hints between the processes on one PostgreSQL: NOTIFY by whoever admitted events, LISTEN by whoever works.

use std::time::Duration;

use sqlx::postgres::{PgListener, PgPoolOptions, Postgres};

use super::PostgresStore;
use super::driver::Driver as _;
use crate::db::Conn;
use crate::model::error::{DbError, Result, StepContext as _, chain};

const CHANNEL: &str = "sekali_events";
/// How long it rests after the connection was lost.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);

/// What the listening connection reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerEvent<'h> {
    /// Hints arrive from now on. Earlier ones are lost.
    Connected,
    Hint {
        sender: &'h str,
    },
    Disconnected,
}

impl Conn<'_> {
    /// Wakes all nodes when this transaction commits. An operator's command needs this, or idle nodes notice it late.
    pub(crate) async fn wake_nodes(&mut self) -> Result<()> {
        if let Self::Postgres { .. } = self {
            self.script(&format!("notify {CHANNEL}"))
                .await
                .step("wake the nodes")?;
        }
        Ok(())
    }
}

impl PostgresStore {
    /// Tells the other processes that there are events to work on.
    pub(in crate::db) async fn notify_nodes(&self, sender: &str) -> Result<()> {
        let told = sqlx::query("select pg_notify($1, $2)")
            .bind(CHANNEL)
            .bind(sender);
        let given = async {
            let mut held = self.later.acquire().await?;
            told.execute(held.connection()).await?;
            held.release();
            Ok::<(), DbError>(())
        };
        given.await.step("give a hint")
    }

    /// Calls back for each hint; without an end, and over a new connection where one is lost.
    pub(in crate::db) async fn listen(&self, mut heard: impl FnMut(ListenerEvent<'_>) + Send) {
        loop {
            if let Err(error) = self.hear(&mut heard).await {
                tracing::debug!(
                    error = chain(&error),
                    "hints are not heard; workers look by themselves"
                );
            }
            heard(ListenerEvent::Disconnected);
            tokio::time::sleep(RECONNECT_AFTER).await;
        }
    }

    async fn hear(&self, heard: &mut (impl FnMut(ListenerEvent<'_>) + Send)) -> sqlx::Result<()> {
        let connect = async |options| {
            PgListener::connect_with(
                &PgPoolOptions::new()
                    .max_connections(1)
                    .connect_lazy_with(options),
            )
            .await
        };
        let options = self.later.options();
        let mut listener = match connect(options.clone()).await {
            Ok(listener) => listener,
            Err(error) => {
                connect(Postgres::tls_fallback(options.clone(), &error).ok_or(error)?).await?
            }
        };
        listener.listen(CHANNEL).await?;
        heard(ListenerEvent::Connected);
        while let Some(hint) = listener.try_recv().await? {
            heard(ListenerEvent::Hint {
                sender: hint.payload(),
            });
        }
        Ok(())
    }
}
