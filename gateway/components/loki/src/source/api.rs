//! Takes lines that are pushed to it as to Loki, and answers when they are on disk.
//!
//! It has the paths of Loki: `/loki/api/v1/push` for push requests, `/otlp/v1/logs` for OTLP, which Alloy's has
//! not; and `/loki/api/v1/raw` for lines of text.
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
mod push;
mod service;
mod sharding;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{
    blocks::http_server::{GrpcServer, HttpServer},
    meters::counter,
    sharding::{Clustering, ShardRouter},
};
use engine::{
    delivery::Intake,
    graph::{self, ComponentContext},
    relabel::Rules,
};
use service::Service;
use sharding::StreamShards;
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use crate::{LogsReceiver, fanout};

/// Where to listen, and what is done to what comes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the lines.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// How long requests under way may take to end when the component stops.
    #[attr(default = "30s", unused = "requests under way always end")]
    graceful_shutdown_timeout: Duration,
    /// Labels that each stream gets.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Bytes that a request may have once it is decompressed.
    #[attr(default = "100MiB")]
    max_send_message_size: ByteSize,
    /// What is done to the labels of each stream.
    #[attr(default)]
    relabel_rules: Rules,
    /// Whether the times in requests count, instead of the time at which they come.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Routes each stream to the cluster node that owns it, so that its entries reach Loki in order
    /// even if a load balancer spreads requests over the nodes. While an owner is unavailable,
    /// requests with its streams fail with a retryable status. Corten extension.
    #[block]
    clustering: Option<Clustering>,
    /// The server.
    #[block(default)]
    http: HttpServer,
    /// A second server.
    #[block(unused = "nothing would be served over gRPC")]
    grpc: Option<GrpcServer>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.max_send_message_size.0 == 0 {
            return Err(("max_send_message_size", "must be above zero".to_owned()));
        }
        Ok(())
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A server.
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
        arguments.http.address()?;
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let Arguments { http, .. } = &self.arguments;
        let clustering = self.arguments.clustering.as_ref();
        let router = clustering.filter(|block| block.enabled).and_then(|_| {
            let outputs = Arc::new(fanout(&self.arguments.forward_to).of(&self.ctx));
            let intake = Intake::new(&self.ctx);
            ShardRouter::new(
                StreamShards,
                &self.ctx,
                intake,
                outputs,
                [protos::Signal::Logs],
            )
        });
        let _registration = router.as_ref().map(ShardRouter::register);
        let service = Service {
            router,
            intake: Intake::new(&self.ctx),
            outputs: fanout(&self.arguments.forward_to).of(&self.ctx),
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
                "Log entries that were taken and handed on",
            ),
        };
        http.serve(&self.ctx, service, stop).await
    }
}
