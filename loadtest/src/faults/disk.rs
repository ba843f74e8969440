//! A disk to break: an ext4 of its own on a loop device.
//!
//! The power is cut by `FS_IOC_SHUTDOWN` without a flush of the journal: what was synced stays, what
//! was not is gone. The disk stalls by a freeze that ends with the test, so that nothing hangs for ever
//! if that dies meanwhile. All of it is done by mount(8), losetup(8), fsfreeze(8) and perl, for
//! an ioctl is nothing that safe code can say.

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

use super::shell::run;
use crate::{Error, error::Context};

/// Shuts the file system of the first argument down, without a flush.
const SHUT_DOWN: &str =
    r#"open(F, "<", $ARGV[0]) && ioctl(F, 0x8004587D, $how = pack("I", 2)) or die $!"#;

/// Freezes the file system of `$0` and says so. It thaws when the input ends, as it does when the test dies.
const FREEZE: &str = r#"fsfreeze --freeze "$0" && echo && cat; fsfreeze --unfreeze "$0""#;

/// The file that takes the space.
const FILLER: &str = "filler";

/// The files that are written before a cut and never synced, each under a name of its own: ext4 writes
/// a file out that replaces an older one.
const WITNESS: &str = "unsynced";

/// Bytes of each.
const WITNESS_BYTES: usize = 64 << 10;

/// How often an unmount is tried, for a process that was just killed may hold the disk a moment.
const UNMOUNT_TRIES: usize = 250;

/// How long each time.
const UNMOUNT_WAIT: Duration = Duration::from_millis(20);

/// The smallest piece of space that is taken.
const FILL_BYTES_MIN: u64 = 4096;

/// A mounted file system. Dropping it unmounts and removes it.
pub(super) struct Disk {
    directory: TempDir,
    /// How many witnesses there were.
    witnesses: AtomicU64,
    /// Mounts, one over the other.
    mounts: AtomicU64,
}

impl Disk {
    /// Whether there can be one here; the error says what is missing.
    pub(super) async fn probe() -> Result<(), Error> {
        run("perl", ["-e1"]).await?;
        run("fsfreeze", ["--version"]).await?;
        Self::make(16 << 20).await.map(drop)
    }

    /// A new one of so many bytes, which take no space before they are written.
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
        run("mkfs.ext4", make).await?;
        disk.mount().await?;
        Ok(disk)
    }

    /// Where it is mounted.
    pub(super) fn path(&self) -> PathBuf {
        self.directory.path().join("mount")
    }

    fn image(&self) -> PathBuf {
        self.directory.path().join("image")
    }

    /// Each mount has a loop device of its own, so that a file system that was shut down and is
    /// still held by somebody is not met again.
    async fn mount(&self) -> Result<(), Error> {
        let image = self.image();
        let attach = ["-f".as_ref(), "--show".as_ref(), image.as_os_str()];
        let device = run("losetup", attach).await?;
        let device = OsStr::new(device.trim()).to_owned();
        let mounted = run("mount", [device.as_os_str(), self.path().as_os_str()]).await;
        // Let go of with the last user, which is the mount.
        run("losetup", ["-d".as_ref(), device.as_os_str()]).await?;
        mounted.map(drop)
    }

    /// Cuts the power: from when this returns on, nothing can be written.
    pub(super) async fn cut(&self) -> Result<(), Error> {
        let path = self.path();
        let script = ["-e".as_ref(), SHUT_DOWN.as_ref(), path.as_os_str()];
        run("perl", script).await.map(drop)
    }

    /// Writes something that is not synced.
    pub(super) fn write_unsynced(&self) -> Result<(), Error> {
        self.witnesses.fetch_add(1, Relaxed);
        let path = self.witness();
        fs::write(&path, [b'u'; WITNESS_BYTES]).context(|| format!("write {}", path.display()))
    }

    /// Bytes of the last such thing that did not come back: a cut that loses nothing was none.
    pub(super) fn unsynced_lost(&self) -> u64 {
        let left = fs::read(self.witness()).unwrap_or_default();
        let left = left.iter().filter(|byte| **byte == b'u').count();
        (WITNESS_BYTES - left) as u64
    }

    fn witness(&self) -> PathBuf {
        let number = self.witnesses.load(Relaxed);
        self.path().join(format!("{WITNESS}-{number}"))
    }

    /// Brings it back after a cut, when nobody uses it any more.
    pub(super) async fn remount(&self) -> Result<(), Error> {
        let path = self.path();
        for attempt in 1.. {
            match run("umount", [path.as_os_str()]).await {
                Ok(_) => break,
                Err(error) if attempt == UNMOUNT_TRIES => return Err(error),
                Err(_) => sleep(UNMOUNT_WAIT).await,
            }
        }
        self.mount().await
    }

    /// Brings it back after a cut, under the feet of who still uses what was: over the old mount, so
    /// that the bare folder below never shows.
    pub(super) async fn replace(&self) -> Result<(), Error> {
        self.mount().await?;
        self.mounts.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Lets every write and sync wait from when `meanwhile` begins until it ends. Before that the file system writes
    /// what it has, which takes as long as the machine is busy.
    pub(super) async fn stall<T>(&self, meanwhile: impl Future<Output = T>) -> Result<T, Error> {
        let doing = || "freeze the disk".to_owned();
        let mut freezer = Command::new("sh")
            .args(["-c".as_ref(), FREEZE.as_ref(), self.path().as_os_str()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context(doing)?;
        if let Some(said) = &mut freezer.stdout {
            said.read_u8().await.context(doing)?;
        }
        let result = meanwhile.await;
        // Waiting ends its input.
        match freezer.wait().await.context(doing)?.success() {
            true => Ok(result),
            false => Err(Error::new("the disk does not thaw")),
        }
    }

    /// Takes all space that is left.
    pub(super) fn fill(&self) -> Result<(), Error> {
        let path = self.path().join(FILLER);
        let file = File::options()
            .create(true)
            .append(true)
            .open(&path)
            .context(|| format!("open {}", path.display()))?;
        let mut piece = self.free_bytes()?.next_power_of_two();
        while piece >= FILL_BYTES_MIN {
            let end = file.metadata().context(|| "ask for a size".into())?.len();
            if rustix::fs::fallocate(file.as_fd(), FallocateFlags::empty(), end, piece).is_err() {
                piece /= 2;
            }
        }
        Ok(())
    }

    /// Gives it back.
    pub(super) fn free(&self) -> Result<(), Error> {
        let path = self.path().join(FILLER);
        fs::remove_file(&path).context(|| format!("remove {}", path.display()))
    }

    /// Bytes that anybody may still take.
    pub(super) fn free_bytes(&self) -> Result<u64, Error> {
        let path = self.path();
        let stat = rustix::fs::statvfs(&path).context(|| format!("ask {}", path.display()))?;
        Ok(stat.f_bavail * stat.f_frsize)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for _ in 0..self.mounts.load(Relaxed) {
            // What is not unmounted is in the way of nothing but the removal of the directory.
            let unmount = std::process::Command::new("umount")
                .arg("-l")
                .arg(self.path())
                .output();
            drop(unmount);
        }
    }
}

/// Bytes that a directory and all in it take up on disk, allocated ones; what vanishes meanwhile
/// does not count.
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
