//! Encodes and decodes the WAL records of components that read their own queues.

use bytes::Bytes;
use wal::offline::Remainder;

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

/// The remainder of a backlog record whose unfinished `items` are in `body`. It keeps the attributes
/// and the compression.
pub fn remainder_of(record: &wal::Record, body: Bytes, items: u64) -> Remainder {
    if items == record.items {
        return Remainder::Whole;
    }
    if items == 0 {
        return Remainder::Nothing;
    }

    let mut frame = OtlpFrame {
        codec: Codec::Identity,
        plain_length: body.len() as u64,
        bytes: body,
    };
    let codec = record::decode(record).map_or(Codec::Identity, |stored| stored.frame.codec);
    if codec != Codec::Identity
        && let Ok(bytes) = OtlpFrame::recompress(std::slice::from_ref(&frame), codec)
    {
        (frame.codec, frame.bytes) = (codec, bytes);
    }
    let mut part = record.clone();
    part.items = items;
    record::set_body(&mut part, &frame);
    Remainder::Part(part)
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
