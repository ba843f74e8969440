//! What the processors do, how fast, and what is known of them.

use std::collections::{BTreeMap, HashMap};

use super::{Fault, Unix};
use crate::{
    files::{Folder, number},
    page::Page,
};

/// Ticks of `/proc/stat` in a second: `USER_HZ`, which is the same on all of Linux's architectures.
const TICKS: f64 = 100.0;

/// A processor whose idle time has gone back by more seconds was taken out and put in again, and counts
/// anew. Less than that is the kernel's inexactness, by which a counter must not go back.
const JUMP_BACK: f64 = 3.0;

const MODES: [&str; 8] = [
    "user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal",
];
const IDLE: usize = 3;

const GUESTS: [&str; 2] = ["user", "nice"];

/// The seconds of each mode, by processor, as they were shown last.
pub(super) type Seen = BTreeMap<u32, Vec<f64>>;

pub(super) fn cpu(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    if unix.options.cpu_info {
        info(unix, page)?;
    }
    times(unix, page)?;
    isolated(unix, page);
    throttles(unix, page);
    online(unix, page);
    Ok(())
}

fn times(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let stat = unix.options.paths.proc("stat")?;
    let mut seen = unix
        .cpu
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    let before = std::mem::take(&mut *seen);
    for line in stat.lines() {
        let mut fields = line.split_ascii_whitespace();
        let name = fields.next().and_then(|name| name.strip_prefix("cpu"));
        let Some(cpu) = name.and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let mut seconds: Vec<f64> = fields
            .filter_map(number)
            .map(|ticks| ticks / TICKS)
            .collect();
        if let Some(before) = before.get(&cpu)
            && before
                .get(IDLE)
                .zip(seconds.get(IDLE))
                .is_some_and(|(was, is)| was - is < JUMP_BACK)
        {
            for (now, before) in seconds.iter_mut().zip(before) {
                *now = now.max(*before);
            }
        }
        seen.insert(cpu, seconds);
    }
    for (cpu, seconds) in seen.iter() {
        let cpu = cpu.to_string();
        for (mode, seconds) in MODES.iter().zip(seconds) {
            let labels = [("cpu", &*cpu), ("mode", mode)];
            let help = "Seconds that a processor spent in each mode.";
            page.counter("node_cpu_seconds_total", help, &labels, *seconds);
        }
        if unix.options.cpu_guest {
            for (mode, seconds) in GUESTS.iter().zip(seconds.iter().skip(MODES.len())) {
                let labels = [("cpu", &*cpu), ("mode", mode)];
                let help = "Seconds that a processor ran virtual machines; they are in the other modes, too.";
                page.counter("node_cpu_guest_seconds_total", help, &labels, *seconds);
            }
        }
    }
    Ok(())
}

fn info(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let text = unix.options.paths.proc("cpuinfo")?;
    let processors = text.split("\n\n").map(|block| {
        let lines = block.lines().filter_map(|line| line.split_once(':'));
        lines
            .map(|(key, value)| (key.trim(), value.trim()))
            .collect::<HashMap<_, _>>()
    });
    let processors: Vec<_> = processors
        .filter(|fields| fields.contains_key("processor"))
        .collect();
    for fields in &processors {
        let get = |key: &str| fields.get(key).copied().unwrap_or_default();
        let place = [
            ("package", get("physical id")),
            ("core", get("core id")),
            ("cpu", get("processor")),
        ];
        let [package, core, cpu] = place;
        let labels = [
            package,
            core,
            cpu,
            ("vendor", get("vendor_id")),
            ("family", get("cpu family")),
            ("model", get("model")),
            ("model_name", get("model name")),
            ("microcode", get("microcode")),
            ("stepping", get("stepping")),
            ("cachesize", get("cache size")),
        ];
        page.info("node_cpu_info", "What a processor is.", &labels);
        if let Some(megahertz) = number(get("cpu MHz")) {
            let help = "The frequency of a processor, by /proc/cpuinfo.";
            page.gauge("node_cpu_frequency_hertz", help, &place, megahertz * 1e6);
        }
    }
    let Some(first) = processors.first() else {
        return Ok(());
    };
    let words = |key: &str| first.get(key).copied().unwrap_or_default().split(' ');
    if let Some(wanted) = &unix.options.cpu_flags {
        for flag in words("flags").filter(|flag| wanted.is_match(flag)) {
            let help = "A flag of the first processor.";
            page.info("node_cpu_flag_info", help, &[("flag", flag)]);
        }
    }
    if let Some(wanted) = &unix.options.cpu_bugs {
        for bug in words("bugs").filter(|bug| wanted.is_match(bug)) {
            let help = "A known fault of the first processor.";
            page.info("node_cpu_bug_info", help, &[("bug", bug)]);
        }
    }
    Ok(())
}

/// The processors, by number.
fn processors(unix: &Unix) -> Vec<(u32, Folder)> {
    let folders = unix
        .options
        .paths
        .sys("devices/system/cpu")
        .unwrap_or_default();
    let mut found: Vec<_> = folders
        .into_iter()
        .filter_map(|folder| Some((folder.behind("cpu")?.parse().ok()?, folder)))
        .collect();
    found.sort_by_key(|(cpu, _)| *cpu);
    found
}

fn isolated(unix: &Unix, page: &mut Page) {
    let folder = Folder::new(unix.options.paths.sys.join("devices/system/cpu"));
    for cpu in range(&folder.text("isolated").unwrap_or_default()) {
        let help = "Processors that the scheduler leaves alone.";
        page.info("node_cpu_isolated", help, &[("cpu", &cpu.to_string())]);
    }
}

/// The numbers in a list such as `1,3-5`.
fn range(list: &str) -> Vec<u32> {
    let parts = list.split(',').filter_map(|part| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?)
    });
    parts.flatten().collect()
}

fn throttles(unix: &Unix, page: &mut Page) {
    let (mut packages, mut cores) = (BTreeMap::new(), BTreeMap::new());
    for (_, cpu) in processors(unix) {
        let Some(package) = cpu.text("topology/physical_package_id") else {
            continue;
        };
        let Some(core) = cpu.text("topology/core_id") else {
            continue;
        };
        // Threads of a core, and cores of a package, have one counter.
        if let Some(count) = cpu.number("thermal_throttle/core_throttle_count") {
            cores.entry((package.clone(), core)).or_insert(count);
        }
        if let Some(count) = cpu.number("thermal_throttle/package_throttle_count") {
            packages.entry(package).or_insert(count);
        }
    }
    for (package, count) in packages {
        let help = "How often a package was slowed down because it was hot.";
        let labels = [("package", &*package)];
        page.counter("node_cpu_package_throttles_total", help, &labels, count);
    }
    for ((package, core), count) in cores {
        let help = "How often a core was slowed down because it was hot.";
        let labels = [("package", &*package), ("core", &*core)];
        page.counter("node_cpu_core_throttles_total", help, &labels, count);
    }
}

fn online(unix: &Unix, page: &mut Page) {
    let processors = processors(unix);
    // The first one of many machines cannot be taken out, and has no such file.
    if processors
        .first()
        .is_none_or(|(_, cpu)| cpu.text("online").is_none())
    {
        return;
    }
    for (number, cpu) in processors {
        let is_online = cpu.text("online").is_some_and(|text| text == "1");
        let help = "Whether a processor is in use.";
        let labels = [("cpu", &*number.to_string())];
        page.gauge(
            "node_cpu_online",
            help,
            &labels,
            f64::from(u8::from(is_online)),
        );
    }
}

/// Files of `cpufreq`, in kilohertz, and what they are called.
const FREQUENCIES: [(&str, &str, &str); 7] = [
    (
        "cpuinfo_cur_freq",
        "node_cpu_frequency_hertz",
        "The frequency of a processor.",
    ),
    (
        "cpuinfo_avg_freq",
        "node_cpu_frequency_average_hertz",
        "The average frequency of a processor.",
    ),
    (
        "cpuinfo_min_freq",
        "node_cpu_frequency_min_hertz",
        "The lowest frequency of a processor.",
    ),
    (
        "cpuinfo_max_freq",
        "node_cpu_frequency_max_hertz",
        "The highest frequency of a processor.",
    ),
    (
        "scaling_cur_freq",
        "node_cpu_scaling_frequency_hertz",
        "The frequency that the governor has set.",
    ),
    (
        "scaling_min_freq",
        "node_cpu_scaling_frequency_min_hertz",
        "The lowest frequency that the governor may set.",
    ),
    (
        "scaling_max_freq",
        "node_cpu_scaling_frequency_max_hertz",
        "The highest frequency that the governor may set.",
    ),
];

pub(super) fn frequencies(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    for (number, cpu) in processors(unix) {
        // Virtual machines have none, which is no failure.
        let cpufreq = Folder::new(cpu.path.join("cpufreq"));
        if !cpufreq.path.is_dir() {
            continue;
        }
        let number = number.to_string();
        let labels = [("cpu", &*number)];
        for (file, name, help) in FREQUENCIES {
            if let Some(kilohertz) = cpufreq.number(file) {
                page.gauge(name, help, &labels, kilohertz * 1000.0);
            }
        }
        let Some(governor) = cpufreq.text("scaling_governor") else {
            continue;
        };
        let available = cpufreq
            .text("scaling_available_governors")
            .unwrap_or_default();
        for name in available.split_ascii_whitespace() {
            let labels = [("cpu", &*number), ("governor", name)];
            let is_current = f64::from(u8::from(name == governor));
            let help = "Which governor sets the frequency.";
            page.gauge("node_cpu_scaling_governor", help, &labels, is_current);
        }
    }
    Ok(())
}

pub(super) fn vulnerabilities(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let folder = unix
        .options
        .paths
        .sys
        .join("devices/system/cpu/vulnerabilities");
    for entry in std::fs::read_dir(&folder)? {
        let file = Folder::new(entry?.path());
        let Some(text) = Folder::new(folder.clone()).text(&file.name) else {
            continue;
        };
        let (state, mitigation) = match text.split_once(": ") {
            Some(("Mitigation", how)) => ("mitigation", how),
            Some(("Vulnerable", how)) => ("vulnerable", how),
            _ if text.starts_with("Not affected") => ("not affected", ""),
            _ if text.starts_with("Vulnerable") => ("vulnerable", ""),
            _ => ("unknown", ""),
        };
        let labels = [
            ("codename", &*file.name),
            ("state", state),
            ("mitigation", mitigation),
        ];
        let help = "What the processors' known faults mean for this machine.";
        page.info("node_cpu_vulnerabilities_info", help, &labels);
    }
    Ok(())
}
