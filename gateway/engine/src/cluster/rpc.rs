//! The client and server for peer requests: gRPC over mutual TLS, with certificate fingerprints
//! distributed through the encrypted gossip.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use http::{HeaderMap, Method, Response, StatusCode, Uri, uri::PathAndQuery};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use ring::{Member, View, scale_timeout};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{
    PeerAck, PeerRequest,
    batcher::{Batchable, RequestBatcher},
    call_compression,
    handlers::PeerHandlers,
    wire::{self, CallResponse, METHOD},
};
use crate::{
    batch::{Codec, MemoryBudget, OtlpPayload, Refusal, Signal, Tenant},
    error::ComponentError,
    net::{
        Listener, ServerConfig,
        body::PacedBodyReader,
        dial,
        grpc::{self, GrpcMessage, GrpcResponseBody},
        grpc_client::{CallError, GrpcChannel, OutgoingCall},
        grpc_server::{self, CallBody},
        peers::{self, BalancingPolicy, KeepaliveSettings},
        pinned::{CertificateFingerprint, NodeIdentity},
        reservation::RequestReservation,
        server::{HttpVersions, ServerLimits},
    },
};

/// Maximum size of a call. It exceeds the request size limits of all receivers.
const CALL_BYTES_MAX: u64 = 256 << 20;

/// How long an owner may take to make a request durable. SDKs time out after ten seconds, and by
/// then the data must be stored elsewhere.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// HTTP/2 keepalive, which detects an unreachable node much sooner than TCP would.
const PINGS: KeepaliveSettings = KeepaliveSettings {
    interval: Duration::from_secs(2),
    timeout: Duration::from_secs(2),
    while_idle: false,
};

/// HTTP/2 frame size. Most calls fit in one frame; peers are few, trusted and close.
const FRAME_BYTES: u32 = 1 << 20;

/// Bytes that may be buffered while waiting for the owner's flow control window.
const SEND_BUFFER_BYTES: usize = 1 << 20;

/// Concurrent calls from one member. Each blocked tenant holds two for each component and signal.
const CONCURRENT_CALLS: u32 = 4096;

/// The number of queues for one member above which the idle ones are removed.
const QUEUES_KEPT: usize = 1024;

/// The reason a peer request failed.
#[derive(Clone, Debug)]
pub enum PeerError {
    /// The owner refused it.
    Refused(Refusal),
    /// The owner was unreachable, or the outcome is unknown.
    Unreachable(String),
}

/// Sends requests to peers.
#[derive(Debug)]
pub(super) struct PeerClient {
    identity: Arc<NodeIdentity>,
    views: watch::Receiver<Arc<View>>,
    connections: Mutex<HashMap<String, PeerConnection>>,
    pub(super) sent_bytes: Counter,
}

/// A connection to the address and certificate that a member has published.
#[derive(Debug)]
struct PeerConnection {
    address: SocketAddr,
    certificate: CertificateFingerprint,
    transport: Arc<PeerTransport>,
    /// The requests of a call get their responses together. One queue per component, signal and
    /// tenant keeps a request that blocks on the peer from delaying unrelated ones.
    queues: HashMap<(String, Signal, Tenant), Arc<PeerChannel>>,
}

/// Carries the calls to one process of a member.
#[derive(Debug)]
struct PeerTransport {
    channel: GrpcChannel,
    sent_bytes: Counter,
}

/// One tenant's requests for one component on one member.
#[derive(Debug)]
struct PeerChannel {
    transport: Arc<PeerTransport>,
    batcher: RequestBatcher<PendingRequest>,
    /// The codec in which the member queues these shards. Compressing them here instead is the same
    /// work, and saves traffic. A restarted member has a new certificate, and so a new channel.
    shard_codec: Mutex<Codec>,
}

/// A queued request and the channel for its response.
#[derive(Debug)]
struct PendingRequest {
    request: PeerRequest,
    reply: oneshot::Sender<Result<PeerAck, PeerError>>,
}

impl PeerClient {
    pub(super) fn new(identity: Arc<NodeIdentity>, views: watch::Receiver<Arc<View>>) -> Self {
        Self {
            identity,
            views,
            connections: Mutex::default(),
            sent_bytes: Counter::default(),
        }
    }

    /// Sends a request to a member, and returns once it is durable there.
    pub(super) async fn send(
        &self,
        member: &str,
        mut request: PeerRequest,
    ) -> Result<PeerAck, PeerError> {
        let queue = self
            .queue(member, &request)
            .map_err(PeerError::Unreachable)?;

        queue.compress_shard(&mut request).await;
        let response = queue.send(request);
        let limit = scale_timeout(REQUEST_TIMEOUT);
        match timeout(limit, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(PeerError::Unreachable(
                "the request to the cluster member was aborted".to_owned(),
            )),
            Err(_) => {
                let message = format!("member {member} did not respond within {limit:?}");
                Err(PeerError::Unreachable(message))
            }
        }
    }

    fn queue(&self, name: &str, request: &PeerRequest) -> Result<Arc<PeerChannel>, String> {
        let view = self.views.borrow().clone();
        let member = view.member(name);
        let (address, certificate) = member
            .and_then(peer_endpoint)
            .ok_or_else(|| format!("member {name} has no known peer address"))?;

        let mut connections = self.connections.lock();
        let is_present = connections.get(name).is_some_and(|connection| {
            (connection.address, connection.certificate) == (address, certificate)
        });
        if !is_present {
            let channel = self.dial(address, certificate)?;
            let connection = PeerConnection {
                address,
                certificate,
                transport: PeerTransport::new(channel, self.sent_bytes.clone()),
                queues: HashMap::new(),
            };
            connections.retain(|name, _| view.member(name).is_some());
            connections.insert(name.to_owned(), connection);
        }

        let connection = connections
            .get_mut(name)
            .ok_or("the connection to the cluster member was removed")?;
        Ok(connection.queue(request))
    }

    fn dial(
        &self,
        address: SocketAddr,
        certificate: CertificateFingerprint,
    ) -> Result<GrpcChannel, String> {
        let tls = self
            .identity
            .client(Arc::new(move |presented| presented == certificate))
            .map_err(|error| error.to_string())?;
        let destination: Uri = format!("https://{address}")
            .parse()
            .map_err(|error| format!("{address}: {error}"))?;
        let settings = peers::PeerSettings {
            destination,
            dial: dial::DialSettings {
                tls: Some(Arc::new(tls)),
                ..dial::DialSettings::default()
            },
            balancing: BalancingPolicy::PickFirst,
            pings: Some(KeepaliveSettings {
                timeout: scale_timeout(PINGS.timeout),
                ..PINGS
            }),
            send_buffer_bytes: SEND_BUFFER_BYTES,
        };
        Ok(GrpcChannel::new(settings, None, false))
    }
}

impl PeerConnection {
    fn queue(&mut self, request: &PeerRequest) -> Arc<PeerChannel> {
        // Only when the table would grow, so that the cost per request is constant.
        if self.queues.len() >= QUEUES_KEPT.max(self.queues.capacity()) {
            self.queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            self.queues.reserve(self.queues.len());
        }
        let key = (
            request.component.clone(),
            request.signal,
            request.tenant.clone(),
        );
        let queue = self.queues.entry(key).or_insert_with(|| {
            Arc::new(PeerChannel {
                transport: self.transport.clone(),
                batcher: RequestBatcher::default(),
                shard_codec: Mutex::default(),
            })
        });
        queue.clone()
    }
}

impl PeerChannel {
    async fn compress_shard(&self, request: &mut PeerRequest) {
        let codec = *self.shard_codec.lock();
        if codec != Codec::Identity {
            request.compress_shard(codec).await;
        }
    }

    /// Sends a request now, or with the next batch. The receiver yields its individual result.
    fn send(
        self: Arc<Self>,
        request: PeerRequest,
    ) -> oneshot::Receiver<Result<PeerAck, PeerError>> {
        let (reply, response) = oneshot::channel();
        if self.batcher.add(PendingRequest { request, reply }) {
            // In a separate task, because the batch holds other callers' requests and this caller
            // may be cancelled.
            tokio::spawn(async move { self.send_batches().await });
        }
        response
    }

    /// Sends batches until the queue is empty.
    async fn send_batches(&self) {
        let mut has_more = true;
        while has_more {
            let batch = self.batcher.next_batch().await;
            let (requests, replies): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .map(|pending| (pending.request, pending.reply))
                .unzip();
            let results = self.call(requests).await;
            // Before the responses, or a client's next request would count as concurrent.
            has_more = self.batcher.end_call(replies.len());
            for (reply, result) in replies.into_iter().zip(results) {
                // A caller that stopped waiting has rerouted its data.
                let _ = reply.send(result);
            }
        }
    }

    /// Makes one call and returns the result of each request.
    async fn call(&self, requests: Vec<PeerRequest>) -> Vec<Result<PeerAck, PeerError>> {
        let count = requests.len();
        if count == 0 {
            return Vec::new();
        }

        match self.transport.call(requests).await {
            Ok(response) => {
                if let Some(codec) = response.shard_codec {
                    *self.shard_codec.lock() = codec;
                }
                let results = response.results.into_iter();
                results
                    .map(|result| result.map_err(PeerError::Refused))
                    .collect()
            }
            Err(error) => vec![Err(error); count],
        }
    }
}

impl PeerTransport {
    fn new(channel: GrpcChannel, sent_bytes: Counter) -> Arc<Self> {
        Arc::new(Self {
            channel,
            sent_bytes,
        })
    }

    async fn call(&self, requests: Vec<PeerRequest>) -> Result<CallResponse, PeerError> {
        let count = requests.len();
        let (codec, message) = Self::encode(requests).await;
        let length: usize = message.iter().map(Bytes::len).sum();
        self.sent_bytes.inc_by(length as u64);
        let call = OutgoingCall {
            path: PathAndQuery::from_static(METHOD),
            codec,
            message,
            headers: HeaderMap::new(),
            timeout: scale_timeout(REQUEST_TIMEOUT),
        };

        let response = self
            .channel
            .unary(call)
            .await
            .map_err(|error| match error {
                CallError::NoAnswer(cause) => PeerError::Unreachable(cause.to_string()),
                CallError::Status(status) => PeerError::Refused(wire::refusal_of(&status)),
            })?;
        wire::decode_responses(response, count).ok_or_else(|| {
            PeerError::Unreachable("failed to decode the peer's response".to_owned())
        })
    }

    async fn encode(requests: Vec<PeerRequest>) -> (Codec, Vec<Bytes>) {
        let is_compressible = call_compression::is_compressible(&requests);
        let plain = wire::encode_requests(requests);
        if is_compressible && let Some(compressed) = call_compression::compress(plain.clone()).await
        {
            return (Codec::Zstd, vec![compressed]);
        }
        (Codec::Identity, plain)
    }
}

impl Batchable for PendingRequest {
    fn bytes(&self) -> usize {
        self.request.plain_length() as usize
    }

    fn is_cancelled(&self) -> bool {
        self.reply.is_closed()
    }
}

/// A member's peer address and certificate fingerprint.
fn peer_endpoint(member: &Member) -> Option<(SocketAddr, CertificateFingerprint)> {
    Some((member.peer?, CertificateFingerprint(member.certificate?)))
}

/// Serves peer requests until `stop` is cancelled.
pub(super) async fn serve(
    listener: Listener,
    identity: &NodeIdentity,
    views: watch::Receiver<Arc<View>>,
    service: PeerServer,
    stop: CancellationToken,
) -> Result<(), ComponentError> {
    let tls = identity.server(Arc::new(move |presented| {
        let view = views.borrow();
        view.members()
            .any(|member| member.certificate == Some(presented.0))
    }))?;
    let server = ServerConfig {
        limits: ServerLimits {
            age: None,
            concurrent_streams: CONCURRENT_CALLS,
            frame_size: FRAME_BYTES,
            ..ServerLimits::default()
        },
        versions: HttpVersions::Http2,
        tls: Some(tls).into(),
    };
    server.serve_grpc(listener, service, stop).await;
    Ok(())
}

/// Receives requests from peers.
#[derive(Debug)]
pub(super) struct PeerServer {
    pub(super) handlers: PeerHandlers,
    pub(super) memory: MemoryBudget,
}

impl grpc_server::GrpcMethodService for PeerServer {
    // The client has already waited on the node that calls.
    const MAY_DEFER_COMMITS: bool = false;

    async fn respond(&self, call: &mut grpc_server::IncomingCall) -> Response<GrpcResponseBody> {
        if call.head.method != Method::POST || call.head.uri.path() != METHOD {
            let mut response = Response::new(GrpcResponseBody::default());
            *response.status_mut() = StatusCode::NOT_FOUND;
            return response;
        }
        match self.handle(call.body()).await {
            Ok(response) => grpc::succeed(grpc::frame(&GrpcMessage {
                compressed: false,
                bytes: wire::encode_responses(response),
            })),
            Err(refusal) => grpc::refuse(grpc::status(&refusal)),
        }
    }
}

impl PeerServer {
    /// Handles the requests of a batch concurrently and independently.
    async fn handle(&self, body: PacedBodyReader<&mut CallBody>) -> Result<CallResponse, Refusal> {
        let (bytes, mut share) = self.read(body).await?;
        let requests = wire::decode_requests(bytes)?;

        let shards: Vec<&OtlpPayload> = requests
            .iter()
            .flatten()
            .filter_map(|request| request.otlp.as_ref())
            .collect();

        // Shards are decompressed for validation.
        for shard in &shards {
            if shard.frame().codec != Codec::Identity {
                share.reserve(shard.frame().plain_length)?;
            }
        }
        let reservation = share.keep();

        let first_shard = shards
            .into_iter()
            .find_map(OtlpPayload::shard_compression)
            .cloned();
        let is_batched = requests.len() > 1;
        let tasks = requests.into_iter().map(|request| {
            let reservation = reservation.clone();
            async move {
                let request = request?;
                let handler = self.handlers.find(&request.component)?;
                if is_batched {
                    handler.handle_batched(request, reservation).await
                } else {
                    handler.handle(request, reservation).await
                }
            }
        });
        let results = join_all(tasks).await;
        Ok(CallResponse {
            results,
            shard_codec: first_shard.map(|shard| shard.queue_codec()),
        })
    }

    /// Reads and decompresses a message within the process's memory budget.
    async fn read(
        &self,
        mut body: PacedBodyReader<&mut CallBody>,
    ) -> Result<(Bytes, RequestReservation), Refusal> {
        let mut share = RequestReservation::new(self.memory.clone());
        let message = {
            let mut admit = |bytes| share.try_grow(bytes);
            grpc::read(&mut body, CALL_BYTES_MAX, &mut admit).await
        };
        let message = message.map_err(|error| match error {
            grpc::GrpcError::Body(error) => share.unread(error),
            grpc::GrpcError::Missing | grpc::GrpcError::Malformed(_) => {
                Refusal::unavailable("peer", error.to_string())
            }
        })?;
        share.shrink_to(message.bytes.len() as u64);
        if !message.compressed {
            return Ok((message.bytes, share));
        }
        let plain = call_compression::decompress(message.bytes, CALL_BYTES_MAX, &mut share).await?;
        share.shrink_to(plain.len() as u64);
        Ok((plain, share))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        batch::{MemoryReservation, RequestMetadata},
        cluster::handlers::{PeerFuture, PeerHandler},
        net::{ListenAddress, listener::ListenerRegistry},
        telemetry::MetricsRegistry,
    };

    /// Never responds to the tenant `blocked`.
    struct BlockingHandler;

    impl PeerHandler for BlockingHandler {
        fn handle(
            &self,
            request: PeerRequest,
            _: Option<Arc<MemoryReservation>>,
        ) -> PeerFuture<'_> {
            Box::pin(async move {
                if request.tenant.as_str() == "blocked" {
                    std::future::pending::<()>().await;
                }
                Ok(PeerAck::default())
            })
        }
    }

    /// Queues shards with a codec, and responds with the codec in which they arrived.
    #[derive(Default)]
    struct QueueingHandler(Mutex<Codec>);

    impl PeerHandler for QueueingHandler {
        fn handle(
            &self,
            request: PeerRequest,
            reservation: Option<Arc<MemoryReservation>>,
        ) -> PeerFuture<'_> {
            let codec = *self.0.lock();
            Box::pin(async move {
                let shard = request.otlp.unwrap();
                assert_eq!((shard.items(), shard.bytes().unwrap()), (3, shard_body()));
                assert!(reservation.unwrap().bytes() >= shard.frame().plain_length);

                shard.frame_for_queue(codec, false).await;
                Ok(PeerAck {
                    rejected: 0,
                    message: Some(shard.frame().codec.to_string()),
                })
            })
        }
    }

    /// Expects [`shard_body`], with its memory reserved.
    struct CheckingHandler;

    impl PeerHandler for CheckingHandler {
        fn handle(
            &self,
            request: PeerRequest,
            reservation: Option<Arc<MemoryReservation>>,
        ) -> PeerFuture<'_> {
            assert_eq!(request.body, shard_body());
            assert!(reservation.unwrap().bytes() >= request.body.len() as u64);
            Box::pin(async { Ok(PeerAck::default()) })
        }
    }

    fn shard_body() -> Bytes {
        vec![7; 100_000].into()
    }

    fn peer_request(tenant: &str) -> PeerRequest {
        PeerRequest {
            component: "receiver".to_owned(),
            signal: Signal::Logs,
            tenant: Tenant::new(tenant).unwrap(),
            metadata: RequestMetadata::default(),
            client: None,
            ring: None,
            otlp: None,
            revision: None,
            body: Bytes::new(),
        }
    }

    async fn connect_peer(handlers: PeerHandlers) -> (PeerConnection, ListenerRegistry) {
        let memory = MemoryBudget::new(1 << 20);
        let service = PeerServer { handlers, memory };
        let listeners = ListenerRegistry::new(&MetricsRegistry::default());
        let any_port = ListenAddress::Tcp("127.0.0.1:0".to_owned());
        let listener = listeners.open(&any_port).await.unwrap();
        let address = listener.local_address().unwrap();
        let server = ServerConfig {
            limits: ServerLimits::default(),
            versions: HttpVersions::Http2,
            tls: None.into(),
        };
        tokio::spawn(server.serve_grpc(listener, service, CancellationToken::new()));
        let settings = peers::PeerSettings {
            destination: format!("http://{address}").parse().unwrap(),
            dial: dial::DialSettings::default(),
            balancing: BalancingPolicy::PickFirst,
            pings: None,
            send_buffer_bytes: SEND_BUFFER_BYTES,
        };
        let connection = PeerConnection {
            address,
            certificate: CertificateFingerprint(Default::default()),
            transport: PeerTransport::new(
                GrpcChannel::new(settings, None, false),
                Counter::default(),
            ),
            queues: HashMap::new(),
        };
        (connection, listeners)
    }

    /// Sends a request, and returns the size of its call.
    async fn call_bytes(connection: &mut PeerConnection, tenant: &str) -> u64 {
        let before = connection.transport.sent_bytes.get();
        let request = PeerRequest {
            body: shard_body(),
            ..peer_request(tenant)
        };
        let response = connection.queue(&request).send(request);
        response.await.unwrap().unwrap();
        connection.transport.sent_bytes.get() - before
    }

    #[tokio::test]
    async fn calls_of_all_tenants_are_compressed() {
        let handlers = PeerHandlers::default();
        let _guard = handlers.open("receiver", Arc::new(CheckingHandler));
        let (mut connection, _listeners) = connect_peer(handlers).await;
        for tenant in ["a", "b"] {
            assert!(call_bytes(&mut connection, tenant).await < 1000);
        }
    }

    #[tokio::test]
    async fn shards_travel_in_the_codec_that_the_owner_last_queued() {
        let handlers = PeerHandlers::default();
        let handler = Arc::new(QueueingHandler::default());
        let _guard = handlers.open("receiver", handler.clone());
        let (mut connection, _listeners) = connect_peer(handlers).await;

        let mut previous = Codec::Identity;
        for codec in [
            Codec::Gzip,
            Codec::Gzip,
            Codec::Zstd,
            Codec::Identity,
            Codec::Gzip,
        ] {
            *handler.0.lock() = codec;
            let mut request = PeerRequest {
                otlp: Some(OtlpPayload::shard(protos::Signal::Logs, 3, shard_body())),
                body: shard_body(),
                ..peer_request("a")
            };

            let queue = connection.queue(&request);
            queue.compress_shard(&mut request).await;
            let ack = queue.send(request).await.unwrap().unwrap();
            assert_eq!(ack.message.unwrap(), previous.as_str());
            previous = codec;
        }
    }

    #[tokio::test]
    async fn blocked_tenant_does_not_delay_another() {
        let handlers = PeerHandlers::default();
        let _guard = handlers.open("receiver", Arc::new(BlockingHandler));
        let (mut connection, _listeners) = connect_peer(handlers).await;
        let [_blocked, quiet] = ["blocked", "quiet"].map(|tenant| {
            connection
                .queue(&peer_request(tenant))
                .send(peer_request(tenant))
        });
        assert_eq!(quiet.await.unwrap().unwrap(), PeerAck::default());
    }

    #[tokio::test]
    async fn only_idle_queues_are_removed() {
        let (mut connection, _listeners) = connect_peer(PeerHandlers::default()).await;
        let busy = connection.queue(&peer_request("busy"));
        for tenant in 0..10 * QUEUES_KEPT {
            connection.queue(&peer_request(&tenant.to_string()));
        }
        assert!(connection.queues.len() <= 4 * QUEUES_KEPT);
        assert!(Arc::ptr_eq(&busy, &connection.queue(&peer_request("busy"))));
    }
}
