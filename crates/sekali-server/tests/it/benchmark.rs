//! The benchmark notices when other processes disturb a measurement.

#[path = "../../benches/throughput/quiet/worked.rs"]
mod worked;

use worked::Worked;

/// Ten seconds on two processors.
fn in_ten_seconds(all: f64, own: f64) -> Worked {
    Worked {
        all,
        own,
        at_most: 20.0,
    }
}

#[test]
fn figures_wait_for_a_quiet_machine_and_are_marked_otherwise() {
    assert!(in_ten_seconds(0.2, 0.0).is_quiet());
    assert!(
        !in_ten_seconds(10.0, 0.0).is_quiet(),
        "one processor is taken"
    );
    // The benchmark itself may use all processors. Only the load of other processes counts.
    assert!(!in_ten_seconds(20.0, 19.8).is_disturbed());
    assert!(in_ten_seconds(20.0, 12.0).is_disturbed());
    assert!(in_ten_seconds(4.0, 2.0).is_disturbed());
}
