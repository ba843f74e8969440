//! Prints folded stacks with their sample counts:
//! `cargo run --package profiler --example stacks -- SECONDS [PID...]`

#![expect(clippy::print_stdout, reason = "the example prints its result")]

use std::{collections::BTreeMap, env, io, thread::sleep, time::Duration};

use profiler::{DemangleMode, FrameOrigin, Profiler, StackFrame};

/// Samples per second.
const RATE: u32 = 97;

fn main() -> io::Result<()> {
    let numbers = env::args().skip(1).filter_map(|word| word.parse().ok());
    let numbers: Vec<u32> = numbers.collect();
    let (seconds, pids) = numbers.split_first().unwrap_or((&1, &[]));
    let mut profiler = Profiler::start(RATE, false)?;
    let pause = profiler.pause();
    let pauses = u128::from(*seconds) * 1_000_000 / pause.as_micros();
    for _ in 0..pauses {
        sleep(pause.min(Duration::from_millis(100)));
        profiler.read(|pid, _| pids.is_empty() || pids.contains(&pid));
    }
    let taken = profiler.take();
    let mut folded: BTreeMap<String, u64> = BTreeMap::new();
    for profile in &taken.profiles {
        for stack in &profile.stacks {
            let frames = stack.frames.iter().rev();
            let names: Vec<String> = frames
                .map(|number| name(&taken.frames[*number as usize]))
                .collect();
            let line = format!("{};{}", profile.pid, names.join(";"));
            *folded.entry(line).or_default() += stack.samples;
        }
    }
    for (stack, samples) in folded {
        println!("{stack} {samples}");
    }
    println!("lost {}, outside {}", taken.lost, taken.outside);
    Ok(())
}

fn name(frame: &StackFrame) -> String {
    match (&frame.function, &frame.origin) {
        (Some(name), _) => DemangleMode::Simplified.name(name),
        (None, FrameOrigin::Binary(binary)) => format!("[{}+{:#x}]", binary.path, frame.address),
        (None, FrameOrigin::Kernel) => "[kernel]".to_owned(),
        (None, FrameOrigin::Unknown) => "[unknown]".to_owned(),
    }
}
