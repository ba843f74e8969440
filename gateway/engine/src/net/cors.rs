//! Cross-origin resource sharing (CORS), as specified by the Fetch standard.
//!
//! Responses name the origin instead of using `*`, because browsers ignore the wildcard for
//! requests with credentials.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use http::{
    HeaderName, HeaderValue, Method, Request, Response, StatusCode,
    header::ACCESS_CONTROL_REQUEST_METHOD, request::Parts,
};
use hyper::body::Incoming;
use tower::{Layer as _, ServiceExt as _, service_fn};
use tower_http::cors::{AllowCredentials, AllowHeaders, AllowOrigin, CorsLayer};

use super::service::{AnyBody, AnyService};

/// Headers that a browser may always send.
const ALWAYS_ALLOWED: [&str; 4] = [
    "accept",
    "accept-language",
    "content-type",
    "content-language",
];

/// POST, which carries telemetry, and the other CORS-safelisted methods.
const METHODS: [Method; 3] = [Method::GET, Method::POST, Method::HEAD];

/// A CORS policy. The default allows no cross-origin request.
#[derive(Clone, Debug, Default)]
pub struct CorsPolicy(Option<Arc<CorsLayer>>);

/// An allowed or exposed header has an invalid name.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a valid header name")]
pub struct CorsError(String);

/// An origin, in which one `*` matches any string.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OriginPattern {
    head: String,
    tail: Option<String>,
}

impl OriginPattern {
    fn new(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        match text.split_once('*') {
            None => Self {
                head: text,
                tail: None,
            },
            Some((head, tail)) => Self {
                head: head.to_owned(),
                tail: Some(tail.to_owned()),
            },
        }
    }

    fn matches(&self, origin: &str) -> bool {
        match &self.tail {
            None => self.head == origin,
            Some(tail) => {
                origin.len() >= self.head.len() + tail.len()
                    && origin.starts_with(&self.head)
                    && origin.ends_with(tail)
            }
        }
    }
}

impl CorsPolicy {
    /// Creates a policy for the given origins. Without origins, no cross-origin request is allowed.
    ///
    /// # Errors
    /// If a header name is invalid.
    pub fn new(
        origins: &[String],
        headers: &[String],
        exposed: &[String],
        max_age_seconds: u64,
    ) -> Result<Self, CorsError> {
        let mut allowed = header_names(headers)?;
        let exposed = header_names(exposed)?;
        if origins.is_empty() {
            return Ok(Self::default());
        }

        // As in the Collector, a list replaces the default.
        if allowed.is_empty() {
            allowed.push(HeaderName::from_static("x-requested-with"));
        }
        allowed.extend(ALWAYS_ALLOWED.map(HeaderName::from_static));
        let allowed = if headers.iter().any(|name| name == "*") {
            AllowHeaders::mirror_request()
        } else {
            AllowHeaders::list(allowed)
        };

        let patterns: Vec<_> = origins
            .iter()
            .map(|text| OriginPattern::new(text))
            .collect();
        let is_allowed = move |origin: &HeaderValue, _: &Parts| {
            let origin = origin.to_str().map(str::to_ascii_lowercase);
            origin.is_ok_and(|origin| patterns.iter().any(|pattern| pattern.matches(&origin)))
        };

        let mut layer = CorsLayer::new()
            .allow_origin(AllowOrigin::predicate(is_allowed.clone()))
            // With a constant `true`, tower-http panics if the exposed header is `*`.
            .allow_credentials(AllowCredentials::predicate(is_allowed))
            .allow_methods(METHODS)
            .allow_headers(allowed)
            .expose_headers(exposed);
        if max_age_seconds > 0 {
            layer = layer.max_age(Duration::from_secs(max_age_seconds));
        }
        Ok(Self(Some(Arc::new(layer))))
    }

    /// Applies the policy to a service.
    pub(super) fn wrap(self, inner: Arc<dyn AnyService>) -> Arc<dyn AnyService> {
        match self.0 {
            Some(layer) => Arc::new(CorsService { layer, inner }),
            None => inner,
        }
    }
}

fn header_names(names: &[String]) -> Result<Vec<HeaderName>, CorsError> {
    let parse = |name: &String| name.parse().map_err(|_| CorsError(name.clone()));
    names.iter().map(parse).collect()
}

struct CorsService {
    layer: Arc<CorsLayer>,
    inner: Arc<dyn AnyService>,
}

impl AnyService for CorsService {
    fn respond(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<AnyBody>> {
        let is_options = request.method() == Method::OPTIONS;
        // tower-http treats every OPTIONS request as a preflight, but Splunk HEC has its own.
        if is_options
            && !request
                .headers()
                .contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return self.inner.respond(request);
        }

        let inner = self.inner.clone();
        let inner = service_fn(move |request| inner.respond(request).map(Ok::<_, Infallible>));
        let response = self.layer.layer(inner).oneshot(request);
        Box::pin(response.map(move |Ok(mut response)| {
            if is_options {
                // The Collector's status for a preflight.
                *response.status_mut() = StatusCode::NO_CONTENT;
            }
            response
        }))
    }
}
