//! Receives profiles through Pyroscope's push API and `/ingest`, and responds once they are on
//! disk.
//!
//! `/ingest` accepts all formats (pprof, JFR, folded stacks, tree, trie, lines, speedscope) and
//! forwards them unchanged. The push API supports Connect, gRPC and gRPC-Web. Debug information is
//! not accepted; send it directly to Pyroscope.
//!
//! Pushed profiles must be pprof. Each is decompressed and validated before it is acknowledged.
//!
//! ```alloy
//! pyroscope.receive_http "default" {
//!     forward_to = [pyroscope.write.default.receiver]
//!
//!     http {
//!         listen_port = 4041
//!     }
//! }
//!
//! pyroscope.write "default" {
//!     endpoint {
//!         url = "http://pyroscope:4040"
//!     }
//! }
//! ```

mod protocol;
mod push;
mod service;

use std::sync::Arc;

use engine::{
    batch::Signal,
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::ListenAddress,
};
use service::IngestService;
use support::{
    blocks::http_server::{GrpcServer, HttpServer},
    push_ingest::PushIngest,
    tenant::TenantBlock,
};
use tokio_util::sync::CancellationToken;

use super::{ProfilesReceiver, fanout};

/// Arguments of `pyroscope.receive_http`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to forward profiles to.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    /// Where to listen.
    #[block(default)]
    http: HttpServer,
    /// A second server.
    #[block(unused = "this component has no separate gRPC server")]
    grpc: Option<GrpcServer>,
    /// Configures how the tenant is determined. Without this block, requests have no tenant. Corten
    /// extension.
    #[block]
    tenant: Option<TenantBlock>,
}

/// The `pyroscope.receive_http` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load certificates here so that an invalid one fails the reload.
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
        let push_ingest = PushIngest::new(&self.ctx, Signal::Profiles, http, tenant, outputs)?;
        http.serve(&self.ctx, IngestService { push_ingest }, stop)
            .await
    }
}
