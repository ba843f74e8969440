//! Receives profiles as Pyroscope does, by its push API and by `/ingest`, and answers when they are on
//! disk.
//!
//! What comes by `/ingest` may be in any of its forms (pprof, JFR, folded stacks, tree, trie, lines,
//! speedscope), and goes on as it is. The push API is there over Connect, gRPC and gRPC-Web. Debug
//! information is not taken: it is sent to Pyroscope itself.
//!
//! What is pushed has to be in pprof's form. Of a compressed profile of 4 KiB or more, the beginning and the
//! length are checked, and all of it with `--storage.deduplication-window`. One that is damaged further in is
//! refused by Pyroscope, and becomes a dead letter.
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
mod query;
mod service;

use std::sync::Arc;

use common::{
    blocks::http_server::{GrpcServer, HttpServer},
    entrance::PushIngest,
    tenant::Tenant,
};
use push::Depth;
use service::Service;
use tokio_util::sync::CancellationToken;

use super::{ProfilesReceiver, fanout};
use crate::{
    batch::Signal,
    graph::{self, ComponentContext},
};

/// Where to listen, and who takes the profiles.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Who takes the profiles.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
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
        let entrance = PushIngest::new(&self.ctx, Signal::Profiles, http, tenant, outputs)?;
        let depth = match self.ctx.services().remembers_requests() {
            true => Depth::Whole,
            false => Depth::Ends,
        };
        http.serve(&self.ctx, Service { entrance, depth }, stop)
            .await
    }
}
