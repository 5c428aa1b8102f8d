//! Lets a source read its customers' states, for the billing application of `init --app`, and says
//! what that needs.

use std::fmt::Write as _;

use anyhow::Context as _;
use sekali_model::clock::Clock;
use sekali_model::text::shell_word;
use sekali_sources::objects::{CustomerReads, ObjectApi};
use sekali_verify::Preset;

use super::api;
use super::edit::{self, UNUSUAL};
use super::file::variable;
use crate::init::quoted;

/// What the API key needs for the reads, for the log, and for `sekali doctor`.
pub(crate) const PERMISSION: &str = "a restricted key with Read for Customers, Subscriptions, \
    Invoices, Checkout Sessions, Charges and Refunds, Disputes, Events and Webhook Endpoints";

/// Where the stand-in of the API listens on a laptop.
const STAND_IN: &str = "http://127.0.0.1:8689";

/// Sets `fetch_customers` in the source at `index`.
pub(crate) fn add_key(text: &str, index: usize) -> anyhow::Result<String> {
    const LINE: &str = "fetch_customers = true     # after a change of plan or money, sends the \
        customer's whole state as sekali.customer\n";
    edit::add_to_source(text, index, LINE).context(UNUSUAL)
}

fn reads(preset: &Preset) -> Option<CustomerReads> {
    ObjectApi::of(Some(preset.name), None).ok()?.customer
}

/// Returns the line of the source's `api` table that lets a laptop use production's file.
pub(crate) fn url_line(source: &str) -> String {
    format!(
        "url = \"env:{}\"     # the provider's API, or the stand-in of `sekali send`\n",
        variable(source, "API_URL")
    )
}

/// Returns the lines of the `api` table that pin the API's version.
pub(crate) fn version_lines(preset: &Preset) -> String {
    let mut text = String::new();
    for (name, value) in reads(preset).into_iter().flat_map(|reads| reads.headers) {
        let _ = writeln!(
            text,
            "read.headers.{name} = {}     # the shape of the state that your handler gets",
            quoted(&value)
        );
    }
    text
}

/// Names the event types that the provider's endpoint has to send.
pub(crate) fn summary(preset: &Preset) -> String {
    let Some(reads) = reads(preset) else {
        return String::new();
    };
    let types = Vec::from_iter(reads.event_types().map(String::as_str));
    let lines = types
        .chunks(4)
        .map(|line| format!("  {}\n", line.join(" ")));
    format!(
        "your endpoint at {} has to send these events, after which the server reads the \
         customer:\n{}\n",
        preset.title,
        String::from_iter(lines)
    )
}

/// Lists the application's variables. The start time is printed as a number, because a command
/// such as `date +%s` would move it at every start.
pub(crate) fn application_steps() -> String {
    format!(
        "# if a webhook handler of yours is live already, do not set BILLING_START yet, or both would \
         grant each purchase. Follow \"Switch a Stripe business\" in the manual\n\
         export BILLING_START={}     # for your application: purchases from now on give credits. \
         Keep this number for ever\n\
         export SEKALI_URL=http://127.0.0.1:8686     # for your application: where `refresh` \
         reaches Sekali",
        Clock::System.now_ms() / 1000
    )
}

/// Returns the steps that set the API's key, and the variable of [`url_line`].
pub(crate) fn api_steps(source: &str, reference: &str) -> String {
    format!(
        "  export {}=https://api.stripe.com\n{}",
        variable(source, "API_URL"),
        api::key_step(reference, PERMISSION)
    )
}

/// Says how to try the application with a scenario, whose purchases are in the past.
pub(crate) fn trial(source: &str) -> String {
    format!(
        "\n\nto try it without a Stripe account, store the customer cus_Example1, and use these \
         values, with any text as the key:\n  \
         export {}={STAND_IN} BILLING_START=0     # never in production, where 0 would grant all \
         past purchases\n  \
         sekali send --source {} --scenario billing",
        variable(source, "API_URL"),
        shell_word(source)
    )
}
