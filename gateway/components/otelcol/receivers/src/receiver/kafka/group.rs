//! Groups Kafka records by tenant, so that many records share one WAL commit and each keeps its own
//! metadata.

use bytes::Bytes;
use engine::batch::{
    Batch, BatchContext, ConsumeFuture, Consumer, OtlpPayload, Payload, Refusal, RequestMetadata,
    StagedWrites,
};
use kafka::{PartitionId, consumer::ConsumedRecord};

/// The metadata keys for a record's position, named as in the Collector.
const POSITION_KEYS: [&str; 3] = ["kafka.topic", "kafka.partition", "kafka.offset"];

/// Returns a record's headers and position as metadata.
pub(super) fn record_metadata(partition: &PartitionId, record: &ConsumedRecord) -> RequestMetadata {
    // Kafka allows any header name, so a producer could otherwise forge the position, or a login
    // (`:auth.username`).
    let is_reserved = |name: &str| {
        name.starts_with(':')
            || POSITION_KEYS
                .iter()
                .any(|key| key.eq_ignore_ascii_case(name))
    };
    let headers = record.headers.iter().filter(|(name, _)| !is_reserved(name));
    let headers =
        headers.map(|(name, value)| (name.clone(), String::from_utf8_lossy(value).into_owned()));
    let position = [
        partition.topic.to_string(),
        partition.number.to_string(),
        record.offset.to_string(),
    ];
    RequestMetadata::new(headers.chain(POSITION_KEYS.map(str::to_owned).into_iter().zip(position)))
}

/// Records of one tenant, in the order in which they were read.
#[derive(Debug, Default)]
pub(super) struct RecordGroup {
    /// The records' OTLP requests. Concatenated requests are a valid request.
    pub(super) body: Vec<u8>,
    pub(super) parts: Vec<GroupedRecord>,
}

/// One record in a [`RecordGroup`].
#[derive(Debug)]
pub(super) struct GroupedRecord {
    bytes: usize,
    items: u64,
    metadata: RequestMetadata,
}

impl RecordGroup {
    /// Appends a request that has passed `protos::accept`, so that admission leaves the group's
    /// body unchanged.
    pub(super) fn push(&mut self, request: &[u8], items: u64, metadata: RequestMetadata) {
        self.body.extend_from_slice(request);
        self.parts.push(GroupedRecord {
            bytes: request.len(),
            items,
            metadata,
        });
    }
}

/// Splits the batch of a [`RecordGroup`] into one batch per record.
pub(super) struct RecordBatchSplitter<C> {
    pub(super) parts: Vec<GroupedRecord>,
    pub(super) next: C,
}

impl<C: Consumer> Consumer for RecordBatchSplitter<C> {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let otlp = batch.payload.otlp()?;
            let body = otlp.bytes();
            let mut rest: Bytes = body.map_err(|error| Refusal::malformed(error.to_string()))?;
            let mut staged = StagedWrites::nothing();
            for part in &self.parts {
                let request =
                    OtlpPayload::plain(otlp.signal(), part.items, rest.split_to(part.bytes));
                let pairs = batch.context.metadata.iter().chain(part.metadata.iter());
                let context = BatchContext {
                    metadata: RequestMetadata::new(
                        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())),
                    ),
                    ..batch.context.clone()
                };
                let payload = Payload::Otlp(request);
                match self.next.consume(Batch { context, payload }).await {
                    Ok(next) => staged.add_part(next),
                    Err(refusal) if refusal.is_retryable() => return Err(refusal),
                    // One bad record must not drop the others.
                    Err(refusal) => staged.reject(refusal.reason, part.items, refusal.message),
                }
            }
            Ok(staged)
        })
    }
}

#[cfg(test)]
mod tests {

    use engine::batch::Tenant;
    use kafka_support::record_tenant;
    use parking_lot::Mutex;
    use protos::Signal;

    use super::*;

    fn consumed_record(offset: i64, headers: &[(&str, &'static str)]) -> ConsumedRecord {
        let headers = headers.iter();
        ConsumedRecord {
            offset,
            headers: headers
                .map(|(name, value)| ((*name).to_owned(), Bytes::from(*value)))
                .collect(),
            ..ConsumedRecord::default()
        }
    }

    fn sample_partition() -> PartitionId {
        PartitionId {
            topic: "logs".into(),
            number: 3,
        }
    }

    #[test]
    fn tenant_comes_from_the_configured_header() {
        let record = consumed_record(0, &[("x-scope-orgid", "a"), ("team", "b/c"), ("", "d")]);
        assert_eq!(record_tenant(&record, "X-Scope-OrgID").as_str(), "a");
        assert_eq!(record_tenant(&record, "team"), Tenant::sanitize("b/c"));
        assert_eq!(
            [record_tenant(&record, "absent"), record_tenant(&record, "")],
            <[Tenant; 2]>::default()
        );
    }

    #[test]
    fn headers_cannot_forge_the_position_or_a_login() {
        let headers = [("Team", "a"), ("Kafka.Topic", "x"), (":auth.username", "x")];
        let found = record_metadata(&sample_partition(), &consumed_record(7, &headers));
        let expected = [
            ("team", "a"),
            ("kafka.topic", "logs"),
            ("kafka.partition", "3"),
            ("kafka.offset", "7"),
        ];
        assert_eq!(found.iter().collect::<Vec<_>>(), expected);
    }

    /// Records the offset and body of each batch, and refuses the body `bad`.
    #[derive(Default)]
    struct BatchRecorder(Mutex<Vec<(String, Bytes)>>);

    impl Consumer for BatchRecorder {
        fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
            Box::pin(async move {
                let body = batch.payload.otlp()?.bytes().unwrap();
                if body == "bad" {
                    return Err(Refusal::malformed("bad"));
                }
                let offset = batch.context.metadata.values("kafka.offset").collect();
                self.0.lock().push((offset, body));
                Ok(StagedWrites::nothing())
            })
        }
    }

    #[tokio::test]
    async fn each_record_of_a_group_keeps_its_metadata() {
        let mut group = RecordGroup::default();
        for (offset, request) in [(1, "first"), (2, "bad"), (3, "third")] {
            group.push(
                request.as_bytes(),
                1,
                record_metadata(&sample_partition(), &consumed_record(offset, &[])),
            );
        }
        let batch = Batch {
            context: BatchContext::default(),
            payload: OtlpPayload::plain(Signal::Logs, 3, group.body.into()).into(),
        };
        let consumer = RecordBatchSplitter {
            parts: group.parts,
            next: BatchRecorder::default(),
        };
        assert_eq!(consumer.consume(batch).await.unwrap().rejected, 1);
        let expected = [
            ("1".to_owned(), Bytes::from("first")),
            ("3".to_owned(), Bytes::from("third")),
        ];
        assert_eq!(*consumer.next.0.lock(), expected);
    }
}
