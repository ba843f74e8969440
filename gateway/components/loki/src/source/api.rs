//! Receives log entries over Loki's push API, and responds once they are in the WAL.
//!
//! It serves `/loki/api/v1/push` for push requests, `/loki/api/v1/raw` for plain text lines, and
//! `/otlp/v1/logs` for OTLP, which Alloy's component does not support.
//!
//! ```alloy
//! loki.source.api "pushes" {
//!     forward_to = [loki.write.default.receiver]
//!
//!     http {
//!         listen_port = 3500
//!     }
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod otlp;
mod service;
mod sharding;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    graph::{self, ComponentContext, ComponentError, TenantRole},
    ingest::Intake,
    net::{ListenAddress, tenant::TENANT_HEADER},
    relabel::RelabelRules,
};
use service::PushService;
use sharding::StreamShards;
use support::{
    ArgumentError,
    blocks::http_server::{GrpcServer, HttpServer},
    component_metrics::counter,
    sharding::{ClusteringBlock, ShardRouter},
    tenant::TenantBlock,
    tenant_admission,
};
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use crate::{LogsReceiver, fanout};

/// The arguments of `loki.source.api`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// How long to wait for requests in flight when the component stops.
    #[attr(
        default = "30s",
        unused = "requests in flight always get 5 s to finish"
    )]
    graceful_shutdown_timeout: Duration,
    /// Labels to add to every stream.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Maximum size of a request after decompression.
    #[attr(default = "100MiB")]
    max_send_message_size: ByteSize,
    /// Relabeling rules to apply to every stream.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Whether to keep the timestamps in requests instead of using the time of arrival.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Routes each stream to the cluster node that owns it, so that its entries reach Loki in order
    /// even if a load balancer spreads requests over the nodes. While an owner is unavailable,
    /// requests with its streams fail with a retryable status. Corten extension.
    /// In a cluster, an omitted block means enabled where the later components need it and allow it.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Configures the HTTP server.
    #[block(default)]
    http: HttpServer,
    /// Configures the gRPC server.
    #[block(unused = "no API is served over gRPC")]
    grpc: Option<GrpcServer>,
    /// The header that names the tenant. Without this block it is `X-Scope-OrgID`. Specific to
    /// Corten.
    #[block]
    tenant: Option<TenantBlock>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.max_send_message_size.0 == 0 {
            return Err(ArgumentError::new(
                "max_send_message_size",
                "must be greater than zero",
            ));
        }
        Ok(())
    }
}

/// The `loki.source.api` component.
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
        arguments.http.address()?;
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
        let Arguments { http, .. } = &self.arguments;
        let tenant = self.arguments.tenant.as_ref();
        let tenant_header = tenant.map_or(Ok(TENANT_HEADER), TenantBlock::name)?;

        let clustering = self.arguments.clustering.as_ref();
        let router = clustering.is_none_or(|block| block.enabled).then(|| {
            let outputs = Arc::new(fanout(&self.arguments.forward_to).for_component(&self.ctx));
            let intake = Intake::new(&self.ctx);
            ShardRouter::new(
                StreamShards,
                &self.ctx,
                intake,
                outputs,
                [engine::batch::Signal::Logs],
            )
        });
        let router = router
            .flatten()
            .map(|router| router.by_default(clustering.is_none()));
        let _registration = router.as_ref().map(ShardRouter::register);

        let service = PushService {
            identification: http.identification(Some(tenant_header))?,
            router,
            intake: Intake::new(&self.ctx),
            outputs: tenant_admission::guard(
                &self.ctx,
                fanout(&self.arguments.forward_to).for_component(&self.ctx),
            ),
            memory: self.ctx.services().memory().clone(),
            labels: self.arguments.labels.clone().into_iter().collect(),
            rules: self.arguments.relabel_rules.clone(),
            keeps_time: self.arguments.use_incoming_timestamp,
            body_max: self.arguments.max_send_message_size.0,
            read_timeout: http.read_timeout(),
            write_timeout: http.write_timeout(),
            written: counter(
                &self.ctx,
                "loki_source_api_entries_written",
                "Number of log entries accepted and forwarded",
            ),
        };
        http.serve(&self.ctx, service, stop).await
    }
}
