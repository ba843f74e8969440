//! The UDP server of the Jaeger agent protocol. Each packet is one call with a batch of spans.

use std::time::Duration;

use bytes::Bytes;
use engine::{
    batch::{Codec, Refusal, RefusalKind, Tenant},
    graph::{ComponentContext, ComponentError},
    net::ListenAddress,
};
use protos::{
    Budget, Signal,
    jaeger::{Protocol, from_agent},
};
use support::identity::ClientIdentity;
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use super::super::admission::{BodyFormat, IncomingRequest, RequestAdmission};

/// The size up to which packets are merged into one batch.
const BATCH_BYTES: usize = 1 << 20;

/// Memory for translating one UDP packet of at most 64 KiB. It is outside the memory budget,
/// because packets are translated one at a time and a client cannot be told to retry.
const PACKET_HEAP_MAX: u64 = 4 << 20;

/// The settings of both UDP servers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct AgentSettings {
    /// Maximum size of a UDP packet.
    #[attr(default = "65KiB")]
    max_packet_size: ByteSize,
    /// Maximum number of queued packets.
    #[attr(
        default = 1000,
        unused = "packets are queued in the kernel's 1 MiB receive buffer"
    )]
    queue_size: u32,
    /// The size of the socket's receive buffer.
    #[attr(unused = "the receive buffer is always 1 MiB, or the kernel's maximum")]
    socket_buffer_size: Option<ByteSize>,
    /// The number of concurrent readers.
    #[attr(
        default = 10,
        unused = "one reader processes all queued packets as a batch"
    )]
    workers: u32,
}

/// One UDP server.
pub(super) struct UdpAgentServer {
    protocol: Protocol,
    admission: RequestAdmission,
    datagram_max: usize,
}

impl UdpAgentServer {
    pub(super) fn new(
        protocol: Protocol,
        admission: RequestAdmission,
        settings: &AgentSettings,
    ) -> Self {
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
    ) -> Result<(), ComponentError> {
        let address = ListenAddress::Udp(endpoint.to_owned());
        let listener = ctx.listen(&address).await?;
        let Some(socket) = listener.datagrams() else {
            return Err(format!("{endpoint} is not a UDP endpoint").into());
        };

        let mut buffer = vec![0; usize::from(u16::MAX)];
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                ready = socket.readable() => ready.map_err(|error| error.to_string())?,
            }

            // Concatenated OTLP requests are a valid request.
            let mut spans = Vec::new();
            while spans.len() < BATCH_BYTES
                && let Ok((length, _)) = socket.try_recv_from(&mut buffer)
            {
                match self.read(&buffer[..length]) {
                    Ok(read) => spans.extend(read),
                    Err(refusal) => {
                        tracing::debug!(endpoint, "refused a UDP packet: {}", refusal.message);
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
            let message = format!("the packet is larger than {} bytes", self.datagram_max);
            return Err(Refusal::invalid("too_large", message));
        }
        let budget = Budget {
            heap: PACKET_HEAP_MAX,
            ..Budget::default()
        };
        from_agent(self.protocol, datagram, &budget)
            .map_err(|error| Refusal::malformed(error.to_string()))
    }

    /// Retries until the spans are accepted or permanently rejected, because the client cannot
    /// resend them.
    async fn forward(&self, spans: Bytes, stop: &CancellationToken) {
        loop {
            let incoming = IncomingRequest {
                signal: Signal::Traces.into(),
                sender: ClientIdentity::default(),
                codec: Codec::Identity,
                body: spans.clone(),
                format: BodyFormat::Protobuf,
                plain_max: u64::MAX,
                reservation: self.admission.new_reservation(&Tenant::default()),
            };
            let pause = match self.admission.admit(incoming).await {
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
