//! Repeats throttled requests, because an error would restart a list at its first page.

use std::time::Duration;

use http::{Request, Response, StatusCode, header::RETRY_AFTER};
use kube::client::{Body, retry::RetryPolicy};
use tokio::time::Sleep;
use tower::{BoxError, retry::Policy};

/// The number of retries in client-go.
const RETRIES_MAX: u32 = 10;

/// The backoff, unless `Retry-After` is longer.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// `kube`'s policy, except that a 503 or 504 without `Retry-After` is an outage. The caller reports
/// that, and applies its own, longer backoff.
#[derive(Clone)]
pub(crate) struct ThrottlingPolicy(RetryPolicy);

impl ThrottlingPolicy {
    pub(crate) fn new() -> Self {
        let honours_retry_after = true;
        let policy = RetryPolicy::new(BACKOFF_MIN, BACKOFF_MAX, RETRIES_MAX, honours_retry_after);
        Self(policy.expect("the minimum backoff is below the maximum"))
    }
}

impl<B> Policy<Request<Body>, Response<B>, BoxError> for ThrottlingPolicy {
    type Future = Sleep;

    fn retry(
        &mut self,
        request: &mut Request<Body>,
        result: &mut Result<Response<B>, BoxError>,
    ) -> Option<Sleep> {
        let response = result.as_ref().ok()?;
        if response.status() != StatusCode::TOO_MANY_REQUESTS
            && !response.headers().contains_key(RETRY_AFTER)
        {
            return None;
        }
        self.0.retry(request, result)
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        Policy::<Request<Body>, Response<B>, BoxError>::clone_request(&mut self.0, request)
    }
}
