//! Tells a dedicated volume from a directory of a file system that has other users.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Whether a directory is the root of a whole file system. A bind mount of a directory is a mount
/// point too, so comparing its device with that of its parent would not be enough.
pub(crate) fn is_file_system_root(directory: &Path) -> io::Result<bool> {
    let directory = fs::canonicalize(directory)?;
    let file = File::open(&directory)?;
    let fd_info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?;
    let mount_id = fd_info
        .lines()
        .find_map(|line| line.strip_prefix("mnt_id:"))
        .ok_or_else(|| io::Error::other("/proc/self/fdinfo has no mnt_id"))?;

    let mount_info = fs::read("/proc/self/mountinfo")?;
    Ok(mounts_root_at(&mount_info, mount_id.trim(), &directory))
}

/// Whether the mount with this ID shows the root of its file system at `directory`. The ID excludes
/// mounts that others hide.
fn mounts_root_at(mount_info: &[u8], mount_id: &str, directory: &Path) -> bool {
    let mut escaped = Vec::new();
    for &byte in directory.as_os_str().as_bytes() {
        match byte {
            b' ' | b'\t' | b'\n' | b'\\' => escaped.extend(format!("\\{byte:03o}").bytes()),
            _ => escaped.push(byte),
        }
    }

    mount_info.split(|byte| *byte == b'\n').any(|line| {
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').take(5).collect();
        matches!(
            fields[..],
            [id, _parent, _device, root, mount_point]
                if id == mount_id.as_bytes() && root == b"/" && mount_point == escaped
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_root_of_a_whole_file_system_is_dedicated() {
        let mount_info = b"\
            20 1 0:50 / / rw - overlay overlay rw\n\
            21 20 8:16 / /volume rw shared:1 - ext4 /dev/sdb rw\n\
            22 20 8:1 /opt/local-path/pvc-1 /local-path rw - ext4 /dev/sda1 rw\n\
            23 20 8:32 / /hidden rw - ext4 /dev/sdc rw\n\
            24 23 8:1 /data /hidden rw - ext4 /dev/sda1 rw\n\
            25 20 0:31 /@data /subvolume rw - btrfs /dev/sdd rw\n\
            26 20 8:64 / /my\\040disk rw - xfs /dev/sde rw\n";
        for (id, directory, is_root) in [
            ("20", "/var/lib/corten", false),
            ("21", "/volume", true),
            ("21", "/volume/corten", false),
            ("22", "/local-path", false),
            ("24", "/hidden", false),
            ("25", "/subvolume", false),
            ("26", "/my disk", true),
        ] {
            let found = mounts_root_at(mount_info, id, directory.as_ref());
            assert_eq!(found, is_root, "{directory}");
        }
    }
}
