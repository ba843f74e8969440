//! A disk for fault injection: an ext4 file system on a loop device.
//!
//! A power cut is `FS_IOC_SHUTDOWN` without a journal flush, which discards unsynced data. A stall
//! is a freeze that ends when the test exits, so a crashed test cannot leave it frozen. The
//! operations use mount(8), losetup(8), fsfreeze(8) and perl, because an ioctl needs unsafe code.

use std::{
    ffi::OsStr,
    fs::{self, File},
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use rustix::fs::FallocateFlags;
use tempfile::TempDir;
use tokio::{io::AsyncReadExt, process::Command, time::sleep};

use super::shell::run_program;
use crate::{Error, error::ErrorContext};

/// Shuts down the file system named by the first argument, without flushing it.
const SHUT_DOWN: &str =
    r#"open(F, "<", $ARGV[0]) && ioctl(F, 0x8004587D, $how = pack("I", 2)) or die $!"#;

/// Freezes the file system at `$0` and prints a line. It thaws when standard input closes, which
/// also happens if the test crashes.
const FREEZE: &str = r#"fsfreeze --freeze "$0" && echo && cat; fsfreeze --unfreeze "$0""#;

/// The file that fills the disk.
const FILLER: &str = "filler";

/// The prefix of unsynced files that prove a power cut. Each has a new name, because ext4 flushes a
/// file that replaces another.
const WITNESS: &str = "unsynced";

/// The size of each of those files.
const WITNESS_BYTES: usize = 64 << 10;

/// The number of unmount attempts. A killed process can hold the mount briefly.
const UNMOUNT_TRIES: usize = 250;

/// The delay between those attempts.
const UNMOUNT_WAIT: Duration = Duration::from_millis(20);

/// The smallest allocation when filling the disk.
const FILL_BYTES_MIN: u64 = 4096;

/// A mounted file system. Dropping it unmounts and removes it.
pub(super) struct TestDisk {
    directory: TempDir,
    /// The number of unsynced files written.
    witnesses: AtomicU64,
    /// The number of stacked mounts.
    mounts: AtomicU64,
}

impl TestDisk {
    /// Checks that this host can create such a disk. The error names the missing requirement.
    pub(super) async fn probe() -> Result<(), Error> {
        run_program("perl", ["-e1"]).await?;
        run_program("fsfreeze", ["--version"]).await?;
        Self::make(16 << 20).await.map(drop)
    }

    /// Creates and mounts a sparse disk of this size.
    pub(super) async fn make(bytes: u64) -> Result<Self, Error> {
        let directory = tempfile::Builder::new()
            .prefix("loadtest-disk-")
            .tempdir()
            .context(|| "make a directory for a disk".into())?;
        let disk = Self {
            directory,
            witnesses: AtomicU64::new(0),
            mounts: AtomicU64::new(1),
        };
        let image = disk.image();
        File::create(&image)
            .and_then(|file| file.set_len(bytes))
            .context(|| format!("make {}", image.display()))?;
        fs::create_dir(disk.path()).context(|| "make a mount point".into())?;
        let make = ["-q".as_ref(), "-m0".as_ref(), image.as_os_str()];
        run_program("mkfs.ext4", make).await?;
        disk.mount().await?;
        Ok(disk)
    }

    /// The mount point.
    pub(super) fn path(&self) -> PathBuf {
        self.directory.path().join("mount")
    }

    fn image(&self) -> PathBuf {
        self.directory.path().join("image")
    }

    /// Mounts on a new loop device, so that a shut-down file system that is still in use is not
    /// reused.
    async fn mount(&self) -> Result<(), Error> {
        let image = self.image();
        let attach = ["-f".as_ref(), "--show".as_ref(), image.as_os_str()];
        let device = run_program("losetup", attach).await?;
        let device = OsStr::new(device.trim()).to_owned();
        let mounted = run_program("mount", [device.as_os_str(), self.path().as_os_str()]).await;
        // The device is released when its last user, the mount, is gone.
        run_program("losetup", ["-d".as_ref(), device.as_os_str()]).await?;
        mounted.map(drop)
    }

    /// Cuts the power. Nothing can be written after this returns.
    pub(super) async fn cut(&self) -> Result<(), Error> {
        let path = self.path();
        let script = ["-e".as_ref(), SHUT_DOWN.as_ref(), path.as_os_str()];
        run_program("perl", script).await.map(drop)
    }

    /// Writes a file without syncing it.
    pub(super) fn write_unsynced(&self) -> Result<(), Error> {
        self.witnesses.fetch_add(1, Relaxed);
        let path = self.witness();
        fs::write(&path, [b'u'; WITNESS_BYTES]).context(|| format!("write {}", path.display()))
    }

    /// The bytes of the last unsynced file that were lost. Zero means that the power cut had no
    /// effect.
    pub(super) fn unsynced_lost(&self) -> u64 {
        let left = fs::read(self.witness()).unwrap_or_default();
        let left = left.iter().filter(|byte| **byte == b'u').count();
        (WITNESS_BYTES - left) as u64
    }

    fn witness(&self) -> PathBuf {
        let number = self.witnesses.load(Relaxed);
        self.path().join(format!("{WITNESS}-{number}"))
    }

    /// Remounts after a power cut, once the disk is no longer in use.
    pub(super) async fn remount(&self) -> Result<(), Error> {
        let path = self.path();
        for attempt in 1.. {
            match run_program("umount", [path.as_os_str()]).await {
                Ok(_) => break,
                Err(error) if attempt == UNMOUNT_TRIES => return Err(error),
                Err(_) => sleep(UNMOUNT_WAIT).await,
            }
        }
        self.release().await?;
        self.mount().await
    }

    /// Waits until the unmounted file system can no longer write to the image.
    ///
    /// Every mount namespace that was created on the host in the meantime has a copy of the mount.
    /// When the last copy goes away, the kernel writes its cached metadata, which would overwrite
    /// that of the next mount. Removing the mount point detaches the copies.
    async fn release(&self) -> Result<(), Error> {
        let path = self.path();
        fs::remove_dir(&path)
            .and_then(|()| fs::create_dir(&path))
            .context(|| format!("recreate {}", path.display()))?;
        for _ in 0..UNMOUNT_TRIES {
            if self.devices().await?.is_empty() {
                return Ok(());
            }
            sleep(UNMOUNT_WAIT).await;
        }
        Err(Error::new(format!(
            "{} is still attached to a loop device",
            self.image().display()
        )))
    }

    /// The loop devices that are attached to the image.
    async fn devices(&self) -> Result<Vec<String>, Error> {
        let image = self.image();
        let list = ["-nONAME".as_ref(), "-j".as_ref(), image.as_os_str()];
        let names = run_program("losetup", list).await?;
        Ok(names.split_whitespace().map(str::to_owned).collect())
    }

    /// Mounts the disk again while it is still in use. The new mount covers the old one, so the
    /// empty mount point is never visible.
    pub(super) async fn replace(&self) -> Result<(), Error> {
        // The old mount must not write its cached metadata later, over that of the new one.
        for device in self.devices().await? {
            File::open(&device)
                .and_then(|device| device.sync_all())
                .context(|| format!("flush {device}"))?;
        }
        self.mount().await?;
        self.mounts.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Blocks all writes and syncs while `work` runs. The freeze first flushes the file
    /// system, which can be slow on a busy host.
    pub(super) async fn stall<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let operation = || "freeze the disk".to_owned();
        let mut freezer = Command::new("sh")
            .args(["-c".as_ref(), FREEZE.as_ref(), self.path().as_os_str()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context(operation)?;
        if let Some(stdout) = &mut freezer.stdout {
            stdout.read_u8().await.context(operation)?;
        }
        let result = work.await;
        // `wait` closes its standard input, which thaws the disk.
        if freezer.wait().await.context(operation)?.success() {
            Ok(result)
        } else {
            Err(Error::new("cannot thaw the disk"))
        }
    }

    /// Fills all free space.
    pub(super) fn fill(&self) -> Result<(), Error> {
        let path = self.path().join(FILLER);
        let file = File::options()
            .create(true)
            .append(true)
            .open(&path)
            .context(|| format!("open {}", path.display()))?;
        let mut piece = self.free_bytes()?.next_power_of_two();
        while piece >= FILL_BYTES_MIN {
            let end = file
                .metadata()
                .context(|| "read the file size".into())?
                .len();
            if rustix::fs::fallocate(file.as_fd(), FallocateFlags::empty(), end, piece).is_err() {
                piece /= 2;
            }
        }
        Ok(())
    }

    /// Frees that space.
    pub(super) fn free(&self) -> Result<(), Error> {
        let path = self.path().join(FILLER);
        fs::remove_file(&path).context(|| format!("remove {}", path.display()))
    }

    /// The free space available to unprivileged users.
    pub(super) fn free_bytes(&self) -> Result<u64, Error> {
        let path = self.path();
        let stat = rustix::fs::statvfs(&path).context(|| format!("ask {}", path.display()))?;
        Ok(stat.f_bavail * stat.f_frsize)
    }
}

impl Drop for TestDisk {
    fn drop(&mut self) {
        for _ in 0..self.mounts.load(Relaxed) {
            // A failed unmount only prevents the removal of the directory.
            let unmount = std::process::Command::new("umount")
                .arg("-l")
                .arg(self.path())
                .output();
            drop(unmount);
        }
    }
}

/// The allocated size of a directory tree. Files deleted during the scan are skipped.
pub(super) fn allocated_bytes(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = fs::read_dir(directory) else {
        return 0;
    };
    let bytes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    bytes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn mount_namespace_cannot_undo_a_synced_rename() {
        if let Err(error) = TestDisk::probe().await {
            return test_skip::skip(error.to_string());
        }
        let disk = TestDisk::make(16 << 20).await.unwrap();
        let old = disk.path().join("old");
        let new = disk.path().join("new");
        let sync_and_cut = async || {
            File::open(disk.path()).unwrap().sync_all().unwrap();
            disk.cut().await.unwrap();
            disk.remount().await.unwrap();
        };
        let mut namespace = Command::new("unshare")
            .args(["--mount", "sh", "-c", "echo; cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        namespace.stdout.as_mut().unwrap().read_u8().await.unwrap();
        File::create(&old).unwrap();
        sync_and_cut().await;
        fs::rename(&old, &new).unwrap();
        sync_and_cut().await;
        namespace.wait().await.unwrap();
        sync_and_cut().await;
        assert_eq!((old.exists(), new.exists()), (false, true));
    }
}
