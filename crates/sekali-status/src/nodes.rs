//! Stores what each `serve` process reports about itself.
//!
//! Every ten seconds, a node writes its [`NodeReport`] to its row of `webhook_nodes`. This
//! heartbeat is one statement. `health` reads the reports to decide whether a server runs, can
//! store deliveries and has loaded its config file. `sekali reload` uses the same rows: it raises
//! `reload_request`, and each node answers with that number in its next report.
//!
//! Reports are evidence for operators, and no event depends on them. Engines in Rust applications
//! do not report.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_model::tenants::TenantReport;
use sekali_model::timings;
use serde::{Deserialize, Serialize};

use crate::outages::{Outage, OutageKind, REPORT_TIMEOUT};

/// How long a node that is gone stays in the list.
const LISTED_MS: i64 = 3_600_000;
const DELETE: &str = "delete from webhook_nodes where id = ?";
/// The size of the write that shows whether a disk has room.
/// It is larger than nearly all deliveries.
pub const PROBE_BYTES: usize = 256 << 10;

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeReport {
    /// A random id of the process.
    pub id: String,
    /// Its host name and port.
    pub name: String,
    /// Its version of Sekali.
    pub version: String,
    /// Whether it receives webhooks.
    pub receives: bool,
    /// Whether it applies events.
    pub applies: bool,
    /// When it started, in milliseconds UTC.
    pub started_at: i64,
    /// The configuration that it runs.
    pub config: NodeConfig,
    /// Set while it fails to store.
    pub store_failure: Option<StoreFailure>,
    /// For each source, how far off the last delivery was that it refused for its signed time.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub clock_offsets: BTreeMap<String, ClockOffset>,
    /// When the TLS certificate that it serves expires, in milliseconds UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_at: Option<i64>,
    /// For each source with `secrets_query`, the state of that query and of its tenants.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tenants: BTreeMap<String, TenantReport>,
    /// Its settings that decide where events go. All nodes should agree on them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_settings: Vec<SharedSetting>,
    /// For each source with `fetch_customers` and `api.url`, the host and port of that URL.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub customer_apis: BTreeMap<String, String>,
}

/// A node's value of a setting on which all nodes should agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SharedSetting {
    /// Which setting it is.
    pub name: SettingName,
    /// Its value. An address has a digest in place of its path, which may be a secret.
    pub value: String,
    /// Since when the node has had this value, in milliseconds UTC.
    pub since: i64,
}

/// A setting on which all nodes should agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SettingName {
    /// The address of the destination with this id.
    Destination(String),
    /// The address to which the source with this id forwards.
    Forward(String),
    /// The environment of the source with this id.
    Environment(String),
}

/// This text is stored with dismissals, so it must not change.
impl fmt::Display for SettingName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Destination(id) => write!(f, "the address of destination {id}"),
            Self::Forward(id) => write!(f, "the address to which source {id} forwards"),
            Self::Environment(id) => write!(f, "the environment of source {id}"),
        }
    }
}

impl NodeReport {
    /// Returns the report without the times at which each `secrets_query` last ran.
    /// A run with the same result is no news.
    #[must_use]
    pub fn without_read_times(mut self) -> Self {
        for tenants in self.tenants.values_mut() {
            tenants.read_at = 0;
        }
        self
    }
}

/// The difference between a node's clock and the signed time of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClockOffset {
    /// How far the node's clock is ahead. It is negative if the signed time is in the future.
    pub seconds: i64,
    /// When it was measured, in milliseconds UTC.
    pub at: i64,
}

/// The configuration that a node runs, and how that relates to its file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeConfig {
    /// The path of the file.
    pub path: String,
    /// A digest of the settings. Comments, and settings that differ between nodes, such as
    /// addresses, are left out.
    pub digest: String,
    /// When it was last reloaded, in milliseconds UTC.
    pub reloaded_at: Option<i64>,
    /// Whether the file can be compared with what runs. A pipe cannot.
    pub is_comparable: bool,
    /// Why the node does not run its file, if it does not.
    pub lag: Option<ConfigLag>,
    /// The number of the last `sekali reload` that it has answered.
    pub answered: i64,
}

/// Why a node does not run the file on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum ConfigLag {
    /// The last reload failed.
    Failed {
        /// The error.
        error: String,
    },
    /// The file does not fit the database yet. The node loads it as soon as it does.
    Waiting {
        /// What does not fit.
        error: String,
    },
    /// The file was loaded, except for settings that need a restart.
    NeedsRestart {
        /// Those settings.
        settings: Vec<String>,
    },
    /// The file has changed, and no reload has followed.
    #[serde(other)]
    Changed,
}

impl ConfigLag {
    /// Returns what happened, worded to follow a node's name.
    pub fn text(&self) -> &'static str {
        match self {
            Self::Failed { .. } => "could not reload its config file",
            Self::Waiting { .. } => "has a new config file that does not fit the database yet",
            Self::NeedsRestart { .. } => "needs a restart for its new config file",
            Self::Changed => "has not loaded its changed config file",
        }
    }

    /// Returns the cause and the next step.
    pub fn detail(&self) -> String {
        match self {
            Self::Failed { error } => {
                format!(
                    "{error}; it keeps its former configuration until you correct that and run `sekali reload`"
                )
            }
            Self::Waiting { error } => {
                format!(
                    "{error}; it keeps its former configuration, and loads the new file \
                     automatically once the database matches it"
                )
            }
            Self::NeedsRestart { settings } => {
                format!("a reload does not change {}", settings.join(", "))
            }
            Self::Changed => "run `sekali reload`, or restart it".to_owned(),
        }
    }
}

/// A node's current failure to store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StoreFailure {
    /// When it began, in milliseconds UTC.
    pub since: i64,
    /// How many deliveries were answered 503.
    pub refused: i64,
    /// The database's error.
    pub cause: String,
}

/// Whether a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// It has reported a moment ago.
    Running,
    /// It was shut down.
    Stopped,
    /// It has stopped reporting. It has crashed, or cannot write to the database.
    Gone,
}

/// A `serve` process.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Node {
    /// Its last report.
    #[serde(flatten)]
    pub report: NodeReport,
    /// Whether it runs.
    pub state: NodeState,
    /// When it last reported, in milliseconds UTC.
    pub seen_at: i64,
}

/// The nodes, and the signs of processes that do not report.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    /// The nodes, sorted by name. It includes those that ended recently.
    pub all: Vec<Node>,
    /// When the newest delivery arrived.
    last_delivery_at: Option<i64>,
}

impl Nodes {
    /// Lists the nodes that run.
    pub fn running(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        let running = self
            .all
            .iter()
            .filter(|node| node.state == NodeState::Running);
        running.map(|node| &node.report)
    }

    /// Returns the receiving node that reported last.
    pub fn last_receiver(&self) -> Option<&Node> {
        self.all
            .iter()
            .filter(|node| node.report.receives)
            .max_by_key(|node| node.seen_at)
    }

    /// Returns whether a process that does not report may be receiving, because a delivery was
    /// stored after the last node ended.
    pub fn may_have_unreported(&self) -> bool {
        let Some(last) = self.last_receiver() else {
            return self.last_delivery_at.is_some();
        };
        let ended_by = last.seen_at
            + if last.state == NodeState::Stopped {
                0
            } else {
                timings::GONE_AFTER.ms()
            };
        self.last_delivery_at.is_some_and(|at| at > ended_by)
    }

    /// Replaces the stored report of the calling process, which may have been unable to store its
    /// latest report.
    pub(crate) fn include(&mut self, report: NodeReport, now_ms: i64) {
        self.all.retain(|node| node.report.id != report.id);
        self.all.push(Node {
            report,
            state: NodeState::Running,
            seen_at: now_ms,
        });
        self.sort();
    }

    fn sort(&mut self) {
        self.all
            .sort_by_cached_key(|node| (node.report.name.clone(), node.seen_at));
    }
}

/// Reads the nodes.
#[derive(Clone, Copy, Debug)]
pub struct ReadNodes;

impl Transaction for ReadNodes {
    type Output = Nodes;
    const STEP: &'static str = "read the nodes";

    fn within(&self) -> Duration {
        REPORT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Nodes> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let all = conn.query(
            "select id, seen_at, stopped_at, report from webhook_nodes",
            &[],
            |row| {
                let (id, seen_at) = (row.get("id")?, row.get("seen_at")?);
                let stopped_at: Option<i64> = row.get("stopped_at")?;
                let report =
                    serde_json::from_str(&row.get::<String>("report")?).unwrap_or_default();
                Ok(Node {
                    report: NodeReport { id, ..report },
                    state: match stopped_at {
                        Some(_) => NodeState::Stopped,
                        None if now - seen_at < timings::GONE_AFTER.ms() => NodeState::Running,
                        None => NodeState::Gone,
                    },
                    seen_at: stopped_at.unwrap_or(seen_at),
                })
            },
        );

        let all = all.await.step(Self::STEP)?;
        let mut nodes = Nodes {
            all,
            last_delivery_at: last_delivery_at(conn).await?,
        };
        nodes.sort();
        Ok(nodes)
    }
}

/// Returns when the latest delivery arrived. Ids are not in the order of arrival, since refusals
/// are written later, so this takes the maximum over the newest rows.
async fn last_delivery_at(conn: &mut Conn<'_>) -> Result<Option<i64>> {
    const LAST: &str = "select max(received_at) from (select received_at from webhook_deliveries order by id desc limit 1000) d";
    let last = conn.query_value::<Option<i64>>(LAST, &[]).await;
    Ok(last.step("read the last delivery")?.flatten())
}

/// Renews a node's row, or creates it. `request` is the number of the last reload request that the
/// node has seen. Returns the number of the current request.
pub async fn send_heartbeat(store: &Store, report: &NodeReport, request: i64) -> Result<i64> {
    // This uses admission's connections, because the heartbeat is meant to show that those work.
    if store
        .report_autocommit(RenewNode(report.clone(), request))
        .await?
    {
        return Ok(request);
    }
    store.report(JoinNodes(report.clone())).await
}

fn to_json(report: &NodeReport) -> String {
    // Serializing strings and numbers cannot fail.
    serde_json::to_string(report).unwrap_or_default()
}

/// Renews a node's row, unless the row is missing or has a different reload request.
/// Returns whether it was renewed.
struct RenewNode(NodeReport, i64);

impl Transaction for RenewNode {
    type Output = bool;
    const STEP: &'static str = "write to the database";

    fn within(&self) -> Duration {
        REPORT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let Self(report, request) = self;
        let json = to_json(report);
        let mut values = vec![
            Value::Text(&json),
            Value::Text(&report.id),
            (*request).into(),
        ];
        let clock = conn.clock_query();
        if clock.is_none() {
            values.insert(0, conn.now_ms().await.step(Self::STEP)?.into());
        }
        let sql = format!(
            "update webhook_nodes set seen_at = ({}), report = ? where id = ? and reload_request = ?",
            clock.unwrap_or("?")
        );
        Ok(conn.execute(&sql, &values).await.step(Self::STEP)? > 0)
    }
}

/// Returns a node's reload request, after creating its row if it has none.
struct JoinNodes(NodeReport);

impl Transaction for JoinNodes {
    type Output = i64;
    const STEP: &'static str = RenewNode::STEP;

    fn within(&self) -> Duration {
        REPORT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        const REQUEST: &str = "select reload_request from webhook_nodes where id = ?";
        const INSERT: &str =
            "insert into webhook_nodes (id, seen_at, report, reload_request) values (?, ?, ?, ?)";
        let Self(report) = self;
        let id = Value::Text(&report.id);
        if let Some(request) = conn.query_value(REQUEST, &[id]).await.step(Self::STEP)? {
            return Ok(request);
        }

        let now = conn.now_ms().await.step(Self::STEP)?;
        if report.receives {
            replace_predecessors(conn, report, now).await?;
        }
        let (json, request) = (to_json(report), report.config.answered);
        let values = [id, now.into(), Value::Text(&json), request.into()];
        conn.execute(INSERT, &values).await.step(Self::STEP)?;
        Ok(request)
    }
}

/// Records the outage that a new receiving node ends, if there was one, and deletes the rows of its
/// predecessors.
async fn replace_predecessors(conn: &mut Conn<'_>, report: &NodeReport, now: i64) -> Result<()> {
    let nodes = ReadNodes.run(conn).await?;
    if let Some(last) = nodes.last_receiver()
        && now - last.seen_at >= timings::GONE_AFTER.ms()
        && !nodes.may_have_unreported()
    {
        let outage = Outage {
            kind: OutageKind::NoServer,
            subject: String::new(),
            first_at: last.seen_at,
            last_at: now,
            refused: 0,
            cause: None,
        };
        outage.record(conn, &report.id).await?;
    }

    // Only one process can serve a SQLite file, so all earlier nodes have ended. Likewise, only one
    // can listen at an address, so a node with the same name that no longer runs has been replaced.
    let is_alone = conn.is_local();
    let ended = nodes.all.iter().filter(|node| {
        let is_replaced = node.report.name == report.name && node.state != NodeState::Running;
        is_alone || is_replaced || now - node.seen_at > LISTED_MS
    });
    for node in ended {
        let deleted = conn.execute(DELETE, &[Value::Text(&node.report.id)]).await;
        deleted.step(JoinNodes::STEP)?;
    }
    Ok(())
}

/// Marks a node as stopped.
#[derive(Clone, Debug)]
pub struct Leave(pub String);

impl Transaction for Leave {
    type Output = u64;
    const STEP: &'static str = "record the shutdown";

    fn within(&self) -> Duration {
        REPORT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        // Deliveries are stamped with the node's clock, which may be ahead of the database's.
        // `stopped_at` must not be before the last delivery, because a later delivery is taken as a
        // sign of another process.
        let now = conn.now_ms().await.step(Self::STEP)?;
        let stopped_at = last_delivery_at(conn)
            .await?
            .map_or(now, |last| last.max(now));
        let values = [stopped_at.into(), Value::Text(&self.0)];
        conn.execute(
            "update webhook_nodes set stopped_at = ? where id = ?",
            &values,
        )
        .await
        .step(Self::STEP)
    }
}

/// Fails if deliveries still cannot be stored.
/// A heartbeat does not show that, since it needs no free space and needs different privileges.
pub async fn probe_store(store: &Store, node_id: &str) -> Result<()> {
    // Random, so that no database compresses it.
    let bytes = std::iter::repeat_with(|| fastrand::u8(..))
        .take(PROBE_BYTES)
        .collect();
    for bytes in [Some(bytes), None] {
        store.report(ProbeStore(node_id.to_owned(), bytes)).await?;
    }
    Ok(())
}

/// Checks the privileges to insert into admission's tables, and sets the node's column `probe` to
/// the bytes.
struct ProbeStore(String, Option<Vec<u8>>);

impl Transaction for ProbeStore {
    type Output = u64;
    const STEP: &'static str = RenewNode::STEP;

    fn within(&self) -> Duration {
        REPORT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        for table in ["webhook_inbox", "webhook_deliveries", "webhook_parcels"] {
            conn.insert_nothing(table).await.step(Self::STEP)?;
        }
        let values = [self.1.as_deref().into(), Value::Text(&self.0)];
        conn.execute("update webhook_nodes set probe = ? where id = ?", &values)
            .await
            .step(Self::STEP)
    }
}

/// Asks all nodes to reload, and returns the number with which each will answer.
#[derive(Clone, Copy, Debug)]
pub struct RequestReload;

impl Transaction for RequestReload {
    type Output = i64;
    const STEP: &'static str = "ask the nodes to reload";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        const LAST: &str = "select max(reload_request) from webhook_nodes";
        const RAISE: &str = "update webhook_nodes set reload_request = ? where reload_request < ? and stopped_at is null";
        let last = conn
            .query_value::<Option<i64>>(LAST, &[])
            .await
            .step(Self::STEP)?;
        let number = last.flatten().unwrap_or(0) + 1;
        conn.execute(RAISE, &[number.into(), number.into()])
            .await
            .step(Self::STEP)?;
        Ok(number)
    }
}
