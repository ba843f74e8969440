//! Counts processes and threads by state.

use std::{collections::BTreeMap, fs, path::Path};

use super::{CollectError, UnixCollector};
use crate::{
    files::{self, count, parse_number},
    page::ExpositionWriter,
};

pub(super) fn collect_processes(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let proc = &unix.options.paths.proc;
    let mut processes = BTreeMap::new();
    let mut threads = BTreeMap::new();
    let mut pids = 0;
    let mut all_threads = 0.0;

    for pid in list_ids(proc)? {
        // The process has exited in the meantime.
        let Some((state, of_process)) = read_stat(&proc.join(&pid)) else {
            continue;
        };
        pids += 1;
        all_threads += of_process;
        *processes.entry(state).or_insert(0) += 1;
        for thread in list_ids(&proc.join(&pid).join("task")).unwrap_or_default() {
            if let Some((state, _)) = read_stat(&proc.join(&pid).join("task").join(thread)) {
                *threads.entry(state).or_insert(0) += 1;
            }
        }
    }

    page.gauge(
        "node_processes_threads",
        "Number of threads.",
        &[],
        all_threads,
    );
    page.gauge(
        "node_processes_pids",
        "Number of processes.",
        &[],
        count(pids),
    );
    for (states, name, help) in [
        (
            processes,
            "node_processes_state",
            "Number of processes by state.",
        ),
        (
            threads,
            "node_processes_threads_state",
            "Number of threads by state.",
        ),
    ] {
        let label = if name.ends_with("threads_state") {
            "thread_state"
        } else {
            "state"
        };
        for (state, number) in states {
            page.gauge(name, help, &[(label, &*state)], count(number));
        }
    }

    for (file, name, help) in [
        (
            "threads-max",
            "node_processes_max_threads",
            "Maximum number of threads.",
        ),
        (
            "pid_max",
            "node_processes_max_processes",
            "Upper limit for process IDs.",
        ),
    ] {
        let text = unix.options.paths.proc(&format!("sys/kernel/{file}"))?;
        page.gauge(
            name,
            help,
            &[],
            parse_number(text.trim()).unwrap_or_default(),
        );
    }
    Ok(())
}

/// Returns the numeric entry names of a directory.
fn list_ids(directory: &Path) -> std::io::Result<Vec<String>> {
    let entries = fs::read_dir(directory)?.flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names
        .filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()))
        .collect())
}

/// Reads the state and thread count from `stat`, whose second field may contain spaces and
/// parentheses.
fn read_stat(directory: &Path) -> Option<(String, f64)> {
    let text = files::read_text(&directory.join("stat")).ok()?;
    let (_, fields) = text.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
    Some((
        (*fields.first()?).to_owned(),
        parse_number(fields.get(17)?)?,
    ))
}
