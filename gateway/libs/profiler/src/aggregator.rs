//! Counts stacks per process and keeps the state needed to symbolize them.

use std::{
    cell::Cell,
    collections::{HashMap, HashSet, hash_map::Entry},
    sync::Arc,
};

use crate::{
    FrameOrigin, ProcessProfile, ProfileSnapshot, StackFrame, StackTrace,
    binaries::BinaryCache,
    kernel::KernelSymbols,
    perf_map,
    process::{self, MappingSource, MemoryMapping},
    record::{PerfRecord, PerfSample},
    unwind::{self, UnwindState},
};

/// Maximum number of distinct stacks between collections, enough for 30 seconds on a large host.
const STACKS_MAX: usize = 64 << 10;

/// How often per interval a process's mappings are reread for an unknown address. Processes load
/// libraries at run time, but broken stacks yield unknown addresses constantly.
const RESCANS_MAX: u32 = 3;

/// A process is forgotten after this many intervals without a sample.
const IDLE_MAX: u32 = 20;

/// The PID reported for processes outside our PID namespace.
const OUTSIDE: u32 = 0;

/// The aggregated samples.
pub(crate) struct SampleAggregator {
    with_threads: bool,
    processes: HashMap<u32, ProcessState>,
    binaries: BinaryCache,
    kernel: KernelSymbols,
    unwinding: UnwindState,
    locations: LocationTable,
    /// Exited processes, for which another CPU's buffer may still hold samples.
    exited: Vec<u32>,
    /// The stacks of exited processes.
    ended: Vec<ProcessStacks>,
    stacks: usize,
    lost: u64,
    outside: u64,
}

struct ProcessState {
    container: Option<Arc<str>>,
    /// The executable mappings, read on first use.
    mappings: Option<Vec<MemoryMapping>>,
    rescans_left: u32,
    threads: HashMap<u32, Option<Arc<str>>>,
    stacks: Stacks,
    idle: u32,
}

type Stacks = HashMap<(Arc<[u32]>, Option<Arc<str>>), u64>;

struct ProcessStacks {
    pid: u32,
    container: Option<Arc<str>>,
    stacks: Stacks,
}

/// Interned code locations, each of which occurs in many stacks.
#[derive(Default)]
struct LocationTable {
    numbers: HashMap<CodeLocation, u32>,
    list: Vec<CodeLocation>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum CodeLocation {
    Kernel(u64),
    Binary(u32, u64),
    /// JIT-compiled code of this process.
    Generated(u32, u64),
    Unknown,
}

impl SampleAggregator {
    pub(crate) fn new(with_threads: bool) -> Self {
        Self {
            with_threads,
            processes: HashMap::new(),
            binaries: BinaryCache::default(),
            kernel: KernelSymbols::default(),
            unwinding: UnwindState::new(),
            locations: LocationTable::default(),
            exited: Vec::new(),
            ended: Vec::new(),
            stacks: 0,
            lost: 0,
            outside: 0,
        }
    }

    /// Processes one record.
    pub(crate) fn add(
        &mut self,
        record: PerfRecord<'_>,
        is_wanted: impl Fn(u32, Option<&str>) -> bool,
    ) {
        match record {
            PerfRecord::Sample(sample) => self.sample(&sample, is_wanted),
            PerfRecord::Lost(count) => self.lost += count,
            PerfRecord::Renamed { pid, by_exec, .. } if by_exec => self.end(pid),
            PerfRecord::Exited { pid, tid } if pid == tid => self.exited.push(pid),
            PerfRecord::Renamed { pid, tid, .. } | PerfRecord::Exited { pid, tid } => {
                if let Some(process) = self.processes.get_mut(&pid) {
                    process.threads.remove(&tid);
                }
            }
        }
    }

    /// Finalizes exited processes. Call after reading every CPU's buffer.
    pub(crate) fn settle(&mut self) {
        for pid in std::mem::take(&mut self.exited) {
            self.end(pid);
        }
    }

    fn end(&mut self, pid: u32) {
        if let Some(process) = self.processes.remove(&pid)
            && !process.stacks.is_empty()
        {
            self.ended.push(ProcessStacks {
                pid,
                container: process.container,
                stacks: process.stacks,
            });
        }
    }

    fn sample(&mut self, sample: &PerfSample<'_>, is_wanted: impl Fn(u32, Option<&str>) -> bool) {
        let pid = sample.pid;
        match pid {
            OUTSIDE => return self.outside += 1,
            // The task is exiting and no longer has a PID.
            u32::MAX => return self.lost += 1,
            _ => {}
        }

        let process = self.processes.entry(pid);
        let process = process.or_insert_with(|| ProcessState::new(pid));
        process.idle = 0;
        if !is_wanted(pid, process.container.as_deref()) {
            return;
        }

        let thread = if self.with_threads {
            process.thread(pid, sample.tid)
        } else {
            None
        };
        let frames = self.frames(sample);
        let Some(process) = self.processes.get_mut(&pid) else {
            return;
        };
        match process.stacks.entry((frames, thread)) {
            Entry::Occupied(mut count) => *count.get_mut() += 1,
            Entry::Vacant(_) if self.stacks >= STACKS_MAX => self.lost += 1,
            Entry::Vacant(count) => {
                count.insert(1);
                self.stacks += 1;
            }
        }
    }

    /// Returns the location indexes of a stack, innermost first.
    fn frames(&mut self, sample: &PerfSample<'_>) -> Arc<[u32]> {
        let in_process = self.addresses(sample);
        let kernel = sample
            .kernel
            .iter()
            .map(|address| CodeLocation::Kernel(*address));
        let mut frames: Vec<u32> = kernel
            .map(|location| self.locations.number(location))
            .collect();
        for (depth, address) in in_process.into_iter().enumerate() {
            // A return address points past the call, which may be its function's last instruction.
            // Without frame pointers, the kernel's chain holds arbitrary values, including zero.
            let address = address.saturating_sub(u64::from(depth > 0));
            let location = self.locate(sample.pid, address);
            if location == CodeLocation::Unknown && depth > 0 {
                break;
            }
            frames.push(self.locations.number(location));
        }
        frames.into()
    }

    /// Unwinds the user stack, loading mappings and binaries as needed.
    fn addresses(&mut self, sample: &PerfSample<'_>) -> Vec<u64> {
        loop {
            let unknown = Cell::new(None);
            let process = self.processes.get(&sample.pid);
            let mappings = process.and_then(|process| process.mappings.as_deref());
            let binaries = &self.binaries;

            let code = |address: u64| {
                let mapping = find_mapping(mappings.unwrap_or_default(), address);
                match mapping.map(|mapping| (mapping, &mapping.code)) {
                    Some((_, MappingSource::Generated)) => Some(unwind::CodeRegion::Other),
                    Some((mapping, MappingSource::Binary(number))) => {
                        let offset = mapping.file_offset(address);
                        let inside = binaries.address(*number, offset);
                        let unwinder = binaries.unwinder(*number);
                        Some(unwinder.map_or(unwind::CodeRegion::Other, |unwinder| {
                            unwind::CodeRegion::Binary(unwinder, inside)
                        }))
                    }
                    Some(_) | None => {
                        unknown.set(Some(address));
                        None
                    }
                }
            };

            let addresses = self.unwinding.addresses(sample, code);
            let is_new = unknown
                .get()
                .is_some_and(|address| self.load_mapping(sample.pid, address));
            if !is_new {
                return addresses;
            }
        }
    }

    /// Loads the mapping and binary at `address`. Returns whether anything new was learned.
    fn load_mapping(&mut self, pid: u32, address: u64) -> bool {
        let Some(process) = self.processes.get_mut(&pid) else {
            return false;
        };
        let known = process.mappings.get_or_insert_default();
        if find_mapping(known, address).is_none() {
            if process.rescans_left == 0 {
                return false;
            }
            process.rescans_left -= 1;
            let mut found = process::read_mappings(pid);
            for mapping in &mut found {
                let before = find_mapping(known, mapping.start);
                if let Some(before) = before.filter(|before| before.is_same(mapping)) {
                    mapping.code = before.code.clone();
                }
            }
            *known = found;
        }
        let at = known.partition_point(|mapping| mapping.end <= address);
        match known.get_mut(at).filter(|mapping| mapping.start <= address) {
            Some(mapping) => {
                mapping.code = self.binaries.identify(pid, mapping);
                true
            }
            None => false,
        }
    }

    fn locate(&mut self, pid: u32, address: u64) -> CodeLocation {
        let process = self.processes.get(&pid);
        let mappings = process.and_then(|process| process.mappings.as_deref());
        let Some(mapping) = find_mapping(mappings.unwrap_or_default(), address) else {
            return CodeLocation::Unknown;
        };
        match mapping.code {
            MappingSource::Binary(number) => {
                let offset = mapping.file_offset(address);
                let inside = self.binaries.address(number, offset);
                self.binaries
                    .pin_for_symbolization(number, inside, pid, mapping);
                CodeLocation::Binary(number, inside)
            }
            MappingSource::Generated => CodeLocation::Generated(pid, address),
            // Reached only through frame pointers, so it has not been loaded yet.
            MappingSource::File(_) | MappingSource::Vdso => {
                if self.load_mapping(pid, address) {
                    self.locate(pid, address)
                } else {
                    CodeLocation::Unknown
                }
            }
        }
    }

    /// Symbolizes and returns the stacks sampled since the last call.
    pub(crate) fn take(&mut self) -> ProfileSnapshot {
        let frames = self.name();
        let mut profiles: Vec<ProcessProfile> =
            self.ended.drain(..).map(ProcessStacks::take).collect();
        self.processes.retain(|pid, process| {
            process.rescans_left = RESCANS_MAX;
            process.idle += 1;
            if !process.stacks.is_empty() {
                let counted = ProcessStacks {
                    pid: *pid,
                    container: process.container.clone(),
                    stacks: std::mem::take(&mut process.stacks),
                };
                profiles.push(counted.take());
            }
            process.idle <= IDLE_MAX
        });

        let processes = self.processes.values();
        let mappings = processes.filter_map(|process| process.mappings.as_ref());
        let used: HashSet<u32> = mappings
            .flatten()
            .filter_map(|mapping| match mapping.code {
                MappingSource::Binary(number) => Some(number),
                _ => None,
            })
            .collect();
        self.binaries.retain(&used);
        self.stacks = 0;

        ProfileSnapshot {
            frames,
            profiles,
            lost: std::mem::take(&mut self.lost),
            outside: std::mem::take(&mut self.outside),
        }
    }

    /// Symbolizes all locations.
    fn name(&mut self) -> Vec<StackFrame> {
        let locations = std::mem::take(&mut self.locations).list;
        let mut in_binaries = Vec::new();
        let mut generated = HashMap::<u32, Vec<u64>>::new();
        let mut is_kernel = false;
        for location in &locations {
            match *location {
                CodeLocation::Kernel(_) => is_kernel = true,
                CodeLocation::Binary(number, address) => in_binaries.push((number, address)),
                CodeLocation::Generated(pid, address) => {
                    generated.entry(pid).or_default().push(address)
                }
                CodeLocation::Unknown => {}
            }
        }

        if is_kernel {
            self.kernel.refresh();
        }
        self.binaries.name(in_binaries);
        let generated: HashMap<u32, HashMap<u64, Arc<str>>> = generated
            .into_iter()
            .map(|(pid, mut addresses)| {
                addresses.sort_unstable();
                (pid, perf_map::find_functions(pid, &addresses))
            })
            .collect();

        let frame = |location: CodeLocation| match location {
            CodeLocation::Kernel(address) => StackFrame {
                address,
                function: self.kernel.name(address),
                origin: FrameOrigin::Kernel,
            },
            CodeLocation::Binary(number, address) => {
                let (binary, function) = self.binaries.get(number, address).unzip();
                StackFrame {
                    address,
                    function: function.flatten(),
                    origin: binary.map_or(FrameOrigin::Unknown, FrameOrigin::Binary),
                }
            }
            CodeLocation::Generated(pid, address) => StackFrame {
                address,
                function: generated[&pid].get(&address).cloned(),
                origin: FrameOrigin::Unknown,
            },
            CodeLocation::Unknown => StackFrame {
                address: 0,
                function: None,
                origin: FrameOrigin::Unknown,
            },
        };
        locations.into_iter().map(frame).collect()
    }
}

impl ProcessState {
    fn new(pid: u32) -> Self {
        Self {
            container: process::find_container(pid),
            mappings: None,
            rescans_left: RESCANS_MAX,
            threads: HashMap::new(),
            stacks: Stacks::new(),
            idle: 0,
        }
    }

    fn thread(&mut self, pid: u32, tid: u32) -> Option<Arc<str>> {
        let name = self.threads.entry(tid);
        name.or_insert_with(|| process::thread_name(pid, tid))
            .clone()
    }
}

impl MemoryMapping {
    /// Returns the file offset of an address in this mapping.
    fn file_offset(&self, address: u64) -> u64 {
        self.offset.saturating_add(address - self.start)
    }

    /// Whether both map the same range of the same file.
    fn is_same(&self, other: &Self) -> bool {
        let extent = |mapping: &Self| (mapping.start, mapping.end, mapping.offset);
        extent(self) == extent(other) && other.code != MappingSource::Generated
    }
}

impl ProcessStacks {
    fn take(self) -> ProcessProfile {
        let stacks = self.stacks.into_iter();
        let stacks = stacks.map(|((frames, thread), samples)| StackTrace {
            frames,
            thread,
            samples,
        });
        ProcessProfile {
            pid: self.pid,
            container: self.container,
            stacks: stacks.collect(),
        }
    }
}

impl LocationTable {
    fn number(&mut self, location: CodeLocation) -> u32 {
        *self.numbers.entry(location).or_insert_with(|| {
            self.list.push(location);
            self.list.len() as u32 - 1
        })
    }
}

/// Returns the mapping that contains `address`.
fn find_mapping(mappings: &[MemoryMapping], address: u64) -> Option<&MemoryMapping> {
    let at = mappings.partition_point(|mapping| mapping.end <= address);
    mappings.get(at).filter(|mapping| mapping.start <= address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_return_address_ends_the_stack() {
        let code_address = find_mapping as *const () as u64;
        for return_address in [0, 1, u64::MAX] {
            let sample = PerfSample {
                pid: std::process::id(),
                tid: 0,
                kernel: Vec::new(),
                chain: vec![code_address, return_address, code_address],
                registers: None,
                stack: &[],
            };
            let mut aggregator = SampleAggregator::new(false);
            aggregator.add(PerfRecord::Sample(sample), |_, _| true);

            let snapshot = aggregator.take();
            let stack = &snapshot.profiles[0].stacks[0];
            assert_eq!(stack.samples, 1);
            assert_eq!(stack.frames.len(), 1, "{return_address}");
        }
    }
}
