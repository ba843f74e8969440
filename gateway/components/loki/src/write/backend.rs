//! Sends one request to Loki and classifies the response.

use std::time::{Duration, SystemTime};

use engine::{
    batch::Tenant,
    delivery::{
        BackendAddress, DeliveryVerdict, Destination, ExportRequest, SendFuture, Uplink, classify,
    },
    graph::ComponentError,
};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use protos::Signal;
use support::blocks::push_endpoint::PushClient;
use tokio::time::Instant;

use super::{arguments::EndpointBlock, metrics::WriteMetrics};

/// A Loki endpoint.
pub(super) struct LokiBackend {
    pusher: PushClient,
    uplink: Uplink,
    retries_429: bool,
    timeout: Duration,
    metrics: WriteMetrics,
}

impl LokiBackend {
    /// Creates the client without connecting.
    ///
    /// # Errors
    /// Returns a message that names the invalid argument.
    pub(super) fn new(
        endpoint: &EndpointBlock,
        metrics: WriteMetrics,
    ) -> Result<Self, ComponentError> {
        let mut pusher = PushClient::new(&endpoint.push)?;
        pusher.address.queue_tenant.clone_from(&endpoint.tenant_id);
        Ok(Self {
            pusher,
            uplink: endpoint.push.link.uplink(),
            retries_429: endpoint.push.retry_on_http_429,
            timeout: endpoint.push.remote_timeout,
            metrics,
        })
    }

    async fn attempt(&self, request: ExportRequest) -> DeliveryVerdict {
        let tenant = &request.tenant;
        let bytes = request.frame.bytes.len();
        let mut content = HeaderMap::new();
        for (name, value) in [
            (header::CONTENT_TYPE, "application/x-protobuf"),
            (header::CONTENT_ENCODING, "snappy"),
        ] {
            content.insert(name, HeaderValue::from_static(value));
        }

        let url = match self.pusher.url() {
            Ok(url) => url.clone(),
            Err(error) => {
                return DeliveryVerdict::denied(error.to_string());
            }
        };

        let body = request.frame.bytes.clone();
        self.metrics.start_counters(tenant);
        let permit = self.uplink.acquire(&request, bytes).await;
        let started = Instant::now();
        let content = (content, request.attempt);
        let response = self.pusher.post(url, content, tenant, body).await;
        let status = response.as_ref().ok().map(|response| response.status());
        let code = status.map(|status| status.as_u16());
        self.metrics
            .record_request(tenant, bytes, code, started.elapsed());

        let verdict = match response {
            Ok(response) => classify_response(
                response.status(),
                response.headers(),
                response.body(),
                self.retries_429,
                request.items,
            ),
            Err(verdict) => verdict,
        };
        permit.finish(&verdict);

        match &verdict {
            DeliveryVerdict::Delivered => {
                let age = SystemTime::now().duration_since(request.accepted_at);
                let age = age.unwrap_or_default();
                self.metrics.sent(tenant, bytes, request.items, age);
            }
            DeliveryVerdict::Retry { cause, .. } if !cause.needs_operator() => {
                self.metrics.retried(tenant);
            }
            _ => {}
        }
        verdict
    }
}

impl Destination for LokiBackend {
    fn address(&self) -> BackendAddress {
        self.pusher.address.clone()
    }

    fn url(&self, _: engine::batch::Signal) -> Option<&http::Uri> {
        self.pusher.url().ok()
    }

    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(self.attempt(request))
    }

    fn may_be_loki(&self) -> bool {
        true
    }

    fn timeout(&self) -> Option<Duration> {
        Some(self.timeout)
    }

    fn uplink(&self) -> Option<&Uplink> {
        Some(&self.uplink)
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.pusher
            .url()
            .map(drop)
            .map_err(|error| error.to_string().into())
    }

    fn lost(&self, tenant: &Tenant, reason: &str, items: u64, bytes: u64) {
        self.metrics.dropped(tenant, reason, items, bytes);
    }
}

/// Classifies a response, adding Loki's specifics to the rules for OTLP logs.
fn classify_response(
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    retries_429: bool,
    items: u64,
) -> DeliveryVerdict {
    let verdict = classify::http(Signal::Logs, status, headers, body);
    match (status.as_u16(), verdict) {
        (429, DeliveryVerdict::Retry { cause, message, .. })
            if !retries_429 && !cause.needs_operator() =>
        {
            DeliveryVerdict::Dropped {
                items,
                reason: "rate_limited",
                message,
            }
        }
        (_, verdict) => classify::retry_server_errors(status, verdict),
    }
}

#[cfg(test)]
mod tests {
    use engine::delivery::Rejection;

    use super::*;

    #[test]
    fn classifies_loki_responses() {
        let name = |status: u16, body: &str, retries| {
            let status = StatusCode::from_u16(status).unwrap();
            match classify_response(status, &HeaderMap::new(), body.as_bytes(), retries, 1) {
                DeliveryVerdict::Delivered => "delivered".to_owned(),
                DeliveryVerdict::Retry { cause, .. } => format!("{cause:?}"),
                DeliveryVerdict::TooLarge { .. } => "too large".to_owned(),
                DeliveryVerdict::Rejected(Rejection { reason, .. })
                | DeliveryVerdict::Dropped { reason, .. } => reason.to_owned(),
                DeliveryVerdict::Itemized(_) => "itemized".to_owned(),
            }
        };

        let too_old = "entry for stream '{a=\"b\"}' has timestamp too old: 2020-01-01";
        for (status, body, expected) in [
            (204, "", "delivered"),
            (200, "", "delivered"),
            (
                400,
                "entry too far behind, entry timestamp is: x",
                "too_far_behind",
            ),
            (400, too_old, "greater_than_max_sample_age"),
            (
                400,
                "Max entry size '262144' bytes exceeded",
                "line_too_long",
            ),
            (
                400,
                "max entry size '262144' bytes exceeded",
                "line_too_long",
            ),
            (
                400,
                "error at least one label pair is required per stream",
                "missing_labels",
            ),
            (400, "couldn't parse labels", "invalid_labels"),
            (400, "something new", "invalid"),
            (260, "", "blocked_ingestion"),
            (
                429,
                "maximum active stream limit exceeded when",
                "Limited(\"stream_limit\")",
            ),
            (401, "no org id", "Denied"),
            (404, "", "Denied"),
            (413, "", "too large"),
            (429, "Ingestion rate limit exceeded for user fake", "Busy"),
            (
                429,
                "entry with timestamp 2026-01-01 00:00:00 +0000 UTC ignored, reason: 'Per stream rate limit \
                 exceeded (limit: 3MB/sec) while attempting to ingest for stream '{a=\"b\"}' totaling 9B",
                "Throttled",
            ),
            (
                260,
                "ingestion blocked for user 'a' (policy: 'b') until '2030-01-01T00:00:00Z'",
                "blocked_ingestion",
            ),
            (
                500,
                "rpc error: received message larger than max (5 vs. 4)",
                "too large",
            ),
            (500, "empty ring", "Unanswered"),
            (501, "", "Unavailable"),
            (503, "", "Unavailable"),
        ] {
            assert_eq!(name(status, body, true), expected, "{status} {body}");
        }
        for body in ["", "maximum active stream limit exceeded when"] {
            assert_eq!(name(429, body, false), "rate_limited");
        }
        assert_eq!(name(503, "", false), "Unavailable");
    }
}
