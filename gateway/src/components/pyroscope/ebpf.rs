//! Samples what the processors of this machine work on, and hands on a profile of each target.
//!
//! Clocks of the kernel take the samples, as `perf` has it; no program is loaded into the kernel. The gateway has
//! to run as root, or with the capabilities `PERFMON` and `SYS_PTRACE`, and in the machine's PID namespace.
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

pub mod own;
mod profiles;
mod targets;

use std::{
    io::{Error, ErrorKind},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use common::{
    clock,
    meters::{counter, gauge},
    scrape::outlet::Outlet,
};
use profiler::{Demangle, Profiler, Snapshot};
use profiles::{Look, Made};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};
use protos::pprof::Times;
use syntax::{Object, Value};
use targets::Targets;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{ProfilesReceiver, fanout, labels::SERVICE_NAME};
use crate::{
    batch::{Batch, Codec, Content, Context, Payload, Profile, Pyroscope, offload},
    discovery::Target,
    graph::{self, ComponentContext, Health},
};

/// The longest pause of the thread that reads samples: so long may it take to stop.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// What is measured, and how it is shown.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Who takes the profiles.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    /// Whose processes are profiled: `__process_pid__` names one, `__container_id__` or what
    /// `discovery.kubernetes` and `discovery.docker` say of a container all that are in it.
    #[attr(default)]
    targets: Vec<Target>,
    /// Has no effect: profiles are not joined with the traces of Beyla.
    #[attr(default = "/sys/fs/bpf/")]
    bpf_fs_root: String,
    /// Has no effect, as in Alloy.
    #[attr(default = 64)]
    build_id_cache_size: i64,
    /// Has no effect, as in Alloy.
    #[attr(default)]
    cache_rounds: i64,
    /// How often profiles are handed on.
    #[attr(default = "15s")]
    collect_interval: Duration,
    /// Has no effect, as in Alloy: see `kernel_frames`.
    #[attr(default = true)]
    collect_kernel_profile: bool,
    /// Has no effect, as in Alloy.
    #[attr(default = true)]
    collect_user_profile: bool,
    /// Where the names of threads are: `none`, `label`, `stackframe` or `both`.
    #[attr(default = "none")]
    comm: String,
    /// Has no effect, as in Alloy.
    #[attr(default = 1024)]
    container_id_cache_size: i64,
    /// Which names are looked up here.
    #[block(default)]
    debug_info: DebugInfo,
    /// How much of the names of C++ and Rust is shown: with `none` they are as the linker has them,
    /// `simplified` leaves out all parameters, `templates` only those of functions, `full` nothing.
    #[attr(default = "none")]
    demangle: String,
    /// Whether frames of .NET are wanted. See `python_enabled`.
    #[attr]
    dotnet_enabled: Option<bool>,
    /// Has no effect: functions of Go are always named.
    #[attr(default = true)]
    go_enabled: bool,
    /// Has no effect, as in Alloy.
    #[attr(default)]
    go_table_fallback: bool,
    /// Whether frames of Java are wanted. See `python_enabled`.
    #[attr]
    hotspot_enabled: Option<bool>,
    /// Whether what the kernel does is shown.
    #[attr(default = true)]
    kernel_frames: bool,
    /// Has no effect: without targets nothing is measured anyway.
    #[attr(default)]
    lazy_mode: bool,
    /// Has no effect: there are no probes.
    #[attr(default)]
    load_probe: bool,
    /// Has no effect: no program of eBPF is loaded.
    #[attr(default)]
    no_kernel_version_check: bool,
    /// Has no effect: profiles are not joined with the traces of Beyla.
    #[attr(default = true)]
    obi_process_context_enabled: bool,
    /// Has no effect: only the time on the processor is measured.
    #[attr(default)]
    off_cpu_threshold: f64,
    /// Whether frames of Perl are wanted. See `python_enabled`.
    #[attr]
    perl_enabled: Option<bool>,
    /// Whether frames of PHP are wanted. See `python_enabled`.
    #[attr]
    php_enabled: Option<bool>,
    /// Has no effect, as in Alloy.
    #[attr(default = 32)]
    pid_cache_size: i64,
    /// Whether samples have the number of their process as the label `pid`.
    #[attr(default)]
    pid_label: bool,
    /// Has no effect, as in Alloy.
    #[attr(default = 2048)]
    pid_map_size: i64,
    /// Has no effect: there are no probes.
    #[attr(default)]
    probe_links: Vec<String>,
    /// Whether frames of Python are wanted. They are shown as those of the interpreter; functions have names if
    /// the process writes them to `/tmp/perf-PID.map`.
    #[attr]
    python_enabled: Option<bool>,
    /// Whether functions without a name are shown by their address; else by their binary alone.
    #[attr(default)]
    reporter_unsymbolized_stubs: bool,
    /// Whether frames of Ruby are wanted. See `python_enabled`.
    #[attr]
    ruby_enabled: Option<bool>,
    /// Has no effect, as in Alloy.
    #[attr(default = 8)]
    same_file_cache_size: i64,
    /// How many samples are taken in a second, on each processor that works.
    #[attr(default = 19)]
    sample_rate: u32,
    /// Has no effect: names are looked up where they are.
    #[attr(default = "/tmp/symb-cache")]
    symb_cache_path: String,
    /// Has no effect: names are looked up where they are.
    #[attr(default = 2048)]
    symb_cache_size: i64,
    /// Has no effect, as in Alloy.
    #[attr(default = 16384)]
    symbols_map_size: i64,
    /// Whether processes are left out that are in no target. Else they are one together, whose service is
    /// `ebpf/unspecified`.
    #[attr(default = true)]
    targets_only: bool,
    /// Has no effect: there are no probes.
    #[attr(default)]
    u_probe_links: Vec<String>,
    /// Whether frames of Node.js are wanted. See `python_enabled`.
    #[attr]
    v8_enabled: Option<bool>,
    /// Has no effect.
    #[attr(default)]
    verbose_mode: bool,
}

/// Which names are looked up here.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DebugInfo {
    /// Has no effect: no files are sent.
    #[attr(default = 262144)]
    cache_size: i64,
    /// Whether functions get their names here. Else Pyroscope has to know the binaries.
    #[attr(default = true)]
    on_target_symbolization: bool,
    /// Has no effect: no files are sent.
    #[attr(default = 256)]
    queue_size: i64,
    /// Has no effect: no files are sent.
    #[attr(default)]
    strip_text_section: bool,
    /// Has no effect: no files are sent.
    #[attr(default)]
    upload: bool,
    /// Has no effect: no files are sent.
    #[attr(default = 16)]
    worker_num: i64,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.collect_interval < Duration::from_secs(1) {
            return Err(("collect_interval", "must be at least a second".to_owned()));
        }
        if self.sample_rate == 0 {
            return Err(("sample_rate", "must be above zero".to_owned()));
        }
        const MODES: [&str; 5] = ["", "none", "label", "stackframe", "both"];
        if !MODES.contains(&&*self.comm) {
            let why = format!(
                "invalid comm mode {:?}, valid values are: \"none\", \"label\", \"stackframe\", \"both\"",
                self.comm
            );
            return Err(("comm", why));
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
        // One sentence does for all of them.
        let no_interpreters = "has no effect: frames of Python, Ruby, Perl, PHP, Java, Node.js and \
                               .NET are shown as those of the interpreter";
        let wanted = interpreters
            .into_iter()
            .find(|(_, wanted)| *wanted == Some(true))
            .map(|(name, _)| (name, no_interpreters));
        let no_probes = "has no effect: profiles are of the time on the processor alone";
        let rest = [
            (
                "go_enabled",
                !self.go_enabled,
                "has no effect: functions of Go are always named",
            ),
            ("load_probe", self.load_probe, no_probes),
            ("off_cpu_threshold", self.off_cpu_threshold > 0.0, no_probes),
            ("probe_links", !self.probe_links.is_empty(), no_probes),
            ("u_probe_links", !self.u_probe_links.is_empty(), no_probes),
            (
                "debug_info",
                self.debug_info.upload,
                "has no effect with upload: upload debug information to Pyroscope itself",
            ),
        ];
        let rest = rest.into_iter().filter(|(_, is_set, _)| *is_set);
        let rest = rest.map(|(name, _, why)| (name, why));
        let all = wanted.into_iter().chain(rest);
        all.map(|(name, why)| (name, why.to_owned())).collect()
    }

    fn look(&self) -> Look {
        Look {
            demangle: match self.demangle.as_str() {
                "none" => Demangle::None,
                "simplified" => Demangle::Simplified,
                "templates" => Demangle::Templates,
                // Alloy takes anything else for it.
                _ => Demangle::Full,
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

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// The profiler of one configuration.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    targets: Targets,
    ctx: ComponentContext,
}

/// What an instance leaves to the next: targets come and go, and the clocks go on.
#[derive(Default)]
struct Kept(Mutex<Option<Sampling>>);

/// Clocks that run.
struct Sampling {
    profiler: Profiler,
    rate: u32,
    with_threads: bool,
    /// When profiles were made last.
    since: Instant,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self {
            targets: Targets::new(&arguments.targets, !arguments.targets_only),
            arguments,
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let all = self.targets.labels().iter();
        let all = all.map(|labels| {
            let labels = labels.iter();
            let labels = labels.map(|(name, value)| (name, Value::from(value)));
            let mut shown = Object::default();
            shown.insert("labels", Value::object(labels));
            ("target", shown)
        });
        all.collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (id, useless) = (self.ctx.id(), self.targets.useless);
        if useless > 0 {
            tracing::warn!(
                component = %id,
                "{useless} targets name neither a process nor a container, and are left out"
            );
        }
        let meters = Meters::new(&self.ctx);
        meters.targets.set(self.targets.labels().len() as i64);
        let kept: Arc<Kept> = self.ctx.reload_state();
        if self.targets.labels().is_empty() {
            kept.put(None);
            stop.cancelled().await;
            return Ok(());
        }
        let outlet = Outlet::new(&self.ctx, fanout(&self.arguments.forward_to).of(&self.ctx));
        // Who hands on has until the next interval; what comes earlier is dropped, not piled up.
        let (sender, mut receiver) = mpsc::channel(1);
        let (this, token, dropped) = (self.clone(), stop.clone(), meters.dropped.clone());
        let sampling =
            tokio::task::spawn_blocking(move || this.sample(&kept, &sender, &dropped, &token));
        while let Some((taken, times)) = receiver.recv().await {
            self.forward(taken, times, &outlet, &meters, &stop).await;
        }
        let ended = sampling.await.map_err(|error| error.to_string())?;
        ended.inspect_err(|_| {
            meters.failed.inc();
        })
    }
}

impl Component {
    /// Reads what the clocks say until told to stop. Runs on a thread of its own.
    fn sample(
        &self,
        kept: &Kept,
        sender: &mpsc::Sender<(Snapshot, Times)>,
        dropped: &Counter,
        stop: &CancellationToken,
    ) -> Result<(), String> {
        let arguments = &self.arguments;
        let with_threads = !matches!(arguments.comm.as_str(), "" | "none");
        let left = kept
            .put(None)
            .filter(|left| left.rate == arguments.sample_rate && left.with_threads == with_threads);
        let mut sampling = match left {
            Some(left) => left,
            None => Sampling {
                profiler: Profiler::start(arguments.sample_rate, with_threads)
                    .map_err(|error| explain(&error))?,
                rate: arguments.sample_rate,
                with_threads,
                since: Instant::now(),
            },
        };
        let pause = sampling.profiler.pause().min(PAUSE_MAX);
        while !stop.is_cancelled() {
            sampling
                .profiler
                .read(|pid, container| self.targets.find(pid, container).is_some());
            let duration = sampling.since.elapsed();
            if duration >= arguments.collect_interval {
                sampling.since += duration;
                let taken = sampling.profiler.take();
                let times = Times {
                    taken: clock::nanoseconds().saturating_sub(duration.as_nanos() as u64),
                    duration: duration.as_nanos() as u64,
                    period: 0,
                };
                if sender.try_send((taken, times)).is_err() {
                    dropped.inc();
                }
            }
            std::thread::sleep(pause);
        }
        kept.put(Some(sampling));
        Ok(())
    }

    async fn forward(
        self: &Arc<Self>,
        taken: Snapshot,
        times: Times,
        outlet: &Outlet,
        meters: &Meters,
        stop: &CancellationToken,
    ) {
        meters.lost.inc_by(taken.lost);
        self.ctx.report(health(&taken));
        let this = self.clone();
        let period = Duration::from_secs(1) / self.arguments.sample_rate;
        let work = move || {
            let made = profiles::make(&taken, &this.targets, this.arguments.look(), times, period);
            let pack = |made: Made| {
                (
                    made.target,
                    made.samples,
                    Codec::Gzip.compress(&made.profile),
                )
            };
            made.into_iter().map(pack).collect::<Vec<_>>()
        };
        // However small they are, to compress them takes a while.
        let Ok(made) = offload(usize::MAX, work).await else {
            return;
        };
        if made.is_empty() {
            return;
        }
        let mut profiles = Vec::with_capacity(made.len());
        let mut length = 0;
        for (target, samples, bytes) in made {
            let labels = self.targets.labels()[target].clone();
            meters.count(labels.get(SERVICE_NAME), samples, &bytes);
            length += bytes.len() as u64;
            let id = String::new();
            let content = Content::Pprof { id, bytes };
            profiles.push(Profile { labels, content });
        }
        let count = profiles.len() as u64;
        let batch = Batch {
            context: Context::default(),
            payload: Payload::Pyroscope(Pyroscope::new(profiles)),
        };
        let patience = self.arguments.collect_interval;
        if let Err(refusal) = outlet.forward(&batch, length, patience, stop).await {
            meters.dropped.inc_by(count);
            let component = self.ctx.id();
            tracing::error!(%component, "{count} profiles are dropped, no component accepted them: {refusal}");
        }
    }
}

impl Kept {
    /// Leaves this, and gives back what was there.
    fn put(&self, sampling: Option<Sampling>) -> Option<Sampling> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *kept, sampling)
    }
}

/// Why the clocks do not run, and what to do.
fn explain(error: &Error) -> String {
    let what = "the processors cannot be sampled";
    match error.kind() {
        ErrorKind::PermissionDenied => format!(
            "{what}: {error}. Run as root, or with the capabilities PERFMON and SYS_PTRACE, and with a seccomp \
             profile that allows perf_event_open; or set the sysctl kernel.perf_event_paranoid to 0"
        ),
        _ => format!("{what}: {error}. The kernel has to have perf events"),
    }
}

/// How it is, by what was seen.
fn health(taken: &Snapshot) -> Health {
    match taken.outside > 0 && taken.profiles.is_empty() {
        true => Health::unhealthy(
            "the processes that work are in another PID namespace: run in that of the machine \
             (hostPID: true in Kubernetes, --pid=host in Docker)",
        ),
        false => Health::healthy("samples are taken"),
    }
}

/// What is counted for each service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ServiceLabels {
    component_id: String,
    service_name: String,
}

/// Alloy's metrics of this component, and one for samples.
struct Meters {
    component_id: String,
    targets: Gauge,
    failed: Counter,
    dropped: Counter,
    lost: Counter,
    profiles: Family<ServiceLabels, Counter>,
    bytes: Family<ServiceLabels, Counter>,
    samples: Family<ServiceLabels, Counter>,
}

impl Meters {
    /// Counts a session, too.
    fn new(ctx: &ComponentContext) -> Self {
        let metrics = ctx.services().metrics();
        let sessions = "Times that sampling began";
        counter(ctx, "pyroscope_ebpf_profiling_sessions", sessions).inc();
        Self {
            component_id: ctx.id().to_string(),
            targets: gauge(
                ctx,
                "pyroscope_ebpf_active_targets",
                "Targets that are sampled",
            ),
            failed: counter(
                ctx,
                "pyroscope_ebpf_profiling_sessions_failing",
                "Times that sampling could not begin",
            ),
            dropped: counter(
                ctx,
                "pyroscope_ebpf_pprofs_dropped",
                "Profiles that no component accepted before the next were due",
            ),
            lost: counter(
                ctx,
                "corten_profiler_dropped_samples",
                "Samples that found no room, or whose process had ended",
            ),
            profiles: metrics.family("pyroscope_ebpf_pprofs", "Profiles that were made"),
            bytes: metrics.family("pyroscope_ebpf_pprof_bytes", "Bytes of profiles"),
            samples: metrics.family("pyroscope_ebpf_pprof_samples", "Samples in profiles"),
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
    use common::testing::{decode, warnings};

    use super::*;

    fn taken(outside: u64) -> Snapshot {
        Snapshot {
            frames: Vec::new(),
            profiles: Vec::new(),
            lost: 0,
            outside,
        }
    }

    #[test]
    fn arguments_are_checked_in_alloys_words() {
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
    fn what_is_not_shown_is_said() {
        let found = |text: &str| warnings::<Arguments>(&format!("forward_to = []\n{text}"));
        assert!(found("").is_empty());
        assert!(found("python_enabled = false").is_empty());
        let all = found("python_enabled = true\nruby_enabled = true\nprobe_links = [\"a\"]");
        assert_eq!(all.len(), 2, "{all:?}");
    }

    #[test]
    fn who_may_not_sample_is_told_what_to_set() {
        let why = explain(&ErrorKind::PermissionDenied.into());
        for word in ["PERFMON", "seccomp", "perf_event_paranoid"] {
            assert!(why.contains(word), "{why}");
        }
        assert!(health(&taken(1)).message.contains("hostPID"));
        assert_eq!(health(&taken(0)).message, "samples are taken");
    }
}
