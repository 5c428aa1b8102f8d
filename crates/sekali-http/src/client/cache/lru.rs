//! A bounded map that evicts the least recently used entry.

use std::collections::HashMap;

use super::FetchRequest;

/// A cache by request. Eviction scans all entries, but there are so few that this is cheap compared
/// with a fetch.
pub(super) struct LruMap<V> {
    /// Each value with the logical time of its last use.
    entries: HashMap<FetchRequest, (u64, V)>,
    max_len: usize,
    /// A logical clock, since two uses may fall into the same millisecond.
    uses: u64,
}

impl<V> LruMap<V> {
    pub(super) fn new(max_len: usize) -> Self {
        Self {
            entries: HashMap::new(),
            max_len,
            uses: 0,
        }
    }

    /// Returns an entry, which counts as a use.
    pub(super) fn get(&mut self, request: &FetchRequest) -> Option<&mut V> {
        self.uses += 1;
        let (used, value) = self.entries.get_mut(request)?;
        *used = self.uses;
        Some(value)
    }

    /// Inserts or replaces an entry.
    pub(super) fn put(&mut self, request: FetchRequest, value: V) {
        self.uses += 1;
        if self.entries.len() >= self.max_len && !self.entries.contains_key(&request) {
            let oldest = self.entries.iter().min_by_key(|(_, (used, _))| *used);
            if let Some(oldest) = oldest.map(|(request, _)| request.clone()) {
                self.entries.remove(&oldest);
            }
        }
        self.entries.insert(request, (self.uses, value));
    }
}
