//! Type-erased services. Each distinct service type would otherwise add another copy of hyper to
//! the binary.

use std::convert::Infallible;

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use http_body::Body;
use http_body_util::{BodyExt as _, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use tower::{Service, ServiceExt as _};

/// An error of any type.
pub(super) type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// A body of any type.
pub(super) type AnyBody = UnsyncBoxBody<Bytes, AnyError>;

/// A type-erased HTTP service.
pub(super) trait AnyService: Send + Sync {
    /// Handles a request.
    fn respond(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<AnyBody>>;
}

/// Adapts a tower service to [`AnyService`].
pub(super) struct TowerAdapter<S>(pub(super) S);

impl<S, B> AnyService for TowerAdapter<S>
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<AnyError>,
{
    fn respond(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<AnyBody>> {
        let responding = self.0.clone().oneshot(request);
        responding
            .map(|Ok(response)| response.map(|body| body.map_err(Into::into).boxed_unsync()))
            .boxed()
    }
}
