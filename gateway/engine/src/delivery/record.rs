//! Converts between batches and WAL records.
//!
//! The signal and the tenant are part of the queue's name. The record's attributes hold the rest:
//! the compression codec, the client's headers and the batching settings.

use std::time::SystemTime;

use base64::Engine;
use prost::Message;

use crate::batch::{
    BatchContext, Codec, CodecError, MergeSettings, OtlpFrame, QueueLocation, RequestMetadata,
    Signal, Tenant, copy_marks,
};
use crate::cluster::OrderStamp;

/// Why a WAL record cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// A newer version wrote the attributes.
    #[error("record has attributes that this version cannot read")]
    Attributes(#[source] prost::DecodeError),
    /// A newer version wrote the dead letter, or the record is not one.
    #[error("dead letter has attributes that this version cannot read")]
    DeadLetterAttributes,
    /// A newer version compressed the body.
    #[error("record is compressed with unknown codec {0:?}")]
    UnknownCodec(String),
    /// The body cannot be decompressed.
    #[error(transparent)]
    Body(#[from] CodecError),
    /// The record's signal has no OTLP message.
    #[error("{0} cannot be represented as OTLP")]
    NotOtlp(Signal),
}

/// The attributes stored with a body. Fields may be added, but never changed or removed. Field 40
/// holds the marks of [revisions](crate::batch::RevisionId).
#[derive(Clone, PartialEq, Message)]
pub(super) struct RecordAttributes {
    #[prost(string, tag = "1")]
    codec: String,
    #[prost(uint64, tag = "2")]
    plain_length: u64,
    #[prost(message, repeated, tag = "3")]
    metadata: Vec<StoredHeader>,
    #[prost(message, optional, tag = "4")]
    merging: Option<StoredMerging>,
    /// Set only for dead letters.
    #[prost(message, optional, tag = "5")]
    pub(super) letter: Option<StoredDeadLetter>,
    /// Whether the data is the gateway's own telemetry.
    #[prost(bool, tag = "6")]
    own: bool,
    /// Whether the record is parked, and newer items of its origins may pass it.
    #[prost(bool, tag = "7")]
    is_passable: bool,
    /// For a replayed dead letter, the items that the backend stored the first time.
    #[prost(uint64, tag = "8")]
    pub(super) stored_before: u64,
    /// Whether the record is parked, and has streams that Loki has named as over their rate limit.
    #[prost(bool, tag = "9")]
    is_throttled: bool,
    /// The [barrier](crate::cluster::ClockPosition) of a handed-off or moved record, in Unix milliseconds.
    #[prost(uint64, tag = "15")]
    barrier: u64,
    #[prost(message, optional, tag = "20")]
    stamp: Option<OrderStamp>,
    /// See [`BatchContext::source_batch_items`].
    #[prost(uint32, tag = "21")]
    source_batch_items: u32,
    /// See [`StoredRecord::line_bytes`].
    #[prost(uint64, tag = "22")]
    line_bytes: u64,
    /// See [`StoredRecord::is_compressed_for_wal`].
    #[prost(bool, tag = "30")]
    is_compressed_for_wal: bool,
    /// Identifies the message of a shared log that the record was copied from.
    #[prost(bytes = "bytes", tag = "999")]
    log_origin: bytes::Bytes,
}

/// The additional attributes of a dead letter.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredDeadLetter {
    #[prost(string, tag = "1")]
    pub(super) signal: String,
    #[prost(string, tag = "2")]
    pub(super) tenant: String,
    #[prost(uint64, tag = "3")]
    pub(super) origin: u64,
    #[prost(uint64, tag = "4")]
    pub(super) first: u64,
    #[prost(string, tag = "5")]
    pub(super) reason: String,
    #[prost(string, tag = "6")]
    pub(super) message: String,
    #[prost(uint64, tag = "7")]
    pub(super) refused_at_milliseconds: u64,
    #[prost(uint64, optional, tag = "8")]
    pub(super) request_items: Option<u64>,
    #[prost(bool, tag = "9")]
    pub(super) is_capped: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StoredHeader {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct StoredMerging {
    #[prost(uint64, tag = "1")]
    items: u64,
    #[prost(uint64, tag = "2")]
    items_max: u64,
    #[prost(uint64, tag = "3")]
    wait_milliseconds: u64,
}

/// A decoded record.
#[derive(Clone, Debug)]
pub(crate) struct StoredRecord {
    pub(super) frame: OtlpFrame,
    /// Whether the body was staged uncompressed. See [`super::record_compression`].
    pub(super) is_compressed_for_wal: bool,
    pub(super) items: u64,
    pub(super) accepted_at: SystemTime,
    pub(super) metadata: RequestMetadata,
    pub(super) merging: Option<MergeSettings>,
    pub(super) source_batch_items: u32,
    pub(super) own: bool,
    pub(super) is_passable: bool,
    /// Whether it has streams that Loki has named as over their rate limit.
    pub(super) is_throttled: bool,
    pub(super) stored_before: u64,
    /// The size of the lines and structured metadata in a Loki request, or 0 if it is unknown.
    pub(super) line_bytes: u64,
    pub(super) stamp: OrderStamp,
    log_origin: bytes::Bytes,
}

/// Encodes a request as a record, without recompressing its body.
pub(super) fn encode(
    frame: &OtlpFrame,
    items: u64,
    metadata: &RequestMetadata,
    context: &BatchContext,
) -> wal::Record {
    let attributes = RecordAttributes {
        own: context.own,
        source_batch_items: context.source_batch_items,
        stamp: (context.owned_since > 0).then(|| OrderStamp {
            owned_since: context.owned_since,
            ..OrderStamp::default()
        }),
        ..RecordAttributes::new(frame, metadata, context.merging)
    };
    wal::Record {
        payload: frame.bytes.clone(),
        attributes: attributes.encode_to_vec().into(),
        items,
        accepted_at: SystemTime::now(),
    }
}

impl RecordAttributes {
    pub(super) fn new(
        frame: &OtlpFrame,
        metadata: &RequestMetadata,
        merging: Option<MergeSettings>,
    ) -> Self {
        let header = |(name, value): (&str, &str)| StoredHeader {
            name: name.into(),
            value: value.into(),
        };
        Self {
            codec: frame.codec.as_str().to_owned(),
            plain_length: frame.plain_length,
            metadata: metadata.iter().map(header).collect(),
            merging: merging.map(|merging| StoredMerging {
                items: merging.items,
                items_max: merging.items_max,
                wait_milliseconds: merging.wait_milliseconds,
            }),
            letter: None,
            own: false,
            is_passable: false,
            is_throttled: false,
            stored_before: 0,
            barrier: 0,
            stamp: None,
            source_batch_items: 0,
            line_bytes: 0,
            is_compressed_for_wal: false,
            log_origin: bytes::Bytes::new(),
        }
    }
}

/// Returns the record with every header that names the tenant `from` changed to `to`.
///
/// # Errors
/// As [`decode`].
pub(super) fn retag(
    record: &wal::Record,
    from: &Tenant,
    to: &Tenant,
) -> Result<wal::Record, RecordError> {
    let mut attributes = attributes(record)?;
    for header in &mut attributes.metadata {
        let names_tenant = !header.value.is_empty() && header.value == from.as_str();
        if names_tenant || header.name.eq_ignore_ascii_case("x-scope-orgid") {
            to.as_str().clone_into(&mut header.value);
        }
    }
    Ok(with_attributes(record, &attributes))
}

/// Replaces the attributes of a record, and keeps the marks of its revisions.
fn with_attributes(record: &wal::Record, attributes: &RecordAttributes) -> wal::Record {
    let mut changed = wal::Record {
        attributes: attributes.encode_to_vec().into(),
        ..record.clone()
    };
    copy_marks(record, &mut changed);
    changed
}

/// Stores `headers` in a record of this version, in place of those with the same names.
pub(super) fn set_headers(record: &mut wal::Record, headers: &RequestMetadata) {
    let Ok(mut attributes) = attributes(record) else {
        return;
    };
    let stored = &mut attributes.metadata;
    stored.retain(|header| headers.values(&header.name).next().is_none());
    stored.extend(headers.iter().map(|(name, value)| StoredHeader {
        name: name.into(),
        value: value.into(),
    }));
    *record = with_attributes(record, &attributes);
}

/// Stores [`StoredRecord::line_bytes`], so that delivery need not read the lines to count them.
pub(super) fn set_line_bytes(record: &mut wal::Record, line_bytes: u64) {
    let field = RecordAttributes {
        line_bytes,
        ..RecordAttributes::default()
    };
    record.attributes = [&record.attributes[..], &field.encode_to_vec()[..]]
        .concat()
        .into();
}

/// Replaces the body of a record with one that is not empty.
pub(super) fn set_body(record: &mut wal::Record, frame: &OtlpFrame) {
    let fields = RecordAttributes::new(frame, &RequestMetadata::default(), None);
    replace_body(record, frame, &fields);
}

/// Replaces an uncompressed body with its compressed form.
pub(super) fn set_compressed_body(record: &mut wal::Record, frame: &OtlpFrame) {
    let fields = RecordAttributes {
        is_compressed_for_wal: true,
        ..RecordAttributes::new(frame, &RequestMetadata::default(), None)
    };
    replace_body(record, frame, &fields);
}

fn replace_body(record: &mut wal::Record, frame: &OtlpFrame, fields: &RecordAttributes) {
    // The last value of a field wins.
    let attributes = [&record.attributes[..], &fields.encode_to_vec()[..]].concat();
    record.attributes = attributes.into();
    record.payload = frame.bytes.clone();
}

/// Whether a record has the attributes of an uncompressed body.
pub(super) fn is_uncompressed(record: &wal::Record) -> bool {
    attributes(record).is_ok_and(|attributes| attributes.codec == Codec::Identity.as_str())
}

/// The uncompressed size of a record's body, or its stored size if it cannot be decoded.
pub fn plain_length_of(record: &wal::Record) -> u64 {
    attributes(record).map_or(record.payload.len() as u64, |attributes| {
        attributes.plain_length
    })
}

/// The barrier of a record, or 0 if it was never handed off.
pub(super) fn barrier(record: &wal::Record) -> u64 {
    attributes(record).map_or(0, |attributes| attributes.barrier)
}

/// The attributes of a record that leaves its queue for an inherited one. They keep its place in the
/// order, and have a barrier of at least `time`.
pub(super) fn attributes_for_transfer(
    record: &wal::Record,
    source: QueueLocation,
    time: u64,
) -> bytes::Bytes {
    if barrier(record) >= time && !source.is_bypassed() {
        return record.attributes.clone();
    }
    let field = RecordAttributes {
        barrier: time,
        stamp: source.is_bypassed().then(|| OrderStamp {
            depth: source.depth(),
            ..OrderStamp::default()
        }),
        ..RecordAttributes::default()
    };
    // The last value of a field wins, and appending keeps the fields of newer versions.
    [&record.attributes[..], &field.encode_to_vec()[..]]
        .concat()
        .into()
}

/// Decodes a record.
///
/// # Errors
/// If a newer version wrote attributes that this one cannot read.
pub(super) fn decode(record: &wal::Record) -> Result<StoredRecord, RecordError> {
    stored(record, attributes(record)?)
}

/// Decodes only a record's attributes.
///
/// # Errors
/// As [`decode`].
pub(super) fn attributes(record: &wal::Record) -> Result<RecordAttributes, RecordError> {
    RecordAttributes::decode(&*record.attributes).map_err(RecordError::Attributes)
}

/// Combines a record with its decoded attributes.
///
/// # Errors
/// As [`decode`].
pub(super) fn stored(
    record: &wal::Record,
    attributes: RecordAttributes,
) -> Result<StoredRecord, RecordError> {
    let Ok(codec) = attributes.codec.parse::<Codec>() else {
        return Err(RecordError::UnknownCodec(attributes.codec));
    };
    let pairs = attributes
        .metadata
        .into_iter()
        .map(|header| (header.name, header.value));
    Ok(StoredRecord {
        frame: OtlpFrame {
            codec,
            bytes: record.payload.clone(),
            plain_length: attributes.plain_length,
        },
        is_compressed_for_wal: attributes.is_compressed_for_wal,
        items: record.items,
        accepted_at: record.accepted_at,
        metadata: RequestMetadata::new(pairs),
        merging: attributes.merging.map(|merging| MergeSettings {
            items: merging.items,
            items_max: merging.items_max,
            wait_milliseconds: merging.wait_milliseconds,
        }),
        own: attributes.own,
        source_batch_items: attributes.source_batch_items,
        is_passable: attributes.is_passable,
        is_throttled: attributes.is_throttled,
        stored_before: attributes.stored_before,
        line_bytes: attributes.line_bytes,
        stamp: attributes.stamp.unwrap_or_default(),
        log_origin: attributes.log_origin,
    })
}

/// A record as JSON for `corten wal export`: its attributes, and its uncompressed body in base64.
pub fn describe(record: &wal::Record) -> serde_json::Value {
    let base64 = |bytes: &[u8]| base64::engine::general_purpose::STANDARD.encode(bytes);
    let accepted_at = humantime::format_rfc3339_millis(record.accepted_at).to_string();
    let mut json = serde_json::json!({ "items": record.items, "acceptedAt": accepted_at });
    match decode(record).and_then(|stored| {
        let plain = stored.plain()?;
        Ok((stored, plain))
    }) {
        Ok((stored, plain)) => {
            let headers: serde_json::Map<String, serde_json::Value> = stored
                .metadata
                .iter()
                .map(|(name, value)| (name.to_owned(), value.into()))
                .collect();
            json["headers"] = headers.into();
            json["body"] = base64(&plain).into();
        }
        // Export the raw bytes, so that a newer version can still read them.
        Err(reason) => {
            json["unreadable"] = reason.to_string().into();
            json["attributes"] = base64(&record.attributes).into();
            json["payload"] = base64(&record.payload).into();
        }
    }
    json
}

impl StoredRecord {
    /// Whether the body was staged in the destination's codec. It is then sent
    /// unmerged, because decompressing it costs more than an extra request.
    pub(super) fn is_ready(&self, codec: Codec) -> bool {
        codec != Codec::Identity && self.frame.codec == codec && !self.is_compressed_for_wal
    }

    /// Encodes some of this record's items as a record with the same age and attributes.
    pub(super) fn encode_part(
        &self,
        frame: &OtlpFrame,
        items: u64,
        is_passable: bool,
        is_throttled: bool,
    ) -> wal::Record {
        let attributes = RecordAttributes {
            is_passable,
            is_throttled,
            is_compressed_for_wal: self.is_compressed_for_wal,
            own: self.own,
            source_batch_items: self.source_batch_items,
            stamp: Some(self.stamp).filter(|stamp| stamp.writer != 0),
            log_origin: self.log_origin.clone(),
            ..RecordAttributes::new(frame, &self.metadata, self.merging)
        };
        wal::Record {
            payload: frame.bytes.clone(),
            attributes: attributes.encode_to_vec().into(),
            items,
            accepted_at: self.accepted_at,
        }
    }

    /// The uncompressed body.
    pub(super) fn plain(&self) -> Result<bytes::Bytes, CodecError> {
        self.frame.plain()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn record_round_trips() {
        let frame = OtlpFrame {
            codec: Codec::Gzip,
            bytes: Bytes::from_static(b"..."),
            plain_length: 9,
        };
        let metadata = RequestMetadata::new([("x-scope-orgid".to_owned(), "a".to_owned())]);
        let merging = Some(MergeSettings {
            items: 1,
            items_max: 2,
            wait_milliseconds: 3,
        });
        let context = BatchContext {
            merging,
            own: true,
            ..BatchContext::default()
        };
        let stored = decode(&encode(&frame, 3, &metadata, &context)).unwrap();
        assert_eq!((stored.frame, stored.items), (frame, 3));
        assert_eq!((stored.metadata, stored.merging), (metadata, merging));
        assert!(stored.own);
    }
}
