//! Events: lists, stories, another try, and other content under their ids.

use schemars::JsonSchema;
use sekali::store::{EventRow, Story};
use serde::{Deserialize, Serialize};

use super::endpoint::{Asked, Endpoints};
use super::{ApiResult, Changed};
use crate::admin::Admin;
use crate::admin::input::Which;
use crate::admin::problem::Problem;
use crate::body;

/// Adds the endpoints about events.
pub(super) fn add(api: Endpoints) -> Endpoints {
    const ACCEPT: &str = "/events/{id}/variants/{variant}/accept";
    const DISMISS: &str = "/events/{id}/variants/{variant}/dismiss";
    api.get("/events", "List events, newest first", events)
        .get("/events/{id}", "Tell the whole story of an event", event)
        .post(
            "/events/redrive",
            "Give events in the dead letter another try",
            redrive,
        )
        .post(
            "/events/{id}/redrive",
            "Give one event another try, or apply it again",
            redrive_one,
        )
        .post(
            ACCEPT,
            "Make other content under an id an event of its own",
            accept,
        )
        .post(
            DISMISS,
            "Say that other content under an id is nothing to act on",
            dismiss,
        )
}

/// A page of events.
#[derive(Serialize, JsonSchema)]
struct Events {
    events: Vec<EventRow>,
    /// Below which number the list goes on, as `before`; none where no other event can match.
    next: Option<i64>,
}

async fn events(asked: Asked<Which>) -> ApiResult<Events> {
    let page = asked.admin.events(&asked.by, &asked.input).await?;
    Ok(Events {
        events: page.events,
        next: page.next,
    })
}

/// One event.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct One {
    /// The event's id, or `#` and its number.
    id: String,
    /// The source, where the id alone is not enough.
    source: Option<String>,
    /// Whether its body is wanted, too: private values stay hidden, and the look is recorded.
    #[serde(default)]
    body: bool,
}

/// The story of an event.
#[derive(Serialize, JsonSchema)]
struct Told {
    #[serde(flatten)]
    story: Story,
    /// What it brought, where that was asked for and is still there.
    body: Option<String>,
}

async fn event(asked: Asked<One>) -> ApiResult<Told> {
    let Asked { admin, by, input } = asked;
    let story = admin.story(&input.id, input.source.as_deref()).await?;
    let mut shown = None;
    if input.body {
        admin.note_look(&by, &story).await?;
        let private = &admin.settings.private;
        shown = story.body.as_deref().map(|body| body::shown(body, private));
    }
    Ok(Told { story, body: shown })
}

/// Which events get another try.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RedriveAll {
    /// Which; without a status those in the dead letter.
    #[serde(default)]
    which: Which,
    /// Why, for the record.
    why: Option<String>,
}

async fn redrive(asked: Asked<RedriveAll>) -> ApiResult<Changed> {
    let RedriveAll { which, why } = asked.input;
    let by = asked.by.because(why);
    let count = asked.admin.redrive_all(&by, &which).await?;
    Ok(Changed { count })
}

/// Another try for one event.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RedriveOne {
    /// The event's id, or `#` and its number.
    id: String,
    /// The source, where the id alone is not enough.
    source: Option<String>,
    /// Whether it is applied again although it is finished.
    #[serde(default)]
    force: bool,
    /// Why, for the record.
    why: Option<String>,
}

async fn redrive_one(asked: Asked<RedriveOne>) -> ApiResult<Changed> {
    let (admin, input) = (asked.admin, asked.input);
    let story = admin.story(&input.id, input.source.as_deref()).await?;
    let by = asked.by.because(input.why);
    admin.redrive_one(&by, story.event.seq, input.force).await?;
    Ok(Changed { count: 1 })
}

/// Other content under a known id.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Variant {
    /// The event's id, or `#` and its number.
    id: String,
    /// The number of the variant.
    variant: String,
    /// The source, where the id alone is not enough.
    source: Option<String>,
    /// Why, for the record.
    why: Option<String>,
}

impl Variant {
    async fn story(&self, admin: &Admin) -> ApiResult<(Story, i64)> {
        let number = self
            .variant
            .parse()
            .map_err(|_| Problem::not_found("variant", &self.variant))?;
        Ok((admin.story(&self.id, self.source.as_deref()).await?, number))
    }
}

async fn accept(asked: Asked<Variant>) -> ApiResult<Changed> {
    let (story, variant) = asked.input.story(&asked.admin).await?;
    let by = asked.by.because(asked.input.why);
    asked.admin.accept(&by, &story, variant).await?;
    Ok(Changed { count: 1 })
}

async fn dismiss(asked: Asked<Variant>) -> ApiResult<Changed> {
    let (story, variant) = asked.input.story(&asked.admin).await?;
    let by = asked.by.because(asked.input.why);
    asked.admin.dismiss(&by, &story, variant).await?;
    Ok(Changed { count: 1 })
}
