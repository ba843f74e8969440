//! Measures the backlog of every topic of the log, including topics that no destination reads.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use kafka::{KafkaError, PartitionEnd, PartitionId};
use tokio::time::{Instant, sleep};

use crate::{KafkaLog, metrics};

const INTERVAL: Duration = Duration::from_secs(15);

/// Updates the lag metrics periodically. They keep their values while Kafka is unreachable.
pub(crate) async fn report_periodically(log: &KafkaLog) {
    let gauges = metrics::lag_gauges(&log.ctx);
    let mut exposed = BTreeSet::<Arc<str>>::new();
    loop {
        sleep(INTERVAL).await;
        let Ok(mut metadata) = log.cluster.metadata().await else {
            continue;
        };
        metadata.topics.retain(|name, _| log.settings.owns(name));
        let current: BTreeSet<_> = metadata.topics.keys().cloned().collect();
        for deleted in exposed.difference(&current) {
            for gauge in &gauges {
                gauge.remove(&metrics::topic_labels(&log.ctx, deleted));
            }
        }
        exposed = current;

        let mut unread = BTreeSet::new();
        for (topic, partitions) in metadata.topics {
            match measure_lag(log, &topic, partitions.len() as i32).await {
                Ok(values @ [undelivered, _, expired]) => {
                    let known = log.topics.lock().get(&*topic).cloned();
                    if undelivered > expired && known.is_none_or(|known| !log.is_in_use(&known)) {
                        unread.insert(topic.to_string());
                    }
                    for (gauge, value) in gauges.iter().zip(values) {
                        gauge
                            .get_or_create(&metrics::topic_labels(&log.ctx, &topic))
                            .set(value);
                    }
                }
                Err(error) => tracing::warn!(%topic, "failed to measure the Kafka lag: {error}"),
            }
        }

        // Other nodes can have another configuration.
        if !unread.is_empty()
            && let Ok(groups) = log.cluster.groups().await
        {
            for group in groups.iter().filter(|group| group.members > 0) {
                unread.remove(&group.name);
            }
        }
        *log.unread_topics.lock() = unread;
    }
}

/// Returns the numbers of all, expiring and expired undelivered messages.
async fn measure_lag(log: &KafkaLog, name: &Arc<str>, count: i32) -> Result<[i64; 3], KafkaError> {
    let partitions: Vec<_> = (0..count)
        .map(|number| PartitionId {
            topic: name.clone(),
            number,
        })
        .collect();
    let topic = log.topics.lock().get(&**name).cloned();
    let layout = topic.as_ref().and_then(|topic| topic.state.lock().layout);
    let retention = layout.map_or(log.settings.retention, |layout| layout.retention);
    let threshold = SystemTime::now()
        .checked_sub(retention / 2)
        .unwrap_or(UNIX_EPOCH);

    let cluster = &log.cluster;
    let fetched = Instant::now();
    // The committed offsets come last, so that progress between the queries is not taken for a loss.
    let starts = cluster.ends(&partitions, PartitionEnd::Earliest).await?;
    let ends = cluster.ends(&partitions, PartitionEnd::Latest).await?;
    let recent = cluster.offsets_since(&partitions, threshold).await?;
    let committed = cluster.committed(name, &partitions).await?;

    let mut totals = [0; 3];
    for (partition, end) in ends {
        let start = starts.get(&partition).copied().unwrap_or_default();
        let committed = committed.get(&partition).copied().unwrap_or(start);
        let recent = recent.get(&partition).copied().unwrap_or(end);
        for (total, offset) in totals.iter_mut().zip([end, recent, start]) {
            *total += (offset - committed).max(0);
        }
        if let Some(topic) = &topic {
            topic.window.expire(&partition, fetched, start, end);
        }
    }

    let [undelivered, _, expired] = totals;
    if let Some(topic) = topic.filter(|_| undelivered == expired) {
        topic.state.lock().drained_at = Some(fetched);
    }
    Ok(totals)
}
