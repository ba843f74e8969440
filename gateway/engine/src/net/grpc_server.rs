//! One connection of a gRPC server, implemented directly on h2.
//!
//! A unary call is only headers, one message and a complete response. hyper's generic body handling
//! adds allocations, copies and headers that it does not need. With small requests, this server is
//! 17% faster than tonic's (see `docs/contributing/internals.md`).

use std::{
    future::poll_fn,
    net::IpAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use h2::{
    Reason, RecvStream,
    server::{Handshake, SendResponse},
};
use http::{Response, request::Parts};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use hyper::rt::Executor;
use tokio::time::timeout;
use wal::Urgency;

use super::{
    activity::ConnectionActivity,
    body::{PacedBodyReader, STALL},
    grpc::GrpcResponseBody,
    keepalive::KeepalivePinger,
    large_frames::FRAME_MAX,
    request_urgency,
    server::{
        CONNECTION_WINDOW, ConnectionIo, HEADER_LIST_SIZE, PENDING_RESETS, STREAM_WINDOW,
        ServerLimits,
    },
    subtasks::RequestExecutor,
};

/// The methods of a server.
pub trait GrpcMethodService: Send + Sync + 'static {
    /// Whether a call on an idle connection may wait to share an fsync.
    const MAY_DEFER_COMMITS: bool = true;

    /// Handles a call. The future is dropped if the client cancels.
    fn respond(
        &self,
        call: &mut IncomingCall,
    ) -> impl Future<Output = Response<GrpcResponseBody>> + Send;
}

/// An incoming call.
#[derive(Debug)]
pub struct IncomingCall {
    /// The method and metadata.
    pub head: Parts,
    /// The client's IP address, if it has one.
    pub client: Option<IpAddr>,
    body: CallBody,
    connection: Arc<ConnectionActivity>,
}

impl IncomingCall {
    /// Returns the request body, which fails if it arrives too slowly.
    pub fn body(&mut self) -> PacedBodyReader<&mut CallBody> {
        PacedBodyReader::sharing(&mut self.body, self.connection.clone())
    }

    /// Sends a GOAWAY, so that a load balancer can move the client. Calls in flight complete.
    pub fn request_reconnect(&self) {
        self.connection.request_reconnect();
    }

    /// Takes the body of a streaming call, whose client may pause between messages.
    pub(super) fn take_body(&mut self) -> CallBody {
        CallBody(self.body.0.take())
    }
}

/// The streaming body of a call. Reading it releases flow-control capacity.
#[derive(Debug)]
pub struct CallBody(Option<RecvStream>);

impl Body for CallBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Some(stream) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let data = ready!(stream.poll_data(context)).transpose()?;
        if let Some(data) = &data {
            stream.flow_control().release_capacity(data.len())?;
        }
        Poll::Ready(data.map(|data| Ok(Frame::data(data))))
    }
}

/// A type-erased service.
pub(super) trait ErasedGrpcService: Send + Sync {
    fn handle(
        self: Arc<Self>,
        call: IncomingCall,
        respond: SendResponse<Bytes>,
    ) -> BoxFuture<'static, ()>;
}

impl<S: GrpcMethodService> ErasedGrpcService for S {
    fn handle(
        self: Arc<Self>,
        mut call: IncomingCall,
        mut respond: SendResponse<Bytes>,
    ) -> BoxFuture<'static, ()> {
        let urgency = if S::MAY_DEFER_COMMITS {
            call.connection.urgency()
        } else {
            Urgency::Immediate
        };
        let in_flight = call.connection.begin();
        Box::pin(async move {
            let response = {
                let mut responding = pin!(request_urgency::scope(urgency, self.respond(&mut call)));
                // Reset streams do not count towards the stream limit, so their work must be cancelled.
                poll_fn(|context| match responding.as_mut().poll(context) {
                    Poll::Ready(response) => Poll::Ready(Some(response)),
                    Poll::Pending => respond.poll_reset(context).map(|_| None),
                })
                .await
            };
            let Some(response) = response else {
                return;
            };

            let sent = if response.body().stream.is_some() {
                // A health watch needs no credentials and has no end, so it must not protect its
                // connection from the idle timeout or from eviction.
                drop(in_flight);
                Box::pin(send_stream(&mut respond, response, &call.connection)).await
            } else {
                send_unary(&mut respond, response)
            };
            if let Err(error) = sent {
                tracing::debug!(%error, "call ended before its response was sent");
            }
        })
    }
}

/// Sends a streaming response, no faster than the client reads it.
async fn send_stream(
    respond: &mut SendResponse<Bytes>,
    response: Response<GrpcResponseBody>,
    connection: &ConnectionActivity,
) -> Result<(), h2::Error> {
    let Some(_permit) = connection.begin_streaming() else {
        // Clients report this as RESOURCE_EXHAUSTED.
        respond.send_reset(Reason::ENHANCE_YOUR_CALM);
        return Ok(());
    };

    let (head, mut body) = response.into_parts();
    let mut stream = respond.send_response(Response::from_parts(head, ()), false)?;
    loop {
        let frame = tokio::select! {
                frame = body.frame() => frame,
                reset = poll_fn(|context| stream.poll_reset(context)) => return reset.map(drop),
        };
        let Some(Ok(frame)) = frame else { break };
        let data = match frame.into_data() {
            Ok(data) => data,
            Err(frame) => return stream.send_trailers(frame.into_trailers().unwrap_or_default()),
        };

        stream.reserve_capacity(1);
        let writable = poll_fn(|context| {
            while stream.capacity() == 0 {
                if !matches!(ready!(stream.poll_capacity(context)), Some(Ok(_))) {
                    return Poll::Ready(false);
                }
            }
            Poll::Ready(true)
        });
        if timeout(STALL, writable).await != Ok(true) {
            break;
        }
        stream.send_data(data, false)?;
    }

    stream.send_reset(Reason::CANCEL);
    Ok(())
}

/// h2 buffers what exceeds the client's flow-control window, and the stream counts towards the
/// limit until it is sent.
fn send_unary(
    respond: &mut SendResponse<Bytes>,
    response: Response<GrpcResponseBody>,
) -> Result<(), h2::Error> {
    let (head, reply) = response.into_parts();
    let mut stream =
        respond.send_response(Response::from_parts(head, ()), reply.is_end_stream())?;
    if let Some(message) = reply.message {
        stream.send_data(message, reply.trailers.is_none())?;
    }
    reply
        .trailers
        .map_or(Ok(()), |trailers| stream.send_trailers(trailers))
}

/// A future that serves a connection until it closes.
pub(super) struct GrpcConnection<'a> {
    limits: &'a ServerLimits,
    service: Arc<dyn ErasedGrpcService>,
    executor: RequestExecutor,
    activity: Arc<ConnectionActivity>,
    client: Option<IpAddr>,
    state: HandshakeState,
    keepalive: Option<KeepalivePinger>,
    /// Whether a GOAWAY has to be sent.
    is_shutdown_due: bool,
}

enum HandshakeState {
    Opening(Box<Handshake<Box<dyn ConnectionIo>>>),
    Open(Box<h2::server::Connection<Box<dyn ConnectionIo>, Bytes>>),
}

impl<'a> GrpcConnection<'a> {
    pub(super) fn new(
        wire: Box<dyn ConnectionIo>,
        limits: &'a ServerLimits,
        service: Arc<dyn ErasedGrpcService>,
        executor: RequestExecutor,
        activity: Arc<ConnectionActivity>,
        client: Option<IpAddr>,
    ) -> Self {
        let mut builder = h2::server::Builder::new();
        builder
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(limits.frame_size.max(FRAME_MAX))
            .max_header_list_size(HEADER_LIST_SIZE)
            .max_concurrent_streams(limits.concurrent_streams)
            .max_pending_accept_reset_streams(PENDING_RESETS);
        if let Some(bytes) = limits.write_buffer {
            builder.max_send_buffer_size(bytes.min(u32::MAX as usize));
        }

        Self {
            limits,
            service,
            executor,
            activity,
            client,
            state: HandshakeState::Opening(Box::new(builder.handshake(wire))),
            keepalive: None,
            is_shutdown_due: false,
        }
    }

    /// Sends GOAWAY. The connection closes after its last call.
    pub(super) fn graceful_shutdown(&mut self) {
        self.is_shutdown_due = true;
    }
}

impl Future for GrpcConnection<'_> {
    type Output = Result<(), h2::Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let connection = loop {
            let mut opened = match &mut this.state {
                HandshakeState::Open(connection) => break connection,
                HandshakeState::Opening(handshake) => ready!(Pin::new(handshake).poll(context))?,
            };
            let pings = opened.ping_pong().zip(this.limits.ping_interval);
            this.keepalive = pings.map(|(pings, interval)| {
                let activity = this.activity.clone();
                KeepalivePinger::new(pings, activity, interval, this.limits.ping_timeout)
            });
            this.state = HandshakeState::Open(Box::new(opened));
        };

        if std::mem::take(&mut this.is_shutdown_due) {
            connection.graceful_shutdown();
        }

        while let Poll::Ready(accepted) = connection.poll_accept(context) {
            let Some((request, respond)) = accepted.transpose()? else {
                return Poll::Ready(Ok(()));
            };
            let (head, body) = request.into_parts();
            let mut call = IncomingCall {
                head,
                body: CallBody(Some(body)),
                client: this.client,
                connection: this.activity.clone(),
            };
            if let Some(certificate) = this.activity.certificate.get() {
                call.head.extensions.insert(certificate.clone());
            }
            let service = this.service.clone();
            this.executor.execute(service.handle(call, respond));
        }

        // This comes after reading, so that a process that was suspended sees a pending ping
        // response first.
        let keepalive = this.keepalive.as_mut();
        ready!(keepalive.map_or(Poll::Pending, |pings| pings.poll_timeout(context)));
        tracing::debug!("client did not respond to keepalive pings");
        // Send GOAWAY only if that does not block.
        connection.abrupt_shutdown(Reason::NO_ERROR);
        let _ = connection.poll_closed(context);
        Poll::Ready(Ok(()))
    }
}
