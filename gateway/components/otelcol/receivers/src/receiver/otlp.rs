//! Receives OTLP over gRPC and HTTP, and responds once the data is on disk.
//!
//! ```alloy
//! otelcol.receiver.otlp "default" {
//!     grpc { }
//!
//!     http { }
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!         traces  = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod arguments;
mod http;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::Signal,
    graph::{self, ComponentContext, ComponentError, ErrorContext, TenantRole},
    ingest::Intake,
    net::{ListenAddress, Listener, ServerConfig, cors::CorsPolicy},
};
use otelcol_shared::{AuthHandler, output::SignalRouter, sharding::ShardRouter};
use support::identity::ClientIdentifier;
use tokio_util::sync::CancellationToken;

use self::http::HttpService;
use super::{
    admission::{BodyFormat, RequestAdmission},
    clustering::ReceiverRouting,
    grpc::{GrpcService, UnaryMethod},
    http::HttpIngest,
};

pub use super::clustering::ClusteringBlock;
pub use arguments::{Arguments, GrpcServerBlock, HttpServerBlock};

/// The default `max_connection_age` in a cluster. With the jitter, a new node behind a TCP load
/// balancer has its share of the clients within two minutes.
const CLUSTER_CONNECTION_AGE: Duration = Duration::from_secs(90);
pub use support::tenant::TenantBlock;

/// The `Export` method of each OTLP service.
const METHODS: [(&str, Signal); 4] = [
    (
        "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
        Signal::Logs,
    ),
    (
        "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        Signal::Metrics,
    ),
    (
        "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        Signal::Traces,
    ),
    (protos::profiles::GRPC_PATH, Signal::Profiles),
];

/// The `otelcol.receiver.otlp` component: a gRPC server, an HTTP server, or both.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let component = Self { arguments, ctx };
        // Check certificates, handlers and header names now, so that an invalid one fails the
        // reload.
        component.grpc()?;
        component.http()?;
        Ok(component)
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        let grpc = arguments
            .grpc
            .iter()
            .any(|server| server.settings.include_metadata);
        let http = arguments
            .http
            .iter()
            .any(|server| server.settings.include_metadata);
        TenantRole::of_receiver(grpc || http || arguments.tenant.is_some())
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        let grpc = self.arguments.grpc.iter().flat_map(|grpc| grpc.address());
        let http = self.arguments.http.iter().flat_map(|http| http.address());
        grpc.chain(http).collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let shard_router = self.shard_router(&self.outputs());
        let _registration = shard_router.as_ref().map(ShardRouter::register);
        let grpc = open_listener(&self.ctx, self.grpc()?).await?;
        let http = open_listener(&self.ctx, self.http()?).await?;
        let cors = match &self.arguments.http {
            Some(http) => http.settings.cors_policy()?,
            None => CorsPolicy::default(),
        };
        let serve_grpc = async {
            if let Some((listener, server, service)) = grpc {
                service.serve(server, listener, stop.clone()).await;
            }
        };
        let serve_http = async {
            if let Some((listener, server, service)) = http {
                server
                    .serve_receiver(listener, service.into_service(), cors, stop.clone())
                    .await;
            }
        };
        tokio::join!(serve_grpc, serve_http);
        Ok(())
    }
}

/// A configured server that is not listening yet.
type Ready<S> = (ListenAddress, ServerConfig, S);

async fn open_listener<S>(
    ctx: &ComponentContext,
    ready: Option<Ready<S>>,
) -> Result<Option<(Listener, ServerConfig, S)>, ComponentError> {
    let Some((address, server, service)) = ready else {
        return Ok(None);
    };
    Ok(Some((ctx.listen(&address).await?, server, service)))
}

impl Component {
    fn grpc(&self) -> Result<Option<Ready<GrpcService>>, ComponentError> {
        let Some(grpc) = &self.arguments.grpc else {
            return Ok(None);
        };
        let settings = &grpc.settings;
        let mut server = settings.server().context("grpc")?;
        if settings
            .keepalive
            .server_parameters
            .max_connection_age
            .is_none()
        {
            server.limits.age = self.default_connection_age();
        }
        let identification =
            self.identification(settings.auth.as_ref(), settings.include_metadata)?;
        let methods = METHODS.map(|(path, signal)| UnaryMethod {
            path,
            signal,
            format: BodyFormat::Protobuf,
        });
        let service = GrpcService::new(settings, self.admission(), identification, methods.into());
        let service = service.with_reflection(opentelemetry_proto::DESCRIPTORS)?;
        Ok(Some((grpc.address()?, server, service)))
    }

    fn http(&self) -> Result<Option<Ready<HttpService>>, ComponentError> {
        let Some(http) = &self.arguments.http else {
            return Ok(None);
        };
        let settings = &http.settings;
        let mut server = settings.server().context("http")?;
        if settings.max_connection_age.is_none() {
            server.limits.age = self.default_connection_age();
        }
        let identification =
            self.identification(settings.auth.as_ref(), settings.include_metadata)?;
        let ingest = HttpIngest::new(settings, self.admission(), identification).context("http")?;
        Ok(Some((
            http.address()?,
            server,
            HttpService::new(http, ingest),
        )))
    }

    fn default_connection_age(&self) -> Option<Duration> {
        let is_clustered = self.ctx.services().cluster().is_clustered();
        is_clustered.then_some(CLUSTER_CONNECTION_AGE)
    }

    fn admission(&self) -> RequestAdmission {
        let outputs = self.outputs();
        RequestAdmission {
            ctx: self.ctx.clone(),
            intake: Intake::with_own_buffers(&self.ctx),
            guarded: support::tenant_admission::guard(&self.ctx, outputs.clone()),
            shard_router: self.shard_router(&outputs),
            outputs,
            memory: self.ctx.services().memory().clone(),
        }
    }

    fn outputs(&self) -> SignalRouter {
        self.arguments.output.outputs(&self.ctx)
    }

    fn shard_router(&self, outputs: &SignalRouter) -> Option<ShardRouter> {
        ReceiverRouting::from_block(self.arguments.clustering.as_ref())?.router(&self.ctx, outputs)
    }

    fn identification(
        &self,
        auth: Option<&AuthHandler>,
        include_metadata: bool,
    ) -> Result<ClientIdentifier, ComponentError> {
        let tenant = self.arguments.tenant.as_ref().map(TenantBlock::name);
        Ok(ClientIdentifier::new(
            auth,
            include_metadata,
            tenant.transpose()?,
        )?)
    }
}
