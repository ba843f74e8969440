//! Delivers to backends that store one or more records for each item: documents, events or lines.

use std::{collections::HashMap, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use engine::{
    batch::{MemoryBudget, Refusal, WorkingMemory, offload},
    delivery::{BackendAddress, DeliveryVerdict, Destination, ExportRequest, SendFuture},
    graph::{ComponentContext, ComponentError},
};
use protos::{BufferCharge, MemoryMeter, Signal};

use crate::{
    item::{ItemContext, OtlpItem, for_each_item, working_memory},
    outcomes::{AttemptOutcomes, busy, not_translated},
};

/// Why an item is not sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EncodeError {
    #[error("this exporter does not support {0}")]
    Unsupported(&'static str),
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the encoded item exceeds {0}")]
    TooLarge(&'static str),
    /// A staleness marker or an empty line, which is not worth a dead letter.
    #[error("the item has no value")]
    NoValue,
    #[error("the configuration excludes the item")]
    Filtered,
}

impl EncodeError {
    /// For data that an operator has moved from the queue of another exporter.
    pub(crate) const SIGNAL: Self = Self::Unsupported("this signal");
}

/// The format and the transport of a backend.
#[async_trait]
pub(crate) trait RecordStore: Send + Sync + 'static {
    /// Writes the records of one item.
    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError>;

    /// The maximum bytes and records of a chunk. A larger record is sent alone.
    fn chunk_limits(&self, signal: Signal) -> (usize, usize);

    /// Sends a chunk, and returns how many of its records the backend processed, which is at least
    /// one. Those count as delivered unless they are added to `outcomes`.
    async fn write(
        &self,
        chunk: RecordChunk<'_>,
        outcomes: &mut AttemptOutcomes,
    ) -> Result<usize, DeliveryVerdict>;

    /// See [`Destination::ready`].
    fn ready(&self) -> Result<(), ComponentError>;

    /// The timeout of one write.
    fn timeout(&self) -> Duration;

    /// As [`Destination::url`].
    fn url(&self) -> Option<&http::Uri> {
        None
    }

    /// As [`Destination::address`].
    fn address(&self) -> BackendAddress {
        BackendAddress::from_urls(self.url().cloned())
    }
}

/// The address of a list of equivalent servers. Peers compare its digest in a handoff, so the first
/// server must stay the URL, and the others a setting.
pub(crate) fn address_of_servers(urls: &[http::Uri]) -> BackendAddress {
    let mut others: Vec<_> = urls.iter().skip(1).map(ToString::to_string).collect();
    others.sort();
    BackendAddress::from_urls(urls.first().cloned()).with_storage([("endpoints", others.join(","))])
}

/// The location of a record, and the index of its item.
pub(crate) struct RecordSpan {
    pub(crate) item: u64,
    pub(crate) bytes: Range<usize>,
}

/// Consecutive records that are sent together.
pub(crate) struct RecordChunk<'a> {
    pub(crate) request: &'a ExportRequest,
    pub(crate) body: Bytes,
    pub(crate) records: &'a [RecordSpan],
}

impl RecordChunk<'_> {
    /// The bytes of each record, with the index of its item.
    pub(crate) fn split_records(&self) -> impl Iterator<Item = ItemRecord> {
        let mut rest = self.body.clone();
        self.records.iter().map(move |record| ItemRecord {
            item: record.item,
            bytes: rest.split_to(record.bytes.len()),
        })
    }
}

pub(crate) struct ItemRecord {
    pub(crate) item: u64,
    pub(crate) bytes: Bytes,
}

/// Concatenates records after a header.
pub(crate) fn join_records(header: &str, records: &[ItemRecord]) -> Bytes {
    let mut parts = vec![header.as_bytes()];
    parts.extend(records.iter().map(|record| &record.bytes[..]));
    parts.concat().into()
}

/// A translated request.
#[derive(Default)]
pub(crate) struct EncodedRecords {
    pub(crate) body: Vec<u8>,
    records: Vec<RecordSpan>,
    occurrences: HashMap<u64, u64>,
    pub(crate) outcomes: AttemptOutcomes,
}

/// Receives the records of one item.
pub(crate) struct RecordWriter<'a> {
    item: u64,
    encoded: &'a mut EncodedRecords,
    memory: &'a mut WorkingMemory,
}

impl RecordWriter<'_> {
    /// The number of records that the request has so far.
    pub(crate) fn written(&self) -> u64 {
        self.encoded.records.len() as u64
    }

    /// Counts a hash, and returns how often the request had it before.
    pub(crate) fn occurrence(&mut self, hash: u64) -> Result<u64, EncodeError> {
        if !self
            .memory
            .charge(BufferCharge::FACTOR * size_of::<[u64; 2]>())
        {
            return Err(EncodeError::TooLarge("the memory budget"));
        }
        let count = self.encoded.occurrences.entry(hash).or_default();
        *count += 1;
        Ok(*count - 1)
    }

    /// Appends a record, including its delimiter.
    pub(crate) fn push(&mut self, record: impl AsRef<[u8]>) -> Result<(), EncodeError> {
        let record = record.as_ref();
        let start = self.encoded.body.len();
        if !self
            .memory
            .charge(BufferCharge::FACTOR * (record.len() + size_of::<RecordSpan>()))
        {
            // The whole translation fails too, so the item is not rejected.
            return Err(EncodeError::TooLarge("the memory budget"));
        }
        self.encoded.body.extend_from_slice(record);
        self.encoded.records.push(RecordSpan {
            item: self.item,
            bytes: start..start + record.len(),
        });
        Ok(())
    }
}

pub(crate) fn encode_request(
    store: &dyn RecordStore,
    signal: Signal,
    request: &ExportRequest,
    memory: &mut WorkingMemory,
) -> Result<EncodedRecords, Refusal> {
    let mut encoded = EncodedRecords::default();
    let mut index = 0;
    for_each_item(signal, request, memory, &mut |context, item, memory| {
        let bytes = encoded.body.len();
        let records = encoded.records.len();
        let mut writer = RecordWriter {
            item: index,
            encoded: &mut encoded,
            memory,
        };

        if let Err(error) = store.encode(context, item, &mut writer) {
            encoded.body.truncate(bytes);
            encoded.records.truncate(records);
            let message = error.to_string();
            let (reason, message) = match error {
                EncodeError::Unsupported(_) => ("unsupported", Some(&*message)),
                EncodeError::Invalid(_) => ("invalid", Some(&*message)),
                EncodeError::TooLarge(_) => ("too_large", Some(&*message)),
                EncodeError::NoValue => ("no_value", None),
                EncodeError::Filtered => ("filtered", None),
            };
            encoded.outcomes.reject(index, reason, message);
        }
        index += 1;
    })?;
    Ok(encoded)
}

/// Translates each request for a store, and sends it in chunks.
pub(crate) struct RecordBackend {
    pub(crate) store: Arc<dyn RecordStore>,
    budget: MemoryBudget,
}

impl RecordBackend {
    pub(crate) fn new(store: impl RecordStore, ctx: &ComponentContext) -> Self {
        Self {
            store: Arc::new(store),
            budget: ctx.services().memory().clone(),
        }
    }

    async fn attempt(&self, request: ExportRequest) -> Result<DeliveryVerdict, DeliveryVerdict> {
        let signal = request.otlp()?;
        let store = self.store.clone();
        let mut memory = working_memory(&self.budget, &request);
        let translation = offload(request.frame.bytes.len(), move || {
            (
                encode_request(&*store, signal, &request, &mut memory),
                request,
                memory,
            )
        });
        let (encoded, request, _memory) = translation.await.map_err(busy)?;
        let EncodedRecords {
            body,
            records,
            mut outcomes,
            ..
        } = encoded.map_err(not_translated)?;

        let body = Bytes::from(body);
        let mut rest = records.as_slice();
        let (bytes_max, records_max) = self.store.chunk_limits(signal);
        while let Some(first) = rest.first() {
            let start = first.bytes.start;
            let fitting = rest.partition_point(|record| record.bytes.end - start <= bytes_max);
            let count = fitting.min(records_max).max(1);
            let chunk = RecordChunk {
                request: &request,
                body: body.slice(start..rest[count - 1].bytes.end),
                records: &rest[..count],
            };
            match self.store.write(chunk, &mut outcomes).await {
                Ok(processed) => rest = &rest[processed..],
                Err(verdict) => {
                    outcomes.fail(rest.iter().map(|record| record.item), verdict);
                    break;
                }
            }
        }
        Ok(outcomes.into_verdict(request.items))
    }
}

impl Destination for RecordBackend {
    fn address(&self) -> BackendAddress {
        self.store.address()
    }

    fn url(&self, _: engine::batch::Signal) -> Option<&http::Uri> {
        self.store.url()
    }

    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            self.attempt(request)
                .await
                .unwrap_or_else(|verdict| verdict)
        })
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.store.ready()
    }

    fn timeout(&self) -> Option<Duration> {
        Some(self.store.timeout())
    }
}
