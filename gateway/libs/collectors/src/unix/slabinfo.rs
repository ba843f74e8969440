//! Collects slab allocator statistics, which only root can read.

use std::collections::BTreeMap;

use super::{CollectError, UnixCollector};
use crate::{files::parse_number, page::ExpositionWriter};

/// The columns after a cache's name.
const COLUMNS: [(&str, &str); 5] = [
    ("node_slabinfo_active_objects", "Number of objects in use."),
    ("node_slabinfo_objects", "Number of allocated objects."),
    (
        "node_slabinfo_object_size_bytes",
        "Size of an object in bytes.",
    ),
    (
        "node_slabinfo_objects_per_slab",
        "Number of objects per slab.",
    ),
    ("node_slabinfo_pages_per_slab", "Number of pages per slab."),
];

pub(super) fn collect_slabinfo(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix
        .options
        .paths
        .proc("slabinfo")
        .map_err(CollectError::failed)?;
    let mut caches: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    // Skip the version and header lines.
    for (slab, values) in text.lines().skip(2).filter_map(|line| line.split_once(' ')) {
        caches.entry(slab).or_default().push(values);
    }
    for (slab, namesakes) in caches {
        for (index, values) in namesakes.iter().enumerate() {
            // Some drivers create a cache with the same name for each device.
            let labels = [("slab", slab), ("index", &index.to_string())];
            let labels = &labels[..namesakes.len().min(2)];
            let values = values.split_ascii_whitespace().map_while(parse_number);
            for ((name, help), value) in COLUMNS.into_iter().zip(values) {
                page.gauge(name, help, labels, value);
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
    fn indexes_caches_with_the_same_name() {
        let file = "slabinfo - version: 2.1\n# name <active_objs> <num_objs>\n\
                    card   1  2 64 8 1 : tunables 0 0 0 : slabdata 1 1 0\n\
                    dentry 30 42 192 21 2 : tunables 0 0 0 : slabdata 2 2 0\n\
                    card   5  6 64 8 1 : tunables 0 0 0 : slabdata 1 1 0\n";
        assert_lines(
            &collect_from_files(collect_slabinfo, &[("proc/slabinfo", file)]),
            &[
                r#"node_slabinfo_active_objects{slab="dentry"} 30"#,
                r#"node_slabinfo_object_size_bytes{slab="dentry"} 192"#,
                r#"node_slabinfo_pages_per_slab{slab="dentry"} 2"#,
                r#"node_slabinfo_objects{slab="card",index="0"} 2"#,
                r#"node_slabinfo_objects{slab="card",index="1"} 6"#,
            ],
        );
    }
}
