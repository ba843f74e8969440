//! Lets an endpoint keep its topic when its name or URL is edited.
//!
//! A compacted topic holds the last list of endpoints of each component. A new list is paired with it
//! by the rules of local queues. The result depends only on the two lists and on the topics' offsets,
//! so nodes that start together agree.

use std::collections::BTreeSet;

use engine::{
    batch::component_of,
    services::{BackendAccount, SharedEndpoint},
};
use kafka::{
    ErrorCode, KafkaError, PartitionEnd, PartitionId, cluster::ClusterMetadata,
    producer::ProducerMessage,
};
use prost::Message;

use crate::{KafkaLog, compacted::CompactedPartition};

/// The value of a component's key. Fields may be added, but never changed or removed.
#[derive(Clone, PartialEq, Message)]
struct RecordedList {
    #[prost(message, repeated, tag = "1")]
    current: Vec<RecordedEndpoint>,
    /// The endpoints that were removed without a replacement. Their topics wait for their return.
    #[prost(message, repeated, tag = "2")]
    removed: Vec<RecordedEndpoint>,
}

#[derive(Clone, PartialEq, Message)]
struct RecordedEndpoint {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bool, tag = "2")]
    is_named: bool,
    #[prost(fixed64, tag = "3")]
    fingerprint: u64,
    #[prost(string, tag = "4")]
    topic: String,
    /// See [`BackendAccount::to_bits`].
    #[prost(fixed64, tag = "5")]
    account: u64,
    /// The other accounts whose messages may still be in the topic.
    #[prost(message, repeated, tag = "6")]
    earlier: Vec<EarlierAccount>,
}

#[derive(Clone, PartialEq, Message)]
struct EarlierAccount {
    #[prost(fixed64, tag = "1")]
    account: u64,
    /// The end offset of each partition when the account was replaced. Empty until it is measured.
    #[prost(int64, repeated, tag = "2")]
    ends: Vec<i64>,
}

impl RecordedEndpoint {
    /// Whether its backlog may go to another endpoint.
    fn may_pass_to(&self, other: &Self) -> bool {
        let earlier = self.earlier.iter().map(|earlier| earlier.account);
        let mut accounts = earlier.chain([self.account]).map(BackendAccount::from_bits);
        !accounts.any(|own| own.is_unrelated_to(BackendAccount::from_bits(other.account)))
    }

    /// Takes over the topic of the endpoint that it replaces.
    fn succeed(&mut self, previous: Self) {
        self.topic = previous.topic;
        self.earlier = previous.earlier;
        self.earlier.push(EarlierAccount {
            account: previous.account,
            ends: Vec::new(),
        });
        let own = self.account;
        self.earlier.retain(|earlier| earlier.account != own);
    }

    /// Records where the messages of a replaced account end, and removes the accounts whose messages
    /// have all been delivered.
    async fn update_earlier_accounts(
        &mut self,
        log: &KafkaLog,
        metadata: &ClusterMetadata,
    ) -> Result<(), KafkaError> {
        if self.earlier.is_empty() {
            return Ok(());
        }
        let count = metadata.topics.get(&*self.topic).map_or(0, Vec::len);
        let partition = |number| PartitionId {
            topic: self.topic.as_str().into(),
            number,
        };
        let partitions: Vec<_> = (0..count as i32).map(partition).collect();
        if partitions.is_empty() {
            self.earlier.clear();
            return Ok(());
        }

        let ends = log.cluster.ends(&partitions, PartitionEnd::Latest).await?;
        let committed = log.cluster.committed(&self.topic, &partitions).await?;
        self.earlier.retain_mut(|earlier| {
            if earlier.ends.is_empty() {
                let end_of = |partition| ends.get(partition).copied().unwrap_or_default();
                earlier.ends = partitions.iter().map(end_of).collect();
            }
            let mut ends = partitions.iter().zip(&earlier.ends);
            ends.any(|(partition, end)| committed.get(partition).unwrap_or(&0) < end)
        });
        Ok(())
    }
}

/// The compacted topic that the nodes of a tier share, for a reader in `group`.
pub(crate) fn registry_of(log: &KafkaLog, group: String) -> CompactedPartition<'_> {
    CompactedPartition {
        log,
        id: PartitionId {
            topic: log.settings.endpoints_topic().into(),
            number: 0,
        },
        group,
    }
}

/// Returns the topic of each endpoint of a component, and records the list.
pub(crate) async fn resolve_topics(
    log: &KafkaLog,
    endpoints: &[SharedEndpoint],
) -> Result<Vec<String>, KafkaError> {
    let settings = &log.settings;
    let mut topics: Vec<_> = endpoints
        .iter()
        .map(|endpoint| settings.topic_of(&endpoint.name))
        .collect();
    let automatic: Vec<_> = (0..endpoints.len())
        .filter(|index| !settings.topics.contains_key(&endpoints[*index].name))
        .collect();
    let Some(&first) = automatic.first() else {
        return Ok(topics);
    };

    let component = component_of(&endpoints[first].name);
    let registry = registry_of(log, topics[first].clone());
    // The topics are listed first, because a node creates one only after it has recorded its list.
    let metadata = log.cluster.metadata().await?;
    if !metadata.topics.contains_key(&registry.id.topic)
        && !registry
            .create(1, "editing an endpoint can leave its backlog unread")
            .await?
    {
        return Ok(topics);
    }

    let is_configured = |topic: &str| settings.topics.values().any(|name| name == topic);
    let existing = metadata
        .topics
        .keys()
        .filter(|topic| settings.is_endpoint_topic(topic, component) && !is_configured(topic));
    let existing = existing.map(ToString::to_string).collect();
    let wanted = automatic.iter().map(|&index| RecordedEndpoint {
        name: endpoints[index].name.clone(),
        is_named: endpoints[index].is_named,
        fingerprint: endpoints[index].fingerprint,
        topic: topics[index].clone(),
        account: endpoints[index].account.to_bits(),
        earlier: Vec::new(),
    });
    let wanted: Vec<_> = wanted.collect();

    let recorded = read_list(&registry, component).await?;
    let mut previous = recorded
        .clone()
        .unwrap_or_else(|| infer_list(&wanted, &existing));
    previous
        .current
        .retain(|endpoint| !is_configured(&endpoint.topic));
    previous
        .removed
        .retain(|endpoint| !is_configured(&endpoint.topic));
    for endpoint in previous.current.iter_mut().chain(&mut previous.removed) {
        endpoint.update_earlier_accounts(log, &metadata).await?;
    }
    let mut list = assign_topics(previous, wanted, &existing);
    for endpoint in &mut list.current {
        endpoint.update_earlier_accounts(log, &metadata).await?;
    }
    if recorded.as_ref() != Some(&list) {
        let message = ProducerMessage {
            key: Some(component.to_owned().into()),
            value: list.encode_to_vec().into(),
            ..ProducerMessage::default()
        };
        registry.write(vec![message]).await?;
    }

    for (index, endpoint) in automatic.into_iter().zip(list.current) {
        topics[index] = endpoint.topic;
    }
    Ok(topics)
}

async fn read_list(
    registry: &CompactedPartition<'_>,
    component: &str,
) -> Result<Option<RecordedList>, KafkaError> {
    let value = registry.read(component).await?;
    value
        .map(RecordedList::decode)
        .transpose()
        .map_err(|error| {
            KafkaError::new(
                ErrorCode::BadMessage,
                format!("the entry of {component} is invalid: {error}"),
            )
        })
}

/// An earlier version recorded no list, so only one unused topic and one new URL are a safe pair.
fn infer_list(wanted: &[RecordedEndpoint], existing: &BTreeSet<String>) -> RecordedList {
    let unused: Vec<_> = existing
        .iter()
        .filter(|topic| wanted.iter().all(|endpoint| endpoint.topic != **topic))
        .collect();
    let new: Vec<_> = wanted
        .iter()
        .filter(|endpoint| !existing.contains(&endpoint.topic))
        .collect();

    let mut list = RecordedList::default();
    if let (&[topic], &[endpoint]) = (&unused[..], &new[..])
        && !endpoint.is_named
    {
        list.current.push(RecordedEndpoint {
            topic: topic.clone(),
            ..endpoint.clone()
        });
    }
    list
}

/// Returns the list that follows `previous`. The endpoints in `current` start with their default topics.
fn assign_topics(
    previous: RecordedList,
    mut current: Vec<RecordedEndpoint>,
    existing: &BTreeSet<String>,
) -> RecordedList {
    let listed = previous.current.len();
    let mut old: Vec<_> = previous
        .current
        .into_iter()
        .chain(previous.removed)
        .enumerate()
        .collect();
    let taken: BTreeSet<_> = old
        .iter()
        .map(|(_, endpoint)| endpoint.topic.clone())
        .collect();
    let mut new: Vec<_> = (0..current.len()).collect();

    for (needs_name, needs_target) in [(true, true), (false, true), (true, false)] {
        new.retain(|&index| {
            let endpoint = &mut current[index];
            let found = old.iter().position(|(_, other)| {
                (!needs_name || other.name == endpoint.name)
                    && (!needs_target || other.fingerprint == endpoint.fingerprint)
                    && other.may_pass_to(endpoint)
            });
            if let Some(found) = found {
                endpoint.succeed(old.remove(found).1);
            }
            found.is_none()
        });
    }
    // A node of an earlier version may have written to the default topic.
    new.retain(|&index| {
        taken.contains(&current[index].topic) || !existing.contains(&current[index].topic)
    });

    // The rest is paired in order if equally many are left, and otherwise by position.
    let replaced: Vec<_> = old
        .iter()
        .map(|(position, _)| *position)
        .filter(|position| *position < listed)
        .collect();
    let positions = if replaced.len() == new.len() {
        &replaced
    } else {
        &new
    };
    for (&index, position) in new.iter().zip(positions) {
        let endpoint = &mut current[index];
        let found = old.iter().position(|(other_position, other)| {
            other_position == position
                && *position < listed
                && !(other.is_named && endpoint.is_named)
                && other.may_pass_to(endpoint)
        });
        match found {
            Some(found) => endpoint.succeed(old.remove(found).1),
            None => {
                while taken.contains(&endpoint.topic) {
                    endpoint.topic = crate::settings::with_hash(&endpoint.topic);
                }
            }
        }
    }

    let removed = old.into_iter().map(|(_, endpoint)| endpoint).collect();
    RecordedList { current, removed }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh64::xxh64;

    use super::*;

    /// Endpoints written as `KEY` or `KEY>TARGET`. A key with a colon is a URL, and a target may end
    /// in `@USER`.
    fn parse_endpoints(list: &str) -> Vec<RecordedEndpoint> {
        let endpoints = list.split(' ').map(|text| {
            let (key, target) = text.split_once('>').unwrap_or((text, text));
            let (url, user) = target.split_once('@').unwrap_or((target, ""));
            let [urls, users] = [url, user].map(|part| BTreeSet::from([part.to_owned()]));
            RecordedEndpoint {
                account: BackendAccount::new(&urls, &users).to_bits(),
                name: key.to_owned(),
                is_named: !key.contains(':'),
                fingerprint: xxh64(target.as_bytes(), 0),
                topic: key.to_owned(),
                earlier: Vec::new(),
            }
        });
        endpoints.collect()
    }

    /// Loads the lists in turn, and returns the last one's topics, with `*` for a generated name.
    fn load_lists(lists: &str, mut existing: BTreeSet<String>) -> String {
        let mut recorded = None;
        for wanted in lists.split(", ").map(parse_endpoints) {
            let previous = recorded.unwrap_or_else(|| infer_list(&wanted, &existing));
            let list = assign_topics(previous, wanted.clone(), &existing);
            existing.extend(list.current.iter().map(|endpoint| endpoint.topic.clone()));
            assert_eq!(assign_topics(list.clone(), wanted, &existing), list);
            recorded = Some(list);
        }
        let current = recorded.unwrap().current;
        let topics = current.iter().map(|endpoint| {
            if endpoint.topic.contains('-') {
                "*"
            } else {
                &endpoint.topic
            }
        });
        topics.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn topic_goes_only_to_its_own_endpoint_or_its_replacement() {
        for (lists, expected) in [
            ("a:, b:", "a:"),
            ("a:, b:, a:, c:", "a:"),
            ("a:, b: a:", "b: a:"),
            ("a:, b:, b: a:", "a: *"),
            ("a: b:, c: d:", "a: b:"),
            ("a: b: c:, b: d:", "b: d:"),
            ("a: b:, b:, b: c:", "b: c:"),
            ("a:, name>a:", "a:"),
            ("a>x b, c>x b, c>y b", "a b"),
            ("a b, c b", "c b"),
            ("a b, c b, a b", "a b"),
            ("a b, a>b b>a", "b a"),
            ("a b, a>b b>x", "b *"),
            // A backlog follows a new URL or a new user, but not both.
            ("a:>a@x, b:>b@x", "a:"),
            ("a:>a@x, a:>a@y", "a:"),
            ("a:>a@x, b:>b@y", "b:"),
            ("a:>a@x, b:>b@y, a:>a@x", "a:"),
            ("a:>a@x, b:>b@x, b:>b@y", "b:"),
            ("a:>a@x, b:>b@x, a:>a@x, a:>a@y", "*"),
            ("name>a@x, name>b@y", "*"),
            ("name>a@x, name>b@y, name>a@x", "name"),
        ] {
            assert_eq!(load_lists(lists, BTreeSet::new()), expected, "{lists}");
        }
    }

    #[test]
    fn topics_of_an_earlier_version_are_paired_only_if_that_is_unambiguous() {
        for (list, expected) in [
            ("b: a:", "b: a:"),
            ("a: c:", "a: b:"),
            ("c:", "c:"),
            ("a: name", "a: name"),
        ] {
            assert_eq!(
                load_lists(list, ["a:", "b:"].map(str::to_owned).into()),
                expected
            );
        }
    }
}
