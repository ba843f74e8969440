//! Properties that hold for every input. The fuzz targets and the property tests share them.
//!
//! Each function panics on a violation, and returns the number of items that it decoded.

use std::convert::Infallible;

use bytes::Bytes;
use engine::net::{body::PacedBodyReader, grpc};
use futures::{FutureExt, stream};
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body, Frame};
use http_body_util::StreamBody;

const LIMIT: u64 = 64;

/// The lines of the input are the values of these headers, followed by the body.
const HEADERS: [&str; 4] = [
    "grpc-timeout",
    "grpc-status",
    "grpc-message",
    "grpc-status-details-bin",
];

/// Exactly the well-formed bodies are accepted, however they arrive, and the status code of a
/// response depends on no other header.
pub fn check_grpc(input: &[u8]) -> u64 {
    let mut lines = input.splitn(HEADERS.len() + 1, |byte| *byte == b'\n');
    let mut headers = HeaderMap::new();
    for (name, line) in HEADERS.into_iter().zip(&mut lines) {
        if let Ok(value) = HeaderValue::from_bytes(line) {
            headers.insert(name, value);
        }
    }
    let body = lines.next().unwrap_or_default();

    if let Ok(Some(timeout)) = grpc::timeout(&headers) {
        assert!(timeout.as_secs() < 100_000_000 * 3600);
    }

    let is_valid = body.split_first_chunk::<{ grpc::PREFIX }>().is_some_and(
        |(&[flag, length @ ..], message)| {
            let length = u64::from(u32::from_be_bytes(length));
            flag <= 1 && length <= LIMIT && length == message.len() as u64
        },
    );
    for frame_size in [1, 3, usize::MAX] {
        let mut reader = PacedBodyReader::new(build_body(body, frame_size, HeaderMap::new()), None);
        let message = grpc::read(&mut reader, LIMIT, &mut |_| Ok(())).now_or_never();
        let framed = message
            .expect("all input has arrived")
            .map(|message| grpc::frame(&message));
        assert_eq!(framed.ok().as_deref(), is_valid.then_some(body));
    }

    let read_response = |trailers| {
        let response = Response::new(build_body(body, usize::MAX, trailers));
        let result = grpc::read_response(response, LIMIT, None).now_or_never();
        result
            .expect("all input has arrived")
            .map_err(|status| status.code())
    };
    let outcome = read_response(headers.clone());
    headers.remove("grpc-message");
    headers.remove("grpc-status-details-bin");
    assert_eq!(read_response(headers), outcome);
    is_valid.into()
}

fn build_body(
    bytes: &[u8],
    frame_size: usize,
    trailers: HeaderMap,
) -> impl Body<Data = Bytes> + Unpin {
    let data = bytes
        .chunks(frame_size)
        .map(|chunk| Frame::data(Bytes::copy_from_slice(chunk)));
    let frames = data.chain([Frame::trailers(trailers)]);
    StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>)))
}
