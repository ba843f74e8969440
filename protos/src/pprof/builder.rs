//! Builds a pprof profile from stacks.

use std::collections::HashMap;

use super::{DURATION, FUNCTION, LOCATION, MAPPING, PERIOD_TYPE, SAMPLE, SAMPLE_TYPE, TEXT, TIME};
use crate::{
    field::{write_bytes, write_varint},
    varint,
};

/// Field number of the sampling period.
const PERIOD: u32 = 12;

/// A profile builder. Mappings, functions and locations get IDs starting at 1.
#[derive(Debug, Default)]
pub struct ProfileBuilder {
    out: Vec<u8>,
    texts: HashMap<String, u64>,
    functions: HashMap<u64, u64>,
    mappings: u64,
    locations: u64,
}

/// A binary's memory mapping.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mapping<'a> {
    /// Start address.
    pub start: u64,
    /// End address.
    pub end: u64,
    /// Offset in the file.
    pub offset: u64,
    /// The file's path.
    pub path: &'a str,
    /// The build ID.
    pub build_id: &'a str,
    /// Whether function names are resolved.
    pub is_named: bool,
}

/// Timing of a profile, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Times {
    /// Start time since the Unix epoch.
    pub taken: u64,
    /// Duration.
    pub duration: u64,
    /// Sampling period.
    pub period: u64,
}

impl ProfileBuilder {
    /// Creates a profile with this sample type and unit, which also apply to the period.
    pub fn new(kind: &str, unit: &str) -> Self {
        let mut builder = Self::default();
        let mut pair = Vec::new();
        write_varint(&mut pair, 1, builder.text(kind));
        write_varint(&mut pair, 2, builder.text(unit));
        write_bytes(&mut builder.out, SAMPLE_TYPE, &pair);
        write_bytes(&mut builder.out, PERIOD_TYPE, &pair);
        builder
    }

    /// Interns a string and returns its index.
    fn text(&mut self, text: &str) -> u64 {
        if text.is_empty() {
            return 0;
        }
        if let Some(number) = self.texts.get(text) {
            return *number;
        }
        let number = self.texts.len() as u64 + 1;
        self.texts.insert(text.to_owned(), number);
        number
    }

    /// Adds a mapping and returns its ID.
    pub fn mapping(&mut self, mapping: Mapping<'_>) -> u64 {
        self.mappings += 1;
        let mut message = Vec::new();
        let path = self.text(mapping.path);
        let build_id = self.text(mapping.build_id);
        for (field, value) in [
            (1, self.mappings),
            (2, mapping.start),
            (3, mapping.end),
            (4, mapping.offset),
            (5, path),
            (6, build_id),
            (7, mapping.is_named.into()),
        ] {
            write_varint(&mut message, field, value);
        }
        write_bytes(&mut self.out, MAPPING, &message);
        self.mappings
    }

    /// Returns the ID of a function, adding it if needed.
    pub fn function(&mut self, name: &str) -> u64 {
        let name = self.text(name);
        let next = self.functions.len() as u64 + 1;
        let number = *self.functions.entry(name).or_insert(next);
        if number == next {
            let mut message = Vec::new();
            for (field, value) in [(1, number), (2, name), (3, name)] {
                write_varint(&mut message, field, value);
            }
            write_bytes(&mut self.out, FUNCTION, &message);
        }
        number
    }

    /// Adds a location and returns its ID.
    pub fn location(&mut self, mapping: u64, address: u64, function: Option<u64>) -> u64 {
        self.locations += 1;
        let mut message = Vec::new();
        for (field, value) in [(1, self.locations), (2, mapping), (3, address)] {
            write_varint(&mut message, field, value);
        }
        if let Some(function) = function {
            let mut line = Vec::new();
            write_varint(&mut line, 1, function);
            write_bytes(&mut message, 4, &line);
        }
        write_bytes(&mut self.out, LOCATION, &message);
        self.locations
    }

    /// Adds a sample. `locations` is leaf first.
    pub fn sample(&mut self, locations: &[u64], value: u64, labels: &[(&str, &str)]) {
        let mut stack = Vec::new();
        for location in locations {
            varint::write(&mut stack, *location);
        }
        let mut message = Vec::new();
        write_bytes(&mut message, 1, &stack);
        write_varint(&mut message, 2, value);
        for (name, value) in labels {
            let mut label = Vec::new();
            write_varint(&mut label, 1, self.text(name));
            write_varint(&mut label, 2, self.text(value));
            write_bytes(&mut message, 3, &label);
        }
        write_bytes(&mut self.out, SAMPLE, &message);
    }

    /// Returns the encoded profile.
    pub fn finish(mut self, times: Times) -> Vec<u8> {
        let mut texts: Vec<(String, u64)> = self.texts.drain().collect();
        texts.sort_unstable_by_key(|(_, number)| *number);
        write_bytes(&mut self.out, TEXT, b"");
        for (text, _) in texts {
            write_bytes(&mut self.out, TEXT, text.as_bytes());
        }
        for (field, value) in [
            (TIME, times.taken),
            (DURATION, times.duration),
            (PERIOD, times.period),
        ] {
            write_varint(&mut self.out, field, value);
        }
        self.out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        field::{all, bytes, varint, varints},
        pprof::check,
    };

    #[test]
    fn built_profile_is_valid() {
        let mut builder = ProfileBuilder::new("cpu", "nanoseconds");
        let binary = builder.mapping(Mapping {
            path: "/bin/a",
            ..Mapping::default()
        });
        let main = builder.function("main");
        assert_eq!(builder.function("main"), main);
        let locations = [
            builder.location(binary, 0x10, Some(main)),
            builder.location(binary, 0x20, None),
        ];
        builder.sample(&locations, 7, &[("pid", "1")]);
        let profile = builder.finish(Times {
            taken: 5,
            ..Times::default()
        });

        assert_eq!(check(&profile), Ok(5));
        let texts: Vec<&[u8]> = all(&profile, TEXT).collect();
        let text = |message: &[u8], field| texts[varint(message, field) as usize];
        assert_eq!(texts[0], b"");
        let sample = bytes(&profile, SAMPLE).unwrap();
        let stack: Vec<u64> = varints(sample, 1).collect();
        assert_eq!((stack, varint(sample, 2)), (locations.to_vec(), 7));
        assert_eq!(text(bytes(sample, 3).unwrap(), 1), b"pid");
        assert_eq!(text(bytes(&profile, FUNCTION).unwrap(), 2), b"main");
        assert_eq!(text(bytes(&profile, MAPPING).unwrap(), 5), b"/bin/a");
        let kind = bytes(&profile, SAMPLE_TYPE).unwrap();
        assert_eq!(
            (text(kind, 1), text(kind, 2)),
            (&b"cpu"[..], &b"nanoseconds"[..])
        );
        let lines = all(&profile, LOCATION).map(|location| bytes(location, 4).is_some());
        assert_eq!(lines.collect::<Vec<_>>(), [true, false]);
    }
}
