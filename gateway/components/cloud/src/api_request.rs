//! Sends a request to a cloud provider's API, with retries and limits on the response.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use engine::boxed;
use http::{HeaderMap, Request, Response, header};
use support::{
    blocks::http_client::{HttpClient, HttpClientArguments, HttpClientError, RequestError},
    json_size::{VALUE_BYTES, parsed_size},
    response_memory::ResponseCharge,
};
use tokio::time::{Instant, error::Elapsed};
use transport::backoff::Backoff;

/// Maximum size of a response. The largest are Pub/Sub's, with 10 MiB of messages in base64.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Maximum estimated size of a parsed response, which can be many times its length.
const PARSED_BYTES_MAX: u64 = 256 << 20;

/// Number of retries, as in the Azure SDKs.
const RETRIES_MAX: u32 = 3;

/// The backoff if the server requests no delay.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(300), Duration::from_millis(1600));

/// A longer `Retry-After` fails the request, so that the throttling is reported.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Parts of the error codes with which AWS and Google report throttling with status 400 or 403.
const THROTTLING_CODES: [&str; 5] = [
    "RateLimitExceeded",
    "RequestLimitExceeded",
    "Throttl",
    "TooManyRequests",
    "rateLimitExceeded",
];

tokio::task_local! {
    static DEADLINE: Option<Instant>;
}

/// Runs `operation` with a timeout. Its requests skip a retry that would start too late, so that
/// they report the server's error instead of the timeout.
pub fn with_timeout<F: Future>(
    limit: Duration,
    operation: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    DEADLINE.scope(
        Instant::now().checked_add(limit),
        tokio::time::timeout(limit, operation),
    )
}

/// Sends a request, and retries it after throttling, server errors and connection failures.
///
/// `authorize` returns the headers that are not sent to other hosts. It is called for each attempt,
/// because tokens and signatures expire. `timeout` also applies to each attempt.
///
/// # Errors
/// Fails if there are no credentials or no response, or the response exceeds a limit.
pub async fn send<E, F>(
    client: &HttpClient,
    request: Request<Bytes>,
    timeout: Duration,
    authorize: impl Fn() -> F,
) -> Result<Response<Bytes>, E>
where
    E: From<RequestError>,
    F: Future<Output = Result<HeaderMap, E>>,
{
    let mut retries = 0;
    loop {
        let private = authorize().await?;
        let outcome = client
            .call_api(request.clone(), &private, timeout, RESPONSE_BYTES_MAX)
            .await
            .and_then(|response| charge_parsing(request.uri().to_string(), response));
        let Some(delay) = retry_delay(&outcome, retries) else {
            return outcome.map_err(E::from);
        };
        drop(outcome);
        tokio::time::sleep(delay).await;
        retries += 1;
    }
}

/// Returns a client for token endpoints. It follows no redirects, because requests carry secrets.
pub(crate) fn token_client(proxy_from_environment: bool) -> Result<HttpClient, HttpClientError> {
    HttpClient::new(&HttpClientArguments {
        proxy_from_environment,
        follow_redirects: false,
        ..HttpClientArguments::default()
    })
}

/// Like [`send`], for a request that already contains its credentials.
#[boxed]
pub(crate) async fn send_token_request(
    client: &HttpClient,
    request: Request<Bytes>,
    timeout: Duration,
) -> Result<Response<Bytes>, RequestError> {
    let authorize = || std::future::ready(Ok::<_, RequestError>(HeaderMap::new()));
    send(client, request, timeout, authorize).await
}

/// Charges the memory for parsing a JSON or XML response until its body is dropped.
fn charge_parsing(url: String, response: Response<Bytes>) -> Result<Response<Bytes>, RequestError> {
    let body = response.body();
    let size = if body.trim_ascii_start().starts_with(b"<") {
        let tags = body.iter().filter(|byte| **byte == b'<').count();
        body.len() as u64 + tags as u64 * VALUE_BYTES
    } else {
        parsed_size(body)
    };
    if size > PARSED_BYTES_MAX {
        return Err(RequestError::TooManyValues {
            url,
            bytes_max: PARSED_BYTES_MAX,
        });
    }
    let mut charge = ResponseCharge::start();
    charge
        .grow(size)
        .map_err(|source| RequestError::Memory { url, source })?;
    Ok(response.map(|body| charge.attach(body)))
}

/// Returns the delay before the next attempt, or `None` if the outcome is final.
fn retry_delay(outcome: &Result<Response<Bytes>, RequestError>, retries: u32) -> Option<Duration> {
    let requested = match outcome {
        Ok(response) if is_temporary(response) => retry_after(response.headers()),
        Err(RequestError::NoResponse(_) | RequestError::Body { .. }) => None,
        _ => return None,
    };
    let backoff = BACKOFF.delay_after(retries + 1, rand::random());
    let delay = requested.unwrap_or(backoff);
    let deadline = DEADLINE.try_with(|deadline| *deadline).ok().flatten();
    let is_allowed = retries < RETRIES_MAX
        && delay <= RETRY_AFTER_MAX
        && deadline.is_none_or(|deadline| Instant::now() + delay < deadline);
    is_allowed.then_some(delay)
}

fn is_temporary(response: &Response<Bytes>) -> bool {
    match response.status().as_u16() {
        408 | 429 | 500 | 502..=504 => true,
        400 | 403 => {
            let body = String::from_utf8_lossy(response.body());
            THROTTLING_CODES.iter().any(|code| body.contains(code))
        }
        _ => false,
    }
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    match value.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(value)
            .ok()?
            .duration_since(SystemTime::now())
            .ok(),
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::MemoryBudget;
    use support::{response_memory, testing::mock_server};

    use super::*;

    fn delay_seconds(status: u16, after: &str, body: &'static str, retries: u32) -> Option<u64> {
        let response = Response::builder()
            .status(status)
            .header("retry-after", after);
        retry_delay(&Ok(response.body(body.into()).unwrap()), retries).map(|delay| delay.as_secs())
    }

    #[test]
    fn only_throttling_and_server_errors_are_retried() {
        assert_eq!(delay_seconds(429, "7", "", 0), Some(7));
        assert_eq!(delay_seconds(503, "soon", "", 0), Some(0));
        assert_eq!(delay_seconds(400, "7", "ThrottlingException", 0), Some(7));
        assert_eq!(delay_seconds(403, "7", "rateLimitExceeded", 0), Some(7));
        assert_eq!(delay_seconds(403, "7", "UnauthorizedOperation", 0), None);
        assert_eq!(delay_seconds(503, "7", "", RETRIES_MAX), None);
        assert_eq!(delay_seconds(429, "600", "", 0), None);
        assert_eq!(
            delay_seconds(429, "Fri, 31 Dec 9999 00:00:00 GMT", "", 0),
            None
        );
    }

    #[tokio::test(start_paused = true)]
    async fn retry_that_would_time_out_is_skipped() {
        let delays = async {
            [
                delay_seconds(429, "9", "", 0),
                delay_seconds(429, "11", "", 0),
            ]
        };
        assert_eq!(
            with_timeout(Duration::from_secs(10), delays).await.unwrap(),
            [Some(9), None]
        );
    }

    async fn fetch_body(
        budget: &MemoryBudget,
        body: String,
    ) -> Result<Response<Bytes>, RequestError> {
        let url = format!("http://{}/", mock_server(vec![(200, body)]).await);
        let client = HttpClient::new(&HttpClientArguments::default()).unwrap();
        let request = Request::get(url).body(Bytes::new()).unwrap();
        let sent = send(&client, request, Duration::MAX, || async {
            Ok(HeaderMap::new())
        });
        response_memory::scope(budget.clone(), sent).await
    }

    #[tokio::test]
    async fn response_and_its_parsed_form_are_charged_until_dropped() {
        let budget = MemoryBudget::new(1000);
        let body = fetch_body(&budget, "1".repeat(100))
            .await
            .unwrap()
            .into_body();
        assert_eq!(budget.used(), 200);
        drop(body);
        for large in ["1".repeat(1001), "[1,".repeat(20), "<a/>".repeat(20)] {
            let outcome = fetch_body(&budget, large).await;
            assert!(matches!(outcome, Err(RequestError::Memory { .. })));
        }
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn parsed_size_is_limited_without_a_budget() {
        let outcome = charge_parsing(String::new(), Response::new(",".repeat(3 << 20).into()));
        assert!(matches!(outcome, Err(RequestError::TooManyValues { .. })));
    }
}
