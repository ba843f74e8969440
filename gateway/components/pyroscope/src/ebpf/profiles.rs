//! Builds a profile per target from sampled stacks.

use std::{borrow::Cow, collections::HashMap, time::Duration};

use profiler::{DemangleMode, FrameOrigin, ProfileSnapshot, StackFrame, StackTrace};
use protos::pprof::{Mapping, ProfileBuilder, Times};

use super::targets::TargetIndex;

/// Profile rendering options.
#[derive(Clone, Copy, Debug)]
pub(super) struct RenderOptions {
    pub(super) demangle: DemangleMode,
    /// Whether to symbolize functions locally.
    pub(super) with_names: bool,
    /// Whether to report unsymbolized frames by address.
    pub(super) with_addresses: bool,
    pub(super) with_kernel: bool,
    pub(super) with_pids: bool,
    /// Whether thread names are added as labels, and as root frames.
    pub(super) threads_are_labels: bool,
    pub(super) threads_are_frames: bool,
}

/// A finished profile.
pub(super) struct EncodedProfile {
    /// The index of its target.
    pub(super) target: usize,
    pub(super) samples: u64,
    pub(super) profile: Vec<u8>,
}

/// Builds a profile for each sampled target. `period` is the sampling period.
pub(super) fn encode_by_target(
    snapshot: &ProfileSnapshot,
    targets: &TargetIndex,
    options: RenderOptions,
    mut times: Times,
    period: Duration,
) -> Vec<EncodedProfile> {
    times.period = period.as_nanos() as u64;
    let mut pending: HashMap<usize, PendingProfile<'_>> = HashMap::new();
    for profile in &snapshot.profiles {
        // The target may have been removed since the sample was taken.
        let Some(target) = targets.find(profile.pid, profile.container.as_deref()) else {
            continue;
        };
        let builder = pending.entry(target);
        let builder = builder.or_insert_with(|| PendingProfile::new(&snapshot.frames, options));
        for stack in &profile.stacks {
            builder.add(profile.pid, stack, times.period);
        }
    }
    let pending = pending.into_iter();
    let encoded = pending.map(|(target, builder)| EncodedProfile {
        target,
        samples: builder.samples,
        profile: builder.maker.finish(times),
    });
    encoded.collect()
}

/// Builds one profile from all samples.
pub(super) fn encode_all(
    snapshot: &ProfileSnapshot,
    options: RenderOptions,
    mut times: Times,
    period: Duration,
) -> Vec<u8> {
    times.period = period.as_nanos() as u64;
    let mut builder = PendingProfile::new(&snapshot.frames, options);
    for profile in &snapshot.profiles {
        for stack in &profile.stacks {
            builder.add(profile.pid, stack, times.period);
        }
    }
    builder.maker.finish(times)
}

/// Builds the profile of one target.
struct PendingProfile<'t> {
    frames: &'t [StackFrame],
    options: RenderOptions,
    maker: ProfileBuilder,
    samples: u64,
    /// IDs of the entries already added to the profile.
    locations: HashMap<u32, u64>,
    threads: HashMap<String, u64>,
    binaries: HashMap<&'t str, u64>,
}

impl<'t> PendingProfile<'t> {
    fn new(frames: &'t [StackFrame], options: RenderOptions) -> Self {
        Self {
            frames,
            options,
            maker: ProfileBuilder::new("cpu", "nanoseconds"),
            samples: 0,
            locations: HashMap::new(),
            threads: HashMap::new(),
            binaries: HashMap::new(),
        }
    }

    fn add(&mut self, pid: u32, stack: &StackTrace, period: u64) {
        let mut locations = Vec::with_capacity(stack.frames.len() + 1);
        for number in stack.frames.iter() {
            let is_kernel = matches!(self.frames[*number as usize].origin, FrameOrigin::Kernel);
            if self.options.with_kernel || !is_kernel {
                locations.push(self.location(*number));
            }
        }
        let thread = stack.thread.as_deref().unwrap_or_default();
        if self.options.threads_are_frames && !thread.is_empty() {
            locations.push(self.thread(thread));
        }
        let pid = pid.to_string();
        let mut labels = Vec::new();
        if self.options.threads_are_labels && !thread.is_empty() {
            labels.push(("comm", thread));
        }
        if self.options.with_pids {
            labels.push(("pid", &*pid));
        }
        self.samples += stack.samples;
        let value = stack.samples * period;
        self.maker.sample(&locations, value, &labels);
    }

    fn location(&mut self, number: u32) -> u64 {
        if let Some(location) = self.locations.get(&number) {
            return *location;
        }
        let frames = self.frames;
        let frame = &frames[number as usize];
        let mapping = self.mapping(&frame.origin);
        let name = frame_name(frame, self.options);
        let function = name.map(|name| self.maker.function(&name));
        let location = self.maker.location(mapping, frame.address, function);
        self.locations.insert(number, location);
        location
    }

    fn mapping(&mut self, origin: &'t FrameOrigin) -> u64 {
        let is_named = self.options.with_names;
        let (key, mapping) = match origin {
            FrameOrigin::Binary(binary) => {
                let mapping = Mapping {
                    start: binary.start,
                    end: binary.end,
                    offset: binary.offset,
                    path: &binary.path,
                    build_id: &binary.build_id,
                    is_named,
                };
                let key = match &*binary.build_id {
                    "" => &*binary.path,
                    build_id => build_id,
                };
                (key, mapping)
            }
            FrameOrigin::Kernel => {
                let mapping = Mapping {
                    end: u64::MAX,
                    path: "[kernel]",
                    is_named: true,
                    ..Mapping::default()
                };
                (mapping.path, mapping)
            }
            FrameOrigin::Unknown => return 0,
        };

        if let Some(number) = self.binaries.get(key) {
            return *number;
        }
        let number = self.maker.mapping(mapping);
        self.binaries.insert(key, number);
        number
    }

    fn thread(&mut self, name: &str) -> u64 {
        if let Some(location) = self.threads.get(name) {
            return *location;
        }
        let function = self.maker.function(name);
        let location = self.maker.location(0, 0, Some(function));
        self.threads.insert(name.to_owned(), location);
        location
    }
}

/// Returns a frame's name, falling back to the name of its binary.
fn frame_name(frame: &StackFrame, options: RenderOptions) -> Option<Cow<'_, str>> {
    let binary = match &frame.origin {
        FrameOrigin::Binary(binary) => binary,
        FrameOrigin::Kernel => {
            let name = frame.function.as_deref();
            return Some(name.unwrap_or("[kernel]").into());
        }
        FrameOrigin::Unknown => {
            let name = frame.function.as_deref();
            return Some(name.unwrap_or("[unknown]").into());
        }
    };
    if !options.with_names {
        return None;
    }
    if let Some(name) = &frame.function {
        return Some(options.demangle.name(name).into());
    }
    let path = &binary.path;
    if options.with_addresses {
        return Some(format!("$ {path} + {:#x}", frame.address).into());
    }
    let name = path.rsplit('/').next().unwrap_or_default();
    // Kernel-provided mappings are already in brackets.
    Some(format!("[{}]", name.trim_matches(['[', ']'])).into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::discovery::Target;
    use profiler::{BinaryImage, ProcessProfile};
    use protos::{Fields, Value};

    use super::*;

    const LOOK: RenderOptions = RenderOptions {
        demangle: DemangleMode::Simplified,
        with_names: true,
        with_addresses: false,
        with_kernel: true,
        with_pids: false,
        threads_are_labels: false,
        threads_are_frames: false,
    };

    /// Samples of two processes in one container, and of a process in another.
    fn sample_snapshot() -> ProfileSnapshot {
        let binary = Arc::new(BinaryImage {
            path: "/usr/lib/libx.so".into(),
            build_id: "ab".into(),
            start: 0x1000,
            end: 0x2000,
            offset: 0,
        });
        let frame = |function: Option<&str>, origin| StackFrame {
            address: 0x1234,
            function: function.map(Arc::from),
            origin,
        };
        let stack = |frames: &[u32], samples| StackTrace {
            frames: frames.into(),
            thread: Some("worker".into()),
            samples,
        };
        let profile = |pid, container: &str, stacks| ProcessProfile {
            pid,
            container: Some(container.into()),
            stacks,
        };

        ProfileSnapshot {
            frames: vec![
                frame(Some("schedule"), FrameOrigin::Kernel),
                frame(Some("_ZN1a1bEv"), FrameOrigin::Binary(binary.clone())),
                frame(None, FrameOrigin::Binary(binary)),
                frame(None, FrameOrigin::Unknown),
            ],
            profiles: vec![
                profile(1, "one", vec![stack(&[0, 1, 2], 3)]),
                profile(2, "one", vec![stack(&[1, 3], 1)]),
                profile(3, "two", vec![stack(&[3], 1)]),
            ],
            lost: 0,
            outside: 0,
        }
    }

    /// Returns the string table and the sample count of the resulting profile.
    fn string_table(options: RenderOptions) -> (Vec<String>, u64) {
        let targets = TargetIndex::new(&[Target::new([("__container_id__", "one")])], false);
        let period = Duration::from_millis(10);
        let encoded = encode_by_target(
            &sample_snapshot(),
            &targets,
            options,
            Times::default(),
            period,
        );
        assert_eq!(
            encoded.len(),
            1,
            "of the other container there is no target"
        );
        protos::pprof::check(&encoded[0].profile).unwrap();
        let strings = Fields::new(&encoded[0].profile).filter_map(|field| match field.value {
            Value::Bytes(text) if field.number == 6 => {
                Some(String::from_utf8(text.to_vec()).unwrap())
            }
            _ => None,
        });
        (strings.collect(), encoded[0].samples)
    }

    #[test]
    fn processes_of_a_target_are_one_profile() {
        let (strings, samples) = string_table(LOOK);
        assert_eq!(samples, 4);
        for name in ["schedule", "a::b", "[libx.so]", "[unknown]", "ab"] {
            assert!(
                strings.iter().any(|text| text == name),
                "{name} in {strings:?}"
            );
        }
        assert!(!strings.iter().any(|text| text == "worker"));
    }

    #[test]
    fn applies_rendering_options() {
        let options = RenderOptions {
            demangle: DemangleMode::None,
            with_addresses: true,
            with_kernel: false,
            with_pids: true,
            threads_are_frames: true,
            ..LOOK
        };
        let (named, _) = string_table(options);
        for name in [
            "_ZN1a1bEv",
            "$ /usr/lib/libx.so + 0x1234",
            "pid",
            "2",
            "worker",
        ] {
            assert!(named.iter().any(|text| text == name), "{name} in {named:?}");
        }
        assert!(
            !named
                .iter()
                .any(|text| text == "schedule" || text == "comm")
        );

        let (unnamed, _) = string_table(RenderOptions {
            with_names: false,
            ..LOOK
        });
        assert!(
            !unnamed
                .iter()
                .any(|text| text.contains("a::b") || text == "[libx.so]")
        );
    }
}
