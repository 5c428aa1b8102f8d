//! Shortens long lists of events and words.

/// The most entities or events that a summary names.
pub(super) const MAX_LISTED: usize = 20;

/// Lists the first events by number, as in "#3, #4 and 12 more".
pub(super) fn listed(seqs: &[i64]) -> String {
    abridged(seqs.iter().map(|seq| format!("#{seq}")), MAX_LISTED)
}

pub(super) fn abridged(mut items: impl Iterator<Item = String>, max: usize) -> String {
    let first: Vec<String> = items.by_ref().take(max).collect();
    match items.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
