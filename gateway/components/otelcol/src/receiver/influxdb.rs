//! Receives metrics as InfluxDB does, in its line protocol, and answers when they are on disk.
//!
//! ```alloy
//! otelcol.receiver.influxdb "default" {
//!     endpoint = "0.0.0.0:8086"
//!
//!     output {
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

use std::sync::{Arc, OnceLock};

use common::clock;
use engine::{
    batch::{Refusal, RefusalKind},
    net::{
        answer::{Answer, only_post, plain, refuse},
        url::query_pairs,
    },
};
use http::{HeaderName, HeaderValue, Method, StatusCode, header::CONTENT_TYPE, request::Parts};
use hyper::body::Incoming;
use protos::{
    FormatError, Signal,
    influx::{self, Times},
};
use serde_json::json;

use super::{
    super::{DebugMetrics, Output},
    admission::Form,
    http::{HttpIngest, Room},
    served::{HttpReceiver, Served, check},
    settings::HttpSettings,
};

/// Clients ask for the version, and some write nothing without one.
const VERSION: &str = "1.8.10";

/// The server, and where the metrics go.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:8086")]
    endpoint: String,
    #[squash]
    settings: HttpSettings,
    /// Where the metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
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
        self.output.clone()
    }

    fn room(self, door: HttpIngest) -> impl Room {
        Database(door)
    }
}

/// What clients take for a database.
struct Database(HttpIngest);

impl Room for Database {
    fn door(&self) -> &HttpIngest {
        &self.0
    }

    async fn answer(&self, head: &Parts, body: Incoming) -> Result<Answer, Box<Answer>> {
        let mut answer = self.write(head, body).await?;
        let name = HeaderName::from_static("x-influxdb-version");
        let version = HeaderValue::from_static(VERSION);
        answer.headers_mut().insert(name, version);
        Ok(answer)
    }
}

impl Database {
    async fn write(&self, head: &Parts, body: Incoming) -> Result<Answer, Box<Answer>> {
        match head.uri.path() {
            "/ping" => return Ok(plain(StatusCode::NO_CONTENT, "")),
            // Proxmox asks so before it takes a server.
            "/health" => {
                let pass = json!({"name": "influxdb", "status": "pass", "version": VERSION});
                return Ok(say(&pass));
            }
            // Telegraf creates a database first. Whoever wants to read asks by GET, and there is nothing to read.
            "/query" if head.method == Method::POST => {
                return Ok(say(&json!({"results": [{"statement_id": 0}]})));
            }
            "/write" | "/api/v2/write" => {}
            _ => {
                let text = "no such path, metrics go to /write and /api/v2/write\n";
                return Ok(plain(StatusCode::NOT_FOUND, text));
            }
        }
        if head.method != Method::POST {
            return Ok(only_post());
        }
        if let Some(reason) = self.0.admission.refuse_unrouted(Signal::Metrics) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }
        let wrong = Wrong::default();
        let form = form(head.uri.query().unwrap_or_default(), wrong.clone());
        let form = form.map_err(|why| Box::new(fail(plain(StatusCode::BAD_REQUEST, ""), &why)))?;
        let codec = self.0.codec(&head.headers)?;
        let taken = self.0.take(Signal::Metrics, form, codec, head, body).await;
        Ok(match (taken, wrong.get()) {
            (Ok(_), None) => plain(StatusCode::NO_CONTENT, ""),
            (Ok(_), Some(why)) => {
                let why = format!("partial write: unable to parse: {why}");
                let refusal = Refusal::invalid("malformed", why);
                fail(refuse(&refusal), &refusal.message)
            }
            (Err(refusal), _) => {
                let start = match refusal.kind {
                    RefusalKind::Invalid => "unable to parse: ",
                    _ => "",
                };
                fail(refuse(&refusal), &format!("{start}{}", refusal.message))
            }
        })
    }
}

/// The first line that was left out of a request.
type Wrong = Arc<OnceLock<FormatError>>;

/// An answer with the reason in the words by which Telegraf knows what it would send in vain again.
fn fail(mut answer: Answer, why: &str) -> Answer {
    let (parts, body) = say(&json!({"error": why})).into_parts();
    answer.headers_mut().extend(parts.headers);
    *answer.body_mut() = body;
    answer
}

fn say(what: &serde_json::Value) -> Answer {
    let mut answer = plain(StatusCode::OK, what.to_string());
    let kind = HeaderValue::from_static("application/json");
    answer.headers_mut().insert(CONTENT_TYPE, kind);
    answer
}

/// How the lines of a request are translated, whose query says in which unit times are.
fn form(query: &str, wrong: Wrong) -> Result<Form, String> {
    let precision = query_pairs(query).find(|(name, _)| name == "precision");
    let (_, precision) = precision.unwrap_or_default();
    let unit = influx::unit(&precision);
    let unit = unit.ok_or_else(|| format!("unrecognized precision {precision:?}"))?;
    Ok(Form::Other(Arc::new(move |body, budget| {
        let times = Times {
            unit,
            now: clock::nanoseconds(),
            date: clock::of_rfc3339,
        };
        let translated = influx::translate(body, times, budget)?;
        if let Some(first) = &translated.reason {
            let _ = wrong.set(first.clone());
        }
        Ok(translated)
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_of_times_stands_in_the_query() {
        for (query, is_known) in [
            ("", true),
            ("db=a&precision=ms", true),
            ("precision=day", false),
        ] {
            assert_eq!(form(query, Wrong::default()).is_ok(), is_known, "{query}");
        }
    }
}
