//! Background tasks recover from panics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sekali_engine::engine::{Engine, EngineOptions};
use sekali_model::observer::Observer;
use sekali_sources::Sources;

use crate::support::{Options, Rig, docs, limits, sources, update};

/// Panics once in admission, and once in a worker.
#[derive(Default)]
struct Faulty([AtomicBool; 2]);

impl Observer for Faulty {
    fn admitted_batch(&self, _: usize) {
        panic_once(&self.0[0]);
    }

    fn applied_batch(&self, _: usize) {
        panic_once(&self.0[1]);
    }
}

fn panic_once(has_panicked: &AtomicBool) {
    if !has_panicked.swap(true, Ordering::Relaxed) {
        // `panic!` would print a backtrace, which takes seconds.
        std::panic::resume_unwind(Box::new("a faulty observer"));
    }
}

#[tokio::test]
async fn admission_and_workers_recover_from_a_panic() {
    let mut rig = Rig::with(
        sources(&docs("")),
        Options {
            workers: 0,
            ..Options::default()
        },
    )
    .await;
    let options = EngineOptions {
        observer: Arc::new(Faulty::default()),
        workers: 1,
        clock: rig.clock.clone(),
        limits: limits(),
        ..EngineOptions::new(Sources::new(sources(&docs(""))).unwrap())
    };
    rig.engine = Engine::start(rig.engine.store().clone(), options)
        .await
        .unwrap();
    let first = rig
        .delivery("docs", rig.sign("docs", update("a", "d", 1)))
        .unwrap();
    assert!(rig.engine.admission().submit(first).await.is_err());
    rig.settled("a", "processed").await;
    rig.accept("docs", update("b", "d", 2)).await;
    rig.settled("b", "processed").await;
}
