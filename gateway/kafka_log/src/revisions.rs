//! Shares the texts of a sampler's revisions, so that any node can finish the spans in its topic.
//!
//! Messages only name their revision. Its text is written to the compacted topic before them.

use std::{collections::HashSet, sync::Arc};

use engine::{
    batch::{PeerRevision, QueueKey, RefusalCause},
    graph::QueueRevisions,
};
use kafka::{KafkaError, producer::ProducerMessage};
use parking_lot::Mutex;

use crate::{
    KafkaLog,
    endpoints::registry_of,
    reader::{CopyError, TopicReader},
};

/// The key of a revision. Those of components have no space.
fn key_of(revision: &PeerRevision) -> String {
    format!("revision {:016x}", revision.text_hash())
}

fn named_revisions<'a>(records: impl Iterator<Item = &'a wal::Record>) -> Vec<PeerRevision> {
    let mut named = Vec::new();
    for revision in records.flat_map(PeerRevision::of_record) {
        if !named.contains(&revision) {
            named.push(revision);
        }
    }
    named
}

/// The revisions of these records that this node has not written to Kafka.
pub(crate) fn find_unpublished<'a>(
    log: &KafkaLog,
    records: impl Iterator<Item = &'a wal::Record>,
) -> Vec<PeerRevision> {
    let mut revisions = named_revisions(records);
    let published = log.published_revisions.lock();
    revisions.retain(|revision| !published.contains(&revision.text_hash()));
    revisions
}

pub(crate) async fn publish(
    log: &KafkaLog,
    sampler: &str,
    revisions: Vec<PeerRevision>,
) -> Result<(), KafkaError> {
    let registry = registry_of(log, log.settings.topic_of(sampler));
    let consequence = "other nodes may send a sampler's spans through newer processors";
    if registry.exists().await? || registry.create(1, consequence).await? {
        let table = QueueRevisions::of_component(log.ctx.services(), sampler);
        let messages = revisions.iter().filter_map(|revision| {
            Some(ProducerMessage {
                key: Some(key_of(revision).into()),
                value: table.export(revision)?,
                ..ProducerMessage::default()
            })
        });
        registry.write(messages.collect()).await?;
    }
    let hashes = revisions.iter().map(PeerRevision::text_hash);
    log.published_revisions.lock().extend(hashes);
    Ok(())
}

/// Stores the revisions of the messages that a reader copies.
#[derive(Default)]
pub(crate) struct RevisionImporter {
    /// The hashes of the texts that Kafka does not have.
    missing: Mutex<HashSet<u64>>,
}

impl RevisionImporter {
    /// Hold the result until the records are committed.
    pub(crate) async fn import(
        &self,
        reader: &TopicReader,
        records: &[(QueueKey, wal::Record)],
    ) -> Result<Vec<Arc<()>>, CopyError> {
        let mut writes = Vec::new();
        if !reader.topic.feeds_sampler {
            return Ok(writes);
        }
        let table = QueueRevisions::of_component(reader.log.ctx.services(), &reader.destination);
        let revisions = named_revisions(records.iter().map(|(_, record)| record));
        for revision in revisions {
            match table.import(&revision).await {
                Err(refusal) if refusal.has_cause(RefusalCause::UnknownRevision) => {
                    if let Some(fetched) = self.fetch(reader, &revision).await? {
                        writes.push(table.import(&fetched).await?);
                    }
                }
                write => writes.push(write?),
            }
        }
        Ok(writes)
    }

    async fn fetch(
        &self,
        reader: &TopicReader,
        revision: &PeerRevision,
    ) -> Result<Option<PeerRevision>, KafkaError> {
        let hash = revision.text_hash();
        if self.missing.lock().contains(&hash) {
            return Ok(None);
        }
        let registry = registry_of(&reader.log, reader.topic.name.clone());
        let mut text = None;
        if registry.exists().await? {
            text = registry.read(&key_of(revision)).await?;
        }

        let fetched = text
            .filter(|text| !text.is_empty())
            .map(PeerRevision::from_text);
        if fetched.is_none() {
            self.missing.lock().insert(hash);
            tracing::warn!(
                component = %reader.destination,
                "Kafka lacks the processors that some spans were accepted for; they pass through the current ones"
            );
        }
        Ok(fetched)
    }
}
