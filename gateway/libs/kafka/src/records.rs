//! Decodes record batches.

use std::ops::Range;

use bytes::{Buf, Bytes};
use kafka_protocol::records::{Compression, RecordBatchDecoder};

use crate::{BoxError, compression::decompress};

/// A record batch cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BatchError {
    #[error("invalid batch at offset {offset}: {source}")]
    Invalid { offset: i64, source: BoxError },
    #[error("record formats before Kafka 0.11 are not supported")]
    OldFormat,
    #[error("batch is shorter than its header")]
    Truncated,
}

/// A consumed record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// The offset in its partition.
    pub offset: i64,
    /// Unix milliseconds: the creation time or the log append time, depending on the topic.
    pub timestamp: i64,
    /// The record key.
    pub key: Option<Bytes>,
    /// The record value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The record headers.
    pub headers: Vec<(String, Bytes)>,
}

/// The records fetched from one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchedRecords {
    /// The records from the requested offset on.
    pub records: Vec<ConsumedRecord>,
    /// The next offset to fetch.
    pub next: i64,
}

/// The batch length field, which counts the bytes after it.
const LENGTH: Range<usize> = 8..12;

/// The position of the format version.
const VERSION: usize = 16;

/// The attributes field: compression and timestamp type.
const ATTRIBUTES: Range<usize> = 21..23;

/// The offset of the last record relative to the first.
const LAST: Range<usize> = 23..27;

/// The maximum timestamp field.
const LATEST: Range<usize> = 35..43;

/// The size of the batch header.
const HEAD_BYTES: usize = 61;

/// The log append time flag. If set, the batch's timestamp applies to every record.
const LOG_APPEND_TIME: i16 = 1 << 3;

/// Decodes the records from offset `from` on. A truncated last batch is ignored.
///
/// # Errors
/// If a batch is corrupt or in an unsupported format.
pub(crate) fn read(mut bytes: Bytes, from: i64) -> Result<FetchedRecords, BatchError> {
    let mut read = FetchedRecords {
        records: Vec::new(),
        next: from,
    };
    while let Some(mut batch) = next_batch(&mut bytes)? {
        let first = batch.slice(..LENGTH.start).get_i64();
        let last = batch.slice(LAST).get_i32();
        let is_of_broker = batch.slice(ATTRIBUTES).get_i16() & LOG_APPEND_TIME != 0;
        let time = is_of_broker.then(|| batch.slice(LATEST).get_i64());
        let inflate =
            |compressed: &mut Bytes, codec: Compression| Ok(decompress(compressed, codec)?);
        let decoded = RecordBatchDecoder::decode_with_custom_compression(&mut batch, Some(inflate));
        let decoded = decoded.map_err(|error| BatchError::Invalid {
            offset: first,
            source: error.into(),
        })?;
        let wanted = decoded.records.into_iter();
        let wanted = wanted.filter(|record| record.offset >= from && !record.control);
        read.records.extend(wanted.map(|record| {
            let headers = record.headers.into_iter();
            let headers =
                headers.map(|(name, value)| (name.to_string(), value.unwrap_or_default()));
            ConsumedRecord {
                offset: record.offset,
                timestamp: time.unwrap_or(record.timestamp),
                key: record.key,
                value: record.value,
                headers: headers.collect(),
            }
        }));
        // Compaction can remove records from the end of a batch.
        read.next = read.next.max(first.saturating_add(i64::from(last)) + 1);
    }
    Ok(read)
}

fn next_batch(bytes: &mut Bytes) -> Result<Option<Bytes>, BatchError> {
    if bytes.len() <= VERSION {
        return Ok(None);
    }
    if bytes[VERSION] < 2 {
        return Err(BatchError::OldFormat);
    }
    let length = usize::try_from(bytes.slice(LENGTH).get_i32()).unwrap_or_default();
    let whole = LENGTH.end.saturating_add(length);
    if whole < HEAD_BYTES {
        return Err(BatchError::Truncated);
    }
    Ok((bytes.len() >= whole).then(|| bytes.split_to(whole)))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::{
        protocol::StrBytes,
        records::{
            NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, RecordBatchEncoder,
            RecordEncodeOptions, TimestampType,
        },
    };

    use super::*;

    fn batch(offsets: std::ops::Range<i64>, control: bool) -> BytesMut {
        let records: Vec<_> = offsets
            .map(|offset| kafka_protocol::records::Record {
                transactional: control,
                control,
                delete_horizon: false,
                partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
                producer_id: NO_PRODUCER_ID,
                producer_epoch: NO_PRODUCER_EPOCH,
                timestamp_type: TimestampType::Creation,
                offset,
                sequence: i32::try_from(offset).unwrap(),
                timestamp: 1000 + offset,
                key: None,
                value: Some(offset.to_string().into()),
                headers: [(StrBytes::from_static_str("a"), None)]
                    .into_iter()
                    .collect(),
            })
            .collect();
        let mut written = BytesMut::new();
        let options = RecordEncodeOptions {
            version: 2,
            compression: Compression::None,
        };
        RecordBatchEncoder::encode(&mut written, &records, &options).unwrap();
        written
    }

    #[test]
    fn reads_batches_from_an_offset() {
        let mut all = batch(0..3, false);
        all.extend(batch(3..4, true));
        all.extend(batch(4..6, false));
        let whole = all.clone().freeze();
        all.extend(&batch(6..9, false)[..80]);
        let read = read(all.freeze(), 2).unwrap();
        let offsets: Vec<i64> = read.records.iter().map(|record| record.offset).collect();
        assert_eq!((&offsets[..], read.next), (&[2, 4, 5][..], 6));
        assert_eq!(read.records[0].timestamp, 1002);
        assert_eq!(read.records[0].headers, [("a".to_owned(), Bytes::new())]);
        let behind = super::read(whole, 6).unwrap();
        assert_eq!((behind.records.len(), behind.next), (0, 6));
    }

    #[test]
    fn log_append_time_applies_to_all_records() {
        let mut batch = batch(0..3, false);
        batch[ATTRIBUTES][1] |= 8;
        // Recompute the checksum.
        let sum = sum_of(&batch[ATTRIBUTES.start..]);
        batch[17..21].copy_from_slice(&sum.to_be_bytes());
        let read = read(batch.freeze(), 0).unwrap();
        assert!(read.records.iter().all(|record| record.timestamp == 1002));
    }

    /// CRC-32C, bit by bit.
    fn sum_of(bytes: &[u8]) -> u32 {
        !bytes.iter().fold(u32::MAX, |sum, byte| {
            (0..8).fold(sum ^ u32::from(*byte), |sum, _| {
                (sum >> 1) ^ (0x82f6_3b78 & 0_u32.wrapping_sub(sum & 1))
            })
        })
    }

    #[test]
    fn rejects_corrupt_and_old_batches() {
        let good = batch(0..3, false);
        let mut damaged = good.clone();
        *damaged.last_mut().unwrap() ^= 1;
        let mut old = good.clone();
        old[VERSION] = 1;
        let mut short = good;
        short[LENGTH].copy_from_slice(&[0, 0, 0, 5]);
        for bad in [damaged, old, short] {
            assert!(read(bad.freeze(), 0).is_err());
        }
        assert_eq!(read(Bytes::new(), 7).unwrap().next, 7);
    }
}
