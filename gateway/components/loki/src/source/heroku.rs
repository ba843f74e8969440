//! Receives logs from a Heroku HTTPS drain, and acknowledges them once they are on disk.
//!
//! ```alloy
//! loki.source.heroku "default" {
//!     http {
//!         listen_address = "127.0.0.1"
//!         listen_port    = 4040
//!     }
//!
//!     labels     = {job = "heroku"}
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:3100/loki/api/v1/push"
//!     }
//! }
//! ```
//!
//! Add the drain with `heroku drains:add https://HOST:PORT/heroku/api/v1/drain -a APP`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use decoders::heroku::next_message;
use engine::{
    batch::{Batch, BatchContext, LokiEntry, LokiPayload, Payload, Refusal, Signal},
    graph::{self, ComponentContext, ComponentError, TenantRole},
    ingest::AcceptedBatch,
    net::{
        ListenAddress,
        reservation::RequestReservation,
        response::{HttpResponse, only_post, plain, refuse},
    },
    relabel::RelabelRules,
};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use prometheus_client::metrics::counter::Counter;
use support::{
    blocks::http_server::{GrpcServer, HttpRequestHandler, HttpServer},
    component_metrics::counter,
    push_ingest::PushIngest,
    tenant::TenantBlock,
    time::log_time,
};
use tokio_util::sync::CancellationToken;

use super::{
    super::LogsReceiver,
    labeler::{EntryLabeler, added_labels_size},
};
use crate::{fanout, text};

/// Maximum request size. Heroku sends at most one megabyte.
const BODY_BYTES_MAX: u64 = 16 << 20;

/// Arguments of `loki.source.heroku`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// How long to wait for in-flight requests on shutdown.
    #[attr(default = "30s", unused = "in-flight requests always complete")]
    graceful_shutdown_timeout: Duration,
    /// Labels to add to every entry. If there are no labels and no rules, `job` is set to the
    /// component ID.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Relabeling rules to apply to each entry. They see `__heroku_drain_host`,
    /// `__heroku_drain_app`, `__heroku_drain_proc` and `__heroku_drain_log_id`, and the drain URL's
    /// query parameters as `__heroku_drain_param_<name>`.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Whether to use the message's timestamp instead of the time of receipt.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Configures the HTTP server.
    #[block(default)]
    http: HttpServer,
    /// Configures Alloy's gRPC server.
    #[block(unused = "this component has no gRPC services")]
    grpc: Option<GrpcServer>,
}

/// The `loki.source.heroku` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that invalid ones fail the reload.
        arguments.http.server()?;
        arguments.http.address()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsUnderPolicy
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        self.arguments.http.address().into_iter().collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments { http, labels, .. } = &self.arguments;
        let outputs = fanout(&self.arguments.forward_to).for_component(&self.ctx);
        let tenant = TenantBlock {
            header: "X-Scope-OrgID".to_owned(),
        };
        let rules = self.arguments.relabel_rules.clone();
        let service = DrainService {
            push_ingest: PushIngest::new(&self.ctx, Signal::Logs, http, Some(&tenant), outputs)?,
            keeps_time: self.arguments.use_incoming_timestamp,
            labeler: Mutex::new(EntryLabeler::with_job(&self.ctx, labels, rules)),
            entries: counter(
                &self.ctx,
                "loki_source_heroku_drain_entries",
                "Messages received from Heroku",
            ),
            errors: counter(
                &self.ctx,
                "loki_source_heroku_drain_parsing_errors",
                "Requests that are not valid Heroku drain messages",
            ),
        };
        http.serve(&self.ctx, service, stop).await
    }
}

/// The request handler.
struct DrainService {
    push_ingest: PushIngest,
    keeps_time: bool,
    labeler: Mutex<EntryLabeler>,
    entries: Counter,
    errors: Counter,
}

impl HttpRequestHandler for DrainService {
    async fn respond(&self, head: &Parts, body: Incoming) -> HttpResponse {
        match (head.uri.path(), &head.method) {
            ("/healthy", &Method::GET) => return plain(StatusCode::OK, ""),
            ("/heroku/api/v1/drain", &Method::POST) => {}
            ("/heroku/api/v1/drain", _) => return only_post(),
            _ => return plain(StatusCode::NOT_FOUND, "404 page not found\n"),
        }
        match self.ingest(head, body).await {
            Ok(()) => plain(StatusCode::NO_CONTENT, ""),
            Err(refusal) => refuse(&refusal),
        }
    }
}

impl DrainService {
    async fn ingest(&self, head: &Parts, body: Incoming) -> Result<(), Refusal> {
        let sender = self.push_ingest.identify(head).await?;
        let tenant = sender.tenant.clone();
        let refused = |refusal| self.push_ingest.refused(&tenant, refusal);
        let read = self.push_ingest.read(&tenant, body, BODY_BYTES_MAX).await;
        let (body, mut reservation) = read.map_err(refused)?;
        let lines = self.lines(
            head.uri.query().unwrap_or_default(),
            &body,
            &mut reservation,
        );
        let (lines, malformed) = lines.map_err(refused)?;

        let count = lines.entries();
        let mut accepted = AcceptedBatch::default();
        if count > 0 {
            let context = BatchContext {
                tenant: tenant.clone(),
                reservation: reservation.keep(),
                ..BatchContext::default()
            };
            let payload = Payload::Loki(lines);
            accepted = self
                .push_ingest
                .submit(&sender, Batch { context, payload })
                .await?;
        }

        self.push_ingest.rejected(&tenant, "malformed", malformed);
        self.errors.inc_by(u64::from(malformed > 0));
        self.entries.inc_by(count);
        accepted.within_limits()
    }

    /// Returns the entries and the number of malformed messages. Fails if there are only malformed ones.
    fn lines(
        &self,
        query: &str,
        body: &Bytes,
        reservation: &mut RequestReservation,
    ) -> Result<(LokiPayload, u64), Refusal> {
        let parameters = query_labels(query);
        let mut labeler = self.labeler.lock();
        let mut rest = &body[..];
        let mut lines = Vec::new();
        let mut malformed = 0;
        let mut first_error = None;

        while let Some(message) = next_message(&mut rest).transpose() {
            let message = match message {
                Ok(message) => message,
                Err(error) => {
                    malformed += 1;
                    first_error.get_or_insert(error);
                    continue;
                }
            };

            let set = labeler.begin();
            for (name, value) in &parameters {
                set.push(name, value);
            }
            set.push("__heroku_drain_host", message.host);
            set.push("__heroku_drain_app", message.app);
            set.push("__heroku_drain_proc", message.process);
            set.push("__heroku_drain_log_id", message.id);
            let Some(labels) = labeler.finish() else {
                continue;
            };

            let time = message.time.filter(|_| self.keeps_time);
            let entry = LokiEntry {
                timestamp_nanoseconds: time.unwrap_or_else(log_time),
                line: text(message.text),
                metadata: Vec::new(),
            };
            reservation
                .reserve((2 * entry.memory_size() + added_labels_size(&lines, &labels)) as u64)?;
            lines.push((labels, entry));
        }

        match first_error {
            Some(error) if lines.is_empty() => {
                self.errors.inc();
                Err(Refusal::malformed(error))
            }
            _ => Ok((LokiPayload::gather(lines), malformed)),
        }
    }
}

/// Converts query parameters to labels. Repeated values are joined with commas.
fn query_labels(query: &str) -> Vec<(String, String)> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let decode = |text: &str| {
        let text = text.replace('+', " ");
        let decoded = percent_decode_str(&text).decode_utf8_lossy();
        decoded.into_owned()
    };
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        found.entry(decode(name)).or_default().push(decode(value));
    }
    let found = found.into_iter();
    found
        .map(|(name, values)| (format!("__heroku_drain_param_{name}"), values.join(",")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_parameters_become_labels() {
        let found = query_labels("a=1&b%20c=x+y&a=2&");
        let expected = [
            ("__heroku_drain_param_a", "1,2"),
            ("__heroku_drain_param_b c", "x y"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(found, expected);
    }
}
