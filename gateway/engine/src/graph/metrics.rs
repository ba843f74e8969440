//! Engine metrics, named like those of Alloy's controller.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge, histogram::Histogram},
};
use tokio::time::Instant;

use super::{HealthReport, HealthState};
use crate::telemetry::MetricsRegistry;

/// Alloy's histogram buckets for evaluation time, in seconds.
const BOUNDS: [f64; 12] = [
    0.005, 0.025, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0,
];

/// Evaluations longer than this are attributed to their component.
const SLOW: Duration = Duration::from_secs(60);

/// The labels that identify a controller in Alloy. Corten reports the evaluations of all graphs
/// together.
const CONTROLLER: [(&str, &str); 2] = [("controller_path", "/"), ("controller_id", "")];

/// The metrics of an engine. Cheap to clone.
#[derive(Clone)]
pub(super) struct EngineMetrics {
    shared: Arc<EngineMetricsState>,
    /// The engine's ID prefix.
    graph: Arc<str>,
}

struct EngineMetricsState {
    /// Component health per graph, by ID prefix.
    healths: Mutex<BTreeMap<Arc<str>, Vec<HealthReport>>>,
    /// Loads and evaluations in progress.
    evaluating: AtomicU64,
    evaluation: Histogram,
    wait: Histogram,
    /// Export updates that have not been processed.
    waiting: Arc<AtomicU64>,
    /// Seconds spent on slow evaluations, by component.
    slow: Mutex<HashMap<Arc<str>, f64>>,
}

impl EngineMetrics {
    /// Registers the metrics. `waiting` counts the unprocessed export updates.
    pub(super) fn new(metrics: &MetricsRegistry, waiting: Arc<AtomicU64>) -> Self {
        let shared = Arc::new(EngineMetricsState {
            healths: Mutex::default(),
            evaluating: AtomicU64::new(0),
            evaluation: Histogram::new(BOUNDS),
            wait: Histogram::new(BOUNDS),
            waiting,
            slow: Mutex::default(),
        });
        metrics.collect(Box::new(EngineCollector(shared.clone())));
        Self {
            shared,
            graph: "".into(),
        }
    }

    /// A handle on the same metrics for another graph.
    pub(super) fn for_graph(&self, graph: &Arc<str>) -> Self {
        Self {
            shared: self.shared.clone(),
            graph: graph.clone(),
        }
    }

    pub(super) fn graph(&self) -> &Arc<str> {
        &self.graph
    }

    /// The counter of unprocessed export updates.
    pub(super) fn waiting(&self) -> &Arc<AtomicU64> {
        &self.shared.waiting
    }

    /// Sets the running components.
    pub(super) fn running(&self, healths: Vec<HealthReport>) {
        self.shared
            .healths
            .lock()
            .insert(self.graph.clone(), healths);
    }

    /// Removes the series of the components that no longer exist.
    pub(super) fn retain_components(&self, exists: impl Fn(&str) -> bool) {
        self.shared.slow.lock().retain(|id, _| exists(id));
    }

    /// Marks the graph as being evaluated until the guard is dropped.
    pub(super) fn evaluating(&self) -> GraphEvaluationGuard {
        self.shared.evaluating.fetch_add(1, Ordering::Relaxed);
        GraphEvaluationGuard(self.shared.clone())
    }

    /// Times one component's evaluation until the guard is dropped.
    pub(super) fn evaluate(&self, id: &Arc<str>) -> EvaluationTimer {
        EvaluationTimer {
            shared: self.shared.clone(),
            id: id.clone(),
            started_at: Instant::now(),
        }
    }

    /// Records that an export update published at `since` has been processed.
    pub(super) fn waited(&self, since: Instant) {
        self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
        self.shared.wait.observe(since.elapsed().as_secs_f64());
    }
}

impl fmt::Debug for EngineMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Meters")
    }
}

pub(super) struct GraphEvaluationGuard(Arc<EngineMetricsState>);

impl Drop for GraphEvaluationGuard {
    fn drop(&mut self) {
        self.0.evaluating.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(super) struct EvaluationTimer {
    shared: Arc<EngineMetricsState>,
    id: Arc<str>,
    started_at: Instant,
}

impl Drop for EvaluationTimer {
    fn drop(&mut self) {
        let elapsed = self.started_at.elapsed();
        self.shared.evaluation.observe(elapsed.as_secs_f64());
        if elapsed >= SLOW {
            *self.shared.slow.lock().entry(self.id.clone()).or_default() += elapsed.as_secs_f64();
        }
    }
}

struct EngineCollector(Arc<EngineMetricsState>);

impl fmt::Debug for EngineCollector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Exposed")
    }
}

impl Collector for EngineCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let shared = &self.0;
        let mut family = encoder.encode_descriptor(
            "corten_component_controller_running_components",
            "Number of running components by health",
            None,
            MetricType::Gauge,
        )?;
        for (graph, healths) in &*shared.healths.lock() {
            let healths: Vec<_> = healths.iter().map(|health| health.get().state).collect();
            for state in HealthState::ALL {
                let count = healths.iter().filter(|health| **health == state).count();
                if count > 0 {
                    let id = ("controller_id", &**graph);
                    let labels = [CONTROLLER[0], id, ("health_type", state.as_str())];
                    let gauge = ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
                    gauge.encode(family.encode_family(&labels)?)?;
                }
            }
        }

        let healths = shared.healths.lock();
        let partly_failing = healths
            .values()
            .flatten()
            .filter(|health| {
                health.get().state == HealthState::Healthy && health.failure().is_some()
            })
            .count();
        drop(healths);
        ConstGauge::new(i64::try_from(partly_failing).unwrap_or(i64::MAX)).encode(
            encoder.encode_descriptor(
                "corten_component_partly_failing",
                "Number of healthy components that have a failure",
                None,
                MetricType::Gauge,
            )?,
        )?;

        for (name, help, value) in [
            (
                "corten_component_controller_evaluating",
                "Number of graph evaluations in progress",
                &shared.evaluating,
            ),
            (
                "corten_component_evaluation_queue_size",
                "Number of export updates whose dependents have not been re-evaluated yet",
                &shared.waiting,
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            let value = i64::try_from(value.load(Ordering::Relaxed)).unwrap_or(i64::MAX);
            ConstGauge::new(value).encode(family.encode_family(&CONTROLLER)?)?;
        }

        for (name, help, histogram) in [
            (
                "corten_component_evaluation_seconds",
                "Time spent evaluating a component",
                &shared.evaluation,
            ),
            (
                "corten_component_dependencies_wait_seconds",
                "Time between an export update and the re-evaluation of its dependents",
                &shared.wait,
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
            histogram.encode(family.encode_family(&CONTROLLER)?)?;
        }

        let mut family = encoder.encode_descriptor(
            "corten_component_evaluation_slow_seconds",
            "Total time of component evaluations that took longer than a minute",
            None,
            MetricType::Counter,
        )?;
        for (id, seconds) in &*shared.slow.lock() {
            let labels = [CONTROLLER[0], CONTROLLER[1], ("component_id", &**id)];
            ConstCounter::new(*seconds).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
