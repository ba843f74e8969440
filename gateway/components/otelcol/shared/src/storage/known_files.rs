//! Imports the read offsets of a Collector's or Alloy's `filelog` receiver, which identifies files
//! by their first bytes.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD};
use prost::Message;
use serde_json::{Deserializer, Value};

use super::{BUCKET, bolt::BoltBucket, find_storage_files};

const KEY: &str = "file_input.knownFiles";

/// A file's fingerprint and read offset.
struct KnownFile {
    first: Vec<u8>,
    offset: u64,
}

/// The protobuf format of newer Collectors.
#[derive(Clone, PartialEq, Message)]
struct KnownFileList {
    #[prost(message, repeated, tag = "1")]
    files: Vec<KnownFileEntry>,
}

#[derive(Clone, PartialEq, Message)]
struct KnownFileEntry {
    #[prost(message, tag = "1")]
    fingerprint: Option<FileFingerprint>,
    #[prost(int64, tag = "2")]
    offset: i64,
}

#[derive(Clone, PartialEq, Message)]
struct FileFingerprint {
    #[prost(bytes = "vec", tag = "1")]
    first: Vec<u8>,
}

impl From<KnownFileEntry> for KnownFile {
    fn from(entry: KnownFileEntry) -> Self {
        Self {
            first: entry.fingerprint.unwrap_or_default().first,
            offset: entry.offset.try_into().unwrap_or_default(),
        }
    }
}

/// The imported offsets.
#[derive(Default)]
pub struct KnownFiles(Vec<KnownFile>);

impl KnownFiles {
    /// Loads the offsets stored for the component `id` in a storage directory.
    pub fn left_in(directory: Option<&Path>, id: &str) -> Self {
        let kinds = ["filelog", "file_log"];
        let mut known = Vec::new();
        let mut add = |path: &Path, files: io::Result<Vec<KnownFile>>| match files {
            Ok(files) => known.extend(files),
            Err(error) => {
                let path = path.display();
                tracing::error!(
                    component = id,
                    "failed to import positions from {path}: {error}"
                );
            }
        };
        if let Some(directory) = directory {
            match find_storage_files(directory, "receiver", &kinds, id, "") {
                Ok(paths) => paths.iter().for_each(|path| add(path, Self::read(path))),
                Err(error) => add(directory, Err(error)),
            }
        }
        Self(known)
    }

    fn read(path: &Path) -> io::Result<Vec<KnownFile>> {
        let bucket = BoltBucket::open(File::open(path)?, BUCKET)?;
        match bucket.map(|bucket| bucket.get(KEY)).transpose()?.flatten() {
            Some(list) if list.first().is_some_and(u8::is_ascii_digit) => of_json(&list),
            Some(list) => Ok(KnownFileList::decode(&*list)
                .map_err(io::Error::other)?
                .files
                .into_iter()
                .map(KnownFile::from)
                .collect()),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the offset for the file at `path`, if its fingerprint is known.
    pub fn offset(&self, path: &str) -> Option<u64> {
        let longest = self.0.iter().map(|known| known.first.len()).max()?;
        let mut first = vec![0; longest];
        let read = File::open(path).and_then(|file| file.read_at(&mut first, 0));
        first.truncate(read.ok()?);
        let same = |known: &&KnownFile| !known.first.is_empty() && first.starts_with(&known.first);
        let found = self.0.iter().filter(same);
        // A file that grew can have several fingerprints. The longest is the most recent.
        let found = found.max_by_key(|known| (known.first.len(), known.offset));
        found.map(|known| known.offset)
    }
}

/// Parses the format of older Collectors: a count followed by JSON objects.
fn of_json(list: &[u8]) -> io::Result<Vec<KnownFile>> {
    let files = Deserializer::from_slice(list).into_iter::<Value>().skip(1);
    let files = files.map(|file| {
        let file = file?;
        let print = &file["Fingerprint"];
        let first = print["first_bytes"]
            .as_str()
            .or(print["FirstBytes"].as_str());
        let first = STANDARD.decode(first.unwrap_or_default());
        Ok(KnownFile {
            first: first.map_err(io::Error::other)?,
            offset: file["Offset"].as_u64().unwrap_or_default(),
        })
    });
    files.collect()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn matches_files_by_fingerprint() {
        let directory = tempfile::tempdir().unwrap();
        let packed = include_bytes!("known_files/collector-0.158.gz");
        let mut left = Vec::new();
        flate2::read::GzDecoder::new(&packed[..])
            .read_to_end(&mut left)
            .unwrap();
        std::fs::write(directory.path().join("receiver_filelog_apps"), left).unwrap();
        let known = KnownFiles::left_in(Some(directory.path()), "otelcol.receiver.filelog.apps");
        let log = |name: &str, text: &str| {
            let path = directory.path().join(name);
            File::create(&path)
                .unwrap()
                .write_all(text.as_bytes())
                .unwrap();
            path.to_str().unwrap().to_owned()
        };
        assert_eq!(
            known.offset(&log("a.log.1", "first a\nsecond a\nnew a\n")),
            Some(17)
        );
        assert_eq!(known.offset(&log("b.log", "only b\nnew b\n")), Some(7));
        assert_eq!(known.offset(&log("c.log", "another\n")), None);
        assert_eq!(known.offset(&log("d.log", "")), None);
        let list = b"1\n{\"Fingerprint\":{\"first_bytes\":\"b25seSBi\"},\"Offset\":5}\n";
        let before = KnownFiles(of_json(list).unwrap());
        assert_eq!(before.offset(&log("b.log", "only b\n")), Some(5));
        let none = KnownFiles::left_in(Some(directory.path()), "otelcol.receiver.filelog.other");
        assert_eq!(none.offset(&log("b.log", "only b\n")), None);
    }
}
