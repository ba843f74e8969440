//! Years of a log within a second: it is written, rotated in all ways, packed, written anew, and whoever
//! follows it is slow, away or killed. Each line comes once and in order.

#![expect(clippy::unwrap_used, reason = "what helps a test is a test, too")]

mod disk;
mod follower;

use std::{io::Write, sync::Arc};

use disk::{File, Memory};
use follower::Follower;
use rand::{Rng, SeedableRng, rngs::StdRng};
use tail::Notice;

const LOG: &str = "/var/log/app.log";
const MILLISECOND: u64 = 1_000_000;

/// Seeds that are tried where the environment names no other number. One that fails says so, and fails again.
const SEEDS: u64 = 50;

/// What writes a log, and what rotates it.
struct Program {
    disk: Arc<Memory>,
    file: File,
    lines: usize,
    /// The end of a line of which the beginning was written.
    rest: Option<String>,
    header: &'static str,
    /// What the names of older files begin with.
    older: &'static str,
}

impl Program {
    fn new(disk: Arc<Memory>, header: &'static str) -> Self {
        Self::with_older(disk, header, LOG)
    }

    fn with_older(disk: Arc<Memory>, header: &'static str, older: &'static str) -> Self {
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
            text.push_str(&line(self.lines));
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

    /// Gives all older files the next number.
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
        // The program hears of it a little later.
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
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&self.disk.text(&file)).unwrap();
        let packed = self.disk.create(&format!("{path}.gz"));
        self.disk.append(&packed, &gzip.finish().unwrap());
        self.disk.copy_time(&file, &packed);
        self.disk.remove(&path);
    }

    /// As `rsync` and editors do it.
    fn write_anew(&mut self) {
        let new = self.disk.create("/var/log/.app.log.x1y2");
        self.disk.append(&new, &self.disk.text(&self.file));
        self.disk.rename("/var/log/.app.log.x1y2", LOG);
        self.file = new;
    }
}

fn line(number: usize) -> String {
    format!("{number:06} {}", "x".repeat(number % 97))
}

/// The numbers of lines that were taken, without headers.
fn numbers(follower: &Follower) -> Vec<usize> {
    let lines = follower.taken.iter();
    let numbers = lines.filter_map(|(_, text)| {
        let number = text.split(' ').next()?.parse().ok();
        // Headers have no number, and what is half a line has a wrong one.
        number
            .filter(|number| *text == line(*number))
            .or(match text.starts_with('#') {
                true => None,
                false => Some(usize::MAX),
            })
    });
    numbers.collect()
}

/// How fast things happen to a log.
#[derive(Clone, Copy, PartialEq)]
enum Pace {
    /// All within a second.
    Hectic,
    /// Mostly with ten seconds between them, in which the log is looked at.
    Usual,
    /// The same where files are not held open.
    Unheld,
}

/// What went wrong, and how it came to that.
fn run(seed: u64, every_name: bool, pace: Pace) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let disk = Arc::new(Memory::default());
    disk.wait(1_000_000_000_000);
    let header = ["", "#Fields: date time\n"][random.random_range(0..2)];
    let older = [LOG, "/var/log/old/app.log"][random.random_range(0..2)];
    let mut program = Program::with_older(disk.clone(), header, older);
    let mut follower = Follower::new(disk.clone());
    if pace == Pace::Unheld {
        disk.hold_none();
    }
    let targets = |disk: &Memory| match every_name {
        true => disk
            .paths()
            .into_iter()
            .filter(|path| !path.contains("/."))
            .collect(),
        false => vec![LOG.to_owned()],
    };
    follower.follow(&targets(&disk));
    let mut story = Vec::new();
    for _ in 0..60 {
        disk.wait(5 * MILLISECOND);
        if pace != Pace::Hectic && random.random_bool(0.7) {
            for _ in 0..40 {
                disk.wait(250 * MILLISECOND);
                follower.follow(&targets(&disk));
                follower.work(&mut random);
            }
        }
        let what = random.random_range(0..20);
        match what {
            0..6 => program.write(random.random_range(0..30), &mut random),
            6 => program.rename(&mut random),
            7 => program.copy_and_truncate(),
            8 => program.pack(random.random_range(1..4)),
            9 => program.write_anew(),
            10 => {
                follower.restart();
                if !every_name && random.random_bool(0.2) {
                    disk.change_device();
                }
                follower.follow(&targets(&disk));
            }
            11 => follower.follow(&targets(&disk)),
            // Nobody looks for a while.
            12 => disk.wait(random.random_range(0..20_000) * MILLISECOND),
            _ => {
                disk.wait(random.random_range(0..400) * MILLISECOND);
                follower.work(&mut random);
            }
        }
        story.push(format!(
            "{what:2} {} {} {}",
            program.lines,
            follower.taken.len(),
            disk.picture()
        ));
    }
    program.end_line();
    for _ in 0..400 {
        disk.wait(250 * MILLISECOND);
        follower.follow(&targets(&disk));
        follower.work(&mut random);
    }
    let mut found = numbers(&follower);
    if every_name {
        found.sort_unstable();
    }
    let all: Vec<usize> = (0..program.lines).collect();
    // A file may have got another name before it was opened.
    let notices = follower.notices.iter();
    let mut notices = notices.filter(|notice| !matches!(notice, Notice::Unreadable { .. }));
    if found == all && notices.next().is_none() {
        return Ok(());
    }
    let at = found.iter().zip(&all).position(|(one, other)| one != other);
    let at = at.unwrap_or(found.len().min(all.len()));
    Err(format!(
        "seed {seed}: {} of {} lines; from {at} on they are {:?}; {:?}\n{}",
        found.len(),
        all.len(),
        &found[at..found.len().min(at + 5)],
        follower.notices,
        story.join("\n"),
    ))
}

/// Tries `SEEDS` seeds, or the one that is `SEED`.
fn run_all(every_name: bool, pace: Pace) {
    let named = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let seeds = match named("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..named("SEEDS").unwrap_or(SEEDS),
    };
    let failed: Vec<String> = seeds
        .filter_map(|seed| run(seed, every_name, pace).err())
        .collect();
    let first = failed.iter().min_by_key(|story| story.len());
    let names: Vec<&str> = failed
        .iter()
        .filter_map(|story| story.lines().next())
        .collect();
    assert!(
        failed.is_empty(),
        "{} seeds fail: {:#?}\n{}",
        failed.len(),
        &names[..names.len().min(20)],
        first.map_or("", |story| story),
    );
}

#[test]
fn each_line_comes_once_and_in_order_whatever_happens_to_the_file() {
    run_all(false, Pace::Usual);
}

#[test]
fn each_line_comes_once_also_if_all_happens_within_a_second() {
    run_all(false, Pace::Hectic);
}

#[test]
fn each_line_comes_once_where_no_file_can_be_held_open() {
    run_all(false, Pace::Unheld);
}

#[test]
fn each_line_comes_once_where_a_pattern_matches_older_files_too() {
    run_all(true, Pace::Usual);
}

#[test]
fn a_log_on_a_share_that_was_away_is_read_on() {
    let disk = Arc::new(Memory::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = Program::new(disk.clone(), "");
    let mut follower = Follower::new(disk.clone());
    follower.follow(&[LOG.to_owned()]);
    for _ in 0..3 {
        program.write(100, &mut random);
        program.end_line();
        for _ in 0..40 {
            disk.wait(250 * MILLISECOND);
            follower.work(&mut random);
        }
        disk.mount_again();
    }
    let expected: Vec<usize> = (0..program.lines).collect();
    assert_eq!(numbers(&follower), expected);
}

#[test]
fn a_log_that_is_as_large_as_it_will_be_is_read_as_it_is_written() {
    let disk = Arc::new(Memory::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let file = disk.create(LOG);
    disk.allocate(&file, 1 << 20);
    let mut follower = Follower::new(disk.clone());
    follower.follow(&[LOG.to_owned()]);
    let mut end = 0;
    for number in 0..2000 {
        let text = line(number) + "\n";
        disk.write_at(&file, end, text.as_bytes());
        end += text.len();
        if number % 100 == 0 {
            disk.wait(250 * MILLISECOND);
            follower.work(&mut random);
        }
        if number == 1000 {
            follower.restart();
            follower.follow(&[LOG.to_owned()]);
        }
    }
    // At last it is cut off behind its text, and goes on.
    disk.shorten(&file, end);
    disk.append(&file, (line(2000) + "\n").as_bytes());
    for _ in 0..400 {
        disk.wait(250 * MILLISECOND);
        follower.work(&mut random);
    }
    assert_eq!(numbers(&follower), (0..=2000).collect::<Vec<_>>());
    assert_eq!(follower.notices, []);
}

#[test]
fn lines_come_once_from_a_text_whose_end_is_written_anew() {
    for (is_replaced, is_away, closing) in [
        (false, false, "]"),
        (false, false, "</log>\n"),
        (true, false, "]"),
        (false, true, "]"),
        (false, true, "</log>\n"),
        (true, true, "</log>\n"),
    ] {
        let disk = Arc::new(Memory::default());
        disk.wait(1_000_000_000_000);
        let mut random = StdRng::seed_from_u64(1);
        let mut text: String = (0..40).map(|number| line(number) + "\n").collect();
        let mut file = disk.create(LOG);
        disk.append(&file, (text.clone() + closing).as_bytes());
        let mut follower = Follower::new(disk.clone());
        follower.follow(&[LOG.to_owned()]);
        for number in 40..80 {
            for _ in 0..10 {
                disk.wait(250 * MILLISECOND);
                follower.work(&mut random);
            }
            if is_replaced {
                file = disk.create("/var/log/.new");
                disk.rename("/var/log/.new", LOG);
            } else {
                disk.shorten(&file, text.len());
            }
            let begin = if is_replaced { 0 } else { text.len() };
            text += &(line(number) + "\n");
            disk.append(&file, (text[begin..].to_owned() + closing).as_bytes());
            if is_away {
                follower.restart();
                follower.follow(&[LOG.to_owned()]);
            }
        }
        disk.shorten(&file, text.len());
        for _ in 0..10 {
            disk.wait(250 * MILLISECOND);
            follower.work(&mut random);
        }
        let found = follower
            .taken
            .iter()
            .filter(|(_, text)| *text != closing.trim());
        let expected: Vec<String> = (0..80).map(line).collect();
        let is_same = found.map(|(_, text)| text).eq(&expected);
        assert!(is_same, "{is_replaced} {is_away} {closing}");
        assert_eq!(follower.notices, []);
    }
}

#[test]
fn what_is_written_to_a_file_after_its_log_has_gone_on_comes_too() {
    let disk = Arc::new(Memory::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = Program::new(disk.clone(), "");
    let mut follower = Follower::new(disk.clone());
    follower.follow(&[LOG.to_owned()]);
    let mut expected = 0;
    for round in 0..6 {
        let old = program.file.clone();
        program.write(10, &mut random);
        program.rename(&mut random);
        // Web servers let the processes of before end in peace, while new ones write to the new file.
        for _ in 0..20 {
            program.write(1, &mut random);
            program.end_line();
            let late = line(program.lines) + "\n";
            program.lines += 1;
            disk.append(&old, late.as_bytes());
            for _ in 0..8 {
                disk.wait(250 * MILLISECOND);
                follower.work(&mut random);
            }
        }
        expected = program.lines;
        if round == 3 {
            for _ in 0..40 {
                follower.work(&mut random);
            }
            follower.restart();
            follower.follow(&[LOG.to_owned()]);
        }
    }
    for _ in 0..40 {
        disk.wait(250 * MILLISECOND);
        follower.work(&mut random);
    }
    let mut found = numbers(&follower);
    found.sort_unstable();
    assert_eq!(found, (0..expected).collect::<Vec<_>>());
    assert_eq!(follower.notices, []);
}

#[test]
fn a_file_that_was_rotated_and_removed_takes_no_room() {
    let disk = Arc::new(Memory::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = Program::new(disk.clone(), "");
    let mut follower = Follower::new(disk.clone());
    follower.follow(&[LOG.to_owned()]);
    program.write(10, &mut random);
    program.end_line();
    let old = program.file.clone();
    disk.rename(LOG, "/var/log/app.log.1");
    // Nothing is written to the new one.
    program.file = disk.create(LOG);
    let mut wait = |follower: &mut Follower| {
        for _ in 0..40 {
            disk.wait(250 * MILLISECOND);
            follower.work(&mut random);
        }
    };
    wait(&mut follower);
    disk.remove("/var/log/app.log.1");
    wait(&mut follower);
    assert_eq!(Arc::strong_count(&old), 1);
    assert_eq!(numbers(&follower), (0..10).collect::<Vec<_>>());
}

#[test]
fn a_clock_that_is_set_back_holds_nothing_up() {
    let disk = Arc::new(Memory::default());
    disk.wait(100_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = Program::new(disk.clone(), "");
    let mut follower = Follower::new(disk.clone());
    follower.follow(&[LOG.to_owned()]);
    for _ in 0..3 {
        program.write(10, &mut random);
        for _ in 0..10 {
            disk.wait(250 * MILLISECOND);
            follower.work(&mut random);
        }
        disk.set_back(7_200_000 * MILLISECOND);
        program.rename(&mut random);
        program.write(10, &mut random);
        program.end_line();
        for _ in 0..20 {
            disk.wait(250 * MILLISECOND);
            follower.work(&mut random);
        }
        assert_eq!(numbers(&follower), (0..program.lines).collect::<Vec<_>>());
    }
}

#[test]
fn a_new_log_begins_with_its_first_file() {
    let disk = Arc::new(Memory::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut follower = Follower::new(disk.clone());
    follower.follow(&[LOG.to_owned()]);
    disk.wait(10 * MILLISECOND);
    let mut program = Program::new(disk.clone(), "");
    for _ in 0..3 {
        program.write(5, &mut random);
        program.rename(&mut random);
        disk.wait(10 * MILLISECOND);
    }
    for _ in 0..40 {
        disk.wait(250 * MILLISECOND);
        follower.work(&mut random);
    }
    let expected: Vec<usize> = (0..program.lines).collect();
    assert_eq!(numbers(&follower), expected);
}

#[test]
fn what_cannot_be_read_any_more_is_named() {
    let disk = Arc::new(Memory::default());
    disk.wait(1_000_000_000_000);
    let mut random = StdRng::seed_from_u64(1);
    let mut program = Program::new(disk.clone(), "");
    let mut follower = Follower::new(disk.clone());
    follower.follow(&[LOG.to_owned()]);
    program.write(100, &mut random);
    program.end_line();
    while follower.taken.len() < 100 {
        follower.work(&mut random);
    }
    follower.restart();
    program.write(5, &mut random);
    program.end_line();
    disk.remove(LOG);
    program.file = disk.create(LOG);
    program.write(5, &mut random);
    program.end_line();
    follower.follow(&[LOG.to_owned()]);
    for _ in 0..10 {
        disk.wait(250 * MILLISECOND);
        follower.work(&mut random);
    }
    let expected: Vec<usize> = (0..100).chain(105..110).collect();
    assert_eq!(numbers(&follower), expected);
    assert!(
        matches!(follower.notices[..], [Notice::Gone { .. }]),
        "{:?}",
        follower.notices
    );
}
