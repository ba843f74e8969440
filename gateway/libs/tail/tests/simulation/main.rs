//! Simulates years of a log in a second. The log is written, rotated in every way, compressed and
//! rewritten, while the reader is slow, stopped or killed. Every line must arrive once and in
//! order.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod agent;
mod disk;
mod equal_lines;
mod kubelet;

use std::{io::Write, sync::Arc};

use agent::SimulatedAgent;
use disk::{File, MemoryFileSystem};
use rand::{Rng, SeedableRng, rngs::StdRng};
use tail::{TailNotice, TailStart};

const LOG: &str = "/var/log/app.log";
const MILLISECOND: u64 = 1_000_000;

/// The default number of seeds. A failure prints its seed and is reproducible.
const SEEDS: u64 = 50;

/// Writes and rotates a log.
struct LogWriter {
    disk: Arc<MemoryFileSystem>,
    file: File,
    lines: usize,
    /// The rest of a partly written line.
    rest: Option<String>,
    header: &'static str,
    /// The path prefix of rotated files.
    older: &'static str,
}

impl LogWriter {
    fn new(disk: Arc<MemoryFileSystem>, header: &'static str) -> Self {
        Self::with_older(disk, header, LOG)
    }

    fn with_older(disk: Arc<MemoryFileSystem>, header: &'static str, older: &'static str) -> Self {
        let file = disk.create(LOG);
        disk.append(&file, header.as_bytes());
        Self {
            disk,
            file,
            lines: 0,
            rest: None,
            header,
            older,
        }
    }

    fn write(&mut self, count: usize, random: &mut StdRng) {
        let mut text = self.rest.take().unwrap_or_default();
        for _ in 0..count {
            text.push_str(&format_line(self.lines));
            text.push('\n');
            self.lines += 1;
        }
        if random.random_bool(0.2) && text.len() > 4 {
            self.rest = Some(text.split_off(text.len() - random.random_range(1..4)));
        }
        self.disk.append(&self.file, text.as_bytes());
    }

    fn end_line(&mut self) {
        if let Some(rest) = self.rest.take() {
            self.disk.append(&self.file, rest.as_bytes());
        }
    }

    /// Increments the number of every rotated file.
    fn shift(&self) {
        for number in (1..60).rev() {
            for ending in ["", ".gz"] {
                let name = |number| format!("{}.{number}{ending}", self.older);
                self.disk.rename(&name(number), &name(number + 1));
            }
        }
    }

    fn rename(&mut self, random: &mut StdRng) {
        self.shift();
        self.disk.rename(LOG, &format!("{}.1", self.older));
        if random.random_bool(0.5) {
            self.disk.create(LOG);
        }
        // The writer notices the rotation a little later.
        if random.random_bool(0.5) {
            self.disk.wait(random.random_range(0..300) * MILLISECOND);
            self.write(2, random);
        }
        self.end_line();
        self.file = match self.disk.get(LOG) {
            Some(file) => file,
            None => self.disk.create(LOG),
        };
        self.disk.append(&self.file, self.header.as_bytes());
    }

    fn copy_and_truncate(&mut self) {
        self.end_line();
        self.shift();
        let copy = self.disk.create(&format!("{}.1", self.older));
        self.disk.append(&copy, &self.disk.text(&self.file));
        self.disk.truncate(&self.file);
        self.disk.append(&self.file, self.header.as_bytes());
    }

    fn pack(&self, number: usize) {
        let path = format!("{}.{number}", self.older);
        let Some(file) = self.disk.get(&path) else {
            return;
        };
        let compressed = self.disk.create(&format!("{path}.gz"));
        self.disk.append(&compressed, &gzip(&self.disk.text(&file)));
        self.disk.copy_time(&file, &compressed);
        self.disk.remove(&path);
    }

    /// Replaces the file, as `rsync` and editors do.
    fn rewrite(&mut self) {
        let new = self.disk.create("/var/log/.app.log.x1y2");
        self.disk.append(&new, &self.disk.text(&self.file));
        self.disk.rename("/var/log/.app.log.x1y2", LOG);
        self.file = new;
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn format_line(number: usize) -> String {
    format!("{number:06} {}", "x".repeat(number % 97))
}

/// Returns the numbers of the delivered lines, without headers.
fn delivered_numbers(agent: &SimulatedAgent) -> Vec<usize> {
    let lines = agent.taken.iter();
    let numbers = lines.filter_map(|(_, text)| {
        let number = text.split(' ').next()?.parse().ok();
        // Headers have no number, and a partial line gets an invalid one.
        number
            .filter(|number| *text == format_line(*number))
            .or(if text.starts_with('#') {
                None
            } else {
                Some(usize::MAX)
            })
    });
    numbers.collect()
}

/// How quickly events happen.
#[derive(Clone, Copy, PartialEq)]
enum EventPace {
    /// Everything happens within a second.
    Hectic,
    /// Events are mostly ten seconds apart, with polls in between.
    Usual,
    /// Like `Usual`, with files not held open.
    Unheld,
}

/// Runs one simulation. An error includes the event history.
fn run_simulation(seed: u64, every_name: bool, pace: EventPace) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let header = ["", "#Fields: date time\n"][random.random_range(0..2)];
    let older = [LOG, "/var/log/old/app.log"][random.random_range(0..2)];
    let mut program = LogWriter::with_older(disk.clone(), header, older);
    let mut agent = SimulatedAgent::new(disk.clone());
    if pace == EventPace::Unheld {
        disk.hold_none();
    }

    let targets = |disk: &MemoryFileSystem| {
        if every_name {
            disk.paths()
                .into_iter()
                .filter(|path| !path.contains("/."))
                .collect()
        } else {
            vec![LOG.to_owned()]
        }
    };
    agent.follow(&targets(&disk));

    let mut history = Vec::new();
    for _ in 0..60 {
        disk.wait(5 * MILLISECOND);
        if pace != EventPace::Hectic && random.random_bool(0.7) {
            for _ in 0..40 {
                disk.wait(250 * MILLISECOND);
                agent.follow(&targets(&disk));
                agent.work(&mut random);
            }
        }
        let action = random.random_range(0..20);
        match action {
            0..6 => program.write(random.random_range(0..30), &mut random),
            6 => program.rename(&mut random),
            7 => program.copy_and_truncate(),
            8 => program.pack(random.random_range(1..4)),
            9 => program.rewrite(),
            10 => {
                agent.restart();
                if !every_name && random.random_bool(0.2) {
                    disk.change_device();
                }
                agent.follow(&targets(&disk));
            }
            11 => agent.follow(&targets(&disk)),
            // The reader pauses.
            12 => disk.wait(random.random_range(0..20_000) * MILLISECOND),
            _ => {
                disk.wait(random.random_range(0..400) * MILLISECOND);
                agent.work(&mut random);
            }
        }
        history.push(format!(
            "{action:2} {} {} {}",
            program.lines,
            agent.taken.len(),
            disk.describe()
        ));
    }

    program.end_line();
    for _ in 0..400 {
        disk.wait(250 * MILLISECOND);
        agent.follow(&targets(&disk));
        agent.work(&mut random);
    }

    let mut delivered = delivered_numbers(&agent);
    if every_name {
        delivered.sort_unstable();
    }
    let all: Vec<usize> = (0..program.lines).collect();
    // A file may be renamed before it is opened.
    let notices = agent.notices.iter();
    let mut notices = notices.filter(|notice| !matches!(notice, TailNotice::Unreadable { .. }));
    if delivered == all && notices.next().is_none() {
        return Ok(());
    }

    let at = delivered
        .iter()
        .zip(&all)
        .position(|(one, other)| one != other);
    let at = at.unwrap_or(delivered.len().min(all.len()));
    Err(format!(
        "seed {seed}: {} of {} lines; from {at} on they are {:?}; {:?}\n{}",
        delivered.len(),
        all.len(),
        &delivered[at..delivered.len().min(at + 5)],
        agent.notices,
        history.join("\n"),
    ))
}

fn run_all(every_name: bool, pace: EventPace) {
    run_seeds(|seed| run_simulation(seed, every_name, pace));
}

/// Runs `SEEDS` seeds, or only `SEED` if that is set.
fn run_seeds(simulate: impl Fn(u64) -> Result<(), String>) {
    let named = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let seeds = match named("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..named("SEEDS").unwrap_or(SEEDS),
    };
    let failed: Vec<String> = seeds.filter_map(|seed| simulate(seed).err()).collect();
    let first = failed.iter().min_by_key(|history| history.len());
    let names: Vec<&str> = failed
        .iter()
        .filter_map(|history| history.lines().next())
        .collect();
    assert!(
        failed.is_empty(),
        "{} seeds fail: {:#?}\n{}",
        failed.len(),
        &names[..names.len().min(20)],
        first.map_or("", |history| history),
    );
}

#[test]
fn delivers_each_line_once_in_order() {
    run_all(false, EventPace::Usual);
}

#[test]
fn delivers_each_line_once_with_rapid_rotation() {
    run_all(false, EventPace::Hectic);
}

#[test]
fn delivers_each_line_once_without_open_handles() {
    run_all(false, EventPace::Unheld);
}

#[test]
fn delivers_each_line_once_when_pattern_matches_rotated_files() {
    run_all(true, EventPace::Usual);
}

#[test]
fn file_that_was_compressed_while_it_was_read_is_not_repeated() {
    run_simulation(479, false, EventPace::Hectic).unwrap();
}

#[test]
fn resumes_after_remount() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = LogWriter::new(disk.clone(), "");
    let mut agent = SimulatedAgent::new(disk.clone());
    agent.follow(&[LOG.to_owned()]);
    for _ in 0..3 {
        program.write(100, &mut random);
        program.end_line();
        for _ in 0..40 {
            disk.wait(250 * MILLISECOND);
            agent.work(&mut random);
        }
        disk.mount_again();
    }
    let expected: Vec<usize> = (0..program.lines).collect();
    assert_eq!(delivered_numbers(&agent), expected);
}

#[test]
fn reads_preallocated_file_as_it_fills() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let file = disk.create(LOG);
    disk.allocate(&file, 1 << 20);
    let mut agent = SimulatedAgent::new(disk.clone());
    agent.follow(&[LOG.to_owned()]);

    let mut end = 0;
    for number in 0..2000 {
        let text = format_line(number) + "\n";
        disk.write_at(&file, end, text.as_bytes());
        end += text.len();
        if number % 100 == 0 {
            disk.wait(250 * MILLISECOND);
            agent.work(&mut random);
        }
        if number == 1000 {
            agent.restart();
            agent.follow(&[LOG.to_owned()]);
        }
    }

    // Finally the file is truncated to its contents and appended to.
    disk.shorten(&file, end);
    disk.append(&file, (format_line(2000) + "\n").as_bytes());
    for _ in 0..400 {
        disk.wait(250 * MILLISECOND);
        agent.work(&mut random);
    }

    assert_eq!(delivered_numbers(&agent), (0..=2000).collect::<Vec<_>>());
    assert_eq!(agent.notices, []);
}

#[test]
fn rewritten_end_does_not_duplicate_lines() {
    for (is_replaced, is_away, closing) in [
        (false, false, "]"),
        (false, false, "</log>\n"),
        (true, false, "]"),
        (false, true, "]"),
        (false, true, "</log>\n"),
        (true, true, "</log>\n"),
    ] {
        let disk = Arc::new(MemoryFileSystem::default());
        disk.wait(1_000_000_000_000);
        let mut random = StdRng::seed_from_u64(1);
        let mut text: String = (0..40).map(|number| format_line(number) + "\n").collect();
        let mut file = disk.create(LOG);
        disk.append(&file, (text.clone() + closing).as_bytes());
        let mut agent = SimulatedAgent::new(disk.clone());
        agent.follow(&[LOG.to_owned()]);

        for number in 40..80 {
            for _ in 0..10 {
                disk.wait(250 * MILLISECOND);
                agent.work(&mut random);
            }
            if is_replaced {
                file = disk.create("/var/log/.new");
                disk.rename("/var/log/.new", LOG);
            } else {
                disk.shorten(&file, text.len());
            }
            let begin = if is_replaced { 0 } else { text.len() };
            text += &(format_line(number) + "\n");
            disk.append(&file, (text[begin..].to_owned() + closing).as_bytes());
            if is_away {
                agent.restart();
                agent.follow(&[LOG.to_owned()]);
            }
        }

        disk.shorten(&file, text.len());
        for _ in 0..10 {
            disk.wait(250 * MILLISECOND);
            agent.work(&mut random);
        }

        let delivered = agent
            .taken
            .iter()
            .filter(|(_, text)| *text != closing.trim());
        let expected: Vec<String> = (0..80).map(format_line).collect();
        let is_same = delivered.map(|(_, text)| text).eq(&expected);
        assert!(is_same, "{is_replaced} {is_away} {closing}");
        assert_eq!(agent.notices, []);
    }
}

#[test]
fn reads_late_writes_to_rotated_file() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = LogWriter::new(disk.clone(), "");
    let mut agent = SimulatedAgent::new(disk.clone());
    agent.follow(&[LOG.to_owned()]);

    let mut expected = 0;
    for round in 0..6 {
        let old = program.file.clone();
        program.write(10, &mut random);
        program.rename(&mut random);
        // Old web server workers shut down gracefully while new ones write to the new file.
        for _ in 0..20 {
            program.write(1, &mut random);
            program.end_line();
            let late = format_line(program.lines) + "\n";
            program.lines += 1;
            disk.append(&old, late.as_bytes());
            for _ in 0..8 {
                disk.wait(250 * MILLISECOND);
                agent.work(&mut random);
            }
        }
        expected = program.lines;
        if round == 3 {
            for _ in 0..40 {
                agent.work(&mut random);
            }
            agent.restart();
            agent.follow(&[LOG.to_owned()]);
        }
    }

    for _ in 0..40 {
        disk.wait(250 * MILLISECOND);
        agent.work(&mut random);
    }
    let mut delivered = delivered_numbers(&agent);
    delivered.sort_unstable();
    assert_eq!(delivered, (0..expected).collect::<Vec<_>>());
    assert_eq!(agent.notices, []);
}

#[test]
fn closes_deleted_rotated_file() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = LogWriter::new(disk.clone(), "");
    let mut agent = SimulatedAgent::new(disk.clone());
    agent.follow(&[LOG.to_owned()]);
    program.write(10, &mut random);
    program.end_line();
    let old = program.file.clone();
    disk.rename(LOG, "/var/log/app.log.1");
    // The new file stays empty.
    program.file = disk.create(LOG);
    let mut wait = |agent: &mut SimulatedAgent| {
        for _ in 0..40 {
            disk.wait(250 * MILLISECOND);
            agent.work(&mut random);
        }
    };
    wait(&mut agent);
    disk.remove("/var/log/app.log.1");
    wait(&mut agent);
    assert_eq!(Arc::strong_count(&old), 1);
    assert_eq!(delivered_numbers(&agent), (0..10).collect::<Vec<_>>());
}

#[test]
fn clock_set_back_does_not_stall() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(100_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = LogWriter::new(disk.clone(), "");
    let mut agent = SimulatedAgent::new(disk.clone());
    agent.follow(&[LOG.to_owned()]);
    for _ in 0..3 {
        program.write(10, &mut random);
        for _ in 0..10 {
            disk.wait(250 * MILLISECOND);
            agent.work(&mut random);
        }
        disk.set_back(7_200_000 * MILLISECOND);
        program.rename(&mut random);
        program.write(10, &mut random);
        program.end_line();
        for _ in 0..20 {
            disk.wait(250 * MILLISECOND);
            agent.work(&mut random);
        }
        assert_eq!(
            delivered_numbers(&agent),
            (0..program.lines).collect::<Vec<_>>()
        );
    }
}

#[test]
fn new_log_starts_at_its_first_file() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut agent = SimulatedAgent::new(disk.clone());
    agent.follow(&[LOG.to_owned()]);
    disk.wait(10 * MILLISECOND);
    let mut program = LogWriter::new(disk.clone(), "");
    for _ in 0..3 {
        program.write(5, &mut random);
        program.rename(&mut random);
        disk.wait(10 * MILLISECOND);
    }
    for _ in 0..40 {
        disk.wait(250 * MILLISECOND);
        agent.work(&mut random);
    }
    let expected: Vec<usize> = (0..program.lines).collect();
    assert_eq!(delivered_numbers(&agent), expected);
}

#[test]
fn reports_lost_data() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = LogWriter::new(disk.clone(), "");
    let mut agent = SimulatedAgent::new(disk.clone());
    agent.follow(&[LOG.to_owned()]);

    program.write(100, &mut random);
    program.end_line();
    while agent.taken.len() < 100 {
        agent.work(&mut random);
    }

    agent.restart();
    program.write(5, &mut random);
    program.end_line();
    disk.remove(LOG);
    program.file = disk.create(LOG);
    program.write(5, &mut random);
    program.end_line();

    agent.follow(&[LOG.to_owned()]);
    for _ in 0..10 {
        disk.wait(250 * MILLISECOND);
        agent.work(&mut random);
    }
    let expected: Vec<usize> = (0..100).chain(105..110).collect();
    assert_eq!(delivered_numbers(&agent), expected);
    assert!(
        matches!(agent.notices[..], [TailNotice::Gone { .. }]),
        "{:?}",
        agent.notices
    );
}

#[test]
fn reports_unread_data_of_a_deleted_file_that_was_not_held_open() {
    for is_read in [false, true] {
        let disk = Arc::new(MemoryFileSystem::default());
        disk.hold_none();
        disk.append(&disk.create(LOG), b"line\n");
        let mut random = StdRng::seed_from_u64(1);
        let mut agent = SimulatedAgent::new(disk.clone());
        agent.follow(&[LOG.to_owned()]);
        if is_read {
            agent.work(&mut random);
        }

        disk.remove(LOG);
        agent.poll();
        agent.poll();
        let is_loss = |notice: &&TailNotice| matches!(notice, TailNotice::Gone { .. });
        assert_eq!(
            agent.notices.iter().filter(is_loss).count(),
            usize::from(!is_read)
        );
    }
}

#[test]
fn start_at_end_skips_history_that_was_just_compressed() {
    let disk = Arc::new(MemoryFileSystem::default());
    let mut random = StdRng::seed_from_u64(1);
    let mut program = LogWriter::new(disk.clone(), "");
    let mut agent = SimulatedAgent::new(disk.clone());
    program.write(100, &mut random);
    agent.start = TailStart::End {
        before: 500 * MILLISECOND,
    };

    disk.wait(1000 * MILLISECOND);
    program.write(1, &mut random);
    program.rename(&mut random);
    program.pack(1);
    let first = program.lines;
    program.write(5, &mut random);
    program.end_line();

    agent.follow(&[LOG.to_owned()]);
    for _ in 0..40 {
        disk.wait(250 * MILLISECOND);
        agent.work(&mut random);
    }
    assert_eq!(
        delivered_numbers(&agent),
        (first..program.lines).collect::<Vec<_>>()
    );
}

#[test]
fn successor_with_the_same_header_and_time_is_not_a_copy() {
    let disk = Arc::new(MemoryFileSystem::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = LogWriter::new(disk.clone(), "#Fields: date time\n");
    let mut agent = SimulatedAgent::new(disk.clone());
    let restart_and_read = |agent: &mut SimulatedAgent, random: &mut StdRng| {
        agent.restart();
        agent.follow(&[LOG.to_owned()]);
        for _ in 0..40 {
            disk.wait(250 * MILLISECOND);
            agent.work(random);
        }
    };
    restart_and_read(&mut agent, &mut random);

    program.write(2, &mut random);
    program.end_line();
    for number in [2, 1] {
        disk.rename(LOG, &format!("{LOG}.{number}"));
        disk.append(&disk.create(LOG), program.header.as_bytes());
    }
    restart_and_read(&mut agent, &mut random);
    assert_eq!(delivered_numbers(&agent), [0, 1]);
}
