//! Recognizes the names of rotated files: `app.log.1`, `app.log-20260107.gz`,
//! `app-2026-01-07T10-00-00.log`.

use crate::archive::ArchiveFormat;

/// Maximum number of digits of a sequence number. Dates have more.
const COUNT_DIGITS_MAX: usize = 4;

/// Minimum number of digits of a date.
const DATE_DIGITS_MIN: usize = 6;

/// Suffixes of schemes that keep a single rotated file.
const SINGLE_BACKUP_SUFFIXES: [&str; 4] = [".old", ".prev", ".last", ".bak"];

/// The log name used by runit, s6 and daemontools. Rotated files are named after their rotation
/// time: `@400000006895b3c72a3b1c4c.s`.
const SUPERVISOR_LOG: &str = "current";

/// Names of directories that hold rotated files.
const ROTATION_DIRECTORIES: [&str; 8] = [
    "archive", "archived", "archives", "backup", "history", "old", "olddir", "rotated",
];

/// Minimum number of digits of a directory named after a date.
const DIRECTORY_DIGITS_MIN: usize = 4;

/// What the name of a rotated file reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RotatedName {
    /// Higher for newer files.
    pub(crate) rank: i64,
    /// The compression format.
    pub(crate) format: Option<ArchiveFormat>,
}

impl RotatedName {
    /// Whether the rank is a date rather than a sequence number.
    pub(crate) fn is_dated(self) -> bool {
        self.rank > 0
    }
}

/// Whether `name` ends with the kubelet's rotation time, as `0.log.20260107-100001` does.
pub(crate) fn has_kubelet_suffix(name: &str) -> bool {
    let is_number = |text: &str, digits: usize| {
        text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit())
    };
    name.rsplit_once(".log.")
        .and_then(|(_, suffix)| suffix.split_once('-'))
        .is_some_and(|(date, time)| is_number(date, 8) && is_number(time, 6))
}

/// Whether `name` is an archive that the kubelet has not finished writing.
pub(crate) fn is_unfinished_archive(name: &str) -> bool {
    name.strip_suffix(".tmp").is_some_and(has_kubelet_suffix)
}

/// Parses `name` as a rotated file of `log`.
pub(crate) fn parse_rotated(log: &str, name: &str) -> Option<RotatedName> {
    let (plain, format) = split_compression(name);
    if plain == log {
        return format.map(|_| RotatedName { rank: 0, format });
    }
    if log == SUPERVISOR_LOG
        && let Some(rank) = parse_tai64n(plain)
    {
        return Some(RotatedName { rank, format });
    }

    let rank = match plain.strip_prefix(log) {
        Some(ending) if SINGLE_BACKUP_SUFFIXES.contains(&ending) => Some(-1),
        Some(ending) => rank_of(ending, 1),
        None => None,
    };
    // The date may precede the extension. A short number there could belong to another program's
    // log.
    let inside = || {
        let (stem, extension) = log.rsplit_once('.').filter(|(stem, _)| !stem.is_empty())?;
        let rest = plain.strip_prefix(stem)?;
        let middle = rest.strip_suffix(extension)?.strip_suffix('.')?;
        let digits_min = if middle.starts_with('.') {
            1
        } else {
            DATE_DIGITS_MIN
        };
        rank_of(middle, digits_min)
    };
    let rank = rank.or_else(inside)?;
    Some(RotatedName { rank, format })
}

/// Returns candidate names for the log of which `name` is a rotated file. The list includes false
/// positives.
pub(crate) fn candidate_logs(name: &str) -> Vec<String> {
    let (name, _) = split_compression(name);
    if parse_tai64n(name).is_some() {
        return vec![SUPERVISOR_LOG.to_owned()];
    }
    let cuts = name.char_indices().skip(1);
    let cuts = cuts.filter(|(_, character)| is_separator(*character));
    let dots = name.match_indices('.').map(|(at, _)| &name[at..]);
    let endings: Vec<&str> = dots.chain([""]).collect();
    let join = |(at, _)| {
        endings
            .iter()
            .map(move |end| format!("{}{end}", &name[..at]))
    };
    cuts.flat_map(join).collect()
}

/// Whether a subdirectory may hold rotated files: `old`, `archive`, or a date such as `2026-01`.
pub(crate) fn holds_rotated_files(directory: &str) -> bool {
    let is_date = |character: char| character.is_ascii_digit() || is_separator(character);
    let digits = directory.bytes().filter(u8::is_ascii_digit).count();
    let directory = directory.to_ascii_lowercase();
    ROTATION_DIRECTORIES.contains(&&*directory)
        || digits >= DIRECTORY_DIGITS_MIN && directory.chars().all(is_date)
}

/// Splits off the compression extension and returns its format.
pub(crate) fn split_compression(name: &str) -> (&str, Option<ArchiveFormat>) {
    let parts = name.rsplit_once('.');
    let found = parts.and_then(|(plain, end)| Some((plain, ArchiveFormat::of_extension(end)?)));
    found.map_or((name, None), |(plain, format)| (plain, Some(format)))
}

/// Parses a TAI64N name to nanoseconds: 16 hex digits of seconds and 8 of nanoseconds.
fn parse_tai64n(name: &str) -> Option<i64> {
    const EPOCH: u64 = 1 << 62;
    let digits = name.strip_prefix('@')?;
    let digits = digits.split_once('.').map_or(digits, |(digits, _)| digits);
    let (seconds, nanoseconds) = digits
        .split_at_checked(16)
        .filter(|(_, rest)| rest.len() == 8)?;
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    let time = number(seconds)?
        .checked_sub(EPOCH)?
        .checked_mul(1_000_000_000)?;
    i64::try_from(time.checked_add(number(nanoseconds)?)?).ok()
}

fn is_separator(character: char) -> bool {
    matches!(character, '.' | '-' | '_' | '@' | '~')
}

/// Returns the rank of `text` if it consists only of a sequence number or date.
fn rank_of(text: &str, digits_min: usize) -> Option<i64> {
    let is_known = |character: char| {
        character.is_ascii_digit()
            || is_separator(character)
            || matches!(character, ':' | '+' | 'T' | 'Z')
    };
    if !text.starts_with(is_separator) || !text.chars().all(is_known) {
        return None;
    }
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    if digits.len() < digits_min {
        return None;
    }
    // The first 18 digits fit an `i64` and include fractional seconds or a counter.
    let number: i64 = digits.get(..digits.len().min(18))?.parse().ok()?;
    Some(if digits.len() <= COUNT_DIGITS_MAX {
        -number - 1
    } else {
        number
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_rotated_names() {
        for (log, name) in [
            ("app.log", "app.log.1"),
            ("app.log", "app.log.12.gz"),
            ("app.log", "app.log-20260107"),
            ("app.log", "app.log-20260107-1767780000.bz2"),
            ("app.log", "app.log.2026-01-07"),
            ("app.log", "app-2026-01-07T10-00-00.000.log"),
            ("app.log", "app-20260107.log.zst"),
            ("app.log", "app.1.log"),
            ("app.log", "app.log.old"),
            ("app.log", "app.log.gz"),
            ("0.log", "0.log.20260107-100001"),
            ("0.log", "0.log.20260107-100001.gz"),
            ("messages", "messages-20260107"),
            ("messages", "messages-20260107.xz"),
            ("current", "@400000006895b3c72a3b1c4c.s"),
            ("current", "@400000006895b3c72a3b1c4c.u"),
        ] {
            assert!(parse_rotated(log, name).is_some(), "{log} {name}");
            // A log that was only compressed is not among the candidates.
            let found = candidate_logs(name).iter().any(|found| found == log);
            assert!(found || name == "app.log.gz", "{log} {name}");
        }
        for (log, name) in [
            ("app.log", "app.log"),
            ("app.log", "app-2.log"),
            ("app.log", "app.json"),
            ("app.log", "app.log.lock"),
            ("app.log", "app.log.offset1"),
            ("app.log", "apps-20260107.log"),
            ("app.log", "passwords-1"),
            ("1.log", "10.log"),
            ("messages", "messages-old-server"),
            ("current", "@home"),
            ("app.log", "@400000006895b3c72a3b1c4c.s"),
        ] {
            assert_eq!(parse_rotated(log, name), None, "{log} {name}");
        }
    }

    #[test]
    fn recognizes_directories_of_rotated_files() {
        for (directory, expected) in [
            ("old", true),
            ("Archive", true),
            ("2026-01", true),
            ("20260107", true),
            ("nginx", false),
            ("app-2026", false),
            ("1", false),
        ] {
            assert_eq!(holds_rotated_files(directory), expected, "{directory}");
        }
    }

    #[test]
    fn ranks_rotated_files_by_age() {
        let rank = |name| parse_rotated("app.log", name).unwrap().rank;
        assert!(rank("app.log.2") < rank("app.log.1"));
        assert!(rank("app.log.10.gz") < rank("app.log.9.gz"));
        assert!(rank("app.log-20260107") < rank("app.log-20260108"));
        assert!(rank("app-2026-01-07T10-00-00.log") < rank("app-2026-01-07T10-00-01.log"));
        let rank = |name| parse_rotated("current", name).unwrap().rank;
        assert!(rank("@400000006895b3c72a3b1c4c.s") < rank("@400000006895b3c80a3b1c4c.u"));
    }
}
