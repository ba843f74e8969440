//! Refuses data with a retryable error while memory usage is above a limit.
//!
//! Usage is the memory reserved for requests in flight, so there is no periodic check and no garbage
//! collection. Percentages refer to `--memory.limit`, which defaults to the container's memory. With
//! usual values, Corten's own budget for requests applies first, and gives each tenant a fair share.
//!
//! ```alloy
//! otelcol.processor.memory_limiter "default" {
//!     check_interval = "1s"
//!     limit          = "512MiB"
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!         traces  = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, MemoryBudget, Refusal, RefusalCause, RefusalKind},
    graph::{self, ComponentContext, ComponentError},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, ProfilesOutputBlock, output::SignalRouter};
use prometheus_client::metrics::{counter::Counter, family::Family};
use protos::Signal;
use support::ArgumentError;
use syntax::ByteSize;

/// The Collector rounds memory limits down to this unit.
const MEBIBYTE: u64 = 1 << 20;

/// Arguments of `otelcol.processor.memory_limiter`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How long a refused client is told to wait before retrying, at least one second. Unlike the
    /// Collector, Corten checks memory for every batch.
    #[attr]
    check_interval: Duration,
    /// Hard limit on memory usage.
    #[attr(default = "0MiB")]
    limit: ByteSize,
    /// Hard limit as a percentage of `--memory.limit`.
    #[attr(default = 0)]
    limit_percentage: u32,
    /// Has no effect: Corten has no garbage collector.
    #[attr(default = "30s")]
    max_gc_interval_when_hard_limited: Duration,
    /// Has no effect: Corten has no garbage collector.
    #[attr(default = "30s")]
    max_gc_interval_when_soft_limited: Duration,
    /// Has no effect: Corten has no garbage collector.
    #[attr(default = "0s")]
    min_gc_interval_when_hard_limited: Duration,
    /// Has no effect: Corten has no garbage collector.
    #[attr(default = "10s")]
    min_gc_interval_when_soft_limited: Duration,
    /// Headroom below `limit`. Data is refused when usage exceeds `limit` minus `spike_limit`. 0
    /// means 20% of `limit`.
    #[attr(default = "0MiB")]
    spike_limit: ByteSize,
    /// Headroom below `limit_percentage`, as a percentage of `--memory.limit`.
    #[attr(default = 0)]
    spike_limit_percentage: u32,
    /// Where to send the data.
    #[block]
    output: ProfilesOutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let refuse = |field, reason: &str| Err(ArgumentError::new(field, reason));
        if self.check_interval.is_zero() {
            return refuse("check_interval", "must be greater than 0");
        }

        let limit = self.limit.bytes();
        let spike = self.spike_limit.bytes();
        if limit > 0 && self.limit_percentage > 0 {
            return refuse(
                "limit_percentage",
                "and limit are mutually exclusive; set only one",
            );
        }
        if limit > 0 {
            if limit < MEBIBYTE {
                return refuse("limit", "must be at least 1MiB");
            }
            return if spike >= limit {
                refuse("spike_limit", "must be less than limit")
            } else {
                self.check_intervals()
            };
        }

        if self.limit_percentage == 0 {
            return refuse("limit", "or limit_percentage must be greater than 0");
        }
        if self.limit_percentage > 100 {
            return refuse("limit_percentage", "must be between 1 and 100");
        }
        if !(1..self.limit_percentage).contains(&self.spike_limit_percentage) {
            return refuse(
                "spike_limit_percentage",
                "must be greater than 0 and less than limit_percentage",
            );
        }
        self.check_intervals()
    }

    /// Validates the garbage collection intervals like Alloy, so that configurations stay portable.
    fn check_intervals(&self) -> Result<(), ArgumentError> {
        for (floor, ceiling, name) in [
            (
                self.min_gc_interval_when_hard_limited,
                self.min_gc_interval_when_soft_limited,
                "min_gc_interval_when_soft_limited",
            ),
            (
                self.max_gc_interval_when_hard_limited,
                self.max_gc_interval_when_soft_limited,
                "max_gc_interval_when_soft_limited",
            ),
        ] {
            if ceiling < floor {
                let hard = name.replace("soft", "hard");
                return Err(ArgumentError::new(
                    name,
                    format!("must not be less than {hard}"),
                ));
            }
        }

        for (floor, ceiling, name) in [
            (
                self.min_gc_interval_when_hard_limited,
                self.max_gc_interval_when_hard_limited,
                "max_gc_interval_when_hard_limited",
            ),
            (
                self.min_gc_interval_when_soft_limited,
                self.max_gc_interval_when_soft_limited,
                "max_gc_interval_when_soft_limited",
            ),
        ] {
            if !ceiling.is_zero() && ceiling < floor {
                let min = name.replace("max", "min");
                return Err(ArgumentError::new(
                    name,
                    format!("must not be less than {min}"),
                ));
            }
        }
        Ok(())
    }

    /// The soft limit in bytes, above which batches are refused.
    fn threshold(&self, process_limit: u64) -> u64 {
        let whole = |size: ByteSize| size.bytes() / MEBIBYTE * MEBIBYTE;
        if self.limit.bytes() > 0 {
            let limit = whole(self.limit);
            let spike = whole(self.spike_limit);
            return limit - if spike == 0 { limit / 5 } else { spike };
        }
        let percentage = self.limit_percentage - self.spike_limit_percentage;
        process_limit / 100 * u64::from(percentage)
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.memory_limiter` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    arguments: Arguments,
    outputs: SignalRouter,
    accepted: SignalCounters,
    refused: SignalCounters,
}

/// A counter for each of [`Signal::ALL`].
#[derive(Debug)]
struct SignalCounters([Counter; Signal::ALL.len()]);

impl SignalCounters {
    fn new(ctx: &ComponentContext, name: &'static str, help: &str) -> Self {
        let family: Family<SignalLabels, Counter> = ctx.services().metrics().family(name, help);
        Self(Signal::ALL.map(|signal| {
            let labels = SignalLabels {
                component_id: ctx.id().to_string(),
                signal: signal.as_str(),
            };
            family.get_or_create(&labels).clone()
        }))
    }

    fn count_items(&self, batch: &Batch) {
        for (signal, counter) in Signal::ALL.into_iter().zip(&self.0) {
            if batch.signal() == engine::batch::Signal::from(signal) {
                counter.inc_by(batch.items());
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelSet)]
struct SignalLabels {
    component_id: String,
    signal: &'static str,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = arguments.output.outputs(&ctx);
        Ok(Self {
            accepted: SignalCounters::new(
                &ctx,
                "corten_memory_limiter_accepted_items",
                "Items that a memory limiter accepted",
            ),
            refused: SignalCounters::new(
                &ctx,
                "corten_memory_limiter_refused_items",
                "Items that a memory limiter refused",
            ),
            ctx,
            arguments,
            outputs,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        let reservation = batch.context.reservation.as_ref();
        let own = reservation.map_or(0, |reservation| reservation.bytes());
        match admit_batch(&self.arguments, self.ctx.services().memory(), own) {
            Ok(()) => {
                self.accepted.count_items(&batch);
                self.outputs.consume(batch)
            }
            Err(refusal) => {
                self.refused.count_items(&batch);
                Box::pin(async { Err(refusal) })
            }
        }
    }
}

/// Admits or refuses a batch that accounts for `own` bytes of the current usage.
fn admit_batch(arguments: &Arguments, memory: &MemoryBudget, own: u64) -> Result<(), Refusal> {
    let threshold = arguments.threshold(memory.plan().limit);
    if own > threshold {
        // The batch alone exceeds the limit, so a retry could never succeed.
        let message = format!(
            "memory limit exceeded: the request needs {own} bytes, and the limit is {threshold}"
        );
        return Err(Refusal {
            kind: RefusalKind::TooLarge,
            reason: "too_large",
            cause: None,
            message: message.into(),
        });
    }
    let used = memory.used();
    if used <= threshold {
        return Ok(());
    }
    let retry_after = arguments.check_interval.max(Refusal::RETRY_AFTER);
    let message =
        format!("memory limit exceeded: {used} bytes are in use, and the limit is {threshold}");
    let kind = RefusalKind::Unavailable { retry_after };
    Err(Refusal {
        kind,
        reason: "memory",
        cause: Some(RefusalCause::Memory),
        message: message.into(),
    })
}

#[cfg(test)]
mod tests {
    use engine::batch::MemoryPlan;

    use super::*;

    fn limit_arguments(limit: u64, spike: u64, percentages: (u32, u32)) -> Arguments {
        Arguments {
            check_interval: Duration::from_secs(2),
            limit: ByteSize(limit),
            limit_percentage: percentages.0,
            max_gc_interval_when_hard_limited: Duration::from_secs(30),
            max_gc_interval_when_soft_limited: Duration::from_secs(30),
            min_gc_interval_when_hard_limited: Duration::ZERO,
            min_gc_interval_when_soft_limited: Duration::from_secs(10),
            spike_limit: ByteSize(spike),
            spike_limit_percentage: percentages.1,
            output: ProfilesOutputBlock::default(),
            debug_metrics: None,
        }
    }

    #[test]
    fn limits_are_validated() {
        let mib = MEBIBYTE;
        for (arguments, field) in [
            (limit_arguments(10 * mib, 0, (0, 0)), ""),
            (limit_arguments(10 * mib, 2 * mib, (0, 0)), ""),
            (limit_arguments(0, 0, (80, 20)), ""),
            (limit_arguments(0, 0, (0, 0)), "limit"),
            (limit_arguments(mib - 1, 0, (0, 0)), "limit"),
            (limit_arguments(10 * mib, 10 * mib, (0, 0)), "spike_limit"),
            (limit_arguments(10 * mib, 0, (80, 20)), "limit_percentage"),
            (limit_arguments(0, 0, (101, 20)), "limit_percentage"),
            (limit_arguments(0, 0, (80, 0)), "spike_limit_percentage"),
            (limit_arguments(0, 0, (80, 80)), "spike_limit_percentage"),
        ] {
            let refused = arguments.check().err().map_or("", |error| error.argument);
            assert_eq!(refused, field, "{arguments:?}");
        }

        let never = Arguments {
            check_interval: Duration::ZERO,
            ..limit_arguments(10 * mib, 0, (0, 0))
        };
        assert_eq!(never.check().unwrap_err().argument, "check_interval");
        let below = Duration::from_secs(1);
        let soft = Arguments {
            max_gc_interval_when_soft_limited: below,
            ..limit_arguments(10 * mib, 0, (0, 0))
        };
        assert_eq!(
            soft.check().unwrap_err().argument,
            "max_gc_interval_when_soft_limited"
        );
    }

    #[test]
    fn thresholds_match_the_collector() {
        let mib = MEBIBYTE;
        assert_eq!(limit_arguments(10 * mib, 0, (0, 0)).threshold(0), 8 * mib);
        assert_eq!(
            limit_arguments(10 * mib, 4 * mib, (0, 0)).threshold(0),
            6 * mib
        );
        assert_eq!(
            limit_arguments(10 * mib + 5, 4 * mib + 7, (0, 0)).threshold(0),
            6 * mib
        );
        assert_eq!(limit_arguments(0, 0, (80, 20)).threshold(1000), 600);
    }

    #[test]
    fn refusal_is_retryable_until_memory_is_freed() {
        let memory = MemoryBudget::from_plan(&MemoryPlan::new(1000, Some(1000)));
        let arguments = limit_arguments(0, 0, (80, 20));
        let mut held = memory.reserve(601).unwrap();
        let refusal = admit_batch(&arguments, &memory, 600).unwrap_err();
        let retry_after = Duration::from_secs(2);
        assert_eq!(refusal.kind, RefusalKind::Unavailable { retry_after });
        held.shrink_to(600);
        assert_eq!(admit_batch(&arguments, &memory, 600), Ok(()));
    }

    #[test]
    fn oversized_batch_is_refused_permanently() {
        let memory = MemoryBudget::from_plan(&MemoryPlan::new(1000, Some(1000)));
        let arguments = limit_arguments(0, 0, (80, 20));
        let _held = memory.reserve(601).unwrap();
        let refusal = admit_batch(&arguments, &memory, 601).unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::TooLarge);
        assert!(!refusal.is_retryable());
    }

    #[test]
    fn small_budget_does_not_refuse_a_batch_that_fits_the_process() {
        let memory = MemoryBudget::from_plan(&MemoryPlan::new(8000, Some(1000)));
        let arguments = limit_arguments(0, 0, (80, 20));
        let _held = memory.reserve(900).unwrap();
        assert_eq!(admit_batch(&arguments, &memory, 900), Ok(()));
    }

    #[test]
    fn percentages_refer_to_the_current_memory_limit() {
        let memory = MemoryBudget::from_plan(&MemoryPlan::new(256 * MEBIBYTE, None));
        let chart_defaults = limit_arguments(0, 0, (80, 25));
        let _full = memory.reserve(memory.limit()).unwrap();
        for own in [1, memory.request_max()] {
            assert_eq!(admit_batch(&chart_defaults, &memory, own), Ok(()));
        }

        memory.set_process_limit(50 * MEBIBYTE);
        assert!(
            admit_batch(&chart_defaults, &memory, 1)
                .unwrap_err()
                .is_retryable()
        );
    }
}
