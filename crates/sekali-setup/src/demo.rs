//! `sekali demo`: runs the real server against simulated senders, and checks what it made of them.
//!
//! The demo has three parts, which share one server on loopback:
//!
//! 1. A subscription [`business`] gets Stripe's webhooks, of which one never arrives.
//! 2. Real events about [`research`] documents keep a table current.
//! 3. One request is sent several times, and always gets the application's first answer.
//!
//! [`requests`] plans the duplicates, delays and forgeries, and a [`plain_handler`] gets the same
//! requests for comparison. [`stand_in`] plays every system that Sekali calls. With `--keep`, the
//! [`playground`] takes over afterwards.
//!
//! The demo only reads the store. Every event in it has come through a request or through Sekali's
//! own schedule, at the time that the store shows.

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the overview is for those who work on this crate"
)]

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use sekali_model::clock::Clock;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;

mod business;
mod check;
mod patience;
mod plain_handler;
mod playground;
mod report;
mod requests;
mod research;
mod sender;
mod server;
mod stand_in;

use business::Business;
use check::DemoOutcome;
use requests::DemoTraffic;
use sender::{DemoAnswer, DemoSender};
use server::DemoServer;
use stand_in::StandIn;

/// The arguments of `sekali demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Keep running afterwards, with a console, new events, and a failed event to retry
    #[arg(long)]
    keep: bool,
    /// Seed for the order of requests, and for which of them are repeated or late
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Folder for the demo's files [default: a new temporary folder]
    #[arg(long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

/// The running server, and the simulated world around it.
struct DemoWorld {
    server: DemoServer,
    stand_in: StandIn,
    sender: DemoSender,
    business: Business,
    rng: fastrand::Rng,
}

impl DemoArgs {
    /// Runs the command, and returns its exit code.
    pub async fn run(self) -> anyhow::Result<u8> {
        let folder = self.folder()?;
        let stand_in = StandIn::start().await?;
        let server = DemoServer::start(&folder, &stand_in.url).await?;
        output::line(&format!(
            "Sekali is running, with its data in {}.",
            folder.display()
        ));

        let mut world = DemoWorld {
            sender: DemoSender::new(&server.url)?,
            server,
            stand_in,
            business: Business::default(),
            rng: fastrand::Rng::with_seed(self.seed),
        };

        let passed = report::print(&world.play().await?);
        if self.keep {
            playground::run(&mut world).await?;
        }
        world.server.stop().await?;

        // Remove only a temporary folder, and only after a success.
        let is_temporary = !self.keep && self.folder.is_none();
        if is_temporary && passed {
            let _ = std::fs::remove_dir_all(&folder);
        }
        Ok(if passed { DONE } else { FAILED })
    }

    fn folder(&self) -> anyhow::Result<PathBuf> {
        let Some(folder) = &self.folder else {
            let folder = tempfile::Builder::new()
                .prefix("sekali-demo-")
                .tempdir()
                .context("could not create a folder")?;
            return Ok(folder.keep());
        };
        std::fs::create_dir_all(folder)
            .with_context(|| format!("could not create {}", folder.display()))?;
        Ok(folder.clone())
    }
}

impl DemoWorld {
    /// Sends the requests of all three parts, and reads what became of them.
    ///
    /// The business goes last, so that the console's lists begin with its events.
    async fn play(&mut self) -> anyhow::Result<DemoOutcome> {
        let research = DemoTraffic::of_research(research::events()?, &mut self.rng);
        let mut answers = self.send(&research).await?;

        let ticket = DemoTraffic::of_ticket();
        let ticket_answers = self.send(&ticket).await?;

        let mut log = self.stand_in.lock_log().await;
        let sign_ups = self.business.begin_story(&mut self.rng);
        next_second().await;
        let story = self.business.end_story(sign_ups);
        let stripe = DemoTraffic::of_story(&story, &mut self.rng);
        answers.extend(self.send(&stripe).await?);
        log.append(story.all_events());
        drop(log);

        let store = &self.server.store;
        let lost = check::wait_for_event(store, &story.lost.id, |_| true).await?;
        check::wait_until_idle(store).await?;

        Ok(DemoOutcome {
            expected: check::DemoData {
                customers: self.business.rows(),
                documents: research::final_documents()?,
            },
            found: store.read(check::ReadDemoData).await?,
            plain: plain_handler::run(research.requests().chain(stripe.requests())),
            results: check::read_results(store).await?,
            lost_event_origin: lost.origin,
            stripe,
            research,
            answers,
            ticket_answers,
            tickets_opened: self.stand_in.tickets_opened(),
        })
    }

    async fn send(&self, traffic: &DemoTraffic) -> anyhow::Result<Vec<DemoAnswer>> {
        let mut answers = self.sender.send(&traffic.first).await?;
        // If a worker were behind, it could still put a late event back into its place.
        check::wait_until_idle(&self.server.store).await?;
        answers.extend(self.sender.send(&traffic.later).await?);
        Ok(answers)
    }
}

/// Waits until the next second begins. Stripe's times have whole seconds, and "an older event" is
/// easier to understand in the console than Sekali's rules for events with the same time.
async fn next_second() {
    let elapsed_ms = Clock::System.now_ms().unsigned_abs() % 1000;
    tokio::time::sleep(Duration::from_millis(1000 - elapsed_ms)).await;
}
