//! Collects statistics of bcache, the block layer cache.

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, parse_number},
    page::ExpositionWriter,
};

/// Per cache set: the file, the metric name, whether it is a counter, and a divisor.
const SET: [(&str, &str, bool, f64); 10] = [
    ("average_key_size", "average_key_size_sectors", false, 1.0),
    ("btree_cache_size", "btree_cache_size_bytes", false, 1.0),
    (
        "cache_available_percent",
        "cache_available_percent",
        false,
        1.0,
    ),
    ("congested", "congested", false, 1.0),
    ("root_usage_percent", "root_usage_percent", false, 1.0),
    ("tree_depth", "tree_depth", false, 1.0),
    (
        "internal/active_journal_entries",
        "active_journal_entries",
        false,
        1.0,
    ),
    ("internal/btree_nodes", "btree_nodes", false, 1.0),
    (
        "internal/btree_read_average_duration_us",
        "btree_read_average_duration_seconds",
        false,
        1e9,
    ),
    (
        "internal/cache_read_races",
        "cache_read_races_total",
        true,
        1.0,
    ),
];

/// The statistics files of a backing device and their metric names.
const TOTALS: [(&str, &str); 6] = [
    ("bypassed", "bypassed_bytes_total"),
    ("cache_hits", "cache_hits_total"),
    ("cache_misses", "cache_misses_total"),
    ("cache_bypass_hits", "cache_bypass_hits_total"),
    ("cache_bypass_misses", "cache_bypass_misses_total"),
    ("cache_miss_collisions", "cache_miss_collisions_total"),
];

/// Lines of `writeback_rate_debug`.
const WRITEBACK: [(&str, &str); 5] = [
    ("rate", "writeback_rate"),
    ("target", "dirty_target_bytes"),
    ("proportional", "writeback_rate_proportional_term"),
    ("integral", "writeback_rate_integral_term"),
    ("change", "writeback_change"),
];

const HELP: &str = "A bcache statistic from sysfs.";

pub(super) fn collect_bcache(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    // As in `node_exporter`, having no caches is not a failure, which could trigger alerts on
    // failing collectors.
    for set in unix.options.paths.sys("fs/bcache").unwrap_or_default() {
        let uuid_label = ("uuid", &*set.name);
        for (file, name, is_counter, unit) in SET {
            let Some(value) = set.text(file).as_deref().and_then(parse_size) else {
                continue;
            };
            let name = format!("node_bcache_{name}");
            if is_counter {
                page.counter(&name, HELP, &[uuid_label], value / unit)
            } else {
                page.gauge(&name, HELP, &[uuid_label], value / unit)
            }
        }
        for directory in set.subdirectories("") {
            if let Some(number_of) = directory.strip_name_prefix("bdev") {
                write_backing_device(page, uuid_label, &directory, &format!("bdev{number_of}"));
            } else if directory
                .strip_name_prefix("cache")
                .is_some_and(|number| number.parse::<u32>().is_ok())
            {
                write_cache_device(unix, page, uuid_label, &directory);
            }
        }
    }
    Ok(())
}

fn write_backing_device(
    page: &mut ExpositionWriter,
    uuid_label: (&str, &str),
    directory: &SysfsDirectory,
    name: &str,
) {
    let labels = [uuid_label, ("backing_device", name)];
    if let Some(dirty) = directory.text("dirty_data").as_deref().and_then(parse_size) {
        page.gauge("node_bcache_dirty_data_bytes", HELP, &labels, dirty);
    }

    for line in directory
        .text("writeback_rate_debug")
        .unwrap_or_default()
        .lines()
    {
        let Some((key, value)) = line.split_once(':') else {
            continue;
        };
        let value = parse_size(value.trim().trim_end_matches("/sec"));
        let name = WRITEBACK.iter().find(|(line, _)| *line == key.trim());
        if let (Some((_, name)), Some(value)) = (name, value) {
            page.gauge(&format!("node_bcache_{name}"), HELP, &labels, value);
        }
    }

    for (file, name) in TOTALS {
        if let Some(value) = directory
            .text(&format!("stats_total/{file}"))
            .as_deref()
            .and_then(parse_size)
        {
            page.counter(&format!("node_bcache_{name}"), HELP, &labels, value);
        }
    }

    let readaheads = directory.number("stats_total/cache_readaheads");
    if let Some(value) = readaheads.filter(|value| *value > 0.0) {
        page.counter("node_bcache_cache_readaheads_total", HELP, &labels, value);
    }
}

fn write_cache_device(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
    uuid_label: (&str, &str),
    directory: &SysfsDirectory,
) {
    let labels = [uuid_label, ("cache_device", &*directory.name)];
    let value = |file: &str| directory.text(file).as_deref().and_then(parse_size);
    if let Some(errors) = value("io_errors") {
        page.gauge("node_bcache_io_errors", HELP, &labels, errors);
    }

    for (file, name) in [
        (
            "metadata_written",
            "node_bcache_metadata_written_bytes_total",
        ),
        ("written", "node_bcache_written_bytes_total"),
    ] {
        if let Some(bytes) = value(file) {
            page.counter(name, HELP, &labels, bytes);
        }
    }

    if !unix.options.bcache_priority_stats {
        return;
    }
    for line in directory.text("priority_stats").unwrap_or_default().lines() {
        let Some((key, percent)) = line.split_once(':') else {
            continue;
        };
        let name = match key {
            "Unused" => "node_bcache_priority_stats_unused_percent",
            "Metadata" => "node_bcache_priority_stats_metadata_percent",
            _ => continue,
        };
        if let Some(percent) = parse_number(percent.trim().trim_end_matches('%')) {
            page.gauge(name, HELP, &labels, percent);
        }
    }
}

/// Parses bcache's human-readable numbers: `1.5k` is 1536.
pub(super) fn parse_size(text: &str) -> Option<f64> {
    let power = "kMGTPEZY".chars().position(|unit| text.ends_with(unit));
    let Some(power) = power else {
        return parse_number(text);
    };
    let exponent = i32::try_from(power).ok()? + 1;
    Some(parse_number(&text[..text.len() - 1])? * 1024_f64.powi(exponent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_human_readable_sizes() {
        for (text, expected) in [
            ("542", 542.0),
            ("1.5k", 1536.0),
            ("-2.0M", -2_097_152.0),
            ("0", 0.0),
        ] {
            assert_eq!(parse_size(text), Some(expected), "{text}");
        }
    }
}
