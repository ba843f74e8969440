//! Configures the sampling and the destinations of Corten's own traces.
//!
//! ```alloy
//! tracing {
//!     sampling_fraction = 0.1
//!     write_to          = [otelcol.exporter.otlp.default.input]
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod endpoint;
mod jaeger;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use opentelemetry_proto::transform::{
    common::tonic::ResourceAttributesWithSchema, trace::tonic::group_spans_by_resource_and_scope,
};
use opentelemetry_sdk::trace::SpanData;
use protos::{
    Signal,
    otlp::{ExportTraceServiceRequest, Message},
};
use tokio_util::sync::CancellationToken;

use self::endpoint::SpanEndpoint;
pub use self::jaeger::JaegerRemote;
use engine::{
    batch::{OtlpPayload, Payload},
    graph::{self, ComponentContext, ComponentError, ConsumerHandle, Fanout},
    telemetry::{Sampling, is_sampled, resource},
};

use crate::self_telemetry::SelfTelemetryForwarder;

/// Maximum number of spans per forwarded batch.
const SPANS_AT_ONCE: usize = 2048;

/// Maximum time to wait for a batch to fill.
const GATHER: Duration = Duration::from_secs(1);

/// The `tracing` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The fraction of traces to sample. 1 or more keeps all traces; 0 keeps none.
    #[attr(default = 0.1)]
    sampling_fraction: f64,
    /// Whether requests to other services carry `traceparent`.
    #[attr(
        default = false,
        unused = "requests are sent from the WAL after the trace that received the data has ended"
    )]
    send_traceparent: bool,
    /// The consumers to send spans to.
    #[attr(default)]
    write_to: Vec<ConsumerHandle>,
    /// A sampler to use instead of `sampling_fraction`.
    #[block]
    sampler: Option<SamplerBlock>,
}

/// Decides which traces are sampled.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SamplerBlock {
    /// Fetches sampling strategies from a Jaeger remote sampling server.
    #[block]
    jaeger_remote: Option<JaegerRemote>,
}

/// Applies the tracing settings while it runs.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
    own: SelfTelemetryForwarder,
    endpoint: Option<SpanEndpoint>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let ports = arguments.write_to.iter().map(|handle| handle.0.clone());
        if let Some(remote) = arguments.jaeger_remote() {
            remote.uri()?;
        }
        Ok(Self {
            own: SelfTelemetryForwarder::new(&ctx, Fanout::new(ports).for_component(&ctx)),
            endpoint: SpanEndpoint::from_environment()?,
            arguments,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        if self.own.is_empty() && self.endpoint.is_none() {
            // There is no destination, so no spans are recorded.
            stop.cancelled().await;
            return Ok(());
        }
        match self.arguments.jaeger_remote() {
            None => {
                let fraction = self.arguments.sampling_fraction;
                let sampling = Box::new(move |trace, _: &str| is_sampled(trace, fraction));
                self.forward(sampling, &stop).await;
            }
            Some(remote) => {
                let strategies = remote.strategies(self.arguments.sampling_fraction)?;
                let shared = strategies.clone();
                let sampling = Box::new(move |trace, name: &str| shared.keeps(trace, name));
                tokio::select! {
                    () = self.forward(sampling, &stop) => {}
                    never = strategies.follow() => match never {},
                }
            }
        }
        Ok(())
    }
}

impl Arguments {
    fn jaeger_remote(&self) -> Option<&JaegerRemote> {
        self.sampler.as_ref()?.jaeger_remote.as_ref()
    }
}

impl Component {
    /// Records and forwards spans until stopped, then flushes the remaining ones.
    async fn forward(&self, sampling: Box<Sampling>, stop: &CancellationToken) {
        let spans = self.ctx.services().logs().spans();
        let mut wanted = spans.subscribe(sampling);
        let mut taken = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = wanted.take(&mut taken, SPANS_AT_ONCE) => {}
            }
            let full = async {
                while taken.len() < SPANS_AT_ONCE {
                    let room = SPANS_AT_ONCE - taken.len();
                    wanted.take(&mut taken, room).await;
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = full => {}
                () = tokio::time::sleep(GATHER) => {}
            }
            self.forward_once(std::mem::take(&mut taken), stop).await;
        }
        wanted.end();
        taken.append(&mut wanted.rest());
        self.forward_once(taken, stop).await;
    }

    async fn forward_once(&self, spans: Vec<SpanData>, stop: &CancellationToken) {
        let count = spans.len() as u64;
        if count == 0 {
            return;
        }
        let elsewhere = async {
            match &self.endpoint {
                None => true,
                Some(endpoint) => endpoint.send(spans.clone()).await,
            }
        };
        let here = async {
            self.own.is_empty() || self.own.forward(to_payload(spans.clone()), stop).await
        };
        let (elsewhere, here) = tokio::join!(elsewhere, here);
        if !elsewhere || !here {
            self.ctx.services().logs().spans().lose(count);
        }
    }
}

fn to_payload(spans: Vec<SpanData>) -> Payload {
    let count = spans.len() as u64;
    let resource = ResourceAttributesWithSchema::from(&resource());
    let request = ExportTraceServiceRequest {
        resource_spans: group_spans_by_resource_and_scope(spans, &resource),
    };
    let bytes = Bytes::from(request.encode_to_vec());
    Payload::Otlp(OtlpPayload::plain(Signal::Traces, count, bytes))
}
