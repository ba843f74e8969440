//! Samples complete traces by policies that consider all their spans.
//!
//! Pending spans are stored in the WAL instead of in memory. They are acknowledged once they are on
//! disk, and after a restart or a crash the same traces are still decided.
//!
//! ```alloy
//! otelcol.processor.tail_sampling "default" {
//!     decision_wait = "10s"
//!
//!     policy {
//!         name = "errors"
//!         type = "status_code"
//!
//!         status_code {
//!             status_codes = ["ERROR"]
//!         }
//!     }
//!
//!     output {
//!         traces = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod adaptive;
mod adoption;
mod arguments;
mod arrival;
mod conditions;
mod decision;
mod journal;
mod lead_span;
mod logs;
mod lookup;
mod metrics;
mod moved_decisions;
mod open_trace;
mod outgoing_progress;
mod policies;
mod probability;
mod recent;
mod routing;
mod sampled_ids;
mod span_fields;
mod traces;
mod worker;

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, QueueKey, Refusal, Signal, StagedWrites},
    graph::{self, ComponentContext, ComponentError, Fanout, InputSignals},
    ingest::Intake,
    stateful::{InputBacklog, OutputPath, SpanTransfer},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock};
use parking_lot::Mutex;
use support::{
    ArgumentError, EnforcementMode,
    rounds::{ActiveRounds, ROUND_BYTES_MAX},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::adoption::read_progress;
use self::{
    arrival::HandoffInput,
    conditions::PolicyConditions,
    logs::{EXTRA_WAIT, LogOutputs, TraceLogs},
    lookup::DecisionLookup,
    metrics::{LogMetrics, SamplingMetrics},
    policies::SamplingPolicies,
    routing::SpanRouting,
    traces::DecisionSettings,
    worker::{SamplingWorker, SharedState, TenantBudgets},
};

/// Arguments of `otelcol.processor.tail_sampling`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Time from a trace's first span to its sampling decision. After a restart, undecided traces
    /// wait this long again.
    #[attr(default = "30s")]
    decision_wait: Duration,
    /// Time from a trace's root span to its decision, if that is sooner. `"0s"` disables this.
    #[attr(default = "0s")]
    decision_wait_after_root_received: Duration,
    /// Maximum number of undecided traces across all tenants. Each takes about 700 bytes of memory,
    /// regardless of its size. This is also the default size of the decision caches.
    #[attr(default = 50000)]
    num_traces: u64,
    /// What to do above `num_traces`. If `true`, further spans stay unread in the WAL until traces
    /// are decided. If `false`, the oldest traces are decided early, based on the spans received so
    /// far; the Collector drops them instead. This affects only tenants that hold more than their
    /// fair share of `num_traces`.
    #[attr(default = false)]
    block_on_overflow: bool,
    /// Expected number of new traces per second.
    #[attr(default = 0, unused = "memory is allocated on demand")]
    expected_new_traces_per_sec: u64,
    /// Whether to stop at the first policy that samples a trace. Later rate-limiting policies then
    /// do not count the trace.
    #[attr(default = false)]
    sample_on_first_match: bool,
    /// Whether to record each sampled trace's probability in `tracestate`, so that backends can
    /// estimate the original counts. `probabilistic` policies then use the trace's randomness
    /// instead of a hash. The default is `true` with an `adaptive` policy, and otherwise `false`.
    /// This argument is specific to Corten.
    #[attr]
    record_probability: Option<bool>,
    /// Whether to drop undecided traces on shutdown.
    #[attr(
        default = false,
        unused = "they are handed off or recovered after the restart"
    )]
    drop_pending_traces_on_shutdown: bool,
    /// Traces larger than this many bytes are not sampled, regardless of the policies. 0 means no
    /// limit.
    #[attr(default = 0)]
    maximum_trace_size_bytes: u64,
    /// Number of decisions to cache for late spans, with the keys `sampled_cache_size` and
    /// `non_sampled_cache_size`. Unset or 0 means `num_traces`. Cached decisions survive a restart,
    /// and move to a trace's new owner in a cluster.
    #[attr(default)]
    decision_cache: BTreeMap<String, u64>,
    /// `enforce` drops the traces that are not sampled. `observe` forwards all spans unchanged and
    /// all logs to `output.logs`, and counts what it would drop. This argument is specific to Corten.
    #[attr(default = EnforcementMode::Enforce)]
    mode: EnforcementMode,
    /// Makes the component accept logs. Those of sampled traces go to `output.logs`, and all others
    /// to these consumers, such as a log budget. `[]` drops the others. This argument is a public
    /// preview, and specific to Corten.
    #[attr]
    other_logs_to: Option<Vec<ConsumerHandle>>,
    /// A sampling policy.
    #[block(name = "policy", min = 1)]
    policies: Vec<arguments::PolicyBlock>,
    /// Routes spans to the cluster node that owns their trace. This block is specific to Corten.
    /// In a cluster, an omitted block means enabled where the later components need it and allow it.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Where to send the spans of sampled traces, and with `other_logs_to` their logs.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Configures sharding of traces in a cluster.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ClusteringBlock {
    /// Whether to shard traces by trace ID. Without a cluster, all traces are decided locally.
    #[attr]
    enabled: bool,
}

const SAMPLED_CACHE: &str = "sampled_cache_size";
const NOT_SAMPLED_CACHE: &str = "non_sampled_cache_size";

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let refuse = |argument, why: &str| Err(ArgumentError::new(argument, why));
        if self.decision_wait < Duration::from_millis(1) {
            return refuse("decision_wait", "must be greater than 0");
        }
        if self.num_traces == 0 {
            return refuse("num_traces", "must be greater than 0");
        }
        let strange = |key: &&String| ![SAMPLED_CACHE, NOT_SAMPLED_CACHE].contains(&key.as_str());
        if let Some(key) = self.decision_cache.keys().find(strange) {
            let why = format!(
                "has the unknown key {key}, expected {SAMPLED_CACHE} or {NOT_SAMPLED_CACHE}"
            );
            return Err(ArgumentError::new("decision_cache", why));
        }
        Ok(())
    }

    fn check_logs(&self, ctx: &ComponentContext) -> Result<(), ComponentError> {
        if self.other_logs_to.is_none() {
            return Ok(());
        }
        if self.output.logs.is_empty() {
            let message = "other_logs_to needs output.logs, for the logs of sampled traces";
            return Err(message.into());
        }
        if !self.has_clustering() && ctx.services().cluster().is_clustered() {
            let message = "in a cluster, other_logs_to needs clustering, because logs request the \
                           decision from their trace's owner; set enabled = true";
            return Err(message.into());
        }
        Ok(())
    }

    fn has_clustering(&self) -> bool {
        self.clustering.as_ref().is_none_or(|block| block.enabled)
    }

    fn observes(&self) -> bool {
        self.mode == EnforcementMode::Observe
    }

    /// Returns the size of a decision cache.
    fn cache(&self, key: &str) -> usize {
        let size = self
            .decision_cache
            .get(key)
            .copied()
            .filter(|size| *size > 0);
        usize::try_from(size.unwrap_or(self.num_traces)).unwrap_or(usize::MAX)
    }

    fn policies(&self) -> Result<(PolicyConditions, SamplingPolicies), ComponentError> {
        let mut conditions = PolicyConditions::new();
        let mut names = HashSet::new();
        let mut policies = Vec::new();
        for policy in &self.policies {
            let name = policy.name();
            if name.is_empty() {
                return Err("policy name cannot be empty".into());
            }
            if !names.insert(name) {
                return Err(format!("duplicate policy name {name:?}").into());
            }
            policies.push((name.to_owned(), policy.build(&mut conditions)?));
        }

        if self.record_probability == Some(false) && !conditions.adaptive_policies().is_empty() {
            return Err("record_probability cannot be false with an adaptive policy".into());
        }

        let mut policies = SamplingPolicies::new(policies, self.sample_on_first_match);
        if self.records_probability(&conditions) {
            policies.record_probability();
        }
        Ok((conditions, policies))
    }

    fn records_probability(&self, conditions: &PolicyConditions) -> bool {
        self.record_probability
            .unwrap_or(!conditions.adaptive_policies().is_empty())
    }

    fn rules(&self, conditions: PolicyConditions) -> DecisionSettings {
        let wait_after_root = self.decision_wait_after_root_received;
        DecisionSettings {
            records_probability: self.records_probability(&conditions),
            conditions,
            observes: self.observes(),
            wait: self.decision_wait,
            wait_after_root: Some(wait_after_root).filter(|wait| !wait.is_zero()),
            bytes_max: Some(self.maximum_trace_size_bytes).filter(|bytes| *bytes > 0),
            sampled_max: self.cache(SAMPLED_CACHE),
            not_sampled_max: self.cache(NOT_SAMPLED_CACHE),
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts traces, and with `other_logs_to` also logs.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.tail_sampling` component. It queues its input in the WAL and runs one
/// worker per tenant and signal.
pub struct Component {
    ctx: ComponentContext,
    common: Arc<SharedState>,
    logs: Arc<TraceLogs>,
}

impl fmt::Debug for Component {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Component({})", self.ctx.id())
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals =
        InputSignals::only(&[protos::Signal::Logs, protos::Signal::Traces]);

    fn input_signals(arguments: &Arguments) -> InputSignals {
        match arguments.other_logs_to {
            Some(_) => Self::INPUT_SIGNALS,
            None => InputSignals::TRACES,
        }
    }

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.check_logs(&ctx)?;
        let outputs = arguments.output.outputs(&ctx);
        let sampled_logs = outputs.for_signal(Signal::Logs).clone();
        Self::new(&arguments, ctx, Arc::new(outputs), sampled_logs)
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn debug_info(&self) -> Vec<(&'static str, syntax::Object)> {
        self.common.budgets.debug_info()
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        // A failed run may have left a stale count.
        self.common.open.store(0, Ordering::Relaxed);
        self.common.weights.store(0, Ordering::Relaxed);
        let peer_handler = self.common.routing.clone();
        let cluster = self.ctx.services().cluster();
        let _registration =
            peer_handler.map(|peer_handler| cluster.register_handler(self.ctx.id(), peer_handler));
        let _lookups = cluster
            .is_clustered()
            .then(|| cluster.serve(self.ctx.id(), self.common.lookup.clone()));
        let work = |key: QueueKey, queue, idle| {
            let (common, logs, stop) = (self.common.clone(), self.logs.clone(), stop.clone());
            async move {
                if key.signal == Signal::Logs {
                    return logs.run_queue(key, queue, stop, idle).await;
                }
                SamplingWorker::new(common, key, queue, idle)
                    .await?
                    .run()
                    .await
            }
        };
        let workers = self.common.backlog.run(stop.clone(), work);
        tokio::select! {
            result = SpanTransfer::run_alongside(self.common.transfer.as_ref(), workers) => result,
            never = self.logs.respond_to_queries() => match never {},
        }
    }
}

impl Component {
    /// Creates a component that forwards sampled traces to `output`, and their logs to `sampled_logs`.
    fn new(
        arguments: &Arguments,
        ctx: ComponentContext,
        output: Arc<dyn Consumer>,
        sampled_logs: Fanout,
    ) -> Result<Self, ComponentError> {
        let (conditions, policies) = arguments.policies()?;
        let accepts_logs = arguments.other_logs_to.is_some();
        let backlog = InputBacklog::new(ctx.clone())
            .with_clock(support::clock::now)
            .with_unused_signal((!accepts_logs).then_some(Signal::Logs));
        let backlog = Arc::new(backlog);
        let is_clustered = arguments.has_clustering() && ctx.services().cluster().is_clustered();
        let routing = is_clustered.then(|| {
            Arc::new(SpanRouting::new(
                &ctx,
                backlog.clone(),
                arguments.decision_wait,
                arguments.clustering.is_none(),
            ))
        });
        let transfer = routing
            .as_ref()
            .and_then(|_| SpanTransfer::new(&ctx, Arc::new(HandoffInput(backlog.clone()))));
        let log_metrics = if accepts_logs {
            LogMetrics::new(&ctx)
        } else {
            LogMetrics::default()
        };
        let failures = log_metrics.failed_lookups.clone();
        let lookup = DecisionLookup::new(&ctx, routing.clone(), transfer.clone(), failures);
        let drop_reason = |name: &str| format!("drop_policy: {name}");
        let drop_reasons: Vec<_> = policies.drop_names().map(drop_reason).collect();
        let common = SharedState {
            output: OutputPath::new(&ctx, output),
            intake: Intake::behind_backlog(&ctx),
            revisions: ctx.revisions(),
            rules: arguments.rules(conditions),
            meters: SamplingMetrics::new(&ctx, policies.names(), &drop_reasons),
            drop_reasons,
            policies: Mutex::new(policies),
            budgets: TenantBudgets::default(),
            open: AtomicUsize::new(0),
            weights: AtomicUsize::new(0),
            overflow: tokio::sync::watch::Sender::new(()),
            open_max: usize::try_from(arguments.num_traces).unwrap_or(usize::MAX),
            blocks: arguments.block_on_overflow,
            read_bytes: tokio::sync::Semaphore::new(
                ROUND_BYTES_MAX.max(ctx.services().memory().plan().sampled_spans as usize),
            ),
            rounds: ActiveRounds::new(ctx.services().memory()),
            read_permits: tokio::sync::Semaphore::new(
                std::thread::available_parallelism().map_or(1, Into::into),
            ),
            ctx: ctx.clone(),
            transfer,
            backlog,
            routing,
            accepts_logs,
            log_wait: arguments.decision_wait + EXTRA_WAIT,
            log_metrics: Arc::new(log_metrics),
            lookup: Arc::new(lookup),
        };

        let other_logs = arguments.other_logs_to.iter().flatten();
        let other_logs = Fanout::new(other_logs.map(|handle| handle.0.clone()));
        let log_outputs = LogOutputs {
            sampled: sampled_logs,
            other: other_logs.for_output_of(&ctx, "other_logs_to", Signal::Logs),
            observes: arguments.observes(),
        };
        Ok(Self {
            ctx,
            logs: Arc::new(TraceLogs::new(&common, log_outputs)),
            common: Arc::new(common),
        })
    }

    async fn accept(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let budget = self.ctx.services().state_budget();
        budget.check_input(self.ctx.id(), &batch.context)?;
        if batch.signal() == Signal::Logs {
            return Box::pin(self.logs.accept(batch)).await;
        }
        match &self.common.routing {
            Some(routing) => routing.stage(batch).await,
            None => self.common.backlog.consume(batch).await,
        }
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.accept(batch))
    }
}
