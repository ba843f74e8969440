//! Reads the `pos_file` of Fluentd's `tail` input. Each line has a path, an offset and an inode,
//! separated by tabs, with the numbers in hexadecimal.

use std::{io, path::Path};

use super::{FileIdentity, LegacyPositions};

/// The offset of a file that Fluentd no longer follows.
const UNWATCHED: u64 = u64::MAX;

pub(super) fn read(path: &Path, positions: &mut LegacyPositions) -> io::Result<()> {
    let bytes = positions.read_file(path)?;
    let text = String::from_utf8_lossy(&bytes);
    let text = text.trim_start_matches('\u{feff}').trim();
    // Fluentd also skips corrupt lines, which a crash can leave.
    let entries: Vec<_> = text.lines().filter_map(entry).collect();
    if entries.is_empty() && !text.is_empty() {
        return Err(io::Error::other(
            "not a Fluentd position file: expected a path, an offset and an inode on each line",
        ));
    }
    for (file, offset, inode) in entries.into_iter().filter(|entry| entry.1 != UNWATCHED) {
        positions.insert(FileIdentity::InodeAtPath(inode, file.to_owned()), offset);
        positions.insert(FileIdentity::Successor(file.to_owned()), 0);
    }
    Ok(())
}

fn entry(line: &str) -> Option<(&str, u64, u64)> {
    let mut fields = line.split('\t');
    let path = fields.next()?;
    let mut number = || u64::from_str_radix(fields.next()?, 16).ok();
    Some((path, number()?, number()?))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt};

    use super::*;

    #[test]
    fn offsets_apply_only_to_the_same_inode() {
        let directory = tempfile::tempdir().unwrap();
        let [log, pos] =
            ["a.log", "a.pos"].map(|name| directory.path().join(name).display().to_string());
        fs::write(&log, "first line\nsecond line\n").unwrap();
        let inode = fs::metadata(&log).unwrap().ino();
        for (offset, inode, expected) in [
            (11, inode, Some(11)),
            (11, inode + 1, Some(0)),
            (UNWATCHED, inode, None),
        ] {
            fs::write(
                &pos,
                format!("\u{feff}{log}\t{offset:016x}\t{inode:016x}\r\n\ntorn\t00"),
            )
            .unwrap();
            let mut positions = LegacyPositions::default();
            read(pos.as_ref(), &mut positions).unwrap();
            assert_eq!(positions.offset(&log), expected);
        }
        assert!(read(log.as_ref(), &mut LegacyPositions::default()).is_err());
    }
}
