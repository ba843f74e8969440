//! Receives metrics over Prometheus remote write 1.0 and 2.0, and responds once they are in the
//! WAL.
//!
//! Invalid series are dropped, and the response is 400 with the number of samples written, as the
//! 2.0 specification requires. Backpressure is always signalled with 503, because Prometheus does
//! not retry 429 by default.
//!
//! ```alloy
//! prometheus.receive_http "default" {
//!     forward_to = [prometheus.remote_write.default.receiver]
//!
//!     http {
//!         listen_port = 9999
//!     }
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

mod clustering;
mod keyed_output;
mod service;
pub(crate) mod sharding;

use std::sync::Arc;

use clustering::ClusteringBlock;
use engine::{
    batch::Signal,
    graph::{self, ComponentContext, ComponentError, TenantRole},
    ingest::Intake,
    net::ListenAddress,
};
use keyed_output::KeyedSeriesOutput;
use protos::prometheus::Version;
use service::RemoteWriteService;
use sharding::SeriesShards;
use support::{
    ArgumentError,
    blocks::http_server::{GrpcServer, HttpServer},
    push_ingest::PushIngest,
    sharding::ShardRouter,
    tenant::TenantBlock,
};
use tokio_util::sync::CancellationToken;

use super::{MetricsReceiver, fanout};

pub use service::{WriteOutcome, negotiate_version, refusal_response};

/// The listener and the destinations.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to forward the metrics to.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Remote write protobuf messages to accept. Unlike Alloy, Corten accepts 2.0 by default,
    /// because Prometheus drops data that a receiver does not support.
    #[attr(default = ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"])]
    accepted_remote_write_protobuf_messages: Vec<ProtobufMessage>,
    /// Whether to forward the type, help text and unit that remote write 2.0 attaches to each
    /// series. Remote write 1.0 metadata is always forwarded.
    #[attr(default = false)]
    append_metadata: bool,
    /// Whether to add the metric type and unit as labels.
    #[attr(
        default = false,
        unused = "series are forwarded with their original labels"
    )]
    enable_type_and_unit_labels: bool,
    /// Routes each series to the cluster node that owns it, so that its samples reach the backend in
    /// order even if a load balancer spreads requests over the nodes. While an owner is unavailable,
    /// requests with its series fail with status 503 and must be retried. Corten extension.
    /// In a cluster, an omitted block means enabled where the later components need it and allow it.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Configures the HTTP server.
    #[block(default)]
    http: HttpServer,
    /// Configures a gRPC server.
    #[block(unused = "this component serves nothing over gRPC")]
    grpc: Option<GrpcServer>,
    /// Selects the request header that holds the tenant ID. Without this block, data has no tenant.
    /// Corten extension.
    #[block]
    tenant: Option<TenantBlock>,
}

/// A remote write protobuf message.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtobufMessage {
    /// Remote write 1.0.
    #[keyword("prometheus.WriteRequest")]
    V1,
    /// Remote write 2.0.
    #[keyword("io.prometheus.write.v2.Request")]
    V2,
}

impl ProtobufMessage {
    pub(super) fn version(self) -> Version {
        match self {
            Self::V1 => Version::V1,
            Self::V2 => Version::V2,
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.accepted_remote_write_protobuf_messages.is_empty() {
            let why = "must contain at least one message";
            return Err(ArgumentError::new(
                "accepted_remote_write_protobuf_messages",
                why,
            ));
        }
        Ok(())
    }
}

/// The `prometheus.receive_http` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that an invalid one fails the reload.
        arguments.http.server()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        TenantRole::of_receiver(arguments.tenant.is_some())
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        self.arguments.http.address().into_iter().collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let http = &self.arguments.http;
        let tenant = self.arguments.tenant.as_ref();
        let outputs = fanout(&self.arguments.forward_to).for_component(&self.ctx);
        let is_default = self.arguments.clustering.is_none();
        let clustering = self.arguments.clustering.clone();
        let clustering = Some(clustering.unwrap_or(ClusteringBlock::OMITTED));
        let router = clustering.filter(|block| block.enabled).and_then(|block| {
            let is_balancing = self.ctx.services().cluster().workload().is_counting();
            let series_by = block.series_by(is_balancing);
            let outputs = KeyedSeriesOutput::new(&self.ctx, series_by.clone(), outputs.clone());
            let (shards, outputs) = (SeriesShards { series_by }, Arc::new(outputs));
            let intake = Intake::new(&self.ctx);
            let router = ShardRouter::new(shards, &self.ctx, intake, outputs, [Signal::Metrics])?;
            Some(router.by_default(is_default))
        });
        let _registration = router.as_ref().map(ShardRouter::register);
        let push_ingest = PushIngest::new(&self.ctx, Signal::Metrics, http, tenant, outputs)?;
        let service = RemoteWriteService::new(&self.arguments, push_ingest, router, &self.ctx);
        http.serve(&self.ctx, service, stop).await
    }
}
