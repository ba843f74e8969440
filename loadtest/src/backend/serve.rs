//! Handles one backend request, applying the current fault.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{FutureExt, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{
    BodyExt, Full, LengthLimitError, Limited, StreamBody, combinators::UnsyncBoxBody,
};
use hyper::body::Incoming;
use prost::Message;
use tokio::{sync::Notify, time::sleep};

use super::{BackendFault, BackendState, ErrorStatus, RetryHint, rate_limit};
use crate::{
    BodyEncoding, Signal,
    client::{OtlpProtocol, TENANT_HEADER},
    compress::BODY_BYTES_MAX,
    delivery::DeliveredItems,
    generate::HEADROOM,
    rpc::{ExportResponse, PartialSuccess, Status, code},
};

/// The delay between sending part of a response and resetting the connection, so that the part is
/// sent first.
const MID_RESPONSE: Duration = Duration::from_millis(20);

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Responds to a request according to the current fault.
pub(super) async fn handle_request(
    shared: Arc<BackendState>,
    abort: Arc<Notify>,
    request: Request<Incoming>,
) -> Response<Body> {
    let protocol = shared.options.protocol;
    let Some(signal) = Signal::of_path(request.uri().path()) else {
        let grpc = code::UNIMPLEMENTED;
        return build_refusal(
            protocol,
            &ErrorStatus {
                http: 404,
                grpc,
                hint: RetryHint::None,
            },
        );
    };

    let tenant = request.headers().get(TENANT_HEADER);
    let tenant = tenant
        .and_then(|value| value.to_str().ok())
        .map(String::from);
    let delivery = match read_items(&shared, signal, request).await {
        Ok(delivery) => delivery,
        Err(ReadFailure::Gone) => std::future::pending().await,
        Err(ReadFailure::Bad(refused)) => {
            shared.counters.undecodable.add(1);
            if let Some(destination) = &shared.options.destination {
                destination.undecodable();
            }
            return build_refusal(protocol, &refused);
        }
    };

    let counters = &shared.counters;
    if tenant.is_some() && *shared.hung_tenant.borrow() == tenant {
        counters.hung.add(1);
        // The sender is part of `shared`, so the channel stays open.
        let _ = shared
            .hung_tenant
            .subscribe()
            .wait_for(|hung| *hung != tenant)
            .await;
    }
    match shared.next_fault() {
        // One more request can arrive while the backend is going down.
        BackendFault::Down | BackendFault::RefuseConnections | BackendFault::Reset => {
            abort.notify_one();
            std::future::pending().await
        }
        BackendFault::Healthy => store_delivery(&shared, signal, tenant.as_deref(), delivery, 0),
        BackendFault::Slow(delay) => {
            counters.slowed.add(1);
            sleep(delay).await;
            store_delivery(&shared, signal, tenant.as_deref(), delivery, 0)
        }
        BackendFault::Hang => {
            counters.hung.add(1);
            std::future::pending().await
        }
        BackendFault::Refuse(refused) => {
            counters.refused.add(1);
            if let Some(destination) = &shared.options.destination
                && refused.excuses(protocol)
            {
                destination.refuse(signal, &delivery);
            }
            build_refusal(protocol, &refused)
        }
        BackendFault::RateLimit(rate) => {
            let name = tenant.as_deref().unwrap_or_default();
            if signal != Signal::Metrics || shared.limiter().admit(name, delivery.items, rate) {
                return store_delivery(&shared, signal, tenant.as_deref(), delivery, 0);
            }
            counters.refused.add(1);
            let status = ErrorStatus::throttled(RetryHint::Seconds(1.0));
            build_refusal_with(protocol, &status, &rate_limit::error_message(rate))
        }
        BackendFault::LoseResponse => {
            counters.responses_lost.add(1);
            drop(store_delivery(
                &shared,
                signal,
                tenant.as_deref(),
                delivery,
                0,
            ));
            abort.notify_one();
            std::future::pending().await
        }
        BackendFault::ResetMidResponse => {
            counters.responses_lost.add(1);
            reset_mid_response(
                store_delivery(&shared, signal, tenant.as_deref(), delivery, 0),
                abort,
            )
        }
        BackendFault::PartialSuccess { rejected } => {
            counters.partial.add(1);
            store_delivery(&shared, signal, tenant.as_deref(), delivery, rejected)
        }
    }
}

/// Why a request could not be read.
enum ReadFailure {
    /// The sender disconnected before the request was complete.
    Gone,
    /// The request is invalid, and gets this status.
    Bad(ErrorStatus),
}

/// Reads, decompresses and checks a request's body.
async fn read_items(
    shared: &BackendState,
    signal: Signal,
    request: Request<Incoming>,
) -> Result<DeliveredItems, ReadFailure> {
    let (head, body) = request.into_parts();
    let bad = || ReadFailure::Bad(ErrorStatus::of_http(400, RetryHint::None));
    let grpc = shared.options.protocol == OtlpProtocol::Grpc;
    let content_type = if grpc {
        "application/grpc"
    } else {
        "application/x-protobuf"
    };
    if !header_text(&head.headers, header::CONTENT_TYPE.as_str()).starts_with(content_type) {
        let grpc = code::INVALID_ARGUMENT;
        return Err(ReadFailure::Bad(ErrorStatus {
            http: 415,
            grpc,
            hint: RetryHint::None,
        }));
    }

    let body = match Limited::new(body, BODY_BYTES_MAX + HEADROOM)
        .collect()
        .await
    {
        Ok(body) => body.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => {
            return Err(ReadFailure::Bad(ErrorStatus::of_http(413, RetryHint::None)));
        }
        Err(_) => return Err(ReadFailure::Gone),
    };
    shared.note_request(body.len());

    let name = if grpc {
        "grpc-encoding"
    } else {
        "content-encoding"
    };
    let encoding: BodyEncoding = header_text(&head.headers, name)
        .parse()
        .map_err(|_| bad())?;
    let (encoding, body) = if grpc {
        parse_grpc_frame(encoding, &body).ok_or_else(bad)?
    } else {
        (encoding, body)
    };

    let read = |body: &[u8]| DeliveredItems::read(signal, body, shared.options.check);
    if encoding == BodyEncoding::Identity {
        return read(&body).map_err(|_| bad());
    }
    shared.counters.compressed.add(1);
    read(&encoding.decompress(&body).map_err(|_| bad())?).map_err(|_| bad())
}

/// The body and encoding of a gRPC frame, or `None` if the bytes are not exactly one frame.
fn parse_grpc_frame(encoding: BodyEncoding, frame: &Bytes) -> Option<(BodyEncoding, Bytes)> {
    let header = frame.get(..HEADROOM)?;
    let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]);
    if length as usize != frame.len() - HEADROOM {
        return None;
    }
    match header[0] {
        0 => Some((BodyEncoding::Identity, frame.slice(HEADROOM..))),
        1 => Some((encoding, frame.slice(HEADROOM..))),
        _ => None,
    }
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// Stores a delivery except for its last `rejected` items and those that break the rules of the
/// storage, and builds the response.
fn store_delivery(
    shared: &BackendState,
    signal: Signal,
    tenant: Option<&str>,
    mut delivery: DeliveredItems,
    rejected: u64,
) -> Response<Body> {
    let refused = delivery.split_off(rejected);
    let mut error = None;
    if !delivery.entries.is_empty() {
        let appended = shared.storage().append(signal, tenant, &delivery.entries);
        shared.counters.out_of_order.add(appended.rejected);
        delivery.keep_only(&appended.stored);
        error = appended.error;
    }
    shared.counters.items.add(delivery.items);
    if let Some(destination) = &shared.options.destination {
        destination.accept(signal, tenant, &delivery);
        destination.refuse(signal, &refused);
    }
    if let Some(message) = error {
        let invalid = ErrorStatus::of_http(400, RetryHint::None);
        return build_refusal_with(shared.options.protocol, &invalid, message);
    }
    let partial_success = (refused.items > 0).then(|| PartialSuccess {
        rejected: refused.items as i64,
        error_message: "rejected on demand".into(),
    });
    build_success(shared.options.protocol, &ExportResponse { partial_success })
}

fn build_success(protocol: OtlpProtocol, response: &ExportResponse) -> Response<Body> {
    match protocol {
        OtlpProtocol::Http => build_response(
            "application/x-protobuf",
            full_body(response.encode_to_vec()),
        ),
        OtlpProtocol::Grpc => {
            let mut frame = BytesMut::with_capacity(HEADROOM + response.encoded_len());
            frame.put_u8(0);
            frame.put_u32(response.encoded_len() as u32);
            frame.put_slice(&response.encode_to_vec());
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
            let frames = [Frame::data(frame.freeze()), Frame::trailers(trailers)];
            let body = StreamBody::new(stream::iter(frames.map(Ok)));
            build_response("application/grpc", body.boxed_unsync())
        }
    }
}

fn build_refusal(protocol: OtlpProtocol, refused: &ErrorStatus) -> Response<Body> {
    build_refusal_with(protocol, refused, "refused on demand")
}

fn build_refusal_with(
    protocol: OtlpProtocol,
    refused: &ErrorStatus,
    message: &str,
) -> Response<Body> {
    let seconds = refused.retry_seconds();
    let status = Status::new(refused.grpc, message, seconds);
    match protocol {
        OtlpProtocol::Http => {
            let mut response =
                build_response("application/x-protobuf", full_body(status.encode_to_vec()));
            *response.status_mut() =
                StatusCode::from_u16(refused.http).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            insert_header(&mut response, "retry-after", refused.retry_after());
            response
        }
        OtlpProtocol::Grpc => {
            let mut response = build_response("application/grpc", full_body(Vec::new()));
            insert_header(&mut response, "grpc-status", Some(refused.grpc.to_string()));
            insert_header(&mut response, "grpc-message", Some(status.message.clone()));
            let details = seconds.is_some().then(|| status.to_header());
            insert_header(&mut response, "grpc-status-details-bin", details);
            response
        }
    }
}

fn insert_header(response: &mut Response<Body>, name: &'static str, value: Option<String>) {
    if let Some(value) = value.and_then(|value| HeaderValue::try_from(value).ok()) {
        response.headers_mut().insert(name, value);
    }
}

fn build_response(content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn full_body(bytes: Vec<u8>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

/// Sends the response head and one body byte, then resets the connection.
fn reset_mid_response(response: Response<Body>, abort: Arc<Notify>) -> Response<Body> {
    let first = stream::iter([Ok(Frame::data(Bytes::from_static(&[0])))]);
    let never = async move {
        sleep(MID_RESPONSE).await;
        abort.notify_one();
        std::future::pending().await
    };
    let (head, _) = response.into_parts();
    let body = StreamBody::new(first.chain(never.into_stream()));
    Response::from_parts(head, body.boxed_unsync())
}
