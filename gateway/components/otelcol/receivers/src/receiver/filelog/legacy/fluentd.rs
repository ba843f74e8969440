//! Reads the `pos_file` of Fluentd's `tail` input. Each line has a path, an offset and an inode,
//! separated by tabs, with the numbers in hexadecimal.

use std::{collections::HashMap, io, path::Path};

use super::{FileIdentity, LegacyPositions, rotated::FileKey};

/// The offset of a file that Fluentd no longer follows.
const UNWATCHED: u64 = u64::MAX;

pub(super) fn read_positions(path: &Path, positions: &mut LegacyPositions) -> io::Result<()> {
    let bytes = positions.read_file(path)?;
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    let text = text.trim();
    // Fluentd also skips corrupt lines, which a crash can leave.
    let entries: Vec<_> = text.lines().filter_map(parse_entry).collect();
    // A file that was emptied while Fluentd had it open contains only offsets, between zero bytes.
    let is_emptied = text
        .chars()
        .all(|it| it == '\0' || it.is_ascii_hexdigit() || it.is_whitespace());
    if entries.is_empty() && !is_emptied {
        return Err(io::Error::other(
            "not a Fluentd position file: expected a path, an offset and an inode on each line; correct the path, or remove legacy_positions",
        ));
    }
    positions.insert(FileIdentity::CreatedLater, 0);
    // Until Fluentd compacts the file, a later line replaces an earlier one.
    let latest: HashMap<_, _> = entries
        .into_iter()
        .filter(|entry| entry.1 != UNWATCHED)
        .map(|(file, offset, inode)| ((file, inode), offset))
        .collect();
    for ((file, inode), offset) in latest {
        positions.add_followed(file, FileKey::Inode(inode), offset);
        positions.insert(FileIdentity::in_directory_of(inode, file), offset);
        positions.insert(FileIdentity::InodeAtPath(inode, file.to_owned()), offset);
        positions.insert(FileIdentity::Successor(file.into()), 0);
    }
    Ok(())
}

fn parse_entry(line: &str) -> Option<(&str, u64, u64)> {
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
    fn the_latest_offset_follows_a_renamed_file() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().display();
        let log = format!("{directory}/a.1");
        let pos = format!("{directory}/pos");
        fs::write(&log, "1\n2\n3\n").unwrap();
        let inode = fs::metadata(&log).unwrap().ino();
        for (name, expected) in [
            ("a.1", Some(4)),
            ("/a.1", Some(4)),
            ("a", Some(4)),
            ("other/a.1", None),
        ] {
            let lines = [2, 4].map(|offset| format!("{directory}/{name}\t{offset}\t{inode:x}\n"));
            fs::write(&pos, lines.concat()).unwrap();
            let mut positions = LegacyPositions::default();
            read_positions(pos.as_ref(), &mut positions).unwrap();
            assert_eq!(positions.offset(&log), expected, "{name}");
        }
    }

    #[test]
    fn file_created_after_an_emptied_position_file_is_read_whole() {
        let directory = tempfile::tempdir().unwrap();
        let [log, pos] = ["a.log", "a.pos"].map(|name| directory.path().join(name));
        fs::write(&log, "line\n").unwrap();
        fs::write(&pos, "\0\0c796950c").unwrap();
        fs::File::open(&pos)
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        let mut positions = LegacyPositions::default();
        read_positions(&pos, &mut positions).unwrap();
        // Not every file system records when a file was created.
        let expected = log.metadata().unwrap().created().ok().map(|_| 0);
        assert_eq!(positions.offset(log.to_str().unwrap()), expected);
    }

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
            read_positions(pos.as_ref(), &mut positions).unwrap();
            assert_eq!(positions.offset(&log), expected);
        }
        assert!(read_positions(log.as_ref(), &mut LegacyPositions::default()).is_err());
    }
}
