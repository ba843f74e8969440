//! The HTTP handler for spans in formats other than OTLP. It responds with 202 once they are on
//! disk.

use engine::net::response::{HttpResponse, only_post, plain, refuse};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use protos::Signal;

use super::{
    admission::BodyFormat,
    http::{HttpIngest, RouteHandler},
};

/// Handles one path, or all if `path` is `None`. `format` returns the format of a request's body, or
/// an error response.
pub(super) struct SpanRouteHandler<F> {
    pub(super) ingest: HttpIngest,
    pub(super) path: Option<&'static str>,
    pub(super) format: F,
}

impl<F: Fn(&Parts) -> Result<BodyFormat, Box<HttpResponse>> + Send + Sync + 'static> RouteHandler
    for SpanRouteHandler<F>
{
    fn ingest(&self) -> &HttpIngest {
        &self.ingest
    }

    async fn respond(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, Box<HttpResponse>> {
        if let Some(path) = self.path.filter(|path| head.uri.path() != *path) {
            let text = format!("no such path; send spans to {path}\n");
            return Ok(plain(StatusCode::NOT_FOUND, text));
        }
        if head.method != Method::POST {
            return Ok(only_post());
        }
        let ingest = &self.ingest;
        if let Some(reason) = ingest.admission.refuse_unrouted(Signal::Traces) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }
        let format = (self.format)(head)?;
        let codec = ingest.codec(&head.headers)?;
        let taken = ingest
            .ingest_request(Signal::Traces, format, codec, head, body)
            .await;
        Ok(match taken {
            Ok(_) => plain(StatusCode::ACCEPTED, ""),
            Err(refusal) => refuse(&refusal),
        })
    }
}
