//! Passes the lines from a socket to the aggregator, and forwards its metrics.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{OtlpPayload, Payload},
    graph::ComponentContext,
    net::{Listener, tls::ServerTlsHandle},
};
use parking_lot::{Mutex, MutexGuard};
use protos::Signal;
use support::{
    ArgumentError,
    rate_limited_log::RateLimitedLog,
    socket_listener::{self, DatagramParser, LineProtocol, ListenerContext, StreamParser},
    source_output::{AttachedState, Drops, PipelineRefused, SourceOutput},
};
use tokio::{
    net::UnixDatagram,
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{Arguments, aggregator::StatsdAggregator};

/// The maximum size of a UDP packet, and of an incomplete line of a connection.
const LINE_BYTES_MAX: usize = 64 << 10;

/// How long a stopping receiver waits for its last interval to become durable.
const STOP_GRACE: Duration = Duration::from_secs(5);

const RECEIVE_BACKOFF: Duration = Duration::from_millis(100);

const IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

pub(super) struct StatsdListener {
    aggregator: Mutex<StatsdAggregator>,
    context: ListenerContext,
    component: Arc<str>,
    failures: RateLimitedLog,
}

impl StatsdListener {
    pub(super) fn new(
        arguments: &Arguments,
        ctx: &ComponentContext,
    ) -> Result<Self, ArgumentError> {
        let output = SourceOutput::to(
            ctx,
            arguments
                .output
                .outputs(ctx)
                .for_signal(Signal::Metrics)
                .clone(),
        )
        .for_default_tenant()
        .without_backpressure();
        Ok(Self {
            aggregator: Mutex::new(StatsdAggregator::new(arguments, output.buffer_charge())?),
            context: ListenerContext {
                encryption: ServerTlsHandle::from(None),
                memory: ctx.services().memory().clone(),
                output,
            },
            component: ctx.id().clone(),
            failures: RateLimitedLog::for_component(ctx),
        })
    }

    fn lock_aggregator(&self) -> MutexGuard<'_, StatsdAggregator> {
        self.aggregator.lock()
    }

    pub(super) async fn receive(self: &Arc<Self>, socket: Listener, stop: CancellationToken) {
        if socket.datagrams().is_some() {
            let reader = PacketReader {
                listener: self.clone(),
                packets: 0,
            };
            socket_listener::receive(&**self, reader, &socket, &stop).await;
        } else if let Some(unix) = socket.unix_datagrams() {
            stop.run_until_cancelled(self.receive_unixgrams(unix)).await;
        } else {
            socket_listener::serve(self.clone(), socket, 0, stop).await;
        }
    }

    async fn receive_unixgrams(&self, socket: &UnixDatagram) {
        let mut buffer = vec![0; LINE_BYTES_MAX];
        loop {
            match socket.recv(&mut buffer).await {
                Ok(length) => self.add_lines(&buffer[..length], None),
                Err(error) => {
                    self.failures.warn(
                        &self.component,
                        "receive",
                        format_args!("failed to receive from the Unix socket: {error}"),
                    );
                    sleep(RECEIVE_BACKOFF).await;
                }
            }
        }
    }

    pub(super) async fn flush_until(&self, closed: &CancellationToken, period: Duration) {
        let mut ticks = interval_at(Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while closed.run_until_cancelled(ticks.tick()).await.is_some() {
            self.flush(closed).await;
        }
        self.flush(closed).await;
    }

    async fn flush(&self, closed: &CancellationToken) {
        let (payload, drops) = self.lock_aggregator().take_metrics();
        let points = payload.items();
        if points == 0 && drops.is_empty() {
            return;
        }

        let output = &self.context.output;
        let attached = AttachedState {
            drops,
            ..AttachedState::default()
        };
        let deadline = async {
            closed.cancelled().await;
            sleep(STOP_GRACE).await;
        };
        tokio::select! {
            result = output.forward(payload, attached) => result.unwrap_or_else(PipelineRefused::skip),
            () = deadline => output.refused("stopped", points),
        }
    }

    fn add_lines(&self, bytes: &[u8], client: Option<SocketAddr>) {
        let text = String::from_utf8_lossy(bytes);
        let mut aggregator = self.lock_aggregator();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let Err(error) = aggregator.add_line(line, client) else {
                continue;
            };
            aggregator.count_drop("unparsed");
            self.failures.warn(
                &self.component,
                "unparsed",
                format_args!("dropping an invalid StatsD line: {error}"),
            );
        }
    }
}

impl LineProtocol for StatsdListener {
    type Reader = ConnectionReader;

    fn context(&self) -> &ListenerContext {
        &self.context
    }

    async fn connection(
        self: &Arc<Self>,
        [client, _]: [Option<SocketAddr>; 2],
    ) -> ConnectionReader {
        ConnectionReader {
            listener: self.clone(),
            client,
            buffer: Vec::new(),
        }
    }

    fn idle_timeout(&self) -> Duration {
        IDLE_TIMEOUT
    }
}

/// Readers have nothing to forward, because their lines are in the aggregator.
fn empty_batch() -> (Payload, Drops) {
    (
        Payload::Otlp(OtlpPayload::plain(Signal::Metrics, 0, Bytes::new())),
        Drops::new(),
    )
}

pub(super) struct ConnectionReader {
    listener: Arc<StatsdListener>,
    client: Option<SocketAddr>,
    buffer: Vec<u8>,
}

impl StreamParser for ConnectionReader {
    fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    fn read(&mut self, _has_more: bool, is_over: bool) {
        let mut end = self
            .buffer
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |index| index + 1);
        if is_over || self.buffer.len() - end > LINE_BYTES_MAX {
            end = self.buffer.len();
        }
        self.listener.add_lines(&self.buffer[..end], self.client);
        self.buffer = self.buffer.split_off(end);
    }

    fn take(&mut self) -> (Payload, Drops) {
        empty_batch()
    }
}

struct PacketReader {
    listener: Arc<StatsdListener>,
    packets: usize,
}

impl DatagramParser for PacketReader {
    fn bytes_max(&self) -> usize {
        LINE_BYTES_MAX
    }

    fn waiting_max(&self) -> usize {
        0
    }

    async fn read(&mut self, bytes: &[u8], from: SocketAddr) {
        self.packets += 1;
        self.listener.add_lines(bytes, Some(from));
    }

    fn len(&self) -> usize {
        self.packets
    }

    fn take(&mut self) -> (Payload, Drops) {
        self.packets = 0;
        empty_batch()
    }
}
