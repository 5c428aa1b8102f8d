//! Lets concurrent tasks share one transaction.
//!
//! A task that finds no transaction running starts one at once, so a light load adds no delay.
//! Tasks that arrive meanwhile form the next group, and the first of them runs it for all. There is
//! no background task to start or stop.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

/// How long a task waits for a running group before it starts another one beside it.
const PATIENCE: Duration = Duration::from_millis(20);

/// The tasks that wait to have an item `T` turned into a result `R`.
/// Each waits with one item, which bounds the queue.
pub(crate) struct TaskGroup<T, R> {
    waiting: Mutex<WaitingItems<T, R>>,
    /// The right to run a group. One task has it at a time.
    turn: Semaphore,
    /// Turns for the groups that run beside a slow one.
    spare_turns: Semaphore,
}

struct WaitingItems<T, R> {
    items: VecDeque<(T, oneshot::Sender<R>)>,
    /// How many items have ever left the queue.
    /// They leave in order, so this shows whether a given item is still waiting.
    taken: usize,
}

impl<T, R> TaskGroup<T, R> {
    /// Creates an empty queue. At most `at_once` groups run at the same time.
    pub(crate) fn new(at_once: usize) -> Self {
        Self {
            waiting: Mutex::new(WaitingItems {
                items: VecDeque::new(),
                taken: 0,
            }),
            turn: Semaphore::new(1),
            spare_turns: Semaphore::new(at_once.saturating_sub(1)),
        }
    }

    /// Adds `item` to the next group and returns its result, or `None` if the group's run returned
    /// no result for it.
    ///
    /// `gather` and `run` are used only if this task has to run a group. It first awaits `gather`,
    /// which may wait for more items and returns the largest size for the group. `run` then gets
    /// the items, and returns their results in the same order.
    ///
    /// Example: six tasks join at once, and a group may have three items.
    /// The runs get `[1]`, `[2, 3, 4]` and `[5, 6]`.
    pub(crate) async fn join<G, F>(
        &self,
        item: T,
        gather: impl Fn() -> G,
        run: impl Fn(Vec<T>) -> F,
    ) -> Option<R>
    where
        G: Future<Output = usize>,
        F: Future<Output = Vec<R>>,
    {
        let (sender, mut result) = oneshot::channel();
        let item_number = {
            let mut waiting = self.lock();
            waiting.items.push_back((item, sender));
            waiting.taken + waiting.items.len()
        };

        // Wait until another task's group delivers the result, or until this task may run a group
        // itself.
        let spare_turn = async {
            tokio::time::sleep(PATIENCE).await;
            self.spare_turns.acquire().await
        };
        let turn = tokio::select! {
            biased;
            result = &mut result => return result.ok(),
            turn = self.turn.acquire() => turn,
            turn = spare_turn => turn,
        };

        // Older items may fill a whole group, so keep running groups until this task's item has
        // been taken.
        while self.lock().taken < item_number {
            let max_len = tokio::select! {
                biased;
                result = &mut result => return result.ok(),
                max_len = gather() => max_len,
            };

            let (items, senders): (Vec<_>, Vec<_>) = self.take(max_len).into_iter().unzip();
            if items.is_empty() {
                break;
            }
            for (sender, result) in senders.into_iter().zip(run(items).await) {
                let _ = sender.send(result);
            }
        }

        // The item may be in a group that another task is still running.
        // The next group need not wait for that.
        drop(turn);
        result.await.ok()
    }

    /// Removes the oldest items for a group. A `max_len` of 0 counts as 1.
    fn take(&self, max_len: usize) -> Vec<(T, oneshot::Sender<R>)> {
        let mut waiting = self.lock();
        let len = waiting.items.len().min(max_len.max(1));
        waiting.taken += len;
        waiting.items.drain(..len).collect()
    }

    fn lock(&self) -> MutexGuard<'_, WaitingItems<T, R>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn tasks_that_arrive_during_a_run_share_the_next_ones() {
        let (group, runs) = (TaskGroup::new(1), Mutex::new(Vec::new()));
        let double = |items: Vec<u32>| async {
            runs.lock().unwrap().push(items.clone());
            tokio::task::yield_now().await;
            items.into_iter().map(|item| 2 * item).collect()
        };
        let results = join_all((1..=6).map(|item| group.join(item, || ready(3), double))).await;
        assert_eq!(results, [2, 4, 6, 8, 10, 12].map(Some));
        assert_eq!(
            runs.into_inner().unwrap(),
            [vec![1], vec![2, 3, 4], vec![5, 6]]
        );
    }

    #[tokio::test]
    async fn a_group_that_hangs_holds_up_no_later_one() {
        let group = TaskGroup::new(2);
        let run = |items: Vec<&'static str>| async move {
            if items == ["hangs"] {
                std::future::pending::<()>().await;
            }
            items
        };
        tokio::select! {
            biased;
            _ = group.join("hangs", || ready(9), run) => unreachable!(),
            result = group.join("later", || ready(9), run) => assert_eq!(result, Some("later")),
        }
    }

    #[tokio::test]
    async fn a_run_without_results_ends_every_wait() {
        let group = TaskGroup::<u32, u32>::new(1);
        let fail = |_| async {
            tokio::task::yield_now().await;
            Vec::new()
        };
        let results = join_all((1..=3).map(|item| group.join(item, || ready(9), fail))).await;
        assert_eq!(results, [None; 3]);
    }
}
