//! Collects per-filesystem XFS statistics.

use super::{CollectError, UnixCollector};
use crate::{files::parse_number, page::ExpositionWriter};

/// The lines of a filesystem's `stats` file and the metric names of their values.
const LINES: [(&str, &[&str]); 8] = [
    (
        "extent_alloc",
        &[
            "extent_allocation_extents_allocated_total",
            "extent_allocation_blocks_allocated_total",
            "extent_allocation_extents_freed_total",
            "extent_allocation_blocks_freed_total",
        ],
    ),
    (
        "abt",
        &[
            "allocation_btree_lookups_total",
            "allocation_btree_compares_total",
            "allocation_btree_records_inserted_total",
            "allocation_btree_records_deleted_total",
        ],
    ),
    (
        "blk_map",
        &[
            "block_mapping_reads_total",
            "block_mapping_writes_total",
            "block_mapping_unmaps_total",
            "block_mapping_extent_list_insertions_total",
            "block_mapping_extent_list_deletions_total",
            "block_mapping_extent_list_lookups_total",
            "block_mapping_extent_list_compares_total",
        ],
    ),
    (
        "bmbt",
        &[
            "block_map_btree_lookups_total",
            "block_map_btree_compares_total",
            "block_map_btree_records_inserted_total",
            "block_map_btree_records_deleted_total",
        ],
    ),
    (
        "dir",
        &[
            "directory_operation_lookup_total",
            "directory_operation_create_total",
            "directory_operation_remove_total",
            "directory_operation_getdents_total",
        ],
    ),
    (
        "ig",
        &[
            "inode_operation_attempts_total",
            "inode_operation_found_total",
            "inode_operation_recycled_total",
            "inode_operation_missed_total",
            "inode_operation_duplicates_total",
            "inode_operation_reclaims_total",
            "inode_operation_attribute_changes_total",
        ],
    ),
    ("rw", &["write_calls_total", "read_calls_total"]),
    (
        "vnodes",
        &[
            "vnode_active_total",
            "vnode_allocate_total",
            "vnode_get_total",
            "vnode_hold_total",
            "vnode_release_total",
            "vnode_reclaim_total",
            "vnode_remove_total",
        ],
    ),
];

pub(super) fn collect_xfs(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for system in unix.options.paths.sys("fs/xfs")? {
        let Some(stats) = system.text("stats/stats") else {
            continue;
        };
        let labels = [("device", &*system.name)];
        for line in stats.lines() {
            let mut fields = line.split_ascii_whitespace();
            let first = fields.next().unwrap_or_default();
            let names = LINES.iter().find(|(line, _)| *line == first);
            for (name, value) in names.into_iter().flat_map(|(_, names)| *names).zip(fields) {
                let name = format!("node_xfs_{name}");
                let help = "An XFS filesystem statistic.";
                page.counter(
                    &name,
                    help,
                    &labels,
                    parse_number(value).unwrap_or_default(),
                );
            }
        }
    }
    Ok(())
}
