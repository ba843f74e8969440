//! Receives events of Fluentd and Fluent Bit by the Forward protocol.
//!
//! Senders that want to hear it (`require_ack_response` of Fluentd, `Require_ack_response` of Fluent Bit) are told when
//! their events are on disk. For the others events are on disk before more is read from a connection.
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
use common::{
    clock,
    outlet::{Drops, Outlet},
    senders::{self, Reader, Service, Way},
};
use engine::{
    batch::{Codec, Otlp, Payload, Reservation},
    graph::{self, ComponentContext},
    net::{Address, listener::has_port, tls::Encryption},
};
use protos::{
    Budget, Signal,
    fluent::{self, Scan},
};
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;

use super::super::{ConsumerHandle, DebugMetrics, Output, failures::Failures};

/// Bytes that an event may have, compressed and not.
const EVENT_BYTES_MAX: u64 = 64 << 20;

/// Bytes of an event for which no memory is asked.
const FREE_BYTES: usize = 1 << 20;

/// How long a connection may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Where to listen.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port`, or `unix://` and the path of a socket. Heartbeats are answered at the same port.
    #[attr]
    endpoint: String,
    /// Where the records go.
    #[block]
    output: Logs,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Where the records go.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Logs {
    /// Who takes them.
    #[attr(default)]
    logs: Vec<ConsumerHandle>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.address() {
            Address::Tcp(address) if !has_port(&address) => {
                let why = format!("is {address:?}, and neither host:port nor unix://PATH");
                Err(("endpoint", why))
            }
            _ => Ok(()),
        }
    }

    fn address(&self) -> Address {
        match self.endpoint.strip_prefix("unix://") {
            Some(path) => Address::Unix(path.into()),
            None if self.endpoint.starts_with('/') => Address::Unix((&self.endpoint).into()),
            None => Address::Tcp(self.endpoint.clone()),
        }
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A listener.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (ctx, address) = (&self.ctx, self.arguments.address());
        let output = Output {
            logs: self.arguments.output.logs.clone(),
            ..Output::default()
        };
        let listener = Arc::new(Listener {
            way: Way {
                encryption: Encryption::from(None),
                memory: ctx.services().memory().clone(),
                outlet: Outlet::to(ctx, output.outputs(ctx).of(Signal::Logs).clone()),
            },
            component: ctx.id().clone(),
            failures: Failures::default(),
        });
        let listeners = ctx.services().listeners();
        let socket = listeners.open(&address).await?;
        let heartbeats = match &address {
            Address::Tcp(address) => Some(listeners.open(&Address::Udp(address.clone())).await?),
            _ => None,
        };
        let beating = async {
            match heartbeats.as_ref().and_then(|socket| socket.datagrams()) {
                Some(socket) => beat(socket).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = senders::serve(listener, socket, stop) => {}
            () = beating => {}
        }
        Ok(())
    }
}

/// Tells senders that somebody is there.
async fn beat(socket: &UdpSocket) {
    let mut buffer = [0; 16];
    loop {
        match socket.recv_from(&mut buffer).await {
            // Who does not hear it asks again.
            Ok((_, sender)) => drop(socket.send_to(&[0], sender).await),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

struct Listener {
    way: Way,
    component: Arc<str>,
    failures: Failures,
}

impl Service for Listener {
    type Reader = Connection;

    fn way(&self) -> &Way {
        &self.way
    }

    async fn connection(self: &Arc<Self>, _: [Option<SocketAddr>; 2]) -> Connection {
        Connection {
            listener: self.clone(),
            buffer: Vec::new(),
            held: None,
            scan: Scan::default(),
            body: Vec::new(),
            records: 0,
            answer: Vec::new(),
            is_lost: false,
        }
    }

    fn idle_timeout(&self) -> Duration {
        IDLE_TIMEOUT
    }
}

/// Events of one connection.
struct Connection {
    listener: Arc<Listener>,
    buffer: Vec<u8>,
    /// The memory of a large event that is not there as a whole.
    held: Option<Reservation>,
    scan: Scan,
    /// A request with the records that were not handed on yet.
    body: Vec<u8>,
    records: u64,
    answer: Vec<u8>,
    is_lost: bool,
}

impl Connection {
    /// Reads the events that are there as a whole.
    fn events(&mut self) -> Result<(), String> {
        let mut start = 0;
        loop {
            let rest = &self.buffer[start..];
            let end = self.scan.end(rest).map_err(|error| error.to_string())?;
            let Some(end) = end else {
                break;
            };
            let now = clock::nanoseconds();
            let event = fluent::event(&rest[..end], now, &Budget::default(), inflate);
            let event = event.map_err(|error| error.to_string())?;
            self.body.extend(event.body);
            self.records += event.records;
            self.answer.extend(event.answer.into_iter().flatten());
            self.scan = Scan::default();
            start += end;
        }
        self.buffer.drain(..start);
        self.held = None;
        let bytes = self.buffer.len();
        if bytes as u64 > EVENT_BYTES_MAX {
            let why =
                format!("an event has more than {EVENT_BYTES_MAX} bytes: make chunks smaller");
            return Err(why);
        }
        if bytes > FREE_BYTES {
            let held = self.listener.way.memory.reserve(bytes as u64);
            self.held = Some(held.map_err(|exhausted| exhausted.to_string())?);
        }
        Ok(())
    }
}

fn inflate(name: &str, bytes: &[u8]) -> Result<Vec<u8>, String> {
    let codec = Codec::from_content_encoding(name);
    let codec = codec.ok_or_else(|| format!("the compression {name:?} is not supported"))?;
    let plain = codec.decompress(&Bytes::copy_from_slice(bytes), EVENT_BYTES_MAX);
    plain.map(Vec::from).map_err(|error| error.to_string())
}

impl Reader for Connection {
    fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    fn read(&mut self, _has_more: bool, _is_over: bool) {
        if let Err(why) = self.events() {
            let Listener {
                component,
                failures,
                ..
            } = &*self.listener;
            if let Some(times) = failures.count("events", tokio::time::Instant::now()) {
                let component = &**component;
                tracing::warn!(component, times, "a connection is closed: {why}");
            }
            self.is_lost = true;
        }
    }

    fn take(&mut self) -> (Payload, Drops) {
        let (body, records) = (
            std::mem::take(&mut self.body),
            std::mem::take(&mut self.records),
        );
        let otlp = Otlp::plain(Signal::Logs, records, body.into());
        (Payload::Otlp(otlp), Drops::new())
    }

    fn answer(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.answer)
    }

    fn is_lost(&self) -> bool {
        self.is_lost
    }
}

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    #[test]
    fn endpoints_are_sockets_of_both_kinds() {
        let read = |endpoint: &str| {
            decode::<Arguments>(&format!("endpoint = \"{endpoint}\"\noutput {{ }}"))
        };
        for (endpoint, expected) in [
            (":24224", Address::Tcp(":24224".to_owned())),
            (
                "unix:///run/fluent.sock",
                Address::Unix("/run/fluent.sock".into()),
            ),
            ("/run/fluent.sock", Address::Unix("/run/fluent.sock".into())),
        ] {
            assert_eq!(read(endpoint).unwrap().address(), expected);
        }
        assert!(read("localhost").unwrap_err().contains("unix://PATH"));
    }
}
