//! Collects network cache statistics: neighbour tables, routes and conntrack.

use std::fs;

use super::{CollectError, UnixCollector};
use crate::{
    files::{count, read_text},
    page::ExpositionWriter,
};

pub(super) fn collect_lnstat(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    // Only the root network namespace has all of these files, so finding none is not a failure.
    let files = fs::read_dir(unix.options.paths.proc.join("net/stat"));
    for file in files.into_iter().flatten().flatten() {
        let subsystem = file.file_name().to_string_lossy().into_owned();
        let table = read_text(&file.path()).map_err(CollectError::failed)?;
        let mut lines = table.lines();
        let head = lines.next().unwrap_or_default().split_ascii_whitespace();
        let names: Vec<String> = head
            .map(|column| format!("node_lnstat_{column}_total"))
            .collect();
        for (cpu, line) in lines.enumerate() {
            let labels = [("subsystem", &*subsystem), ("cpu", &cpu.to_string())];
            for (name, value) in names.iter().zip(line.split_ascii_whitespace()) {
                if let Ok(value) = u64::from_str_radix(value, 16) {
                    page.counter(
                        name,
                        "A network cache statistic from /proc/net/stat.",
                        &labels,
                        count(value),
                    );
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn parses_hexadecimal_counters_per_cpu() {
        let table = "entries  hits\n00000010 000000ff\n00000010 0000001a\n";
        assert_lines(
            &collect_from_files(collect_lnstat, &[("proc/net/stat/arp_cache", table)]),
            &[
                r#"node_lnstat_entries_total{subsystem="arp_cache",cpu="0"} 16"#,
                r#"node_lnstat_hits_total{subsystem="arp_cache",cpu="0"} 255"#,
                r#"node_lnstat_hits_total{subsystem="arp_cache",cpu="1"} 26"#,
            ],
        );
    }
}
