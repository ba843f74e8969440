//! Holds the clients and topics of the log, and runs a reader for each running destination.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use engine::{
    batch::component_of,
    delivery::{PayloadFamily, exporter_type},
    graph::{ComponentContext, Health},
};
use kafka::{ClusterClient, producer::Producer};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{KafkaLogSettings, lag, lock, reader::TopicReader, topic::LogTopic, writer};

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
    /// The components that were reported as not replicated.
    pub(crate) local_components: Mutex<HashSet<String>>,
    stop: OnceLock<CancellationToken>,
}

struct RunningReader {
    topic: Arc<LogTopic>,
    destination: Arc<str>,
    /// When the destination was last seen running.
    seen: Instant,
    stop: CancellationToken,
    task: AbortHandle,
}

/// The payload family of a destination, or `None` if its queues stay in the local WAL.
pub(crate) fn family_of(destination: &str) -> Option<PayloadFamily> {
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
            producer: writer::producer(&settings),
            settings,
            topics: Mutex::default(),
            local_components: Mutex::default(),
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
        tokio::select! {
            () = stop.cancelled() => {}
            () = lag::watch(&self) => {}
            () = self.supervise(&mut tasks, &stop) => {}
        }
        while tasks.join_next().await.is_some() {}
    }

    /// Whether a reload has removed or replaced the block. Its readers take some seconds to stop.
    pub(crate) fn is_removed(&self) -> bool {
        self.stop.get().is_some_and(CancellationToken::is_cancelled)
            && !self.ctx.services().listeners().is_shutting_down()
    }

    pub(crate) fn topic_of(&self, destination: &str) -> Arc<LogTopic> {
        let destination = self.ctx.services().shared_log().shared_name(destination);
        let mut topics = lock(&self.topics);
        let entry = topics.entry(self.settings.topic_of(&destination));
        let topic = entry.or_insert_with_key(|topic| {
            tracing::info!(%destination, %topic, "queuing the destination's data in Kafka");
            Arc::new(LogTopic::new(&self.ctx, topic, self.settings.window_bytes))
        });
        topic.clone()
    }

    async fn supervise(self: &Arc<Self>, tasks: &mut JoinSet<()>, stop: &CancellationToken) {
        let mut readers = BTreeMap::new();
        let (mut reported, mut next_log) = (None, Instant::now());
        loop {
            self.reconcile(&mut readers, tasks, stop);
            let failure = readers.values().find_map(|reader| reader.topic.failure());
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
    /// is still read.
    fn reconcile(
        self: &Arc<Self>,
        readers: &mut BTreeMap<String, RunningReader>,
        tasks: &mut JoinSet<()>,
        stop: &CancellationToken,
    ) {
        while tasks.try_join_next().is_some() {}
        readers.retain(|_, reader| !reader.task.is_finished());
        let destinations = self.ctx.services().queues().destinations();
        for reader in readers.values_mut() {
            if destinations.contains(&reader.destination) {
                reader.seen = Instant::now();
            } else if reader.seen.elapsed() >= RELOAD_GRACE {
                reader.stop.cancel();
            }
        }
        for destination in destinations {
            let Some(family) = family_of(&destination) else {
                continue;
            };
            let topic = self.topic_of(&destination);
            if let Some(reader) = readers.get(&topic.name) {
                // The topic has moved to this destination, whose reader starts in a later round.
                if !Arc::ptr_eq(&self.topic_of(&reader.destination), &topic) {
                    reader.stop.cancel();
                }
                continue;
            }
            let (stop, seen) = (stop.child_token(), Instant::now());
            let reader = TopicReader {
                log: self.clone(),
                topic: topic.clone(),
                destination: destination.clone(),
                family,
                stop: stop.clone(),
                copying: tokio::sync::Mutex::default(),
            };
            let task = tasks.spawn(reader.run());
            readers.insert(
                topic.name.clone(),
                RunningReader {
                    topic,
                    destination,
                    seen,
                    stop,
                    task,
                },
            );
        }
    }
}
