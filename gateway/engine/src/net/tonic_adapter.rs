//! Runs tonic services on the connections of the gRPC server.
//!
//! tonic allocates the length that a client declares and decompresses outside the memory budget.
//! Callers therefore read and decompress a request first, and pass tonic the plain message.

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body::Body as _;
use http_body_util::{BodyExt as _, StreamBody};
use tonic::{
    Status,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    server::{Grpc, UnaryService},
};

use super::{
    grpc::{self, GrpcResponseBody},
    reservation::RequestReservation,
};
use crate::batch::{self, Refusal};

/// Decompresses a message to at most `limit` bytes, and reserves memory for tonic's copy of it.
///
/// # Errors
/// If the message is corrupt or too large, or if not enough memory is available.
pub fn decompress(
    codec: batch::Codec,
    message: Bytes,
    limit: u64,
    reservation: &mut RequestReservation,
) -> Result<Bytes, Refusal> {
    let plain = codec.inflate(&message, limit, &mut |bytes| reservation.try_grow(bytes));
    let plain = plain
        .map_err(|error| reservation.decompression_refusal(&error))?
        .bytes;
    reservation.reserve(plain.len() as u64)?;
    Ok(plain)
}

/// Serves a unary call, whose `message` comes from [`decompress`].
pub fn unary<'a, C, H, F>(
    codec: C,
    message: Bytes,
    handler: H,
) -> BoxFuture<'a, Response<GrpcResponseBody>>
where
    C: Codec + Send + 'a,
    H: FnOnce(C::Decode) -> F + Send + 'a,
    F: Future<Output = Result<tonic::Response<C::Encode>, Status>> + Send + 'a,
{
    Box::pin(async move {
        let mut server = Grpc::new(codec).max_decoding_message_size(message.len());
        buffered(
            server
                .unary(SingleCall(Some(handler)), request(message))
                .await,
        )
        .await
    })
}

/// Builds a request with one uncompressed message.
pub(super) fn request(message: Bytes) -> Request<Body> {
    let mut prefix = vec![0];
    prefix.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    let frames = [prefix.into(), message].map(|data| Ok::<_, Status>(http_body::Frame::data(data)));
    Request::new(Body::new(StreamBody::new(futures::stream::iter(frames))))
}

/// Converts the response of a unary method.
pub(super) async fn buffered(response: Response<Body>) -> Response<GrpcResponseBody> {
    let (head, body) = response.into_parts();
    let collected = match body.collect().await {
        Ok(collected) => collected,
        Err(status) => return grpc::refuse(status),
    };
    let body = GrpcResponseBody {
        trailers: collected.trailers().cloned(),
        message: Some(collected.to_bytes()).filter(|message| !message.is_empty()),
        stream: None,
    };
    Response::from_parts(head, body)
}

/// Converts the response of a streaming method.
pub(super) fn streamed(response: Response<Body>) -> Response<GrpcResponseBody> {
    response.map(|body| GrpcResponseBody {
        stream: (!body.is_end_stream()).then_some(body),
        ..GrpcResponseBody::default()
    })
}

/// The handler of one call, which can own that call's memory reservation.
struct SingleCall<H>(Option<H>);

impl<T, R, H, F> UnaryService<T> for SingleCall<H>
where
    H: FnOnce(T) -> F,
    F: Future<Output = Result<tonic::Response<R>, Status>>,
{
    type Response = R;
    type Future = F;

    fn call(&mut self, request: tonic::Request<T>) -> F {
        let handler = self.0.take().expect("a unary call has one request");
        handler(request.into_inner())
    }
}

/// Leaves messages encoded, for translators that read them in place within a memory limit.
#[derive(Clone, Copy, Debug)]
pub struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
