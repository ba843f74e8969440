//! Receives events as Splunk's HTTP Event Collector (HEC) does, and answers when they are on disk.
//!
//! ```alloy
//! otelcol.receiver.splunkhec "default" {
//!     endpoint = "0.0.0.0:8088"
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use common::clock;
use engine::{
    batch::{Refusal, RefusalKind},
    net::{
        answer::{Answer, delay, plain},
        url::query_pairs,
    },
};
use http::{HeaderValue, Method, StatusCode, Uri, header, request::Parts};
use hyper::body::Incoming;
use protos::{
    FormatError, Signal, Translated,
    splunk::{self, Failure, Options},
};
use serde_json::json;

use super::{
    super::{ConsumerHandle, DebugMetrics, Output},
    admission::Form,
    http::{HttpIngest, Received, Room},
    served::{HttpReceiver, Served, check},
    settings::HttpSettings,
};

/// The attribute that keeps the token of a sender.
const TOKEN: &str = "com.splunk.hec.access_token";

/// The server, and where the events go.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:8088")]
    endpoint: String,
    /// The path for events that are no JSON.
    #[attr(default = "/services/collector/raw")]
    raw_path: String,
    /// The path where senders ask how the server is.
    #[attr(default = "/services/collector/health")]
    health_path: String,
    /// Whether each line at `raw_path` is an event (`line`), or the whole body (`none`).
    #[attr(default = Splitting::Line)]
    splitting: Splitting,
    /// Whether the token of a sender is kept, as the attribute `com.splunk.hec.access_token` of the resource.
    #[attr(default = false)]
    access_token_passthrough: bool,
    /// Under which attributes of the resource it is kept where events come from.
    #[block(default)]
    hec_metadata_to_otel_attrs: Names,
    #[squash]
    settings: HttpSettings,
    /// Where the events go.
    #[block]
    output: LogsAndMetrics,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// What is an event in a body that is no JSON.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Splitting {
    /// Each line.
    #[keyword("line")]
    Line,
    /// All of it.
    #[keyword("none")]
    None,
}

/// Attributes of the resource.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Names {
    /// The attribute for the source.
    #[attr(default = "com.splunk.source")]
    source: String,
    /// The attribute for the type of the source.
    #[attr(default = "com.splunk.sourcetype")]
    sourcetype: String,
    /// The attribute for the index.
    #[attr(default = "com.splunk.index")]
    index: String,
    /// The attribute for the host.
    #[attr(default = "host.name")]
    host: String,
}

impl Default for Names {
    fn default() -> Self {
        Self {
            source: "com.splunk.source".to_owned(),
            sourcetype: "com.splunk.sourcetype".to_owned(),
            index: "com.splunk.index".to_owned(),
            host: "host.name".to_owned(),
        }
    }
}

/// Where the events go.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct LogsAndMetrics {
    /// Who takes metrics.
    #[attr(default)]
    metrics: Vec<ConsumerHandle>,
    /// Who takes all other events.
    #[attr(default)]
    logs: Vec<ConsumerHandle>,
}

/// A server.
pub type Component = Served<Arguments>;

impl HttpReceiver for Arguments {
    fn endpoint(&self) -> &str {
        &self.endpoint
    }

    fn settings(&self) -> &HttpSettings {
        &self.settings
    }

    fn output(&self) -> Output {
        let LogsAndMetrics { logs, metrics } = self.output.clone();
        Output {
            logs,
            metrics,
            traces: Vec::new(),
        }
    }

    fn room(self, door: HttpIngest) -> impl Room {
        Collector {
            door,
            arguments: self,
        }
    }
}

/// What senders talk to.
struct Collector {
    door: HttpIngest,
    arguments: Arguments,
}

/// What is wrong with the events of a request, if that is why it was refused.
type Wrong = Arc<OnceLock<Failure>>;

impl Room for Collector {
    fn door(&self) -> &HttpIngest {
        &self.door
    }

    async fn answer(&self, head: &Parts, body: Incoming) -> Result<Answer, Box<Answer>> {
        let (path, health) = (head.uri.path(), &*self.arguments.health_path);
        if path == health || path.strip_prefix(health) == Some("/1.0") {
            return Ok(say(StatusCode::OK, "HEC is healthy", 17, None));
        }
        // Docker asks so before it starts a container.
        if head.method == Method::OPTIONS {
            return Ok(plain(StatusCode::OK, ""));
        }
        if head.method != Method::POST {
            let mut answer = say(
                StatusCode::METHOD_NOT_ALLOWED,
                "Only POST is supported",
                6,
                None,
            );
            let post = HeaderValue::from_static("POST");
            answer.headers_mut().insert(header::ALLOW, post);
            return Err(Box::new(answer));
        }
        let codec = self.door.codec(&head.headers)?;
        let wrong = Wrong::default();
        let raw = &*self.arguments.raw_path;
        let taken = match matches!(path.strip_prefix(raw), Some("" | "/1.0")) {
            true => {
                self.check_output(Signal::Logs)?;
                let form = self.raw(&head.uri, self.options(head), wrong.clone())?;
                let taken = self.door.take(Signal::Logs, form, codec, head, body).await;
                taken.map(drop)
            }
            false => {
                let outputs = &self.door.admission.outputs;
                let first = match outputs.of(Signal::Logs).is_empty() {
                    true => Signal::Metrics,
                    false => Signal::Logs,
                };
                self.check_output(first)?;
                match self.door.receive(first, codec, head, body).await {
                    Ok(received) => {
                        self.events(first, received, self.options(head), &wrong)
                            .await
                    }
                    Err(refusal) => Err(refusal),
                }
            }
        };
        Ok(match (taken, wrong.get()) {
            (Ok(()), _) => say(StatusCode::OK, "Success", 0, None),
            (Err(_), Some(failure)) => {
                let event = Some(failure.event()).filter(|_| failure.code() != 5);
                say(
                    StatusCode::BAD_REQUEST,
                    failure.text(),
                    failure.code(),
                    event,
                )
            }
            (Err(refusal), None) => refuse(&refusal),
        })
    }
}

impl Collector {
    fn check_output(&self, signal: Signal) -> Result<(), Box<Answer>> {
        match self.door.admission.refuse_unrouted(signal) {
            Some(reason) => Err(Box::new(say(StatusCode::NOT_FOUND, &reason, 6, None))),
            None => Ok(()),
        }
    }

    /// Takes logs and metrics of a request, of which each has a part.
    async fn events(
        &self,
        first: Signal,
        received: Received,
        options: Options,
        wrong: &Wrong,
    ) -> Result<(), Refusal> {
        let second = match first {
            Signal::Logs => Signal::Metrics,
            _ => Signal::Logs,
        };
        let outputs = &self.door.admission.outputs;
        let is_taken = !outputs.of(second).is_empty();
        let again = is_taken.then(|| self.door.again(&received)).transpose()?;
        let has_others = Arc::<AtomicBool>::default();
        let form = |signal: Signal, has_others: Arc<AtomicBool>| {
            let (options, wrong) = (options.clone(), wrong.clone());
            Form::Other(Arc::new(move |body, budget| {
                let events = splunk::events(signal, body, &options, budget);
                let events = events.map_err(|failure| note(&wrong, failure))?;
                if events.has_others && !is_taken {
                    return Err(FormatError::new(format!(
                        "there are other events than {signal}"
                    )));
                }
                has_others.store(events.has_others, Ordering::Relaxed);
                Ok(Translated {
                    body: events.body,
                    dropped: events.dropped,
                    reason: events.reason,
                })
            }))
        };
        self.door
            .submit(first, form(first, has_others.clone()), received)
            .await?;
        if let Some(received) = again.filter(|_| has_others.load(Ordering::Relaxed)) {
            self.door
                .submit(second, form(second, Arc::default()), received)
                .await?;
        }
        Ok(())
    }

    /// How a text is translated, whose origin stands in the query.
    fn raw(&self, uri: &Uri, options: Options, wrong: Wrong) -> Result<Form, Box<Answer>> {
        let get = |wanted: &str| {
            let mut pairs = query_pairs(uri.query().unwrap_or_default());
            pairs
                .find(|(name, _)| name == wanted)
                .map(|(_, value)| value)
        };
        let time = get("time").map(|text| {
            let why = "Invalid data format";
            let answer = || Box::new(say(StatusCode::BAD_REQUEST, why, 6, None));
            splunk::nanoseconds(&text).ok_or_else(answer)
        });
        let time = time.transpose()?;
        let names = ["host", "source", "sourcetype", "index"];
        let origin = names.map(|name| get(name).unwrap_or_default());
        let by_line = self.arguments.splitting == Splitting::Line;
        Ok(Form::all_or_nothing(move |body, budget| {
            let origin = (origin.clone(), time);
            let body = splunk::raw(body, by_line, origin, &options, budget);
            body.map_err(|failure| note(&wrong, failure))
        }))
    }

    fn options(&self, head: &Parts) -> Options {
        let names = &self.arguments.hec_metadata_to_otel_attrs;
        let names = [&names.host, &names.source, &names.sourcetype, &names.index];
        let token = head.headers.get(header::AUTHORIZATION);
        let token = token.and_then(|value| value.to_str().ok()?.strip_prefix("Splunk "));
        let token = token.filter(|_| self.arguments.access_token_passthrough);
        Options {
            names: names.map(String::clone),
            added: token
                .map(|token| (TOKEN.to_owned(), token.to_owned()))
                .into_iter()
                .collect(),
            now: clock::nanoseconds(),
        }
    }
}

/// Keeps what is wrong for the answer.
fn note(wrong: &Wrong, failure: Failure) -> FormatError {
    let error = failure.clone().into();
    // The translation is repeated with more memory, or refused as too large.
    if !failure.is_memory_limit() {
        let _ = wrong.set(failure);
    }
    error
}

/// An answer as Splunk gives it.
fn say(status: StatusCode, text: &str, code: u32, event: Option<usize>) -> Answer {
    let mut said = json!({"text": text, "code": code});
    if let Some(event) = event {
        said["invalid-event-number"] = event.into();
    }
    let mut answer = plain(status, said.to_string());
    let kind = HeaderValue::from_static("application/json");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

/// A refusal that is not about the events.
fn refuse(refusal: &Refusal) -> Answer {
    let (status, code) = match refusal.kind {
        RefusalKind::Unavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, 9),
        RefusalKind::Throttled { .. } => (StatusCode::TOO_MANY_REQUESTS, 9),
        RefusalKind::Invalid => (StatusCode::BAD_REQUEST, 6),
        RefusalKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, 6),
        RefusalKind::Unauthenticated => (StatusCode::UNAUTHORIZED, 3),
        RefusalKind::Denied => (StatusCode::FORBIDDEN, 4),
    };
    let mut answer = say(status, &refusal.message, code, None);
    delay(&mut answer, refusal);
    answer
}
