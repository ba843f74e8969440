//! A port of the agent: one datagram is one call with a batch of spans.

use std::time::Duration;

use bytes::Bytes;
use engine::{
    batch::{Codec, Refusal, RefusalKind, Tenant},
    graph::ComponentContext,
    net::Address,
};
use protos::{
    Budget, Signal,
    jaeger::{Protocol, from_agent},
};
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use super::super::{
    admission::{Admission, Arrival, Form},
    identity::Sender,
};

/// Bytes of datagrams that are handed on together.
const BATCH_BYTES: usize = 1 << 20;

/// Memory for translating one UDP packet of at most 64 KiB. It is outside the memory budget, because packets are
/// translated one at a time and a client cannot be told to retry.
const PACKET_HEAP_MAX: u64 = 4 << 20;

/// What both ports have in common.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct Settings {
    /// Largest datagram taken.
    #[attr(default = "65KiB")]
    max_packet_size: ByteSize,
    /// Datagrams that may wait.
    #[attr(
        default = 1000,
        unused = "datagrams wait in the kernel, which holds 1 MiB of them"
    )]
    queue_size: u32,
    /// The kernel's buffer.
    #[attr(unused = "it is always 1 MiB, as far as the system allows")]
    socket_buffer_size: Option<ByteSize>,
    /// How many read at once.
    #[attr(
        default = 10,
        unused = "one reads all that is there and hands it on together"
    )]
    workers: u32,
}

/// Who reads a port.
pub(super) struct Agent {
    protocol: Protocol,
    admission: Admission,
    datagram_max: usize,
}

impl Agent {
    pub(super) fn new(protocol: Protocol, admission: Admission, settings: &Settings) -> Self {
        let size = usize::try_from(settings.max_packet_size.bytes()).unwrap_or(usize::MAX);
        Self {
            protocol,
            admission,
            datagram_max: size,
        }
    }

    pub(super) async fn run(
        self,
        ctx: &ComponentContext,
        endpoint: &str,
        stop: CancellationToken,
    ) -> Result<(), String> {
        let place = Address::Udp(endpoint.to_owned());
        let listener = ctx.services().listeners().open(&place).await?;
        let Some(socket) = listener.datagrams() else {
            return Err(format!("{endpoint} cannot be listened on for datagrams"));
        };
        let mut buffer = vec![0; usize::from(u16::MAX)];
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                ready = socket.readable() => ready.map_err(|error| error.to_string())?,
            }
            // Requests of OTLP one behind the other are one request.
            let mut spans = Vec::new();
            while spans.len() < BATCH_BYTES
                && let Ok((length, _)) = socket.try_recv_from(&mut buffer)
            {
                match self.read(&buffer[..length]) {
                    Ok(read) => spans.extend(read),
                    Err(refusal) => {
                        tracing::debug!(endpoint, "a datagram was refused: {}", refusal.message);
                        self.admission
                            .refuse(Signal::Traces, &Tenant::default(), refusal);
                    }
                }
            }
            if !spans.is_empty() {
                self.forward(spans.into(), &stop).await;
            }
        }
    }

    fn read(&self, datagram: &[u8]) -> Result<Vec<u8>, Refusal> {
        if datagram.len() > self.datagram_max {
            let message = format!("larger than {} bytes", self.datagram_max);
            return Err(Refusal::invalid("too_large", message));
        }
        let budget = Budget {
            heap: PACKET_HEAP_MAX,
            ..Budget::default()
        };
        from_agent(self.protocol, datagram, &budget)
            .map_err(|error| Refusal::invalid("malformed", error.to_string()))
    }

    /// Tries until it is taken, or refused for good: nobody else has these spans.
    async fn forward(&self, spans: Bytes, stop: &CancellationToken) {
        loop {
            let arrival = Arrival {
                signal: Signal::Traces,
                sender: Sender::default(),
                codec: Codec::Identity,
                body: spans.clone(),
                form: Form::Protobuf,
                plain_max: u64::MAX,
                share: self.admission.share(&Tenant::default()),
            };
            let pause = match self.admission.admit(arrival).await {
                Ok(_) => return,
                Err(refusal) => match refusal.kind {
                    RefusalKind::Unavailable { retry_after }
                    | RefusalKind::Throttled { retry_after } => retry_after,
                    _ => return,
                },
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause.max(Duration::from_millis(100))) => {}
            }
        }
    }
}
