//! Splits a record by series, stream or trace, for the partitions of a shared log.
//!
//! The hashes must not change between versions, or an upgrade would reorder series.

use std::{collections::BTreeMap, num::NonZeroU32};

use bytes::Bytes;
use protos::{Fields, LogRecord, Resource, Span, SplitGranularity, loki, prometheus};
use xxhash_rust::xxh64::xxh64;

use super::{PayloadFamily, RecordError, payload_format::PayloadFormat, record};
use crate::batch::{
    BatchContext, Codec, OtlpFrame, PrometheusPayload, Signal, copy_marks,
    log_times::record_timestamp, otlp_series,
};

/// The partition, item count and body of a part of a request.
type PartitionBody = (u64, u64, Bytes);

/// Returns the part of a record for each partition. OTLP logs and metrics are keyed by resource.
/// A record with a single partition is returned unchanged.
///
/// # Errors
/// If the record cannot be decoded.
pub fn partition_record(
    family: PayloadFamily,
    signal: Signal,
    whole: &wal::Record,
    partitions: NonZeroU32,
) -> Result<Vec<(u32, wal::Record)>, RecordError> {
    let stored = record::decode(whole)?;
    let body = stored.plain()?;
    let count = u64::from(partitions.get());
    let parts = match PayloadFormat::for_signal(family, signal) {
        PayloadFormat::Otlp(signal) => split_otlp(signal, &body, count),
        PayloadFormat::Prometheus => split_series(body, count),
        PayloadFormat::Loki => split_streams(&body, count),
        PayloadFormat::OtlpProfiles | PayloadFormat::Profile => {
            vec![(xxh64(&body, 0) % count, whole.items, body)]
        }
    };

    if parts.len() < 2 {
        let partition = parts.first().map_or(0, |part| part.0 as u32);
        return Ok(vec![(partition, whole.clone())]);
    }

    let context = BatchContext {
        merging: stored.merging,
        source_batch_items: stored.source_batch_items,
        own: stored.own,
        ..BatchContext::default()
    };
    let records = parts.into_iter().map(|(partition, items, bytes)| {
        let frame = OtlpFrame {
            codec: Codec::Identity,
            plain_length: bytes.len() as u64,
            bytes,
        };
        let mut part = record::encode(&frame, items, &stored.metadata, &context);
        copy_marks(whole, &mut part);
        (partition as u32, part)
    });
    Ok(records.collect())
}

/// The time of the first series in a record of metrics, in Unix milliseconds.
pub fn first_sample_time(family: PayloadFamily, record: &wal::Record) -> Option<i64> {
    let body = record::decode(record).ok()?.plain().ok()?;
    if family == PayloadFamily::Prometheus {
        return prometheus::series(&body).find_map(|series| series.survey().1);
    }

    let (_, point) = otlp_series::points(&body).next()?;
    Some((point.time_unix_nano() / 1_000_000) as i64)
}

/// The first timestamp in a record of OTLP logs, in Unix milliseconds.
pub fn first_log_time(record: &wal::Record) -> Option<i64> {
    let body = record::decode(record).ok()?.plain().ok()?;
    let scopes = protos::resources(&body).flat_map(|resource| resource.scopes());
    let mut lines = scopes.flat_map(|scope| scope.entries()).map(LogRecord::new);
    Some((lines.find_map(record_timestamp)? / 1_000_000) as i64)
}

fn split_otlp(signal: protos::Signal, body: &Bytes, count: u64) -> Vec<PartitionBody> {
    let parts = if signal == protos::Signal::Traces {
        protos::split(signal, body, SplitGranularity::Item, |span| {
            xxh64(Span::new(span).trace_id(), 0) % count
        })
    } else {
        protos::split(signal, body, SplitGranularity::Resource, |resource| {
            // The highest bit is a flag that can change while the series stay the same.
            (otlp_series::hash_resource(Resource::new(resource)) & (u64::MAX >> 1)) % count
        })
    };
    let parts = parts.into_iter();
    parts
        .map(|part| (part.bucket, part.items, part.body))
        .collect()
}

fn split_series(body: Bytes, count: u64) -> Vec<PartitionBody> {
    // `partition` counts the contents of each part itself.
    let written = prometheus::Written {
        metadata: prometheus::metadata(&body).count() as u64,
        ..prometheus::Written::default()
    };
    let parts = PrometheusPayload::new(body, written).partition(
        |labels| (xxh64(labels.encoded(), 0) % count) as usize,
        |family| (xxh64(family.as_bytes(), 0) % count) as usize,
    );
    let parts = parts.into_iter().filter_map(|(partition, payload)| {
        let series = payload.prometheus().ok()?;
        Some((partition as u64, series.items(), series.body().clone()))
    });
    parts.collect()
}

fn split_streams(body: &[u8], count: u64) -> Vec<PartitionBody> {
    let mut parts = BTreeMap::<u64, (u64, Vec<u8>)>::new();
    for field in Fields::new(body) {
        // Each field is a valid request with one stream.
        if let Some(stream) = loki::streams(field.raw).next() {
            let (items, part) = parts.entry(xxh64(stream.labels(), 0) % count).or_default();
            *items += stream.entries().count() as u64;
            part.extend_from_slice(field.raw);
        }
    }
    let parts = parts.into_iter();
    parts
        .map(|(partition, (items, part))| (partition, items, part.into()))
        .collect()
}
