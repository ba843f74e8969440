//! Encodes and decodes the WAL records of components that read their own queues.

use bytes::Bytes;

use super::record;
use crate::batch::{Batch, BatchContext, Codec, OtlpFrame, OtlpPayload, Payload, QueueKey};

/// Encodes an uncompressed body as a backlog record.
pub fn record_of(context: &BatchContext, body: Bytes, items: u64) -> wal::Record {
    let frame = OtlpFrame {
        codec: Codec::Identity,
        plain_length: body.len() as u64,
        bytes: body,
    };
    record_of_frame(context, &frame, items)
}

/// Encodes a body as a backlog record, without recompressing it.
pub(crate) fn record_of_frame(
    context: &BatchContext,
    frame: &OtlpFrame,
    items: u64,
) -> wal::Record {
    record::encode(frame, items, &context.metadata, context)
}

/// Decodes a backlog record in a component's own format into its context and body.
///
/// # Errors
/// As [`batch_of`].
pub fn body_of(
    key: &QueueKey,
    record: &wal::Record,
) -> Result<(BatchContext, Bytes), record::RecordError> {
    let stored = record::decode(record)?;
    let body = stored.plain()?;
    let context = BatchContext {
        tenant: key.tenant.clone(),
        metadata: stored.metadata,
        merging: stored.merging,
        source_batch_items: stored.source_batch_items,
        own: stored.own,
        owned_since: stored.stamp.owned_since,
        ..BatchContext::default()
    };
    Ok((context, body))
}

/// Decodes a backlog record into an OTLP batch.
///
/// # Errors
/// If a newer version wrote the record.
pub fn batch_of(key: &QueueKey, record: &wal::Record) -> Result<Batch, record::RecordError> {
    let stored = record::decode(record)?;
    let signal = key.signal.otlp();
    let signal = signal.ok_or(record::RecordError::NotOtlp(key.signal))?;
    Ok(Batch {
        context: BatchContext {
            tenant: key.tenant.clone(),
            metadata: stored.metadata,
            merging: stored.merging,
            source_batch_items: stored.source_batch_items,
            own: stored.own,
            owned_since: stored.stamp.owned_since,
            ..BatchContext::default()
        },
        payload: Payload::Otlp(OtlpPayload::new(signal, stored.items, stored.frame, None)),
    })
}
