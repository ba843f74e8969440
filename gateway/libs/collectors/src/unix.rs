//! Collects host metrics from `/proc` and `/sys`, named as in `node_exporter`.
//!
//! Each collector is a function in the `COLLECTORS` table. A failing collector sets its
//! `node_scrape_collector_success` to 0 and does not affect the others.

mod bcache;
mod bcachefs;
mod cpu;
mod dbus;
mod disk;
mod drbd;
mod drm;
mod ethtool;
mod filesystem;
mod hardware;
mod hwmon;
mod kernel;
mod lnstat;
mod logind;
mod memory;
mod mountstats;
mod multipath;
mod netdev;
mod netlink;
mod network;
mod nfs;
mod ntp;
mod nvmesubsystem;
mod pcidevice;
mod perf;
mod processes;
mod qdisc;
mod routes;
mod runit;
mod slabinfo;
mod storage;
mod supervisord;
mod swap;
mod systemd;
#[cfg(test)]
mod testing;
mod textfile;
mod timex;
mod wifi;
mod xfrm;
mod xfs;
mod zfs;
mod zoneinfo;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    io,
    path::PathBuf,
    process::Output,
    sync::atomic::AtomicU64,
    time::Duration,
};

use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use tokio::{
    process::Command,
    runtime::Handle,
    time::{Instant, timeout},
};

pub use self::ntp::NtpOptions;
pub use self::perf::PerfOptions;
pub use self::supervisord::{SupervisorClient, SupervisorError};
pub use crate::files::HostPaths;
use crate::{dial::LIMIT, mounts::PendingMounts, page::ExpositionWriter};

/// Options of the host collectors. A filter without patterns matches everything.
#[derive(Clone, Debug, Default)]
pub struct UnixOptions {
    /// Where the host's filesystems are mounted.
    pub paths: HostPaths,
    /// The enabled collectors.
    pub collectors: BTreeSet<&'static str>,
    /// Selects the devices of `arp`.
    pub arp: NameFilter,
    /// Whether `bcache` reads the expensive priority statistics.
    pub bcache_priority_stats: bool,
    /// Whether `cpu` exposes guest time.
    pub cpu_guest: bool,
    /// Whether `cpu` exposes models, cache sizes and frequencies.
    pub cpu_info: bool,
    /// Selects the flags that `cpu` exposes.
    pub cpu_flags: Option<Regex>,
    /// Selects the bugs that `cpu` exposes.
    pub cpu_bugs: Option<Regex>,
    /// Selects the devices of `diskstats`.
    pub disks: NameFilter,
    /// Selects the devices of `ethtool`.
    pub ethtool_devices: NameFilter,
    /// Selects the statistics of `ethtool`.
    pub ethtool_metrics: NameFilter,
    /// Selects the filesystem types of `filesystem`.
    pub filesystem_types: NameFilter,
    /// Selects the mount points of `filesystem`.
    pub mount_points: NameFilter,
    /// How long a mount may take to respond before it is marked as stuck.
    pub mount_timeout: Duration,
    /// Selects the chips of `hwmon`.
    pub chips: NameFilter,
    /// The backend labels of `ipvs`.
    pub ipvs_labels: Vec<String>,
    /// Selects the devices of `netclass`.
    pub netclass: NameFilter,
    /// Whether `netclass` omits negative speeds.
    pub netclass_ignore_invalid_speed: bool,
    /// Selects the devices of `netdev`.
    pub netdev: NameFilter,
    /// Whether `netdev` exposes IP addresses.
    pub netdev_address_info: bool,
    /// Selects the fields of `netstat`.
    pub netstat_fields: NameFilter,
    /// The server and the limits of `ntp`.
    pub ntp: NtpOptions,
    /// The events that `perf` counts.
    pub perf: PerfOptions,
    /// Selects the power supplies of `powersupplyclass`.
    pub power_supplies: NameFilter,
    /// The service directory of `runit`.
    pub runit_directory: PathBuf,
    /// The server that `supervisord` queries.
    pub supervisor: Option<SupervisorClient>,
    /// The numeric parameters of `sysctl`.
    pub sysctl: Vec<String>,
    /// The string parameters of `sysctl`.
    pub sysctl_info: Vec<String>,
    /// Selects the units of `systemd`.
    pub units: NameFilter,
    /// Whether `systemd` exposes service restart counts.
    pub unit_restarts: bool,
    /// Whether `systemd` exposes unit start times.
    pub unit_start_times: bool,
    /// Whether `systemd` exposes task counts.
    pub unit_tasks: bool,
    /// Selects the devices of `tapestats`.
    pub tapes: NameFilter,
    /// The directories of `textfile`, as glob patterns.
    pub textfile_directories: Vec<String>,
    /// Selects the fields of `vmstat`.
    pub vmstat_fields: NameFilter,
}

/// Selects names by regular expression.
#[derive(Clone, Debug, Default)]
pub struct NameFilter {
    /// Names that match are rejected.
    pub exclude: Option<Regex>,
    /// If set, only names that match are accepted.
    pub include: Option<Regex>,
}

impl NameFilter {
    fn matches(&self, name: &str) -> bool {
        let is = |pattern: &Regex| pattern.is_match(name);
        !self.exclude.as_ref().is_some_and(is) && self.include.as_ref().is_none_or(is)
    }
}

/// The reason a collector produced no metrics.
#[derive(Debug)]
enum CollectError {
    /// The host lacks the kernel module or hardware. This is not logged.
    NoData,
    /// An unexpected failure.
    Failed(String),
}

impl CollectError {
    /// Reports any error as a failure, including a missing file. For collectors that were enabled
    /// explicitly.
    fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }

    /// Like [`Self::failed`], with the location added to the message.
    fn at(location: impl Display, reason: &impl Display) -> Self {
        Self::Failed(format!("{location}: {reason}"))
    }
}

impl From<io::Error> for CollectError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::NoData,
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Blocks until `future` completes or times out.
fn block_on<T>(future: impl Future<Output = Result<T, CollectError>>) -> Result<T, CollectError> {
    Handle::try_current()
        .map_err(CollectError::failed)?
        .block_on(with_timeout(future))
}

/// Runs a program and captures its output. The program is killed if the future is dropped.
async fn run_program(program: &str, arguments: &[&str]) -> Result<Output, CollectError> {
    let mut command = Command::new(program);
    let output = command.args(arguments).kill_on_drop(true).output().await;
    output.map_err(|error| CollectError::at(format_args!("failed to run {program}"), &error))
}

async fn with_timeout<T>(
    future: impl Future<Output = Result<T, CollectError>>,
) -> Result<T, CollectError> {
    let timed_out = |_| CollectError::Failed(format!("timed out after {LIMIT:?}"));
    timeout(LIMIT, future).await.map_err(timed_out)?
}

type Collect = fn(&UnixCollector, &mut ExpositionWriter) -> Result<(), CollectError>;

/// An entry of the collector table.
struct CollectorEntry {
    name: &'static str,
    is_default: bool,
    collect: Collect,
}

const fn on(name: &'static str, collect: Collect) -> CollectorEntry {
    CollectorEntry {
        name,
        is_default: true,
        collect,
    }
}

const fn off(name: &'static str, collect: Collect) -> CollectorEntry {
    CollectorEntry {
        name,
        is_default: false,
        collect,
    }
}

const COLLECTORS: &[CollectorEntry] = &[
    on("arp", network::collect_arp),
    on("bcache", bcache::collect_bcache),
    on("bcachefs", bcachefs::collect_bcachefs),
    on("bonding", network::collect_bonding),
    on("btrfs", storage::collect_btrfs),
    off("buddyinfo", memory::collect_buddyinfo),
    off("cgroups", kernel::collect_cgroups),
    on("conntrack", network::collect_conntrack),
    on("cpu", cpu::collect_cpu),
    off("cpu_vulnerabilities", cpu::collect_vulnerabilities),
    on("cpufreq", cpu::collect_frequencies),
    on("diskstats", disk::collect_diskstats),
    on("dmi", hardware::collect_dmi),
    on("dmmultipath", multipath::collect_multipath),
    off("drbd", drbd::collect_drbd),
    off("drm", drm::collect_drm),
    on("edac", hardware::collect_edac),
    on("entropy", kernel::collect_entropy),
    off("ethtool", ethtool::collect_ethtool),
    on("fibrechannel", storage::collect_fibrechannel),
    on("filefd", kernel::collect_filefd),
    on("filesystem", filesystem::collect_filesystem),
    on("hwmon", hwmon::collect_hwmon),
    on("infiniband", storage::collect_infiniband),
    off("interrupts", kernel::collect_interrupts),
    on("ipvs", network::collect_ipvs),
    on("kernel_hung", kernel::hung_tasks),
    off("ksmd", memory::collect_ksmd),
    off("lnstat", lnstat::collect_lnstat),
    on("loadavg", kernel::collect_loadavg),
    off("logind", logind::collect_logind),
    on("mdadm", storage::collect_mdadm),
    on("meminfo", memory::collect_meminfo),
    off("meminfo_numa", memory::collect_numa),
    off("mountstats", mountstats::collect_mountstats),
    on("netclass", netdev::collect_netclass),
    on("netdev", netdev::collect_netdev),
    on("netstat", network::collect_netstat),
    off("network_route", routes::collect_routes),
    on("nfs", nfs::collect_client),
    on("nfsd", nfs::collect_server),
    off("ntp", ntp::collect_ntp),
    on("nvme", storage::collect_nvme),
    off("nvmesubsystem", nvmesubsystem::collect_nvmesubsystem),
    on("os", kernel::collect_os),
    off("pcidevice", pcidevice::collect_pcidevice),
    off("perf", perf::collect_perf),
    on("powersupplyclass", hardware::collect_power_supplies),
    on("pressure", memory::collect_pressure),
    off("processes", processes::collect_processes),
    off("qdisc", qdisc::collect_qdisc),
    on("rapl", hardware::collect_rapl),
    off("runit", runit::collect_runit),
    on("schedstat", kernel::collect_schedstat),
    on("selinux", kernel::collect_selinux),
    off("slabinfo", slabinfo::collect_slabinfo),
    on("sockstat", network::collect_sockstat),
    off("softirqs", kernel::collect_softirqs),
    on("softnet", network::collect_softnet),
    on("stat", kernel::collect_stat),
    off("supervisord", supervisord::collect_supervisord),
    off("swap", swap::collect_swap),
    off("sysctl", kernel::collect_sysctl),
    off("systemd", systemd::collect_systemd),
    on("tapestats", storage::collect_tapestats),
    off("tcpstat", network::collect_tcpstat),
    on("textfile", textfile::collect_textfile),
    on("thermal_zone", hardware::collect_thermal_zones),
    on("time", kernel::collect_time),
    on("timex", timex::collect_timex),
    on("udp_queues", network::collect_udp_queues),
    on("uname", kernel::collect_uname),
    on("vmstat", memory::collect_vmstat),
    on("watchdog", hardware::collect_watchdogs),
    off("wifi", wifi::collect_wifi),
    off("xfrm", xfrm::collect_xfrm),
    on("xfs", xfs::collect_xfs),
    on("zfs", zfs::collect_zfs),
    off("zoneinfo", zoneinfo::collect_zoneinfo),
];

/// Returns the names of all collectors.
pub fn collectors() -> impl Iterator<Item = &'static str> {
    COLLECTORS.iter().map(|collector| collector.name)
}

/// Returns the names of the collectors that are enabled by default.
pub fn default_collectors() -> impl Iterator<Item = &'static str> {
    let chosen = COLLECTORS.iter().filter(|collector| collector.is_default);
    chosen.map(|collector| collector.name)
}

/// Collects host metrics.
#[derive(Debug, Default)]
pub struct UnixCollector {
    options: UnixOptions,
    /// The last CPU times, which keep counters monotonic when the kernel's go backwards.
    cpu: Mutex<cpu::CpuTimes>,
    /// How often the kernel has reported an impossible clock offset.
    clock_overflows: AtomicU64,
    /// The end of the day of the last leap second announced to `ntp`, in Unix seconds.
    leap_midnight: Mutex<f64>,
    mounts: PendingMounts,
    perf: Mutex<perf::PerfCounters>,
    /// The last logged error of each collector, so that repeats are not logged.
    error_log: Mutex<BTreeMap<&'static str, String>>,
}

impl UnixCollector {
    /// Creates the collector.
    pub fn new(options: UnixOptions) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// Writes the current metrics. Blocks on the kernel and on servers, so call it from one of the
    /// runtime's blocking threads.
    pub fn collect(&self, exposition: &mut Exposition) {
        let mut page = ExpositionWriter::new(exposition);
        let chosen = &self.options.collectors;
        for collector in COLLECTORS
            .iter()
            .filter(|collector| chosen.contains(collector.name))
        {
            let started_at = Instant::now();
            let result = (collector.collect)(self, &mut page);
            let labels = [("collector", collector.name)];
            page.gauge(
                "node_scrape_collector_duration_seconds",
                "Time the collector took in seconds.",
                &labels,
                started_at.elapsed().as_secs_f64(),
            );
            page.gauge(
                "node_scrape_collector_success",
                "Whether the collector succeeded.",
                &labels,
                f64::from(u8::from(result.is_ok())),
            );
            self.log_error(collector.name, result.err());
        }
    }

    /// The current errors, by collector.
    pub fn errors(&self) -> Vec<(&'static str, String)> {
        self.error_log.lock().clone().into_iter().collect()
    }

    fn log_error(&self, collector: &'static str, error: Option<CollectError>) {
        let mut logged = self.error_log.lock();
        match error {
            None => drop(logged.remove(collector)),
            Some(CollectError::NoData) => {}
            Some(CollectError::Failed(reason)) => {
                if logged.get(collector) != Some(&reason) {
                    tracing::warn!(collector, "collector failed: {reason}");
                    logged.insert(collector, reason);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hung_program_times_out() {
        let error = with_timeout(run_program("sleep", &["3600"]))
            .await
            .unwrap_err();
        assert!(matches!(error, CollectError::Failed(reason) if reason == "timed out after 4s"));
    }

    #[test]
    fn table_is_sorted_and_defaults_collect_this_host() {
        let names: Vec<&str> = collectors().collect();
        assert!(names.is_sorted(), "{names:?}");
        let unix = UnixCollector::new(UnixOptions {
            collectors: default_collectors().collect(),
            mount_timeout: Duration::from_secs(5),
            ..UnixOptions::default()
        });
        let mut page = Exposition::new();
        unix.collect(&mut page);
        let text = page.finish();
        for wanted in [
            "node_cpu_seconds_total{cpu=\"0\",mode=\"idle\"}",
            "node_memory_MemTotal_bytes ",
            "node_load1 ",
            "node_uname_info{",
            "node_filesystem_size_bytes{",
            "node_scrape_collector_success{collector=\"stat\"} 1",
        ] {
            assert!(text.contains(wanted), "{wanted} is missing in {text}");
        }
    }
}
