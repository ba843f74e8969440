//! The demo: a three-node cluster delivers four signals to stand-ins for Mimir, Loki, Tempo and
//! Pyroscope, while Loki stops and a node is killed. At the end, all items are counted.
//!
//! Each step waits until the cluster has reacted to the previous one, so a slow host only makes the
//! demo longer.

mod backends;
mod clients;
mod console;
mod nodes;
mod story;

use std::{io::Write, path::PathBuf, time::Duration};

use crate::{Error, error::ErrorContext, report::TestReport};
use console::Console;
use story::Story;

/// Settings for the demo.
#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// The gateway's executable, which is started as `run <file>` with Alloy's flags.
    pub gateway: PathBuf,
    /// The duration of the load, if the gateway keeps up.
    pub duration: Duration,
    /// Whether to leave everything running at the end until interrupted.
    pub keep: bool,
    /// Log records, data points and spans per second, each.
    pub rate: f64,
    /// The seed for generated data.
    pub seed: u64,
    /// Whether to print addresses, counters each second, and the oracle's full counts.
    pub verbose: bool,
    /// Whether the output is a terminal, on which a progress line can be overwritten.
    pub is_terminal: bool,
}

impl DemoOptions {
    /// One minute at 1,000 items per second for each signal, which an unoptimised build sustains.
    pub fn new(gateway: PathBuf) -> Self {
        Self {
            gateway,
            duration: Duration::from_secs(60),
            keep: false,
            rate: 1000.0,
            seed: 1,
            verbose: false,
            is_terminal: false,
        }
    }
}

/// Runs the demo, and writes its steps and result to `out`. An error means that it could not run.
/// The report states whether the gateway passed.
pub async fn run(options: &DemoOptions, out: &mut (dyn Write + Send)) -> Result<TestReport, Error> {
    let mut directory = tempfile::Builder::new()
        .prefix("corten-demo-")
        .tempdir()
        .context(|| "create a temporary directory".into())?;
    let path = directory.path().to_owned();
    let console = Console::new(out, options);

    let played = async {
        let mut story = Story::start(options, &path, console).await?;
        let report = story.play().await?;
        if options.keep {
            story.keep_running()?;
        }
        Ok::<_, Error>((report, story))
    };
    let outcome = tokio::select! {
        // Ctrl-C also stops the nodes, which must not be reported as their failure.
        biased;
        _ = tokio::signal::ctrl_c() => return Err(Error::new("interrupted")),
        outcome = Box::pin(played) => outcome,
    };

    let files = format!("configuration and logs are in {}", path.display());
    let (report, mut story) = outcome.map_err(|error| {
        directory.disable_cleanup(true);
        Error::new(format!("{error} ({files})"))
    })?;
    if !report.passed() {
        directory.disable_cleanup(true);
        story.console.print(&files)?;
    }
    if options.keep {
        tokio::signal::ctrl_c()
            .await
            .context(|| "wait for an interrupt".into())?;
    }
    Ok(report)
}
