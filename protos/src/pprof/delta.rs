//! Computes delta profiles from cumulative ones.

use hashbrown::{HashMap, hash_map::Entry};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{
    DURATION, FUNCTION, LOCATION, MAPPING, PERIOD_TYPE, ProfileError, SAMPLE, SAMPLE_TYPE, TEXT,
    TIME, malformed,
};
use crate::{
    field::{self, Fields, Value, write_bytes, write_varint},
    varint,
};

/// Field numbers of `DeltaSample`.
pub(super) const STACK: u32 = 1;
pub(super) const VALUES: u32 = 2;
const LABEL: u32 = 3;

/// Estimated memory per sample and per table entry.
const SAMPLE_BYTES: u64 = 256;
const ENTRY_BYTES: u64 = 64;

/// Profile fields that are string indexes: drop frames, keep frames, comments, default sample type
/// and documentation URL.
const STRING_FIELDS: [u32; 5] = [7, 8, 13, 14, 15];

/// Keeps a target's last profile and subtracts it from the next.
///
/// If every cumulative total falls below half, the process is assumed to have restarted and nothing
/// is subtracted.
#[derive(Debug)]
pub struct Delta {
    /// Names and units of the cumulative sample types. Others pass through unchanged.
    counted: &'static [(&'static str, &'static str)],
    last: Option<DeltaBaseline>,
}

#[derive(Debug, Default)]
struct DeltaBaseline {
    time: u64,
    /// Values by stack and labels.
    stacks: HashMap<u128, Vec<i64>>,
    sums: Vec<i64>,
}

impl Delta {
    /// Creates a delta state for the given cumulative sample types.
    pub const fn new(counted: &'static [(&'static str, &'static str)]) -> Self {
        let last = None;
        Self { counted, last }
    }

    /// The approximate memory of the previous profile's values, in bytes.
    pub fn memory_size(&self) -> usize {
        self.last.as_ref().map_or(0, |last| {
            last.stacks.capacity() * size_of::<(u128, Vec<i64>)>()
                + last.stacks.len() * size_of_val(&last.sums[..])
        })
    }

    /// Estimates the memory in bytes needed to process a profile.
    pub fn weigh(profile: &[u8]) -> u64 {
        let entries = Fields::new(profile).map(|field| match field.number {
            SAMPLE => SAMPLE_BYTES,
            LOCATION | FUNCTION | TEXT => ENTRY_BYTES,
            _ => 0,
        });
        entries.sum()
    }

    /// Returns the difference from the previous profile, or `None` for the first.
    ///
    /// # Errors
    /// Fails if the profile has a dangling reference. The state is then unchanged.
    pub fn since_last(&mut self, profile: &[u8]) -> Result<Option<Vec<u8>>, ProfileError> {
        let tables = ProfileTables::read(profile)?;
        let is_counted = tables.counted(self.counted)?;
        let samples = tables.samples(is_counted.len())?;
        let mut sums = vec![0_i64; is_counted.len()];
        for sample in &samples {
            for (sum, value) in sums.iter_mut().zip(&sample.values) {
                *sum = sum.saturating_add(*value);
            }
        }

        let now = DeltaBaseline {
            time: tables.time,
            stacks: samples
                .iter()
                .map(|sample| (sample.key, sample.values.clone()))
                .collect(),
            sums,
        };
        let Some(last) = &self.last else {
            self.last = Some(now);
            return Ok(None);
        };

        let has_restarted = last.has_restarted(&now, &is_counted);
        let mut changed = Vec::new();
        for mut sample in samples {
            if let Some(before) = last.stacks.get(&sample.key).filter(|_| !has_restarted) {
                let counted = is_counted.iter().zip(&mut sample.values).zip(before);
                for ((_, value), before) in counted.filter(|((is_counted, _), _)| **is_counted) {
                    *value = value.wrapping_sub(*before);
                }
            }
            if sample.values.iter().any(|value| *value != 0) {
                changed.push(sample);
            }
        }

        let duration = now.time.saturating_sub(last.time);
        let difference = tables.write(profile, &changed, duration)?;
        self.last = Some(now);
        Ok(Some(difference))
    }
}

impl DeltaBaseline {
    /// Whether the process restarted, meaning that every cumulative total fell below half.
    fn has_restarted(&self, next: &Self, is_counted: &[bool]) -> bool {
        let sums = self.sums.iter().zip(&next.sums).zip(is_counted);
        let mut counted = sums.filter(|(_, is_counted)| **is_counted).peekable();
        counted.peek().is_some() && counted.all(|((before, now), _)| *now < before / 2)
    }
}

/// A stack with its labels and values, summed over duplicates.
struct DeltaSample<'a> {
    key: u128,
    message: &'a [u8],
    values: Vec<i64>,
}

/// The lookup tables of a profile.
pub(super) struct ProfileTables<'a> {
    pub(super) types: Vec<&'a [u8]>,
    pub(super) samples: Vec<&'a [u8]>,
    pub(super) locations: HashMap<u64, &'a [u8]>,
    functions: HashMap<u64, &'a [u8]>,
    texts: Vec<&'a [u8]>,
    time: u64,
}

impl<'a> ProfileTables<'a> {
    pub(super) fn read(profile: &'a [u8]) -> Result<Self, ProfileError> {
        let mut tables = Self {
            types: Vec::new(),
            samples: Vec::new(),
            locations: HashMap::new(),
            functions: HashMap::new(),
            texts: Vec::new(),
            time: 0,
        };
        let mut fields = Fields::new(profile);
        for field in fields.by_ref() {
            match (field.number, field.value) {
                (SAMPLE_TYPE, Value::Bytes(message)) => tables.types.push(message),
                (SAMPLE, Value::Bytes(message)) => tables.samples.push(message),
                (LOCATION, Value::Bytes(message)) => {
                    tables.locations.insert(field::varint(message, 1), message);
                }
                (FUNCTION, Value::Bytes(message)) => {
                    tables.functions.insert(field::varint(message, 1), message);
                }
                (TEXT, Value::Bytes(text)) => tables.texts.push(text),
                (TIME, Value::Varint(time)) => tables.time = time,
                _ => {}
            }
        }
        match fields.finish() {
            Ok(()) => Ok(tables),
            Err(_) => malformed("is truncated or not in pprof format"),
        }
    }

    pub(super) fn text(&self, number: u64) -> Result<&'a [u8], ProfileError> {
        string_entry(&self.texts, number)
    }

    /// Returns the string index of each function's name, by function ID.
    pub(super) fn function_names(&self) -> HashMap<u64, u64> {
        let functions = self.functions.iter();
        functions
            .map(|(id, function)| (*id, field::varint(function, 2)))
            .collect()
    }

    /// Returns which sample types are cumulative.
    fn counted(&self, counted: &[(&str, &str)]) -> Result<Vec<bool>, ProfileError> {
        let each = self.types.iter().map(|kind| {
            let name = self.text(field::varint(kind, 1))?;
            let unit = self.text(field::varint(kind, 2))?;
            let is_match = |(a, b): &(&str, &str)| a.as_bytes() == name && b.as_bytes() == unit;
            Ok(counted.iter().any(is_match))
        });
        each.collect()
    }

    /// Returns the samples, merging those with the same stack and labels.
    fn samples(&self, values: usize) -> Result<Vec<DeltaSample<'a>>, ProfileError> {
        let mut samples: Vec<DeltaSample<'a>> = Vec::with_capacity(self.samples.len());
        let mut indexes = HashMap::with_capacity(self.samples.len());
        let mut identities = HashMap::with_capacity(self.locations.len());
        let hashes = StringHashes::new(self);
        let mut scratch = Vec::new();
        for message in &self.samples {
            scratch.clear();
            for location in field::varints(message, STACK) {
                let identity = match identities.entry(location) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(entry) => *entry.insert(self.identity(location, &hashes)?),
                };
                scratch.extend_from_slice(&identity.to_le_bytes());
            }

            let mut labels = field::all(message, LABEL)
                .map(|label| hashes.label(label))
                .collect::<Result<Vec<u64>, _>>()?;
            labels.sort_unstable();
            for label in labels {
                scratch.extend_from_slice(&label.to_le_bytes());
            }
            let key = xxh3_128(&scratch);
            let own: Vec<i64> = field::varints(message, VALUES).map(signed).collect();
            if own.len() != values {
                return malformed("has a sample with the wrong number of values");
            }

            match indexes.entry(key) {
                Entry::Vacant(entry) => {
                    entry.insert(samples.len());
                    samples.push(DeltaSample {
                        key,
                        message,
                        values: own,
                    });
                }
                Entry::Occupied(entry) => {
                    let sample = &mut samples[*entry.get()];
                    for (sum, value) in sample.values.iter_mut().zip(own) {
                        *sum = sum.wrapping_add(value);
                    }
                }
            }
        }
        Ok(samples)
    }

    /// Identifies a location across profiles of one process, by address or else by functions and
    /// lines.
    fn identity(&self, location: u64, hashes: &StringHashes) -> Result<u64, ProfileError> {
        let Some(message) = self.locations.get(&location) else {
            return malformed("refers to a missing location");
        };
        let address = field::varint(message, 3);
        if address != 0 {
            return Ok(address);
        }
        let mut scratch = Vec::new();
        for line in field::all(message, 4) {
            let name = hashes.function_name(field::varint(line, 1))?;
            scratch.extend_from_slice(&name.to_le_bytes());
            scratch.extend_from_slice(&field::varint(line, 2).to_le_bytes());
        }
        Ok(xxh3_64(&scratch))
    }

    /// Writes the profile with these samples, dropping unreferenced table entries.
    fn write(
        &self,
        profile: &[u8],
        samples: &[DeltaSample<'_>],
        duration: u64,
    ) -> Result<Vec<u8>, ProfileError> {
        let needed = TableReferences::collect(self, profile, samples)?;
        let mut out = Vec::with_capacity(profile.len() / 4);
        let mut text = 0;
        let mut has_samples = false;

        for field in Fields::new(profile) {
            match (field.number, field.value) {
                (SAMPLE, _) => {
                    // Write all samples at the position of the first.
                    if !std::mem::replace(&mut has_samples, true) {
                        samples.iter().for_each(|sample| sample.write(&mut out));
                    }
                }
                (LOCATION, Value::Bytes(message)) => {
                    if needed.locations.contains_key(&field::varint(message, 1)) {
                        out.extend_from_slice(field.raw);
                    }
                }
                (FUNCTION, Value::Bytes(message)) => {
                    if needed.functions.contains_key(&field::varint(message, 1)) {
                        out.extend_from_slice(field.raw);
                    }
                }
                (TEXT, Value::Bytes(_)) => {
                    // Unused strings are emptied rather than removed, to preserve indexes.
                    if needed.texts[text] {
                        out.extend_from_slice(field.raw)
                    } else {
                        write_bytes(&mut out, TEXT, b"")
                    }
                    text += 1;
                }
                (DURATION, _) => {}
                _ => out.extend_from_slice(field.raw),
            }
        }

        write_varint(&mut out, DURATION, duration);
        Ok(out)
    }
}

/// The hashes of a profile's strings. Any number of lines and labels can refer to one long string,
/// so copying it for each would take quadratic time and memory.
struct StringHashes {
    texts: Vec<u64>,
    /// String indexes by function ID.
    function_names: HashMap<u64, u64>,
}

impl StringHashes {
    fn new(tables: &ProfileTables<'_>) -> Self {
        Self {
            texts: tables.texts.iter().copied().map(xxh3_64).collect(),
            function_names: tables.function_names(),
        }
    }

    fn function_name(&self, function: u64) -> Result<u64, ProfileError> {
        let name = self.function_names.get(&function).copied().unwrap_or(0);
        string_entry(&self.texts, name)
    }

    fn label(&self, label: &[u8]) -> Result<u64, ProfileError> {
        let text = |number: u32| string_entry(&self.texts, field::varint(label, number));
        let parts = [text(1)?, text(2)?, field::varint(label, 3), text(4)?];
        Ok(xxh3_64(parts.map(u64::to_le_bytes).as_flattened()))
    }
}

/// Looks up a string index in a table that has one entry per string.
fn string_entry<T: Copy>(table: &[T], number: u64) -> Result<T, ProfileError> {
    let index = usize::try_from(number).ok();
    let entry = index.and_then(|index| table.get(index).copied());
    entry.ok_or(ProfileError {
        reason: "refers to a missing string",
    })
}

impl DeltaSample<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        let mut sample = Vec::with_capacity(self.message.len());
        let mut values = Vec::new();
        for field in Fields::new(self.message).filter(|field| field.number != VALUES) {
            sample.extend_from_slice(field.raw);
        }
        for value in &self.values {
            varint::write(&mut values, u64::from_ne_bytes(value.to_ne_bytes()));
        }
        write_bytes(&mut sample, VALUES, &values);
        write_bytes(out, SAMPLE, &sample);
    }
}

/// The table entries that a set of samples refers to.
struct TableReferences {
    locations: HashMap<u64, ()>,
    functions: HashMap<u64, ()>,
    texts: Vec<bool>,
}

impl TableReferences {
    fn collect(
        tables: &ProfileTables<'_>,
        profile: &[u8],
        samples: &[DeltaSample<'_>],
    ) -> Result<Self, ProfileError> {
        let mut needed = Self {
            locations: HashMap::new(),
            functions: HashMap::new(),
            texts: vec![false; tables.texts.len()],
        };
        // String 0 is the empty string and must remain.
        needed.text(0)?;
        for sample in samples {
            for location in field::varints(sample.message, STACK) {
                needed.locations.insert(location, ());
            }
            for label in field::all(sample.message, LABEL) {
                needed.collect_strings(label, &[1, 2, 4])?;
            }
        }

        for location in needed.locations.keys() {
            let message = tables.locations.get(location).copied().unwrap_or_default();
            for line in field::all(message, 4) {
                needed.functions.insert(field::varint(line, 1), ());
            }
        }
        for (id, function) in &tables.functions {
            if needed.functions.contains_key(id) {
                needed.collect_strings(function, &[2, 3, 4])?;
            }
        }

        for field in Fields::new(profile) {
            match (field.number, field.value) {
                (SAMPLE_TYPE | PERIOD_TYPE, Value::Bytes(kind)) => {
                    needed.collect_strings(kind, &[1, 2])?
                }
                (MAPPING, Value::Bytes(mapping)) => needed.collect_strings(mapping, &[5, 6])?,
                (number, _) if STRING_FIELDS.contains(&number) => {
                    field::varints(field.raw, number).try_for_each(|text| needed.text(text))?;
                }
                _ => {}
            }
        }
        Ok(needed)
    }

    fn collect_strings(&mut self, message: &[u8], fields: &[u32]) -> Result<(), ProfileError> {
        let mut fields = fields.iter();
        fields.try_for_each(|number| self.text(field::varint(message, *number)))
    }

    fn text(&mut self, number: u64) -> Result<(), ProfileError> {
        let text = usize::try_from(number).ok();
        match text.and_then(|number| self.texts.get_mut(number)) {
            Some(is_needed) => {
                *is_needed = true;
                Ok(())
            }
            None => malformed("refers to a missing string"),
        }
    }
}

pub(super) fn signed(value: u64) -> i64 {
    i64::from_ne_bytes(value.to_ne_bytes())
}

#[cfg(test)]
pub(super) mod tests {
    use prost::Message;

    use super::*;

    /// The subset of pprof's `TestProfile` that the tests need.
    #[derive(Clone, PartialEq, Message)]
    struct TestProfile {
        #[prost(message, repeated, tag = "1")]
        types: Vec<ValueType>,
        #[prost(message, repeated, tag = "2")]
        samples: Vec<StackSample>,
        #[prost(message, repeated, tag = "4")]
        locations: Vec<PprofLocation>,
        #[prost(message, repeated, tag = "5")]
        functions: Vec<PprofFunction>,
        #[prost(string, repeated, tag = "6")]
        texts: Vec<String>,
        #[prost(int64, tag = "9")]
        time: i64,
        #[prost(int64, tag = "10")]
        duration: i64,
    }

    #[derive(Clone, PartialEq, Message)]
    struct ValueType {
        #[prost(int64, tag = "1")]
        name: i64,
        #[prost(int64, tag = "2")]
        unit: i64,
    }

    #[derive(Clone, PartialEq, Message)]
    struct StackSample {
        #[prost(uint64, repeated, tag = "1")]
        locations: Vec<u64>,
        #[prost(int64, repeated, tag = "2")]
        values: Vec<i64>,
        #[prost(message, repeated, tag = "3")]
        labels: Vec<PprofLabel>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct PprofLabel {
        #[prost(int64, tag = "1")]
        key: i64,
        #[prost(int64, tag = "3")]
        number: i64,
    }

    #[derive(Clone, PartialEq, Message)]
    struct PprofLocation {
        #[prost(uint64, tag = "1")]
        id: u64,
        #[prost(uint64, tag = "3")]
        address: u64,
        #[prost(message, repeated, tag = "4")]
        lines: Vec<PprofLine>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct PprofLine {
        #[prost(uint64, tag = "1")]
        function: u64,
    }

    #[derive(Clone, PartialEq, Message)]
    struct PprofFunction {
        #[prost(uint64, tag = "1")]
        id: u64,
        #[prost(int64, tag = "2")]
        name: i64,
    }

    const KINDS: [&str; 4] = [
        "alloc_objects",
        "alloc_space",
        "inuse_objects",
        "inuse_space",
    ];

    const COUNTED: &[(&str, &str)] = &[("alloc_objects", "count"), ("alloc_space", "bytes")];

    /// Builds a heap profile from stacks (leaf first) and values. Locations are numbered in order
    /// of appearance, so IDs differ between profiles.
    pub(in crate::pprof) fn profile(time: i64, stacks: &[(&[&str], [i64; 4])]) -> Vec<u8> {
        let mut profile = TestProfile {
            time,
            texts: vec![String::new(), "count".to_owned(), "bytes".to_owned()],
            ..TestProfile::default()
        };
        let text = |profile: &mut TestProfile, text: &str| {
            let known = profile.texts.iter().position(|known| known == text);
            known.unwrap_or_else(|| {
                profile.texts.push(text.to_owned());
                profile.texts.len() - 1
            }) as i64
        };

        for (at, kind) in KINDS.iter().enumerate() {
            let name = text(&mut profile, kind);
            let unit = 1 + (at % 2) as i64;
            profile.types.push(ValueType { name, unit });
        }

        for (functions, values) in stacks {
            let mut stack = StackSample {
                values: values.to_vec(),
                ..StackSample::default()
            };
            for function in *functions {
                let name = text(&mut profile, function);
                let known = profile.functions.iter().find(|known| known.name == name);
                let id = known.map(|known| known.id).unwrap_or_else(|| {
                    let id = profile.functions.len() as u64 + 1;
                    profile.functions.push(PprofFunction { id, name });
                    profile.locations.push(PprofLocation {
                        id,
                        address: 0,
                        lines: vec![PprofLine { function: id }],
                    });
                    id
                });
                stack.locations.push(id);
            }
            profile.samples.push(stack);
        }
        profile.encode_to_vec()
    }

    /// Builds a profile with one location of `lines` inlined calls to `name`, and one sample that
    /// repeats this location.
    pub(in crate::pprof) fn inlined_profile(name: &str, lines: usize, repeats: usize) -> Vec<u8> {
        let stack: &[&str] = &[name];
        let mut profile = TestProfile::decode(&*profile(1, &[(stack, [1; 4])])).unwrap();
        profile.locations[0].lines = vec![PprofLine { function: 1 }; lines];
        profile.samples[0].locations = vec![1; repeats];
        profile.encode_to_vec()
    }

    /// Returns the stacks with their values, the time and the duration.
    fn decode_stacks(bytes: &[u8]) -> (Vec<(String, Vec<i64>)>, i64, i64) {
        let profile = TestProfile::decode(bytes).unwrap();
        let name = |location: &u64| {
            let mut functions = profile.functions.iter();
            let function = functions.find(|function| function.id == *location).unwrap();
            profile.texts[function.name as usize].clone()
        };
        let stacks = profile.samples.iter().map(|stack| {
            let names: Vec<String> = stack.locations.iter().map(name).collect();
            (names.join(";"), stack.values.clone())
        });
        (stacks.collect(), profile.time, profile.duration)
    }

    #[test]
    fn previous_profile_is_subtracted() {
        let mut delta = Delta::new(COUNTED);
        let first = profile(
            100,
            &[(&["a", "main"], [5, 50, 1, 10]), (&["b"], [1, 1, 0, 0])],
        );
        assert_eq!(delta.since_last(&first), Ok(None));

        let second = profile(
            250,
            &[
                (&["new"], [2, 20, 2, 20]),
                (&["b"], [1, 1, 0, 0]),
                (&["a", "main"], [4, 40, 1, 10]),
                (&["a", "main"], [4, 40, 0, 0]),
            ],
        );
        let difference = delta.since_last(&second).unwrap().unwrap();
        let expected = vec![
            ("new".to_owned(), vec![2, 20, 2, 20]),
            ("a;main".to_owned(), vec![3, 30, 1, 10]),
        ];
        assert_eq!(decode_stacks(&difference), (expected, 250, 150));

        let profile = TestProfile::decode(&*difference).unwrap();
        assert!(
            !profile.texts.contains(&"b".to_owned()),
            "{:?}",
            profile.texts
        );
        assert_eq!((profile.functions.len(), profile.locations.len()), (3, 3));
        assert_eq!(crate::pprof::check(&difference), Ok(250));
    }

    #[test]
    fn restart_resets_baseline() {
        let mut delta = Delta::new(COUNTED);
        let old = profile(1, &[(&["a"], [1000, 9000, 1, 1]), (&["b"], [5, 5, 0, 0])]);
        delta.since_last(&old).unwrap();
        let new = profile(2, &[(&["a"], [10, 90, 1, 1])]);
        let difference = delta.since_last(&new).unwrap().unwrap();
        assert_eq!(
            decode_stacks(&difference).0,
            [("a".to_owned(), vec![10, 90, 1, 1])]
        );
    }

    #[test]
    fn dangling_reference_is_rejected_without_state_change() {
        let mut delta = Delta::new(COUNTED);
        let good = profile(1, &[(&["a"], [1, 1, 0, 0])]);
        delta.since_last(&good).unwrap();
        let decoded = TestProfile::decode(&*good).unwrap();
        let broken: [fn(&mut TestProfile); 4] = [
            |profile| profile.samples[0].locations.push(77),
            |profile| profile.samples[0].values.push(1),
            |profile| {
                profile.samples[0]
                    .labels
                    .push(PprofLabel { key: 99, number: 1 })
            },
            |profile| profile.types[0].name = -1,
        ];
        for corrupt in broken {
            let mut profile = decoded.clone();
            corrupt(&mut profile);
            assert!(delta.since_last(&profile.encode_to_vec()).is_err());
        }
        let next = profile(3, &[(&["a"], [4, 4, 0, 0])]);
        let difference = delta.since_last(&next).unwrap().unwrap();
        assert_eq!(
            decode_stacks(&difference),
            (vec![("a".to_owned(), vec![3, 3, 0, 0])], 3, 2)
        );
    }

    #[test]
    fn varint_in_string_table_is_ignored() {
        let mut delta = Delta::new(COUNTED);
        let mut odd = profile(1, &[(&["a"], [1, 1, 0, 0])]);
        odd.extend(b"\x30\x01");
        assert_eq!(delta.since_last(&odd), Ok(None));
        assert!(delta.since_last(&odd).is_ok());
    }

    #[test]
    fn stacks_are_distinguished_by_labels_and_addresses() {
        let stack: (&[&str], _) = (&["a"], [1, 1, 0, 0]);
        let mut profile = TestProfile::decode(&*profile(1, &[stack, stack])).unwrap();
        profile.samples[1]
            .labels
            .push(PprofLabel { key: 1, number: 8 });
        let mut delta = Delta::new(COUNTED);
        delta.since_last(&profile.encode_to_vec()).unwrap();
        profile.samples[1].values[0] = 4;
        let difference = delta.since_last(&profile.encode_to_vec()).unwrap().unwrap();
        let difference = TestProfile::decode(&*difference).unwrap();
        assert_eq!(difference.samples.len(), 1);
        assert_eq!(
            difference.samples[0].labels,
            [PprofLabel { key: 1, number: 8 }]
        );
        assert_eq!(difference.samples[0].values, [3, 0, 0, 0]);
    }

    #[test]
    fn long_function_name_is_not_copied_per_line() {
        // One copy per line would take 200 GB.
        let bytes = inlined_profile(&"a".repeat(2_000_000), 100_000, 1);
        let mut delta = Delta::new(COUNTED);
        assert_eq!(delta.since_last(&bytes), Ok(None));
        let difference = delta.since_last(&bytes).unwrap().unwrap();
        assert_eq!(decode_stacks(&difference).0[0].1, [0, 0, 1, 1]);
    }
}
