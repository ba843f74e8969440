//! Collects per-CPU performance counters, which start counting at the first scrape.

use std::{collections::BTreeSet, io};

use perf_event::{
    Builder, Counter,
    events::{Cache, CacheId, CacheOp, CacheResult, Hardware, Software, Tracepoint},
};
use rustix::io::Errno;

use super::{CollectError, HostPaths, UnixCollector};
use crate::{
    files::{SysfsDirectory, count},
    page::ExpositionWriter,
};

/// More CPUs than any kernel supports.
const CPUS_MAX: usize = 1 << 16;

/// The events that `perf` counts. An empty profiler list enables every profiler of its kind, and
/// `None` disables them.
#[derive(Clone, Debug, Default)]
pub struct PerfOptions {
    /// The CPUs to monitor. Empty means all online CPUs.
    pub cpus: BTreeSet<usize>,
    /// Hardware profilers, such as `CpuCycles`.
    pub hardware: Option<Vec<String>>,
    /// Software profilers, such as `PageFault`.
    pub software: Option<Vec<String>>,
    /// Cache profilers, such as `LLReadMiss`.
    pub caches: Option<Vec<String>>,
    /// Tracepoints as `(subsystem, event)`.
    pub tracepoints: BTreeSet<(String, String)>,
}

#[derive(Clone, Copy)]
enum PerfEvent {
    Hardware(Hardware),
    Software(Software),
    Cache(CacheId, CacheOp, CacheResult),
    Tracepoint(u64),
}

/// The configuration name, the metric name and the event.
type Profiler = (&'static str, &'static str, PerfEvent);

/// The name of a profiler kind, its profilers, and the selected names.
type Kind<'a> = (&'static str, &'static [Profiler], Option<&'a [String]>);

#[rustfmt::skip]
const HARDWARE: &[Profiler] = &[
    ("CpuCycles", "cpucycles", PerfEvent::Hardware(Hardware::CPU_CYCLES)),
    ("CpuInstr", "instructions", PerfEvent::Hardware(Hardware::INSTRUCTIONS)),
    ("CacheRef", "cache_refs", PerfEvent::Hardware(Hardware::CACHE_REFERENCES)),
    ("CacheMisses", "cache_misses", PerfEvent::Hardware(Hardware::CACHE_MISSES)),
    ("BranchInstr", "branch_instructions", PerfEvent::Hardware(Hardware::BRANCH_INSTRUCTIONS)),
    ("BranchMisses", "branch_misses", PerfEvent::Hardware(Hardware::BRANCH_MISSES)),
    ("StalledCyclesBackend", "stalled_cycles_backend", PerfEvent::Hardware(Hardware::STALLED_CYCLES_BACKEND)),
    ("StalledCyclesFrontend", "stalled_cycles_frontend", PerfEvent::Hardware(Hardware::STALLED_CYCLES_FRONTEND)),
    ("RefCpuCycles", "ref_cpucycles", PerfEvent::Hardware(Hardware::REF_CPU_CYCLES)),
];

#[rustfmt::skip]
const SOFTWARE: &[Profiler] = &[
    ("PageFault", "page_faults", PerfEvent::Software(Software::PAGE_FAULTS)),
    ("ContextSwitch", "context_switches", PerfEvent::Software(Software::CONTEXT_SWITCHES)),
    ("CpuMigration", "cpu_migrations", PerfEvent::Software(Software::CPU_MIGRATIONS)),
    ("MinorFault", "minor_faults", PerfEvent::Software(Software::PAGE_FAULTS_MIN)),
    ("MajorFault", "major_faults", PerfEvent::Software(Software::PAGE_FAULTS_MAJ)),
];

/// The metrics that `node_exporter` calls hits count all accesses.
#[rustfmt::skip]
const CACHES: &[Profiler] = &[
    ("L1DataReadHit", "cache_l1d_read_hits", accesses(CacheId::L1D, CacheOp::READ)),
    ("L1DataReadMiss", "cache_l1d_read_misses", misses(CacheId::L1D, CacheOp::READ)),
    ("L1DataWriteHit", "cache_l1d_write_hits", accesses(CacheId::L1D, CacheOp::WRITE)),
    ("L1InstrReadMiss", "cache_l1_instr_read_misses", misses(CacheId::L1I, CacheOp::READ)),
    ("LLReadHit", "cache_ll_read_hits", accesses(CacheId::LL, CacheOp::READ)),
    ("LLReadMiss", "cache_ll_read_misses", misses(CacheId::LL, CacheOp::READ)),
    ("LLWriteHit", "cache_ll_write_hits", accesses(CacheId::LL, CacheOp::WRITE)),
    ("LLWriteMiss", "cache_ll_write_misses", misses(CacheId::LL, CacheOp::WRITE)),
    ("InstrTLBReadHit", "cache_tlb_instr_read_hits", accesses(CacheId::ITLB, CacheOp::READ)),
    ("InstrTLBReadMiss", "cache_tlb_instr_read_misses", misses(CacheId::ITLB, CacheOp::READ)),
    ("DataTLBReadHit", "cache_tlb_data_read_hits", accesses(CacheId::DTLB, CacheOp::READ)),
    ("DataTLBReadMiss", "cache_tlb_data_read_misses", misses(CacheId::DTLB, CacheOp::READ)),
    ("DataTLBWriteHit", "cache_tlb_data_write_hits", accesses(CacheId::DTLB, CacheOp::WRITE)),
    ("DataTLBWriteMiss", "cache_tlb_data_write_misses", misses(CacheId::DTLB, CacheOp::WRITE)),
    ("BPUReadHit", "cache_bpu_read_hits", accesses(CacheId::BPU, CacheOp::READ)),
    ("BPUReadMiss", "cache_bpu_read_misses", misses(CacheId::BPU, CacheOp::READ)),
];

const fn accesses(cache: CacheId, operation: CacheOp) -> PerfEvent {
    PerfEvent::Cache(cache, operation, CacheResult::ACCESS)
}

const fn misses(cache: CacheId, operation: CacheOp) -> PerfEvent {
    PerfEvent::Cache(cache, operation, CacheResult::MISS)
}

impl PerfOptions {
    /// Parses a CPU list such as `0,4-7,8-15:2`, where the number after a colon is a stride.
    pub fn parse_cpus(list: &str) -> Option<BTreeSet<usize>> {
        let index = |text: &str| text.trim().parse().ok().filter(|index| *index < CPUS_MAX);
        let mut cpus = BTreeSet::new();
        for part in list.split_terminator(',') {
            let (range, stride) = part.split_once(':').unwrap_or((part, "1"));
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let range = Some(index(first)?..=index(last)?).filter(|range| !range.is_empty())?;
            cpus.extend(range.step_by(index(stride).filter(|stride| *stride > 0)?));
        }
        Some(cpus)
    }

    /// Returns the configured names that are not profilers of their kind.
    pub fn unknown_profilers(&self) -> Vec<&str> {
        let mut unknown = Vec::new();
        for (_, profilers, chosen) in self.kinds() {
            let names = chosen.unwrap_or_default().iter().map(String::as_str);
            unknown.extend(names.filter(|name| profilers.iter().all(|known| known.0 != *name)));
        }
        unknown
    }

    fn kinds(&self) -> [Kind<'_>; 3] {
        [
            ("hardware profilers", HARDWARE, self.hardware.as_deref()),
            ("software profilers", SOFTWARE, self.software.as_deref()),
            ("cache profilers", CACHES, self.caches.as_deref()),
        ]
    }
}

/// The open perf counters.
#[derive(Debug, Default)]
pub(super) struct PerfCounters {
    /// The metric name, the CPU and the counter.
    open: Vec<(String, String, Counter)>,
    /// Errors of the counters that failed to open.
    errors: Vec<String>,
    /// Whether opening them hit the file descriptor limit.
    are_too_many: bool,
}

pub(super) fn collect_perf(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut counters = unix.perf.lock();
    // Retry, because permission may have been granted since.
    if counters.open.is_empty() && !counters.are_too_many {
        *counters = PerfCounters::open(&unix.options.perf, &unix.options.paths, PerfEvent::open)?;
    }
    for (name, cpu, counter) in &mut counters.open {
        // The counter of a CPU that went offline may be unreadable.
        if let Ok(value) = counter.read() {
            page.counter(
                name,
                "Number of perf events on the CPU.",
                &[("cpu", cpu)],
                count(value),
            );
        }
    }
    if counters.errors.is_empty() {
        Ok(())
    } else {
        Err(CollectError::Failed(counters.errors.join("; ")))
    }
}

impl PerfCounters {
    fn open(
        options: &PerfOptions,
        paths: &HostPaths,
        mut open: impl FnMut(PerfEvent, usize) -> io::Result<Counter>,
    ) -> Result<Self, CollectError> {
        let sys = SysfsDirectory::new(paths.sys.clone());
        let cpus = if options.cpus.is_empty() {
            sys.text("devices/system/cpu/online")
                .and_then(|list| PerfOptions::parse_cpus(&list))
        } else {
            Some(options.cpus.clone())
        };
        let cpus = cpus.ok_or_else(|| {
            CollectError::failed("failed to read the CPU list from devices/system/cpu/online")
        })?;

        let mut counters = Self::default();
        for (group, events) in select_events(options, &sys, &mut counters.errors) {
            let before = counters.open.len();
            let mut refusal = None;
            for (name, event) in &events {
                for cpu in &cpus {
                    match open(*event, *cpu) {
                        Ok(counter) => counters.open.push((name.clone(), cpu.to_string(), counter)),
                        // Release all counters, because the rest of the process needs the
                        // descriptors more.
                        Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => {
                            let errors = vec![format!("{error}: select fewer CPUs or profilers")];
                            return Ok(Self {
                                open: Vec::new(),
                                errors,
                                are_too_many: true,
                            });
                        }
                        Err(error) => refusal = Some(error),
                    }
                }
            }
            // Few CPUs support every event, so only a group without any counter is a failure.
            if let Some(error) = refusal.filter(|_| counters.open.len() == before) {
                counters
                    .errors
                    .push(format!("{group}: {}", explain_error(&error)));
            }
        }
        Ok(counters)
    }
}

/// Returns the selected events and their metric names, grouped by profiler kind or tracepoint.
fn select_events(
    options: &PerfOptions,
    sys: &SysfsDirectory,
    errors: &mut Vec<String>,
) -> Vec<(String, Vec<(String, PerfEvent)>)> {
    let mut groups = Vec::new();
    for (kind, profilers, chosen) in options.kinds() {
        let Some(chosen) = chosen else { continue };
        let is_chosen = |profiler: &&Profiler| {
            chosen.is_empty() || chosen.iter().any(|name| name == profiler.0)
        };
        let events = profilers.iter().filter(is_chosen);
        let events = events.map(|(_, part, event)| (format!("node_perf_{part}_total"), *event));
        groups.push((kind.to_owned(), events.collect()));
    }

    for (subsystem, event) in &options.tracepoints {
        let id = |tracefs| {
            sys.text(&format!("{tracefs}/events/{subsystem}/{event}/id"))?
                .parse()
                .ok()
        };
        let group = format!("tracepoint {subsystem}:{event}");
        match id("kernel/tracing").or_else(|| id("kernel/debug/tracing")) {
            Some(id) => groups.push((
                group,
                vec![(
                    format!("node_perf_{subsystem}_{event}"),
                    PerfEvent::Tracepoint(id),
                )],
            )),
            None => errors.push(format!("{group}: not readable in tracefs")),
        }
    }
    groups
}

fn explain_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "requires CAP_PERFMON or kernel.perf_event_paranoid=0".to_owned()
        }
        io::ErrorKind::NotFound => {
            "not supported by this host, which is common in virtual machines".to_owned()
        }
        _ => error.to_string(),
    }
}

impl PerfEvent {
    fn open(self, cpu: usize) -> io::Result<Counter> {
        let mut builder = match self {
            Self::Hardware(event) => Builder::new(event),
            Self::Software(event) => Builder::new(event),
            Self::Cache(which, operation, result) => Builder::new(Cache {
                which,
                operation,
                result,
            }),
            Self::Tracepoint(id) => Builder::new(Tracepoint::with_id(id)),
        };
        builder
            .any_pid()
            .one_cpu(cpu)
            .include_kernel()
            .enabled(true)
            .build()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::{
        UnixOptions,
        testing::{create_tree, options_under, render_page},
    };

    #[test]
    fn parses_cpu_lists() {
        assert_eq!(
            PerfOptions::parse_cpus("1,3-4,10-20:5"),
            Some([1, 3, 4, 10, 15, 20].into())
        );
        assert_eq!(PerfOptions::parse_cpus(""), Some([].into()));
        for invalid in ["a", "3-1", "0-4:0", "0-99999999999", "1,,2"] {
            assert_eq!(PerfOptions::parse_cpus(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn opens_selected_events_per_cpu_and_explains_errors() {
        let root = create_tree(&[
            ("sys/devices/system/cpu/online", "0,2\n"),
            ("sys/kernel/debug/tracing/events/irq/entry/id", "41\n"),
        ]);
        let options = PerfOptions {
            caches: Some(vec!["LLReadMiss".to_owned(), "PageFault".to_owned()]),
            tracepoints: ["entry", "none"]
                .map(|event| ("irq".to_owned(), event.to_owned()))
                .into(),
            ..PerfOptions::default()
        };
        assert_eq!(options.unknown_profilers(), ["PageFault"]);

        let paths = options_under(root.path()).paths;
        let mut opened_cpus = Vec::new();
        let counters = PerfCounters::open(&options, &paths, |event, cpu| {
            opened_cpus.push(cpu);
            Err(match event {
                PerfEvent::Cache(CacheId::LL, CacheOp::READ, CacheResult::MISS) => {
                    Errno::NOENT.into()
                }
                PerfEvent::Tracepoint(41) => Errno::ACCESS.into(),
                _ => panic!("the event was not selected"),
            })
        });
        assert_eq!(opened_cpus, [0, 2, 0, 2]);
        assert_eq!(
            counters.unwrap().errors,
            [
                "tracepoint irq:none: not readable in tracefs",
                "cache profilers: not supported by this host, which is common in virtual \
                 machines",
                "tracepoint irq:entry: requires CAP_PERFMON or kernel.perf_event_paranoid=0",
            ]
        );

        let counters = PerfCounters::open(&options, &paths, |_, _| Err(Errno::MFILE.into()));
        assert!(counters.unwrap().are_too_many);
    }

    #[test]
    fn counts_context_switches_if_permitted() {
        let software = Some(vec!["ContextSwitch".to_owned()]);
        let unix = UnixCollector::new(UnixOptions {
            perf: PerfOptions {
                software,
                ..PerfOptions::default()
            },
            ..UnixOptions::default()
        });
        let mut result = Ok(());
        render_page(|page| result = collect_perf(&unix, page));
        if let Err(error) = result {
            assert!(
                format!("{error:?}").contains("software profilers: "),
                "{error:?}"
            );
            return test_skip::skip("perf events are not permitted");
        }
        std::thread::sleep(std::time::Duration::from_millis(5));
        let text = render_page(|page| collect_perf(&unix, page).unwrap());
        let samples = text
            .lines()
            .filter(|line| line.starts_with("node_perf_context_switches_total{cpu="));
        let switches: u64 = samples
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum();
        assert!(switches > 0 && !text.contains("faults"), "{text}");
    }
}
