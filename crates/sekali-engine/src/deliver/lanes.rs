//! Keeps one busy customer from taking all of an application's concurrency.
//!
//! A library runs the handlers of one customer one at a time, so that customer's other requests
//! would only wait inside the application. They wait here instead, in the customer's *lane*, where
//! they occupy no connection and cannot time out.
//!
//! A lane decides nothing about correctness. It knows only this process, and a message leaves it
//! when its attempt ends. So an event that has to wait for a row does not block the event that
//! writes the row.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sekali_sources::Sources;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::store::LeasedMessage;

/// How many requests of a lane are in flight. With two, the next one is ready when the lock is
/// released, and handlers with a `lock` of their own can still overlap.
const MAX_WIDTH: usize = 2;

/// The memory for claims that have given up their slot to wait in a lane. If one customer has more
/// than about a thousand pending messages, the rest is an ordinary backlog, behind which others
/// wait.
const ROOM_KIB: u32 = 16 << 10;
/// What a message counts for at least.
const MESSAGE_KIB: usize = 16;

/// The lanes of one destination.
pub(super) struct Lanes {
    width: usize,
    by_key: Mutex<HashMap<String, Lane>>,
    room: Semaphore,
}

struct Lane {
    turns: Arc<Semaphore>,
    /// How many messages are in flight or wait.
    len: usize,
}

/// A message's place in its lane. Dropping it leaves the lane.
pub(super) struct LanePlace {
    lanes: Arc<Lanes>,
    key: String,
    turns: Arc<Semaphore>,
    /// Whether the lane was full when the message joined it.
    pub(super) must_wait: bool,
}

impl Lanes {
    pub(super) fn new(concurrency: usize) -> Self {
        Self {
            width: (concurrency / 2).clamp(1, MAX_WIDTH),
            by_key: Mutex::default(),
            room: Semaphore::new(ROOM_KIB as usize),
        }
    }

    /// Adds a message to its lane. Returns `None` if it needs none, because it is not for handlers,
    /// or its event has neither a customer nor an entity.
    pub(super) fn join(
        self: &Arc<Self>,
        message: &LeasedMessage,
        sources: &Sources,
    ) -> Option<LanePlace> {
        let key = lock_key(message, sources)?;

        let mut by_key = self.lock();
        let lane = by_key.entry(key.clone()).or_insert_with(|| Lane {
            turns: Arc::new(Semaphore::new(self.width)),
            len: 0,
        });
        lane.len += 1;
        Some(LanePlace {
            lanes: self.clone(),
            key,
            turns: lane.turns.clone(),
            must_wait: lane.len > self.width,
        })
    }

    /// Waits until there is room for a claim of this size.
    pub(super) async fn reserve_room(&self, kib: usize) -> Option<SemaphorePermit<'_>> {
        let kib = u32::try_from(kib).map_or(ROOM_KIB, |kib| kib.min(ROOM_KIB));
        self.room.acquire_many(kib).await.ok()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Lane>> {
        self.by_key.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LanePlace {
    /// Waits until the message may be sent.
    pub(super) async fn wait_for_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.turns.acquire().await.ok()
    }
}

impl Drop for LanePlace {
    fn drop(&mut self) {
        let mut by_key = self.lanes.lock();
        if let Some(lane) = by_key.get_mut(&self.key) {
            lane.len -= 1;
            if lane.len == 0 {
                by_key.remove(&self.key);
            }
        }
    }
}

/// Returns how much of the room a message takes.
pub(super) fn size_kib(message: &LeasedMessage) -> usize {
    let body_kib = message.body.as_ref().map_or(0, |body| body.len() >> 10);
    body_kib.max(MESSAGE_KIB)
}

/// Returns the key that a library locks for handlers without `lock`.
fn lock_key(message: &LeasedMessage, sources: &Sources) -> Option<String> {
    message.handler_position.as_ref()?;

    let mapping = &sources.get(&message.source)?.mapping;
    let customer = mapping.stored_customer_id(&message.headers, message.body.as_ref()?);
    let key = customer.unwrap_or_else(|| message.entity_id.clone());
    Some(key).filter(|key| !key.is_empty())
}
