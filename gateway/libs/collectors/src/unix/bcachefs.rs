//! Collects statistics of bcachefs filesystems and their devices.

use std::fs;

use super::{CollectError, UnixCollector, bcache::parse_size};
use crate::{files::SysfsDirectory, page::ExpositionWriter};

pub(super) fn collect_bcachefs(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut systems = unix.options.paths.sys("fs/bcachefs")?;
    // A symlink would duplicate a filesystem.
    systems.retain(|system| !system.path.is_symlink());
    if systems.is_empty() {
        return Err(CollectError::NoData);
    }
    for system in &systems {
        write_filesystem(page, system);
        write_counters(page, system);
        for device in system.subdirectories("") {
            if let Some(index) = device.strip_name_prefix("dev-") {
                write_device(page, [("uuid", &system.name), ("device", index)], &device);
            }
        }
    }
    Ok(())
}

fn write_filesystem(page: &mut ExpositionWriter, system: &SysfsDirectory) {
    let uuid = ("uuid", &*system.name);
    let get = |file| system.text(file).unwrap_or_default();
    page.info(
        "node_bcachefs_info",
        "Identifies a bcachefs filesystem.",
        &[uuid],
    );

    let bytes = parse_size(&get("btree_cache_size")).unwrap_or_default();
    let help = "Size of the B-tree cache in bytes.";
    page.gauge("node_bcachefs_btree_cache_size_bytes", help, &[uuid], bytes);

    for (algorithm, compressed, uncompressed) in parse_rows(&get("compression_stats")) {
        for (form, bytes) in [("compressed", compressed), ("uncompressed", uncompressed)] {
            let name = format!("node_bcachefs_compression_{form}_bytes");
            let help = "Size of the data handled by a compression algorithm in bytes.";
            page.gauge(&name, help, &[uuid, ("algorithm", algorithm)], bytes);
        }
    }

    for (kind, writes, bytes) in parse_rows(&get("btree_write_stats")) {
        let labels = [uuid, ("type", kind)];
        let help = "Number of B-tree writes.";
        page.counter("node_bcachefs_btree_writes_total", help, &labels, writes);
        let name = "node_bcachefs_btree_write_average_size_bytes";
        page.gauge(
            name,
            "Average size of a B-tree write in bytes.",
            &labels,
            bytes,
        );
    }

    for line in get("errors").lines() {
        let mut fields = line.split_ascii_whitespace();
        if let (Some(kind), Some(errors)) = (fields.next(), fields.next().and_then(parse_size)) {
            let labels = [uuid, ("error_type", kind)];
            let help = "Number of filesystem errors.";
            page.counter("node_bcachefs_errors_total", help, &labels, errors);
        }
    }
}

/// Returns the name and first two numbers of each table row, skipping the header.
fn parse_rows(table: &str) -> impl Iterator<Item = (&str, f64, f64)> {
    table.lines().filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let name = fields.next()?.trim_end_matches(':');
        Some((
            name,
            parse_size(fields.next()?)?,
            parse_size(fields.next()?)?,
        ))
    })
}

/// Parses a `key: number` line.
fn parse_pair(line: &str) -> Option<(&str, f64)> {
    let (key, value) = line.split_once(':')?;
    Some((key.trim(), parse_size(value.trim())?))
}

fn write_counters(page: &mut ExpositionWriter, system: &SysfsDirectory) {
    let counters = SysfsDirectory::new(system.path.join("counters"));
    for file in fs::read_dir(&counters.path).into_iter().flatten().flatten() {
        let counter = file.file_name().to_string_lossy().into_owned();
        let text = counters.text(&counter).unwrap_or_default();
        let mut values = text.lines().filter_map(parse_pair);
        if let Some((_, value)) = values.find(|(key, _)| *key == "since filesystem creation") {
            let name = format!("node_bcachefs_{counter}_total");
            let help = "A bcachefs counter since the filesystem was created.";
            page.counter(&name, help, &[("uuid", &system.name)], value);
        }
    }
}

fn write_device(page: &mut ExpositionWriter, labels: [(&str, &str); 2], device: &SysfsDirectory) {
    let [uuid, index] = labels;
    let get = |file| device.text(file).unwrap_or_default();
    let label = get("label");
    let state = get("state");
    let info = [uuid, index, ("label", &label), ("state", &state)];
    page.info(
        "node_bcachefs_device_info",
        "Label and state of a member device.",
        &info,
    );

    for (file, part, help) in [
        ("bucket_size", "bucket_size_bytes", "Bucket size in bytes."),
        ("nbuckets", "buckets", "Number of buckets on the device."),
        (
            "durability",
            "durability",
            "Number of replicas that data on the device counts as.",
        ),
    ] {
        let value = parse_size(&get(file)).unwrap_or_default();
        page.gauge(
            &format!("node_bcachefs_device_{part}"),
            help,
            &labels,
            value,
        );
    }

    let done = get("io_done");
    let mut operation = None;
    for line in done.lines() {
        if let Some(head) = line.trim().strip_suffix(':') {
            operation = Some(head);
        } else if let (Some(operation), Some((kind, bytes))) = (operation, parse_pair(line)) {
            let labels = [uuid, index, ("operation", operation), ("data_type", kind)];
            let name = "node_bcachefs_device_io_done_bytes_total";
            page.counter(name, "Number of bytes read or written.", &labels, bytes);
        }
    }

    // Use the first section, which counts since filesystem creation. The second counts since the
    // last reset.
    let errors = get("io_errors");
    for (kind, errors) in errors.lines().skip(1).map_while(parse_pair) {
        let name = "node_bcachefs_device_io_errors_total";
        page.counter(
            name,
            "Number of I/O errors on the device.",
            &[uuid, index, ("type", kind)],
            errors,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn exposes_filesystem_and_devices() {
        let text = collect_from_files(
            collect_bcachefs,
            &[
                ("sys/fs/bcachefs/u/btree_cache_size", "1.5M\n"),
                (
                    "sys/fs/bcachefs/u/compression_stats",
                    "type compressed uncompressed average extent size\nzstd 2k 8k 1k\n",
                ),
                (
                    "sys/fs/bcachefs/u/btree_write_stats",
                    "\tnr size\ninitial: 12 4k\n",
                ),
                ("sys/fs/bcachefs/u/errors", "bad_key 3 1700000000\n"),
                (
                    "sys/fs/bcachefs/u/counters/io_read",
                    "since mount: 1k\nsince filesystem creation: 3k\n",
                ),
                ("sys/fs/bcachefs/u/dev-1/label", "fast\n"),
                ("sys/fs/bcachefs/u/dev-1/state", "rw\n"),
                ("sys/fs/bcachefs/u/dev-1/bucket_size", "256k\n"),
                (
                    "sys/fs/bcachefs/u/dev-1/io_done",
                    "read:\nsb   :  10\nwrite:\nsb   :  20\n",
                ),
                (
                    "sys/fs/bcachefs/u/dev-1/io_errors",
                    "IO errors since filesystem creation\n  read: 7\nIO errors since 2 h ago\n  read: 1\n",
                ),
            ],
        );
        assert_lines(
            &text,
            &[
                r#"node_bcachefs_btree_cache_size_bytes{uuid="u"} 1572864"#,
                r#"node_bcachefs_compression_uncompressed_bytes{uuid="u",algorithm="zstd"} 8192"#,
                r#"node_bcachefs_btree_writes_total{uuid="u",type="initial"} 12"#,
                r#"node_bcachefs_errors_total{uuid="u",error_type="bad_key"} 3"#,
                r#"node_bcachefs_io_read_total{uuid="u"} 3072"#,
                r#"node_bcachefs_device_info{uuid="u",device="1",label="fast",state="rw"} 1"#,
                r#"node_bcachefs_device_bucket_size_bytes{uuid="u",device="1"} 262144"#,
                r#"node_bcachefs_device_io_done_bytes_total{uuid="u",device="1",operation="write",data_type="sb"} 20"#,
                r#"node_bcachefs_device_io_errors_total{uuid="u",device="1",type="read"} 7"#,
            ],
        );
        assert_eq!(text.matches("io_errors_total{").count(), 1, "{text}");
    }
}
