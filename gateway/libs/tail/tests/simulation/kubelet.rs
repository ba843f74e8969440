//! The kubelet's rotation, as in `pkg/kubelet/logs/container_log_manager.go`. Between any two of its
//! steps, the container may write and the agent may read or restart.

use std::sync::Arc;

use rand::{Rng, SeedableRng, rngs::StdRng};
use tail::{TailNotice, TailStart};

use super::{
    LOG, LogWriter, MILLISECOND, MemoryFileSystem, SimulatedAgent, delivered_numbers, gzip,
    run_seeds,
};

const SECOND: u64 = 1000 * MILLISECOND;

#[derive(Clone, Copy, Debug, PartialEq)]
enum AgentState {
    Reading,
    /// It polls, but its queue is full.
    Blocked,
    /// It keeps its files open, but does not run.
    Frozen,
    Stopped,
}

struct KubeletNode {
    disk: Arc<MemoryFileSystem>,
    container: LogWriter,
    agent: SimulatedAgent,
    state: AgentState,
    random: StdRng,
    /// The kubelet's `containerLogMaxFiles`.
    max_files: usize,
    /// The probability that a rotation fails after a step.
    failure_rate: f64,
    /// The offset of the local time in file names.
    zone_hours: u64,
    /// Whether the agent's pattern also matches rotated files.
    tails_every_name: bool,
    history: Vec<String>,
}

impl KubeletNode {
    fn new(seed: u64) -> Self {
        let disk = Arc::new(MemoryFileSystem::default());
        disk.wait(1000 * SECOND);
        Self {
            container: LogWriter::new(disk.clone(), ""),
            agent: SimulatedAgent::new(disk.clone()),
            disk,
            state: AgentState::Stopped,
            random: StdRng::seed_from_u64(seed),
            max_files: 5,
            failure_rate: 0.05,
            zone_hours: 2,
            tails_every_name: false,
            history: Vec::new(),
        }
    }

    fn write(&mut self, lines: usize) {
        self.container.write(lines, &mut self.random);
        self.container.end_line();
    }

    fn run_agent(&mut self) {
        match self.state {
            AgentState::Reading => {
                let mut paths = vec![LOG.to_owned()];
                if self.tails_every_name {
                    paths.extend(self.rotated_files());
                }
                self.agent.follow(&paths);
                self.agent.work(&mut self.random);
            }
            AgentState::Blocked => self.agent.poll(),
            AgentState::Frozen => {}
            AgentState::Stopped => self.agent.restart(),
        }
    }

    fn wait_seconds(&mut self, seconds: u64) {
        for _ in 0..4 * seconds {
            self.disk.wait(SECOND / 4);
            self.run_agent();
        }
    }

    fn catch_up(&mut self) {
        self.state = AgentState::Reading;
        self.wait_seconds(20);
    }

    /// Lets the container and the agent run. Returns `None` if the rotation fails here.
    fn finish_step(&mut self) -> Option<()> {
        self.disk
            .wait(self.random.random_range(0..30) * MILLISECOND);
        if self.random.random_bool(0.1) {
            self.write(1);
        }
        if self.state == AgentState::Reading && self.random.random_bool(0.05) {
            self.agent.restart();
        }
        self.run_agent();

        self.history.push(format!(
            "{:?} {} {} {}",
            self.state,
            self.container.lines,
            self.agent.taken.len(),
            self.disk.describe()
        ));
        (!self.random.random_bool(self.failure_rate)).then_some(())
    }

    fn rotated_files(&self) -> Vec<String> {
        let mut paths = self.disk.paths();
        paths.retain(|path| path != LOG);
        paths
    }

    fn remove_leftovers_and_excess_files(&self) {
        for path in self.rotated_files() {
            if path.ends_with(".tmp") || self.disk.get(&format!("{path}.gz")).is_some() {
                self.disk.remove(&path);
            }
        }
        for path in self.rotated_files().iter().rev().skip(self.max_files - 2) {
            self.disk.remove(path);
        }
    }

    fn compress(&mut self, path: &str) -> Option<()> {
        let bytes = gzip(&self.disk.text(&self.disk.get(path).unwrap()));
        let temporary = format!("{path}.tmp");
        let archive = self.disk.create(&temporary);
        self.finish_step()?;
        for half in bytes.chunks(bytes.len().div_ceil(2)) {
            self.disk.append(&archive, half);
            self.finish_step()?;
        }

        self.disk.rename(&temporary, &format!("{path}.gz"));
        self.finish_step()?;
        self.disk.remove(path);
        self.finish_step()
    }

    fn rename_and_reopen(&mut self) {
        let seconds = self.disk.now() / SECOND;
        let hour = seconds / 3600 + self.zone_hours;
        let rotated = format!(
            "{LOG}.20261025-{hour:02}{:02}{:02}",
            seconds / 60 % 60,
            seconds % 60
        );
        self.disk.rename(LOG, &rotated);

        if self.finish_step().is_none() {
            if self.random.random_bool(0.5) {
                // The runtime has failed to reopen the log.
                return self.disk.rename(&rotated, LOG);
            }
            // The kubelet has restarted, and finds the log missing at its next check.
            self.wait_seconds(10);
            self.write(2);
        }
        // The runtime creates the new file before it stops writing to the old one.
        let reopened = self.disk.create(LOG);
        self.finish_step();
        self.container.file = reopened;
    }

    fn fill_and_rotate(&mut self) -> Option<()> {
        for _ in 0..2 {
            let lines = self.random.random_range(1..40);
            self.write(lines);
            self.wait_seconds(5);
        }

        self.remove_leftovers_and_excess_files();
        self.finish_step()?;
        for path in self.rotated_files() {
            if !path.ends_with(".gz") {
                self.compress(&path)?;
            }
        }
        self.rename_and_reopen();
        Some(())
    }

    /// Rotates repeatedly, while the agent falls behind by up to `lag` files.
    fn rotate_with_lag(&mut self, lag: usize) {
        use AgentState::{Blocked, Frozen, Reading, Stopped};

        for _ in 0..4 {
            self.write(1);
            self.catch_up();
            for _ in 0..self.random.random_range(1..=lag) {
                self.state = [Reading, Blocked, Frozen, Stopped][self.random.random_range(0..4)];
                self.fill_and_rotate();
            }
        }
    }

    fn start_at_end(&mut self) {
        self.wait_seconds(1);
        self.agent.start = TailStart::End {
            before: self.disk.now(),
        };
        self.wait_seconds(1);
    }

    /// Checks that all lines from `first` on have arrived once and in order.
    fn check(mut self, seed: u64, first: usize) -> Result<(), String> {
        self.catch_up();
        let delivered = delivered_numbers(&self.agent);
        let expected = first..self.container.lines;
        // The log is missing between the rename and the reopen.
        let notices = &mut self.agent.notices;
        notices.retain(|notice| !matches!(notice, TailNotice::Unreadable { .. }));
        if delivered.iter().copied().eq(expected.clone()) && notices.is_empty() {
            return Ok(());
        }

        let runs: Vec<_> = delivered
            .chunk_by(|one, next| one.checked_add(1) == Some(*next))
            .map(|run| run[0]..=run[run.len() - 1])
            .collect();
        let history = self.history.join("\n");
        Err(format!(
            "seed {seed}: expected {expected:?}, got {runs:?}; {notices:?}\n{history}"
        ))
    }
}

#[test]
fn delivers_each_line_once_in_order() {
    run_seeds(|seed| {
        let mut node = KubeletNode::new(seed);
        node.max_files = node.random.random_range(2..=6);
        if seed % 3 == 0 {
            node.disk.hold_none();
        }
        node.rotate_with_lag(node.max_files - 1);
        node.check(seed, 0)
    });
}

#[test]
fn skipped_history_stays_skipped() {
    run_seeds(|seed| {
        let mut node = KubeletNode::new(seed);
        for _ in 0..=seed % 4 {
            node.fill_and_rotate();
        }
        node.write([0, 1, 50][seed as usize % 3]);
        let first = node.container.lines;
        node.start_at_end();
        node.catch_up();
        node.rotate_with_lag(4);
        node.check(seed, first)
    });
}

#[test]
fn new_pod_is_read_from_its_first_file() {
    run_seeds(|seed| {
        let mut node = KubeletNode::new(seed);
        let since = node.disk.now() - SECOND;
        node.agent.start =
            [TailStart::New { since }, TailStart::End { before: since }][seed as usize % 2];
        for _ in 0..=seed % 3 {
            node.fill_and_rotate();
        }
        node.write(1);
        node.check(seed, 0)
    });
}

#[test]
fn new_archive_does_not_make_an_old_pod_new() {
    run_seeds(|seed| {
        let mut node = KubeletNode::new(seed);
        node.failure_rate = 0.0;
        node.fill_and_rotate();
        node.start_at_end();
        node.fill_and_rotate();
        let first = node.container.lines;
        node.write(5);
        node.check(seed, first)
    });
}

#[test]
fn first_timestamp_shows_the_age_of_a_pod_whose_files_are_all_new() {
    for (time, is_new) in [("00:16:40.5Z", false), ("02:16:42.5+02:00", true)] {
        let mut node = KubeletNode::new(0);
        node.failure_rate = 0.0;
        let line = format!("1970-01-01T{time} stdout F first\n");
        node.disk.append(&node.container.file, line.as_bytes());
        node.start_at_end();
        node.fill_and_rotate();
        node.fill_and_rotate();
        node.write(5);
        node.catch_up();
        let expected = if is_new { node.container.lines + 1 } else { 5 };
        assert_eq!(node.agent.taken.len(), expected);
    }
}

#[test]
fn order_survives_the_end_of_daylight_saving_time() {
    run_seeds(|seed| {
        let mut node = KubeletNode::new(seed);
        // The kubelet itself would delete the newest files, whose names now sort first.
        node.max_files = 100;
        node.rotate_with_lag(2);
        node.zone_hours -= 1;
        node.rotate_with_lag(4);
        node.check(seed, 0)
    });
}

#[test]
fn pattern_may_match_archives_and_temporary_files() {
    run_seeds(|seed| {
        let mut node = KubeletNode::new(seed);
        node.tails_every_name = true;
        node.catch_up();
        for _ in 0..6 {
            node.fill_and_rotate();
        }
        node.check(seed, 0)
    });
}

#[test]
fn blocked_agent_reads_files_that_the_kubelet_has_deleted() {
    run_seeds(|seed| {
        let mut node = KubeletNode::new(seed);
        node.write(1);
        node.catch_up();
        node.state = AgentState::Blocked;
        for round in 0..14 {
            node.fill_and_rotate();
            if round == 6 {
                // The queue briefly has space.
                node.agent.work(&mut node.random);
            }
        }
        node.check(seed, 0)
    });
}
