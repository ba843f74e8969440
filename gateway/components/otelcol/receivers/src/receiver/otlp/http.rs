//! OTLP over HTTP, in protobuf and JSON.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use engine::{
    batch::{Refusal, RefusalKind, Signal},
    net::{
        grpc::shorten,
        response::{HttpResponse, only_post, plain, set_retry_after},
    },
};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE,
    request::Parts,
};
use http_body::Body;
use http_body_util::Full;
use hyper::body::Incoming;
use protos::status::Status;
use tonic::Code;
use tower::Service;

use super::{
    super::{
        admission,
        grpc::partial_success,
        http::{HttpIngest, content_type},
    },
    arguments::HttpServerBlock,
};

const PROTOBUF: HeaderValue = HeaderValue::from_static("application/x-protobuf");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Routes OTLP/HTTP requests by path.
#[derive(Debug)]
pub(super) struct HttpService {
    ingest: HttpIngest,
    paths: [(String, Signal); 4],
}

/// The two encodings of OTLP/HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HttpEncoding {
    Protobuf,
    Json,
}

impl HttpService {
    pub(super) fn new(http: &HttpServerBlock, ingest: HttpIngest) -> Self {
        let path = |text: &str| format!("/{}", text.trim_start_matches('/'));
        Self {
            ingest,
            paths: [
                (path(&http.logs_url_path), Signal::Logs),
                (path(&http.metrics_url_path), Signal::Metrics),
                (path(&http.traces_url_path), Signal::Traces),
                (path(&http.profiles_url_path), Signal::Profiles),
            ],
        }
    }

    pub(super) fn into_service(
        self,
    ) -> impl Service<Request<Incoming>, Response = HttpResponse, Error = Infallible, Future: Send> + Clone
    {
        let this = Arc::new(self);
        tower::service_fn(move |request| {
            let this = this.clone();
            async move { Ok(this.respond(request).await) }
        })
    }

    async fn respond<B: Body<Data = Bytes> + Unpin>(&self, request: Request<B>) -> HttpResponse {
        let route = async |head: &Parts, body| {
            let mut response = self.route(head, body).await;
            self.ingest
                .features()
                .advertise(&head.headers, response.headers_mut());
            response
        };
        self.ingest.respond(request, route).await
    }

    async fn route<B: Body<Data = Bytes> + Unpin>(&self, head: &Parts, body: B) -> HttpResponse {
        let path = self.paths.iter().find(|(path, _)| path == head.uri.path());
        let Some(&(_, signal)) = path else {
            return plain(StatusCode::NOT_FOUND, "no such path\n");
        };
        if head.method != Method::POST {
            return only_post();
        }
        if let Some(reason) = self.ingest.admission.refuse_unrouted(signal) {
            return plain(StatusCode::NOT_FOUND, format!("{reason}\n"));
        }

        let Some(encoding) = HttpEncoding::from_headers(&head.headers) else {
            let message = "content-type must be application/x-protobuf or application/json\n";
            return plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, message);
        };
        let codec = match self.ingest.codec(&head.headers) {
            Ok(codec) => codec,
            Err(response) => return *response,
        };
        let read_as = match encoding {
            HttpEncoding::Protobuf => admission::BodyFormat::Protobuf,
            HttpEncoding::Json => admission::BodyFormat::Json,
        };

        match self
            .ingest
            .ingest_request(signal, read_as, codec, head, body)
            .await
        {
            Ok(accepted) => {
                let partial = partial_success(accepted);
                let body = match encoding {
                    HttpEncoding::Protobuf => partial.encode(),
                    HttpEncoding::Json => match signal.otlp() {
                        Some(signal) => partial.encode_json(signal).into(),
                        None => partial.encode_profiles_json().into(),
                    },
                };
                encoding.respond(StatusCode::OK, body)
            }
            Err(refusal) => self.refuse(encoding, &refusal),
        }
    }

    /// Converts a refusal to an OTLP/HTTP error response, whose body is a `Status` in the encoding
    /// of the request.
    fn refuse(&self, encoding: HttpEncoding, refusal: &Refusal) -> HttpResponse {
        let (http, code, delay) = match refusal.kind {
            RefusalKind::Unavailable { retry_after } => (
                StatusCode::SERVICE_UNAVAILABLE,
                Code::Unavailable,
                Some(retry_after),
            ),
            RefusalKind::Throttled { retry_after } => (
                StatusCode::TOO_MANY_REQUESTS,
                Code::ResourceExhausted,
                Some(retry_after),
            ),
            RefusalKind::Invalid => (StatusCode::BAD_REQUEST, Code::InvalidArgument, None),
            RefusalKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, Code::ResourceExhausted, None),
            RefusalKind::Unauthenticated => (StatusCode::UNAUTHORIZED, Code::Unauthenticated, None),
            RefusalKind::Denied => (StatusCode::FORBIDDEN, Code::PermissionDenied, None),
        };

        let mut status = Status::new(code as i32, shorten(&refusal.message));
        if let Some(delay) = delay {
            status = status.retry_after(delay);
        }

        let mut response = encoding.respond(
            http,
            match encoding {
                HttpEncoding::Protobuf => status.encode(),
                HttpEncoding::Json => status.encode_json().into(),
            },
        );
        set_retry_after(&mut response, refusal);
        response
    }
}

impl HttpEncoding {
    fn from_headers(headers: &HeaderMap) -> Option<Self> {
        match content_type(headers)?.as_str() {
            "application/x-protobuf" => Some(Self::Protobuf),
            "application/json" => Some(Self::Json),
            _ => None,
        }
    }

    fn respond(self, status: StatusCode, body: Bytes) -> HttpResponse {
        let content_type = match self {
            Self::Protobuf => PROTOBUF,
            Self::Json => JSON,
        };
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    }
}
