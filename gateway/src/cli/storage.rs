//! The default of `--storage.path`, and the values of other storage flags.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::Path,
};

/// The default in the definitions of the flag.
const CORTEN_STORAGE: &str = "data-corten/";

/// A drop-in replacement must use Alloy's default, because deployments mount and back it up.
const ALLOY_STORAGE: &str = "data-alloy/";

/// Images set the first, because any argument replaces their command. The second
/// locates the stored data of deployments that set it.
const VARIABLES: [&str; 2] = ["CORTEN_STORAGE_PATH", "CORTEN_COLLECTOR_STORAGE_PATH"];

/// Returns the default for a binary that was invoked as `program`.
pub(super) fn default_path(program: &Path, is_collector: bool) -> OsString {
    let relative = if program.ends_with("alloy") {
        ALLOY_STORAGE
    } else {
        CORTEN_STORAGE
    };
    // A volume that is mounted there may hold queued data and read positions.
    if !is_collector && Path::new(relative).is_dir() {
        return relative.into();
    }
    // A manifest that sets the alias must override the image's value.
    let mut paths = VARIABLES.into_iter().filter_map(env::var_os);
    paths
        .rfind(|path| !path.is_empty())
        .unwrap_or_else(|| relative.into())
}

/// Sets the default in every subcommand that has one.
pub(super) fn with_default(command: clap::Command, path: &'static OsStr) -> clap::Command {
    command
        .mut_args(|flag| match flag.get_default_values() {
            [default] if default.as_os_str() == CORTEN_STORAGE => flag.default_value(path),
            _ => flag,
        })
        .mut_subcommands(|subcommand| with_default(subcommand, path))
}

/// Parses a percentage of the file system's size, or a byte size.
pub(super) fn free_space(text: &str) -> Result<wal::FreeSpace, String> {
    let space = match text.trim().strip_suffix('%') {
        Some(percent) => {
            let percent = percent.trim().parse().ok();
            let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
            percent.map(wal::FreeSpace::Percent)
        }
        // A bare 16 is more likely a percentage without its sign than a number of bytes.
        None if matches!(text.trim().parse::<f64>(), Ok(number) if number > 0.0 && number <= 100.0) => {
            None
        }
        None => super::bytes(text).ok().map(wal::FreeSpace::Bytes),
    };
    space.ok_or_else(|| {
        "expected a percentage from 0% to 100%, such as 16%, or a size such as 10GiB".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use wal::FreeSpace;

    use super::*;

    #[test]
    fn free_space_is_a_percentage_or_a_size() {
        assert_eq!(free_space("16%"), Ok(FreeSpace::Percent(16.0)));
        assert_eq!(free_space("2.5%"), Ok(FreeSpace::Percent(2.5)));
        assert_eq!(free_space("1GiB"), Ok(FreeSpace::Bytes(1 << 30)));
        assert_eq!(free_space("0"), Ok(FreeSpace::Bytes(0)));
        for invalid in ["", "%", "16", "0.16", "101%", "-1%", "NaN%", "plenty"] {
            assert!(free_space(invalid).is_err(), "{invalid}");
        }
    }
}
