//! The orders in which events are delivered. An order lists indexes of events.

/// With up to this many events, every possible order is run.
pub(crate) const MAX_EXHAUSTIVE: usize = 6;

/// The indexes of events, in the order of their deliveries.
pub(crate) type DeliveryOrder = Vec<usize>;

/// Lists every order of these events. Those that need the fewest swaps of neighbours come first.
pub(crate) fn all(events: &[usize]) -> Vec<DeliveryOrder> {
    let mut orders = vec![DeliveryOrder::new()];
    for event in events {
        // Insert the event at every place of every order of the events before it.
        let mut longer = Vec::new();
        for order in &orders {
            for at in 0..=order.len() {
                longer.push([&order[..at], &[*event], &order[at..]].concat());
            }
        }
        orders = longer;
    }
    orders.sort_by_cached_key(|order| (inversions(order), order.clone()));
    orders
}

/// Counts the pairs of events that are out of order.
/// That is the number of swaps of neighbours that the order needs.
fn inversions(order: &[usize]) -> usize {
    let late = |(at, event): (usize, &usize)| {
        order[..at]
            .iter()
            .filter(|earlier| *earlier > event)
            .count()
    };
    order.iter().enumerate().map(late).sum()
}

/// Lists the orders in which one event has swapped with its successor.
pub(crate) fn swaps(len: usize) -> impl Iterator<Item = DeliveryOrder> {
    (1..len).map(move |second| {
        let mut order = DeliveryOrder::from_iter(0..len);
        order.swap(second - 1, second);
        order
    })
}

/// Generates random orders. The same seed gives the same ones.
pub(crate) fn shuffles(len: usize, seed: u64) -> impl Iterator<Item = DeliveryOrder> {
    let mut random = fastrand::Rng::with_seed(seed);
    std::iter::repeat_with(move || {
        let mut order = DeliveryOrder::from_iter(0..len);
        random.shuffle(&mut order);
        order
    })
}

/// Lists the given order, every swap of neighbours, the reverse order, and at most `count` random
/// ones. None is listed twice.
pub(crate) fn sample(len: usize, seed: u64, count: usize) -> Vec<DeliveryOrder> {
    let given = std::iter::once(DeliveryOrder::from_iter(0..len));
    let reversed = DeliveryOrder::from_iter((0..len).rev());
    let mut seen = std::collections::HashSet::new();
    given
        .chain(swaps(len))
        .chain([reversed])
        .chain(shuffles(len, seed).take(count))
        .filter(|order| seen.insert(order.clone()))
        .collect()
}

/// Returns two orders with duplicates: each event twice in a row, and all events followed by all in
/// reverse.
pub(crate) fn with_duplicates(len: usize) -> [DeliveryOrder; 2] {
    [
        (0..len).flat_map(|event| [event, event]).collect(),
        (0..len).chain((0..len).rev()).collect(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn six_events_have_720_orders_and_the_closest_come_first() {
        let orders = all(&[0, 1, 2, 3, 4, 5]);
        assert_eq!(
            std::collections::HashSet::<_>::from_iter(&orders).len(),
            720
        );
        assert_eq!(orders[0], [0, 1, 2, 3, 4, 5]);
        assert!(swaps(6).all(|swap| orders[1..6].contains(&swap)));
    }

    #[test]
    fn a_sample_has_every_swap_and_follows_its_seed() {
        let orders = sample(9, 1, 20);
        assert!(swaps(9).all(|swap| orders.contains(&swap)));
        assert_eq!((orders.len(), &orders), (30, &sample(9, 1, 20)));
        assert_ne!(orders, sample(9, 2, 20));
    }
}
