//! Collects statistics of ZFS caches, pools and datasets.

use std::{fs, path::Path};

use super::{CollectError, UnixCollector};
use crate::{
    files::{self, SysfsDirectory, list_subdirectories, parse_number},
    page::ExpositionWriter,
};

/// The global kstat files and their metric prefixes.
const SHARED: [(&str, &str); 11] = [
    ("abdstats", "zfs_abd"),
    ("arcstats", "zfs_arc"),
    ("dbufstats", "zfs_dbuf"),
    ("dmu_tx", "zfs_dmu_tx"),
    ("dnodestats", "zfs_dnode"),
    ("fm", "zfs_fm"),
    ("vdev_cache_stats", "zfs_vdev_cache"),
    ("vdev_mirror_stats", "zfs_vdev_mirror"),
    ("xuio_stats", "zfs_xuio"),
    ("zfetchstats", "zfs_zfetch"),
    ("zil", "zfs_zil"),
];

const STATES: [&str; 7] = [
    "online",
    "degraded",
    "faulted",
    "offline",
    "removed",
    "unavail",
    "suspended",
];

/// The exposed kstat data types: signed and unsigned 64-bit integers.
const NUMBERS: [&str; 2] = ["3", "4"];

const HELP: &str = "A ZFS statistic from kstat.";

pub(super) fn collect_zfs(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let base = unix.options.paths.proc.join("spl/kstat/zfs");
    let pools = list_subdirectories(&base)?;
    for (file, subsystem) in SHARED {
        // Which files exist depends on the ZFS version.
        let text = files::read_text(&base.join(file)).unwrap_or_default();
        for (name, kind, value) in parse_rows(&text) {
            if NUMBERS.contains(&kind) {
                let name = format!("node_{subsystem}_{}", name.replace('-', "_"));
                page.untyped(&name, HELP, &[], parse_number(value).unwrap_or_default());
            }
        }
    }
    for pool in pools {
        write_pool(page, &pool);
    }
    Ok(())
}

/// The rows below the line `name type data`.
fn parse_rows(text: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    let rows = text.lines().map(|line| {
        let (name, rest) = line
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or((line, ""));
        let (kind, value) = rest
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or((rest, ""));
        (name, kind, value.trim())
    });
    rows.skip_while(|row| *row != ("name", "type", "data"))
        .skip(1)
}

fn write_pool(page: &mut ExpositionWriter, pool: &SysfsDirectory) {
    let pool_label = ("zpool", &*pool.name);
    let io = pool.text("io").unwrap_or_default();
    let mut lines = io.lines().skip_while(|line| !line.starts_with("nread"));
    if let (Some(names), Some(values)) = (lines.next(), lines.next()) {
        let names = names.split_ascii_whitespace();
        for (name, value) in names.zip(values.split_ascii_whitespace()) {
            let name = format!("node_zfs_zpool_{name}");
            page.untyped(
                &name,
                HELP,
                &[pool_label],
                parse_number(value).unwrap_or_default(),
            );
        }
    }

    if let Some(current) = pool.text("state") {
        for state in STATES {
            let is_current = f64::from(u8::from(current.eq_ignore_ascii_case(state)));
            let labels = [pool_label, ("state", state)];
            page.gauge(
                "node_zfs_zpool_state",
                "Whether the pool is in this state.",
                &labels,
                is_current,
            );
        }
    }

    for file in list_datasets(&pool.path) {
        let text = pool.text(&file).unwrap_or_default();
        let mut set = "";
        for (name, kind, value) in parse_rows(&text) {
            if name == "dataset_name" {
                set = value;
            } else if kind == "4" {
                let name = format!("node_zfs_zpool_dataset_{name}");
                let labels = [pool_label, ("dataset", set)];
                page.untyped(
                    &name,
                    HELP,
                    &labels,
                    parse_number(value).unwrap_or_default(),
                );
            }
        }
    }
}

/// Returns the names of a pool's dataset files.
fn list_datasets(pool: &Path) -> Vec<String> {
    let entries = fs::read_dir(pool).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("objset-")).collect()
}
