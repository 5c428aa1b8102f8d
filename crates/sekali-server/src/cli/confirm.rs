//! Asks the user of a command before it does something that cannot be undone.

use std::io::{IsTerminal as _, stdin};

use anyhow::{bail, ensure};
use sekali_access::actor::Actor;
use sekali_status::reports::ReplayPreview;
use sekali_terminal::output;

/// Prints a question, and returns the line that the user types. It is empty at the end of input.
async fn ask(question: &str) -> anyhow::Result<String> {
    output::note(question);
    let answer = tokio::task::spawn_blocking(|| stdin().lines().next().transpose()).await??;
    Ok(answer.unwrap_or_default().trim().to_owned())
}

/// Asks a question, and returns whether the answer is yes.
pub(super) async fn is_agreed(question: &str) -> anyhow::Result<bool> {
    let answer = ask(&format!("{question} [y/N]")).await?;
    Ok(matches!(&*answer.to_ascii_lowercase(), "y" | "yes"))
}

/// What the command line says about repeating effects.
#[derive(Clone, Copy)]
pub(super) struct RepeatOptions {
    /// Whether it has `--yes`.
    pub(super) is_confirmed: bool,
    /// Whether it names the effects to run.
    pub(super) names_effects: bool,
}

/// Prints the effects that would add, send or call a handler a second time.
pub(super) fn print_repeats(preview: &ReplayPreview) {
    for repeat in preview.repeats() {
        output::note(&format!("repeats {repeat}"));
    }
}

/// Names the effects that would be repeated, and fails unless the user wants that.
/// At a terminal, it also asks for the actor's reason if that is missing.
pub(super) async fn confirm_repeats(
    preview: &ReplayPreview,
    options: RepeatOptions,
    actor: &mut Actor,
) -> anyhow::Result<()> {
    print_repeats(preview);
    if !preview.has_repeats() || options.is_confirmed {
        return Ok(());
    }

    if !stdin().is_terminal() {
        if options.names_effects {
            return Ok(());
        }
        bail!(
            "nothing was done, because these effects would add, send or call a handler a second \
             time; add --yes to repeat them, or run only some with --effect NAME"
        );
    }

    let question = "This adds, sends or calls a handler a second time. Go on?";
    ensure!(is_agreed(question).await?, "nothing was done");
    if actor.why.is_none() {
        let why = ask("Reason, for the audit log:").await?;
        ensure!(
            !why.is_empty(),
            "nothing was done, because a reason is needed"
        );
        actor.why = Some(why);
    }
    Ok(())
}
