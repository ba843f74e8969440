//! Samples CPU usage on this host and forwards a profile for each target.
//!
//! Sampling uses perf events; no eBPF program is loaded. Corten must run in the host PID namespace,
//! as root or with the `PERFMON` and `SYS_PTRACE` capabilities.
//!
//! ```alloy
//! pyroscope.ebpf "default" {
//!     targets    = discovery.process.all.targets
//!     forward_to = [pyroscope.write.default.receiver]
//! }
//!
//! discovery.process "all" { }
//!
//! pyroscope.write "default" {
//!     endpoint {
//!         url = "http://pyroscope:4040"
//!     }
//! }
//! ```

mod profiles;
pub mod self_profile;
mod targets;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, LabeledProfile, Payload, ProfileContent, PyroscopePayload,
        offload,
    },
    discovery::Target,
    graph::{self, ArgumentChange, ComponentContext, ComponentError, Health, UpdateResult},
};
use profiler::{DemangleMode, ProfileSnapshot, Profiler, explain_start_error};
use profiles::{EncodedProfile, RenderOptions};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};
use protos::pprof::Times;
use support::{
    ArgumentError, clock,
    component_metrics::{counter, gauge},
    scrape::output::ScrapeOutput,
    shared_fanout::SharedFanout,
    targets::TargetFeed,
};
use syntax::{Object, Value};
use targets::TargetIndex;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{ProfilesReceiver, fanout, labels::SERVICE_NAME};

/// Maximum sleep of the sampling thread, which limits its shutdown delay.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Arguments of `pyroscope.ebpf`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Receivers to forward profiles to.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    /// Targets to profile. `__process_pid__` selects a process. `__container_id__`, or the
    /// container labels from `discovery.kubernetes` and `discovery.docker`, select all processes in
    /// a container.
    #[attr(default)]
    targets: Vec<Target>,
    /// Root of the BPF file system.
    #[attr(
        default = "/sys/fs/bpf/",
        unused = "profiles are not correlated with Beyla traces"
    )]
    bpf_fs_root: String,
    /// Deprecated.
    #[attr(default = 64, unused = "Alloy ignores it too")]
    build_id_cache_size: i64,
    /// Deprecated.
    #[attr(default, unused = "Alloy ignores it too")]
    cache_rounds: i64,
    /// How often to forward profiles.
    #[attr(default = "15s")]
    collect_interval: Duration,
    /// Deprecated.
    #[attr(default = true, unused = "use `kernel_frames`")]
    collect_kernel_profile: bool,
    /// Deprecated.
    #[attr(default = true, unused = "Alloy ignores it too")]
    collect_user_profile: bool,
    /// How to report thread names: `none`, `label`, `stackframe` or `both`.
    #[attr(default = "none")]
    comm: String,
    /// Deprecated.
    #[attr(default = 1024, unused = "Alloy ignores it too")]
    container_id_cache_size: i64,
    /// Configures symbolization.
    #[block(default)]
    debug_info: DebugInfo,
    /// Demangling of C++ and Rust symbols: `none` keeps mangled names, `simplified` omits all
    /// parameters, `templates` omits only function parameters, and `full` omits nothing.
    #[attr(default = "none")]
    demangle: String,
    /// Requests .NET frames. See `python_enabled`.
    #[attr]
    dotnet_enabled: Option<bool>,
    /// Has no effect, because Go functions are always symbolized.
    #[attr(default = true)]
    go_enabled: bool,
    /// Deprecated.
    #[attr(default, unused = "Alloy ignores it too")]
    go_table_fallback: bool,
    /// Requests Java frames. See `python_enabled`.
    #[attr]
    hotspot_enabled: Option<bool>,
    /// Includes kernel frames.
    #[attr(default = true)]
    kernel_frames: bool,
    /// Whether to start only once there are targets.
    #[attr(default, unused = "nothing is sampled without targets")]
    lazy_mode: bool,
    /// Has no effect, because probes are not supported.
    #[attr(default)]
    load_probe: bool,
    /// Whether to skip the kernel version check.
    #[attr(default, unused = "no eBPF program is loaded")]
    no_kernel_version_check: bool,
    /// Whether to read trace context from Beyla.
    #[attr(
        default = true,
        unused = "profiles are not correlated with Beyla traces"
    )]
    obi_process_context_enabled: bool,
    /// Has no effect: only on-CPU time is profiled.
    #[attr(default)]
    off_cpu_threshold: f64,
    /// Requests Perl frames. See `python_enabled`.
    #[attr]
    perl_enabled: Option<bool>,
    /// Requests PHP frames. See `python_enabled`.
    #[attr]
    php_enabled: Option<bool>,
    /// Deprecated.
    #[attr(default = 32, unused = "Alloy ignores it too")]
    pid_cache_size: i64,
    /// Adds the process ID to samples as the `pid` label.
    #[attr(default)]
    pid_label: bool,
    /// Deprecated.
    #[attr(default = 2048, unused = "Alloy ignores it too")]
    pid_map_size: i64,
    /// Has no effect, because probes are not supported.
    #[attr(default)]
    probe_links: Vec<String>,
    /// Requests Python frames. They appear as interpreter frames; functions are named if the
    /// process writes `/tmp/perf-PID.map`.
    #[attr]
    python_enabled: Option<bool>,
    /// Reports unsymbolized functions by address instead of only by binary.
    #[attr(default)]
    reporter_unsymbolized_stubs: bool,
    /// Requests Ruby frames. See `python_enabled`.
    #[attr]
    ruby_enabled: Option<bool>,
    /// Deprecated.
    #[attr(default = 8, unused = "Alloy ignores it too")]
    same_file_cache_size: i64,
    /// Samples per second on each busy CPU.
    #[attr(default = 19)]
    sample_rate: u32,
    /// Directory of the symbol cache.
    #[attr(
        default = "/tmp/symb-cache",
        unused = "symbols are read directly from binaries"
    )]
    symb_cache_path: String,
    /// Size of the symbol cache.
    #[attr(default = 2048, unused = "symbols are read directly from binaries")]
    symb_cache_size: i64,
    /// Deprecated.
    #[attr(default = 16384, unused = "Alloy ignores it too")]
    symbols_map_size: i64,
    /// Skips processes that match no target. If false, they are grouped under the service
    /// `ebpf/unspecified`.
    #[attr(default = true)]
    targets_only: bool,
    /// Has no effect, because probes are not supported.
    #[attr(default)]
    u_probe_links: Vec<String>,
    /// Requests Node.js frames. See `python_enabled`.
    #[attr]
    v8_enabled: Option<bool>,
    /// Whether the eBPF profiler logs details.
    #[attr(default, unused = "no eBPF program is loaded")]
    verbose_mode: bool,
}

/// Configures symbolization.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DebugInfo {
    /// Size of the cache of uploaded files.
    #[attr(default = 262144, unused = "debug information is not uploaded")]
    cache_size: i64,
    /// Symbolizes profiles locally. If false, Pyroscope needs the binaries.
    #[attr(default = true)]
    on_target_symbolization: bool,
    /// Size of the upload queue.
    #[attr(default = 256, unused = "debug information is not uploaded")]
    queue_size: i64,
    /// Whether to strip code before an upload.
    #[attr(default, unused = "debug information is not uploaded")]
    strip_text_section: bool,
    /// Has no effect, because Corten does not upload debug information.
    #[attr(default)]
    upload: bool,
    /// Number of concurrent uploads.
    #[attr(default = 16, unused = "debug information is not uploaded")]
    worker_num: i64,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.collect_interval < Duration::from_secs(1) {
            return Err(ArgumentError::new(
                "collect_interval",
                "must be at least a second",
            ));
        }
        if self.sample_rate == 0 {
            return Err(ArgumentError::new("sample_rate", "must be above zero"));
        }
        const MODES: [&str; 5] = ["", "none", "label", "stackframe", "both"];
        if !MODES.contains(&&*self.comm) {
            let why = format!(
                "invalid comm mode {:?}, valid values are: \"none\", \"label\", \"stackframe\", \"both\"",
                self.comm
            );
            return Err(ArgumentError::new("comm", why));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let interpreters = [
            ("python_enabled", self.python_enabled),
            ("ruby_enabled", self.ruby_enabled),
            ("perl_enabled", self.perl_enabled),
            ("php_enabled", self.php_enabled),
            ("hotspot_enabled", self.hotspot_enabled),
            ("v8_enabled", self.v8_enabled),
            ("dotnet_enabled", self.dotnet_enabled),
        ];

        // One warning covers all interpreters.
        let no_interpreters = "has no effect: frames of Python, Ruby, Perl, PHP, Java, Node.js and \
                               .NET are shown as those of the interpreter";
        let by_default = "is true by default, but frames of Python, Ruby, Perl, PHP, Java, Node.js \
                          and .NET are shown as those of the interpreter; set their `_enabled` \
                          arguments to false to silence this warning";
        let wanted = [(Some(true), no_interpreters), (None, by_default)]
            .into_iter()
            .find_map(|(value, why)| {
                let (name, _) = interpreters
                    .into_iter()
                    .find(|(_, given)| *given == value)?;
                Some((name, why))
            });

        let no_probes = "has no effect: only on-CPU time is profiled";
        let rest = [
            (
                "go_enabled",
                !self.go_enabled,
                "has no effect: Go functions are always symbolized",
            ),
            ("load_probe", self.load_probe, no_probes),
            ("off_cpu_threshold", self.off_cpu_threshold > 0.0, no_probes),
            ("probe_links", !self.probe_links.is_empty(), no_probes),
            ("u_probe_links", !self.u_probe_links.is_empty(), no_probes),
            (
                "debug_info",
                self.debug_info.upload,
                "has no effect with upload: upload debug information directly to Pyroscope",
            ),
        ];

        let rest = rest.into_iter().filter(|(_, is_set, _)| *is_set);
        let rest = rest.map(|(name, _, why)| (name, why));
        let all = wanted.into_iter().chain(rest);
        all.map(|(name, why)| (name, why.to_owned())).collect()
    }

    fn render_options(&self) -> RenderOptions {
        RenderOptions {
            demangle: match self.demangle.as_str() {
                "none" => DemangleMode::None,
                "simplified" => DemangleMode::Simplified,
                "templates" => DemangleMode::Templates,
                // Alloy treats any other value as `full`.
                _ => DemangleMode::Full,
            },
            with_names: self.debug_info.on_target_symbolization,
            with_addresses: self.reporter_unsymbolized_stubs,
            with_kernel: self.kernel_frames,
            with_pids: self.pid_label,
            threads_are_labels: matches!(self.comm.as_str(), "label" | "both"),
            threads_are_frames: matches!(self.comm.as_str(), "stackframe" | "both"),
        }
    }
}

/// The `pyroscope.ebpf` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    feed: TargetFeed<()>,
    outputs: SharedFanout,
    targets: watch::Sender<Arc<TargetIndex>>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = SharedFanout::take_from(&mut arguments.forward_to, fanout, &ctx);
        Ok(Self {
            feed: TargetFeed::new((), std::mem::take(&mut arguments.targets), &ctx),
            targets: watch::Sender::default(),
            outputs,
            arguments,
            ctx,
        })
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

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let targets = self.targets.borrow();
        let all = targets.labels().iter();
        let all = all.map(|labels| {
            let labels = labels.iter();
            let labels = labels.map(|(name, value)| (name, Value::from(value)));
            let mut shown = Object::default();
            shown.insert("labels", Value::object(labels));
            ("target", shown)
        });
        all.collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let metrics = EbpfMetrics::new(&self.ctx);
        tokio::select! {
            () = self.index_targets(&metrics) => Ok(()),
            ended = self.profile(&metrics, &stop) => ended,
        }
    }
}

impl Component {
    /// Keeps the index of the targets up to date.
    async fn index_targets(&self, metrics: &EbpfMetrics) {
        let mut lists = self.feed.subscribe();
        loop {
            let targets = lists.next_list().await.all();
            let index = TargetIndex::new(&targets, !self.arguments.targets_only);
            let useless = index.useless;
            if useless > self.targets.borrow().useless {
                tracing::warn!(
                    component = %self.ctx.id(),
                    "skipping {useless} targets that specify neither a process nor a container"
                );
            }
            metrics.targets.set(index.labels().len() as i64);
            self.targets.send_replace(Arc::new(index));
        }
    }

    /// Runs a sampling session whenever there are targets.
    async fn profile(
        self: &Arc<Self>,
        metrics: &EbpfMetrics,
        stop: &CancellationToken,
    ) -> Result<(), ComponentError> {
        let mut targets = self.targets.subscribe();
        while !stop.is_cancelled() {
            if targets.borrow_and_update().labels().is_empty() {
                self.ctx
                    .report_no_match("no target names a process or a container");
                stop.run_until_cancelled(targets.changed()).await;
            } else {
                self.ctx
                    .report(Health::healthy("waiting for the first samples"));
                self.run_session(metrics, stop).await?;
            }
        }
        Ok(())
    }

    async fn run_session(
        self: &Arc<Self>,
        metrics: &EbpfMetrics,
        stop: &CancellationToken,
    ) -> Result<(), ComponentError> {
        let output = ScrapeOutput::new(&self.ctx, self.outputs.clone());
        // Forwarding has one interval to finish; further snapshots are dropped, not queued.
        let (sender, mut receiver) = mpsc::channel(1);
        let this = self.clone();
        let token = stop.clone();
        let dropped = metrics.dropped.clone();
        let sampling = tokio::task::spawn_blocking(move || this.sample(&sender, &dropped, &token));
        while let Some((snapshot, times)) = receiver.recv().await {
            self.forward(snapshot, times, &output, metrics, stop).await;
        }

        let ended = sampling.await.map_err(|error| error.to_string())?;
        Ok(ended.inspect_err(|_| {
            metrics.failed.inc();
        })?)
    }

    /// Reads samples until stopped, or until no target is left. Runs on a dedicated thread.
    fn sample(
        &self,
        sender: &mpsc::Sender<(ProfileSnapshot, Times)>,
        dropped: &Counter,
        stop: &CancellationToken,
    ) -> Result<(), String> {
        let arguments = &self.arguments;
        let with_threads = !matches!(arguments.comm.as_str(), "" | "none");
        let mut profiler = Profiler::start(arguments.sample_rate, with_threads)
            .map_err(|error| explain_start_error(&error))?;
        let mut since = Instant::now();

        let pause = profiler.pause().min(PAUSE_MAX);
        loop {
            let targets = self.targets.borrow().clone();
            let is_stopping = stop.is_cancelled() || targets.labels().is_empty();
            profiler.read(|pid, container| targets.find(pid, container).is_some());

            let duration = since.elapsed();
            if is_stopping || duration >= arguments.collect_interval {
                since += duration;
                let snapshot = profiler.take();
                let times = Times {
                    taken: clock::nanoseconds().saturating_sub(duration.as_nanos() as u64),
                    duration: duration.as_nanos() as u64,
                    period: 0,
                };
                if is_stopping {
                    return sender
                        .blocking_send((snapshot, times))
                        .map_err(|error| error.to_string());
                }
                if sender.try_send((snapshot, times)).is_err() {
                    dropped.inc();
                }
            }
            std::thread::sleep(pause);
        }
    }

    async fn forward(
        self: &Arc<Self>,
        snapshot: ProfileSnapshot,
        times: Times,
        output: &ScrapeOutput,
        metrics: &EbpfMetrics,
        stop: &CancellationToken,
    ) {
        metrics.lost.inc_by(snapshot.lost);
        self.ctx.report(snapshot_health(&snapshot));

        let this = self.clone();
        let targets = self.targets.borrow().clone();
        let period = Duration::from_secs(1) / self.arguments.sample_rate;
        let work = move || {
            let encoded = profiles::encode_by_target(
                &snapshot,
                &targets,
                this.arguments.render_options(),
                times,
                period,
            );
            let compress = |encoded: EncodedProfile| {
                (
                    targets.labels()[encoded.target].clone(),
                    encoded.samples,
                    Codec::Gzip.compress(&encoded.profile),
                )
            };
            encoded.into_iter().map(compress).collect::<Vec<_>>()
        };
        // Compression is slow even for small profiles, so always offload it.
        let encoded = match offload(usize::MAX, work).await {
            Ok(encoded) => encoded,
            Err(error) => {
                return self.ctx.report(Health::unhealthy(format!(
                    "failed to encode profiles: {error}"
                )));
            }
        };
        if encoded.is_empty() {
            return;
        }

        let mut profiles = Vec::with_capacity(encoded.len());
        let mut length = 0;
        for (labels, samples, bytes) in encoded {
            metrics.count(labels.get(SERVICE_NAME), samples, &bytes);
            length += bytes.len() as u64;
            let id = String::new();
            let content = ProfileContent::Pprof { id, bytes };
            profiles.push(LabeledProfile { labels, content });
        }

        let count = profiles.len() as u64;
        let batch = Batch {
            context: BatchContext::default(),
            payload: Payload::Pyroscope(PyroscopePayload::new(profiles)),
        };
        let max_wait = self.arguments.collect_interval;
        if let Err(refusal) = output.forward(&batch, length, max_wait, stop).await {
            metrics.dropped.inc_by(count);
            let component = self.ctx.id();
            tracing::error!(%component, "dropping {count} profiles because no downstream component accepted them: {refusal}");
        }
    }
}

/// Derives component health from a snapshot.
fn snapshot_health(snapshot: &ProfileSnapshot) -> Health {
    match snapshot.namespace_problem() {
        Some(problem) => Health::unhealthy(problem),
        None => Health::healthy("collecting CPU samples"),
    }
}

/// Labels of the per-service metrics.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ServiceLabels {
    component_id: String,
    service_name: String,
}

/// The metrics that Alloy's component has, and a counter of dropped samples.
struct EbpfMetrics {
    component_id: String,
    targets: Gauge,
    failed: Counter,
    dropped: Counter,
    lost: Counter,
    profiles: Family<ServiceLabels, Counter>,
    bytes: Family<ServiceLabels, Counter>,
    samples: Family<ServiceLabels, Counter>,
}

impl EbpfMetrics {
    /// Registers the metrics and counts a new session.
    fn new(ctx: &ComponentContext) -> Self {
        let metrics = ctx.services().metrics();
        let sessions = "Number of profiling sessions started";
        counter(ctx, "pyroscope_ebpf_profiling_sessions", sessions).inc();

        Self {
            component_id: ctx.id().to_string(),
            targets: gauge(
                ctx,
                "pyroscope_ebpf_active_targets",
                "Number of targets being profiled",
            ),
            failed: counter(
                ctx,
                "pyroscope_ebpf_profiling_sessions_failing",
                "Number of profiling sessions that failed to start",
            ),
            dropped: counter(
                ctx,
                "pyroscope_ebpf_pprofs_dropped",
                "Number of profiles dropped because no downstream component accepted them before the next collection",
            ),
            lost: counter(
                ctx,
                "corten_profiler_dropped_samples",
                "Number of samples dropped because a buffer was full or the process had exited",
            ),
            profiles: metrics.family("pyroscope_ebpf_pprofs", "Number of profiles collected"),
            bytes: metrics.family(
                "pyroscope_ebpf_pprof_bytes",
                "Total size of the collected profiles in bytes",
            ),
            samples: metrics.family(
                "pyroscope_ebpf_pprof_samples",
                "Number of samples in the collected profiles",
            ),
        }
    }

    fn count(&self, service: Option<&str>, samples: u64, profile: &Bytes) {
        let labels = ServiceLabels {
            component_id: self.component_id.clone(),
            service_name: service.unwrap_or_default().to_owned(),
        };
        self.profiles.get_or_create(&labels).inc();
        self.bytes
            .get_or_create(&labels)
            .inc_by(profile.len() as u64);
        self.samples.get_or_create(&labels).inc_by(samples);
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, warnings};

    use super::*;

    fn sample_snapshot(outside: u64) -> ProfileSnapshot {
        ProfileSnapshot {
            frames: Vec::new(),
            profiles: Vec::new(),
            lost: 0,
            outside,
        }
    }

    #[test]
    fn validates_arguments_like_alloy() {
        for (text, words) in [
            ("sample_rate = 0", "above zero"),
            ("collect_interval = \"1ms\"", "at least a second"),
            ("comm = \"all\"", "invalid comm mode \"all\""),
        ] {
            let decoded = decode::<Arguments>(&format!("forward_to = []\n{text}"));
            let error = decoded.unwrap_err().to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn warns_about_unsupported_options() {
        let found = |text: &str| warnings::<Arguments>(&format!("forward_to = []\n{text}"));
        assert!(found("")[0].contains("python_enabled is true by default"));
        assert!(found("python_enabled = false")[0].contains("ruby_enabled"));
        let all = found("python_enabled = true\nruby_enabled = true\nprobe_links = [\"a\"]");
        assert_eq!(all.len(), 2, "{all:?}");
    }

    #[test]
    fn permission_errors_explain_the_fix() {
        let why = explain_start_error(&std::io::ErrorKind::PermissionDenied.into());
        for word in ["PERFMON", "seccomp", "perf_event_paranoid"] {
            assert!(why.contains(word), "{why}");
        }
        assert!(
            snapshot_health(&sample_snapshot(1))
                .message
                .contains("hostPID")
        );
        assert_eq!(
            snapshot_health(&sample_snapshot(0)).message,
            "collecting CPU samples"
        );
    }
}
