//! Compresses the records that Corten has encoded itself, for the queues of exporters and of stateful
//! components.
//!
//! The codec is Snappy, which costs the least CPU, and which Loki and remote write accept as it is.
//! Such a record is merged, and counted towards a queue's size, like an uncompressed one. The
//! requests that a backend receives therefore do not depend on how their data was stored.

use std::{collections::HashMap, ops::RangeInclusive};

use bytes::Bytes;

use super::record;
use crate::{
    batch::{Codec, OtlpFrame, copy_cost, offload, plain_cache},
    boxed,
};

/// A smaller body has too little repetition. The WAL must still refuse a larger one.
const COMPRESSED_BYTES: RangeInclusive<usize> = (1 << 10)..=wal::COMMIT_BYTES_MAX;

/// Bounds the encoder's buffer. It is a multiple of Snappy's block size, so the result is the same
/// as for the whole body.
const CHUNK_BYTES: usize = 768 << 10;

/// Compression must save this fraction (1/n) to be worth a decompression.
const SAVED_PART_MIN: usize = 8;

/// Whether a record is uncompressed, and of a size that is worth compressing.
pub(crate) fn is_compressible(record: &wal::Record) -> bool {
    COMPRESSED_BYTES.contains(&record.payload.len()) && record::is_uncompressed(record)
}

/// Compresses the records that are worth it. Records that share a body still share it afterwards, so
/// that the WAL stores it once. The uncompressed bodies go to a cache of `cache_bytes`, unless that
/// is zero.
#[boxed]
pub async fn compress_records(mut records: Vec<&mut wal::Record>, cache_bytes: u64) {
    records.retain(|record| is_compressible(record));
    let mut bodies: Vec<Bytes> = Vec::new();
    let mut indexes = HashMap::new();
    let body_indexes: Vec<usize> = records
        .iter()
        .map(|wal::Record { payload, .. }| {
            let identity = (payload.as_ptr().addr(), payload.len());
            *indexes.entry(identity).or_insert_with(|| {
                bodies.push(payload.clone());
                bodies.len() - 1
            })
        })
        .collect();

    let cost = copy_cost(bodies.iter().map(Bytes::len).sum());
    let compress = move || {
        let with_frame = |body: Bytes| Some((compress_body(&body)?, body));
        Vec::from_iter(bodies.into_iter().map(with_frame))
    };
    // After a failure, the records are valid as they are.
    let Ok(compressed) = offload(cost, compress).await else {
        return;
    };

    for (record, index) in records.into_iter().zip(body_indexes) {
        if let Some((frame, _)) = &compressed[index] {
            record::set_compressed_body(record, frame);
        }
    }
    for (frame, body) in compressed.into_iter().flatten() {
        plain_cache::insert(&frame, body, cache_bytes);
    }
}

/// Returns `None` if compression saves too little.
fn compress_body(body: &[u8]) -> Option<OtlpFrame> {
    let codec = Codec::Snappy;
    let bytes = if body.len() <= CHUNK_BYTES {
        codec.compress(body)
    } else {
        let chunks = Vec::from_iter(body.chunks(CHUNK_BYTES).map(|chunk| codec.compress(chunk)));
        codec.join(chunks.iter())?
    };
    (bytes.len() <= body.len() - body.len() / SAVED_PART_MIN).then_some(OtlpFrame {
        codec,
        bytes,
        plain_length: body.len() as u64,
    })
}

/// Puts the body of a record that was compressed for the WAL into the cache, for a reader that
/// inspects it several times. A large one is decompressed on a blocking thread. Cancel safe.
#[boxed]
pub(super) async fn load_body(record: &wal::Record, cache_bytes: u64) {
    let Ok(stored) = record::decode(record) else {
        return;
    };
    let frame = stored.frame;
    if !stored.is_compressed_for_wal
        || !plain_cache::admits(&frame, cache_bytes)
        || plain_cache::get(&frame).is_some()
    {
        return;
    }

    let cost = frame.plain_length as usize;
    let load = move || {
        let body = frame.plain().ok()?;
        plain_cache::insert(&frame, body, cache_bytes);
        Some(())
    };
    // The request reports a body that cannot be decompressed.
    let _ = offload(cost, load).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{batch::BatchContext, delivery::record_of};

    fn text(length: usize) -> Bytes {
        let lines = (0_u64..).flat_map(|n| format!("GET /api/cart/{} 200\n", n % 97).into_bytes());
        lines.take(length).collect()
    }

    #[tokio::test]
    async fn only_bodies_that_are_worth_it_are_compressed() {
        let random = (0..9000).map(|_| rand::random::<u8>()).collect();
        for (body, codec) in [
            (text(1000), Codec::Identity),
            (random, Codec::Identity),
            (text(9000), Codec::Snappy),
            (text(3 * CHUNK_BYTES + 5), Codec::Snappy),
        ] {
            let context = BatchContext {
                source_batch_items: 8,
                ..BatchContext::default()
            };
            let mut record = record_of(&context, body.clone(), 3);
            for _ in 0..2 {
                compress_records(vec![&mut record], 0).await;
            }

            let stored = record::decode(&record).unwrap();
            assert_eq!(stored.frame.codec, codec);
            assert_eq!(stored.frame.bytes, codec.compress(&body));
            assert_eq!(stored.plain().unwrap(), body);
            assert_eq!((stored.items, stored.source_batch_items), (3, 8));
            assert!(!stored.is_ready(Codec::Snappy));
        }
    }

    #[tokio::test]
    async fn copies_still_share_their_body() {
        let body = text(9000);
        let mut records = [body.clone(), body.slice(..8000), body]
            .map(|body| record_of(&BatchContext::default(), body, 1));
        compress_records(records.iter_mut().collect(), 0).await;

        let [first, part, copy] = &records;
        assert_eq!(first.payload.as_ptr(), copy.payload.as_ptr());
        assert_eq!(first.attributes, copy.attributes);
        assert_eq!(record::decode(part).unwrap().plain().unwrap(), text(8000));
    }
}
