//! The health check of receivers' HTTP ports, for load balancers that cannot reach the admin port.

use std::{future::ready, sync::Arc};

use futures::future::BoxFuture;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use super::{
    response::plain,
    service::{AnyBody, AnyService},
};

/// Responds to `/-/ready` without authentication, and passes other requests to `inner`.
pub(super) struct HttpHealthService {
    pub(super) inner: Arc<dyn AnyService>,
    pub(super) shutdown: CancellationToken,
}

impl AnyService for HttpHealthService {
    fn respond(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<AnyBody>> {
        // HAProxy probes with OPTIONS by default.
        let is_probe = matches!(
            *request.method(),
            Method::GET | Method::HEAD | Method::OPTIONS
        );
        if !is_probe || request.uri().path() != "/-/ready" {
            return self.inner.respond(request);
        }
        let response = if self.shutdown.is_cancelled() {
            plain(StatusCode::SERVICE_UNAVAILABLE, "shutting down")
        } else {
            plain(StatusCode::OK, "ready")
        };
        let response: Response<AnyBody> =
            response.map(|body| body.map_err(Into::into).boxed_unsync());
        Box::pin(ready(response))
    }
}
