//! Symbolizes JIT-compiled code.
//!
//! Node.js, Java, .NET, Python and other runtimes can write `/tmp/perf-PID.map`, which lists the
//! start address, size and name of each function.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Read},
    sync::Arc,
};

use crate::process;

/// Maximum size of a perf map. Those of large programs take tens of megabytes.
const BYTES_MAX: u64 = 64 << 20;

/// Looks up the sorted `addresses` in the process's perf map.
pub(crate) fn find_functions(pid: u32, addresses: &[u64]) -> HashMap<u64, Arc<str>> {
    // The file is named after the PID in the process's own namespace.
    let Some(own) = process::own_pid(pid) else {
        return HashMap::new();
    };
    match process::open_in_root(pid, &format!("/tmp/perf-{own}.map")) {
        Ok(file) => look_up(BufReader::new(file.take(BYTES_MAX)), addresses),
        Err(_) => HashMap::new(),
    }
}

fn look_up(list: impl BufRead, addresses: &[u64]) -> HashMap<u64, Arc<str>> {
    let mut functions = HashMap::new();
    for line in list.split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        let mut words = line.splitn(3, ' ');
        let mut number = || {
            let word = words.next()?.trim_start_matches("0x");
            u64::from_str_radix(word, 16).ok()
        };
        let (Some(start), Some(bytes)) = (number(), number()) else {
            continue;
        };
        let first = addresses.partition_point(|address| *address < start);
        let inside = addresses[first..].iter();
        let inside = inside.take_while(|address| **address - start < bytes);
        let mut name = None;
        for address in inside {
            // Addresses are reused, so the last entry wins.
            let name = name.get_or_insert_with(|| Arc::from(words.next().unwrap_or_default()));
            functions.insert(*address, Arc::clone(name));
        }
    }
    functions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_entry_wins() {
        let list = b"1000 100 LazyCompile:*old file.js:1\nbroken\n0x2000 10 two\n1000 80 new one\n";
        let functions = look_up(&list[..], &[0xfff, 0x1010, 0x1090, 0x200f, 0x2010]);
        let name = |address| functions.get(&address).map(|name| &**name);
        assert_eq!(name(0x1010), Some("new one"));
        assert_eq!(name(0x1090), Some("LazyCompile:*old file.js:1"));
        assert_eq!(name(0x200f), Some("two"));
        assert_eq!(functions.len(), 3);
    }
}
