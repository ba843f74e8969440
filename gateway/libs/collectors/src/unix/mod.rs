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
    fn failed(why: impl Display) -> Self {
        Self::Failed(why.to_string())
    }

    /// Like [`Self::failed`], with the location added to the message.
    fn at(place: impl Display, why: &impl Display) -> Self {
        Self::Failed(format!("{place}: {why}"))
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

/// Blocks until `answer` completes or times out.
fn block_on<T>(answer: impl Future<Output = Result<T, CollectError>>) -> Result<T, CollectError> {
    Handle::try_current()
        .map_err(CollectError::failed)?
        .block_on(with_timeout(answer))
}

/// Runs a program and captures its output. The program is killed if the future is dropped.
async fn output(program: &str, arguments: &[&str]) -> Result<Output, CollectError> {
    let mut command = Command::new(program);
    let output = command.args(arguments).kill_on_drop(true).output().await;
    output.map_err(|error| CollectError::at(format_args!("failed to run {program}"), &error))
}

async fn with_timeout<T>(
    answer: impl Future<Output = Result<T, CollectError>>,
) -> Result<T, CollectError> {
    let late = |_| CollectError::Failed(format!("timed out after {LIMIT:?}"));
    timeout(LIMIT, answer).await.map_err(late)?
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
    on("arp", network::arp),
    on("bcache", bcache::bcache),
    on("bcachefs", bcachefs::bcachefs),
    on("bonding", network::bonding),
    on("btrfs", storage::btrfs),
    off("buddyinfo", memory::buddyinfo),
    off("cgroups", kernel::cgroups),
    on("conntrack", network::conntrack),
    on("cpu", cpu::cpu),
    off("cpu_vulnerabilities", cpu::vulnerabilities),
    on("cpufreq", cpu::frequencies),
    on("diskstats", disk::diskstats),
    on("dmi", hardware::dmi),
    on("dmmultipath", multipath::multipath),
    off("drbd", drbd::drbd),
    off("drm", drm::drm),
    on("edac", hardware::edac),
    on("entropy", kernel::entropy),
    off("ethtool", ethtool::ethtool),
    on("fibrechannel", storage::fibrechannel),
    on("filefd", kernel::filefd),
    on("filesystem", filesystem::filesystem),
    on("hwmon", hwmon::hwmon),
    on("infiniband", storage::infiniband),
    off("interrupts", kernel::interrupts),
    on("ipvs", network::ipvs),
    on("kernel_hung", kernel::hung_tasks),
    off("ksmd", memory::ksmd),
    off("lnstat", lnstat::lnstat),
    on("loadavg", kernel::loadavg),
    off("logind", logind::logind),
    on("mdadm", storage::mdadm),
    on("meminfo", memory::meminfo),
    off("meminfo_numa", memory::numa),
    off("mountstats", mountstats::mountstats),
    on("netclass", netdev::netclass),
    on("netdev", netdev::netdev),
    on("netstat", network::netstat),
    off("network_route", routes::routes),
    on("nfs", nfs::client),
    on("nfsd", nfs::server),
    off("ntp", ntp::ntp),
    on("nvme", storage::nvme),
    off("nvmesubsystem", nvmesubsystem::nvmesubsystem),
    on("os", kernel::os),
    off("pcidevice", pcidevice::pcidevice),
    off("perf", perf::perf),
    on("powersupplyclass", hardware::power_supplies),
    on("pressure", memory::pressure),
    off("processes", processes::processes),
    off("qdisc", qdisc::qdisc),
    on("rapl", hardware::rapl),
    off("runit", runit::runit),
    on("schedstat", kernel::schedstat),
    on("selinux", kernel::selinux),
    off("slabinfo", slabinfo::slabinfo),
    on("sockstat", network::sockstat),
    off("softirqs", kernel::softirqs),
    on("softnet", network::softnet),
    on("stat", kernel::stat),
    off("supervisord", supervisord::supervisord),
    off("swap", swap::swap),
    off("sysctl", kernel::sysctl),
    off("systemd", systemd::systemd),
    on("tapestats", storage::tapestats),
    off("tcpstat", network::tcpstat),
    on("textfile", textfile::textfile),
    on("thermal_zone", hardware::thermal_zones),
    on("time", kernel::time),
    on("timex", timex::timex),
    on("udp_queues", network::udp_queues),
    on("uname", kernel::uname),
    on("vmstat", memory::vmstat),
    on("watchdog", hardware::watchdogs),
    off("wifi", wifi::wifi),
    off("xfrm", xfrm::xfrm),
    on("xfs", xfs::xfs),
    on("zfs", zfs::zfs),
    off("zoneinfo", zoneinfo::zoneinfo),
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
    said: Mutex<BTreeMap<&'static str, String>>,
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
            let begun = Instant::now();
            let result = (collector.collect)(self, &mut page);
            let labels = [("collector", collector.name)];
            page.gauge(
                "node_scrape_collector_duration_seconds",
                "Time the collector took in seconds.",
                &labels,
                begun.elapsed().as_secs_f64(),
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

    fn log_error(&self, collector: &'static str, error: Option<CollectError>) {
        let mut said = self.said.lock();
        match error {
            None => drop(said.remove(collector)),
            Some(CollectError::NoData) => {}
            Some(CollectError::Failed(why)) => {
                if said.get(collector) != Some(&why) {
                    tracing::warn!(collector, "collector failed: {why}");
                    said.insert(collector, why);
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
        let error = with_timeout(output("sleep", &["3600"])).await.unwrap_err();
        assert!(matches!(error, CollectError::Failed(why) if why == "timed out after 4s"));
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
