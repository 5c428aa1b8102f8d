//! `sekali demo --keep`: a place to try the console. One event has failed, and more keep arriving.

use std::convert::Infallible;
use std::time::Duration;

use indicatif::ProgressBar;
use sekali_access::tokens::new_token;
use sekali_model::reason::Role;
use sekali_model::text::shell_word;
use sekali_node::run;
use sekali_status::reports::{EventRow, ResultKind};
use sekali_terminal::output;

use super::business::{Business, SHOPS, email};
use super::requests::{DemoEvent, DemoRequest, RequestKind};
use super::{DemoWorld, check};

/// The time between two things that customers do.
const PAUSE: Duration = Duration::from_secs(3);
/// One in this many webhooks is sent twice.
const DUPLICATE_ODDS: u8 = 5;
/// The index of the customer whose receipt fails.
const UNLUCKY_CUSTOMER: usize = 1;

/// Lets one event fail, says what there is to try, and sends events until the user stops the demo.
pub(super) async fn run(world: &mut DemoWorld) -> anyhow::Result<()> {
    let stopped = run::shutdown_signal()?;
    let playing = async {
        fail_a_receipt(world).await?;
        print_invitation(world).await?;
        keep_sending(world).await
    };
    tokio::select! {
        () = stopped => Ok(()),
        Err(error) = playing => Err(error),
    }
}

/// Breaks the mailer until Sekali has given up on one receipt.
async fn fail_a_receipt(world: &mut DemoWorld) -> anyhow::Result<()> {
    world.stand_in.set_mailer_broken(true);
    let pay = |business: &mut Business, _: &mut _| vec![business.pay(UNLUCKY_CUSTOMER)];
    for event in send(world, pay).await? {
        let has_failed = |stored: &EventRow| stored.result.kind == ResultKind::Failed;
        check::wait_for_event(&world.server.store, &event.id, has_failed).await?;
    }
    world.stand_in.set_mailer_broken(false);
    Ok(())
}

async fn keep_sending(world: &mut DemoWorld) -> anyhow::Result<Infallible> {
    loop {
        tokio::time::sleep(PAUSE).await;
        send(world, Business::carry_on).await?;
    }
}

/// Lets something happen in the business, sends its webhooks, and returns its events.
async fn send(
    world: &mut DemoWorld,
    happen: impl FnOnce(&mut Business, &mut fastrand::Rng) -> Vec<DemoEvent>,
) -> anyhow::Result<Vec<DemoEvent>> {
    let mut log = world.stand_in.lock_log().await;
    let events = happen(&mut world.business, &mut world.rng);

    for event in &events {
        let mut kinds = vec![RequestKind::New];
        if world.rng.u8(..DUPLICATE_ODDS) == 0 {
            kinds.push(RequestKind::Duplicate);
        }
        for kind in kinds {
            let request = DemoRequest::new(kind, event);
            world
                .sender
                .deliver(&request, &ProgressBar::hidden())
                .await?;
        }
    }
    log.append(&events);
    Ok(events)
}

async fn print_invitation(world: &DemoWorld) -> anyhow::Result<()> {
    let server = &world.server;
    let (add, token) = new_token("demo", Role::Operator, None)?;
    server.store.write(add).await?;

    // After `cargo run`, no `sekali` is on the path. So name the program as it was started.
    let program = std::env::args_os().next().unwrap_or("sekali".into());
    output::lines(&format!(
        "\nThe demo keeps running until you press Ctrl-C. New events arrive now and then.\n\
         \n\
         One event has failed on purpose, so the console reports 1 problem. The mailer\n\
         was broken when {unlucky} paid. The credits were added, but the\n\
         receipt was not sent. The mailer works again, so open Failures and press\n\
         \"Retry 1\". That sends only the receipt, and the console then says \"All is well\".\n\
         \n\
         To explore the result in the console, open {console} and log in with\n  \
         {token}\n\
         Search for {first} to see a late webhook, and the lost one.\n\
         \n\
         Or, in another terminal:\n  \
         {program} events list --config {config}\n  \
         sqlite3 -header {database} 'select * from accounts'",
        unlucky = email(SHOPS[UNLUCKY_CUSTOMER]),
        first = email(SHOPS[0]),
        console = server.console_url,
        program = shell_word(&program.to_string_lossy()),
        config = shell_word(&server.config_path.to_string_lossy()),
        database = shell_word(&server.database_path.to_string_lossy()),
    ));
    output::check()
}
