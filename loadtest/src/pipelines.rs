//! Measures the CPU cost of common pipelines, relative to plain forwarding in the same run.
//!
//! Each pipeline receives gzip-compressed OTLP over gRPC, and exports with its default compression
//! to a sink that counts the items. A measurement fails if any are missing.

mod count;
mod definition;
mod input;
mod table;

use std::{collections::BTreeSet, io::Write, time::Duration};

use tokio::time::{Instant, sleep};

pub use definition::Pipeline;
use input::PreparedInput;
use table::{PipelineSample, PipelineTable};

use crate::{
    Error, Signal,
    error::ErrorContext,
    ports,
    process::{ChildProcess, ReadinessCheck},
    scenario::print_progress,
    sink::CountingSink,
    system::{SystemKind, SystemUnderTest},
};

/// How long a system may take to start, or to deliver its next item.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The exact number of sampled spans is unknown, so sampling has ended once none arrive for this
/// long. It exceeds the decision wait and the flush interval of the span metrics.
const SAMPLING_IDLE: Duration = Duration::from_millis(2500);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The options of a run.
#[derive(Clone, Debug)]
pub struct PipelineOptions {
    /// The systems, which are measured in turn.
    pub systems: Vec<SystemUnderTest>,
    /// The pipelines. Plain forwarding of their signals is always measured.
    pub pipelines: Vec<Pipeline>,
    /// Items per measurement, rounded up to whole requests.
    pub items: usize,
    /// Items per second.
    pub rate: f64,
    /// Repeats of each measurement.
    pub repeats: usize,
}

/// Measures the pipelines, writes each result to `progress`, and returns a Markdown table.
pub async fn run(
    options: &PipelineOptions,
    progress: &mut (dyn Write + Send),
) -> Result<String, Error> {
    let mut table = PipelineTable::default();
    for signal in Signal::ALL {
        let mut pipelines: BTreeSet<Pipeline> = options.pipelines.iter().copied().collect();
        pipelines.retain(|pipeline| pipeline.signal() == signal);
        if pipelines.is_empty() {
            continue;
        }
        pipelines.insert(Pipeline::forwarding(signal));

        let input = PreparedInput::new(signal, options.items, options.rate)?;
        for _ in 0..options.repeats {
            for &pipeline in &pipelines {
                for system in &options.systems {
                    if pipeline == Pipeline::TracesAdaptive
                        && !matches!(system.kind, SystemKind::Corten)
                    {
                        continue;
                    }
                    let name = system.name();
                    let sample = measure_pipeline(pipeline, system, &input).await;
                    let sample = sample.context(|| format!("measure {pipeline} with {name}"))?;
                    let cost = sample.cpu_microseconds;
                    print_progress(
                        progress,
                        &format!("{pipeline} {name}: {cost:.2} µs per item"),
                    )?;
                    table.add(pipeline, name, sample);
                }
            }
        }
    }
    Ok(table.to_markdown())
}

async fn measure_pipeline(
    pipeline: Pipeline,
    system: &SystemUnderTest,
    input: &PreparedInput,
) -> Result<PipelineSample, Error> {
    let addresses = ports::free(4)?;
    let [receiver, sink, metrics_sink, admin] = addresses[..] else {
        return Err(Error::new("cannot find four free ports"));
    };
    let directory = tempfile::tempdir().context(|| "create a temporary directory".to_owned())?;
    let configuration = pipeline.configuration(receiver, sink, metrics_sink, input.rate);
    let sink = CountingSink::start(sink, move |body| count::items(pipeline, body)).await?;
    let metrics_sink = CountingSink::start(metrics_sink, |body| {
        count::items(Pipeline::MetricsForward, body)
    })
    .await?;

    let mut process =
        ChildProcess::start(system.command(&configuration, &[], admin, directory.path())?)?;
    let ready = ReadinessCheck::Http {
        address: admin.to_string(),
        path: "/-/ready".to_owned(),
    };
    process.wait_ready(&ready, TIMEOUT).await?;

    let before = process.usage();
    let sent = input.send(receiver).await?;
    if pipeline == Pipeline::TracesSample {
        wait_for_items(&sink, sent.items / 20, SAMPLING_IDLE).await?;
        wait_for_items(&metrics_sink, 1, Duration::ZERO).await?;
    } else if matches!(
        pipeline,
        Pipeline::TracesProbabilistic | Pipeline::TracesAdaptive
    ) {
        wait_for_items(&sink, sent.items / 20, SAMPLING_IDLE).await?;
    } else {
        wait_for_items(&sink, sent.items, Duration::ZERO).await?;
    }

    let usage = process.usage();
    process.kill().await?;
    Ok(PipelineSample {
        cpu_microseconds: usage.cpu.saturating_sub(before.cpu).as_secs_f64() * 1e6
            / sent.items as f64,
        bytes_ratio: (sink.bytes() + metrics_sink.bytes()) as f64 / sent.bytes as f64,
        items_ratio: sink.items() as f64 / sent.items as f64,
        peak_mebibytes: usage.resident_peak as f64 / f64::from(1 << 20),
    })
}

/// Waits until the sink has at least `expected` items, and has received none for `idle`.
async fn wait_for_items(sink: &CountingSink, expected: u64, idle: Duration) -> Result<(), Error> {
    let mut received = sink.items();
    let mut since = Instant::now();
    while received < expected || since.elapsed() < idle {
        if since.elapsed() > TIMEOUT {
            return Err(Error::new(format!(
                "only {received} of {expected} items arrived"
            )));
        }
        sleep(POLL_INTERVAL).await;
        if sink.items() != received {
            received = sink.items();
            since = Instant::now();
        }
    }
    Ok(())
}
