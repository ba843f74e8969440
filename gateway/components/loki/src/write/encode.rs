//! Encodes streams as push requests, by tenant and within a size limit.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
};

use engine::{
    batch::{LokiEntry, LokiStream, Tenant},
    graph::TenantAmount,
};
use protos::loki::Writer;

use super::{
    super::labels::{self, TENANT},
    EncodedBatch, RejectedStream,
};

/// The maximum overhead of a line in a request: timestamp, field tags and lengths.
const AROUND_LINE: usize = 32;

/// Estimates the bytes of labels that are repeated because streams span several requests of
/// `bytes_max`. Labels that fill a request are repeated for every entry.
pub(super) fn repeated_label_bytes(streams: &[LokiStream], bytes_max: usize) -> usize {
    let repeated = streams.iter().map(|stream| {
        // Escaping makes labels at most six times longer, and short ones add less than the entries.
        if stream.labels.memory_size() < bytes_max / 16 {
            return 0;
        }
        let labels = labels::write(&stream.labels).len();
        let entries: usize = stream
            .entries
            .iter()
            .map(|entry| entry_size(entry) + AROUND_LINE)
            .sum();
        // Requests are at least half full on average.
        let requests = 2 * entries / bytes_max.saturating_sub(labels).max(1);
        labels * requests.min(stream.entries.len())
    });
    repeated.sum()
}

/// Encodes the streams of one batch.
pub(super) struct PushEncoder<'e> {
    external_labels: &'e [(String, String)],
    /// The maximum number of streams per tenant; 0 is unlimited.
    max_streams: usize,
    bytes_max: usize,
    tenants: BTreeMap<Tenant, RequestWriter>,
    encoded: EncodedBatch,
}

#[derive(Default)]
struct RequestWriter {
    writer: Writer,
    streams: HashSet<String>,
    entries: u64,
    entry_bytes: u64,
    /// The part of `entry_bytes` that is in `writer`.
    unfinished_bytes: u64,
}

impl<'e> PushEncoder<'e> {
    pub(super) fn new(
        external_labels: &'e [(String, String)],
        max_streams: usize,
        bytes_max: usize,
    ) -> Self {
        Self {
            external_labels,
            max_streams,
            bytes_max,
            tenants: BTreeMap::new(),
            encoded: EncodedBatch {
                requests: Vec::new(),
                amounts: Vec::new(),
                rejected: Vec::new(),
            },
        }
    }

    /// Adds a stream. It belongs to `fallback` unless a label names its tenant.
    pub(super) fn add(&mut self, stream: &LokiStream, fallback: &Tenant) {
        let tenant = match stream.labels.get(TENANT).map(Tenant::new) {
            None => fallback.clone(),
            Some(Ok(tenant)) => tenant,
            Some(Err(error)) => {
                let message = format!("label {TENANT} is not a valid tenant name: {error}");
                return self.reject(stream, fallback.clone(), "invalid_tenant", message);
            }
        };

        let mut labels = Cow::Borrowed(&stream.labels);
        for (name, value) in self.external_labels {
            if labels.get(name).is_none() {
                labels.to_mut().set(name, value);
            }
        }
        let text = labels::write(&labels);

        let requests = self.tenants.entry(tenant.clone()).or_default();
        if self.max_streams > 0 && !requests.streams.contains(&text) {
            if requests.streams.len() >= self.max_streams {
                let message = format!(
                    "the batch has more streams than max_streams = {}",
                    self.max_streams
                );
                return self.reject(stream, tenant, "stream_limited", message);
            }
            requests.streams.insert(text.clone());
        }

        requests.entries += stream.entries.len() as u64;
        let writer = &mut requests.writer;
        for entry in &stream.entries {
            let size = entry_size(entry);
            requests.entry_bytes += size as u64;
            let next = size + text.len() + AROUND_LINE;
            if !writer.is_empty() && writer.len() + next > self.bytes_max {
                writer.end_stream(&text);
                let (body, items) = writer.finish();
                let bytes = std::mem::take(&mut requests.unfinished_bytes);
                if items > 0 {
                    self.encoded
                        .requests
                        .push((tenant.clone(), body.into(), items, bytes));
                }
            }
            requests.unfinished_bytes += size as u64;
            let pairs = entry.metadata.iter();
            let pairs = pairs.map(|(name, value)| (name.as_str(), value.as_str()));
            writer.entry(entry.timestamp_nanoseconds, &entry.line, pairs);
        }
        writer.end_stream(&text);
    }

    fn reject(
        &mut self,
        stream: &LokiStream,
        tenant: Tenant,
        reason: &'static str,
        message: String,
    ) {
        let bytes: usize = stream.entries.iter().map(entry_size).sum();
        self.encoded.rejected.push(RejectedStream {
            tenant,
            reason,
            message,
            entries: stream.entries.len() as u64,
            bytes: bytes as u64,
        });
    }

    pub(super) fn finish(mut self) -> EncodedBatch {
        for (tenant, mut requests) in self.tenants {
            self.encoded.amounts.push(TenantAmount {
                tenant: tenant.clone(),
                items: requests.entries,
                bytes: requests.entry_bytes,
            });
            let (body, items) = requests.writer.finish();
            if items > 0 {
                self.encoded
                    .requests
                    .push((tenant, body.into(), items, requests.unfinished_bytes));
            }
        }
        self.encoded
    }
}

/// The size of an entry, as Alloy counts it.
fn entry_size(entry: &LokiEntry) -> usize {
    let pairs = entry.metadata.iter();
    let pairs: usize = pairs.map(|(name, value)| name.len() + value.len()).sum();
    entry.line.len() + pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_stream(labels: &[(&str, &str)], lines: &[&str]) -> LokiStream {
        let entry = |(number, line): (usize, &&str)| LokiEntry {
            timestamp_nanoseconds: number as i64,
            line: (*line).to_owned(),
            metadata: vec![("n".to_owned(), number.to_string())],
        };
        LokiStream {
            labels: labels.iter().copied().collect(),
            entries: lines.iter().enumerate().map(entry).collect(),
        }
    }

    /// The labels and lines of a stream.
    type Shown = (String, Vec<String>);

    fn decode_requests(encoded: &EncodedBatch) -> Vec<(String, Vec<Shown>)> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        encoded
            .requests
            .iter()
            .map(|(tenant, body, items, _)| {
                assert_eq!(protos::loki::check(body).unwrap().entries, *items);
                let streams = protos::loki::streams(body).map(|stream| {
                    let lines = stream.entries().map(|entry| text(entry.line()));
                    (text(stream.labels()), lines.collect())
                });
                (tenant.to_string(), streams.collect())
            })
            .collect()
    }

    #[test]
    fn groups_streams_by_tenant_and_adds_external_labels() {
        let external =
            [("cluster", "eu"), ("job", "fallback")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        let mut encoder = PushEncoder::new(&external, 0, 1 << 20);
        let fallback = Tenant::new("team").unwrap();
        for labels in [&[("job", "a")][..], &[("__tenant_id__", "b"), ("__x", "y")]] {
            encoder.add(&log_stream(labels, &["1", "2"]), &fallback);
        }
        let lines = || vec!["1".to_owned(), "2".to_owned()];
        let of =
            |tenant: &str, labels: &str| (tenant.to_owned(), vec![(labels.to_owned(), lines())]);
        assert_eq!(
            decode_requests(&encoder.finish()),
            [
                of("b", r#"{cluster="eu", job="fallback"}"#),
                of("team", r#"{cluster="eu", job="a"}"#),
            ]
        );
    }

    #[test]
    fn splits_requests_without_losing_lines() {
        let long = "x".repeat(500);
        let lines = vec![long.as_str(); 20];
        let mut encoder = PushEncoder::new(&[], 0, 2000);
        let tenant = Tenant::default();
        encoder.add(&log_stream(&[("a", "1")], &lines), &tenant);
        encoder.add(&log_stream(&[("a", "2")], &lines), &tenant);
        // An oversized line gets a request of its own.
        let huge = "y".repeat(5000);
        encoder.add(&log_stream(&[("a", "3")], &[&huge, "z"]), &tenant);
        let encoded = encoder.finish();
        let sizes: Vec<usize> = encoded
            .requests
            .iter()
            .map(|(_, body, ..)| body.len())
            .collect();
        let line_bytes: u64 = encoded.requests.iter().map(|request| request.3).sum();
        assert_eq!(line_bytes, encoded.amounts[0].bytes);
        assert_eq!(
            sizes.iter().filter(|size| **size > 2000).count(),
            1,
            "{sizes:?}"
        );
        let all = decode_requests(&encoded)
            .into_iter()
            .flat_map(|(_, streams)| streams);
        let lines: usize = all.map(|(_, lines)| lines.len()).sum();
        assert_eq!(lines, 42);
    }

    #[test]
    fn counts_streams_above_max_streams() {
        let mut encoder = PushEncoder::new(&[], 2, 1 << 20);
        let tenant = Tenant::default();
        for value in ["1", "2", "3", "1"] {
            encoder.add(&log_stream(&[("a", value)], &["line"]), &tenant);
        }
        let encoded = encoder.finish();
        let [
            RejectedStream {
                reason,
                entries,
                bytes,
                ..
            },
        ] = &encoded.rejected[..]
        else {
            panic!("{:?}", encoded.rejected)
        };
        assert_eq!((*reason, *entries, *bytes), ("stream_limited", 1, 6));
        assert_eq!(encoded.requests[0].2, 3);
    }

    #[test]
    fn rejects_invalid_tenant_label() {
        let mut encoder = PushEncoder::new(&[], 0, 1 << 20);
        let odd = log_stream(&[("__tenant_id__", "a/b")], &["line"]);
        encoder.add(&odd, &Tenant::default());
        let encoded = encoder.finish();
        assert_eq!(encoded.rejected[0].reason, "invalid_tenant");
        assert!(encoded.requests.is_empty());
    }
}
