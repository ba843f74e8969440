//! Samples whole traces, by what turns up in any of their spans.
//!
//! Spans wait in the log and not in memory: their sender is answered when they are on the disk there, and
//! a process that is killed decides about the same traces when it is back.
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

mod arguments;
mod conditions;
mod journal;
mod meters;
mod policies;
mod recent;
mod traces;
mod worker;

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, Staged},
    delivery::{Backlog, Intake},
    graph::{self, ComponentContext},
};
use protos::Signal;
use tokio_util::sync::CancellationToken;

use self::{
    conditions::Conditions,
    meters::Meters,
    policies::Policies,
    traces::Rules,
    worker::{Common, Worker},
};
use super::super::{
    ConsumerHandle, DebugMetrics, Output,
    sharing::{Key, Keys, Sharing},
};

/// When traces are decided, and by whom.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How long after its first span a trace is decided. After a restart undecided traces wait that long
    /// once more.
    #[attr(default = "30s")]
    decision_wait: Duration,
    /// How long after its root span a trace is decided, if that is sooner; `"0s"` is no matter.
    #[attr(default = "0s")]
    decision_wait_after_root_received: Duration,
    /// Undecided traces at most, of all tenants together: about 700 bytes of memory each, however large
    /// the traces are. It is also the number of decisions that are remembered where `decision_cache`
    /// says nothing.
    #[attr(default = 50000)]
    num_traces: u64,
    /// What happens when there are more. `true`: spans wait in the log, unread, until traces are decided.
    /// `false`: the oldest are decided early, by the spans that have come. The Collector drops these.
    #[attr(default = false)]
    block_on_overflow: bool,
    /// Traces that are expected in a second.
    #[attr(default = 0, unused = "memory is taken when traces come")]
    expected_new_traces_per_sec: u64,
    /// Whether the first policy that samples a trace ends the matter. The others are not asked then, which
    /// matters to those that limit a rate.
    #[attr(default = false)]
    sample_on_first_match: bool,
    /// Whether undecided traces are dropped at the end of the process instead of being decided by what has
    /// come. Here neither happens: they are in the log, and decided after the restart.
    #[attr(default = false)]
    drop_pending_traces_on_shutdown: bool,
    /// Bytes above which a trace is not sampled, whatever the policies say; 0 is no bound.
    #[attr(default = 0)]
    maximum_trace_size_bytes: u64,
    /// How many decisions are remembered for spans that come after them: `sampled_cache_size` and
    /// `non_sampled_cache_size`. 0, or nothing, is `num_traces`. They are in the log, too.
    #[attr(default)]
    decision_cache: BTreeMap<String, u64>,
    /// A policy.
    #[block(name = "policy", min = 1)]
    policies: Vec<arguments::Policy>,
    /// Whether spans go to the node that owns their trace. Corten's own block.
    #[block]
    clustering: Option<Clustering>,
    /// Where the spans of sampled traces go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// How traces are shared out in the cluster.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Clustering {
    /// Whether they are. Without a cluster all of them are decided here.
    #[attr]
    enabled: bool,
}

const SAMPLED_CACHE: &str = "sampled_cache_size";
const NOT_SAMPLED_CACHE: &str = "non_sampled_cache_size";

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let refuse = |argument, why: &str| Err((argument, why.to_owned()));
        if self.decision_wait < Duration::from_millis(1) {
            return refuse("decision_wait", "must be greater than zero");
        }
        if self.num_traces == 0 {
            return refuse("num_traces", "must be greater than zero");
        }
        let strange = |key: &&String| ![SAMPLED_CACHE, NOT_SAMPLED_CACHE].contains(&key.as_str());
        if let Some(key) = self.decision_cache.keys().find(strange) {
            let why = format!("has {SAMPLED_CACHE} and {NOT_SAMPLED_CACHE}, but no {key}");
            return Err(("decision_cache", why));
        }
        Ok(())
    }

    /// How many decisions of a kind are remembered.
    fn cache(&self, key: &str) -> usize {
        let size = self
            .decision_cache
            .get(key)
            .copied()
            .filter(|size| *size > 0);
        usize::try_from(size.unwrap_or(self.num_traces)).unwrap_or(usize::MAX)
    }

    fn policies(&self) -> Result<(Conditions, Policies), String> {
        let (mut conditions, mut names) = (Conditions::new(), HashSet::new());
        let mut policies = Vec::new();
        for policy in &self.policies {
            let name = policy.name();
            if name.is_empty() {
                return Err("policy name cannot be empty".to_owned());
            }
            if !names.insert(name) {
                return Err(format!("duplicate policy name {name:?}"));
            }
            policies.push((name.to_owned(), policy.build(&mut conditions)?));
        }
        Ok((
            conditions,
            Policies::new(policies, self.sample_on_first_match),
        ))
    }

    fn rules(&self, conditions: Conditions) -> Rules {
        let wait_after_root = self.decision_wait_after_root_received;
        Rules {
            conditions,
            wait: self.decision_wait,
            wait_after_root: Some(wait_after_root).filter(|wait| !wait.is_zero()),
            bytes_max: Some(self.maximum_trace_size_bytes).filter(|bytes| *bytes > 0),
            sampled_max: self.cache(SAMPLED_CACHE),
            not_sampled_max: self.cache(NOT_SAMPLED_CACHE),
        }
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes traces.
    #[attr]
    input: ConsumerHandle,
}

/// Keeps spans in the log, with a worker for each tenant that decides about them.
pub struct Component {
    ctx: ComponentContext,
    backlog: Arc<Backlog>,
    common: Arc<Common>,
}

impl fmt::Debug for Component {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Component({})", self.ctx.id())
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let outputs = arguments.output.outputs(&ctx);
        Self::new(&arguments, ctx, Arc::new(outputs))
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        // A run that failed may have left its count.
        self.common.open.store(0, Ordering::Relaxed);
        let door = self.common.sharing.clone().map(Arc::new);
        let tier = self.ctx.services().tier();
        let _open = door.map(|door| tier.open_door(self.ctx.id(), door));
        let work = |key, queue| {
            let (common, stop) = (self.common.clone(), stop.clone());
            async move { Worker::new(common, key, queue, stop).await?.run().await }
        };
        self.backlog.run(stop.clone(), work).await
    }
}

impl Component {
    /// A component that hands the spans of sampled traces to `output`.
    fn new(
        arguments: &Arguments,
        ctx: ComponentContext,
        output: Arc<dyn Consumer>,
    ) -> Result<Self, String> {
        let (conditions, policies) = arguments.policies()?;
        let backlog = Arc::new(Backlog::new(ctx.clone()));
        let intake = Intake::behind_backlog(&ctx);
        let clustering = arguments.clustering.as_ref();
        let sharing = clustering
            .filter(|clustering| clustering.enabled)
            .and_then(|_| {
                let keys = Keys {
                    logs: Key::Resource,
                    metrics: Key::Resource,
                    traces: Key::TraceId,
                };
                Sharing::new(
                    keys,
                    &ctx,
                    intake.clone(),
                    backlog.clone(),
                    [Signal::Traces],
                )
            });
        let drop_reason = |name: &str| format!("drop_policy: {name}");
        let common = Common {
            output,
            rules: arguments.rules(conditions),
            drop_reasons: policies.names().map(drop_reason).collect(),
            meters: Meters::new(&ctx, policies.names()),
            policies: Mutex::new(policies),
            open: AtomicUsize::new(0),
            open_max: usize::try_from(arguments.num_traces).unwrap_or(usize::MAX),
            blocks: arguments.block_on_overflow,
            ctx: ctx.clone(),
            intake,
            sharing,
        };
        Ok(Self {
            ctx,
            backlog,
            common: Arc::new(common),
        })
    }

    async fn take(&self, batch: Batch) -> Result<Staged, Refusal> {
        if batch.signal() != Signal::Traces.into() {
            let message = format!("{} takes traces, and no {}", self.ctx.id(), batch.signal());
            return Err(Refusal::invalid("unsupported", message));
        }
        let Some(sharing) = &self.common.sharing else {
            return self.backlog.consume(batch).await;
        };
        let accepted = sharing.submit(batch).await?;
        Ok(Staged {
            rejected: accepted.rejected,
            rejection: accepted.message,
            ..Staged::default()
        })
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.take(batch))
    }
}
