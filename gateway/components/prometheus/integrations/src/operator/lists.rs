//! Runs the service discovery configurations of `ScrapeConfig` resources.

use std::sync::Arc;

use ::kubernetes::watch::{WatchEventCounters, WatchStatus};
use discovery::{TargetSink, TargetSource, consul, dns, ec2, file, http, kubernetes, lightsail};
use engine::{batch::MemoryBudget, discovery::Target};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use support::response_memory;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// A service discovery configuration.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum DiscoveryConfig {
    /// `httpSDConfigs`.
    Http(http::Arguments),
    /// `fileSDConfigs`.
    Files(file::Arguments),
    /// `kubernetesSDConfigs`, possibly for another cluster.
    Cluster(kubernetes::Arguments),
    /// `consulSDConfigs`.
    Consul(consul::Arguments),
    /// `dnsSDConfigs`.
    Names(dns::Arguments),
    /// `ec2SDConfigs`.
    Ec2(ec2::Arguments),
    /// `lightSailSDConfigs`.
    Lightsail(lightsail::Arguments),
}

/// The running discovery tasks.
pub(super) struct DiscoveryTasks {
    watch_status: Arc<WatchStatus>,
    memory: MemoryBudget,
    followed: Vec<RunningDiscovery>,
}

struct RunningDiscovery {
    list: DiscoveryConfig,
    last: Arc<Mutex<DiscoveryResult>>,
    /// Aborted on drop.
    _task: JoinSet<()>,
}

/// The latest discovery result. The last good targets are kept while refreshes fail.
#[derive(Clone, Debug, Default)]
pub(super) struct DiscoveryResult {
    pub(super) targets: Option<Vec<Target>>,
    pub(super) problem: Option<String>,
}

impl DiscoveryTasks {
    pub(super) fn new(watch_status: Arc<WatchStatus>, memory: MemoryBudget) -> Self {
        let followed = Vec::new();
        Self {
            watch_status,
            memory,
            followed,
        }
    }

    /// Starts and stops discovery tasks to match `wanted`.
    pub(super) fn want(&mut self, wanted: &[&DiscoveryConfig]) {
        self.followed
            .retain(|followed| wanted.contains(&&followed.list));
        for list in wanted {
            if self.find(list).is_none() {
                let last: Arc<Mutex<DiscoveryResult>> = Arc::default();
                let mut task = JoinSet::new();
                let list = (*list).clone();
                let sink = DiscoverySink {
                    last: last.clone(),
                    watch_status: self.watch_status.clone(),
                    memory: self.memory.clone(),
                };
                task.spawn(engine::graph::restart_on_panic(
                    "ScrapeConfig discovery",
                    (list.clone(), sink),
                    |(list, sink)| follow_discovery(list, sink),
                ));
                self.followed.push(RunningDiscovery {
                    list,
                    last,
                    _task: task,
                });
            }
        }
    }

    /// Whether every task has returned targets or an error.
    pub(super) fn is_settled(&self) -> bool {
        self.followed.iter().all(|followed| {
            let last = followed.last();
            last.targets.is_some() || last.problem.is_some()
        })
    }

    /// The latest result for `list`.
    pub(super) fn last(&self, list: &DiscoveryConfig) -> DiscoveryResult {
        self.find(list)
            .map(RunningDiscovery::last)
            .unwrap_or_default()
    }

    fn find(&self, list: &DiscoveryConfig) -> Option<&RunningDiscovery> {
        let mut followed = self.followed.iter();
        followed.find(|followed| followed.list == *list)
    }
}

impl RunningDiscovery {
    fn last(&self) -> DiscoveryResult {
        self.last.lock().clone()
    }
}

/// Stores discovery results and signals changes.
#[derive(Clone)]
struct DiscoverySink {
    last: Arc<Mutex<DiscoveryResult>>,
    watch_status: Arc<WatchStatus>,
    memory: MemoryBudget,
}

impl DiscoverySink {
    fn set(&self, targets: Option<Vec<Target>>, problem: Option<String>) {
        let mut last = self.last.lock();
        let targets = targets.or_else(|| last.targets.clone());
        if last.targets != targets || last.problem != problem {
            *last = DiscoveryResult { targets, problem };
            self.watch_status.notice();
        }
    }
}

impl TargetSink for DiscoverySink {
    fn update(&self, mut targets: Vec<Target>, problem: Option<String>) {
        targets.sort();
        self.set(Some(targets), problem);
    }

    fn failed(&self, message: String) {
        self.set(None, Some(message));
    }
}

async fn follow_discovery(list: DiscoveryConfig, sink: DiscoverySink) {
    let error = match list {
        DiscoveryConfig::Http(arguments) => {
            run_discovery::<http::HttpDiscovery>(arguments, &sink).await
        }
        DiscoveryConfig::Consul(arguments) => {
            run_discovery::<consul::ConsulDiscovery>(arguments, &sink).await
        }
        DiscoveryConfig::Ec2(arguments) => {
            run_discovery::<ec2::Ec2Discovery>(arguments, &sink).await
        }
        DiscoveryConfig::Lightsail(arguments) => {
            run_discovery::<lightsail::LightsailDiscovery>(arguments, &sink).await
        }
        DiscoveryConfig::Names(arguments) => {
            let search = dns::DnsDiscovery::new(arguments, dns::DnsLookupMetrics::default());
            search.follow(&sink, CancellationToken::new()).await;
            return;
        }
        DiscoveryConfig::Files(arguments) => {
            let search = file::FileDiscovery::new(
                arguments,
                "".into(),
                Counter::default(),
                sink.memory.request_max(),
            );
            match search.map(Arc::new) {
                Ok(search) => match search.follow(&sink).await {},
                Err(error) => error.to_string(),
            }
        }
        DiscoveryConfig::Cluster(arguments) => {
            match kubernetes::KubernetesDiscovery::new(arguments) {
                Ok(search) => {
                    let metrics = kubernetes::WatchMetrics {
                        failures: Counter::default(),
                        events: &|_| WatchEventCounters::default(),
                    };
                    search.follow(&sink, metrics).await
                }
                Err(error) => error.to_string(),
            }
        }
    };

    sink.failed(error);
}

/// Polls a discovery source indefinitely. Returns only if the source cannot be created, with the
/// reason.
async fn run_discovery<S: TargetSource>(arguments: S::Arguments, sink: &DiscoverySink) -> String {
    let source = match S::new(arguments) {
        Ok(source) => source,
        Err(error) => return error.to_string(),
    };
    let mut timer = tokio::time::interval(source.refresh_interval());
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        timer.tick().await;
        match response_memory::scope(sink.memory.clone(), source.list_targets()).await {
            Ok(targets) => sink.update(targets, None),
            Err(error) => sink.set(None, Some(error.to_string())),
        }
    }
}
