//! Measures log and profile throughput per CPU second.
//!
//! A system gets a fixed amount of input and runs until all of it has reached the sink, which
//! counts every line and profile.

mod input;
mod work;

use std::{path::Path, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    Error, ResourceUsage, ports,
    process::{ChildProcess, ReadinessCheck},
    sink::CountingSink,
    system::SystemUnderTest,
};
pub use work::Workload;

/// How long a system may take to start.
const START_LIMIT: Duration = Duration::from_secs(60);

/// Time limit for a system to exit.
const STOP_LIMIT: Duration = Duration::from_secs(120);

/// Missing items count as lost once nothing has arrived for this long.
const STILL_LIMIT: Duration = Duration::from_secs(45);

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The results for one system.
#[derive(Clone, Copy, Debug)]
pub struct ThroughputMeasurements {
    /// Lines or profiles sent to the system.
    pub given: u64,
    /// How many of them arrived.
    pub arrived: u64,
    /// Their uncompressed size in bytes.
    pub bytes: u64,
    /// Bytes that arrived, compressed.
    pub sent: u64,
    /// The time from the first item to the last.
    pub time: Duration,
    /// The system's resource usage during that time.
    pub usage: ResourceUsage,
}

/// Measures one system with about `bytes` of a workload. The system has exclusive use of
/// `directory`.
pub async fn measure(
    work: Workload,
    bytes: u64,
    system: &SystemUnderTest,
    directory: &Path,
) -> Result<ThroughputMeasurements, Error> {
    let addresses = ports::free(3)?;
    let [sink, input, admin] = addresses[..] else {
        return Err(Error::new("cannot find three free ports"));
    };
    let sink = CountingSink::start(sink, work.count()).await?;
    let given = work.prepare(bytes, directory)?;
    let configuration = work.configuration(directory, input, sink.address());

    let mut process =
        ChildProcess::start(system.command(&configuration, &[], admin, directory)?)?;
    let ready = ReadinessCheck::Http {
        address: admin.to_string(),
        path: "/-/ready".to_owned(),
    };
    process.wait_ready(&ready, START_LIMIT).await?;

    // Tailing has already begun, which shortens the measured time by less than 1%.
    let start = Instant::now();
    let before = process.usage();
    let before = if work.is_pushed() {
        before.cpu
    } else {
        Duration::ZERO
    };
    let given = work.push(given, input).await?;

    let mut seen = 0;
    let mut since = Instant::now();
    while seen < given.items && since.elapsed() < STILL_LIMIT {
        sleep(POLL_INTERVAL).await;
        let now = sink.items();
        if now != seen {
            seen = now;
            since = Instant::now();
        }
    }

    let mut usage = process.usage();
    usage.cpu = usage.cpu.saturating_sub(before);
    let time = since.duration_since(start);
    process.terminate(STOP_LIMIT).await?;
    Ok(ThroughputMeasurements {
        given: given.items,
        arrived: sink.items(),
        bytes: given.bytes,
        sent: sink.bytes(),
        time,
        usage,
    })
}
