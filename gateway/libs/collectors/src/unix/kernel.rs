//! Collects kernel and OS metrics: load, processes, interrupts, limits, time and versions.

use std::{
    collections::HashMap,
    time::{SystemTime, UNIX_EPOCH},
};

use super::{CollectError, UnixCollector};
use crate::{
    files::{self, SysfsDirectory, count, parse_number},
    page::ExpositionWriter,
};

pub(super) fn collect_loadavg(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix.options.paths.proc("loadavg")?;
    for (name, load) in ["node_load1", "node_load5", "node_load15"]
        .iter()
        .zip(text.split_ascii_whitespace())
    {
        let help = "Load average over the number of minutes in the metric name.";
        page.gauge(name, help, &[], parse_number(load).unwrap_or_default());
    }
    Ok(())
}

pub(super) fn collect_stat(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for line in unix.options.paths.proc("stat")?.lines() {
        let mut fields = line.split_ascii_whitespace();
        let name = fields.next().unwrap_or_default();
        let Some(value) = fields.next().and_then(parse_number) else {
            continue;
        };

        match name {
            "intr" => page.counter(
                "node_intr_total",
                "Number of interrupts serviced.",
                &[],
                value,
            ),
            "ctxt" => page.counter(
                "node_context_switches_total",
                "Number of context switches.",
                &[],
                value,
            ),
            "processes" => page.counter(
                "node_forks_total",
                "Number of processes and threads created.",
                &[],
                value,
            ),
            "btime" => page.gauge(
                "node_boot_time_seconds",
                "Unix time at which the host booted.",
                &[],
                value,
            ),
            "procs_running" => page.gauge(
                "node_procs_running",
                "Number of runnable processes.",
                &[],
                value,
            ),
            "procs_blocked" => page.gauge(
                "node_procs_blocked",
                "Number of processes blocked on I/O.",
                &[],
                value,
            ),
            _ => {}
        }
    }
    Ok(())
}

pub(super) fn collect_entropy(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for (file, name, help) in [
        (
            "entropy_avail",
            "node_entropy_available_bits",
            "Available entropy in bits.",
        ),
        (
            "poolsize",
            "node_entropy_pool_size_bits",
            "Size of the entropy pool in bits.",
        ),
    ] {
        let text = unix
            .options
            .paths
            .proc(&format!("sys/kernel/random/{file}"))?;
        if let Some(value) = parse_number(text.trim()) {
            page.gauge(name, help, &[], value);
        }
    }
    Ok(())
}

pub(super) fn collect_filefd(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix.options.paths.proc("sys/fs/file-nr")?;
    let fields: Vec<f64> = text
        .split_ascii_whitespace()
        .filter_map(parse_number)
        .collect();
    let &[allocated, _, maximum] = fields.as_slice() else {
        return Err(CollectError::Failed(format!(
            "invalid sys/fs/file-nr: expected three numbers, got {text:?}"
        )));
    };
    page.gauge(
        "node_filefd_allocated",
        "Number of allocated file handles.",
        &[],
        allocated,
    );
    page.gauge(
        "node_filefd_maximum",
        "Maximum number of file handles.",
        &[],
        maximum,
    );
    Ok(())
}

pub(super) fn hung_tasks(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix
        .options
        .paths
        .proc("sys/kernel/hung_task_detect_count")?;
    if let Some(value) = parse_number(text.trim()) {
        let help = "Number of hung tasks detected by the kernel.";
        page.counter("node_kernel_hung_tasks_total", help, &[], value);
    }
    Ok(())
}

pub(super) fn collect_schedstat(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for line in unix.options.paths.proc("schedstat")?.lines() {
        let mut fields = line.split_ascii_whitespace();
        let Some(cpu) = fields.next().and_then(|name| name.strip_prefix("cpu")) else {
            continue;
        };

        let labels = [("cpu", cpu)];
        // The last three of nine fields.
        let values: Vec<f64> = fields.skip(6).filter_map(parse_number).collect();
        if let &[running, waiting, slices] = values.as_slice() {
            let help = "Time the CPU spent running tasks in seconds.";
            page.counter(
                "node_schedstat_running_seconds_total",
                help,
                &labels,
                running / 1e9,
            );
            let help = "Time tasks spent waiting for the CPU in seconds.";
            page.counter(
                "node_schedstat_waiting_seconds_total",
                help,
                &labels,
                waiting / 1e9,
            );
            let help = "Number of timeslices run on the CPU.";
            page.counter("node_schedstat_timeslices_total", help, &labels, slices);
        }
    }
    Ok(())
}

pub(super) fn collect_selinux(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let directory = SysfsDirectory::new(unix.options.paths.sys.join("fs/selinux"));
    let enforces = directory.number("enforce");
    let enabled = f64::from(u8::from(enforces.is_some()));
    page.gauge(
        "node_selinux_enabled",
        "Whether SELinux is enabled.",
        &[],
        enabled,
    );

    let Some(enforces) = enforces else {
        return Ok(());
    };
    page.gauge(
        "node_selinux_current_mode",
        "Current SELinux mode: 1 enforcing, 0 permissive.",
        &[],
        enforces,
    );

    let config = files::read_text(&unix.options.paths.root.join("etc/selinux/config"));
    let mode = config.as_deref().unwrap_or_default().lines();
    let mode = mode
        .filter_map(|line| line.trim().strip_prefix("SELINUX="))
        .next_back();
    let mode = match mode.map(str::trim) {
        Some("enforcing") => 1.0,
        Some("permissive") => 0.0,
        _ => -1.0,
    };
    page.gauge(
        "node_selinux_config_mode",
        "Configured SELinux mode: 1 enforcing, 0 permissive, -1 disabled.",
        &[],
        mode,
    );
    Ok(())
}

pub(super) fn collect_time(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    page.gauge(
        "node_time_seconds",
        "Current system time in Unix seconds.",
        &[],
        now.as_secs_f64(),
    );

    let local = jiff::Zoned::now();
    let zone = local.strftime("%Z").to_string();
    let offset = f64::from(local.offset().seconds());
    let help = "Offset of the system time zone from UTC in seconds.";
    page.gauge(
        "node_time_zone_offset_seconds",
        help,
        &[("time_zone", &zone)],
        offset,
    );

    for source in unix
        .options
        .paths
        .sys("devices/system/clocksource")
        .unwrap_or_default()
    {
        let Some(device) = source.strip_name_prefix("clocksource") else {
            continue;
        };
        for name in source
            .text("available_clocksource")
            .unwrap_or_default()
            .split_ascii_whitespace()
        {
            let labels = [("device", device), ("clocksource", name)];
            page.info(
                "node_time_clocksource_available_info",
                "A clock source available to the kernel.",
                &labels,
            );
        }
        if let Some(name) = source.text("current_clocksource") {
            let labels = [("device", device), ("clocksource", &*name)];
            page.info(
                "node_time_clocksource_current_info",
                "The clock source in use.",
                &labels,
            );
        }
    }
    Ok(())
}

pub(super) fn collect_uname(
    _: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let uname = rustix::system::uname();
    let text = |value: &std::ffi::CStr| value.to_string_lossy().into_owned();
    let parts = [
        ("sysname", text(uname.sysname())),
        ("release", text(uname.release())),
        ("version", text(uname.version())),
        ("machine", text(uname.machine())),
        ("nodename", text(uname.nodename())),
        ("domainname", text(uname.domainname())),
    ];
    let labels = parts.each_ref().map(|(name, value)| (*name, &**value));
    page.info(
        "node_uname_info",
        "Kernel version and host name from uname.",
        &labels,
    );
    Ok(())
}

/// The labels of `node_os_info` and their keys in `os-release`.
const RELEASE: [(&str, &str); 12] = [
    ("build_id", "BUILD_ID"),
    ("id", "ID"),
    ("id_like", "ID_LIKE"),
    ("image_id", "IMAGE_ID"),
    ("image_version", "IMAGE_VERSION"),
    ("name", "NAME"),
    ("pretty_name", "PRETTY_NAME"),
    ("variant", "VARIANT"),
    ("variant_id", "VARIANT_ID"),
    ("version", "VERSION"),
    ("version_codename", "VERSION_CODENAME"),
    ("version_id", "VERSION_ID"),
];

pub(super) fn collect_os(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let root = &unix.options.paths.root;
    let text = files::read_text(&root.join("etc/os-release"))
        .or_else(|_| files::read_text(&root.join("usr/lib/os-release")))?;
    let fields: HashMap<&str, &str> = text
        .lines()
        .filter_map(|line| line.trim().split_once('='))
        .map(|(key, value)| (key, value.trim_matches(['"', '\''])))
        .collect();
    let get = |key: &str| fields.get(key).copied().unwrap_or_default();
    let labels = RELEASE.map(|(name, key)| (name, get(key)));
    page.info(
        "node_os_info",
        "Operating system identification from os-release.",
        &labels,
    );

    let id = get("VERSION_ID");
    // Keep the major and minor version.
    let end = id.match_indices('.').nth(1).map_or(id.len(), |(at, _)| at);
    if let Some(version) = parse_number(&id[..end]) {
        let labels = [
            ("id", get("ID")),
            ("id_like", get("ID_LIKE")),
            ("name", get("NAME")),
        ];
        page.gauge(
            "node_os_version",
            "Major and minor version of the operating system.",
            &labels,
            version,
        );
    }

    let end = get("SUPPORT_END").parse::<jiff::civil::Date>();
    if let Some(end) = end
        .ok()
        .and_then(|day| day.to_zoned(jiff::tz::TimeZone::UTC).ok())
    {
        let help = "Unix time at which support for the operating system ends.";
        let seconds = end.timestamp().as_second() as f64;
        page.gauge("node_os_support_end_timestamp_seconds", help, &[], seconds);
    }
    Ok(())
}

pub(super) fn collect_interrupts(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    visit_cpu_table(
        unix,
        "interrupts",
        |page, cpu, kind, value, rest| {
            // Skip system-wide totals such as "ERR", which have one column and no description.
            if rest.is_empty() {
                return;
            }

            // Numbered interrupts read "IO-APIC 2-edge timer": the controller, then the devices.
            // Named ones have only a description.
            let words: Vec<&str> = rest.split_ascii_whitespace().collect();
            let info = match kind.parse::<u32>() {
                Ok(_) => 1,
                Err(_) => words.len(),
            };
            let (info, devices) = words.split_at(info);
            let info = info.join(" ");
            let devices = devices.join(" ");

            let labels = [
                ("cpu", cpu),
                ("type", kind),
                ("info", &*info),
                ("devices", &*devices),
            ];
            page.counter(
                "node_interrupts_total",
                "Number of interrupts by CPU and type.",
                &labels,
                value,
            );
        },
        page,
    )
}

pub(super) fn collect_softirqs(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    visit_cpu_table(
        unix,
        "softirqs",
        |page, cpu, kind, value, _| {
            let labels = [("cpu", cpu), ("type", kind)];
            page.counter(
                "node_softirqs_functions_total",
                "Number of softirqs by CPU and type.",
                &labels,
                value,
            );
        },
        page,
    )
}

/// Calls `write_metrics` for each cell of a table that has one column per CPU.
fn visit_cpu_table(
    unix: &UnixCollector,
    file: &str,
    mut write_metrics: impl FnMut(&mut ExpositionWriter, &str, &str, f64, &str),
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix.options.paths.proc(file)?;
    let mut lines = text.lines();
    let head = lines.next().unwrap_or_default().split_ascii_whitespace();
    let cpus: Vec<&str> = head.filter_map(|name| name.strip_prefix("CPU")).collect();
    for line in lines {
        let Some((kind, mut rest)) = line.trim_start().split_once(':') else {
            continue;
        };
        let mut values = Vec::new();
        for _ in &cpus {
            let trimmed = rest.trim_start();
            let end = trimmed.find(' ').unwrap_or(trimmed.len());
            let Some(value) = parse_number(&trimmed[..end]) else {
                break;
            };
            values.push(value);
            rest = &trimmed[end..];
        }
        for (cpu, value) in cpus.iter().zip(values) {
            write_metrics(page, cpu, kind, value, rest.trim());
        }
    }
    Ok(())
}

pub(super) fn collect_cgroups(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for line in unix.options.paths.proc("cgroups")?.lines() {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let &[name, _, groups, enabled] = fields.as_slice() else {
            continue;
        };
        if let (Some(groups), Some(enabled)) = (parse_number(groups), parse_number(enabled)) {
            let labels = [("subsys_name", name)];
            page.gauge(
                "node_cgroups_cgroups",
                "Number of cgroups in the subsystem.",
                &labels,
                groups,
            );
            page.gauge(
                "node_cgroups_enabled",
                "Whether the cgroup subsystem is enabled.",
                &labels,
                enabled,
            );
        }
    }
    Ok(())
}

pub(super) fn collect_sysctl(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    // Either "kernel.threads-max", or "fs.file-nr:total,current,max" to name multiple values.
    let read = |name: &str| {
        unix.options
            .paths
            .proc(&format!("sys/{}", name.replace('.', "/")))
    };

    for wanted in &unix.options.sysctl {
        let (name, keys) = wanted.split_once(':').unwrap_or((wanted, ""));
        let text = read(name)?;
        let values: Vec<&str> = text.split_ascii_whitespace().collect();
        let metric = format!("node_sysctl_{}", name.replace(['.', '-'], "_"));
        let help = "Value of a numeric sysctl.";
        let keys: Vec<&str> = keys.split(',').filter(|key| !key.is_empty()).collect();
        for (index, value) in values.iter().enumerate() {
            let Some(value) = parse_number(value) else {
                return Err(CollectError::Failed(format!(
                    "sysctl {name} is not numeric: list it in include_info instead"
                )));
            };
            match keys.get(index) {
                Some(key) => page.untyped(&format!("{metric}_{key}"), help, &[], value),
                None if values.len() == 1 => page.untyped(&metric, help, &[], value),
                None => page.untyped(&metric, help, &[("index", &*index.to_string())], value),
            }
        }
    }

    for name in &unix.options.sysctl_info {
        for (index, value) in read(name)?.split_ascii_whitespace().enumerate() {
            let index = count(index as u64).to_string();
            let labels = [("name", &**name), ("index", &*index), ("value", value)];
            page.info("node_sysctl_info", "Value of a string sysctl.", &labels);
        }
    }
    Ok(())
}
