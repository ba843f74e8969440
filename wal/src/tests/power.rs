//! Power cuts: a dedicated file system is shut down while a process commits, which discards all
//! unsynced data.
//!
//! Requires root, loop devices and perl, and prints a message if it cannot run. `WAL_POWER_CUTS`
//! sets the number of cuts and `WAL_POWER_SEED` seeds their timing.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::kill::{ChildProcess, KillCounts};

/// Calls FS_IOC_SHUTDOWN, without a journal flush, on the file system that contains a file.
const SHUT_DOWN: &str =
    r#"$how = pack("I", 2); open(F, "<", $ARGV[0]) && ioctl(F, 0x8004587D, $how) or die $!"#;

/// A file system on a loop device.
struct LoopDevice {
    image: PathBuf,
    mount: PathBuf,
}

/// Runs a command and returns whether it succeeded.
fn run(program: &str, arguments: &[&Path]) -> bool {
    let output = Command::new(program).args(arguments).output();
    output.is_ok_and(|output| output.status.success())
}

impl LoopDevice {
    fn new(folder: &Path) -> Option<Self> {
        let image = folder.join("image");
        let mount = folder.join("mount");
        File::create(&image).unwrap().set_len(1 << 30).unwrap();
        fs::create_dir(&mount).unwrap();
        let device = Self { image, mount };
        let is_formatted = run("mkfs.ext4", &[Path::new("-q"), &device.image]);
        (is_formatted && run("perl", &[Path::new("-e1")]) && device.mount()).then_some(device)
    }

    fn mount(&self) -> bool {
        run(
            "mount",
            &[Path::new("-o"), Path::new("loop"), &self.image, &self.mount],
        )
    }

    fn cut_power(file: &Path) {
        let cut = run("perl", &[Path::new("-e"), Path::new(SHUT_DOWN), file]);
        assert!(cut, "the file system cannot be shut down");
    }

    fn umount(&self) {
        // A process that was just killed may still hold the mount.
        for _ in 0..100 {
            if run("umount", &[&self.mount]) {
                // Detaches the copies of the mount in other mount namespaces.
                fs::remove_dir(&self.mount).unwrap();
                fs::create_dir(&self.mount).unwrap();
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        panic!("the file system is still in use");
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        run("umount", &[Path::new("-l"), &self.mount]);
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|value| value.parse().ok())
        .unwrap_or(default)
}

#[tokio::test]
async fn power_cut_loses_no_acknowledged_commit() {
    let folder = tempfile::tempdir().unwrap();
    let Some(device) = LoopDevice::new(folder.path()) else {
        return test_skip::skip("cannot mount a loop device");
    };
    let log = device.mount.join("log");
    let cuts = setting("WAL_POWER_CUTS", 3);
    let mut seed = setting("WAL_POWER_SEED", 1);
    println!("{cuts} power cuts from seed {seed}");
    let mut totals = KillCounts::default();
    for cut in 0..cuts {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let victim = ChildProcess::start(&log);
        // The earliest cuts hit the first start.
        std::thread::sleep(Duration::from_millis(20 + (seed >> 33) % 780));
        if cut + 1 == cuts {
            victim.wait_for_commits();
        }
        let unsynced = device.mount.join(format!("unsynced-{cut}"));
        fs::write(&unsynced, b"gone").unwrap();
        // Only commits acknowledged before the cut must survive: a sync may report success during
        // the shutdown.
        let acknowledged = victim.acknowledged();
        LoopDevice::cut_power(&unsynced);
        totals.add(acknowledged, victim.kill());
        device.umount();
        assert!(device.mount(), "failed to remount the file system");
        assert!(
            fs::read(&unsynced).unwrap_or_default().is_empty(),
            "the power was not cut"
        );
    }
    totals.check(&log).await;
}
