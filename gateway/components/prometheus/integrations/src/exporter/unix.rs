//! Collects CPU, memory, disk, file system, network and sensor metrics from the host. Compatible
//! with `node_exporter`.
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
//! In a container, mount the host's file systems and set their paths: `procfs_path = "/host/proc"`,
//! `sysfs_path = "/host/sys"`, `rootfs_path = "/host/root"`. Network metrics describe the
//! container's network namespace.

use std::{collections::BTreeSet, env, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use collectors::unix::{
    HostPaths, NameFilter, NtpOptions, PerfOptions, SupervisorClient, UnixCollector, UnixOptions,
    collectors, default_collectors,
};
use engine::{
    graph::{ComponentContext, ComponentError, StateList},
    relabel,
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use support::{ArgumentError, ArgumentWarning, blocks::http_client::TlsConfig};

use super::{MetricsSource, dial::build_dialer};

/// node_exporter collectors for other operating systems. They are skipped with a warning.
const MISSING: &[&str] = &["boottime", "devstat", "exec", "netisr", "thermal"];

/// Default URL of supervisord.
const SUPERVISORD_URL: &str = "http://localhost:9001/RPC2";

/// Valid values of `ipvs.backend_labels`.
const BACKEND_LABELS: [&str; 6] = [
    "local_address",
    "local_port",
    "remote_address",
    "remote_port",
    "proto",
    "local_mark",
];

/// Arguments of `prometheus.exporter.unix`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Collectors to disable. Takes precedence over the other lists.
    #[attr(default)]
    disable_collectors: Vec<String>,
    /// Collectors to enable in addition to the defaults or to `set_collectors`.
    #[attr(default)]
    enable_collectors: Vec<String>,
    /// Has no effect: use `prometheus.exporter.self` for Corten's own metrics.
    #[attr(default)]
    include_exporter_metrics: bool,
    /// Mount point of the host's procfs.
    #[attr(default = "/proc")]
    procfs_path: String,
    /// Mount point of the host's root file system.
    #[attr(default = "/")]
    rootfs_path: String,
    /// Collectors to run instead of the defaults.
    #[attr(default)]
    set_collectors: Vec<String>,
    /// Mount point of the host's sysfs.
    #[attr(default = "/sys")]
    sysfs_path: String,
    /// Path to the udev database.
    #[attr(default = "/run/udev/data")]
    udev_data_path: String,
    /// Configures the `arp` collector.
    #[block(default)]
    arp: ArpConfig,
    /// Configures the `bcache` collector.
    #[block(default)]
    bcache: BcacheConfig,
    /// Configures the `cpu` collector.
    #[block(default)]
    cpu: CpuConfig,
    /// Configures the `diskstats` collector.
    #[block(default)]
    disk: DiskConfig,
    /// Configures the `ethtool` collector.
    #[block(default)]
    ethtool: EthtoolConfig,
    /// Configures the `filesystem` collector.
    #[block(default)]
    filesystem: FilesystemConfig,
    /// Configures the `hwmon` collector.
    #[block(default)]
    hwmon: HwmonConfig,
    /// Configures the `ipvs` collector.
    #[block(default)]
    ipvs: IpvsConfig,
    /// Configures the `netclass` collector.
    #[block(default)]
    netclass: NetclassConfig,
    /// Configures the `netdev` collector.
    #[block(default)]
    netdev: NetdevConfig,
    /// Configures the `netstat` collector.
    #[block(default)]
    netstat: NetstatConfig,
    /// Configures the `ntp` collector.
    #[block(default)]
    ntp: NtpConfig,
    /// Configures the `perf` collector.
    #[block(default)]
    perf: PerfConfig,
    /// Configures the `powersupplyclass` collector.
    #[block(default)]
    powersupply: PowersupplyConfig,
    /// Configures the `runit` collector.
    #[block(default)]
    runit: RunitConfig,
    /// Configures the `supervisord` collector.
    #[block(default)]
    supervisord: SupervisordConfig,
    /// Configures the `sysctl` collector.
    #[block(default)]
    sysctl: SysctlConfig,
    /// Configures the `systemd` collector.
    #[block(default)]
    systemd: SystemdConfig,
    /// Configures the `tapestats` collector.
    #[block(default)]
    tapestats: TapestatsConfig,
    /// Configures the `textfile` collector.
    #[block(default)]
    textfile: TextfileConfig,
    /// Configures the `vmstat` collector.
    #[block(default)]
    vmstat: VmstatConfig,
}

/// Settings for ARP table metrics.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct ArpConfig {
    /// Regular expression for devices to exclude.
    #[attr(default)]
    device_exclude: String,
    /// Regular expression for devices to include.
    #[attr(default)]
    device_include: String,
    /// Whether to read entries through netlink.
    #[attr(
        default,
        unused = "entries are read from `/proc/net/arp`, which gives the same result"
    )]
    netlink: bool,
}

/// Settings for bcache metrics.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct BcacheConfig {
    /// Collects priority statistics, which are expensive to read.
    #[attr(default)]
    priority_stats: bool,
}

/// Settings for CPU metrics.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct CpuConfig {
    /// Regular expression for CPU bugs to expose. Implies `info`.
    #[attr(default)]
    bugs_include: String,
    /// Regular expression for CPU flags to expose. Implies `info`.
    #[attr(default)]
    flags_include: String,
    /// Collects the CPU time spent in virtual machine guests.
    #[attr(default)]
    guest: bool,
    /// Exposes `node_cpu_info` with the model of each CPU.
    #[attr(default)]
    info: bool,
}

/// Settings for disk I/O metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DiskConfig {
    /// Regular expression for devices to exclude.
    #[attr(default = r"^(z?ram|loop|fd|(h|s|v|xv)d[a-z]|nvme\d+n\d+p)\d+$")]
    device_exclude: String,
    /// Regular expression for devices to include. If set, `device_exclude` is ignored.
    #[attr(default)]
    device_include: String,
}

/// Settings for network card link modes, drivers and statistics. Drivers and statistics need the
/// `ethtool` binary.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct EthtoolConfig {
    /// Regular expression for devices to exclude.
    #[attr(default)]
    device_exclude: String,
    /// Regular expression for devices to include.
    #[attr(default)]
    device_include: String,
    /// Regular expression for statistics to include.
    #[attr(default = ".*")]
    metrics_include: String,
}

/// Settings for file system metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct FilesystemConfig {
    /// Regular expression for file system types to exclude.
    #[attr(
        default = "^(autofs|binfmt_misc|bpf|cgroup2?|configfs|debugfs|devpts|devtmpfs|fusectl|hugetlbfs|iso9660|mqueue|nsfs|overlay|proc|procfs|pstore|rpc_pipefs|securityfs|selinuxfs|squashfs|sysfs|tracefs)$"
    )]
    fs_types_exclude: String,
    /// Regular expression for mount points to exclude.
    #[attr(default = "^/(dev|proc|run/credentials/.+|sys|var/lib/docker/.+)($|/)")]
    mount_points_exclude: String,
    /// Timeout for querying a mount. A mount that exceeds it is reported as an error, and is
    /// skipped until the pending call returns.
    #[attr(default = "5s")]
    mount_timeout: Duration,
}

/// Settings for hardware sensor metrics.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct HwmonConfig {
    /// Regular expression for chips to exclude.
    #[attr(default)]
    chip_exclude: String,
    /// Regular expression for chips to include.
    #[attr(default)]
    chip_include: String,
}

/// Settings for IP Virtual Server metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct IpvsConfig {
    /// Labels of the backend metrics. Backends with equal values for these labels are summed.
    #[attr(default = ["local_address", "local_port", "remote_address", "remote_port", "proto", "local_mark"])]
    backend_labels: Vec<String>,
}

/// Settings for network device properties.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct NetclassConfig {
    /// Omits the speed of devices that report a negative (unknown) value.
    #[attr(default)]
    ignore_invalid_speed_device: bool,
    /// Regular expression for devices to exclude.
    #[attr(default = "^$")]
    ignored_devices: String,
}

/// Settings for network device counters.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct NetdevConfig {
    /// Exposes `node_network_address_info` for each IP address. The device filters do not apply to
    /// it.
    #[attr(default)]
    address_info: bool,
    /// Regular expression for devices to exclude.
    #[attr(default)]
    device_exclude: String,
    /// Regular expression for devices to include.
    #[attr(default)]
    device_include: String,
}

/// Settings for network protocol counters.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct NetstatConfig {
    /// Regular expression for fields to include.
    #[attr(
        default = "^(.*_(InErrors|InErrs)|Ip_Forwarding|Ip(6|Ext)_(InOctets|OutOctets)|Icmp6?_(InMsgs|OutMsgs)|TcpExt_(Listen.*|Syncookies.*|TCPSynRetrans|TCPTimeouts|TCPOFOQueue|TCPRcvQDrop)|Tcp_(ActiveOpens|InSegs|OutSegs|OutRsts|PassiveOpens|RetransSegs|CurrEstab)|Udp6?_(InDatagrams|OutDatagrams|NoPorts|RcvbufErrors|SndbufErrors))$"
    )]
    fields: String,
}

/// Settings for querying the host's NTP server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct NtpConfig {
    /// IP time to live of the request.
    #[attr(default = 1)]
    ip_ttl: i64,
    /// Maximum tolerated offset between the local clock and the server.
    #[attr(default = "1ms")]
    local_offset_tolerance: Duration,
    /// Maximum tolerated root distance of the server.
    #[attr(default = "3466080us")]
    max_distance: Duration,
    /// NTP version: 2, 3 or 4.
    #[attr(default = 4)]
    protocol_version: i64,
    /// Server to query. Must be a loopback address unless `server_is_local` is `true`.
    #[attr(default = "127.0.0.1")]
    server: String,
    /// Confirms that `server` is not a public NTP server.
    #[attr(default)]
    server_is_local: bool,
}

/// Settings for CPU performance counters. They require `CAP_PERFMON` or
/// `kernel.perf_event_paranoid=0`.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct PerfConfig {
    /// Cache events to count, such as `LLReadMiss` or `DataTLBWriteHit`. Defaults to all.
    #[attr(default)]
    cache_profilers: Vec<String>,
    /// CPUs to count events on, such as `0,4-7`, or `0-15:2` for every second CPU. Defaults to all.
    #[attr(default)]
    cpus: String,
    /// Disables cache events.
    #[attr(default)]
    disable_cache_profilers: bool,
    /// Disables hardware events.
    #[attr(default)]
    disable_hardware_profilers: bool,
    /// Disables software events.
    #[attr(default)]
    disable_software_profilers: bool,
    /// Hardware events to count, such as `CpuCycles` or `BranchMisses`. Defaults to all.
    #[attr(default)]
    hardware_profilers: Vec<String>,
    /// Software events to count, such as `PageFault` or `ContextSwitch`. Defaults to all.
    #[attr(default)]
    software_profilers: Vec<String>,
    /// Tracepoints to count, such as `sched:sched_process_exec`.
    #[attr(default)]
    tracepoint: Vec<String>,
}

/// Settings for battery and power supply metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct PowersupplyConfig {
    /// Regular expression for power supplies to exclude.
    #[attr(default = "^$")]
    ignored_supplies: String,
}

/// Settings for runit service metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct RunitConfig {
    /// Path to the service directory.
    #[attr(default = "/etc/service")]
    service_dir: String,
}

/// Settings for supervisord process metrics.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct SupervisordConfig {
    /// URL of the XML-RPC endpoint, over HTTP or as `unix:///run/supervisor.sock`. Defaults to the
    /// environment variable `SUPERVISORD_URL`, or else `http://localhost:9001/RPC2`.
    #[attr]
    url: Option<String>,
}

/// Settings for kernel parameter metrics.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct SysctlConfig {
    /// Numeric parameters to expose, such as `vm.swappiness`. Name multiple values as in
    /// `fs.file-nr:total,current,max`.
    #[attr(default)]
    include: Vec<String>,
    /// String parameters to expose as info metrics.
    #[attr(default)]
    include_info: Vec<String>,
}

/// Settings for systemd unit metrics. They are read over the system D-Bus: in a container, mount
/// `/var/run/dbus/system_bus_socket` or set `DBUS_SYSTEM_BUS_ADDRESS`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SystemdConfig {
    /// Collects the number of restarts of each service.
    #[attr(default)]
    enable_restarts: bool,
    /// Collects the time each unit became active.
    #[attr(default)]
    start_time: bool,
    /// Collects the current and maximum number of tasks of each service.
    #[attr(default)]
    task_metrics: bool,
    /// Regular expression for units to exclude. It must match the whole name.
    #[attr(default = r".+\.(automount|device|mount|scope|slice)")]
    unit_exclude: String,
    /// Regular expression for units to include. It must match the whole name.
    #[attr(default = ".+")]
    unit_include: String,
}

/// Settings for tape device metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct TapestatsConfig {
    /// Regular expression for devices to exclude.
    #[attr(default = "^$")]
    ignored_devices: String,
}

/// Settings for reading metrics from files.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct TextfileConfig {
    /// Comma-separated directories to read `*.prom` files from. Any part of a path can be a glob,
    /// as in `/srv/*/metrics`. If a series occurs more than once, the first occurrence is used.
    #[attr(default)]
    directory: String,
}

/// Settings for virtual memory counters.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct VmstatConfig {
    /// Regular expression for fields to include.
    #[attr(default = "^(oom_kill|pgpg|pswp|pg.*fault).*")]
    fields: String,
}

/// The enabled collectors.
struct EnabledCollectors<'w> {
    collectors: BTreeSet<&'static str>,
    warnings: &'w mut Vec<ArgumentWarning>,
}

impl EnabledCollectors<'_> {
    /// Reads a collector's block if the collector is enabled. For backward compatibility, an
    /// invalid block disables the collector with a warning instead of failing the configuration.
    fn usable<T>(
        &mut self,
        name: &str,
        read: impl FnOnce() -> Result<T, ArgumentError>,
    ) -> Option<T> {
        match self.collectors.contains(name).then(read)? {
            Ok(options) => Some(options),
            Err(ArgumentError { argument, message }) => {
                self.collectors.remove(name);
                let why = format!("is invalid, so its collector is disabled: {message}");
                self.warnings.push((argument, why));
                None
            }
        }
    }
}

impl EthtoolConfig {
    /// Returns the device filter and the statistics filter.
    fn filters(&self) -> Result<(NameFilter, NameFilter), ArgumentError> {
        let devices = name_filter("ethtool", &self.device_exclude, &self.device_include)?;
        Ok((devices, name_filter("ethtool", "", &self.metrics_include)?))
    }
}

impl NtpConfig {
    fn options(&self) -> Result<NtpOptions, ArgumentError> {
        let invalid = |why: &str| ArgumentError::new("ntp", why);
        // Public NTP servers must not be queried on every scrape.
        let address = self.server.parse::<IpAddr>();
        if !self.server_is_local && !address.is_ok_and(|address| address.is_loopback()) {
            return Err(invalid(
                "server must be a loopback address unless server_is_local is set",
            ));
        }
        let Ok(version @ 2..=4) = u8::try_from(self.protocol_version) else {
            return Err(invalid("protocol_version must be 2, 3 or 4"));
        };
        Ok(NtpOptions {
            server: self.server.clone(),
            version,
            ttl: u8::try_from(self.ip_ttl)
                .map_err(|_| invalid("ip_ttl must be between 0 and 255"))?,
            max_distance: self.max_distance,
            offset_tolerance: self.local_offset_tolerance,
        })
    }
}

impl PerfConfig {
    fn options(&self) -> Result<PerfOptions, ArgumentError> {
        let Some(cpus) = PerfOptions::parse_cpus(&self.cpus) else {
            return Err(ArgumentError::new(
                "perf",
                format!(
                    "invalid cpus {:?}: expected a list such as 0,4-7",
                    self.cpus
                ),
            ));
        };
        let mut tracepoints = BTreeSet::new();
        for tracepoint in &self.tracepoint {
            let Some((subsystem, event)) = tracepoint.split_once(':') else {
                return Err(ArgumentError::new(
                    "perf",
                    format!("invalid tracepoint {tracepoint:?}: expected subsystem:event"),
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

impl SupervisordConfig {
    fn supervisor(&self) -> Result<SupervisorClient, ArgumentError> {
        let variable = env::var("SUPERVISORD_URL")
            .ok()
            .filter(|url| !url.is_empty());
        let url = self.url.as_deref().or(variable.as_deref());
        let connect = |has_tls: bool| {
            build_dialer(has_tls.then(TlsConfig::default).as_ref())
                .map_err(ComponentError::into_boxed)
        };
        SupervisorClient::new(url.unwrap_or(SUPERVISORD_URL), connect)
            .map_err(|why| ArgumentError::new("supervisord", why))
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        self.options(&mut Vec::new()).map(drop)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut warnings = Vec::new();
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
                warnings.push((
                    list,
                    format!(
                        "contains collectors that are not available on Linux: {}",
                        missing.join(", ")
                    ),
                ));
            }
        }

        let perf = self.options(&mut warnings).unwrap_or_default().perf;
        let unknown = perf.unknown_profilers().join(", ");
        if !unknown.is_empty() {
            warnings.push(("perf", format!("contains unknown profilers: {unknown}")));
        }
        if self.include_exporter_metrics {
            let why = "has no effect: use prometheus.exporter.self for the metrics of this process";
            warnings.push(("include_exporter_metrics", why.to_owned()));
        }
        warnings
    }

    /// Builds the options. Adds a warning for each collector that is disabled because of an invalid
    /// block.
    fn options(&self, warnings: &mut Vec<ArgumentWarning>) -> Result<UnixOptions, ArgumentError> {
        // As in Alloy, `device_include` overrides `device_exclude`.
        let disks = if self.disk.device_include.is_empty() {
            name_filter("disk", &self.disk.device_exclude, "")?
        } else {
            name_filter("disk", "", &self.disk.device_include)?
        };
        let ignored = |block, pattern: &str| name_filter(block, pattern, "");
        let included = |block, pattern: &str| name_filter(block, "", pattern);

        if let Some(label) = self
            .ipvs
            .backend_labels
            .iter()
            .find(|label| !BACKEND_LABELS.contains(&&***label))
        {
            let why = format!(
                "unknown backend label {label:?}: expected one of {}",
                BACKEND_LABELS.join(", ")
            );
            return Err(ArgumentError::new("ipvs", why));
        }

        let mut chosen = EnabledCollectors {
            collectors: self.collectors()?,
            warnings,
        };
        let ntp = chosen.usable("ntp", || self.ntp.options());
        let perf = chosen.usable("perf", || self.perf.options());
        let supervisor = chosen.usable("supervisord", || self.supervisord.supervisor());
        let ethtool = chosen.usable("ethtool", || self.ethtool.filters());
        let (ethtool_devices, ethtool_metrics) = ethtool.unwrap_or_default();

        Ok(UnixOptions {
            paths: HostPaths {
                proc: PathBuf::from(&self.procfs_path),
                sys: PathBuf::from(&self.sysfs_path),
                root: PathBuf::from(&self.rootfs_path),
                udev: PathBuf::from(&self.udev_data_path),
            },
            collectors: chosen.collectors,
            arp: exclusive_filter("arp", &self.arp.device_exclude, &self.arp.device_include)?,
            bcache_priority_stats: self.bcache.priority_stats,
            cpu_guest: self.cpu.guest,
            // Flags and bugs imply `info`.
            cpu_info: self.cpu.info
                || !self.cpu.flags_include.is_empty()
                || !self.cpu.bugs_include.is_empty(),
            cpu_flags: compile_pattern("cpu", &self.cpu.flags_include)?,
            cpu_bugs: compile_pattern("cpu", &self.cpu.bugs_include)?,
            disks,
            ethtool_devices,
            ethtool_metrics,
            filesystem_types: ignored("filesystem", &self.filesystem.fs_types_exclude)?,
            mount_points: ignored("filesystem", &self.filesystem.mount_points_exclude)?,
            mount_timeout: self.filesystem.mount_timeout,
            chips: exclusive_filter("hwmon", &self.hwmon.chip_exclude, &self.hwmon.chip_include)?,
            ipvs_labels: self.ipvs.backend_labels.clone(),
            netclass: ignored("netclass", &self.netclass.ignored_devices)?,
            netclass_ignore_invalid_speed: self.netclass.ignore_invalid_speed_device,
            netdev: exclusive_filter(
                "netdev",
                &self.netdev.device_exclude,
                &self.netdev.device_include,
            )?,
            netdev_address_info: self.netdev.address_info,
            netstat_fields: included("netstat", &self.netstat.fields)?,
            ntp: ntp.unwrap_or_default(),
            perf: perf.unwrap_or_default(),
            power_supplies: ignored("powersupply", &self.powersupply.ignored_supplies)?,
            runit_directory: PathBuf::from(&self.runit.service_dir),
            supervisor,
            sysctl: self.sysctl.include.clone(),
            sysctl_info: self.sysctl.include_info.clone(),
            units: anchored_filter(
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
            vmstat_fields: included("vmstat", &self.vmstat.fields)?,
        })
    }

    /// Applies `set_collectors`, `enable_collectors` and `disable_collectors` to the defaults.
    fn collectors(&self) -> Result<BTreeSet<&'static str>, ArgumentError> {
        let mut chosen: BTreeSet<&'static str> = if self.set_collectors.is_empty() {
            default_collectors().collect()
        } else {
            resolve_collectors("set_collectors", &self.set_collectors)?
        };
        chosen.extend(resolve_collectors(
            "enable_collectors",
            &self.enable_collectors,
        )?);
        for name in resolve_collectors("disable_collectors", &self.disable_collectors)? {
            chosen.remove(name);
        }
        Ok(chosen)
    }
}

/// Resolves collector names, skipping those for other operating systems.
fn resolve_collectors(
    list: &'static str,
    names: &[String],
) -> Result<BTreeSet<&'static str>, ArgumentError> {
    let mut found = BTreeSet::new();
    for name in names {
        match collectors().find(|known| known == name) {
            Some(known) => drop(found.insert(known)),
            None if MISSING.contains(&&**name) => {}
            None => {
                return Err(ArgumentError::new(
                    list,
                    format!("unknown collector {name:?}"),
                ));
            }
        }
    }
    Ok(found)
}

fn compile_pattern(block: &'static str, source: &str) -> Result<Option<Regex>, ArgumentError> {
    if source.is_empty() {
        return Ok(None);
    }
    let regex = relabel::search(source);
    regex
        .map(Some)
        .map_err(|error| ArgumentError::new(block, error))
}

fn name_filter(
    block: &'static str,
    exclude: &str,
    include: &str,
) -> Result<NameFilter, ArgumentError> {
    Ok(NameFilter {
        exclude: compile_pattern(block, exclude)?,
        include: compile_pattern(block, include)?,
    })
}

/// Builds a filter for a block where Alloy allows only one of exclude and include.
fn exclusive_filter(
    block: &'static str,
    exclude: &str,
    include: &str,
) -> Result<NameFilter, ArgumentError> {
    if !exclude.is_empty() && !include.is_empty() {
        return Err(ArgumentError::new(
            block,
            "cannot set both the exclude and the include filter",
        ));
    }
    name_filter(block, exclude, include)
}

/// Builds a filter whose regular expressions are anchored.
fn anchored_filter(
    block: &'static str,
    exclude: &str,
    include: &str,
) -> Result<NameFilter, ArgumentError> {
    let anchored = |pattern: &str| match pattern {
        "" => String::new(),
        pattern => format!("^(?:{pattern})$"),
    };
    name_filter(block, &anchored(exclude), &anchored(include))
}

/// Collects metrics of this host.
#[derive(Debug)]
pub struct HostSource {
    unix: Arc<UnixCollector>,
    states: StateList,
    procfs: PathBuf,
}

impl MetricsSource for HostSource {
    type Arguments = Arguments;

    const JOB: &'static str = "unix";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let options = arguments.options(&mut Vec::new())?;
        let unix = Arc::new(UnixCollector::new(options));
        Ok(Self {
            unix,
            states: ctx.states().clone(),
            procfs: PathBuf::from(&arguments.procfs_path),
        })
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        let unix = self.unix.clone();
        // Reads from procfs and sysfs can block.
        let look = tokio::task::spawn_blocking(move || {
            let mut page = Exposition::new();
            unix.collect(&mut page);
            page
        });
        *page = look
            .await
            .map_err(|error| format!("collector task failed: {error}"))?;
        // Collectors treat a missing file as a feature that the kernel lacks.
        if let Err(error) = self.procfs.join("stat").metadata() {
            self.states.bad_input(
                "procfs_path",
                format_args!(
                    "procfs_path {} is not a proc file system: {error}",
                    self.procfs.display()
                ),
            );
        }
        for (collector, error) in self.unix.errors() {
            self.states.bad_input(
                collector,
                format_args!("the collector {collector} failed: {error}"),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collectors_and_warnings(text: &str) -> (Vec<&'static str>, Vec<ArgumentWarning>) {
        let arguments: Arguments = support::testing::decode(text).unwrap();
        let options = arguments.options(&mut Vec::new()).unwrap();
        (Vec::from_iter(options.collectors), arguments.warnings())
    }

    #[test]
    fn invalid_block_disables_only_its_collector() {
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
