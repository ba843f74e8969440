//! Continuously profiles Java processes on this host with async-profiler.
//!
//! ```alloy
//! discovery.process "all" { }
//!
//! discovery.relabel "java" {
//!     targets = discovery.process.all.targets
//!
//!     rule {
//!         source_labels = ["__meta_process_exe"]
//!         action        = "keep"
//!         regex         = ".*/java$"
//!     }
//! }
//!
//! pyroscope.java "default" {
//!     targets    = discovery.relabel.java.output
//!     forward_to = [pyroscope.write.default.receiver]
//! }
//!
//! pyroscope.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:4040"
//!     }
//! }
//! ```
//!
//! The container image includes [async-profiler](https://github.com/async-profiler/async-profiler). Elsewhere, install
//! it so that `asprof` is in `PATH`, or set `dist`. Corten must run as root or as the user of the processes, and must
//! be able to see them (`--pid=host` in a container). Recordings are sent in Java Flight Recorder format and converted
//! by Pyroscope, whereas Alloy converts them before sending.

mod files;
mod profiler;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, LabeledProfile, Labels, Payload, ProfileContent,
        PyroscopePayload,
    },
    discovery::Target,
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ErrorContext, Health, StateKind,
        UpdateResult,
    },
};
use profiler::AsyncProfiler;
use prometheus_client::metrics::counter::Counter;
use support::{
    ArgumentError,
    component_metrics::counter,
    scrape::output::ScrapeOutput,
    shared_fanout::SharedFanout,
    targets::{TargetFeed, TargetTasks, report_unusable},
};
use tokio::{
    sync::OnceCell,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    ProfilesReceiver, fanout,
    labels::{NAME, SERVICE_NAME},
    service,
};

/// The label that contains the process ID.
const PID: &str = "__process_pid__";

/// Delay before retrying a process that could not be profiled.
const PAUSE: Duration = Duration::from_secs(15);

/// The multipart boundary.
const BOUNDARY: &str = "corten-java-flight-recording";

/// Arguments of `pyroscope.java`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to forward profiles to.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    /// Processes to profile, identified by `__process_pid__` as set by `discovery.process`.
    #[attr]
    targets: Vec<Target>,
    /// The async-profiler directory, containing `bin/asprof` and `lib/libasyncProfiler.so`.
    #[attr(default)]
    dist: String,
    /// Temporary directory for async-profiler.
    #[attr(
        default = "/tmp",
        unused = "async-profiler is not bundled and must be installed separately"
    )]
    tmp_dir: String,
    /// Configures the profiler.
    #[block(default)]
    profiling_config: ProfilingConfig,
}

/// Configures the profiler.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ProfilingConfig {
    /// Bytes allocated between samples. An empty string disables allocation profiling.
    #[attr(default = "512k")]
    alloc: String,
    /// Enables CPU profiling.
    #[attr(default = true)]
    cpu: bool,
    /// Arguments for `asprof start`. They replace all other settings in this block except
    /// `interval`.
    #[attr(default)]
    custom_arguments: Vec<String>,
    /// The CPU profiling event, such as `itimer`, `cpu` or `wall`.
    #[attr(default = "itimer")]
    event: String,
    /// Duration of each recording.
    #[attr(default = "60s")]
    interval: Duration,
    /// Minimum lock wait to record. An empty string disables lock profiling.
    #[attr(default = "10ms")]
    lock: String,
    /// Level of async-profiler's logs in the process output: `TRACE`, `DEBUG`, `INFO`, `WARN`, `ERROR`, `NONE`.
    #[attr(default = "INFO")]
    log_level: String,
    /// Profiles each thread separately.
    #[attr(default = false)]
    per_thread: bool,
    /// Suppresses async-profiler's messages.
    #[attr(default = false, unused = "set log_level instead")]
    quiet: bool,
    /// CPU samples per second.
    #[attr(default = 100)]
    sample_rate: u32,
    /// Samples allocations when a thread gets a new thread-local allocation buffer.
    #[attr(default = false)]
    tlab: bool,
}

impl ProfilingConfig {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.interval < Duration::from_secs(1) {
            return Err(ArgumentError::new("interval", "must be at least a second"));
        }
        if !self.custom_arguments.is_empty() {
            return Ok(());
        }
        if self.sample_rate == 0 {
            return Err(ArgumentError::new("sample_rate", "must be above zero"));
        }
        if self.tlab && self.alloc.is_empty() {
            Err(ArgumentError::new("tlab", "needs alloc to be set"))
        } else {
            Ok(())
        }
    }

    /// Returns the options for `asprof start`, excluding the file and PID.
    fn options(&self) -> Vec<String> {
        let mut options = self.custom_arguments.clone();
        if options.is_empty() {
            let mut add = |given: bool, more: &[&str]| {
                if given {
                    options.extend(more.iter().map(|option| (*option).to_owned()));
                }
            };
            let nanoseconds = (1_000_000_000 / self.sample_rate.max(1)).to_string();
            add(self.cpu, &["-e", &self.event]);
            add(self.cpu && self.per_thread, &["-t"]);
            add(self.cpu, &["-i", &nanoseconds]);
            add(!self.alloc.is_empty(), &["--alloc", &self.alloc]);
            add(!self.alloc.is_empty() && self.tlab, &["--tlab"]);
            add(!self.lock.is_empty(), &["--lock", &self.lock]);
            add(!self.log_level.is_empty(), &["-L", &self.log_level]);
        }
        options
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.dist.is_empty() || PathBuf::from(&self.dist).is_absolute() {
            Ok(())
        } else {
            Err(ArgumentError::new("dist", "must be an absolute path"))
        }
    }
}

/// Returns the distinct process IDs, each with the labels of its first target.
fn processes(targets: &[Target]) -> BTreeMap<u32, Labels> {
    let mut processes = BTreeMap::new();
    for target in targets {
        let pid = target.get(PID).unwrap_or_default();
        match pid.parse() {
            Ok(pid) => {
                processes
                    .entry(pid)
                    .or_insert_with(|| profile_labels(target));
            }
            Err(_) => tracing::error!("a target has no valid process ID in {PID}: {pid:?}"),
        }
    }
    processes
}

/// Recordings of processes.
pub struct Component {
    feed: TargetFeed<Arguments>,
    outputs: SharedFanout,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = SharedFanout::take_from(&mut arguments.forward_to, fanout, &ctx);
        let targets = std::mem::take(&mut arguments.targets);
        let feed = TargetFeed::new(arguments, targets, &ctx);
        Ok(Self { feed, outputs, ctx })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        self.outputs.prepare_update(
            &change,
            |arguments| &mut arguments.forward_to,
            fanout,
            &self.ctx,
            |change| {
                self.feed
                    .prepare_update(change, |arguments| &mut arguments.targets, |_| Ok(None))
            },
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let arguments = self.feed.settings();
        let recorder = &JfrRecorder {
            dist: &arguments.dist,
            profiler: OnceCell::new(),
            config: &arguments.profiling_config,
            output: ScrapeOutput::new(&self.ctx, self.outputs.clone()),
            forwarded: counter(
                &self.ctx,
                "pyroscope_forwarded_entries",
                "Number of profiles forwarded",
            ),
            ctx: &self.ctx,
            component_stop: &stop,
        };
        let mut recordings = TargetTasks::new(|pid, labels, stop| {
            Box::pin(async move {
                recorder.follow(pid, labels, &stop).await;
                Ok(())
            })
        });

        let mut lists = self.feed.subscribe();
        loop {
            let targets = tokio::select! {
                () = stop.cancelled() => break,
                error = recordings.run() => return Err(error),
                list = lists.next_list() => list.all(),
            };
            let processes = processes(&targets);
            if processes.is_empty() {
                self.ctx
                    .report_no_match(format!("no target has a process ID in {PID}"));
            } else {
                self.ctx.report(Health::healthy("profiling processes"));
                report_unusable(&self.ctx, &targets, PID);
            }
            recordings.set(processes);
        }
        recordings.stop().await
    }
}

/// Records processes.
struct JfrRecorder<'r> {
    dist: &'r str,
    profiler: OnceCell<AsyncProfiler>,
    config: &'r ProfilingConfig,
    output: ScrapeOutput,
    forwarded: Counter,
    ctx: &'r ComponentContext,
    /// Ends the retries of the output, which continue for a removed target's last recording.
    component_stop: &'r CancellationToken,
}

impl JfrRecorder<'_> {
    /// Waits until async-profiler is installed. Only profiling waits, so the rest of the
    /// configuration works on hosts without it.
    async fn find_profiler(&self) -> AsyncProfiler {
        let states = self.ctx.states().publisher();
        loop {
            match AsyncProfiler::find(self.dist) {
                Ok(profiler) => return profiler,
                Err(error) => {
                    if states.set("", StateKind::Failed, &error) {
                        tracing::error!(component = %self.ctx.id(), "{error}");
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Records repeatedly until the process exits.
    async fn follow(&self, pid: u32, labels: Labels, stop: &CancellationToken) {
        let profiler = self.profiler.get_or_init(|| self.find_profiler());
        let Some(profiler) = stop.run_until_cancelled(profiler).await else {
            return;
        };
        let states = self.ctx.states().publisher();
        let name = pid.to_string();
        while !stop.is_cancelled() {
            let recorded = self.record(profiler, pid, &labels, stop).await;
            if !files::process_exists(pid) {
                states.set(
                    &name,
                    StateKind::NoMatch,
                    format_args!("process {pid} does not exist"),
                );
                return stop.cancelled().await;
            }
            let pause = match recorded {
                Ok(()) => {
                    states.set(
                        &name,
                        StateKind::Working,
                        format_args!("profiling process {pid}"),
                    );
                    Duration::ZERO
                }
                Err(why) => {
                    let message = format!("failed to profile process {pid}: {why}");
                    if states.set(&name, StateKind::Failed, &message) {
                        tracing::error!(component = %self.ctx.id(), "{message}");
                    }
                    PAUSE
                }
            };
            let _ = timeout(pause, stop.cancelled()).await;
        }
    }

    /// Makes one recording. An interrupted recording is still forwarded.
    async fn record(
        &self,
        profiler: &AsyncProfiler,
        pid: u32,
        labels: &Labels,
        stop: &CancellationToken,
    ) -> Result<(), ComponentError> {
        let from = SystemTime::now();
        let interval = self.config.interval;
        let options = self.config.options();
        let recording = profiler.start(pid, &options, interval).await?;
        let _ = timeout(interval, stop.cancelled()).await;
        let bytes = recording.finish().await?;
        let seconds = |time: SystemTime| {
            let since = time.duration_since(UNIX_EPOCH);
            since.unwrap_or_default().as_secs()
        };
        let times = (seconds(from), seconds(SystemTime::now()));
        let profile = wrap_recording(labels, &bytes, times, self.config.sample_rate);
        let length = profile.content.bytes().len() as u64;
        let batch = Batch {
            context: BatchContext::default(),
            payload: Payload::Pyroscope(PyroscopePayload::new(vec![profile])),
        };
        // The next recording waits, because this one is not stored anywhere else.
        let taken = self
            .output
            .forward(&batch, length, interval, self.component_stop)
            .await;
        taken.context("dropping a recording because no downstream component accepted it")?;
        self.forwarded.inc();
        Ok(())
    }
}

/// Returns the labels of a target's profiles.
fn profile_labels(target: &Target) -> Labels {
    let shown = target.iter();
    let shown = shown.filter(|(name, value)| !name.starts_with("__") && !value.is_empty());
    let mut labels: Labels = shown.collect();
    if labels.get(SERVICE_NAME).is_none() {
        labels.set(SERVICE_NAME, service::infer_name(target, "java/"));
    }
    let service = labels.get(SERVICE_NAME).unwrap_or_default().to_owned();
    labels.set(NAME, service);
    for (name, value) in [
        ("otel.scope.name", "corten/pyroscope.java"),
        ("otel.scope.version", env!("CARGO_PKG_VERSION")),
    ] {
        if labels.get(name).is_none() {
            labels.set(name, value);
        }
    }
    labels
}

/// Wraps a recording in a Pyroscope ingest request.
fn wrap_recording(
    labels: &Labels,
    recording: &[u8],
    (from, until): (u64, u64),
    rate: u32,
) -> LabeledProfile {
    let head = format!(
        "--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"jfr\"; filename=\"jfr\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n"
    );
    let end = format!("\r\n--{BOUNDARY}--\r\n");
    let packed = Codec::Gzip.compress(recording);
    let body = [head.as_bytes(), &packed, end.as_bytes()].concat();
    LabeledProfile {
        labels: labels.clone(),
        content: ProfileContent::Ingest {
            query: format!(
                "format=jfr&spyName=corten.java&sampleRate={rate}&from={from}&until={until}"
            ),
            content_type: format!("multipart/form-data; boundary={BOUNDARY}"),
            body: Bytes::from(body),
        },
    }
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
    use support::testing::decode;

    use super::*;

    fn profiler_options(config: &str) -> Result<String, String> {
        let text = format!("forward_to = []\ntargets = []\nprofiling_config {{\n{config}\n}}");
        let arguments = decode::<Arguments>(&text)?;
        Ok(arguments.profiling_config.options().join(" "))
    }

    #[test]
    fn profiler_options_match_alloy() {
        for (config, expected) in [
            ("", "-e itimer -i 10000000 --alloc 512k --lock 10ms -L INFO"),
            (
                "event = \"wall\"\nper_thread = true\nsample_rate = 50\ntlab = true\nlock = \"\"",
                "-e wall -t -i 20000000 --alloc 512k --tlab -L INFO",
            ),
            ("cpu = false\nalloc = \"\"", "--lock 10ms -L INFO"),
            ("custom_arguments = [\"-e\", \"cpu,alloc\"]", "-e cpu,alloc"),
        ] {
            assert_eq!(profiler_options(config).unwrap(), expected, "{config}");
        }
        for (bad, part) in [
            ("sample_rate = 0", "above zero"),
            ("interval = \"10ms\"", "a second"),
            ("alloc = \"\"\ntlab = true", "needs alloc to be set"),
        ] {
            let error = profiler_options(bad).unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }

    #[test]
    fn labels_are_those_of_the_target_and_its_service() {
        let target = Target::new([
            (PID, "7"),
            ("__meta_kubernetes_namespace", "shop"),
            ("__meta_kubernetes_pod_container_name", "cart"),
            ("zone", "a"),
        ]);
        let labels = profile_labels(&target);
        assert_eq!(labels.get(SERVICE_NAME), Some("java/shop/cart"));
        assert_eq!((labels.get("zone"), labels.get(PID)), (Some("a"), None));
    }

    #[tokio::test]
    async fn missing_profiler_does_not_block_readiness() {
        let text = "forward_to = []\ntargets = [{ __process_pid__ = \"7\" }]\ndist = \"/none\"";
        let arguments = decode::<Arguments>(text).unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("pyroscope.java.x", services);
        let component = <Component as graph::Component>::build(arguments, ctx).unwrap();
        let stop = CancellationToken::new();
        stop.cancel();
        // An error would keep the gateway from being ready.
        let ended = graph::Component::run(Arc::new(component), stop).await;
        ended.unwrap();
    }

    #[test]
    fn each_process_is_measured_once() {
        let text = "forward_to = []\ntargets = [\
                    { __process_pid__ = \"7\" }, { __process_pid__ = \"7\", a = \"b\" }, { a = \"b\" }]";
        let arguments = decode::<Arguments>(text).unwrap();
        let processes = processes(&arguments.targets);
        assert_eq!(processes.len(), 1);
        assert_eq!(processes[&7].get("a"), None);
    }
}
