//! Profiles programs with known call stacks.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::{
    hint::black_box,
    io::ErrorKind,
    path::Path,
    process::{self, Child, Command},
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::Duration,
};

use parking_lot::RwLock;
use profiler::{FrameOrigin, ProfileSnapshot, Profiler, StackFrame};

/// Held exclusively while this process profiles itself, so that no other test adds samples.
static PROCESS_LOCK: RwLock<()> = RwLock::new(());

/// A child process that spins until it is dropped.
struct BusyProcess(Child);

impl BusyProcess {
    fn start(directory: &Path, name: &str, flags: &[&str]) -> Self {
        let program = directory.join(name);
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/busy.c");
        let mut compiler = Command::new("cc");
        compiler
            .args(["-O1", source, "-o"])
            .arg(&program)
            .args(flags);
        assert!(compiler.status().unwrap().success());
        Self(Command::new(program).spawn().unwrap())
    }

    fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for BusyProcess {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a profiler, or returns `None` without permission.
fn start_profiler(with_threads: bool) -> Option<Profiler> {
    match Profiler::start(97, with_threads) {
        Ok(profiler) => Some(profiler),
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::PermissionDenied, "{error}");
            test_skip::skip("perf events are not permitted");
            None
        }
    }
}

/// Samples a process for two seconds, since it may be descheduled for part of the time.
fn watch_process(profiler: &mut Profiler, pid: u32) {
    for _ in 0..50 {
        sleep(profiler.pause().min(Duration::from_millis(40)));
        profiler.read(|process, _| process == pid);
    }
}

fn take_snapshot(profiler: &mut Profiler, pid: u32) -> ProfileSnapshot {
    watch_process(profiler, pid);
    let snapshot = profiler.take();
    assert!(snapshot.profiles.iter().all(|profile| profile.pid == pid));
    snapshot
}

/// Returns the most frequent stack without its kernel frames.
fn most_frequent_stack(snapshot: &ProfileSnapshot) -> Vec<&StackFrame> {
    let stacks = snapshot.profiles.iter().flat_map(|profile| &profile.stacks);
    let usual = stacks.max_by_key(|stack| stack.samples).unwrap();
    let frames = usual.frames.iter();
    let frames = frames.map(|number| &snapshot.frames[*number as usize]);
    frames
        .filter(|frame| !matches!(frame.origin, FrameOrigin::Kernel))
        .collect()
}

fn function_names<'t>(stack: &[&'t StackFrame]) -> Vec<&'t str> {
    let names = stack.iter().map(|frame| frame.function.as_deref());
    names.map(|name| name.unwrap_or("?")).collect()
}

#[test]
fn unwinds_with_and_without_frame_pointers() {
    let _guard = PROCESS_LOCK.read();
    let directory = tempfile::tempdir().unwrap();
    for (name, flag) in [
        ("with", "-fno-omit-frame-pointer"),
        ("without", "-fomit-frame-pointer"),
    ] {
        let Some(mut profiler) = start_profiler(true) else {
            return;
        };
        let busy = BusyProcess::start(directory.path(), name, &[flag]);
        let snapshot = take_snapshot(&mut profiler, busy.pid());
        let stack = most_frequent_stack(&snapshot);
        let found = function_names(&stack);
        assert_eq!(
            found[..4],
            ["inner", "middle", "outer", "main"],
            "{name}: {found:?}"
        );
        // The names of the frames before `main` depend on the C library.
        assert!(stack.len() > 4, "{name}: {found:?}");
        let FrameOrigin::Binary(binary) = &stack[0].origin else {
            panic!("{stack:?}");
        };
        assert!(binary.path.ends_with(name) && !binary.build_id.is_empty());
        let thread = snapshot.profiles[0].stacks[0].thread.as_deref();
        assert_eq!(thread, Some(name));
    }
}

#[test]
fn unwinds_stripped_executable() {
    let _guard = PROCESS_LOCK.read();
    let Some(mut profiler) = start_profiler(false) else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let busy = BusyProcess::start(
        directory.path(),
        "stripped",
        &["-s", "-fomit-frame-pointer"],
    );
    let snapshot = take_snapshot(&mut profiler, busy.pid());
    let stack = most_frequent_stack(&snapshot);
    assert_eq!(function_names(&stack)[..4], ["?"; 4]);
    assert!(stack.len() > 4, "{stack:?}");
}

#[test]
fn symbolizes_exited_process() {
    let _guard = PROCESS_LOCK.read();
    let Some(mut profiler) = start_profiler(false) else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let busy = BusyProcess::start(directory.path(), "short", &["-fomit-frame-pointer"]);
    let pid = busy.pid();
    watch_process(&mut profiler, pid);
    drop(busy);
    drop(directory);
    profiler.read(|process, _| process == pid);
    let snapshot = profiler.take();
    assert_eq!(
        function_names(&most_frequent_stack(&snapshot))[..3],
        ["inner", "middle", "outer"]
    );
    assert!(
        profiler.take().profiles.is_empty(),
        "the process must be forgotten"
    );
}

/// Spins in a function that the test can find by name.
#[inline(never)]
fn busy(until: &AtomicBool) -> u64 {
    let mut sum = 0_u64;
    while !until.load(Ordering::Relaxed) {
        sum = black_box(sum.wrapping_mul(31).wrapping_add(7));
    }
    sum
}

#[test]
fn self_profile_includes_threads_started_later() {
    let _guard = PROCESS_LOCK.write();
    let mut profiler = match Profiler::start_own(100) {
        Ok(profiler) => profiler,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::PermissionDenied, "{error}");
            return test_skip::skip("perf events are not permitted");
        }
    };
    let is_over = AtomicBool::new(false);
    let own = process::id();
    let snapshot = thread::scope(|scope| {
        let named = thread::Builder::new().name("worker".to_owned());
        named.spawn_scoped(scope, || busy(&is_over)).unwrap();
        watch_process(&mut profiler, own);
        is_over.store(true, Ordering::Relaxed);
        profiler.take()
    });
    assert!(snapshot.profiles.iter().all(|profile| profile.pid == own));
    let names = function_names(&most_frequent_stack(&snapshot)).join(" ");
    assert!(names.contains("busy"), "{names}");
    let stacks = snapshot.profiles.iter().flat_map(|profile| &profile.stacks);
    let usual = stacks.max_by_key(|stack| stack.samples).unwrap();
    assert_eq!(usual.thread.as_deref(), Some("worker"));
}
