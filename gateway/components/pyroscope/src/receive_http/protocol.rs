//! Detects a request's protocol from its path and content type, and responds in the same protocol.

use bytes::Bytes;
use engine::{
    batch::{Refusal, RefusalKind},
    net::{
        body::media_type,
        grpc::{self, GrpcResponseBody},
        response::{self, HttpResponse, plain},
    },
};
use http::{
    HeaderValue, Method, Response, StatusCode, Version, header::CONTENT_TYPE, request::Parts,
};
use http_body_util::{Either, Full};

use super::push::PushEncoding;

/// The path of the push API.
const PUSH: &str = "/push.v1.PusherService/Push";

/// The path of the ingestion API, which accepts all profile formats.
const INGEST: &str = "/ingest";

/// Path prefix of Alloy's debug information proxy.
const DEBUG_INFO: &str = "/debuginfo.";

const GRPC_WEB: &str = "application/grpc-web+proto";

/// An empty message followed by the trailers, which gRPC-Web sends in the body.
const GRPC_WEB_SUCCESS: &[u8] = b"\0\0\0\0\0\x80\0\0\0\x10grpc-status: 0\r\n";

/// A response body.
pub(super) type Body = Either<Full<Bytes>, GrpcResponseBody>;

/// The client's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushProtocol {
    /// Pyroscope's `/ingest` API.
    Ingest,
    /// The push API over Connect.
    Connect(PushEncoding),
    /// The push API over gRPC.
    Grpc,
    /// The push API over gRPC-Web.
    GrpcWeb,
}

impl PushProtocol {
    /// Detects the protocol of a request.
    ///
    /// # Errors
    /// Returns the error response if the path, method or content type is unsupported.
    pub(super) fn from_request(head: &Parts) -> Result<Self, Box<HttpResponse>> {
        let refuse = |status, text: String| Err(Box::new(plain(status, text + "\n")));
        let path = head.uri.path();
        if path.starts_with(DEBUG_INFO) {
            let text = "debug information is not accepted here; send it to Pyroscope itself";
            return refuse(StatusCode::NOT_FOUND, text.to_owned());
        }
        if !matches!(path, PUSH | INGEST) {
            return refuse(StatusCode::NOT_FOUND, "404 page not found".to_owned());
        }
        if head.method != Method::POST {
            return Err(Box::new(response::only_post()));
        }
        if path == INGEST {
            return Ok(Self::Ingest);
        }

        match media_type(&head.headers) {
            "application/proto" => Ok(Self::Connect(PushEncoding::Protobuf)),
            "application/json" => Ok(Self::Connect(PushEncoding::Json)),
            "application/grpc-web" | "application/grpc-web+proto" => Ok(Self::GrpcWeb),
            "application/grpc" | "application/grpc+proto" => match head.version {
                Version::HTTP_2 => Ok(Self::Grpc),
                _ => refuse(
                    StatusCode::HTTP_VERSION_NOT_SUPPORTED,
                    "gRPC needs HTTP/2".to_owned(),
                ),
            },
            other => {
                let text = format!(
                    "{other:?} is not supported; use application/proto, application/json, \
                     application/grpc or application/grpc-web"
                );
                refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, text)
            }
        }
    }

    /// Returns the success response: an empty message.
    pub(super) fn succeed(self) -> Response<Body> {
        let (kind, message) = match self {
            Self::Ingest => return Response::new(Either::Left(Full::default())),
            Self::Grpc => return grpc::succeed(grpc::EMPTY).map(Either::Right),
            Self::Connect(PushEncoding::Protobuf) => ("application/proto", &b""[..]),
            Self::Connect(PushEncoding::Json) => ("application/json", &b"{}"[..]),
            Self::GrpcWeb => (GRPC_WEB, GRPC_WEB_SUCCESS),
        };
        let mut response = Response::new(Either::Left(Full::from(message)));
        let kind = HeaderValue::from_static(kind);
        response.headers_mut().insert(CONTENT_TYPE, kind);
        response
    }

    /// Returns the error response.
    pub(super) fn refuse(self, refusal: &Refusal) -> Response<Body> {
        match self {
            Self::Ingest => response::refuse(refusal).map(Either::Left),
            Self::Connect(_) => connect_error(refusal).map(Either::Left),
            Self::Grpc => grpc_error(refusal).map(Either::Right),
            Self::GrpcWeb => {
                let mut response = grpc_error(refusal).map(Either::Right);
                let kind = HeaderValue::from_static(GRPC_WEB);
                response.headers_mut().insert(CONTENT_TYPE, kind);
                response
            }
        }
    }
}

/// Converts a refusal to a gRPC error, using the same codes as for Connect.
fn grpc_error(refusal: &Refusal) -> Response<GrpcResponseBody> {
    grpc::refuse(match refusal.kind {
        RefusalKind::TooLarge => grpc::invalid(&refusal.message),
        _ => grpc::status(refusal),
    })
}

/// Converts a refusal to a Connect error. Clients retry `unavailable` and `resource_exhausted`, so
/// oversized requests use neither.
fn connect_error(refusal: &Refusal) -> HttpResponse {
    let (status, code) = match refusal.kind {
        RefusalKind::Unavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        RefusalKind::Throttled { .. } => (StatusCode::TOO_MANY_REQUESTS, "resource_exhausted"),
        RefusalKind::Invalid | RefusalKind::TooLarge => {
            (StatusCode::BAD_REQUEST, "invalid_argument")
        }
        RefusalKind::Unauthenticated => (StatusCode::UNAUTHORIZED, "unauthenticated"),
        RefusalKind::Denied => (StatusCode::FORBIDDEN, "permission_denied"),
    };
    let error = serde_json::json!({ "code": code, "message": refusal.message });
    let mut response = plain(status, error.to_string());
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response::set_retry_after(&mut response, refusal);
    response
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::header::RETRY_AFTER;
    use tonic::Status;

    use super::*;

    #[test]
    fn only_transient_errors_are_retryable() {
        let retry_after = Duration::from_secs(1);
        for (kind, status, code) in [
            (RefusalKind::Unavailable { retry_after }, 503, "unavailable"),
            (
                RefusalKind::Throttled { retry_after },
                429,
                "resource_exhausted",
            ),
            (RefusalKind::Invalid, 400, "invalid_argument"),
            (RefusalKind::TooLarge, 400, "invalid_argument"),
            (RefusalKind::Unauthenticated, 401, "unauthenticated"),
            (RefusalKind::Denied, 403, "permission_denied"),
        ] {
            let refusal = Refusal {
                kind,
                reason: "test",
                cause: None,
                message: "why".into(),
            };

            let response = connect_error(&refusal);
            let grpc = grpc_error(&refusal);
            let grpc = Status::from_header_map(grpc.headers()).unwrap();
            let name = format!("{:?}", grpc.code()).to_lowercase();
            assert_eq!(name, code.replace('_', ""));
            let is_later = matches!(status, 429 | 503);
            assert_eq!(response.status().as_u16(), status);
            assert_eq!(
                response.headers().contains_key(RETRY_AFTER),
                is_later,
                "{code}"
            );
        }
    }
}
