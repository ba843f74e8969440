//! Small pprof profiles.

use std::io::Write;

use prost::Message;

/// The fields of a pprof profile that the tests use.
#[derive(Clone, PartialEq, Message)]
pub struct PprofProfile {
    #[prost(message, repeated, tag = "1")]
    types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<PprofSample>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<PprofLocation>,
    #[prost(string, repeated, tag = "6")]
    texts: Vec<String>,
    /// Identifies the profile in tests.
    #[prost(int64, tag = "9")]
    pub time: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    name: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct PprofSample {
    #[prost(uint64, repeated, tag = "1")]
    locations: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct PprofLocation {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "3")]
    address: u64,
}

impl PprofProfile {
    /// A profile with allocated objects and bytes at one location.
    pub fn allocations(time: i64, objects: i64, bytes: i64) -> Self {
        let texts = ["", "alloc_objects", "count", "alloc_space", "bytes"];
        Self {
            types: vec![
                ValueType { name: 1, unit: 2 },
                ValueType { name: 3, unit: 4 },
            ],
            samples: vec![PprofSample {
                locations: vec![1],
                values: vec![objects, bytes],
            }],
            locations: vec![PprofLocation { id: 1, address: 7 }],
            texts: texts.map(str::to_owned).to_vec(),
            time,
        }
    }

    /// The values of all samples.
    pub fn values(&self) -> Vec<i64> {
        let samples = self.samples.iter();
        samples.flat_map(|sample| sample.values.clone()).collect()
    }

    /// Whether the string table contains `text`, such as a function name.
    pub fn names(&self, text: &str) -> bool {
        self.texts.iter().any(|known| known == text)
    }

    /// Encodes the profile with gzip, as Go's runtime does.
    pub fn packed(&self) -> Vec<u8> {
        gzip(&self.encode_to_vec())
    }
}

pub fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(plain).unwrap();
    gzip.finish().unwrap()
}
