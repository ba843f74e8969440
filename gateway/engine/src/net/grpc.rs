//! Unary gRPC on raw frames, for servers and clients.
//!
//! tonic decompresses a message and discards the compressed bytes, which Corten needs in order to
//! store and forward them unchanged. The message prefix and the trailers are therefore handled
//! here. Status codes and details use tonic's types.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD},
};
use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header::CONTENT_TYPE};
use http_body::{Body, Frame, SizeHint};
use percent_encoding::percent_decode;
use tonic::{Code, Status, metadata::MetadataMap};
use tonic_types::{ErrorDetails, StatusExt};

use super::{
    body::{self, Admit, BodyBuffer, PacedBodyReader},
    reservation::RequestReservation,
};
use crate::batch::{Codec, Refusal, RefusalKind};

/// The content type of every gRPC message.
pub const CONTENT_TYPE_GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// The header with a call's deadline.
pub const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The header that names the compression of messages.
pub const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The header that lists the supported compressions.
pub const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// An empty message with its prefix.
pub const EMPTY: Bytes = Bytes::from_static(&[0; PREFIX]);

const STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Length of the message prefix: a compression flag and a four-byte length.
pub const PREFIX: usize = 5;

/// Maximum length of a status message in bytes. Clients limit the size of headers.
const MESSAGE_MAX: usize = 1024;

/// One message of a call, in its wire encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcMessage {
    /// Whether it is compressed with the codec in `grpc-encoding`.
    pub compressed: bool,
    /// The message without its prefix.
    pub bytes: Bytes,
}

/// Why a message could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrpcError {
    /// The body could not be read, or the message exceeds the size limit.
    Body(body::BodyError),
    /// The stream ended before the first message.
    Missing,
    /// The framing is invalid.
    Malformed(&'static str),
}

impl From<body::BodyError> for GrpcError {
    fn from(error: body::BodyError) -> Self {
        Self::Body(error)
    }
}

impl std::fmt::Display for GrpcError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Body(error) => error.fmt(formatter),
            Self::Missing => formatter.write_str("call has no message"),
            Self::Malformed(reason) => formatter.write_str(reason),
        }
    }
}

impl std::error::Error for GrpcError {}

/// Prepends the prefix to a message.
pub fn frame(message: &GrpcMessage) -> Bytes {
    let mut framed = BytesMut::with_capacity(PREFIX + message.bytes.len());
    framed.put_u8(u8::from(message.compressed));
    framed.put_u32(u32::try_from(message.bytes.len()).expect("no message reaches 4 GiB"));
    framed.put_slice(&message.bytes);
    framed.freeze()
}

/// Reads the message of a unary call, and checks that no other follows.
///
/// # Errors
/// If there is not exactly one message, if it exceeds `limit`, or if `admit` fails.
pub async fn read<B: Body<Data = Bytes> + Unpin>(
    body: &mut PacedBodyReader<B>,
    limit: u64,
    admit: Admit<'_>,
) -> Result<GrpcMessage, GrpcError> {
    let (message, _) = read_with_trailers(body, limit, admit).await?;
    message.ok_or(GrpcError::Missing)
}

/// Reads a client's request message, and returns it with its compression. `codec` is the call's
/// `grpc-encoding`.
///
/// # Errors
/// The refusal for the client.
pub async fn read_message<B: Body<Data = Bytes> + Unpin>(
    body: &mut PacedBodyReader<B>,
    codec: Codec,
    limit: u64,
    reservation: &mut RequestReservation,
) -> Result<(Codec, Bytes), Refusal> {
    let capped = reservation.cap(limit);
    let message = read(body, capped, &mut |bytes| reservation.try_grow(bytes)).await;
    match message {
        Ok(message) if !message.compressed => Ok((Codec::Identity, message.bytes)),
        Ok(_) if codec == Codec::Identity => {
            let text = "message is compressed, but grpc-encoding is not set";
            Err(Refusal::malformed(text))
        }
        Ok(message) => Ok((codec, message.bytes)),
        Err(GrpcError::Body(error)) => Err(reservation.read_failed(error, limit)),
        Err(error) => Err(Refusal::malformed(error.to_string())),
    }
}

async fn read_with_trailers<B: Body<Data = Bytes> + Unpin>(
    body: &mut PacedBodyReader<B>,
    limit: u64,
    admit: Admit<'_>,
) -> Result<(Option<GrpcMessage>, HeaderMap), GrpcError> {
    let mut buffer = BodyBuffer::default();
    let mut prefix = [0; PREFIX];
    let mut prefix_length = 0;
    let mut expected: Option<(bool, usize)> = None;
    let mut trailers = HeaderMap::new();

    while let Some(frame) = body.frame().await? {
        let mut data = match frame.into_data() {
            Ok(data) => data,
            Err(frame) => {
                trailers = frame.into_trailers().unwrap_or_default();
                continue;
            }
        };

        if expected.is_none() {
            // The prefix can be split across frames.
            let part = data.split_to(data.len().min(PREFIX - prefix_length));
            prefix[prefix_length..][..part.len()].copy_from_slice(&part);
            prefix_length += part.len();
            if prefix_length == PREFIX {
                expected = Some(parse_prefix(&prefix, limit)?);
            }
        }

        let Some((compressed, length)) = expected else {
            continue;
        };
        if buffer.len() + data.len() > length {
            return Err(MORE_THAN_ONE);
        }

        // A message that arrives in one frame is not copied.
        let bytes = if data.len() == length {
            admit(length as u64).map_err(body::BodyError::from)?;
            data
        } else {
            buffer.extend(&data, Some(length), admit)?;
            if buffer.len() < length {
                continue;
            }
            buffer.freeze()
        };
        return read_trailers(body, GrpcMessage { compressed, bytes }).await;
    }

    if prefix_length > 0 {
        return Err(GrpcError::Malformed(
            "call ends in the middle of its message",
        ));
    }
    Ok((None, trailers))
}

const MORE_THAN_ONE: GrpcError = GrpcError::Malformed("unary call has more than one message");

async fn read_trailers<B: Body<Data = Bytes> + Unpin>(
    body: &mut PacedBodyReader<B>,
    message: GrpcMessage,
) -> Result<(Option<GrpcMessage>, HeaderMap), GrpcError> {
    let mut trailers = HeaderMap::new();
    while let Some(frame) = body.frame().await? {
        match frame.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(_) => return Err(MORE_THAN_ONE),
            Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
        }
    }
    Ok((Some(message), trailers))
}

/// Parses the compression flag and the length, and rejects an oversized message before it is read.
fn parse_prefix(bytes: &[u8], limit: u64) -> Result<(bool, usize), GrpcError> {
    let Some((&flag, rest)) = bytes.split_first() else {
        return Err(GrpcError::Missing);
    };
    let Some((length, _)) = rest.split_first_chunk() else {
        return Err(GrpcError::Missing);
    };

    let length = u32::from_be_bytes(*length);
    if u64::from(length) > limit {
        return Err(body::BodyError::TooLarge { limit }.into());
    }
    match flag {
        0 | 1 => Ok((flag == 1, length as usize)),
        _ => Err(GrpcError::Malformed(
            "message has an unknown compression flag",
        )),
    }
}

/// A response body: at most one message and then the trailers, or a stream.
#[derive(Debug, Default)]
pub struct GrpcResponseBody {
    pub(super) message: Option<Bytes>,
    pub(super) trailers: Option<HeaderMap>,
    pub(super) stream: Option<tonic::body::Body>,
}

impl Body for GrpcResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(stream) = &mut self.stream {
            return Pin::new(stream).poll_frame(context);
        }
        let message = self.message.take().map(Frame::data);
        let frame = message.or_else(|| self.trailers.take().map(Frame::trailers));
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.message.is_none() && self.trailers.is_none() && self.stream.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        if let Some(stream) = &self.stream {
            return stream.size_hint();
        }
        SizeHint::with_exact(
            self.message
                .as_ref()
                .map_or(0, |message| message.len() as u64),
        )
    }
}

/// Builds a successful response. The message already has its prefix, so that constant responses are
/// framed only once.
pub fn succeed(framed: Bytes) -> Response<GrpcResponseBody> {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(STATUS, HeaderValue::from_static("0"));
    let mut response = Response::new(GrpcResponseBody {
        message: Some(framed),
        trailers: Some(trailers),
        stream: None,
    });
    response
        .headers_mut()
        .insert(CONTENT_TYPE, CONTENT_TYPE_GRPC);
    response
}

/// Builds a trailers-only response.
pub fn refuse(status: Status) -> Response<GrpcResponseBody> {
    status.into_http()
}

/// Builds a retryable status. OTLP clients take the delay only from `RetryInfo`, and retry
/// `RESOURCE_EXHAUSTED` only if it is present.
pub fn retry(code: Code, message: &str, delay: Duration) -> Status {
    let details = ErrorDetails::with_retry_info(Some(delay));
    Status::with_error_details(code, shorten(message), details)
}

/// Builds the status for an invalid request.
pub fn invalid(message: &str) -> Status {
    let mut details = ErrorDetails::new();
    details.add_bad_request_violation("body", shorten(message));
    Status::with_error_details(Code::InvalidArgument, shorten(message), details)
}

/// Converts a refusal to a gRPC status.
pub fn status(refusal: &Refusal) -> Status {
    let message = &refusal.message;
    match refusal.kind {
        RefusalKind::Unavailable { retry_after } => retry(Code::Unavailable, message, retry_after),
        RefusalKind::Throttled { retry_after } => {
            retry(Code::ResourceExhausted, message, retry_after)
        }
        RefusalKind::Invalid => invalid(message),
        RefusalKind::TooLarge => Status::resource_exhausted(shorten(message)),
        RefusalKind::Unauthenticated => Status::unauthenticated(shorten(message)),
        RefusalKind::Denied => Status::permission_denied(shorten(message)),
    }
}

/// Truncates a status message at a character boundary.
pub fn shorten(message: &str) -> &str {
    &message[..message.floor_char_boundary(MESSAGE_MAX)]
}

/// Whether a request has a gRPC content type.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers
        .get(CONTENT_TYPE)
        .map(HeaderValue::as_bytes)
        .unwrap_or_default();
    let rest = content_type.strip_prefix(b"application/grpc");
    // Only protobuf messages are supported, which is also the default.
    rest.is_some_and(|rest| {
        rest.is_empty() || rest.starts_with(b";") || rest.starts_with(b"+proto")
    })
}

/// Parses the `grpc-encoding` of a call.
///
/// # Errors
/// `UNIMPLEMENTED` if the encoding is not supported.
pub fn encoding(headers: &HeaderMap) -> Result<Codec, Status> {
    let Some(value) = headers.get(ENCODING) else {
        return Ok(Codec::Identity);
    };
    value
        .to_str()
        .ok()
        .and_then(Codec::from_grpc_encoding)
        .ok_or_else(|| {
            Status::unimplemented(
                "grpc-encoding is not supported; grpc-accept-encoding lists the supported ones",
            )
        })
}

/// Parses the `grpc-timeout` header.
///
/// # Errors
/// If it is not one to eight digits followed by a unit.
pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, GrpcError> {
    const INVALID: GrpcError = GrpcError::Malformed("grpc-timeout is not a number and a unit");
    let Some(value) = headers.get(TIMEOUT) else {
        return Ok(None);
    };

    let value = value.to_str().map_err(|_| INVALID)?;
    let (digits, unit) = value
        .split_at_checked(value.len().wrapping_sub(1))
        .ok_or(INVALID)?;
    let is_decimal = (1..=8).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
    let number: u64 = if is_decimal {
        digits.parse().map_err(|_| INVALID)?
    } else {
        return Err(INVALID);
    };

    let timeout = match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return Err(INVALID),
    };
    Ok(Some(timeout))
}

/// Reads the response to a unary call. A message larger than `limit` is returned as empty.
///
/// # Errors
/// The server's status, or the one that gRPC derives from the HTTP status. An incomplete response
/// is `UNAVAILABLE`.
pub async fn read_response<B: Body<Data = Bytes> + Unpin>(
    response: Response<B>,
    limit: u64,
    timeout: Option<Duration>,
) -> Result<GrpcMessage, Status> {
    let (head, body) = response.into_parts();
    if let Some(status) = parse_status(&head.headers) {
        return Err(if status.code() == Code::Ok {
            no_message()
        } else {
            status
        });
    }
    if head.status != StatusCode::OK {
        return Err(from_http(head.status));
    }

    // A server may send its headers long before the message.
    let mut body = PacedBodyReader::without_minimum_rate(body, timeout);
    let result = match read_with_trailers(&mut body, limit, &mut |_| Ok(())).await {
        // The status follows the message. A success must be reported even if its message is lost,
        // because a retry would duplicate the data.
        Err(GrpcError::Body(body::BodyError::TooLarge { limit })) => {
            tracing::warn!(
                limit,
                "gRPC response exceeds the size limit; ignoring its message"
            );
            skip_message(&mut body).await
        }
        result => result,
    };

    match result {
        Ok((message, trailers)) => match parse_status(&trailers) {
            Some(status) if status.code() == Code::Ok => message.ok_or_else(no_message),
            Some(status) => Err(status),
            None => Err(Status::unavailable("response ended without a gRPC status")),
        },
        Err(error) => Err(Status::unavailable(format!(
            "failed to read the response: {error}"
        ))),
    }
}

/// Reads a status, whose code holds even if the rest is malformed. `Status::from_header_map` panics
/// on invalid details, and turns a retryable code into `UNKNOWN` if the message is not UTF-8.
fn parse_status(headers: &HeaderMap) -> Option<Status> {
    let code = Code::from_bytes(headers.get(STATUS)?.as_bytes());
    let mut metadata = headers.clone();
    metadata.remove(STATUS);

    let message = metadata.remove("grpc-message").map(|value| {
        percent_decode(value.as_bytes())
            .decode_utf8_lossy()
            .into_owned()
    });
    let details = metadata
        .remove("grpc-status-details-bin")
        .and_then(|value| {
            let unpadded = BASE64_STANDARD_NO_PAD.decode(&value);
            unpadded.or_else(|_| BASE64_STANDARD.decode(&value)).ok()
        });

    Some(Status::with_details_and_metadata(
        code,
        message.unwrap_or_default(),
        details.unwrap_or_default().into(),
        MetadataMap::from_headers(metadata),
    ))
}

/// Skips to the trailers, and returns them with an empty message.
async fn skip_message<B: Body<Data = Bytes> + Unpin>(
    body: &mut PacedBodyReader<B>,
) -> Result<(Option<GrpcMessage>, HeaderMap), GrpcError> {
    let mut trailers = HeaderMap::new();
    while let Some(frame) = body.frame().await? {
        if let Ok(received) = frame.into_trailers() {
            trailers = received;
        }
    }
    let empty = GrpcMessage {
        compressed: false,
        bytes: Bytes::new(),
    };
    Ok((Some(empty), trailers))
}

fn no_message() -> Status {
    Status::internal("server responded with OK but no message")
}

/// Maps an HTTP status to a gRPC code, as the gRPC specification defines for responses without
/// `grpc-status`.
fn from_http(status: StatusCode) -> Status {
    let code = match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502 | 503 | 504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    Status::new(
        code,
        format!("server responded with HTTP {status} without a gRPC status"),
    )
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::batch::BudgetExhausted;

    /// A body of the given frames.
    struct FrameBody(VecDeque<Frame<Bytes>>);

    impl Body for FrameBody {
        type Data = Bytes;
        type Error = std::io::Error;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
            Poll::Ready(self.0.pop_front().map(Ok))
        }
    }

    fn data(chunks: &[&[u8]]) -> FrameBody {
        FrameBody(
            chunks
                .iter()
                .map(|chunk| Frame::data(Bytes::copy_from_slice(chunk)))
                .collect(),
        )
    }

    async fn read_chunks(chunks: &[&[u8]], limit: u64) -> Result<GrpcMessage, GrpcError> {
        read(
            &mut PacedBodyReader::new(data(chunks), None),
            limit,
            &mut |_| Ok(()),
        )
        .await
    }

    #[tokio::test]
    async fn message_can_be_split_at_any_byte() {
        for compressed in [false, true] {
            let message = GrpcMessage {
                compressed,
                bytes: Bytes::from_static(b"hello"),
            };
            let framed = frame(&message);
            for cut in 0..=framed.len() {
                let (head, tail) = framed.split_at(cut);
                assert_eq!(
                    read_chunks(&[head, tail], 5).await,
                    Ok(message.clone()),
                    "{cut}"
                );
            }
            let bytes: Vec<_> = framed.chunks(1).collect();
            assert_eq!(read_chunks(&bytes, 5).await, Ok(message));
        }
        let empty = GrpcMessage {
            compressed: false,
            bytes: Bytes::new(),
        };
        assert_eq!(read_chunks(&[&frame(&empty)], 0).await, Ok(empty));
    }

    #[tokio::test]
    async fn invalid_framing_is_reported() {
        let malformed = |reason| Err(GrpcError::Malformed(reason));
        let cut = malformed("call ends in the middle of its message");
        assert_eq!(read_chunks(&[], 9).await, Err(GrpcError::Missing));
        assert_eq!(read_chunks(&[b"\0\0\0"], 9).await, cut);
        assert_eq!(read_chunks(&[b"\0\0\0\0\x03ab"], 9).await, cut);
        assert_eq!(
            read_chunks(&[b"\x02\0\0\0\0"], 9).await,
            malformed("message has an unknown compression flag")
        );
        for chunks in [
            &[&b"\0\0\0\0\x01ab"[..]][..],
            &[b"\0\0\0\0\x01a", b"\0\0\0\0\0"],
        ] {
            assert_eq!(read_chunks(chunks, 9).await, Err(MORE_THAN_ONE));
        }
    }

    #[tokio::test]
    async fn oversized_message_is_refused_without_reserving_memory() {
        let too_large = Err(GrpcError::Body(body::BodyError::TooLarge { limit: 9 }));
        for chunks in [&[&b"\0\xff\xff\xff\xff"[..]][..], &[b"\0\0", b"\0\0\x0a"]] {
            let mut admit = |_| panic!("reserved memory");
            let result = read(&mut PacedBodyReader::new(data(chunks), None), 9, &mut admit).await;
            assert_eq!(result, too_large);
        }
        let none = BudgetExhausted { wanted: 2, free: 0 };
        let mut body = PacedBodyReader::new(data(&[b"\0\0\0\0\x02ab"]), None);
        let result = read(&mut body, 9, &mut |_| Err(none)).await;
        assert_eq!(
            result,
            Err(GrpcError::Body(body::BodyError::Exhausted(none)))
        );
    }

    #[test]
    fn timeouts_are_parsed_in_all_units() {
        let read = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(TIMEOUT, value.parse().unwrap());
            timeout(&headers)
        };
        assert_eq!(timeout(&HeaderMap::new()), Ok(None));
        assert_eq!(read("2H"), Ok(Some(Duration::from_secs(7200))));
        assert_eq!(read("3M"), Ok(Some(Duration::from_secs(180))));
        assert_eq!(read("99999999S"), Ok(Some(Duration::from_secs(99_999_999))));
        assert_eq!(read("10m"), Ok(Some(Duration::from_millis(10))));
        assert_eq!(read("10u"), Ok(Some(Duration::from_micros(10))));
        assert_eq!(read("10n"), Ok(Some(Duration::from_nanos(10))));
        for invalid in ["", "S", "1", "1s", "+1S", "123456789S", "1.5S", "-1S"] {
            assert!(read(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn refusals_carry_their_details() {
        let status = retry(Code::ResourceExhausted, "full", Duration::from_secs(3));
        let info = status.get_details_retry_info().unwrap();
        assert_eq!(info.retry_delay, Some(Duration::from_secs(3)));
        let status = invalid("bad");
        assert_eq!(
            status
                .get_details_bad_request()
                .unwrap()
                .field_violations
                .len(),
            1
        );
        assert_eq!(shorten(&"ä".repeat(1000)).len(), MESSAGE_MAX);
    }

    async fn call(
        frames: Vec<Frame<Bytes>>,
        change: impl FnOnce(&mut Response<()>),
    ) -> (Code, Bytes) {
        let mut head = Response::new(());
        change(&mut head);
        let response = head.map(|()| FrameBody(frames.into()));
        match read_response(response, 1024, None).await {
            Ok(message) => (Code::Ok, message.bytes),
            Err(status) => (status.code(), Bytes::new()),
        }
    }

    fn trailers(code: &'static str) -> Frame<Bytes> {
        let mut trailers = HeaderMap::new();
        trailers.insert(STATUS, HeaderValue::from_static(code));
        Frame::trailers(trailers)
    }

    #[tokio::test]
    async fn responses_yield_a_message_or_a_status() {
        let message = || Frame::data(Bytes::from_static(b"\0\0\0\0\x02ab"));
        let ok = call(vec![message(), trailers("0")], |_| {}).await;
        assert_eq!(ok, (Code::Ok, Bytes::from_static(b"ab")));
        let late = call(vec![message(), trailers("14")], |_| {}).await;
        assert_eq!(late.0, Code::Unavailable);
        assert_eq!(call(vec![message()], |_| {}).await.0, Code::Unavailable);
        assert_eq!(call(vec![], |_| {}).await.0, Code::Unavailable);
        assert_eq!(
            call(vec![trailers("3")], |_| {}).await.0,
            Code::InvalidArgument
        );
        assert_eq!(call(vec![trailers("0")], |_| {}).await.0, Code::Internal);
        // The status of an oversized response is still read.
        let large = || {
            let prefix = Frame::data(Bytes::from_static(b"\0\0\0\x04\x01ab"));
            [prefix, Frame::data(Bytes::from(vec![0; 1023]))].into_iter()
        };
        let with = |code| call(large().chain([trailers(code)]).collect(), |_| {});
        assert_eq!(with("0").await, (Code::Ok, Bytes::new()));
        assert_eq!(with("13").await.0, Code::Internal);
        let cut = call(large().collect(), |_| {}).await;
        assert_eq!(cut.0, Code::Unavailable);
        let alone = |head: &mut Response<()>| {
            head.headers_mut()
                .insert(STATUS, HeaderValue::from_static("8"));
        };
        assert_eq!(call(vec![], alone).await.0, Code::ResourceExhausted);
        for (status, code) in [
            (400, Code::Internal),
            (401, Code::Unauthenticated),
            (403, Code::PermissionDenied),
            (404, Code::Unimplemented),
            (429, Code::Unavailable),
            (503, Code::Unavailable),
            (500, Code::Unknown),
        ] {
            let http = |head: &mut Response<()>| {
                *head.status_mut() = StatusCode::from_u16(status).unwrap();
            };
            assert_eq!(call(vec![], http).await.0, code, "{status}");
        }
    }

    #[tokio::test]
    async fn server_replies_round_trip() {
        let framed = frame(&GrpcMessage {
            compressed: false,
            bytes: Bytes::from_static(b"ab"),
        });
        let read = read_response(succeed(framed), 1024, None).await.unwrap();
        assert_eq!(&read.bytes[..], b"ab");
        let refused = read_response(refuse(invalid("no")), 1024, None)
            .await
            .unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::InvalidArgument, "no")
        );
        assert!(refused.get_details_bad_request().is_some());
    }

    #[tokio::test]
    async fn memory_is_reserved_as_the_message_arrives() {
        let frames = [Ok::<_, std::io::Error>(Frame::data(Bytes::from_static(
            b"\0\x01\0\0\0abc",
        )))];
        let mut body = PacedBodyReader::new(
            http_body_util::StreamBody::new(futures::stream::iter(frames)),
            None,
        );
        let mut reserved = 0;
        let mut admit = |bytes| {
            reserved += bytes;
            Ok(())
        };
        assert!(read(&mut body, 16 << 20, &mut admit).await.is_err());
        assert_eq!(reserved, 8192);
    }

    #[test]
    fn status_code_holds_despite_malformed_message_and_details() {
        for (encoded, details) in [("YQ", "a"), ("YQ==", "a"), ("not base64", "")] {
            let mut headers = HeaderMap::new();
            headers.insert(STATUS, HeaderValue::from_static("14"));
            headers.insert("grpc-message", HeaderValue::from_static("cut%20%E2%82"));
            headers.insert("grpc-status-details-bin", HeaderValue::from_static(encoded));

            let status = parse_status(&headers).unwrap();
            assert_eq!(status.code(), Code::Unavailable);
            assert_eq!(status.message(), "cut \u{fffd}");
            assert_eq!(status.details(), details.as_bytes());
        }
    }
}
