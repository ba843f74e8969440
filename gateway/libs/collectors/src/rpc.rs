//! Makes a single unary gRPC call over an established connection.

use http::uri::PathAndQuery;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
};
use tonic::{Request, Status, client::Grpc};
use tonic_prost::ProstCodec;

/// Maximum response size. Far more than a container runtime returns for a thousand containers.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Sends the request and returns the response. `origin` is a URL without a path.
pub(crate) async fn call_unary<Req, Res>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    origin: &str,
    method: &'static str,
    request: Request<Req>,
) -> Result<Res, Status>
where
    Req: Message + 'static,
    Res: Message + Default + 'static,
{
    let unavailable = |error: String| Status::unavailable(error);
    let handshake =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (sender, connection) = handshake
        .await
        .map_err(|error| unavailable(format!("HTTP/2 handshake failed: {error}")))?;
    // Dropping the set aborts the connection task.
    let mut driver = JoinSet::new();
    driver.spawn(async { drop(connection.await) });

    let service = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        let mut sender = sender.clone();
        async move { sender.send_request(request).await }
    });
    let uri = origin.parse();
    let uri = uri.map_err(|_| unavailable(format!("invalid URL {origin:?}")))?;
    let mut client = Grpc::with_origin(service, uri).max_decoding_message_size(MAX_RESPONSE_BYTES);
    client
        .ready()
        .await
        .map_err(|error| unavailable(error.to_string()))?;

    let codec = ProstCodec::<Req, Res>::default();
    let path = PathAndQuery::from_static(method);
    let response = client.unary(request, path, codec).await?;
    Ok(response.into_inner())
}
