//! Receives series by Prometheus's remote write, 1.0 and 2.0, and answers when the data is on disk.
//!
//! Series that break the rules are left out and answered with 400 and the number of what was written,
//! as the specification of 2.0 says; for what cannot be taken now the answer is always 503, because
//! Prometheus gives up what is answered with 429.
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

mod service;
mod sharding;

use std::sync::Arc;

use common::{
    blocks::http_server::{GrpcServer, HttpServer},
    entrance::PushIngest,
    sharding::{Clustering, ShardRouter},
    tenant::Tenant,
};
use engine::{
    batch::Signal,
    delivery::Intake,
    graph::{self, ComponentContext},
};
use protos::prometheus::Version;
use service::Service;
use sharding::SeriesShards;
use tokio_util::sync::CancellationToken;

use super::{MetricsReceiver, fanout};

/// Where to listen, and who takes the series.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the series.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Messages that are taken. In Alloy 2.0 is not among them unless it is named; Prometheus drops
    /// what a receiver does not know.
    #[attr(default = ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"])]
    accepted_remote_write_protobuf_messages: Vec<Message>,
    /// Whether what 2.0 says with each series of its type, help and unit is handed on. What 1.0 says
    /// of that is always handed on.
    #[attr(default = false)]
    append_metadata: bool,
    /// Whether types and units become labels.
    #[attr(
        default = false,
        unused = "series keep the labels with which they came"
    )]
    enable_type_and_unit_labels: bool,
    /// Routes each series to the cluster node that owns it, so that its samples reach the backend in
    /// order even if a load balancer spreads requests over the nodes. While an owner is unavailable,
    /// requests with its series fail with status 503 and must be retried. Corten extension.
    #[block]
    clustering: Option<Clustering>,
    /// Where to listen.
    #[block(default)]
    http: HttpServer,
    /// A second server.
    #[block(unused = "nothing would be served over gRPC")]
    grpc: Option<GrpcServer>,
    /// Where the tenant's name comes from. Without this block nobody has a tenant. Corten's own.
    #[block]
    tenant: Option<Tenant>,
}

/// A message of remote write.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    /// 1.0.
    #[keyword("prometheus.WriteRequest")]
    V1,
    /// 2.0.
    #[keyword("io.prometheus.write.v2.Request")]
    V2,
}

impl Message {
    /// The version that it is of.
    pub(super) fn version(self) -> Version {
        match self {
            Self::V1 => Version::V1,
            Self::V2 => Version::V2,
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.accepted_remote_write_protobuf_messages.is_empty() {
            let why = "must name at least one message";
            return Err(("accepted_remote_write_protobuf_messages", why.to_owned()));
        }
        Ok(())
    }
}

/// Nothing can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A server in front of a pipeline.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Certificates are tried here, so that a bad one changes nothing.
        arguments.http.server()?;
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (http, tenant) = (&self.arguments.http, self.arguments.tenant.as_ref());
        let outputs = fanout(&self.arguments.forward_to).of(&self.ctx);
        let clustering = self.arguments.clustering.as_ref();
        let router = clustering.filter(|block| block.enabled).and_then(|_| {
            let (intake, outputs) = (Intake::new(&self.ctx), Arc::new(outputs.clone()));
            ShardRouter::new(
                SeriesShards,
                &self.ctx,
                intake,
                outputs,
                [protos::Signal::Metrics],
            )
        });
        let _registration = router.as_ref().map(ShardRouter::register);
        let entrance = PushIngest::new(&self.ctx, Signal::Metrics, http, tenant, outputs)?;
        let service = Service::new(&self.arguments, entrance, router, &self.ctx);
        http.serve(&self.ctx, service, stop).await
    }
}
