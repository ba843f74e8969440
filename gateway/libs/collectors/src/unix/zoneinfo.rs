//! Collects page counts and watermarks of memory zones.

use std::collections::BTreeMap;

use super::{CollectError, UnixCollector};
use crate::{files::parse_number, page::ExpositionWriter};

pub(super) fn collect_zoneinfo(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix
        .options
        .paths
        .proc("zoneinfo")
        .map_err(CollectError::failed)?;
    for block in text.split("Node ") {
        let mut lines = block.lines();
        let Some((node, zone)) = lines.next().and_then(|head| head.split_once(", zone")) else {
            continue;
        };

        // A node's first zone also lists the node's counters. For duplicate keys the zone's value
        // comes last and wins.
        let mut values = BTreeMap::new();
        for (key, value) in lines.filter_map(|line| line.trim().split_once(' ')) {
            if key == "protection:" {
                let pages = value
                    .split(['(', ',', ')'])
                    .filter_map(|pages| parse_number(pages.trim()));
                let pages = pages.enumerate();
                values.extend(pages.map(|(index, pages)| (format!("protection_{index}"), pages)));
            } else if let (Some(part), Some(value)) =
                (find_metric_name(key), parse_number(value.trim()))
            {
                values.insert(part, value);
            }
        }

        let labels = [("node", node), ("zone", zone.trim())];
        for (part, value) in values {
            let name = format!("node_zoneinfo_{part}");
            page.by_name(
                &name,
                "A memory zone statistic from /proc/zoneinfo.",
                &labels,
                value,
            );
        }
    }
    Ok(())
}

/// Returns the metric name for a key, or `None` if it is not exposed.
fn find_metric_name(key: &str) -> Option<String> {
    let suffix = match key {
        "nr_free_pages" | "nr_anon_pages" | "nr_file_pages" | "nr_anon_transparent_hugepages" => "",
        "nr_kernel_stack" => "s",
        "min"
        | "low"
        | "high"
        | "scanned"
        | "spanned"
        | "present"
        | "managed"
        | "nr_active_anon"
        | "nr_inactive_anon"
        | "nr_isolated_anon"
        | "nr_active_file"
        | "nr_inactive_file"
        | "nr_isolated_file"
        | "nr_slab_reclaimable"
        | "nr_slab_unreclaimable"
        | "nr_mapped"
        | "nr_dirty"
        | "nr_writeback"
        | "nr_unevictable"
        | "nr_shmem" => "_pages",
        "nr_dirtied" | "nr_written" | "numa_hit" | "numa_miss" | "numa_foreign"
        | "numa_interleave" | "numa_local" | "numa_other" => "_total",
        _ => return None,
    };
    Some(format!("{key}{suffix}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn zone_watermark_ignores_per_cpu_values() {
        let file = "Node 0, zone      DMA\n  per-node stats\n      nr_kernel_stack 11\n  pages free 5\n        \
                    high     30\n        protection: (0, 17, 40)\n      numa_hit     9\n  pagesets\n    \
                    cpu: 0\n              high:  378\nNode 1, zone   Normal\n        managed  700\n";
        assert_lines(
            &collect_from_files(collect_zoneinfo, &[("proc/zoneinfo", file)]),
            &[
                r#"node_zoneinfo_nr_kernel_stacks{node="0",zone="DMA"} 11"#,
                r#"node_zoneinfo_high_pages{node="0",zone="DMA"} 30"#,
                r#"node_zoneinfo_protection_2{node="0",zone="DMA"} 40"#,
                r#"node_zoneinfo_numa_hit_total{node="0",zone="DMA"} 9"#,
                r#"node_zoneinfo_managed_pages{node="1",zone="Normal"} 700"#,
                "# TYPE node_zoneinfo_numa_hit_total counter",
            ],
        );
    }
}
