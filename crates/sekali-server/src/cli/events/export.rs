//! `sekali events export`: writes events with their headers and bodies as JSON lines, oldest first.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use sekali_model::private::Private;
use sekali_model::text::unsafe_text::escape_json;
use sekali_model::text::{counted, time, time_ns};
use sekali_node::config::args::ConfigArgs;
use sekali_node::destination::embed;
use sekali_node::run;
use sekali_status::reports::{EventRow, EventWithBody};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use serde::Serialize;
use serde_json::value::RawValue;

use super::filter::ResultArgs;
use super::scan::EventSelection;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum ExportFormat {
    /// The fields of `events list --json`, plus headers and body
    #[default]
    Sekali,
    /// CloudEvents 1.0
    Cloudevents,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    chosen: EventSelection,
    #[command(flatten)]
    results: ResultArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: ExportFormat,
    /// Write to this file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Include the values that `admin.private` hides
    #[arg(long)]
    private: bool,
}

/// An event in the `sekali` format.
#[derive(Serialize)]
struct ExportedEvent<'e> {
    #[serde(flatten)]
    event: &'e EventRow,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

/// An event in the [CloudEvents
/// format](https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/formats/json-format.md).
#[derive(Serialize)]
struct CloudEvent<'e> {
    specversion: &'static str,
    id: &'e str,
    source: String,
    #[serde(rename = "type")]
    kind: &'e str,
    time: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    subject: &'e str,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacontenttype: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
}

impl ExportArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let config = self
            .config
            .load_for_source(self.chosen.filter.source.as_deref())?;
        let store = run::open_store(&config).await?;

        let path = self.output.as_deref();
        let mut out: BufWriter<Box<dyn Write + Send>> = BufWriter::new(match path {
            Some(path) => {
                // It has the bodies, so a new file is for its owner alone.
                let mut options = File::options();
                options.write(true).create(true).truncate(true).mode(0o600);
                let file = options.open(path);
                Box::new(file.with_context(|| format!("could not write {}", path.display()))?)
            }
            None => Box::new(std::io::stdout()),
        });

        let redact = config.redactor();
        let mut count = 0;
        let written = self
            .chosen
            .scan(&store)
            .await?
            .for_each(|mut event| {
                let results = &self.results.kinds;
                if !results.is_empty() && !results.contains(&event.row.result.kind) {
                    return Ok(());
                }

                if !self.private
                    && let Some(body) = &mut event.body
                {
                    if let Some(error) = &mut event.row.result.error {
                        *error = Private::of(body, config.private()).left_out_of(error);
                    }
                    *body = redact(&event.row.source, body);
                }

                let line = match self.format {
                    ExportFormat::Sekali => serde_json::to_string(&exported_event(&event)),
                    ExportFormat::Cloudevents => serde_json::to_string(&cloud_event(&event)),
                };
                writeln!(out, "{}", escape_json(&line?))?;
                count += 1;
                Ok(())
            })
            .await
            .and_then(|damaged| {
                out.flush()?;
                Ok(damaged)
            });

        let damaged = match written {
            // The reader, such as `head`, closed the pipe.
            Err(error) if path.is_none() && is_broken_pipe(&error) => return Ok(DONE),
            written => written.context("could not write the events")?,
        };

        output::note(&format!("{} exported", counted(count, "event")));
        ensure!(
            damaged == 0,
            "the export lacks {} with a damaged body; restore those from a backup, or erase them",
            counted(damaged, "event")
        );
        Ok(DONE)
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

fn exported_event(event: &EventWithBody) -> ExportedEvent<'_> {
    let (body, body_base64) = event.body.as_deref().map(embed).unwrap_or_default();
    ExportedEvent {
        event: &event.row,
        headers: RawValue::from_string(event.headers.clone()).ok(),
        body,
        body_base64,
    }
}

fn cloud_event(event: &EventWithBody) -> CloudEvent<'_> {
    let row = &event.row;
    let (data, data_base64) = event.body.as_deref().map(embed).unwrap_or_default();
    // CloudEvents requires `source` plus `id` to be unique, so `source` includes the tenant.
    let scope = if row.scope.is_empty() {
        String::new()
    } else {
        format!("/{}", row.scope)
    };
    CloudEvent {
        specversion: "1.0",
        id: &row.event_id,
        source: format!("/hooks/{}{scope}", row.source),
        kind: &row.event_type,
        time: row
            .occurred_at
            .map_or_else(|| time(row.received_at), time_ns),
        subject: &row.entity_id,
        datacontenttype: data.is_some().then_some("application/json"),
        data,
        data_base64,
    }
}
