//! Receives events from Fluentd and Fluent Bit over the Forward protocol.
//!
//! Senders that request acknowledgements (`require_ack_response` in Fluentd, `Require_ack_response`
//! in Fluent Bit) get them once their events are in the WAL. For other senders, events are written
//! before more is read from the connection.
//!
//! ```alloy
//! otelcol.receiver.fluentforward "default" {
//!     endpoint = "0.0.0.0:8006"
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

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{Codec, CodecError, MemoryBudget, OtlpPayload, Payload, Refusal},
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::{ListenAddress, listener::has_port, reservation::RequestReservation},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock, ServerTlsBlock};
use protos::{
    Budget, Signal,
    fluent::{self, Event, RecordBody, Scan},
};
use support::{
    ArgumentError, clock,
    rate_limited_log::RateLimitedLog,
    socket_listener::{self, LineProtocol, ListenerContext, StreamParser},
    source_output::{Drops, SourceOutput},
};
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;

/// Maximum size of an event, before and after decompression.
const EVENT_BYTES_MAX: u64 = 64 << 20;

/// The size up to which an event can be translated without a reservation.
const FREE_BYTES: usize = 1 << 20;

/// An event of up to `FREE_BYTES` may use this multiple of its size without a reservation. Most
/// senders do not wait for an acknowledgement, so closing their connection when memory is short
/// would lose data.
const FREE_GROWTH: usize = 16;

/// The ledger reason for data that cannot be decoded.
const INVALID: &str = "invalid";

/// How long a connection may be idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The arguments of `otelcol.receiver.fluentforward`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port`, or `unix://` followed by a socket path. UDP heartbeats are answered on the same
    /// port.
    #[attr]
    endpoint: String,
    /// Maximum number of open connections; 0 means 8192. At the limit, a new connection replaces
    /// the one that has been idle the longest. Specific to Corten.
    #[attr(default = 0)]
    max_connections: u32,
    /// Whether the body is the whole record as a map. By default, it is the field `log` or
    /// `message`, and the other fields become attributes. Specific to Corten.
    #[attr(default = false)]
    record_as_body: bool,
    /// TLS settings. Without this block, connections are not encrypted. Specific to Corten.
    #[block]
    tls: Option<ServerTlsBlock>,
    /// Configures where to send the records.
    #[block]
    output: LogsOutput,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Where to send log records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct LogsOutput {
    /// The consumers to send logs to.
    #[attr(default)]
    pub(super) logs: Vec<ConsumerHandle>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.address() {
            ListenAddress::Tcp(address) if !has_port(&address) => {
                let why = format!("is {address:?}, but must be host:port or unix://PATH");
                Err(ArgumentError::new("endpoint", why))
            }
            _ => Ok(()),
        }
    }

    fn address(&self) -> ListenAddress {
        match self.endpoint.strip_prefix("unix://") {
            Some(path) => ListenAddress::Unix(path.into()),
            None if self.endpoint.starts_with('/') => ListenAddress::Unix((&self.endpoint).into()),
            None => ListenAddress::Tcp(self.endpoint.clone()),
        }
    }
}

/// The `otelcol.receiver.fluentforward` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsDefault
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        let address = self.arguments.address();
        let heartbeats = match &address {
            ListenAddress::Tcp(endpoint) => Some(ListenAddress::Udp(endpoint.clone())),
            _ => None,
        };
        [address].into_iter().chain(heartbeats).collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let ctx = &self.ctx;
        let address = self.arguments.address();
        let output = OutputBlock {
            logs: self.arguments.output.logs.clone(),
            ..OutputBlock::default()
        };
        let listener = Arc::new(ForwardListener {
            context: ListenerContext {
                encryption: super::tcplog::load_tls(self.arguments.tls.as_ref())?,
                memory: ctx.services().memory().clone(),
                output: SourceOutput::to(ctx, output.outputs(ctx).for_signal(Signal::Logs).clone())
                    .for_default_tenant()
                    .counted_in_batches(),
            },
            component: ctx.id().clone(),
            body: if self.arguments.record_as_body {
                RecordBody::Record
            } else {
                RecordBody::Message
            },
            failures: RateLimitedLog::for_component(ctx),
        });

        let socket = ctx.listen(&address).await?;
        let heartbeats = match &address {
            ListenAddress::Tcp(address) => {
                Some(ctx.listen(&ListenAddress::Udp(address.clone())).await?)
            }
            _ => None,
        };

        let beating = async {
            match heartbeats.as_ref().and_then(|socket| socket.datagrams()) {
                Some(socket) => respond_to_heartbeats(socket).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = socket_listener::serve(listener, socket, self.arguments.max_connections, stop) => {}
            () = beating => {}
        }
        Ok(())
    }
}

/// Responds to UDP heartbeats.
async fn respond_to_heartbeats(socket: &UdpSocket) {
    let mut buffer = [0; 16];
    loop {
        match socket.recv_from(&mut buffer).await {
            // A sender that gets no response tries again.
            Ok((_, sender)) => drop(socket.send_to(&[0], sender).await),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

struct ForwardListener {
    context: ListenerContext,
    body: RecordBody,
    component: Arc<str>,
    failures: RateLimitedLog,
}

impl LineProtocol for ForwardListener {
    type Reader = ForwardConnection;

    fn context(&self) -> &ListenerContext {
        &self.context
    }

    async fn connection(self: &Arc<Self>, _: [Option<SocketAddr>; 2]) -> ForwardConnection {
        ForwardConnection {
            listener: self.clone(),
            buffer: Vec::new(),
            translated: RequestReservation::new(self.context.memory.clone()),
            dropped: Drops::new(),
            scan: Scan::default(),
            body: Vec::new(),
            records: 0,
            acks: Vec::new(),
            is_lost: false,
        }
    }

    fn idle_timeout(&self) -> Duration {
        IDLE_TIMEOUT
    }
}

/// The state of one connection.
struct ForwardConnection {
    listener: Arc<ForwardListener>,
    buffer: Vec<u8>,
    /// The memory of `body`, as far as it exceeds `FREE_GROWTH`. It is released once the records
    /// are durable.
    translated: RequestReservation,
    /// The drops that are not in the ledger yet. An event that cannot be decoded counts as one record.
    dropped: Drops,
    scan: Scan,
    /// An OTLP request with the records that are not forwarded yet.
    body: Vec<u8>,
    records: u64,
    acks: Vec<u8>,
    is_lost: bool,
}

impl ForwardConnection {
    /// Translates all complete events in the buffer.
    fn events(&mut self, is_over: bool) -> Result<(), Refusal> {
        let mut start = 0;
        loop {
            let rest = &self.buffer[start..];
            let end = self
                .scan
                .end(rest)
                .map_err(|error| Refusal::invalid(INVALID, error.to_string()))?;
            let Some(end) = end else {
                break;
            };

            let memory = &self.listener.context.memory;
            let event = translate_event(
                &rest[..end],
                self.listener.body,
                memory,
                &mut self.translated,
            )?;
            if let Some(reason) = &event.reason {
                self.listener.failures.warn(
                    &self.listener.component,
                    "records",
                    format_args!("skipping invalid Fluent Forward data: {reason}"),
                );
            }

            if event.dropped > 0 {
                *self.dropped.entry(INVALID).or_default() += event.dropped;
            }
            self.body.extend(event.body);
            self.records += event.records;
            self.acks.extend(event.answer.into_iter().flatten());
            self.scan = Scan::default();
            start += end;
        }

        self.buffer.drain(..start);
        if self.buffer.len() as u64 > EVENT_BYTES_MAX {
            let why = format!(
                "an event is larger than {EVENT_BYTES_MAX} bytes: reduce the sender's \
                     chunk size"
            );
            return Err(Refusal::invalid("too_large", why));
        }
        if is_over && !self.buffer.is_empty() {
            return Err(Refusal::invalid(INVALID, "the last event is incomplete"));
        }
        Ok(())
    }
}

/// Translates one event. Unless the event is small and expands little, its output is charged to
/// `reservation`.
fn translate_event(
    event: &[u8],
    body: RecordBody,
    memory: &MemoryBudget,
    reservation: &mut RequestReservation,
) -> Result<Event, Refusal> {
    let run = |budget: &Budget| {
        let mut inflated = RequestReservation::new(memory.clone());
        // Anything but a short array is another protocol. Decompression can fail for lack of memory, and
        // closing the connection then makes the client retry.
        let mut can_skip = matches!(event, [0x90..=0x9f, ..]);
        let inflate = |name: &str, bytes: &[u8]| {
            let codec = Codec::from_content_encoding(name);
            let codec =
                codec.ok_or_else(|| format!("the compression {name:?} is not supported"))?;
            inflate_entries(codec, bytes, &mut inflated).map_err(|error| {
                can_skip &= matches!(error, CodecError::Corrupt { .. });
                error.to_string()
            })
        };
        match fluent::event_with_body(event, clock::log_time, body, budget, inflate) {
            Err(error) if can_skip && !error.is_limit() => Ok(Event {
                dropped: 1,
                reason: Some(error),
                ..Event::default()
            }),
            result => result,
        }
    };

    if event.len() <= FREE_BYTES {
        let budget = Budget {
            heap: (event.len() * FREE_GROWTH) as u64,
            ..Budget::default()
        };
        match run(&budget) {
            Err(error) if error.is_memory_limit() => {}
            result => return result.map_err(|error| Refusal::invalid(INVALID, error.to_string())),
        }
    }

    let held = reservation.bytes();
    let translated = reservation.translate(event.len(), run);
    let bytes = translated.as_ref().map_or(0, |event| event.body.len());
    reservation.shrink_to(held + bytes as u64);
    translated
}

fn inflate_entries(
    codec: Codec,
    bytes: &[u8],
    reservation: &mut RequestReservation,
) -> Result<Vec<u8>, CodecError> {
    let bytes = Bytes::copy_from_slice(bytes);
    let inflated = codec.inflate(&bytes, EVENT_BYTES_MAX, &mut |bytes| {
        reservation.try_grow(bytes)
    })?;
    Ok(inflated.bytes.into())
}

impl StreamParser for ForwardConnection {
    fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    fn parsed_bytes(&mut self) -> usize {
        self.buffer.len().min(FREE_BYTES) * FREE_GROWTH
    }

    fn read(&mut self, _has_more: bool, is_over: bool) {
        if let Err(why) = self.events(is_over) {
            *self.dropped.entry(why.reason).or_default() += 1;
            let ForwardListener {
                component,
                failures,
                ..
            } = &*self.listener;
            failures.warn(
                component,
                "events",
                format_args!("closing a Fluent Forward connection: {why}"),
            );
            self.is_lost = true;
        }
    }

    fn take(&mut self) -> (Payload, Drops) {
        let body = std::mem::take(&mut self.body);
        let records = std::mem::take(&mut self.records);
        let otlp = OtlpPayload::plain(Signal::Logs, records, body.into());
        (Payload::Otlp(otlp), std::mem::take(&mut self.dropped))
    }

    fn respond(&mut self) -> Vec<u8> {
        self.translated.shrink_to(0);
        std::mem::take(&mut self.acks)
    }

    fn is_lost(&self) -> bool {
        self.is_lost
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn endpoint_is_tcp_or_a_unix_socket() {
        let read = |endpoint: &str| {
            decode::<Arguments>(&format!("endpoint = \"{endpoint}\"\noutput {{ }}"))
        };
        for (endpoint, expected) in [
            (":24224", ListenAddress::Tcp(":24224".to_owned())),
            (
                "unix:///run/fluent.sock",
                ListenAddress::Unix("/run/fluent.sock".into()),
            ),
            (
                "/run/fluent.sock",
                ListenAddress::Unix("/run/fluent.sock".into()),
            ),
        ] {
            assert_eq!(read(endpoint).unwrap().address(), expected);
        }
        assert!(read("localhost").unwrap_err().contains("unix://PATH"));
    }
}
