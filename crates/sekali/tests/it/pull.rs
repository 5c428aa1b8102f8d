//! Pull destinations. A message is leased to one worker at a time, in order if configured.
//! It is delivered again if the worker never answers.

use std::collections::{BTreeMap, HashSet};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::Poll;
use std::time::{Duration, Instant};

use sekali_db::error::Error;
use sekali_engine::deliver::{Pull, PullOptions, PulledMessage};
use sekali_model::retry::Retry;
use sekali_repair::pauses::{PauseDestination, ResumeDestination};
use sekali_sources::outbox::{Answer, Destination};
use sekali_testkit::PATIENCE;
use tokio::time::timeout;

use super::support::{Options, Rig, docs, sources, update};

const LEASE: Duration = Duration::from_secs(10);

fn ask(most: usize) -> PullOptions {
    PullOptions {
        most,
        lease: LEASE,
        wait: Duration::ZERO,
    }
}

/// Starts a rig with the pull destination `workers`.
async fn rig(in_order: bool, max_attempts: u32) -> Rig {
    let ms = Duration::from_millis;
    let destination = Destination {
        in_order,
        retry: Retry {
            base: ms(100),
            cap: ms(100),
            max_attempts,
        },
        ..Destination::fetched("workers")
    };
    let text = format!(
        "{}[[source.effect]]\nkind = \"message\"\nto = \"workers\"\n",
        docs("")
    );
    let options = Options {
        destinations: vec![destination],
        ..Options::default()
    };
    Rig::with(sources(&text), options).await
}

fn pull(rig: &Rig) -> &Pull {
    rig.engine.pull().unwrap()
}

/// Fetches messages, and waits for the first.
async fn fetch(rig: &Rig, most: usize) -> Vec<PulledMessage> {
    let ask = PullOptions {
        wait: PATIENCE,
        ..ask(most)
    };
    pull(rig).fetch("workers", ask).await.unwrap()
}

async fn done(rig: &Rig, lent: &PulledMessage) -> sekali_db::error::Result<()> {
    let taken = Answer::taken(None);
    pull(rig).answer("workers", &lent.lease, taken).await
}

async fn status_and_attempts(rig: &Rig, id: &str) -> (String, i64) {
    let message = rig.story(id).await.messages.remove(0);
    (message.status, message.attempts)
}

#[tokio::test]
async fn a_message_is_leased_to_one_worker_until_it_is_done() {
    let rig = rig(false, 5).await;
    let body = update("e", "d", 1);
    rig.accept("docs", body.clone()).await;
    let lent = fetch(&rig, 10).await;
    let [message] = &lent[..] else {
        panic!("{lent:?}")
    };
    assert_eq!(message.message.body, body);
    assert_eq!(message.message.attempt, 1);
    assert!(
        pull(&rig)
            .fetch("workers", ask(10))
            .await
            .unwrap()
            .is_empty()
    );
    assert_eq!(
        status_and_attempts(&rig, "e").await,
        ("processing".into(), 1)
    );
    done(&rig, message).await.unwrap();
    assert_eq!(
        status_and_attempts(&rig, "e").await,
        ("processed".into(), 1)
    );
    // The worker repeats its acknowledgement, as if the response had been lost.
    done(&rig, message).await.unwrap();
    let other = Answer::not_now("no");
    let other = pull(&rig).answer("workers", &message.lease, other).await;
    assert!(matches!(other, Err(Error::Conflict { .. })), "{other:?}");
    let attempts = "select count(*) from webhook_outbox_attempts where status = 'processed'";
    assert_eq!(rig.column(attempts).await, "1");
    assert!(
        pull(&rig)
            .fetch("workers", ask(10))
            .await
            .unwrap()
            .is_empty()
    );
}

#[tokio::test]
async fn a_fetch_returns_no_more_than_requested() {
    let rig = rig(false, 5).await;
    let held = rig.hold_writer().await;
    let accepting: Vec<_> = (0..30)
        .map(|number| update(&format!("e{number}"), &format!("d{number}"), 1))
        .collect();
    let accepting = accepting.into_iter().map(|body| rig.accept("docs", body));
    let (_, ()) = tokio::join!(futures_util::future::join_all(accepting), held.release());
    rig.drain().await;
    let mut seen = HashSet::new();
    for most in [1, 7, 30] {
        let lent = pull(&rig).fetch("workers", ask(most)).await.unwrap();
        assert!(lent.len() <= most, "{} instead of {most}", lent.len());
        seen.extend(lent.into_iter().map(|one| one.message.event_id));
    }
    assert_eq!(seen.len(), 30, "the others were still there");
}

#[tokio::test]
async fn an_unanswered_lease_expires_and_late_answers_are_refused() {
    let rig = rig(false, 5).await;
    rig.accept("docs", update("e", "d", 1)).await;
    let first = fetch(&rig, 1).await.remove(0);
    rig.advance(9000);
    let until = pull(&rig).extend("workers", &first.lease, LEASE).await;
    assert!(until.unwrap() > first.until);
    rig.advance(9000);
    assert!(
        pull(&rig)
            .fetch("workers", ask(1))
            .await
            .unwrap()
            .is_empty()
    );
    rig.advance(2000);
    let second = fetch(&rig, 1).await.remove(0);
    assert_eq!(second.message.id, first.message.id);
    assert_eq!(second.message.attempt, 2);
    assert!(second.fence > first.fence);
    let late = done(&rig, &first).await;
    assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
    let late = pull(&rig).extend("workers", &first.lease, LEASE).await;
    assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
    done(&rig, &second).await.unwrap();
    let sends = rig.story("e").await.sends;
    let outcomes: Vec<_> = sends
        .iter()
        .map(|one| (&*one.status, one.reason.as_deref()))
        .collect();
    assert_eq!(
        outcomes,
        [("failed", Some("lease_expired")), ("processed", None)]
    );
}

#[tokio::test]
async fn a_failed_message_is_retried_until_it_is_a_dead_letter() {
    let rig = rig(false, 2).await;
    rig.accept("docs", update("e", "d", 1)).await;
    for expected in ["failed", "dead_letter"] {
        let lent = fetch(&rig, 1).await.remove(0);
        let failed = Answer::not_now("the disk is full");
        let failed = failed.again_after(Some(Duration::from_secs(5)));
        pull(&rig)
            .answer("workers", &lent.lease, failed)
            .await
            .unwrap();
        assert_eq!(status_and_attempts(&rig, "e").await.0, expected);
        assert!(
            pull(&rig)
                .fetch("workers", ask(1))
                .await
                .unwrap()
                .is_empty()
        );
        rig.advance(5001);
    }
    // A message that is never answered also becomes a dead letter.
    rig.accept("docs", update("silent", "d", 2)).await;
    for _ in 0..2 {
        assert_eq!(fetch(&rig, 1).await.len(), 1);
        rig.advance(10_001);
    }
    assert!(
        pull(&rig)
            .fetch("workers", ask(1))
            .await
            .unwrap()
            .is_empty()
    );
    assert_eq!(status_and_attempts(&rig, "silent").await.0, "dead_letter");
    rig.accept("docs", update("never", "d", 3)).await;
    let lent = fetch(&rig, 1).await.remove(0);
    let refused = Answer::refused("no such customer");
    pull(&rig)
        .answer("workers", &lent.lease, refused)
        .await
        .unwrap();
    assert_eq!(
        status_and_attempts(&rig, "never").await,
        ("dead_letter".into(), 1)
    );
}

#[tokio::test]
async fn a_long_poll_gets_new_messages_and_a_paused_destination_has_none() {
    let rig = rig(false, 5).await;
    let sending = async {
        // By then the fetch has found nothing.
        rig.steps.idle().await;
        rig.accept("docs", update("e", "d", 1)).await;
    };
    let (lent, ()) = tokio::join!(biased; fetch(&rig, 1), sending);
    assert_eq!(lent.len(), 1);
    let id = || "workers".to_owned();
    let pause = PauseDestination {
        id: id(),
        reason: None,
    };
    rig.engine.store().write(pause).await.unwrap();
    rig.accept("docs", update("later", "d", 2)).await;
    rig.drain().await;
    assert!(
        pull(&rig)
            .fetch("workers", ask(1))
            .await
            .unwrap()
            .is_empty()
    );
    let resume = ResumeDestination { id: id() };
    rig.engine.store().write(resume).await.unwrap();
    assert_eq!(fetch(&rig, 1).await.len(), 1);
    let unknown = pull(&rig).fetch("nobody", ask(1)).await;
    assert!(
        matches!(unknown, Err(Error::NotFound { .. })),
        "{unknown:?}"
    );
}

/// Polls a future up to `times` times, and returns its output if it finishes.
///
/// Otherwise returns `None` when the future is next woken.
/// Its last step has then ended, but it has not seen the result.
async fn poll_at_most<F: Future>(mut future: Pin<&mut F>, mut times: usize) -> Option<F::Output> {
    poll_fn(|cx| {
        let Some(left) = times.checked_sub(1) else {
            return Poll::Ready(None);
        };
        times = left;
        future.as_mut().poll(cx).map(Some)
    })
    .await
}

#[tokio::test]
async fn a_fetch_that_stalls_until_another_takes_over_is_no_error() {
    let rig = rig(true, 100).await;
    // Each round stalls the fetch one step later, until it has no step left.
    for steps in 1.. {
        let ids = [1, 2].map(|version| format!("e-{steps}-{version}"));
        for (id, version) in ids.iter().zip(1..) {
            let body = update(id, &format!("d{steps}"), version);
            rig.accept("docs", body).await;
            rig.drain().await;
        }
        let mut stalling = pin!(pull(&rig).fetch("workers", ask(2)));
        if let Some(lent) = poll_at_most(stalling.as_mut(), steps).await {
            assert_eq!(lent.unwrap().len(), 1);
            break;
        }
        rig.advance(3_600_000);
        let mut overtaking = pin!(pull(&rig).fetch("workers", ask(2)));
        // A fetch that stalls inside a transaction may block the other one.
        let (late, early) = match timeout(Duration::from_millis(500), &mut overtaking).await {
            Ok(early) => (stalling.await, early),
            Err(_) => tokio::join!(stalling, overtaking),
        };
        let mut lent: Vec<_> = [late, early].into_iter().flat_map(Result::unwrap).collect();
        let mut finished = Vec::new();
        rig.until("both messages are done", async || {
            for lent in lent.drain(..) {
                if done(&rig, &lent).await.is_ok() {
                    finished.push(lent.message.event_id);
                }
            }
            rig.advance(1000);
            lent = pull(&rig).fetch("workers", ask(2)).await.unwrap();
            lent.is_empty() && finished.len() >= ids.len()
        })
        .await;
        assert_eq!(finished, ids);
    }
}

#[tokio::test]
async fn entity_order_survives_crashing_and_failing_workers() {
    const ENTITIES: usize = 6;
    const EACH: i64 = 12;
    let rig = rig(true, 100).await;
    for version in 1..=EACH {
        for entity in 0..ENTITIES {
            let id = format!("e-{entity}-{version}");
            let body = update(&id, &format!("d{entity}"), version);
            rig.accept("docs", body).await;
        }
    }
    rig.drain().await;
    let (finished, highest) = (Mutex::new(Vec::new()), Mutex::new(BTreeMap::new()));
    let began = Instant::now();
    let work = async |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        while finished.lock().unwrap().len() < ENTITIES * EACH as usize {
            assert!(began.elapsed() < PATIENCE, "{finished:?}");
            let most = rng.usize(1..8);
            let lent = pull(&rig).fetch("workers", ask(most)).await.unwrap();
            assert!(lent.len() <= most, "{} instead of {most}", lent.len());
            for lent in lent {
                let entity = lent.message.entity_id.clone();
                let before = highest.lock().unwrap().get(&entity).copied();
                if before >= Some(lent.fence) {
                    // The lease expired in transit, and a later holder already has a higher fencing
                    // token.
                    assert!(done(&rig, &lent).await.is_err(), "its lease was lost");
                    continue;
                }
                highest.lock().unwrap().insert(entity, lent.fence);
                match rng.u8(0..8) {
                    // The worker crashes.
                    0 => continue,
                    1 => {
                        let failed = Answer::not_now("once more");
                        // If the lease has expired, the attempt has failed anyway.
                        let _ = pull(&rig).answer("workers", &lent.lease, failed).await;
                    }
                    _ => {
                        // Record it first. After the acknowledgement, another worker may fetch the
                        // next message.
                        let event_id = &lent.message.event_id;
                        finished.lock().unwrap().push(event_id.clone());
                        if done(&rig, &lent).await.is_err() {
                            // The lease expired, and another worker has the message now.
                            let mut finished = finished.lock().unwrap();
                            let index = finished.iter().position(|id| id == event_id).unwrap();
                            finished.remove(index);
                        }
                    }
                }
            }
            rig.advance(2000);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::join!(work(1), work(2), work(3));
    let mut by_entity: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for id in finished.into_inner().unwrap() {
        let entity = id.rsplit_once('-').unwrap().0.to_owned();
        by_entity.entry(entity).or_default().push(id);
    }
    for (entity, ids) in by_entity {
        let expected = (1..=EACH).map(|version| format!("{entity}-{version}"));
        assert_eq!(ids, expected.collect::<Vec<_>>());
    }
}
