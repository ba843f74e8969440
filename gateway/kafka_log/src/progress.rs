//! Finds the fronts of the partitions that this node does not own, for the [order](crate::order).
//!
//! They follow from the group's commits, so the owner can be dead.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    num::NonZeroU32,
    time::Duration,
};

use kafka::{ClusterClient, KafkaError, PartitionEnd, PartitionId, consumer::OffsetReader};
use tokio::time::{Instant, sleep};

use crate::{
    cursor::PartitionCursor,
    envelope::Envelope,
    order::{GroupProgress, MessageTime, PartitionFronts, WAIT_MAX},
    reader::{BACKOFF, TopicReader},
};

/// The interval between snapshots while a backlog drains, and while it does not.
const FAST_INTERVAL: Duration = Duration::from_millis(100);
const SLOW_INTERVAL: Duration = Duration::from_secs(5);

struct ProgressPoller<'a> {
    reader: &'a TopicReader,
    group: ClusterClient,
    consumer: Option<OffsetReader>,
    /// The generation that `partitions` was listed for.
    generation: Option<u64>,
    partitions: Vec<PartitionId>,
    /// The first valid message that a fetch returned for a partition and an offset.
    times: HashMap<(i32, i64), Option<MessageTime>>,
}

/// Supplies the window with snapshots whenever it needs them.
pub(crate) async fn supply_snapshots(reader: &TopicReader) {
    loop {
        sleep(FAST_INTERVAL).await;
        if reader.topic.window.request_progress().is_some() {
            let poller = ProgressPoller {
                reader,
                group: ClusterClient::for_group(
                    reader.log.settings.cluster.clone(),
                    &reader.topic.name,
                ),
                consumer: None,
                generation: None,
                partitions: Vec::new(),
                times: HashMap::new(),
            };
            poller.run().await;
        }
    }
}

impl ProgressPoller<'_> {
    async fn run(mut self) {
        let topic = &self.reader.topic;
        let mut polled_at = Instant::now();

        while let Some(is_urgent) = topic.window.request_progress() {
            if is_urgent || polled_at.elapsed() >= SLOW_INTERVAL {
                let assignment = topic.window.assignment();
                match self
                    .poll(assignment.generation, &assignment.partitions)
                    .await
                {
                    Ok(progress) => {
                        topic.window.set_progress(assignment.generation, progress);
                        polled_at = Instant::now();
                    }
                    Err(error) => {
                        tracing::warn!(
                            topic = topic.name,
                            "failed to read the progress of other partitions: {error}"
                        );
                        self.generation = None;
                        // A partition without a leader must not stop the others for ever.
                        if polled_at.elapsed() >= WAIT_MAX {
                            topic
                                .window
                                .set_progress(assignment.generation, GroupProgress::default());
                        }
                        sleep(BACKOFF).await;
                    }
                }
            }

            sleep(FAST_INTERVAL).await;
        }
    }

    async fn poll(
        &mut self,
        generation: u64,
        owned: &BTreeSet<i32>,
    ) -> Result<GroupProgress, KafkaError> {
        let cluster = &self.reader.log.cluster;
        if self.generation != Some(generation) || self.partitions.is_empty() {
            let name = self.reader.topic.name.as_str();
            let replicas = cluster
                .metadata()
                .await?
                .topics
                .remove(name)
                .unwrap_or_default();
            let ids = replicas.iter().map(|replicas| PartitionId {
                topic: name.into(),
                number: replicas.number,
            });
            self.partitions = ids.collect();
            self.generation = Some(generation);
            // New partitions cause a rebalance, so all writers start to use them at about the same time.
            if let Some(layout) = &mut self.reader.topic.state.lock().layout {
                layout.partitions =
                    NonZeroU32::new(replicas.len() as u32).unwrap_or(layout.partitions);
            }
            self.times.clear();
        }

        let starts = cluster
            .ends(&self.partitions, PartitionEnd::Earliest)
            .await?;
        let mut ends = cluster.ends(&self.partitions, PartitionEnd::Latest).await?;
        ends.retain(|id, end| starts.get(id) < Some(&*end));
        let others: Vec<_> = ends
            .keys()
            .filter(|id| !owned.contains(&id.number))
            .cloned()
            .collect();
        let mut foreign = Vec::new();
        let queues = self.reader.log.ctx.services().queues();
        let limits = queues.limits(&self.reader.destination).unwrap_or_default();
        if others.is_empty() || limits.accepts_out_of_order {
            return Ok(GroupProgress { foreign, ends });
        }

        let mut commits = self.group.commits(&others).await?;
        let mut cursors = Vec::new();
        let mut wanted = BTreeMap::new();
        for id in others {
            let cursor = PartitionCursor::restore(&commits.remove(&id).unwrap_or_default());
            let offsets = cursor.deferred.values().copied().chain([cursor.head]);
            wanted.insert(
                id.clone(),
                offsets.filter(|offset| *offset < ends[&id]).collect(),
            );
            cursors.push((id.number, cursor));
        }
        self.fetch_times(wanted).await?;

        for (number, cursor) in cursors {
            let time_at = |offset: i64| self.times.get(&(number, offset)).copied().flatten();
            let deferred = cursor.deferred.iter();
            foreign.push(PartitionFronts {
                by_queue: deferred
                    .filter_map(|(queue, offset)| Some((*queue, time_at(*offset)?)))
                    .collect(),
                head: time_at(cursor.head),
            });
        }
        Ok(GroupProgress { foreign, ends })
    }

    /// Makes `times` hold the wanted offsets and no others.
    async fn fetch_times(
        &mut self,
        mut wanted: BTreeMap<PartitionId, BTreeSet<i64>>,
    ) -> Result<(), KafkaError> {
        let known = std::mem::take(&mut self.times);
        for (id, offsets) in &mut wanted {
            let cached = offsets
                .iter()
                .filter_map(|offset| known.get_key_value(&(id.number, *offset)));
            self.times.extend(cached);
            offsets.retain(|offset| !known.contains_key(&(id.number, *offset)));
        }

        let family = self.reader.family;
        let is_sequential = self.reader.is_sequential();
        loop {
            let from: BTreeMap<_, _> = wanted
                .iter()
                .filter_map(|(id, offsets)| Some((id.clone(), *offsets.first()?)))
                .collect();
            if from.is_empty() {
                break;
            }
            let consumer = match self.consumer.take() {
                Some(consumer) => consumer,
                None => self
                    .reader
                    .log
                    .start_offset_reader(&self.reader.topic.name, 64 << 10)?,
            };
            let (consumer, batches) = consumer.read(from).await?;
            self.consumer = Some(consumer);

            for (id, fetched) in batches {
                let offsets = wanted.entry(id.clone()).or_default();
                while let Some(&offset) = offsets.first().filter(|offset| **offset < fetched.next) {
                    let mut messages = fetched
                        .records
                        .iter()
                        .filter(|message| message.offset >= offset);
                    let time = messages.find_map(|message| {
                        let (key, envelope) = Envelope::read(message, family).ok()?;
                        Some(MessageTime::from_message(
                            family,
                            is_sequential,
                            &key,
                            &envelope,
                            message,
                        ))
                    });
                    self.times.insert((id.number, offset), time);
                    offsets.pop_first();
                }
            }
        }

        if let Some(consumer) = self.consumer.take() {
            self.consumer = Some(consumer.pause().await?);
        }
        Ok(())
    }
}
