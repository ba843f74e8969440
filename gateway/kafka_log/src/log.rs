//! Holds the clients and topics of the log, and runs a reader for each running destination.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use engine::{
    batch::{QueueKey, QueueKind, QueueLocation, Refusal, StagedWrites, component_of},
    delivery::{PayloadFamily, exporter_type},
    graph::{ComponentContext, Health},
    services::{BackendAccount, BacklogFence, SharedEndpoint, SharedLog, UnreadData},
};
use futures::future::BoxFuture;
use kafka::{ClusterClient, KafkaError, producer::Producer};
use parking_lot::Mutex;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{
    KafkaLogSettings, cursor::QueueHash, endpoints, lag, outbox, reader::TopicReader,
    topic::LogTopic, writer,
};

/// How often the readers are compared with the running destinations.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);

/// How long a reader outlives its destination, so that a reload does not cause a rebalance.
const RELOAD_GRACE: Duration = Duration::from_secs(2);

/// The minimum interval between log messages about failures.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A tier's log in Kafka.
pub struct KafkaLog {
    pub(crate) ctx: ComponentContext,
    pub(crate) settings: KafkaLogSettings,
    pub(crate) cluster: ClusterClient,
    pub(crate) producer: Producer,
    pub(crate) topics: Mutex<HashMap<String, Arc<LogTopic>>>,
    /// The topic that is read for each destination.
    sources: Mutex<HashMap<Arc<str>, Arc<LogTopic>>>,
    /// The topics of each list of endpoints that is in use.
    endpoint_topics: Mutex<HashMap<Arc<[SharedEndpoint]>, Vec<String>>>,
    /// Why the topics of a list could not be determined.
    pub(crate) endpoints_error: Mutex<Option<KafkaError>>,
    /// The topics that have a backlog and no reader on any node.
    pub(crate) unread_topics: Mutex<BTreeSet<String>>,
    /// The names of the handed-off outboxes, by the name of this node's own for the same data.
    pub(crate) inherited_outboxes: Mutex<HashMap<String, Vec<String>>>,
    /// The components that were reported as not replicated.
    pub(crate) local_components: Mutex<HashSet<String>>,
    /// The hashes of the revisions that need not be written to Kafka again.
    pub(crate) published_revisions: Mutex<HashSet<u64>>,
    stop: OnceLock<CancellationToken>,
}

struct RunningReader {
    topic: Arc<LogTopic>,
    destination: Arc<str>,
    account: BackendAccount,
    /// When the destination was last seen running.
    seen: Instant,
    stop: CancellationToken,
    task: AbortHandle,
}

pub(crate) fn is_sampler(component: &str) -> bool {
    component_of(component)
        .rsplit('/')
        .next()
        .is_some_and(|name| name.starts_with("otelcol.processor.tail_sampling."))
}

/// The payload family of a destination or sampler, or `None` if its queues stay in the local WAL.
pub(crate) fn family_of(destination: &str) -> Option<PayloadFamily> {
    if is_sampler(destination) {
        return Some(PayloadFamily::Otlp);
    }

    let name = component_of(destination).rsplit('/').next()?;
    match exporter_type(destination)? {
        "loki.write." => Some(PayloadFamily::Loki),
        "prometheus.remote_write." => Some(PayloadFamily::Prometheus),
        "pyroscope.write." => Some(PayloadFamily::Pyroscope),
        // It has queues for each discovered backend, and moves data between them.
        _ if name.starts_with("otelcol.exporter.loadbalancing.") => None,
        "otelcol.exporter." => Some(PayloadFamily::Otlp),
        _ => None,
    }
}

impl KafkaLog {
    /// Creates the log without connecting.
    pub fn new(ctx: ComponentContext, settings: KafkaLogSettings) -> Self {
        Self {
            ctx,
            cluster: ClusterClient::new(settings.cluster.clone()),
            producer: writer::create_producer(&settings),
            settings,
            topics: Mutex::default(),
            sources: Mutex::default(),
            endpoint_topics: Mutex::default(),
            endpoints_error: Mutex::default(),
            unread_topics: Mutex::default(),
            inherited_outboxes: Mutex::default(),
            local_components: Mutex::default(),
            published_revisions: Mutex::default(),
            stop: OnceLock::new(),
        }
    }

    /// Makes all sources write to this log until it is dropped.
    pub fn install(self: &Arc<Self>) {
        let log = Arc::downgrade(self);
        self.ctx.services().shared_log().install(log);
    }

    /// Reads the topics and reports their health until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        self.stop.get_or_init(|| stop.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(outbox::write_outboxes(self.clone(), stop.clone()));
        tokio::select! {
            () = stop.cancelled() => {}
            () = lag::report_periodically(&self) => {}
            () = Box::pin(self.resolve_endpoints()) => {}
            () = self.supervise(&mut tasks, &stop) => {}
        }
        while tasks.join_next().await.is_some() {}
    }

    /// The topic of a destination, unless it has none or its endpoints are not resolved yet.
    pub(crate) fn topic_of(&self, destination: &str) -> Option<Arc<LogTopic>> {
        family_of(destination)?;
        let endpoint = self.ctx.services().shared_log().endpoint(destination);
        let (destination, name) = match &endpoint {
            Some((list, index)) => (
                list[*index].name.as_str(),
                self.endpoint_topics.lock().get(list)?[*index].clone(),
            ),
            None => (destination, self.settings.topic_of(destination)),
        };

        let mut topics = self.topics.lock();
        let topic = topics.entry(name).or_insert_with_key(|topic| {
            tracing::info!(%destination, %topic, "queuing the destination's data in Kafka");
            Arc::new(LogTopic::new(self, topic, is_sampler(destination)))
        });
        Some(topic.clone())
    }

    /// Whether a destination now has an account to which the data of `account` must not go.
    pub(crate) fn has_left_account(&self, destination: &str, account: BackendAccount) -> bool {
        account != BackendAccount::default()
            && BackendAccount::recorded(self.ctx.services().wal(), destination)
                .is_unrelated_to(account)
    }

    /// The running destinations and samplers.
    fn destinations(&self) -> Vec<Arc<str>> {
        let queues = self.ctx.services().queues();
        let mut destinations = queues.destinations();
        destinations.extend(queues.backlogs().into_iter().filter(|id| is_sampler(id)));
        destinations
    }

    /// Whether a running destination has this topic.
    pub(crate) fn is_in_use(&self, topic: &LogTopic) -> bool {
        self.destinations()
            .iter()
            .filter_map(|destination| self.topic_of(destination))
            .any(|used| used.name == topic.name)
    }

    /// The topic whose reader fills a local queue.
    fn source_of(&self, queue: &str) -> Option<(Arc<LogTopic>, QueueHash)> {
        let kind = QueueKind::parse(queue);
        let (owner, key) = kind
            .owner_and_key()
            .filter(|_| kind.location() == QueueLocation::First)?;
        Some((
            self.sources.lock().get(owner)?.clone(),
            QueueHash::from_key(&key),
        ))
    }

    /// Determines the topics of each new list of endpoints.
    async fn resolve_endpoints(&self) {
        let slot = self.ctx.services().shared_log();
        loop {
            let destinations = self.destinations();
            let running: HashSet<_> = destinations
                .iter()
                .filter_map(|destination| Some(slot.endpoint(destination)?.0))
                .collect();

            let mut failure = None;
            for list in &running {
                if self.endpoint_topics.lock().contains_key(list) {
                    continue;
                }
                match endpoints::resolve_topics(self, list).await {
                    Ok(topics) => {
                        // A list that returns after this one must be paired with it.
                        let mut known = self.endpoint_topics.lock();
                        known.retain(|other, _| {
                            running.contains(other)
                                || component_of(&other[0].name) != component_of(&list[0].name)
                        });
                        known.insert(list.clone(), topics);
                    }
                    Err(error) => {
                        *self.endpoints_error.lock() = Some(error.clone());
                        failure = Some(error);
                    }
                }
            }

            *self.endpoints_error.lock() = failure;
            sleep(RECONCILE_INTERVAL).await;
        }
    }

    /// A failure that belongs to no running reader.
    fn failure(&self) -> Option<String> {
        if let Some(error) = &*self.endpoints_error.lock() {
            return Some(format!(
                "Kafka topic {:?}: {error}",
                self.settings.endpoints_topic()
            ));
        }
        self.unread_topics.lock().first().map(|topic| {
            format!(
                "Kafka topic {topic:?} has a backlog that no node reads; restore its destination, \
                 assign it to another one in `topics`, or delete it"
            )
        })
    }

    async fn supervise(self: &Arc<Self>, tasks: &mut JoinSet<()>, stop: &CancellationToken) {
        let mut readers = BTreeMap::new();
        let mut reported = None;
        let mut next_log = Instant::now();
        loop {
            self.reconcile(&mut readers, tasks, stop);
            let failure = readers
                .values()
                .find_map(|reader| reader.topic.failure())
                .or_else(|| self.failure());
            if let Some(failure) = &failure
                && Instant::now() >= next_log
            {
                tracing::error!(component = %self.ctx.id(), "{failure}");
                next_log = Instant::now() + LOG_INTERVAL;
            }
            if reported.as_ref() != Some(&failure) {
                self.ctx.report(match &failure {
                    Some(failure) => Health::unhealthy(failure),
                    None => Health::healthy("queuing data in Kafka"),
                });
                reported = Some(failure);
            }
            sleep(RECONCILE_INTERVAL).await;
        }
    }

    /// Starts and stops readers. If a reload gives a destination another topic, the previous one
    /// is still read, unless it is for another account.
    fn reconcile(
        self: &Arc<Self>,
        readers: &mut BTreeMap<String, RunningReader>,
        tasks: &mut JoinSet<()>,
        stop: &CancellationToken,
    ) {
        while tasks.try_join_next().is_some() {}
        readers.retain(|_, reader| !reader.task.is_finished());
        self.sources.lock().retain(|destination, topic| {
            readers
                .get(&topic.name)
                .is_some_and(|reader| reader.destination == *destination)
        });

        let destinations = self.destinations();
        for reader in readers.values_mut() {
            if self.has_left_account(&reader.destination, reader.account) {
                reader.stop.cancel();
            } else if destinations.contains(&reader.destination) {
                reader.seen = Instant::now();
            } else if reader.seen.elapsed() >= RELOAD_GRACE {
                reader.stop.cancel();
            }
        }
        for destination in destinations {
            // Before the topic, so that a reload in between cannot pair an old topic with a new account.
            let endpoint = self.ctx.services().shared_log().endpoint(&destination);
            let account = endpoint.map(|(list, index)| list[index].account);
            let account = account.unwrap_or_default();
            let Some((family, topic)) = family_of(&destination).zip(self.topic_of(&destination))
            else {
                continue;
            };
            if let Some(reader) = readers.get(&topic.name) {
                if reader.destination == destination {
                    self.sources.lock().insert(destination, topic);
                } else if self
                    .topic_of(&reader.destination)
                    .is_none_or(|other| other.name != topic.name)
                {
                    // The topic has moved to this destination, whose reader starts in a later round.
                    reader.stop.cancel();
                }
                continue;
            }
            let stop = stop.child_token();
            let seen = Instant::now();
            let reader = TopicReader::new(
                self.clone(),
                topic.clone(),
                destination.clone(),
                account,
                family,
                stop.clone(),
            );
            let task = tasks.spawn(reader.run());
            readers.insert(
                topic.name.clone(),
                RunningReader {
                    topic,
                    destination,
                    account,
                    seen,
                    stop,
                    task,
                },
            );
        }
    }
}

impl SharedLog for KafkaLog {
    fn store<'a>(
        &'a self,
        staged: &'a mut StagedWrites,
        can_wait: bool,
    ) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(self.write_staged(staged, can_wait))
    }

    fn is_removed(&self) -> bool {
        self.stop.get().is_some_and(CancellationToken::is_cancelled)
            && !self.ctx.services().listeners().is_shutting_down()
    }

    fn replicates(&self, queue: &str) -> bool {
        QueueKey::parse(queue).is_some_and(|(owner, _)| {
            let stays_local = || {
                self.topic_of(owner)
                    .is_some_and(|topic| topic.state.lock().stays_local)
            };
            family_of(owner).is_some() && !(is_sampler(owner) && stays_local())
        })
    }

    fn unread(&self, queue: &str) -> Option<UnreadData> {
        let (topic, queue) = self.source_of(queue)?;
        topic.window.unread(queue)
    }

    fn fence(&self, queue: &str) -> Option<Arc<dyn BacklogFence>> {
        let (topic, queue) = self.source_of(queue)?;
        Some(topic.window.fence(queue))
    }

    fn is_drained(&self, component: &str, since: Instant) -> bool {
        let sources = self.sources.lock();
        let mut topics = sources
            .iter()
            .filter(|(destination, _)| component_of(destination) == component);
        topics.all(|(_, topic)| {
            let state = topic.state.lock();
            !state.exists || state.drained_at > Some(since)
        })
    }

    fn readers(&self, component: &str) -> Option<usize> {
        let topic = self.sources.lock().get(component)?.clone();
        let partitions = topic.state.lock().layout?.partitions.get() as usize;
        let owned = topic.window.assignment().partitions.len();
        (partitions + owned / 2)
            .checked_div(owned)
            .filter(|readers| *readers > 0)
    }

    fn retention(&self, destination: &str) -> Option<Duration> {
        let topic = self.sources.lock().get(destination)?.clone();
        let layout = topic.state.lock().layout?;
        Some(layout.retention)
    }
}
