//! Properties of the `engine` crate.

use std::{collections::HashSet, convert::Infallible};

use bytes::Bytes;
use engine::{
    delivery::{DeliveryVerdict, PayloadFormat, RejectionRules, classify, split_by_reason},
    net::{body::PacedBodyReader, grpc},
};
use futures::{FutureExt, stream};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame};
use http_body_util::StreamBody;
use protos::{Signal, loki};

const LIMIT: u64 = 64;

/// The Unix timestamps of the items in a rejected request.
const ITEM_SECONDS: [i64; 3] = [1, 2, 3];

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

/// No message makes a failed request count as delivered, and a message names each item of a request at
/// most once. Returns the number of items that it names.
pub fn check_backend_errors(input: &[u8]) -> u64 {
    let message = String::from_utf8_lossy(input);
    for signal in [Signal::Logs, Signal::Metrics, Signal::Traces] {
        for status in [StatusCode::BAD_REQUEST, StatusCode::INTERNAL_SERVER_ERROR] {
            let verdict = classify::http(signal, status, &HeaderMap::new(), input);
            assert!(!matches!(verdict, DeliveryVerdict::Delivered));
        }

        let causes = split_by_reason(signal, &message);
        let reasons: HashSet<_> = causes.iter().map(|(reason, _)| reason).collect();
        assert!(!causes.is_empty() && reasons.len() == causes.len());
    }

    let format = PayloadFormat::Loki;
    let items =
        RejectionRules::read(format, &message).matching_items(format, &build_loki_request());
    assert!(items.is_sorted_by(|first, second| first < second));
    assert!(items.iter().all(|item| *item < ITEM_SECONDS.len() as u64));
    items.len() as u64
}

fn build_loki_request() -> Bytes {
    let mut writer = loki::Writer::default();
    for second in ITEM_SECONDS {
        writer.entry(second * 1_000_000_000, "a line", std::iter::empty());
    }
    writer.end_stream(r#"{job="a"}"#);
    writer.finish().0.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_grpc_input_is_decoded_or_rejected() {
        check_mutated_seeds("grpc", check_grpc);
    }

    #[test]
    fn mutated_backend_errors_name_only_items_of_the_request() {
        check_mutated_seeds("backend_errors", check_backend_errors);
    }
}
