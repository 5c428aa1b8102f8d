//! The case `rollback`: an application runs its handlers for an event and rolls back, and its data
//! must be unchanged.
//!
//! A write beside the transaction shows in no other case, because it is only repeated after a
//! crash, an error or a `Wait`. The storm signs this request itself, and sends it as it sends all
//! others, through an [`Endpoint`]. Each event is then delivered for real, since the next one needs
//! what it leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use sekali_model::clock::Clock;
use sekali_model::event::{CUSTOMER_STATE, NewEvent, StoredAnswer};
use sekali_model::headers;
use sekali_model::order::Position;
use sekali_model::reason::Reason;
use sekali_order::{SortKey, TiePlace};
use sekali_sources::Source;
use sekali_sources::app::{AppEvent, AppReply, LibraryAction, TooOld};
use sekali_sources::forward::{Call, Calling, Forwarder};
use sekali_sources::outbox::{Edit, Handlers, Message};
use sekali_verify::Outgoing;

use super::endpoint::{Answer, Endpoint, SendMode};
use super::round::{Baseline, MIN_QUIET, Player, Round};
use super::state::{State, Varying};
use super::store::App;
use super::verdict::{self, Verdict};

/// A sort key above those of all real events.
const HIGHEST_KEY: &str = "z";

/// An application's handlers, as the storm reaches them.
struct Target {
    handlers: Handlers,
    /// Removes private values from a body, as the destination does.
    edit: Option<Edit>,
}

/// Sends requests only to loopback addresses.
struct Loopback {
    ca_file: Option<PathBuf>,
}

/// Plays the case. `ca_file` is for an application that has none in the configuration.
pub(super) async fn play(
    player: &mut Player<'_>,
    baseline: &Baseline,
    ca_file: Option<&PathBuf>,
) -> anyhow::Result<Verdict> {
    let targets = match targets(player, baseline, ca_file) {
        Ok(targets) => targets,
        Err(reason) => return Ok(Verdict::Skipped(format!("{reason:#}"))),
    };

    // Within one round, a generated value that changes is a change too.
    let mut round = player.begin(&Varying::new()).await?;
    let verdict = try_each(&mut round, baseline, &targets).await?;
    round.await_retries().await?;
    Ok(verdict)
}

/// Rolls back each event and then delivers it, until the case is decided.
async fn try_each(
    round: &mut Round<'_, '_>,
    baseline: &Baseline,
    targets: &BTreeMap<App, Target>,
) -> anyhow::Result<Verdict> {
    let source = round.player.renewer.source();
    let names = round.player.names.clone();
    let mut notes = Vec::new();
    let mut has_run = false;
    let mut problem = None;

    for (request, sample) in round.with_other_ids().iter().enumerate() {
        // The customers' states come first, while all of their purchases are still to be booked.
        let mut trials = Vec::new();
        if request == 0 {
            trials = state_trials(baseline, source);
        }
        let events = sample.events(source)?;
        let routes = baseline
            .routes
            .iter()
            .filter(|route| route.request == request);
        trials.extend(routes.filter_map(|route| {
            let event = events.get(route.part)?;
            Some(Trial::of_event(event, &route.app, &names[request], source))
        }));

        for trial in trials {
            // Ask the application to run the handlers and roll back.
            let pending = round.work().await?.pending();
            let before = round.check().await?;
            let reply = match targets[trial.app].roll_back(&trial, source).await {
                Ok(reply) => reply,
                Err(too_old) => return Ok(Verdict::Skipped(too_old.to_string())),
            };

            // A change that stays is a fault, unless a handler has declared it with `outside`.
            let found = change(round, &before, pending.len()).await?;
            let name = trial.name;
            let report = &reply.report;
            let has_undeclared_change = found.is_some() && report.outside.is_empty();
            if !report.beside.is_empty() || has_undeclared_change {
                let found = found.unwrap_or_else(|| before.clone());
                return Ok(verdict::not_rolled_back(
                    name,
                    &reply,
                    round.end(before, found),
                ));
            }
            if found.is_some() {
                notes.push(verdict::changed_outside(name, &report.outside));
            }

            match reply.failure() {
                Some(failure) if failure.reason == Reason::DestinationUnavailable => {
                    return Ok(Verdict::Skipped(failure.message.clone()));
                }
                Some(failure) => problem = Some(failure.message.clone()),
                None => has_run |= !report.duplicate && !report.ran.is_empty(),
            }
        }

        // Deliver the event for real, because the next one may need its rows.
        round.send_all([request]).await?;
        round.retry().await?;
        round.await_handled(None).await?;
        round.await_states().await?;
        if round.has_given_up {
            let name = &names[request];
            return Ok(Verdict::Skipped(format!(
                "the handlers of {name} did not finish in time; raise --within"
            )));
        }
        // The application may hand work to a queue of its own.
        round.settle(|_| true, MIN_QUIET + baseline.lag).await?;
    }

    if !has_run {
        let problem = problem.map(|problem| format!("; {problem}"));
        return Ok(Verdict::Skipped(format!(
            "no `each` or `latest` handler ran to its end{}",
            problem.unwrap_or_default()
        )));
    }
    Ok(Verdict::Right(notes))
}

/// Builds the applications that got events in the calm round.
/// Fails with the reason for skipping the case.
fn targets(
    player: &Player<'_>,
    baseline: &Baseline,
    ca_file: Option<&PathBuf>,
) -> anyhow::Result<BTreeMap<App, Target>> {
    let sekali = player
        .sekali
        .as_ref()
        .filter(|sekali| sekali.has_handlers)
        .context("it needs a config file whose source has handlers")?;
    sekali.database().context("could not read Sekali's store")?;
    let mut apps = BTreeSet::from_iter(baseline.routes.iter().map(|route| &route.app));
    apps.extend(baseline.states.iter().flat_map(|state| &state.apps));
    ensure!(
        !apps.is_empty(),
        "Sekali's store shows no event of the calm round that reached a handler"
    );

    let loopback = |own: Option<PathBuf>| -> Arc<dyn Forwarder> {
        let ca_file = own.or_else(|| ca_file.cloned());
        Arc::new(Loopback { ca_file })
    };
    let target = |app: &App| {
        let (handlers, edit) = match app {
            App::Forward => {
                let source = sekali.config.with_forward(&player.renewer.source().id)?;
                (Handlers::of_forward(&source, loopback(None)), None)
            }
            App::Destination(id) => {
                let to = sekali.config.destination_through(id, loopback)?;
                let handlers = to.outlet.and_then(|outlet| outlet.as_handlers().cloned());
                (handlers, to.edit)
            }
        };
        let handlers = handlers.context("the destination is not an application with handlers")?;
        anyhow::Ok((app.clone(), Target { handlers, edit }))
    };

    apps.into_iter()
        .map(target)
        .collect::<anyhow::Result<_>>()
        .context("could not sign its request")
}

/// Returns the result of the check if it differs from `before`, unless the retry of one of the
/// `pending` events explains that.
async fn change(
    round: &mut Round<'_, '_>,
    before: &State,
    pending: usize,
) -> anyhow::Result<Option<State>> {
    // A write that the handler did not await comes after the answer.
    let found = round.await_change(before, MIN_QUIET).await?;
    if found == *before {
        return Ok(None);
    }

    round.await_handled(None).await?;
    let has_retry_ended = round.work().await?.pending().len() < pending;
    if has_retry_ended {
        return Ok(None);
    }
    Ok(Some(found))
}

/// An event for the handlers of one application to roll back.
struct Trial<'b> {
    app: &'b App,
    name: &'b str,
    message: Message,
    position: Position,
}

impl<'b> Trial<'b> {
    fn of_event(event: &NewEvent, app: &'b App, name: &'b str, source: &Source) -> Self {
        let message = Message {
            scope: event.scope.clone(),
            event_id: event.event_id.clone(),
            event_type: event.event_type.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
            headers: headers::read(&event.headers),
            body: event.body.clone(),
            ..empty_message(source)
        };
        Self {
            app,
            name,
            message,
            position: event.position.clone(),
        }
    }
}

/// Returns the states of the calm round, under ids that the application has no receipt for.
fn state_trials<'b>(baseline: &'b Baseline, source: &Source) -> Vec<Trial<'b>> {
    let now_ns = Clock::System.now_ms() * 1_000_000;
    let mut trials = Vec::new();
    for state in &baseline.states {
        let event = &state.event;
        trials.extend(state.apps.iter().map(|app| Trial {
            app,
            name: CUSTOMER_STATE,
            message: Message {
                scope: event.scope.clone(),
                event_id: format!("{}-rollback", event.event_id),
                event_type: event.event_type.clone(),
                entity_type: event.entity_type.clone(),
                entity_id: event.entity_id.clone(),
                body: state.body.clone().unwrap_or_default().into(),
                ..empty_message(source)
            },
            position: Position {
                occurred_at: Some(now_ns),
                ..Position::default()
            },
        }));
    }
    trials
}

/// Returns a message that has only what no event decides.
fn empty_message(source: &Source) -> Message {
    Message {
        id: String::new(),
        source: source.id.to_string(),
        scope: String::new(),
        event_id: String::new(),
        event_type: String::new(),
        entity_type: String::new(),
        entity_id: String::new(),
        topic: None,
        headers: http::HeaderMap::new(),
        body: bytes::Bytes::new(),
        is_stale: false,
        attempt: 1,
        received_at: Clock::System.now_ms(),
        traceparent: None,
    }
}

impl Target {
    async fn roll_back(&self, of: &Trial<'_>, source: &Source) -> Result<AppReply, TooOld> {
        let mut message = of.message.clone();
        if let Some(edit) = &self.edit {
            message.body = edit(message.body);
        }

        let key = sort_key(&of.position, message.received_at);
        let mut trial = AppEvent {
            version: of.position.version,
            occurred_at: of.position.occurred_at,
            ..AppEvent::new(message, Some(source))
        };
        trial.placed.sort_key = key;

        let reply = self.handlers.ask(&trial, &LibraryAction::Rollback).await?;
        let report = &reply.report;
        let has_escaped_transaction = !report.beside.is_empty() || !report.outside.is_empty();
        if report.late.is_empty() || has_escaped_transaction {
            return Ok(reply);
        }

        // Only Sekali knows the key that follows a tie or an entity's reset. The highest one comes
        // second, because a handler that commits would store it, and make all later events late.
        trial.placed.sort_key = HIGHEST_KEY.to_owned();
        self.handlers.ask(&trial, &LibraryAction::Rollback).await
    }
}

/// Returns the key that Sekali gives an event without a history.
fn sort_key(position: &Position, received_at: i64) -> String {
    let rank = if position.is_placed() {
        position.rank
    } else {
        0
    };
    let key = SortKey {
        after: None,
        epoch_ms: None,
        outranks_versions: false,
        position: Position {
            rank,
            ..position.clone()
        },
        sequence: None,
        tie: TiePlace::Arrival {
            received_at_ms: received_at,
            seq: 0,
        },
    };
    key.to_string()
}

impl Loopback {
    async fn send(&self, call: Call) -> anyhow::Result<StoredAnswer> {
        let endpoint = Endpoint::new(&call.url, self.ca_file.as_deref()).await?;
        let request = Outgoing {
            method: http::Method::POST,
            url: call.url,
            tail: String::new(),
            headers: call.headers,
            body: call.body,
        };
        let exchange = endpoint
            .send(&request, &endpoint.path, SendMode::Plain)
            .await?;

        match exchange.answer {
            Answer::Status(status, body) => Ok(StoredAnswer {
                status,
                headers: Vec::new(),
                body: body.into(),
            }),
            Answer::Broken(cause) | Answer::Unreachable(cause) => bail!(cause),
            Answer::Cut | Answer::TimedOut(_) => bail!("the connection was cut"),
        }
    }
}

impl Forwarder for Loopback {
    fn call(&self, call: Call) -> Calling<'_> {
        Box::pin(async move {
            let answer = self.send(call).await;
            answer.map_err(|error| format!("could not call the application: {error:#}"))
        })
    }
}
