//! Shows the metrics of the machine, as the node exporter does: processors, memory, disks, file systems,
//! networks, sensors.
//!
//! ```alloy
//! prometheus.exporter.unix "default" { }
//!
//! prometheus.scrape "machine" {
//!     targets    = prometheus.exporter.unix.default.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! In a container, mount the machine's file systems and say where they are: `procfs_path = "/host/proc"`,
//! `sysfs_path = "/host/sys"`, `rootfs_path = "/host/root"`. Metrics of networks are those of the network that
//! the container is in.

use std::{collections::BTreeSet, env, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use collectors::unix::{
    Filter, NtpOptions, Options, Paths, PerfOptions, Supervisor, Unix, collectors,
    default_collectors,
};
use common::blocks::http_client::TlsConfig;
use engine::{graph::ComponentContext, relabel, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use regex::Regex;

use super::{MetricsSource, dial::dialer};

/// Collectors that the node exporter has for other operating systems. They are passed by with a warning.
const MISSING: &[&str] = &["boottime", "devstat", "exec", "netisr", "thermal"];

/// Where supervisord answers unless the block or the environment says otherwise.
const SUPERVISORD_URL: &str = "http://localhost:9001/RPC2";

/// Labels that a backend of `ipvs` can have.
const BACKEND_LABELS: [&str; 6] = [
    "local_address",
    "local_port",
    "remote_address",
    "remote_port",
    "proto",
    "local_mark",
];

/// What is shown of the machine.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Collectors that do not run, whatever the other lists say.
    #[attr(default)]
    disable_collectors: Vec<String>,
    /// Collectors that run beside the usual ones, or beside those of `set_collectors`.
    #[attr(default)]
    enable_collectors: Vec<String>,
    /// Has no effect: the metrics of Corten itself are those of `prometheus.exporter.self`.
    #[attr(default)]
    include_exporter_metrics: bool,
    /// Where the machine's `/proc` is.
    #[attr(default = "/proc")]
    procfs_path: String,
    /// Where the machine's `/` is.
    #[attr(default = "/")]
    rootfs_path: String,
    /// The collectors that run in place of the usual ones.
    #[attr(default)]
    set_collectors: Vec<String>,
    /// Where the machine's `/sys` is.
    #[attr(default = "/sys")]
    sysfs_path: String,
    /// Where udev keeps what it knows of devices.
    #[attr(default = "/run/udev/data")]
    udev_data_path: String,
    /// The collector `arp`.
    #[block(default)]
    arp: Arp,
    /// The collector `bcache`.
    #[block(default)]
    bcache: Bcache,
    /// The collector `cpu`.
    #[block(default)]
    cpu: Cpu,
    /// The collector `diskstats`.
    #[block(default)]
    disk: Disk,
    /// The collector `ethtool`.
    #[block(default)]
    ethtool: Ethtool,
    /// The collector `filesystem`.
    #[block(default)]
    filesystem: Filesystem,
    /// The collector `hwmon`.
    #[block(default)]
    hwmon: Hwmon,
    /// The collector `ipvs`.
    #[block(default)]
    ipvs: Ipvs,
    /// The collector `netclass`.
    #[block(default)]
    netclass: Netclass,
    /// The collector `netdev`.
    #[block(default)]
    netdev: Netdev,
    /// The collector `netstat`.
    #[block(default)]
    netstat: Netstat,
    /// The collector `ntp`.
    #[block(default)]
    ntp: Ntp,
    /// The collector `perf`.
    #[block(default)]
    perf: Perf,
    /// The collector `powersupplyclass`.
    #[block(default)]
    powersupply: Powersupply,
    /// The collector `runit`.
    #[block(default)]
    runit: Runit,
    /// The collector `supervisord`.
    #[block(default)]
    supervisord: Supervisord,
    /// The collector `sysctl`.
    #[block(default)]
    sysctl: Sysctl,
    /// The collector `systemd`.
    #[block(default)]
    systemd: Systemd,
    /// The collector `tapestats`.
    #[block(default)]
    tapestats: Tapestats,
    /// The collector `textfile`.
    #[block(default)]
    textfile: Textfile,
    /// The collector `vmstat`.
    #[block(default)]
    vmstat: Vmstat,
}

/// Neighbours in the network.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Arp {
    /// Devices that are left out.
    #[attr(default)]
    device_exclude: String,
    /// The only devices that are shown.
    #[attr(default)]
    device_include: String,
    /// Has no effect: neighbours are read from `/proc/net/arp`, which names the same ones.
    #[attr(default)]
    netlink: bool,
}

/// Disks with a faster one in front of them.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Bcache {
    /// Whether to show what is expensive to find out.
    #[attr(default)]
    priority_stats: bool,
}

/// Processors.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Cpu {
    /// Known faults that are shown, where `info` is set.
    #[attr(default)]
    bugs_include: String,
    /// Flags that are shown, where `info` is set.
    #[attr(default)]
    flags_include: String,
    /// Whether to show the time of virtual machines.
    #[attr(default)]
    guest: bool,
    /// Whether to show what the processors are.
    #[attr(default)]
    info: bool,
}

/// Disks.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Disk {
    /// Devices that are left out.
    #[attr(default = r"^(z?ram|loop|fd|(h|s|v|xv)d[a-z]|nvme\d+n\d+p)\d+$")]
    device_exclude: String,
    /// The only devices that are shown; `device_exclude` has no effect then.
    #[attr(default)]
    device_include: String,
}

/// Link modes of network cards, and their drivers and statistics, which the program `ethtool` is asked for.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Ethtool {
    /// Devices that are left out.
    #[attr(default)]
    device_exclude: String,
    /// The only devices that are shown.
    #[attr(default)]
    device_include: String,
    /// Statistics that are shown.
    #[attr(default = ".*")]
    metrics_include: String,
}

/// File systems.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Filesystem {
    /// Types that are left out.
    #[attr(
        default = "^(autofs|binfmt_misc|bpf|cgroup2?|configfs|debugfs|devpts|devtmpfs|fusectl|hugetlbfs|iso9660|mqueue|nsfs|overlay|proc|procfs|pstore|rpc_pipefs|securityfs|selinuxfs|squashfs|sysfs|tracefs)$"
    )]
    fs_types_exclude: String,
    /// Mount points that are left out.
    #[attr(default = "^/(dev|proc|run/credentials/.+|sys|var/lib/docker/.+)($|/)")]
    mount_points_exclude: String,
    /// How long a file system may take to answer. One that takes longer is shown as an error, and left alone
    /// until it has answered.
    #[attr(default = "5s")]
    mount_timeout: Duration,
}

/// Sensors.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Hwmon {
    /// Chips that are left out.
    #[attr(default)]
    chip_exclude: String,
    /// The only chips that are shown.
    #[attr(default)]
    chip_include: String,
}

/// Virtual servers of the kernel.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Ipvs {
    /// Labels of backends; those that have the same ones are added up.
    #[attr(default = ["local_address", "local_port", "remote_address", "remote_port", "proto", "local_mark"])]
    backend_labels: Vec<String>,
}

/// Properties of network devices.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Netclass {
    /// Whether a speed below zero, which stands for an unknown one, is left out.
    #[attr(default)]
    ignore_invalid_speed_device: bool,
    /// Devices that are left out.
    #[attr(default = "^$")]
    ignored_devices: String,
}

/// Counts of network devices.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Netdev {
    /// Has no effect: addresses of devices are not shown.
    #[attr(default)]
    address_info: bool,
    /// Devices that are left out.
    #[attr(default)]
    device_exclude: String,
    /// The only devices that are shown.
    #[attr(default)]
    device_include: String,
}

/// Counts of network protocols.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Netstat {
    /// Counts that are shown.
    #[attr(
        default = "^(.*_(InErrors|InErrs)|Ip_Forwarding|Ip(6|Ext)_(InOctets|OutOctets)|Icmp6?_(InMsgs|OutMsgs)|TcpExt_(Listen.*|Syncookies.*|TCPSynRetrans|TCPTimeouts|TCPOFOQueue|TCPRcvQDrop)|Tcp_(ActiveOpens|InSegs|OutSegs|OutRsts|PassiveOpens|RetransSegs|CurrEstab)|Udp6?_(InDatagrams|OutDatagrams|NoPorts|RcvbufErrors|SndbufErrors))$"
    )]
    fields: String,
}

/// The machine's NTP server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Ntp {
    /// Hops of a request.
    #[attr(default = 1)]
    ip_ttl: i64,
    /// How far the clocks may be apart.
    #[attr(default = "1ms")]
    local_offset_tolerance: Duration,
    /// How far away the clock's own source may be.
    #[attr(default = "3466080us")]
    max_distance: Duration,
    /// The protocol's version: 2, 3 or 4.
    #[attr(default = 4)]
    protocol_version: i64,
    /// Who is asked: a loopback address, unless `server_is_local` is set.
    #[attr(default = "127.0.0.1")]
    server: String,
    /// Whether the server is no public one.
    #[attr(default)]
    server_is_local: bool,
}

/// Counters of the processors, which need `CAP_PERFMON`, or `kernel.perf_event_paranoid` at 0.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Perf {
    /// The only events of caches that are counted: `LLReadMiss`, `DataTLBWriteHit`.
    #[attr(default)]
    cache_profilers: Vec<String>,
    /// The only processors on which they are counted: `0,4-7`, or `0-15:2` for every second one.
    #[attr(default)]
    cpus: String,
    /// Whether caches are left out.
    #[attr(default)]
    disable_cache_profilers: bool,
    /// Whether the hardware is left out.
    #[attr(default)]
    disable_hardware_profilers: bool,
    /// Whether the kernel is left out.
    #[attr(default)]
    disable_software_profilers: bool,
    /// The only events of the hardware that are counted: `CpuCycles`, `BranchMisses`.
    #[attr(default)]
    hardware_profilers: Vec<String>,
    /// The only events of the kernel that are counted: `PageFault`, `ContextSwitch`.
    #[attr(default)]
    software_profilers: Vec<String>,
    /// Tracepoints that are counted: `sched:sched_process_exec`.
    #[attr(default)]
    tracepoint: Vec<String>,
}

/// Batteries and mains.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Powersupply {
    /// Supplies that are left out.
    #[attr(default = "^$")]
    ignored_supplies: String,
}

/// Services of runit.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Runit {
    /// Where they are.
    #[attr(default = "/etc/service")]
    service_dir: String,
}

/// Services of supervisord.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Supervisord {
    /// Where it answers, over HTTP or at `unix:///run/supervisor.sock`. Without it, what the environment variable
    /// `SUPERVISORD_URL` says, or `http://localhost:9001/RPC2`.
    #[attr]
    url: Option<String>,
}

/// Settings of the kernel.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Sysctl {
    /// Settings that are numbers: `vm.swappiness`, or `fs.file-nr:total,current,max` with a name for each of several.
    #[attr(default)]
    include: Vec<String>,
    /// Settings that are texts.
    #[attr(default)]
    include_info: Vec<String>,
}

/// Units of systemd, which `systemctl` is asked for.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Systemd {
    /// Whether to show how often services were started again.
    #[attr(default)]
    enable_restarts: bool,
    /// Whether to show when units became active.
    #[attr(default)]
    start_time: bool,
    /// Whether to show how many tasks units have.
    #[attr(default)]
    task_metrics: bool,
    /// Units that are left out.
    #[attr(default = r".+\.(automount|device|mount|scope|slice)")]
    unit_exclude: String,
    /// The only units that are shown.
    #[attr(default = ".+")]
    unit_include: String,
}

/// Tapes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Tapestats {
    /// Devices that are left out.
    #[attr(default = "^$")]
    ignored_devices: String,
}

/// Metrics in files.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Textfile {
    /// The folder with files named `*.prom`; several are separated by commas.
    #[attr(default)]
    directory: String,
}

/// Counts of the kernel's memory.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Vmstat {
    /// Counts that are shown.
    #[attr(default = "^(oom_kill|pgpg|pswp|pg.*fault).*")]
    fields: String,
}

type Wrong = (&'static str, String);

/// The collectors that are to run.
struct Chosen<'w> {
    collectors: BTreeSet<&'static str>,
    warnings: &'w mut Vec<Wrong>,
}

impl Chosen<'_> {
    /// What the block of a collector says, if that is chosen. One whose block is wrong is left out with a warning,
    /// and not refused: configurations with such blocks have to keep running.
    fn usable<T>(&mut self, name: &str, read: impl FnOnce() -> Result<T, Wrong>) -> Option<T> {
        match self.collectors.contains(name).then(read)? {
            Ok(options) => Some(options),
            Err((block, why)) => {
                self.collectors.remove(name);
                let why = format!("cannot be used, so its collector does not run: {why}");
                self.warnings.push((block, why));
                None
            }
        }
    }
}

impl Ethtool {
    /// Those of devices and of statistics.
    fn filters(&self) -> Result<(Filter, Filter), Wrong> {
        let devices = filter("ethtool", &self.device_exclude, &self.device_include)?;
        Ok((devices, filter("ethtool", "", &self.metrics_include)?))
    }
}

impl Ntp {
    fn options(&self) -> Result<NtpOptions, Wrong> {
        let wrong = |why: &str| ("ntp", why.to_owned());
        // Public servers are not there to be asked at each scrape.
        let address = self.server.parse::<IpAddr>();
        if !self.server_is_local && !address.is_ok_and(|address| address.is_loopback()) {
            return Err(wrong(
                "server has to be a loopback address, unless server_is_local is set",
            ));
        }
        let Ok(version @ 2..=4) = u8::try_from(self.protocol_version) else {
            return Err(wrong("protocol_version has to be 2, 3 or 4"));
        };
        Ok(NtpOptions {
            server: self.server.clone(),
            version,
            ttl: u8::try_from(self.ip_ttl).map_err(|_| wrong("ip_ttl has to be from 0 to 255"))?,
            max_distance: self.max_distance,
            offset_tolerance: self.local_offset_tolerance,
        })
    }
}

impl Perf {
    fn options(&self) -> Result<PerfOptions, Wrong> {
        let Some(cpus) = PerfOptions::parse_cpus(&self.cpus) else {
            return Err((
                "perf",
                format!("cpus {:?} is no list such as 0,4-7", self.cpus),
            ));
        };
        let mut tracepoints = BTreeSet::new();
        for tracepoint in &self.tracepoint {
            let Some((subsystem, event)) = tracepoint.split_once(':') else {
                return Err((
                    "perf",
                    format!("tracepoint {tracepoint:?} is not subsystem:event"),
                ));
            };
            tracepoints.insert((subsystem.to_owned(), event.to_owned()));
        }
        Ok(PerfOptions {
            cpus,
            hardware: (!self.disable_hardware_profilers).then(|| self.hardware_profilers.clone()),
            software: (!self.disable_software_profilers).then(|| self.software_profilers.clone()),
            caches: (!self.disable_cache_profilers).then(|| self.cache_profilers.clone()),
            tracepoints,
        })
    }
}

impl Supervisord {
    fn supervisor(&self) -> Result<Supervisor, Wrong> {
        let variable = env::var("SUPERVISORD_URL")
            .ok()
            .filter(|url| !url.is_empty());
        let url = self.url.as_deref().or(variable.as_deref());
        let connect = |has_tls: bool| dialer(has_tls.then(TlsConfig::default).as_ref());
        Supervisor::new(url.unwrap_or(SUPERVISORD_URL), connect).map_err(|why| ("supervisord", why))
    }
}

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        self.options(&mut Vec::new()).map(drop)
    }

    fn warnings(&self) -> Vec<Wrong> {
        let mut found = Vec::new();
        for (list, names) in [
            ("enable_collectors", &self.enable_collectors),
            ("set_collectors", &self.set_collectors),
        ] {
            let missing: Vec<&str> = names
                .iter()
                .map(|name| &**name)
                .filter(|name| MISSING.contains(name))
                .collect();
            if !missing.is_empty() {
                found.push((
                    list,
                    format!("has collectors that are not there: {}", missing.join(", ")),
                ));
            }
        }
        let perf = self.options(&mut found).unwrap_or_default().perf;
        let unknown = perf.unknown_profilers().join(", ");
        if !unknown.is_empty() {
            found.push((
                "perf",
                format!("has profilers that are not there: {unknown}"),
            ));
        }
        if self.include_exporter_metrics {
            let why = "has no effect: use prometheus.exporter.self for the metrics of this process";
            found.push(("include_exporter_metrics", why.to_owned()));
        }
        found
    }

    /// Collectors that are left out for what their blocks say are added to `warnings`.
    fn options(&self, warnings: &mut Vec<Wrong>) -> Result<Options, Wrong> {
        // As Alloy has it, what is included counts alone.
        let disks = match self.disk.device_include.is_empty() {
            true => filter("disk", &self.disk.device_exclude, "")?,
            false => filter("disk", "", &self.disk.device_include)?,
        };
        let ignored = |block, pattern: &str| filter(block, pattern, "");
        let shown = |block, pattern: &str| filter(block, "", pattern);
        if let Some(label) = self
            .ipvs
            .backend_labels
            .iter()
            .find(|label| !BACKEND_LABELS.contains(&&***label))
        {
            let why = format!(
                "{label:?} is no label of a backend; there are {}",
                BACKEND_LABELS.join(", ")
            );
            return Err(("ipvs", why));
        }
        let mut chosen = Chosen {
            collectors: self.collectors()?,
            warnings,
        };
        let ntp = chosen.usable("ntp", || self.ntp.options());
        let perf = chosen.usable("perf", || self.perf.options());
        let supervisor = chosen.usable("supervisord", || self.supervisord.supervisor());
        let ethtool = chosen.usable("ethtool", || self.ethtool.filters());
        let (ethtool_devices, ethtool_metrics) = ethtool.unwrap_or_default();
        Ok(Options {
            paths: Paths {
                proc: PathBuf::from(&self.procfs_path),
                sys: PathBuf::from(&self.sysfs_path),
                root: PathBuf::from(&self.rootfs_path),
                udev: PathBuf::from(&self.udev_data_path),
            },
            collectors: chosen.collectors,
            arp: exclusive("arp", &self.arp.device_exclude, &self.arp.device_include)?,
            bcache_priority_stats: self.bcache.priority_stats,
            cpu_guest: self.cpu.guest,
            // Who asks for flags wants to see them.
            cpu_info: self.cpu.info
                || !self.cpu.flags_include.is_empty()
                || !self.cpu.bugs_include.is_empty(),
            cpu_flags: pattern("cpu", &self.cpu.flags_include)?,
            cpu_bugs: pattern("cpu", &self.cpu.bugs_include)?,
            disks,
            ethtool_devices,
            ethtool_metrics,
            filesystem_types: ignored("filesystem", &self.filesystem.fs_types_exclude)?,
            mount_points: ignored("filesystem", &self.filesystem.mount_points_exclude)?,
            mount_timeout: self.filesystem.mount_timeout,
            chips: exclusive("hwmon", &self.hwmon.chip_exclude, &self.hwmon.chip_include)?,
            ipvs_labels: self.ipvs.backend_labels.clone(),
            netclass: ignored("netclass", &self.netclass.ignored_devices)?,
            netclass_ignore_invalid_speed: self.netclass.ignore_invalid_speed_device,
            netdev: exclusive(
                "netdev",
                &self.netdev.device_exclude,
                &self.netdev.device_include,
            )?,
            netstat_fields: shown("netstat", &self.netstat.fields)?,
            ntp: ntp.unwrap_or_default(),
            perf: perf.unwrap_or_default(),
            power_supplies: ignored("powersupply", &self.powersupply.ignored_supplies)?,
            runit_directory: PathBuf::from(&self.runit.service_dir),
            supervisor,
            sysctl: self.sysctl.include.clone(),
            sysctl_info: self.sysctl.include_info.clone(),
            units: whole(
                "systemd",
                &self.systemd.unit_exclude,
                &self.systemd.unit_include,
            )?,
            unit_restarts: self.systemd.enable_restarts,
            unit_start_times: self.systemd.start_time,
            unit_tasks: self.systemd.task_metrics,
            tapes: ignored("tapestats", &self.tapestats.ignored_devices)?,
            textfile_directories: self
                .textfile
                .directory
                .split(',')
                .map(|path| path.trim().to_owned())
                .collect(),
            vmstat_fields: shown("vmstat", &self.vmstat.fields)?,
        })
    }

    /// The collectors that run: the usual ones or those set, with the enabled ones, without the disabled ones.
    fn collectors(&self) -> Result<BTreeSet<&'static str>, Wrong> {
        let mut chosen: BTreeSet<&'static str> = match self.set_collectors.is_empty() {
            true => default_collectors().collect(),
            false => named("set_collectors", &self.set_collectors)?,
        };
        chosen.extend(named("enable_collectors", &self.enable_collectors)?);
        for name in named("disable_collectors", &self.disable_collectors)? {
            chosen.remove(name);
        }
        Ok(chosen)
    }
}

/// The collectors of these names that are there.
fn named(list: &'static str, names: &[String]) -> Result<BTreeSet<&'static str>, Wrong> {
    let mut found = BTreeSet::new();
    for name in names {
        match collectors().find(|known| known == name) {
            Some(known) => drop(found.insert(known)),
            None if MISSING.contains(&&**name) => {}
            None => return Err((list, format!("there is no collector {name:?}"))),
        }
    }
    Ok(found)
}

fn pattern(block: &'static str, source: &str) -> Result<Option<Regex>, Wrong> {
    if source.is_empty() {
        return Ok(None);
    }
    let regex = relabel::search(source);
    regex.map(Some).map_err(|error| (block, error.to_string()))
}

fn filter(block: &'static str, exclude: &str, include: &str) -> Result<Filter, Wrong> {
    Ok(Filter {
        exclude: pattern(block, exclude)?,
        include: pattern(block, include)?,
    })
}

/// A filter that Alloy lets have one of the two.
fn exclusive(block: &'static str, exclude: &str, include: &str) -> Result<Filter, Wrong> {
    if !exclude.is_empty() && !include.is_empty() {
        return Err((block, "can exclude or include, and not both".to_owned()));
    }
    filter(block, exclude, include)
}

/// A filter whose patterns match whole names.
fn whole(block: &'static str, exclude: &str, include: &str) -> Result<Filter, Wrong> {
    let anchored = |pattern: &str| match pattern {
        "" => String::new(),
        pattern => format!("^(?:{pattern})$"),
    };
    filter(block, &anchored(exclude), &anchored(include))
}

/// The machine.
#[derive(Debug)]
pub struct Machine {
    unix: Arc<Unix>,
}

impl MetricsSource for Machine {
    type Arguments = Arguments;

    const JOB: &'static str = "unix";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let options = arguments
            .options(&mut Vec::new())
            .map_err(|(name, why)| format!("{name} {why}"))?;
        let unix = Arc::new(Unix::new(options));
        Ok(Self { unix })
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        let unix = self.unix.clone();
        // The kernel answers when it answers.
        let look = tokio::task::spawn_blocking(move || {
            let mut page = Exposition::new();
            unix.collect(&mut page);
            page
        });
        *page = look
            .await
            .map_err(|error| format!("a collector broke: {error}"))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collectors_and_warnings(text: &str) -> (Vec<&'static str>, Vec<Wrong>) {
        let arguments: Arguments = common::testing::decode(text).unwrap();
        let options = arguments.options(&mut Vec::new()).unwrap();
        (Vec::from_iter(options.collectors), arguments.warnings())
    }

    #[test]
    fn a_block_that_cannot_be_used_costs_only_its_collector() {
        for (name, attribute, words) in [
            ("ntp", r#"server = "ntp.example""#, "server_is_local"),
            ("ntp", "protocol_version = 5", "protocol_version"),
            ("perf", r#"cpus = "x""#, "cpus"),
            ("supervisord", r#"url = "ftp://a""#, "url"),
            ("ethtool", r#"metrics_include = "(""#, "regular expression"),
        ] {
            let block = format!("{name} {{\n{attribute}\n}}");
            let chosen = format!("set_collectors = [\"cpu\", \"{name}\"]\n");
            let (collectors, warnings) = collectors_and_warnings(&format!("{chosen}{block}"));
            assert_eq!(collectors, ["cpu"], "{block}");
            assert!(
                matches!(&warnings[..], [(of, why)] if *of == name && why.contains(words)),
                "{warnings:?}"
            );
            assert_eq!(collectors_and_warnings(&block).1, [], "{block}");
            assert_eq!(
                collectors_and_warnings(&chosen),
                (vec!["cpu", name], vec![])
            );
        }
    }
}
