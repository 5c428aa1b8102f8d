//! Notifications between nodes on PostgreSQL.
//! A node sends NOTIFY after it admits events, and nodes with workers LISTEN.

use std::time::Duration;

use sekali_model::error::chain;
use sqlx::postgres::{PgListener, PgPoolOptions, Postgres};
use tokio::time::timeout;

use super::PostgresStore;
use super::driver::Driver as _;
use crate::conn::Conn;
use crate::error::{DbError, Result, StepContext as _};

const CHANNEL: &str = "sekali_events";
/// The delay before reconnecting after the connection is lost.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
/// A quiet connection is tested after this time, because a firewall may have dropped it silently.
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(1);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// An event on the listening connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerEvent {
    /// Notifications arrive from now on. Earlier ones are lost.
    Connected,
    /// Work may be due.
    Notification {
        /// The node that sent the notification, or `None` if that is unknown.
        sender: Option<u64>,
    },
    /// Notifications are not arriving.
    Disconnected,
}

impl Conn<'_> {
    /// Wakes all nodes when this transaction commits.
    /// An operator's command needs this, or idle nodes notice it late.
    pub async fn wake_nodes(&mut self) -> Result<()> {
        if let Self::Postgres { .. } = self {
            self.script(&format!("notify {CHANNEL}"))
                .await
                .step("wake the nodes")?;
        }
        Ok(())
    }
}

impl PostgresStore {
    /// Notifies the other nodes that events are due.
    pub(crate) async fn notify_nodes(&self, sender: u64) -> Result<()> {
        // This is not a prepared statement, because a pooler would lose that.
        let sql = format!("notify {CHANNEL}, '{sender:016x}'");
        let query = sqlx::raw_sql(sqlx::AssertSqlSafe(sql));
        let notify = async {
            let mut pooled = self.normal.acquire().await?;
            query.execute(pooled.connection()).await?;
            pooled.release();
            Ok::<(), DbError>(())
        };
        notify.await.step("notify the other nodes")
    }

    /// Calls `on_event` for each notification, and reconnects if the connection is lost.
    /// Never returns.
    pub(crate) async fn listen(&self, mut on_event: impl FnMut(ListenerEvent) + Send) {
        loop {
            if let Err(error) = self.listen_until_disconnected(&mut on_event).await {
                tracing::debug!(
                    target: "sekali::db::network::hint",
                    event = "notification.listen_failed",
                    error = chain(&error),
                    "cannot listen for database notifications; workers poll until the connection is restored"
                );
            }
            on_event(ListenerEvent::Disconnected);
            tokio::time::sleep(RECONNECT_AFTER).await;
        }
    }

    async fn listen_until_disconnected(
        &self,
        on_event: &mut (impl FnMut(ListenerEvent) + Send),
    ) -> sqlx::Result<()> {
        let connect = async |options| {
            PgListener::connect_with(
                &PgPoolOptions::new()
                    .max_connections(1)
                    .connect_lazy_with(options),
            )
            .await
        };
        let options = self.normal.options();
        let mut listener = match connect(options.clone()).await {
            Ok(listener) => listener,
            Err(error) => {
                connect(Postgres::tls_fallback(options.clone(), &error).ok_or(error)?).await?
            }
        };

        listener.listen(CHANNEL).await?;
        on_event(ListenerEvent::Connected);

        // Pass on notifications until the connection closes or fails a heartbeat.
        loop {
            match timeout(HEARTBEAT_INTERVAL, listener.try_recv()).await {
                Ok(Ok(Some(notification))) => on_event(ListenerEvent::Notification {
                    sender: u64::from_str_radix(notification.payload(), 16).ok(),
                }),
                Ok(closed) => return closed.map(drop),
                Err(_) => {
                    let heartbeat = sqlx::raw_sql("select 1").execute(&mut listener);
                    timeout(HEARTBEAT_TIMEOUT, heartbeat)
                        .await
                        .map_err(std::io::Error::from)??;
                }
            }
        }
    }
}
