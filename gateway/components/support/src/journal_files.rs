//! Checks that there is a systemd journal to read. With machine-readable output, `journalctl` waits
//! silently if it finds no files, or only some that it may read.

use std::{convert::Infallible, fs::File, io::ErrorKind, time::Duration};

use engine::graph::{ComponentContext, StateKind};

use crate::files::Glob;

const DEFAULT_DIRECTORIES: &str = "{/var/log/journal,/run/log/journal}";

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Publishes the state of the journal in `directory`, or in the default ones if that is empty.
/// `filters` describes the entries that are selected.
pub async fn publish_state(ctx: &ComponentContext, directory: &str, filters: &str) -> Infallible {
    let states = ctx.states().publisher();
    let directory = or_default(directory);
    loop {
        let searched = directory.to_owned();
        let problem = engine::task::run_blocking(move || find_problem(&searched)).await;
        let Ok(Some((kind, message))) = problem else {
            let filters = if filters.is_empty() {
                "all entries"
            } else {
                filters
            };
            states.set(
                directory,
                StateKind::Working,
                format_args!("reading {directory} for {filters}"),
            );
            return std::future::pending().await;
        };
        if states.set(directory, kind, &message) {
            tracing::warn!(component = %ctx.id(), "{message}");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Adds the likely cause to an error of `journalctl`, whose own messages rarely name it.
pub fn explain_exit(directory: &str, error: String) -> String {
    match find_problem(or_default(directory)) {
        Some((_, cause)) => format!("{error}; {cause}"),
        None => error,
    }
}

fn or_default(directory: &str) -> &str {
    match directory {
        "" => DEFAULT_DIRECTORIES,
        directory => directory,
    }
}

fn find_problem(directory: &str) -> Option<(StateKind, String)> {
    let mut found = Glob::new(&format!("{directory}/{{,*/}}*.journal"))
        .ok()?
        .search();
    let mut can_read_some = false;
    for path in found.files {
        match File::open(&path) {
            Ok(_) => can_read_some = true,
            // It has just been rotated.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => found.errors.push((path, error)),
        }
    }

    let Some((path, error)) = found.errors.first() else {
        let message = format!(
            "no journal files are in {directory}; in a container, mount the host's journal"
        );
        return (!can_read_some).then_some((StateKind::NoMatch, message));
    };
    // Reading only the user's own journal can be intended.
    let kind = if can_read_some {
        StateKind::NoMatch
    } else {
        StateKind::Failed
    };
    Some((
        kind,
        format!(
            "failed to read {}: {error}; add the user to the group systemd-journal",
            path.display()
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_files_of_any_machine() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        assert_eq!(find_problem(root).unwrap().0, StateKind::NoMatch);

        std::fs::create_dir(format!("{root}/machine")).unwrap();
        std::fs::write(format!("{root}/machine/system.journal"), "").unwrap();
        assert_eq!(find_problem(root), None);
        assert_eq!(find_problem(&format!("{root}/machine")), None);
    }
}
