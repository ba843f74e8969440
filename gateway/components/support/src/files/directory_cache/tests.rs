use std::{
    fs::{File, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
};

use engine::discovery::Target;
use tempfile::TempDir;

use super::*;
use crate::files::LabeledPattern;

/// Longer than a tick of the kernel's clock for file timestamps.
const CLOCK_TICK: Duration = Duration::from_millis(25);

/// A directory named `logs` and a cache.
struct CacheFixture {
    root: TempDir,
    logs: PathBuf,
    cache: DirectoryCache,
    now: Instant,
}

impl CacheFixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let logs = root.path().join("logs");
        fs::create_dir(&logs).unwrap();
        Self {
            root,
            logs,
            cache: DirectoryCache::default(),
            now: Instant::now(),
        }
    }

    /// Starts a search as if all changes so far were old.
    fn begin_search(&mut self) {
        std::thread::sleep(CLOCK_TICK);
        self.cache
            .begin_search_at(self.now, SystemTime::now() + UNCHANGED_MIN);
    }

    fn list(&mut self) -> Arc<DirectoryListing> {
        self.begin_search();
        self.cache.list(&self.logs)
    }

    fn pattern(&self, pattern: &str) -> LabeledPattern {
        let path = format!("{}/{pattern}", self.root.path().display());
        LabeledPattern::new(&Target::new([("__path__", path)]))
            .unwrap()
            .unwrap()
    }
}

#[test]
fn listing_is_reused_until_the_directory_changes() {
    let mut fixture = CacheFixture::new();
    let first = fixture.list();
    assert!(Arc::ptr_eq(&first, &fixture.list()));

    // `rsync` and `tar` restore the modification time.
    let modified = fs::metadata(&fixture.logs).unwrap().modified().unwrap();
    fs::write(fixture.logs.join("a.log"), "").unwrap();
    File::open(&fixture.logs)
        .unwrap()
        .set_modified(modified)
        .unwrap();
    assert_eq!(fixture.list().entries.len(), 1);
    assert_eq!(fixture.cache.entries, 2);
}

#[test]
fn file_created_in_the_same_clock_tick_is_found() {
    let CacheFixture {
        root: _root,
        logs,
        mut cache,
        now,
    } = CacheFixture::new();
    let changed = DirectoryVersion::read(&logs).unwrap().status_changed;
    cache.begin_search_at(now, changed + UNCHANGED_MIN - CLOCK_TICK);
    assert!(!cache.list(&logs).is_reusable());

    fs::write(logs.join("a.log"), "").unwrap();
    cache.begin_search_at(now, changed + UNCHANGED_MIN);
    assert_eq!(cache.list(&logs).entries.len(), 1);
}

#[test]
fn chmod_outdates_a_listing() {
    let mut fixture = CacheFixture::new();
    let first = fixture.list();
    assert!(first.is_reusable());
    fs::set_permissions(&fixture.logs, Permissions::from_mode(0o500)).unwrap();
    assert!(!Arc::ptr_eq(&first, &fixture.list()));
}

#[test]
fn listing_with_an_error_is_not_reused() {
    let mut fixture = CacheFixture::new();
    // Unlike missing permissions, this is an error for root too.
    fs::remove_dir(&fixture.logs).unwrap();
    fs::write(&fixture.logs, "").unwrap();
    let first = fixture.list();
    assert!(first.error.is_some());
    assert!(!Arc::ptr_eq(&first, &fixture.list()));
}

#[test]
fn link_whose_target_appears_later_is_found() {
    let mut fixture = CacheFixture::new();
    let target = fixture.root.path().join("target");
    symlink(&target, fixture.logs.join("link")).unwrap();
    assert_eq!(fixture.list().entries[0].1, EntryKind::Broken);
    fs::create_dir(&target).unwrap();
    assert_eq!(fixture.list().entries[0].1, EntryKind::Directory);
}

#[test]
fn everything_is_listed_every_ten_seconds() {
    let mut fixture = CacheFixture::new();
    let target = fixture.root.path().join("target");
    fs::write(&target, "").unwrap();
    symlink(&target, fixture.logs.join("link")).unwrap();
    assert_eq!(fixture.list().entries[0].1, EntryKind::File);

    fs::remove_file(&target).unwrap();
    for (seconds, expected) in [(9, EntryKind::File), (1, EntryKind::Broken)] {
        fixture.now += Duration::from_secs(seconds);
        assert_eq!(fixture.list().entries[0].1, expected);
    }
}

#[test]
fn matches_are_reused_until_one_of_their_listings_is_outdated() {
    let changes: [fn(&mut CacheFixture); 4] = [
        |fixture| fs::write(fixture.logs.join("a.log"), "").unwrap(),
        |fixture| fs::create_dir(fixture.root.path().join("other")).unwrap(),
        |fixture| fixture.now += RELIST_INTERVAL,
        |fixture| fs::remove_dir(&fixture.logs).unwrap(),
    ];
    for change in changes {
        for pattern in ["*/*.log", "**/*.log"] {
            let mut fixture = CacheFixture::new();
            let pattern = fixture.pattern(pattern);
            fixture.begin_search();
            let listings = pattern
                .search(Duration::ZERO, &mut fixture.cache)
                .listings
                .unwrap();
            fixture.begin_search();
            assert!(pattern.is_unchanged(&listings, &mut fixture.cache));

            change(&mut fixture);
            fixture.begin_search();
            // Another pattern may list the directory first.
            fixture.cache.list(&fixture.logs);
            assert!(!pattern.is_unchanged(&listings, &mut fixture.cache));
        }
    }
}

#[test]
fn matches_that_depend_on_more_than_listings_are_not_reused() {
    let mut fixture = CacheFixture::new();
    fixture.begin_search();
    for (pattern, ignore_older_than) in [
        ("*/a.log", 0),
        ("logs/a.log", 0),
        ("gone/*.log", 0),
        ("gone/**", 0),
        ("*/*.log", 60),
    ] {
        let age = Duration::from_secs(ignore_older_than);
        let matches = fixture.pattern(pattern).search(age, &mut fixture.cache);
        assert!(matches.listings.is_none(), "{pattern}");
    }
}
