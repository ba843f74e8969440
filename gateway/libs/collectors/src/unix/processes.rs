//! How many processes and threads there are, in which state.

use std::{collections::BTreeMap, fs, path::Path};

use super::{Fault, Unix};
use crate::{
    files::{self, count, number},
    page::Page,
};

pub(super) fn processes(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let proc = &unix.options.paths.proc;
    let (mut processes, mut threads) = (BTreeMap::new(), BTreeMap::new());
    let (mut pids, mut all_threads) = (0, 0.0);
    for pid in numbered(proc)? {
        // One that has ended since.
        let Some((state, of_process)) = stat(&proc.join(&pid)) else {
            continue;
        };
        pids += 1;
        all_threads += of_process;
        *processes.entry(state).or_insert(0) += 1;
        for thread in numbered(&proc.join(&pid).join("task")).unwrap_or_default() {
            if let Some((state, _)) = stat(&proc.join(&pid).join("task").join(thread)) {
                *threads.entry(state).or_insert(0) += 1;
            }
        }
    }
    page.gauge("node_processes_threads", "Threads.", &[], all_threads);
    page.gauge("node_processes_pids", "Processes.", &[], count(pids));
    for (states, name, help) in [
        (
            processes,
            "node_processes_state",
            "Processes in each state.",
        ),
        (
            threads,
            "node_processes_threads_state",
            "Threads in each state.",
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
            "Threads that there may be.",
        ),
        (
            "pid_max",
            "node_processes_max_processes",
            "The highest number that a process may have.",
        ),
    ] {
        let text = unix.options.paths.proc(&format!("sys/kernel/{file}"))?;
        page.gauge(name, help, &[], number(text.trim()).unwrap_or_default());
    }
    Ok(())
}

/// The entries of a folder that are numbers.
fn numbered(folder: &Path) -> std::io::Result<Vec<String>> {
    let entries = fs::read_dir(folder)?.flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names
        .filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()))
        .collect())
}

/// The state and the number of threads in a `stat`, whose second field may have spaces and brackets.
fn stat(folder: &Path) -> Option<(String, f64)> {
    let text = files::text(&folder.join("stat")).ok()?;
    let (_, fields) = text.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
    Some(((*fields.first()?).to_owned(), number(fields.get(17)?)?))
}
