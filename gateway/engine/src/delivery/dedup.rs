//! Computes the key by which a retried request is recognised as a duplicate.
//!
//! A client that missed the response, because the connection broke or the gateway was killed after
//! the commit, sends the same bytes again. The key is a cryptographic hash, because a tenant that
//! could construct a collision could suppress another tenant's data.

use sha2::{Digest, Sha256};

use crate::batch::{Batch, LabeledProfile, Payload, ProfileContent};

/// Hashes the receiving component, the signal, the tenant, the retained headers and the body as
/// received. Returns `None` for data that no client retries: Corten's own telemetry and scrapes.
pub(super) fn key(component: &str, batch: &Batch) -> Option<wal::RequestKey> {
    let is_recognised = match &batch.payload {
        Payload::Otlp(_) => !batch.context.own,
        Payload::Pyroscope(_) => batch.context.is_dated,
        // Their backends deduplicate.
        Payload::Prometheus(_) | Payload::Loki(_) => false,
    };
    if !is_recognised {
        return None;
    }
    let mut sum = Sha256::new();
    // Length-prefixed, so that the boundaries between parts are unambiguous.
    let mut add = |part: &[u8]| {
        sum.update((part.len() as u64).to_le_bytes());
        sum.update(part);
    };
    add(component.as_bytes());
    add(batch.signal().as_str().as_bytes());
    add(batch.context.tenant.as_str().as_bytes());
    for (name, value) in batch.context.metadata.iter() {
        add(name.as_bytes());
        add(value.as_bytes());
    }
    match &batch.payload {
        Payload::Otlp(otlp) => {
            let frame = otlp.frame();
            add(frame.codec.as_str().as_bytes());
            add(&frame.bytes);
        }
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
    let sum = sum.finalize();
    let (half, _) = sum.split_first_chunk::<16>()?;
    Some(wal::RequestKey(u128::from_le_bytes(*half)))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protos::Signal;

    use super::*;
    use crate::batch::{BatchContext, OtlpPayload, RequestMetadata, Tenant};

    fn batch(signal: Signal, tenant: &str, header: &str, body: &'static str) -> Batch {
        let context = BatchContext {
            tenant: Tenant::new(tenant).unwrap(),
            metadata: RequestMetadata::new([("x-a".to_owned(), header.to_owned())]),
            ..BatchContext::default()
        };
        let otlp = OtlpPayload::plain(signal, 1, Bytes::from_static(body.as_bytes()));
        let payload = Payload::Otlp(otlp);
        Batch { context, payload }
    }

    #[test]
    fn only_identical_requests_have_the_same_key() {
        let first = key("a", &batch(Signal::Logs, "t", "h", "body"));
        assert!(first.is_some());
        assert_eq!(first, key("a", &batch(Signal::Logs, "t", "h", "body")));
        for (component, batch) in [
            ("b", batch(Signal::Logs, "t", "h", "body")),
            ("a", batch(Signal::Traces, "t", "h", "body")),
            ("a", batch(Signal::Logs, "u", "h", "body")),
            ("a", batch(Signal::Logs, "t", "i", "body")),
            ("a", batch(Signal::Logs, "t", "h", "bodz")),
            ("a", batch(Signal::Logs, "t", "hb", "ody")),
        ] {
            assert_ne!(key(component, &batch), first);
        }
        let mut own = batch(Signal::Logs, "t", "h", "body");
        own.context.own = true;
        assert_eq!(key("a", &own), None);
    }
}
