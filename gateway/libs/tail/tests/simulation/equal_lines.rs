//! A log whose lines are all equal, so that only its size reveals a rotation.

use std::sync::Arc;

use rand::{SeedableRng, rngs::StdRng};
use tail::TailNotice;

use super::{LOG, LogWriter, MILLISECOND, agent::SimulatedAgent, disk::MemoryFileSystem};

type Rotation = fn(&mut HealthCheckLog);

struct HealthCheckLog {
    writer: LogWriter,
    agent: SimulatedAgent,
    random: StdRng,
}

impl HealthCheckLog {
    fn new() -> Self {
        let disk = Arc::new(MemoryFileSystem::default());
        disk.wait(1_000_000 * MILLISECOND);
        let writer = LogWriter::new(disk.clone(), "");
        let mut agent = SimulatedAgent::new(disk);
        agent.follow(&[LOG.to_owned()]);
        Self {
            writer,
            agent,
            random: StdRng::seed_from_u64(1),
        }
    }

    fn write(&mut self, count: usize) {
        let LogWriter { disk, file, .. } = &self.writer;
        disk.wait(250 * MILLISECOND);
        disk.append(file, &b"GET /healthz 200\n".repeat(count));
    }

    fn read(&mut self) {
        for _ in 0..100 {
            self.writer.disk.wait(250 * MILLISECOND);
            self.agent.work(&mut self.random);
        }
    }

    /// Lets time pass while the agent's queue is full.
    fn poll(&mut self) {
        for _ in 0..10 {
            self.writer.disk.wait(250 * MILLISECOND);
            self.agent.poll();
        }
    }

    fn truncate(&mut self) {
        self.writer.disk.truncate(&self.writer.file);
    }

    fn copy_and_truncate(&mut self) {
        self.writer.copy_and_truncate();
    }

    fn compress_and_truncate(&mut self) {
        self.writer.copy_and_truncate();
        self.writer.pack(1);
    }

    fn rename(&mut self) {
        self.writer.shift();
        self.writer.disk.rename(LOG, &format!("{LOG}.1"));
        self.writer.file = self.writer.disk.create(LOG);
    }
}

const TRUNCATIONS: [Rotation; 3] = [
    HealthCheckLog::truncate,
    HealthCheckLog::copy_and_truncate,
    HealthCheckLog::compress_and_truncate,
];

#[test]
fn log_that_was_seen_empty_is_read_from_its_start() {
    let rename: Rotation = HealthCheckLog::rename;
    for (index, rotate) in TRUNCATIONS.into_iter().chain([rename]).enumerate() {
        for is_blocked in [false, true] {
            let mut log = HealthCheckLog::new();
            let mut total = 0;
            for count in [10, 10, 100, 300, 300, 298] {
                log.write(count);
                log.read();
                total += count;
                assert_eq!(log.agent.taken.len(), total, "{index} {is_blocked}");

                rotate(&mut log);
                if is_blocked {
                    log.poll();
                } else {
                    log.read();
                }
            }
            assert_eq!(log.agent.notices, []);
        }
    }
}

#[test]
fn truncation_is_remembered_across_a_restart() {
    for (index, rotate) in TRUNCATIONS.into_iter().enumerate() {
        let mut log = HealthCheckLog::new();
        log.write(100);
        log.read();
        rotate(&mut log);
        log.read();

        log.agent.restart();
        log.write(300);
        log.agent.follow(&[LOG.to_owned()]);
        log.read();
        assert_eq!(log.agent.taken.len(), 400, "{index}");
    }
}

#[test]
fn copy_is_not_skipped_to_the_end_of_an_earlier_copy() {
    let mut log = HealthCheckLog::new();
    log.write(100);
    log.read();
    log.copy_and_truncate();
    log.read();

    log.write(80);
    log.read();
    log.write(120);
    log.copy_and_truncate();
    log.read();
    assert_eq!(log.agent.taken.len(), 300);
}

#[test]
fn empty_copy_does_not_hide_a_later_copy() {
    let mut log = HealthCheckLog::new();
    log.write(10);
    log.read();
    log.copy_and_truncate();
    log.read();

    log.copy_and_truncate();
    log.write(5);
    log.copy_and_truncate();
    log.write(2);
    log.rename();
    log.read();
    assert_eq!(log.agent.taken.len(), 17);
}

#[test]
fn rotation_right_after_the_last_file_was_deleted_loses_nothing() {
    for seed in 0..10 {
        let mut log = HealthCheckLog::new();
        log.random = StdRng::seed_from_u64(seed);
        log.write(10);
        log.rename();
        log.read();
        log.writer.pack(1);
        log.agent.work(&mut log.random);

        log.write(5);
        log.copy_and_truncate();
        log.write(2);
        log.read();
        assert_eq!(log.agent.taken.len(), 17, "{seed}");
    }
}

#[test]
fn unread_lines_of_a_truncated_log_are_reported() {
    let mut log = HealthCheckLog::new();
    log.write(100);
    log.read();
    log.write(100);
    log.poll();
    log.truncate();
    log.poll();

    log.write(300);
    log.read();
    assert_eq!(log.agent.taken.len(), 400);
    assert!(matches!(log.agent.notices[..], [TailNotice::CutOff { .. }]));
}
