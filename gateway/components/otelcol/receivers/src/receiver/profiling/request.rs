//! Encodes sampled stacks as an OTLP profiles request.

use std::{collections::HashMap, fs};

use engine::batch::OtlpProfilesPayload;
use profiler::{DemangleMode, FrameOrigin, ProcessProfile, ProfileSnapshot, StackFrame};
use protos::{
    otlp::{Message, common::v1::InstrumentationScope, resource::v1::Resource},
    pprof::Times,
    write,
};

use crate::polling::otlp::{int_attribute, string_attribute};

/// The fields of `ProfilesDictionary`.
const MAPPINGS: u32 = 1;
const LOCATIONS: u32 = 2;
const FUNCTIONS: u32 = 3;
const STRINGS: u32 = 5;
const ATTRIBUTES: u32 = 6;
const STACKS: u32 = 7;

/// Encodes one resource with one profile for each process.
pub(super) fn encode_snapshot(
    snapshot: &ProfileSnapshot,
    times: Times,
    variables: &[String],
) -> OtlpProfilesPayload {
    let mut dictionary = ProfileDictionary::default();
    // Index 0 of every table must be the zero value.
    for table in MAPPINGS..=STACKS {
        dictionary.intern(table, Vec::new());
    }
    let locations: Vec<u64> = snapshot
        .frames
        .iter()
        .map(|frame| dictionary.location(frame))
        .collect();
    let scope = InstrumentationScope {
        name: "corten/otelcol.receiver.profiling".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..InstrumentationScope::default()
    }
    .encode_to_vec();
    let mut body = Vec::new();
    for process in &snapshot.profiles {
        let profiles = encode_envelope(&scope, &dictionary.profile(process, &locations, times));
        let resource = process_resource(process, variables).encode_to_vec();
        write::bytes(&mut body, 1, &encode_envelope(&resource, &profiles));
    }
    write::bytes(&mut body, 2, &dictionary.encoded);
    OtlpProfilesPayload::plain(snapshot.profiles.len() as u64, body.into())
}

/// Encodes `ResourceProfiles` or `ScopeProfiles` with one child.
fn encode_envelope(identity: &[u8], child: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    write::bytes(&mut message, 1, identity);
    write::bytes(&mut message, 2, child);
    message
}

/// Encodes integers as the first fields of a message.
fn encode_integers(values: &[u64]) -> Vec<u8> {
    let mut message = Vec::new();
    for (number, value) in (1..).zip(values) {
        write::varint(&mut message, number, *value);
    }
    message
}

/// Appends a packed repeated field.
fn write_packed(message: &mut Vec<u8>, number: u32, values: impl IntoIterator<Item = u64>) {
    let mut packed = Vec::new();
    for value in values {
        write::number(&mut packed, value);
    }
    write::bytes(message, number, &packed);
}

/// A process that has exited has no executable or environment.
fn process_resource(process: &ProcessProfile, variables: &[String]) -> Resource {
    let pid = process.pid;
    let mut attributes = vec![int_attribute("process.pid", pid.into())];
    if let Some(container) = &process.container {
        attributes.push(string_attribute("container.id", container));
    }
    if let Ok(path) = fs::read_link(format!("/proc/{pid}/exe")) {
        let name = path.file_name().unwrap_or_default();
        attributes.push(string_attribute(
            "process.executable.path",
            &path.to_string_lossy(),
        ));
        attributes.push(string_attribute(
            "process.executable.name",
            &name.to_string_lossy(),
        ));
    }

    if !variables.is_empty()
        && let Ok(environment) = fs::read(format!("/proc/{pid}/environ"))
    {
        let environment = String::from_utf8_lossy(&environment);
        for name in variables {
            let value = environment
                .split('\0')
                .find_map(|pair| pair.strip_prefix(name.as_str())?.strip_prefix('='));
            let key = format!("process.environment_variable.{name}");
            attributes.extend(value.map(|value| string_attribute(&key, value)));
        }
    }
    Resource {
        attributes,
        ..Resource::default()
    }
}

#[derive(Default)]
struct ProfileDictionary {
    encoded: Vec<u8>,
    /// The index of each encoded entry, by table.
    indexes: HashMap<u32, HashMap<Vec<u8>, u64>>,
}

impl ProfileDictionary {
    fn intern(&mut self, table: u32, entry: Vec<u8>) -> u64 {
        let indexes = self.indexes.entry(table).or_default();
        let next = indexes.len() as u64;
        *indexes.entry(entry).or_insert_with_key(|entry| {
            write::bytes(&mut self.encoded, table, entry);
            next
        })
    }

    fn string(&mut self, text: &str) -> u64 {
        self.intern(STRINGS, text.into())
    }

    fn attribute(&mut self, key: &str, text: &str) -> u64 {
        let mut attribute = encode_integers(&[self.string(key)]);
        let mut value = Vec::new();
        write::bytes(&mut value, 1, text.as_bytes());
        write::bytes(&mut attribute, 2, &value);
        self.intern(ATTRIBUTES, attribute)
    }

    fn mapping(&mut self, origin: &FrameOrigin) -> u64 {
        const ATTRIBUTE_INDICES: u32 = 5;
        let FrameOrigin::Binary(binary) = origin else {
            return 0;
        };
        let mut mapping = encode_integers(&[
            binary.start,
            binary.end,
            binary.offset,
            self.string(&binary.path),
        ]);
        if !binary.build_id.is_empty() {
            let id = self.attribute("process.executable.build_id.gnu", &binary.build_id);
            write_packed(&mut mapping, ATTRIBUTE_INDICES, [id]);
        }
        self.intern(MAPPINGS, mapping)
    }

    fn location(&mut self, frame: &StackFrame) -> u64 {
        const LINES: u32 = 3;
        const ATTRIBUTE_INDICES: u32 = 4;
        let mut location = encode_integers(&[self.mapping(&frame.origin), frame.address]);
        if let Some(name) = &frame.function {
            let function = encode_integers(&[
                self.string(&DemangleMode::Simplified.name(name)),
                self.string(name),
            ]);
            write::bytes(
                &mut location,
                LINES,
                &encode_integers(&[self.intern(FUNCTIONS, function)]),
            );
        }
        let kind = if matches!(frame.origin, FrameOrigin::Kernel) {
            "kernel"
        } else {
            "native"
        };
        write_packed(
            &mut location,
            ATTRIBUTE_INDICES,
            [self.attribute("profile.frame.type", kind)],
        );
        self.intern(LOCATIONS, location)
    }

    fn profile(&mut self, process: &ProcessProfile, locations: &[u64], times: Times) -> Vec<u8> {
        const SAMPLE_TYPE: u32 = 1;
        const SAMPLES: u32 = 2;
        const TIME: u32 = 3;
        const DURATION: u32 = 4;
        const PERIOD_TYPE: u32 = 5;
        const PERIOD: u32 = 6;
        const SAMPLE_ATTRIBUTES: u32 = 2;
        const SAMPLE_VALUES: u32 = 4;

        let mut profile = Vec::new();
        write::bytes(
            &mut profile,
            SAMPLE_TYPE,
            &encode_integers(&[self.string("samples"), self.string("count")]),
        );

        for trace in &process.stacks {
            let mut stack = Vec::new();
            write_packed(
                &mut stack,
                1,
                trace.frames.iter().map(|frame| locations[*frame as usize]),
            );
            let mut sample = encode_integers(&[self.intern(STACKS, stack)]);
            if let Some(thread) = &trace.thread {
                write_packed(
                    &mut sample,
                    SAMPLE_ATTRIBUTES,
                    [self.attribute("thread.name", thread)],
                );
            }
            write_packed(&mut sample, SAMPLE_VALUES, [trace.samples]);
            write::bytes(&mut profile, SAMPLES, &sample);
        }

        write::fixed64(&mut profile, TIME, times.taken);
        write::varint(&mut profile, DURATION, times.duration);
        write::bytes(
            &mut profile,
            PERIOD_TYPE,
            &encode_integers(&[self.string("cpu"), self.string("nanoseconds")]),
        );
        write::varint(&mut profile, PERIOD, times.period);
        profile
    }
}

#[cfg(test)]
mod tests {
    use profiler::StackTrace;
    use serde_json::Value;

    use super::*;

    #[test]
    fn sample_resolves_to_its_function() {
        let snapshot = ProfileSnapshot {
            frames: vec![StackFrame {
                address: 1,
                function: Some("schedule".into()),
                origin: FrameOrigin::Kernel,
            }],
            profiles: vec![ProcessProfile {
                pid: std::process::id(),
                container: None,
                stacks: vec![StackTrace {
                    frames: [0].into(),
                    thread: Some("worker".into()),
                    samples: 3,
                }],
            }],
            lost: 0,
            outside: 0,
        };

        let body = encode_snapshot(&snapshot, Times::default(), &["PATH".to_owned()]).body;
        protos::profiles::check(&body, &protos::Budget::UNLIMITED).unwrap();
        let json = protos::json::profiles_from_protobuf(&body).unwrap();
        assert_eq!(json.matches("process.environment_variable.").count(), 1);

        let request: Value = serde_json::from_str(&json).unwrap();
        let entry = |table: &str, index: &Value| {
            request["dictionary"][table][index.as_u64().unwrap() as usize].clone()
        };
        let sample =
            &request["resourceProfiles"][0]["scopeProfiles"][0]["profiles"][0]["samples"][0];
        assert_eq!(sample["values"][0], "3");
        let stack = entry("stackTable", &sample["stackIndex"]);
        let location = entry("locationTable", &stack["locationIndices"][0]);
        let function = entry("functionTable", &location["lines"][0]["functionIndex"]);
        assert_eq!(entry("stringTable", &function["nameStrindex"]), "schedule");
    }
}
