//! Collects the state of device mapper multipath devices and their paths.

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, count},
    page::ExpositionWriter,
};

/// The kernel reports sizes in 512-byte sectors regardless of the disk's sector size.
const SECTOR_BYTES: f64 = 512.0;

pub(super) fn collect_multipath(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for disk in unix.options.paths.sys("block")? {
        let mapper = SysfsDirectory::new(disk.path.join("dm"));
        let uuid = mapper.text("uuid").unwrap_or_default();
        if uuid.starts_with("mpath-") {
            write_metrics(page, &disk, &mapper, &uuid);
        }
    }
    Ok(())
}

fn write_metrics(
    page: &mut ExpositionWriter,
    disk: &SysfsDirectory,
    mapper: &SysfsDirectory,
    uuid: &str,
) {
    let name = mapper.text("name").unwrap_or_default();
    let labels = [("device", &*name), ("sysfs_name", &*disk.name)];
    let info = [labels[0], labels[1], ("uuid", uuid)];
    let help = "Names and UUID of the multipath device.";
    page.info("node_dmmultipath_device_info", help, &info);

    let paths = disk.subdirectories("slaves");
    let mut open = 0;
    for path in &paths {
        let state = path.text("device/state").unwrap_or_default();
        // The healthy states of SCSI and NVMe devices, respectively.
        open += u64::from(["running", "live"].contains(&&*state));
        let labels = [
            ("device", &*name),
            ("path", &*path.name),
            ("state", &*state),
        ];
        let help = "State of a path to the device.";
        page.info("node_dmmultipath_path_state", help, &labels);
    }

    let all = paths.len() as u64;
    let is_active = mapper.number("suspended") != Some(1.0);
    let bytes = disk.number("size").unwrap_or_default() * SECTOR_BYTES;
    for (part, help, value) in [
        (
            "active",
            "Whether the multipath device is active rather than suspended.",
            f64::from(u8::from(is_active)),
        ),
        ("size_bytes", "Size of the device in bytes.", bytes),
        ("paths", "Number of paths to the device.", count(all)),
        ("paths_active", "Number of active paths.", count(open)),
        ("paths_failed", "Number of failed paths.", count(all - open)),
    ] {
        let name = format!("node_dmmultipath_device_{part}");
        page.gauge(&name, help, &labels, value);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use protos::prometheus::exposition::Exposition;

    use super::*;
    use crate::unix::{HostPaths, UnixOptions};

    #[test]
    fn counts_paths_by_state() {
        let directory = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("dm-0/dm/uuid", "LVM-1"),
            ("dm-5/dm/uuid", "mpath-36"),
            ("dm-5/dm/name", "mpatha"),
            ("dm-5/dm/suspended", "0"),
            ("dm-5/size", "8"),
            ("dm-5/slaves/sda/device/state", "running"),
            ("dm-5/slaves/sdb/device/state", "offline"),
        ] {
            let path = directory.path().join("block").join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }

        let unix = UnixCollector::new(UnixOptions {
            paths: HostPaths {
                sys: directory.path().to_owned(),
                ..HostPaths::default()
            },
            ..UnixOptions::default()
        });
        let mut exposition = Exposition::new();
        collect_multipath(&unix, &mut ExpositionWriter::new(&mut exposition)).unwrap();
        let text = exposition.finish();

        let labels = "{device=\"mpatha\",sysfs_name=\"dm-5\"}";
        for line in [
            format!("node_dmmultipath_device_active{labels} 1\n"),
            format!("node_dmmultipath_device_size_bytes{labels} 4096\n"),
            format!("node_dmmultipath_device_paths{labels} 2\n"),
            format!("node_dmmultipath_device_paths_failed{labels} 1\n"),
            "node_dmmultipath_path_state{device=\"mpatha\",path=\"sdb\",state=\"offline\"} 1\n"
                .to_owned(),
        ] {
            assert!(text.contains(&line), "{line} is missing in {text}");
        }
        assert!(!text.contains("dm-0"), "{text}");
    }
}
