//! Builds a Loki request from the stored Snappy frames of its records, which saves compressing them
//! again.
//!
//! Loki reports only the error of a stream's last occurrence in a request. Records that share a
//! stream are therefore merged and compressed as one more frame.

use hashbrown::HashMap;

use super::merged_request::{MergedRequest, compress};
use crate::{
    batch::{Codec, CodecError, OtlpFrame},
    delivery::{PayloadFormat, record::StoredRecord},
};

/// Snappy's block size, uncompressed. Smaller records compress better together.
const JOINED_BYTES_MIN: u64 = 64 << 10;

fn is_large_frame(record: &StoredRecord) -> bool {
    record.frame.codec == Codec::Snappy && record.frame.plain_length >= JOINED_BYTES_MIN
}

/// The Snappy frame of a whole request, or `None` if no stored frame can be reused.
pub(super) async fn join(request: &MergedRequest) -> Result<Option<OtlpFrame>, CodecError> {
    let records = || request.spans().map(|(record, _)| record);
    if !records().any(is_large_frame) {
        return Ok(None);
    }

    let streams = request.record_streams.get_or_init(|| {
        records()
            .map(|record| PayloadFormat::Loki.order(&record.plain().unwrap_or_default()))
            .collect()
    });
    let mut occurrences: HashMap<u64, usize> = HashMap::new();
    for stream in streams.iter().flatten() {
        *occurrences.entry(*stream).or_default() += 1;
    }

    let (mut frames, mut others) = (Vec::new(), Vec::new());
    for (record, own) in records().zip(streams) {
        // An unreadable record has no streams, and must fail below instead of being sent.
        let is_disjoint = !own.is_empty() && own.iter().all(|stream| occurrences[stream] == 1);
        if is_disjoint && is_large_frame(record) {
            frames.push(record.frame.clone());
        } else {
            others.push(record.plain()?);
        }
    }
    if !others.is_empty() {
        let merged = PayloadFormat::Loki.merge(&others);
        drop(others);
        frames.push(compress(merged, Codec::Snappy).await);
    }
    if frames.len() == 1 {
        return Ok(frames.pop());
    }

    let bytes = Codec::Snappy.join(frames.iter().map(|frame| &frame.bytes));
    Ok(bytes.map(|bytes| OtlpFrame {
        codec: Codec::Snappy,
        bytes,
        plain_length: frames.iter().map(|frame| frame.plain_length).sum(),
    }))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protos::loki;

    use super::*;
    use crate::{
        batch::{BatchContext, RequestMetadata},
        delivery::record,
    };

    /// The lines of a record above and below [`JOINED_BYTES_MIN`].
    const LARGE: u64 = 70;
    const SMALL: u64 = 2;

    /// A frame with one stream, whose lines have 1,000 bytes each.
    fn stream_frame(labels: &str, lines: u64) -> OtlpFrame {
        let mut writer = loki::Writer::default();
        for line in 0..lines {
            writer.entry(1, &format!("{line:1000}"), std::iter::empty());
        }
        writer.end_stream(labels);
        let body = writer.finish().0;
        OtlpFrame {
            codec: Codec::Snappy,
            bytes: Codec::Snappy.compress(&body),
            plain_length: body.len() as u64,
        }
    }

    fn request_of(frames: impl IntoIterator<Item = (OtlpFrame, u64)>) -> MergedRequest {
        let (metadata, context) = (RequestMetadata::default(), BatchContext::default());
        let mut entries = frames.into_iter().map(|(frame, lines)| wal::Entry {
            position: wal::Position::default(),
            record: record::encode(&frame, lines, &metadata, &context),
            replayed: false,
        });
        let first = entries.next().unwrap();
        let mut request = MergedRequest::new(PayloadFormat::Loki, u64::MAX, &first).unwrap();
        for entry in entries {
            request.append(&entry).unwrap();
        }
        request
    }

    /// The labels and the number of lines of each stream that is sent for a range of lines.
    async fn sent_streams(records: &[(&str, u64)], skipped: u64) -> Vec<(String, u64)> {
        let frames = records
            .iter()
            .map(|(labels, lines)| (stream_frame(labels, *lines), *lines));
        let request = request_of(frames);
        let lines = skipped..request.items();
        let frame = request.frame_of(&lines, Codec::Snappy).await.unwrap();
        let body = Codec::Snappy.decompress(&frame.bytes, 1 << 20).unwrap();
        assert_eq!(body.len() as u64, frame.plain_length);
        loki::streams(&body)
            .map(|stream| {
                let labels = String::from_utf8_lossy(stream.labels()).into_owned();
                (labels, stream.entries().count() as u64)
            })
            .collect()
    }

    #[tokio::test]
    async fn large_frames_without_a_common_stream_are_not_recompressed() {
        let frames = ["a", "b"].map(|labels| stream_frame(labels, LARGE));
        let expected = Codec::Snappy.join(frames.iter().map(|frame| &frame.bytes));
        let request = request_of(frames.map(|frame| (frame, LARGE)));
        let frame = request.frame_of(&(0..2 * LARGE), Codec::Snappy).await;
        assert_eq!(Some(frame.unwrap().bytes), expected);
    }

    #[tokio::test]
    async fn each_stream_occurs_once_in_a_request_and_in_its_parts() {
        let records = [("a", LARGE), ("b", SMALL), ("c", LARGE), ("a", LARGE)];
        for (skipped, expected) in [
            (0, [("c", LARGE), ("a", 2 * LARGE), ("b", SMALL)]),
            (1, [("a", 2 * LARGE - 1), ("b", SMALL), ("c", LARGE)]),
        ] {
            let expected = expected.map(|(labels, lines)| (labels.to_owned(), lines));
            assert_eq!(sent_streams(&records, skipped).await, expected);
        }
    }

    #[tokio::test]
    async fn unreadable_frame_is_not_joined() {
        let mut corrupt = stream_frame("a", LARGE);
        corrupt.bytes = Bytes::copy_from_slice(&corrupt.bytes[..20]);
        let request = request_of([(corrupt, LARGE), (stream_frame("b", LARGE), LARGE)]);
        let frame = request.frame_of(&(0..2 * LARGE), Codec::Snappy).await;
        assert!(frame.is_err());
    }
}
