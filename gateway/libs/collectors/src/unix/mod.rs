//! The machine: what the kernel shows under `/proc` and `/sys`, with the names of the node exporter.
//!
//! A collector is a function in the table below. It writes what it finds; one that fails says so in
//! `node_scrape_collector_success`, and the others go on.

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
    sync::{Mutex, PoisonError, atomic::AtomicU64},
    time::Duration,
};

use protos::prometheus::exposition::Exposition;
use regex::Regex;
use tokio::{
    process::Command,
    runtime::Handle,
    time::{Instant, timeout},
};

pub use self::{ntp::NtpOptions, perf::PerfOptions, supervisord::Supervisor};
pub use crate::files::Paths;
use crate::{dial::LIMIT, mounts::Mounts, page::Page};

/// What can be set. An absent pattern leaves nothing out, and takes everything.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Where the machine's file systems are seen from here.
    pub paths: Paths,
    /// The collectors that run.
    pub collectors: BTreeSet<&'static str>,
    /// Devices of `arp`.
    pub arp: Filter,
    /// Whether `bcache` reads what is expensive.
    pub bcache_priority_stats: bool,
    /// Whether `cpu` shows the time of guests.
    pub cpu_guest: bool,
    /// Whether `cpu` shows models, caches and frequencies.
    pub cpu_info: bool,
    /// Flags that `cpu` shows.
    pub cpu_flags: Option<Regex>,
    /// Bugs that `cpu` shows.
    pub cpu_bugs: Option<Regex>,
    /// Devices of `diskstats`.
    pub disks: Filter,
    /// Devices of `ethtool`.
    pub ethtool_devices: Filter,
    /// Statistics of `ethtool`.
    pub ethtool_metrics: Filter,
    /// Types of file systems that are left out.
    pub filesystem_types: Filter,
    /// Mount points that are left out.
    pub mount_points: Filter,
    /// How long a mount may take to answer, before it is left alone.
    pub mount_timeout: Duration,
    /// Chips of `hwmon`.
    pub chips: Filter,
    /// Labels of `ipvs`.
    pub ipvs_labels: Vec<String>,
    /// Devices of `netclass`.
    pub netclass: Filter,
    /// Whether a speed below zero is left out.
    pub netclass_ignore_invalid_speed: bool,
    /// Devices of `netdev`.
    pub netdev: Filter,
    /// Whether `netdev` exposes IP addresses.
    pub netdev_address_info: bool,
    /// Fields of `netstat`.
    pub netstat_fields: Filter,
    /// The server and the limits of `ntp`.
    pub ntp: NtpOptions,
    /// What `perf` counts.
    pub perf: PerfOptions,
    /// Supplies of `powersupplyclass`.
    pub power_supplies: Filter,
    /// The folder with the services of `runit`.
    pub runit_directory: PathBuf,
    /// Who `supervisord` asks.
    pub supervisor: Option<Supervisor>,
    /// Names of `sysctl`: numbers.
    pub sysctl: Vec<String>,
    /// Names of `sysctl`: texts.
    pub sysctl_info: Vec<String>,
    /// Units of `systemd`.
    pub units: Filter,
    /// Whether `systemd` shows how often services were restarted.
    pub unit_restarts: bool,
    /// Whether `systemd` shows when units became active.
    pub unit_start_times: bool,
    /// Whether `systemd` shows how many tasks units have.
    pub unit_tasks: bool,
    /// Devices of `tapestats`.
    pub tapes: Filter,
    /// The folders of `textfile`, as patterns.
    pub textfile_directories: Vec<String>,
    /// Fields of `vmstat`.
    pub vmstat_fields: Filter,
}

/// Which names are shown.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Names that are not.
    pub exclude: Option<Regex>,
    /// The only ones that are.
    pub include: Option<Regex>,
}

impl Filter {
    fn takes(&self, name: &str) -> bool {
        let is = |pattern: &Regex| pattern.is_match(name);
        !self.exclude.as_ref().is_some_and(is) && self.include.as_ref().is_none_or(is)
    }
}

/// Why a collector has nothing to show.
#[derive(Debug)]
enum Fault {
    /// This machine has none of it: no module, no such hardware. Nobody needs to hear of that.
    Absent,
    /// Something is not as it should be.
    Failed(String),
}

impl Fault {
    /// Who has asked for a collector needs to hear also that its file is not there.
    fn failed(why: impl Display) -> Self {
        Self::Failed(why.to_string())
    }

    /// The same for an error that does not say where it is.
    fn at(place: impl Display, why: &impl Display) -> Self {
        Self::Failed(format!("{place}: {why}"))
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Absent,
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Blocks until a server has answered, or has had its time.
fn wait_for<T>(answer: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    Handle::try_current()
        .map_err(Fault::failed)?
        .block_on(in_time(answer))
}

/// What a program says. It is ended if nobody waits for that any more.
async fn output(program: &str, arguments: &[&str]) -> Result<Output, Fault> {
    let mut command = Command::new(program);
    let output = command.args(arguments).kill_on_drop(true).output().await;
    output.map_err(|error| Fault::at(format_args!("the program {program}"), &error))
}

async fn in_time<T>(answer: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    let late = |_| Fault::Failed(format!("no answer within {LIMIT:?}"));
    timeout(LIMIT, answer).await.map_err(late)?
}

type Collect = fn(&Unix, &mut Page) -> Result<(), Fault>;

/// A collector.
struct Collector {
    name: &'static str,
    is_default: bool,
    collect: Collect,
}

const fn on(name: &'static str, collect: Collect) -> Collector {
    Collector {
        name,
        is_default: true,
        collect,
    }
}

const fn off(name: &'static str, collect: Collect) -> Collector {
    Collector {
        name,
        is_default: false,
        collect,
    }
}

const COLLECTORS: &[Collector] = &[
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

/// The names of all collectors that there are.
pub fn collectors() -> impl Iterator<Item = &'static str> {
    COLLECTORS.iter().map(|collector| collector.name)
}

/// The names of those that run where nobody has chosen.
pub fn default_collectors() -> impl Iterator<Item = &'static str> {
    let chosen = COLLECTORS.iter().filter(|collector| collector.is_default);
    chosen.map(|collector| collector.name)
}

/// Looks at the machine.
#[derive(Debug, Default)]
pub struct Unix {
    options: Options,
    /// What the last look has found of counters that the kernel lets go back.
    cpu: Mutex<cpu::Seen>,
    /// How often the kernel has told of its clock what cannot be.
    clock_overflows: AtomicU64,
    /// The end of the day for which `ntp` has last heard of a leap second, in seconds since 1970.
    leap_midnight: Mutex<f64>,
    mounts: Mounts,
    perf: Mutex<perf::Counters>,
    /// What is said of each collector that fails: once, and again when it changes.
    said: Mutex<BTreeMap<&'static str, String>>,
}

impl Unix {
    /// For these settings.
    pub fn new(options: Options) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// Writes what is to be seen now. Blocks while the kernel and servers answer, so it is for a blocking thread of
    /// the runtime.
    pub fn collect(&self, exposition: &mut Exposition) {
        let mut page = Page::new(exposition);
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
                "How long a collector took.",
                &labels,
                begun.elapsed().as_secs_f64(),
            );
            page.gauge(
                "node_scrape_collector_success",
                "Whether a collector has found what it looks for.",
                &labels,
                f64::from(u8::from(result.is_ok())),
            );
            self.say(collector.name, result.err());
        }
    }

    fn say(&self, collector: &'static str, fault: Option<Fault>) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        match fault {
            None => drop(said.remove(collector)),
            Some(Fault::Absent) => {}
            Some(Fault::Failed(why)) => {
                if said.get(collector) != Some(&why) {
                    tracing::warn!(
                        collector,
                        "a part of the machine's metrics is missing: {why}"
                    );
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
    async fn a_program_that_hangs_has_its_time() {
        let fault = in_time(output("sleep", &["3600"])).await.unwrap_err();
        assert!(matches!(fault, Fault::Failed(why) if why == "no answer within 4s"));
    }

    #[test]
    fn the_table_is_sorted_and_this_machine_is_seen() {
        let names: Vec<&str> = collectors().collect();
        assert!(names.is_sorted(), "{names:?}");
        let unix = Unix::new(Options {
            collectors: default_collectors().collect(),
            mount_timeout: Duration::from_secs(5),
            ..Options::default()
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
