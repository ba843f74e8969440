//! Chooses the default of `--storage.path`.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::Path,
};

/// The default in the definitions of the flag.
const CORTEN_STORAGE: &str = "data-corten/";

/// A drop-in replacement must use Alloy's default, because deployments mount and back it up.
const ALLOY_STORAGE: &str = "data-alloy/";

/// Images set the first, because any argument replaces their command. The second is an alias.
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
