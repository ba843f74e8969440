//! Computes the key by which a retried request is recognised as a duplicate.
//!
//! A client that missed the response, because the connection broke or the gateway was killed after
//! the commit, sends the same bytes again. The key is a cryptographic hash, because a tenant that
//! could construct a collision could suppress another tenant's data.

use std::time::Duration;

use protos::{Metric, otlp::metrics::v1::AggregationTemporality};
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    batch::{Batch, Codec, LabeledProfile, Payload, ProfileContent, RequestMetadata},
    delivery::dedup::without_request_id,
    net::forwarding::REQUEST_ID,
};

/// How long the keys of requests are kept, unless a window is configured.
pub const DEFAULT_DEDUPLICATION_WINDOW: Duration = Duration::from_secs(10 * 60);

/// Removes an incoming request's ID from its metadata, where it would prevent merging, and returns
/// the key for it. The key covers the body, because the shards of a request share its ID. It omits
/// the codec and the headers, which can change between attempts.
pub(super) fn take_request_id(component: &str, batch: &mut Batch) -> Option<wal::RequestKey> {
    let id = batch.context.metadata.values(REQUEST_ID).next()?.to_owned();
    batch.context.metadata = RequestMetadata::new(without_request_id(&batch.context.metadata));
    let body = xxh3_128(&batch.payload.otlp_body().ok()?);
    let signal = batch.signal();
    let tenant = batch.context.tenant.as_str();
    let mut hasher = Sha256::new();
    hasher.update(format!("{component}\0{signal}\0{tenant}\0{body:x}\0{id}"));
    truncate_digest(hasher)
}

/// Whether a metrics request has a delta point with a timestamp. Without one, equal requests can be
/// separate increments.
pub(super) fn has_dated_deltas(body: &[u8]) -> bool {
    let scopes = protos::resources(body).flat_map(|resource| resource.scopes());
    let mut metrics = scopes.flat_map(|scope| scope.entries()).map(Metric::new);
    metrics.any(|metric| {
        metric.temporality() == AggregationTemporality::Delta as i32
            && metric.points().any(|point| point.time_unix_nano() != 0)
    })
}

/// Like [`request_key`], but reduces an OTLP body with a fast hash first. The tenant still enters
/// the cryptographic hash, so a constructed collision affects no other tenant.
///
/// The key of metrics also covers the client's address. Replicas that align their timestamps can
/// send equal deltas, which `k8sattributes` later distinguishes by that address. Spans have IDs.
///
/// `headers` are those that affect the data. Others, such as `grpc-timeout`, differ in each attempt.
pub(super) fn fast_request_key(
    component: &str,
    batch: &Batch,
    headers: &RequestMetadata,
) -> Option<wal::RequestKey> {
    hash_request(component, batch, headers, true)
}

/// The key for a configured window. The WAL of an earlier version holds these keys.
pub(super) fn request_key(component: &str, batch: &Batch) -> Option<wal::RequestKey> {
    hash_request(component, batch, &batch.context.metadata, false)
}

/// Hashes the receiving component, the signal, the tenant, the retained headers and the body as
/// received. Returns `None` for data that no client retries: Corten's own telemetry and scrapes.
fn hash_request(
    component: &str,
    batch: &Batch,
    headers: &RequestMetadata,
    is_default: bool,
) -> Option<wal::RequestKey> {
    let is_recognised = match &batch.payload {
        Payload::Otlp(_) | Payload::OtlpProfiles(_) => !batch.context.own,
        Payload::Pyroscope(_) => batch.context.is_dated,
        // Their backends deduplicate.
        Payload::Prometheus(_) | Payload::Loki(_) => false,
    };
    if !is_recognised {
        return None;
    }

    let mut hasher = Sha256::new();
    // Length-prefixed, so that the boundaries between parts are unambiguous.
    let mut add = |part: &[u8]| {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    };

    add(component.as_bytes());
    add(batch.signal().as_str().as_bytes());
    add(batch.context.tenant.as_str().as_bytes());
    for (name, value) in headers.iter() {
        add(name.as_bytes());
        add(value.as_bytes());
    }

    match &batch.payload {
        Payload::Otlp(otlp) => {
            // The retry of a shard may come through another node, and be compressed differently.
            let (codec, body) = match otlp.shard_compression() {
                Some(_) => (Codec::Identity, otlp.bytes().ok()?),
                None => (otlp.frame().codec, otlp.frame().bytes.clone()),
            };
            add(codec.as_str().as_bytes());
            if is_default {
                add(&xxh3_128(&body).to_le_bytes());
                if otlp.signal() == protos::Signal::Metrics
                    && let Some(client) = batch.context.client
                {
                    add(client.to_string().as_bytes());
                }
            } else {
                add(&body);
            }
        }
        Payload::OtlpProfiles(profiles) => add(&profiles.body),
        Payload::Pyroscope(pyroscope) => {
            for LabeledProfile { labels, content } in pyroscope.profiles() {
                add(labels.to_string().as_bytes());
                if let ProfileContent::Ingest { query, .. } = content {
                    add(query.as_bytes());
                }
                add(content.bytes());
            }
        }
        Payload::Prometheus(_) | Payload::Loki(_) => {}
    }

    truncate_digest(hasher)
}

fn truncate_digest(hasher: Sha256) -> Option<wal::RequestKey> {
    let hasher = hasher.finalize();
    let (half, _) = hasher.split_first_chunk::<16>()?;
    Some(wal::RequestKey(u128::from_le_bytes(*half)))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protos::Signal;

    use super::*;
    use crate::{
        batch::{BatchContext, OtlpPayload, RequestMetadata, Tenant},
        delivery::dedup::with_request_id,
    };

    fn otlp_batch(signal: Signal, tenant: &str, header: &str, body: &'static str) -> Batch {
        let context = BatchContext {
            tenant: Tenant::new(tenant).unwrap(),
            metadata: RequestMetadata::new([("x-a".to_owned(), header.to_owned())]),
            ..BatchContext::default()
        };
        let otlp = OtlpPayload::plain(signal, 1, Bytes::from_static(body.as_bytes()));
        let payload = Payload::Otlp(otlp);
        Batch { context, payload }
    }

    #[tokio::test]
    async fn key_of_a_shard_does_not_depend_on_its_compression() {
        let signal = protos::Signal::Logs;
        let plain = OtlpPayload::shard(signal, 1, vec![7; 10_000].into());
        let frame = plain.frame_for_queue(Codec::Gzip, false).await;
        let compressed = OtlpPayload::shard_from_frame(signal, 1, frame);

        let [first, retry] = [plain, compressed].map(|shard| {
            let batch = Batch {
                context: BatchContext::default(),
                payload: shard.into(),
            };
            request_key("receiver", &batch).unwrap().0
        });
        assert_eq!(first, retry);
    }

    #[test]
    fn request_id_is_scoped_to_tenant_and_body_and_is_removed() {
        let key = |id, tenant, header, body| {
            let mut batch = otlp_batch(Signal::Logs, tenant, header, body);
            let metadata = batch.context.metadata.clone();
            batch.context.metadata = with_request_id(metadata.clone(), id);
            let key = take_request_id("a", &mut batch);
            assert_eq!(batch.context.metadata, metadata);
            key
        };
        let first = key(Some(1), "t", "h", "body");
        assert_eq!(key(None, "t", "h", "body"), None);
        assert_eq!(key(Some(1), "t", "new token", "body"), first);
        assert_ne!(key(Some(2), "t", "h", "body"), first);
        assert_ne!(key(Some(1), "u", "h", "body"), first);
        assert_ne!(key(Some(1), "t", "h", "shard"), first);
    }

    fn default_key(component: &str, batch: &Batch) -> Option<wal::RequestKey> {
        fast_request_key(component, batch, &batch.context.metadata)
    }

    #[test]
    fn equal_deltas_of_two_clients_are_not_duplicates_by_default() {
        let key = |signal, host: u8| {
            let mut batch = otlp_batch(signal, "t", "h", "body");
            batch.context.client = Some([10, 0, 0, host].into());
            default_key("a", &batch)
        };
        assert_eq!(key(Signal::Metrics, 1), key(Signal::Metrics, 1));
        assert_ne!(key(Signal::Metrics, 1), key(Signal::Metrics, 2));
        assert_eq!(key(Signal::Traces, 1), key(Signal::Traces, 2));
    }

    #[test]
    fn only_identical_requests_have_the_same_key() {
        let first = request_key("a", &otlp_batch(Signal::Logs, "t", "h", "body"));
        let fast = default_key("a", &otlp_batch(Signal::Logs, "t", "h", "body"));
        assert!(first.is_some() && fast.is_some());
        assert_eq!(
            first,
            request_key("a", &otlp_batch(Signal::Logs, "t", "h", "body"))
        );
        for (component, batch) in [
            ("b", otlp_batch(Signal::Logs, "t", "h", "body")),
            ("a", otlp_batch(Signal::Traces, "t", "h", "body")),
            ("a", otlp_batch(Signal::Logs, "u", "h", "body")),
            ("a", otlp_batch(Signal::Logs, "t", "i", "body")),
            ("a", otlp_batch(Signal::Logs, "t", "h", "bodz")),
            ("a", otlp_batch(Signal::Logs, "t", "hb", "ody")),
        ] {
            assert_ne!(request_key(component, &batch), first);
            assert_ne!(default_key(component, &batch), fast);
        }
        let mut own = otlp_batch(Signal::Logs, "t", "h", "body");
        own.context.own = true;
        assert_eq!(request_key("a", &own), None);
    }
}
