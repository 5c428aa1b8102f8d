//! `sekali send`: signs and sends events as a provider would, optionally duplicated or shuffled.

use std::iter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use http::{HeaderValue, header};
use sekali_db::error::Error;
use sekali_model::clock::Clock;
use sekali_node::config::args::ConfigArgs;
use sekali_node::config::{resolve_secret, resolve_url};
use sekali_node::files;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use sekali_verify::{
    Outgoing as Request, Pointer, Preset, Scheme, Secret, Settings, Verifier, Window,
};

use super::samples::ids::IdLocation;
use super::samples::input::EventInput;
use super::samples::{self, LoadedSamples, Sample, SampleArgs};
use super::stand_in::Story;
use super::tenant::SigningIdentity;
use super::traffic::{SendRate, SendStats, SendTarget, SignedRequest, progress, send};

mod customers;
mod warnings;

use customers::{CustomerReport, CustomerWatch};

/// The arguments of `sekali send`.
#[derive(Debug, Args)]
pub struct SendArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// File with a single event, or one event per line (.jsonl).
    /// `-` streams lines from standard input
    #[arg(default_value = "-", conflicts_with = "scenario")]
    file: PathBuf,
    /// Use the address, scheme, secret and event id location of this configured source
    #[arg(long, value_name = "ID", conflicts_with_all = ["url", "secret", "preset", "settings"], required_unless_present_any = ["url", "preset"])]
    source: Option<String>,
    /// Send as this tenant, with its secret, if the source has `secrets_query`
    #[arg(
        long,
        value_name = "TENANT",
        requires = "source",
        conflicts_with = "url"
    )]
    tenant: Option<String>,
    /// URL to send to: http://HOST:PORT/PATH, https://… or env:NAME (redirects are not followed)
    #[arg(long, requires = "secret")]
    url: Option<String>,
    /// PEM file with an additional certificate authority to trust
    #[arg(long, value_name = "FILE", requires = "url")]
    ca_file: Option<PathBuf>,
    /// URL to sign, if the signature covers the URL and the public one differs from --url
    #[arg(long, value_name = "URL", requires = "url")]
    public_url: Option<String>,
    /// Signing secret: env:NAME or file:PATH, never the secret itself
    #[arg(long)]
    secret: Option<String>,
    /// Sign as this provider would (see `sekali providers`)
    #[arg(long, value_name = "NAME", conflicts_with = "scheme", requires = "url")]
    preset: Option<String>,
    /// Setting for the provider's preset (repeatable)
    #[arg(long = "setting", value_name = "NAME=VALUE", requires = "preset", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// Signature scheme to use without a preset
    #[arg(long, default_value = "timestamped", value_parser = clap::builder::PossibleValuesParser::new(Scheme::generic_names()))]
    scheme: String,
    /// JSON pointer to the event id in the body [default: from the source or preset, otherwise
    /// /event_id]
    #[arg(long, value_name = "POINTER")]
    id: Option<Pointer>,
    /// Header to send the event id in, or `none` [default: from the source or preset, otherwise
    /// X-Webhook-Id]
    #[arg(long, value_name = "NAME")]
    id_header: Option<String>,
    #[command(flatten)]
    samples: SampleArgs,
    /// Number of extra copies to send of each event
    #[arg(long, default_value_t = 0, value_name = "TIMES")]
    duplicates: usize,
    /// Read all input, then send it in random order. The same seed gives the same order
    #[arg(long, value_name = "SEED", num_args = 0..=1, default_missing_value = "0")]
    shuffle: Option<u64>,
    /// Events per second [default: unlimited]
    #[arg(long, value_name = "PER_SECOND", value_parser = parse_rate)]
    rate: Option<f64>,
    /// Number of concurrent connections
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// Print the signed requests as JSON lines instead of sending them
    ///
    /// If the provider sends the secret itself instead of a signature, as Xendit does, the output
    /// contains that secret.
    #[arg(long)]
    print: bool,
    /// Print the statistics as JSON
    #[arg(long)]
    json: bool,
}

fn parse_rate(text: &str) -> Result<f64, String> {
    text.parse()
        .ok()
        .filter(|rate: &f64| rate.is_finite() && *rate > 0.0)
        .ok_or_else(|| "the rate must be a number above 0".to_owned())
}

/// Splits an argument of the form `NAME=VALUE`.
pub fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Unsigned requests in sending order, read lazily.
type UnsignedRequests = Box<dyn Iterator<Item = anyhow::Result<Request>> + Send>;

struct RequestSigner {
    verifier: Verifier,
    ids: IdLocation,
    preset: Option<&'static Preset>,
    /// The configured source that gets the events, if they go to one.
    source: Option<Arc<sekali_sources::Source>>,
    /// The receiver's public URL, which some schemes sign.
    url: String,
}

impl SendArgs {
    /// Runs the command, and returns its exit code.
    pub async fn run(self) -> anyhow::Result<u8> {
        let (target, signer) = self.signer().await?;
        let id_header = self.id_header.as_deref();
        let ids = signer.ids.with_overrides(id_header, self.id.as_ref())?;
        let edited = self.edited_samples(&signer, &ids)?;
        let (requests, len) = match &edited {
            Some(loaded) => self.edited_requests(&signer, loaded),
            None => self.read_requests(&signer, ids)?,
        };
        let mut warnings = warnings::SendWarnings::new(signer.source.clone());
        let requests: UnsignedRequests = Box::new(requests.inspect(move |request| {
            if let Ok(request) = request {
                warnings.check(&request.headers, &request.body);
            }
        }));
        if self.print {
            return print_requests(&signer, requests);
        }

        // Sign the first request in advance, so that a scheme that cannot sign is an error before
        // anything is sent.
        let mut requests = requests.peekable();
        if let Some(Ok(first)) = requests.peek() {
            signer
                .verifier
                .sign_request(first.clone(), Clock::System.now_ms())?;
        }

        // The events of a file may be real, and then the provider knows their customers.
        let mut watch = None;
        if self.samples.scenario.is_some()
            && let (Some(source), Some(loaded)) = (&signer.source, &edited)
            && let Some(story) = Story::of(source, loaded)?
        {
            watch = Some(CustomerWatch::start(self.config.load()?, source, story).await?);
        }

        let signer = Arc::new(signer);
        let path = target.path().to_owned();
        let sign = move |request: Request| sign_now(&signer, &path, &request);
        let bar = progress(len);
        let started = Instant::now();
        let rate = SendRate {
            concurrency: usize::from(self.concurrency),
            per_second: self.rate,
        };
        let mut stats = SendStats::default();
        let sent = send(&target, requests, sign, rate, &bar, &mut stats).await;
        bar.finish_and_clear();

        let count = stats.count();
        let per_second = count as f64 / started.elapsed().as_secs_f64();
        let is_accepted = |(status, _): &(Option<u16>, String)| matches!(status, Some(200..300));

        let mut customers = None;
        if let Some(watch) = watch
            && stats.answers.keys().any(is_accepted)
        {
            customers = Some(watch.finish().await?);
        }

        // Print the statistics even after an invalid line, so the user knows what was sent before
        // it.
        if count > 0 {
            self.print(&stats, count, per_second, customers.as_ref())?;
        }
        sent?;

        let all_accepted = stats.answers.keys().all(is_accepted);
        let is_ok = all_accepted && customers.is_none_or(|report| report.is_ok());
        Ok(if is_ok { DONE } else { FAILED })
    }

    /// Returns where to send and how to sign: as the source in `--source` says, or else as `--url`
    /// and the related options say.
    async fn signer(&self) -> anyhow::Result<(SendTarget, RequestSigner)> {
        match &self.source {
            Some(id) => self.signer_for_source(id).await,
            None => self.signer_for_url(),
        }
    }

    fn signer_for_url(&self) -> anyhow::Result<(SendTarget, RequestSigner)> {
        let url = resolve_url("--url", self.url.as_deref().unwrap_or_default())?;
        let secret = self.secret.as_deref().unwrap_or_default();
        let (ids, verifier) = match &self.preset {
            Some(name) => {
                let (preset, verifier) = preset_verifier(name, &self.settings, secret)?;
                let ids = preset
                    .map
                    .event_id
                    .as_ref()
                    .map_or(&[][..], |ids| ids.places());
                (IdLocation::from_sources(ids.iter()), verifier)
            }
            None => {
                let schemes: Vec<Scheme> =
                    Scheme::generic(&self.scheme).cloned().into_iter().collect();
                let secret = read_secret(secret)?;
                let verifier = Verifier::new(&schemes, &[secret], Settings::default(), WINDOW)?;
                (IdLocation::generic()?, verifier)
            }
        };

        let roots = self.ca_file.as_deref().map(|path| {
            files::read(path).with_context(|| format!("could not read {}", path.display()))
        });
        let target = SendTarget::with_roots(&url, roots.transpose()?.as_deref())?;

        let public_url = match &self.public_url {
            Some(public_url) => resolve_url("--public-url", public_url)?,
            None => url,
        };
        let signer = RequestSigner {
            verifier,
            ids,
            preset: self.preset.as_deref().and_then(Preset::find),
            source: None,
            url: public_url,
        };
        Ok((target, signer))
    }

    async fn signer_for_source(&self, id: &str) -> anyhow::Result<(SendTarget, RequestSigner)> {
        let config = self.config.load()?;
        let sources = config.sources()?;
        let source = sources.get(id).ok_or(Error::NotFound {
            what: "source",
            name: id.to_owned(),
        })?;
        let identity = SigningIdentity::read(&config, source, self.tenant.as_deref()).await?;
        let verifier = identity
            .verifier
            .clone()
            .with_context(|| format!("source {id} is not signed; send with any HTTP client"))?;

        let scheme = if config.tls.is_some() {
            "https"
        } else {
            "http"
        };
        let address = format!("{scheme}://{}/hooks/{}", config.listen()?, source.path);
        let target = SendTarget::parse(&identity.url(&address))?;

        let signer = RequestSigner {
            verifier,
            ids: IdLocation::from_sources(source.mapping.all_id_places()),
            preset: source.preset,
            source: Some(source.clone()),
            url: identity.url(source.public_url.as_ref().unwrap_or(&address)),
        };
        Ok((target, signer))
    }

    /// Opens the input. Returns its requests, and their number if that is known in advance.
    fn read_requests(
        &self,
        signer: &RequestSigner,
        ids: IdLocation,
    ) -> anyhow::Result<(UnsignedRequests, Option<usize>)> {
        let copies = self.duplicates.saturating_add(1);
        let url = signer.url.clone();
        let extra_headers = self.samples.headers.clone();
        let prepare = move |text: Bytes| {
            let Sample {
                mut headers,
                mut body,
                ..
            } = samples::unwrap("the event".to_owned(), text)?;

            let media_type = samples::media_type(&mut body);
            headers.entry(header::CONTENT_TYPE).or_insert(media_type);
            if let Some(name) = &ids.header
                && !headers.contains_key(name)
            {
                headers.insert(
                    name,
                    HeaderValue::from_bytes(ids.id_for(&body)?.as_bytes())?,
                );
            }
            for (name, value) in &extra_headers {
                headers.insert(name, value.clone());
            }
            anyhow::Ok(Request::post(&url, headers, body))
        };

        let mut input = EventInput::open(&self.file)?;
        if let Some(seed) = self.shuffle {
            let requests = input.shuffled(seed, copies, prepare)?;
            let len = requests.len();
            return Ok((Box::new(requests), Some(len)));
        }

        // Without --shuffle, events are read as they are sent, and the copies of each follow it at
        // once.
        let len = input.check(&prepare)?.map(|len| len.saturating_mul(copies));
        let mut repeats = None::<iter::RepeatN<Request>>;
        let requests = iter::from_fn(move || {
            if let Some(copy) = repeats.as_mut().and_then(Iterator::next) {
                return Some(Ok(copy));
            }
            let request = input.next(&prepare).transpose()?;
            if copies > 1
                && let Ok(request) = &request
            {
                repeats = Some(iter::repeat_n(request.clone(), copies - 1));
            }
            Some(request)
        });
        Ok((Box::new(requests), len))
    }

    /// Loads a scenario, or a file that `--set` edits, because editing needs all events at once.
    /// Returns `None` for any other input.
    fn edited_samples(
        &self,
        signer: &RequestSigner,
        ids: &IdLocation,
    ) -> anyhow::Result<Option<LoadedSamples>> {
        let files = if self.samples.scenario.is_some() {
            Vec::new()
        } else if self.samples.set.is_empty() {
            return Ok(None);
        } else {
            vec![self.file.clone()]
        };
        let source = signer.source.as_deref();
        self.samples
            .load(&files, signer.preset, source, ids)
            .map(Some)
    }

    /// Returns the requests for loaded samples, and their number.
    fn edited_requests(
        &self,
        signer: &RequestSigner,
        loaded: &LoadedSamples,
    ) -> (UnsignedRequests, Option<usize>) {
        let copies = self.duplicates.saturating_add(1);
        let mut requests: Vec<_> = (loaded.requests.iter().cloned())
            .map(|sample| Request::post(&signer.url, sample.headers, sample.body))
            .flat_map(|request| iter::repeat_n(request, copies))
            .collect();
        if let Some(seed) = self.shuffle {
            fastrand::Rng::with_seed(seed).shuffle(&mut requests);
        }
        let len = requests.len();
        (Box::new(requests.into_iter().map(Ok)), Some(len))
    }

    fn print(
        &self,
        stats: &SendStats,
        count: usize,
        per_second: f64,
        customers: Option<&CustomerReport>,
    ) -> anyhow::Result<()> {
        let [median, p99, longest] = stats.times().map(|time| time.as_secs_f64() * 1000.0);
        let answers = stats.answers.iter();
        if self.json {
            let answers: Vec<_> = answers
                .map(|((status, outcome), count)| {
                    serde_json::json!({
                        "status": status,
                        "outcome": outcome,
                        "count": count,
                    })
                })
                .collect();
            let mut result = serde_json::json!({
                "sent": count, "per_second": per_second, "answers": answers,
                "median_ms": median, "p99_ms": p99, "longest_ms": longest,
            });
            if let Some(customers) = customers {
                result["customers"] = serde_json::to_value(customers)?;
            }
            return output::json(&result);
        }

        let rows = answers.map(|((status, outcome), count)| {
            vec![
                status.map_or_else(|| "no answer".to_owned(), |status| status.to_string()),
                outcome.clone(),
                count.to_string(),
            ]
        });
        output::table(&["status", "outcome", "count"], rows.collect());
        output::line(&format!(
            "\n{count} sent, {per_second:.0} per second; latency {median:.1} ms (median), {p99:.1} \
             ms (p99), {longest:.1} ms (max)"
        ));

        let has_rejected_signature = stats
            .answers
            .keys()
            .any(|(_, outcome)| outcome == "rejected_signature");
        if has_rejected_signature {
            output::line("Run `sekali verify --rejected` to see why a signature was rejected.");
        }
        if let Some(customers) = customers {
            customers.print();
        }
        Ok(())
    }
}

/// A placeholder: `Verifier` requires a window, but signing does not use it.
pub const WINDOW: Window = Window {
    past_ms: 300_000,
    future_ms: 300_000,
};

/// Finds a preset and creates a verifier that signs with its schemes.
pub(crate) fn preset_verifier(
    name: &str,
    settings: &[(String, String)],
    secret: &str,
) -> anyhow::Result<(&'static Preset, Verifier)> {
    let preset = Preset::find(name)
        .with_context(|| format!("the preset {name} is unknown; see `sekali providers`"))?;
    let mut all = preset.defaults();
    for (name, value) in settings {
        all.insert(name, value);
    }
    let secret = read_secret(secret)?;
    let verifier = Verifier::new(&preset.schemes, &[secret], all, WINDOW)?;
    Ok((preset, verifier))
}

/// Creates a verifier that signs with the `timestamped` scheme.
pub fn standard_verifier(secret: &str) -> anyhow::Result<Verifier> {
    let secret = Secret::new(secret)?;
    Ok(Verifier::new(
        &[Scheme::standard()],
        &[secret],
        Settings::default(),
        WINDOW,
    )?)
}

/// Signs a request with the current time.
fn sign_now(signer: &RequestSigner, path: &str, request: &Request) -> SignedRequest {
    // Signing is expected to succeed, because `run` tried it on the first request.
    let signed = signer
        .verifier
        .sign_request(request.clone(), Clock::System.now_ms())
        .unwrap_or_else(|_| request.clone());

    // Some schemes append a token to the URL's path or query.
    let added = signed.url.strip_prefix(&signer.url).unwrap_or_default();
    let longer_path = if added.is_empty() {
        None
    } else {
        Some(format!("{path}{added}"))
    };
    SignedRequest {
        path: longer_path,
        headers: signed.headers,
        body: signed.body,
    }
}

fn print_requests(signer: &RequestSigner, requests: UnsignedRequests) -> anyhow::Result<u8> {
    for request in requests {
        let signed = signer
            .verifier
            .sign_request(request?, Clock::System.now_ms())?;

        let mut headers = serde_json::Map::new();
        for (name, value) in &signed.headers {
            let value = String::from_utf8_lossy(value.as_bytes());
            headers.insert(name.to_string(), value.into());
        }
        let line = serde_json::json!({
            "method": signed.method.as_str(), "url": signed.url, "headers": headers,
            "body": String::from_utf8_lossy(&signed.body),
        });

        output::json_line(&line)?;
        if output::is_closed() {
            break;
        }
    }
    Ok(DONE)
}

pub(crate) fn read_secret(reference: &str) -> anyhow::Result<Secret> {
    anyhow::ensure!(
        reference.starts_with("env:") || reference.starts_with("file:"),
        "a secret on the command line would stay in the shell's history; put it into a variable \
         (export NAME=…) and write env:NAME, or write file:PATH"
    );
    let bytes = resolve_secret(reference).map_err(|problem| anyhow::anyhow!(problem))?;
    Secret::new(bytes).map_err(|problem| anyhow::anyhow!("{reference} {problem}"))
}
