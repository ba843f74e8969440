//! Receives events from Filebeat and other Beats over the Lumberjack v2 protocol.
//!
//! Point a Beat's `output.logstash` at this receiver. A window of events is acknowledged once it is
//! in the WAL. During backpressure the receiver sends keep-alives, so that the Beat waits. If the
//! memory budget is used up, it closes the connection, and the Beat sends the window again.
//!
//! The event becomes the record's body, as a map, and `@timestamp` also sets the record's time.
//! `@metadata` moves to the attribute of that name. With a `tenancy` block, the tenant comes from the
//! client certificate or from `default_tenant`.
//!
//! This component is tested with the pylogbeat client, but not with Elastic's Beats.
//!
//! ```alloy
//! otelcol.receiver.beats "default" {
//!     endpoint = "0.0.0.0:5044"
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod connection;

use std::{sync::Arc, time::Duration};

use connection::BeatsListener;
use engine::{
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::{
        ListenAddress, accept::accept_evicting, connection_memory::ConnectionCost,
        listener::has_port, server::connection_limit, tls::ServerTls,
    },
};
use otelcol_shared::ServerTlsBlock;
use support::ArgumentError;
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use super::fluentforward::LogsOutput;

/// The arguments of `otelcol.receiver.beats`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The `host:port` to listen on.
    #[attr(default = "localhost:5044")]
    endpoint: String,
    /// How often to send a keep-alive while a window is not acknowledged. It must be shorter than
    /// the clients' `timeout`.
    #[attr(default = "3s")]
    keepalive_interval: Duration,
    /// Maximum number of open connections; 0 means 8192. At the limit, a new connection replaces
    /// the one that has been idle the longest.
    #[attr(default = 0)]
    max_connections: u32,
    /// Maximum size of a compressed frame after decompression. A larger one closes the connection.
    /// Frames are decompressed as a stream, so this limits CPU time and not memory.
    #[attr(default = "1GiB")]
    max_decompressed_size: ByteSize,
    /// Maximum size of an event. A larger one is refused. An event also needs a `--memory.limit`
    /// of 28 times its size, or more if it has many fields.
    #[attr(default = "16MiB")]
    max_event_size: ByteSize,
    /// Whether to acknowledge and discard an event that is too large or is not a JSON object. By
    /// default, one that is too large is refused and the Beat retries it, and the text of an invalid
    /// one is stored in `message`, with the cause in `error.message`. Discarded events count as refused.
    #[attr(default = false)]
    skip_invalid_events: bool,
    /// TLS settings. Without this block, connections are not encrypted.
    #[block]
    tls: Option<ServerTlsBlock>,
    /// Configures where to send the records.
    #[block]
    output: LogsOutput,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if !has_port(&self.endpoint) {
            let why = format!("is {:?}, but must be host:port", self.endpoint);
            return Err(ArgumentError::new("endpoint", why));
        }
        for (name, is_zero) in [
            ("keepalive_interval", self.keepalive_interval.is_zero()),
            (
                "max_decompressed_size",
                self.max_decompressed_size.bytes() == 0,
            ),
            ("max_event_size", self.max_event_size.bytes() == 0),
        ] {
            if is_zero {
                return Err(ArgumentError::new(name, "must be greater than zero"));
            }
        }
        Ok(())
    }

    fn load_tls(&self) -> Result<Option<ServerTls>, ComponentError> {
        Ok(self
            .tls
            .as_ref()
            .map(|tls| tls.server_with_alpn(&[]))
            .transpose()?)
    }
}

/// The `otelcol.receiver.beats` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.load_tls()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsUnderPolicy
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        vec![ListenAddress::Tcp(self.arguments.endpoint.clone())]
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let listener = Arc::new(BeatsListener::new(&self.arguments, &self.ctx)?);
        let address = ListenAddress::Tcp(self.arguments.endpoint.clone());
        let socket = self.ctx.listen(&address).await?;
        let cost = ConnectionCost::ACKNOWLEDGED_SOCKET.with_tls(listener.tls.is_some());
        let serve = move |stream, activity, stop| listener.clone().serve(stream, activity, stop);
        accept_evicting(
            socket,
            connection_limit(self.arguments.max_connections),
            cost,
            stop,
            serve,
        )
        .await;
        Ok(())
    }
}
