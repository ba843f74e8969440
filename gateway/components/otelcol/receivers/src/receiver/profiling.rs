//! Samples the CPU usage of all processes on this host, and forwards an OTLP profile for each.
//!
//! It uses the same profiler as `pyroscope.ebpf`. Corten must run in the host PID namespace, as root
//! or with the `PERFMON` and `SYS_PTRACE` capabilities. Native functions are symbolized on the host.
//! Interpreted and JIT-compiled functions are named only if the process writes a perf map. Samples
//! have counts, but no timestamps.
//!
//! ```alloy
//! otelcol.receiver.profiling "default" {
//!     output {
//!         profiles = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod request;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, BatchContext, OtlpProfilesPayload, Signal},
    graph::{self, ComponentContext, ComponentError, Fanout, Health},
};
use otelcol_shared::ProfilesOutputBlock;
use profiler::{Profiler, explain_start_error};
use protos::pprof::Times;
use support::{ArgumentError, clock, scrape::output::ScrapeOutput};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

/// Maximum sleep of the sampling thread, which limits how long it outlives the component.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// How long a stopping component waits for the samples of the current interval.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `otelcol.receiver.profiling`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct Arguments {
    /// Samples per second on each busy CPU.
    #[attr(default = 20)]
    samples_per_second: u32,
    /// How often to forward profiles.
    #[attr(default = "5s")]
    reporter_interval: Duration,
    /// Environment variables of each process to add as `process.environment_variable.NAME`.
    #[attr(default)]
    include_env_vars: Vec<String>,
    /// Where to send the profiles.
    #[block]
    output: ProfilesOutputBlock,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.samples_per_second == 0 {
            return Err(ArgumentError::new(
                "samples_per_second",
                "must be greater than 0",
            ));
        }
        if self.reporter_interval < Duration::from_secs(1) {
            return Err(ArgumentError::new(
                "reporter_interval",
                "must be at least 1s",
            ));
        }
        Ok(())
    }
}

type IntervalResult = Result<(OtlpProfilesPayload, Health), ComponentError>;

pub(crate) struct Component {
    arguments: Arguments,
    outputs: Fanout,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = arguments
            .output
            .outputs(&ctx)
            .for_signal(Signal::Profiles)
            .clone();
        Ok(Self {
            arguments,
            outputs,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.ctx
            .report(Health::healthy("waiting for the first samples"));
        let (sender, mut intervals) = mpsc::channel(1);
        let rate = self.arguments.samples_per_second;
        let interval = self.arguments.reporter_interval;
        let variables = self.arguments.include_env_vars.clone();
        let stop_sampling = stop.clone();
        // The thread is detached, because reading a large binary must not delay a shutdown.
        std::thread::Builder::new()
            .name("profiling".to_owned())
            .spawn(move || run_sampler(rate, interval, &variables, &sender, &stop_sampling))?;

        let output = ScrapeOutput::new(&self.ctx, self.outputs.clone());
        let mut overdue = std::pin::pin!(async {
            stop.cancelled().await;
            tokio::time::sleep(FLUSH_TIMEOUT).await;
        });
        loop {
            let next = tokio::select! {
                biased;
                next = intervals.recv() => next,
                () = &mut overdue => {
                    let component = &**self.ctx.id();
                    tracing::warn!(component, "dropping the last profiles: symbolizing took more than {FLUSH_TIMEOUT:?}");
                    break;
                }
            };
            if next.is_none() && stop.is_cancelled() {
                break;
            }
            let (payload, health) = next.ok_or("the sampling thread has stopped")??;
            self.ctx.report(health);

            let count = payload.items;
            let bytes = payload.body.len() as u64;
            let batch = Batch {
                context: BatchContext::default(),
                payload: payload.into(),
            };
            if count > 0
                && let Err(refusal) = output.forward(&batch, bytes, interval, &stop).await
            {
                let component = &**self.ctx.id();
                tracing::error!(
                    component,
                    count,
                    "dropping profiles that the pipeline refused: {refusal}"
                );
                self.ctx.report(Health::unhealthy(refusal));
            }
        }
        Ok(())
    }
}

/// Samples until `stop` ends the last interval. An interval is extended while the channel is full.
fn run_sampler(
    rate: u32,
    interval: Duration,
    variables: &[String],
    sender: &mpsc::Sender<IntervalResult>,
    stop: &CancellationToken,
) {
    let mut profiler = match Profiler::start(rate, true) {
        Ok(profiler) => profiler,
        Err(error) => {
            // This fails only if the component has stopped.
            let _ = sender.try_send(Err(explain_start_error(&error).into()));
            return;
        }
    };

    let mut since = Instant::now();
    while !sender.is_closed() {
        let is_last = stop.is_cancelled();
        profiler.read(|_, _| true);
        let duration = since.elapsed();
        if (is_last || duration >= interval)
            && let Ok(permit) = sender.try_reserve()
        {
            since += duration;
            let times = Times {
                taken: clock::nanoseconds().saturating_sub(duration.as_nanos() as u64),
                duration: duration.as_nanos() as u64,
                period: (Duration::from_secs(1) / rate).as_nanos() as u64,
            };

            let snapshot = profiler.take();
            let health = match snapshot.namespace_problem() {
                Some(problem) => Health::unhealthy(problem),
                None => Health::healthy(format!(
                    "collecting CPU samples; {} were dropped in the last interval",
                    snapshot.lost
                )),
            };
            permit.send(Ok((
                request::encode_snapshot(&snapshot, times, variables),
                health,
            )));
            if is_last {
                return;
            }
        }
        std::thread::sleep(profiler.pause().min(PAUSE_MAX));
    }
}
