//! Consumed records.

use std::{
    cell::Cell,
    collections::BTreeMap,
    panic,
    sync::{Arc, Once},
    time::Duration,
};

use bytes::Bytes;
use rdkafka::{
    consumer::{BaseConsumer, ConsumerContext},
    message::{BorrowedHeaders, BorrowedMessage, Headers, Message},
};

use crate::{KafkaError, PartitionId};

/// How long a poll waits for the first record of a batch.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// The size at which a batch is complete.
const BATCH_BYTES: usize = 4 << 20;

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

/// Returns the queued records, up to the next error or rebalance. A record whose topic is about to
/// be rewound also ends the batch, and is left out because it will be fetched again.
pub(super) fn poll_batch<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    will_rewind: impl Fn(&str) -> bool,
) -> (BTreeMap<PartitionId, FetchedRecords>, Option<KafkaError>) {
    let mut batch = BTreeMap::<PartitionId, FetchedRecords>::new();
    let mut bytes = 0;
    let mut topic = Arc::<str>::from("");
    while bytes < BATCH_BYTES {
        let timeout = if batch.is_empty() {
            POLL_TIMEOUT
        } else {
            Duration::ZERO
        };
        let message = match consumer.poll(timeout) {
            Some(Ok(message)) => message,
            Some(Err(error)) => return (batch, Some(error.into())),
            None => break,
        };
        if *topic != *message.topic() {
            topic = message.topic().into();
        }
        if will_rewind(&topic) {
            break;
        }

        let record = ConsumedRecord::copy_of(&message);
        bytes += record.bytes();
        let partition = PartitionId {
            topic: topic.clone(),
            number: message.partition(),
        };
        let fetched = batch.entry(partition).or_default();
        fetched.next = record.offset + 1;
        fetched.records.push(record);
    }
    (batch, None)
}

impl ConsumedRecord {
    /// The value of the first header with this name, in any case. An empty name matches no header.
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        let mut headers = self.headers.iter();
        let (_, value) =
            headers.find(|(key, _)| !name.is_empty() && key.eq_ignore_ascii_case(name))?;
        Some(value)
    }

    fn copy_of(message: &BorrowedMessage<'_>) -> Self {
        let headers = message.headers().into_iter();
        Self {
            offset: message.offset(),
            timestamp: message.timestamp().to_millis().unwrap_or(-1),
            key: message.key().map(Bytes::copy_from_slice),
            value: message.payload().map(Bytes::copy_from_slice),
            headers: headers
                .flat_map(|all| (0..all.count()).filter_map(|index| copy_header(all, index)))
                .collect(),
        }
    }

    /// The approximate size in memory.
    pub(super) fn bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|header| size_of_val(header) + header.0.len() + header.1.len());
        let body = self.key.iter().chain(&self.value).map(Bytes::len);
        size_of::<Self>() + headers.chain(body).sum::<usize>()
    }
}

/// Copies a header, unless its name is not UTF-8. Brokers store such names, but `rdkafka` panics on
/// them. The panic is not printed, because it can recur for every record.
fn copy_header(headers: &BorrowedHeaders, index: usize) -> Option<(String, Bytes)> {
    thread_local!(static EXPECTS_PANIC: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();
    static WARNING: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !EXPECTS_PANIC.get() {
                print(info);
            }
        }));
    });
    EXPECTS_PANIC.set(true);
    let header = panic::catch_unwind(|| headers.get(index));
    EXPECTS_PANIC.set(false);
    let Ok(header) = header else {
        WARNING.call_once(|| tracing::warn!("ignoring record headers whose names are not UTF-8"));
        return None;
    };
    Some((
        header.key.to_owned(),
        Bytes::copy_from_slice(header.value.unwrap_or_default()),
    ))
}
