//! Describes corruption on disk for the operator.

use std::fmt;
use std::path::PathBuf;

/// One corrupt region, and the data lost with it as far as that is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Corruption {
    /// The file, relative to the WAL directory.
    pub file: Option<PathBuf>,
    /// The byte offset in the file.
    pub offset: Option<u64>,
    /// A description of the corruption.
    pub what: String,
    /// The first and the last lost sequence number.
    pub sequences: Option<(u64, u64)>,
    /// The number of lost records.
    pub records: Option<u64>,
    /// The number of lost items.
    pub items: Option<u64>,
}

impl Corruption {
    /// Corruption without a known offset or extent.
    pub(crate) fn new(file: Option<PathBuf>, description: impl Into<String>) -> Self {
        Self {
            file,
            what: description.into(),
            ..Self::default()
        }
    }

    /// Corruption that RocksDB reported. The file and the offset are parsed from its message.
    pub(crate) fn from_store_error(message: &str) -> Self {
        let is_path = |word: &&str| word.contains('/') && word.contains('.');
        let file = message.split_whitespace().find(is_path).and_then(|word| {
            let word = word.trim_matches([':', ',', ';', '"', '\'']);
            let file = std::path::Path::new(word).file_name()?;
            Some(PathBuf::from("store").join(file))
        });

        let mut from_offset = message
            .split_whitespace()
            .skip_while(|word| *word != "offset");
        let offset = from_offset.nth(1).and_then(|word| word.parse().ok());

        Self {
            file,
            offset,
            what: message.to_owned(),
            ..Self::default()
        }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{}", file.display())?;
            if let Some(offset) = self.offset {
                write!(f, " at byte {offset}")?;
            }
            f.write_str(": ")?;
        }

        f.write_str(&self.what)?;
        match self.sequences {
            Some((first, last)) if first == last => write!(f, "; sequence {first} is lost")?,
            Some((first, last)) => write!(f, "; sequences {first} to {last} are lost")?,
            None => {}
        }
        if let Some(records) = self.records {
            write!(f, "; records lost: {records}")?;
        }
        if let Some(items) = self.items {
            write!(f, "; items lost: {items}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corruption_is_displayed_with_location_and_loss() {
        let corruptions = Corruption {
            file: Some("store/000012.log".into()),
            offset: Some(4711),
            what: "a checksum does not match".to_owned(),
            sequences: Some((17, 40)),
            records: Some(24),
            items: Some(96),
        };
        assert_eq!(
            corruptions.to_string(),
            "store/000012.log at byte 4711: a checksum does not match; sequences 17 to 40 are \
             lost; records lost: 24; items lost: 96"
        );
        let one = Corruption {
            sequences: Some((3, 3)),
            ..Corruption::new(None, "gone")
        };
        assert_eq!(one.to_string(), "gone; sequence 3 is lost");
    }

    #[test]
    fn file_and_offset_are_parsed_from_rocksdb_errors() {
        let message = "Corruption: block checksum mismatch: stored = 1, computed = 2, type = 4  in \
                     /var/lib/corten/store/000017.sst offset 40000 size 32768";
        let corruptions = Corruption::from_store_error(message);
        assert_eq!(corruptions.file, Some("store/000017.sst".into()));
        assert_eq!(corruptions.offset, Some(40000));
        let corruptions = Corruption::from_store_error("IO error: No such file or directory");
        assert_eq!((corruptions.file, corruptions.offset), (None, None));
    }
}
