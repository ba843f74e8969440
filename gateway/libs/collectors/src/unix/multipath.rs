//! Disks that are reached by several ways, and which of these are open.

use super::{Fault, Unix};
use crate::{
    files::{Folder, count},
    page::Page,
};

/// The kernel counts sizes so, whatever the disk does.
const SECTOR_BYTES: f64 = 512.0;

pub(super) fn multipath(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    for disk in unix.options.paths.sys("block")? {
        let mapper = Folder::new(disk.path.join("dm"));
        let uuid = mapper.text("uuid").unwrap_or_default();
        if uuid.starts_with("mpath-") {
            show(page, &disk, &mapper, &uuid);
        }
    }
    Ok(())
}

fn show(page: &mut Page, disk: &Folder, mapper: &Folder, uuid: &str) {
    let name = mapper.text("name").unwrap_or_default();
    let labels = [("device", &*name), ("sysfs_name", &*disk.name)];
    let info = [labels[0], labels[1], ("uuid", uuid)];
    let help = "What a disk with several ways is called.";
    page.info("node_dmmultipath_device_info", help, &info);
    let ways = disk.folders("slaves");
    let mut open = 0;
    for way in &ways {
        let state = way.text("device/state").unwrap_or_default();
        // What disks of SCSI say, and those of NVMe.
        open += u64::from(["running", "live"].contains(&&*state));
        let labels = [("device", &*name), ("path", &*way.name), ("state", &*state)];
        let help = "The state of a way to a disk.";
        page.info("node_dmmultipath_path_state", help, &labels);
    }
    let all = ways.len() as u64;
    let is_active = mapper.number("suspended") != Some(1.0);
    let bytes = disk.number("size").unwrap_or_default() * SECTOR_BYTES;
    for (part, help, value) in [
        (
            "active",
            "Whether a disk with several ways takes requests.",
            f64::from(u8::from(is_active)),
        ),
        ("size_bytes", "Bytes of the disk.", bytes),
        ("paths", "Ways to the disk.", count(all)),
        ("paths_active", "Ways that are open.", count(open)),
        ("paths_failed", "Ways that are not.", count(all - open)),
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
    use crate::unix::{Options, Paths};

    #[test]
    fn ways_are_counted_by_their_state() {
        let folder = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("dm-0/dm/uuid", "LVM-1"),
            ("dm-5/dm/uuid", "mpath-36"),
            ("dm-5/dm/name", "mpatha"),
            ("dm-5/dm/suspended", "0"),
            ("dm-5/size", "8"),
            ("dm-5/slaves/sda/device/state", "running"),
            ("dm-5/slaves/sdb/device/state", "offline"),
        ] {
            let path = folder.path().join("block").join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        let unix = Unix::new(Options {
            paths: Paths {
                sys: folder.path().to_owned(),
                ..Paths::default()
            },
            ..Options::default()
        });
        let mut exposition = Exposition::new();
        multipath(&unix, &mut Page::new(&mut exposition)).unwrap();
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
