//! Prints the demo's steps, its progress line and its final table.

use std::{io::Write, time::Duration};

use tokio::time::Instant;

use super::{DemoOptions, backends::StandIn};
use crate::{Error, error::ErrorContext, report::TestReport};

/// Moves to the start of the line and erases it.
const ERASE_LINE: &str = "\r\x1b[K";

/// The minimum time between progress lines that are not overwritten.
const VERBOSE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Console<'a> {
    out: &'a mut (dyn Write + Send),
    verbose: bool,
    is_terminal: bool,
    /// Whether the cursor is at the end of a progress line.
    shows_progress: bool,
    start: Instant,
    next_verbose_line: Instant,
}

impl<'a> Console<'a> {
    pub(super) fn new(out: &'a mut (dyn Write + Send), options: &DemoOptions) -> Self {
        let start = Instant::now();
        Self {
            out,
            verbose: options.verbose,
            is_terminal: options.is_terminal,
            shows_progress: false,
            start,
            next_verbose_line: start,
        }
    }

    /// Prints a line in place of the progress line.
    pub(super) fn print(&mut self, text: &str) -> Result<(), Error> {
        self.write(&format!("{text}\n"))
    }

    /// Prints a line only with `--verbose`.
    pub(super) fn detail(&mut self, text: &str) -> Result<(), Error> {
        if self.verbose {
            self.print(text)?;
        }
        Ok(())
    }

    /// Prints a step with the time since the start.
    pub(super) fn step(&mut self, topic: &str, text: &str) -> Result<(), Error> {
        self.print(&self.format_step(topic, text))
    }

    /// Overwrites the progress line on a terminal. With `--verbose`, prints it each second instead.
    pub(super) fn progress(&mut self, text: &str) -> Result<(), Error> {
        let line = self.format_step("...", text);
        if self.verbose {
            if Instant::now() >= self.next_verbose_line {
                self.next_verbose_line = Instant::now() + VERBOSE_INTERVAL;
                self.print(&line)?;
            }
        } else if self.is_terminal {
            self.write(&line)?;
            self.shows_progress = true;
        }
        Ok(())
    }

    /// Prints the losses of each stand-in and the verdict. The report has a row for each, in order.
    pub(super) fn report(&mut self, all: &[StandIn], report: &TestReport) -> Result<(), Error> {
        for verdict in &report.verdicts {
            self.detail(&format!("\n{}", verdict.to_string().trim_end()))?;
        }
        self.print(
            "\nstand-in   signal    protocol      acknowledged  delivered  duplicates  lost",
        )?;
        for (stand_in, row) in all.iter().zip(&report.rows) {
            self.print(&format!(
                "{:<10} {:<9} {:<13} {:>12} {:>10} {:>11} {:>5}",
                stand_in.name,
                stand_in.kind,
                stand_in.protocol,
                row.outcomes.acked,
                row.outcomes.delivered,
                row.outcomes.duplicates,
                row.outcomes.missing
            ))?;
        }
        let failures = report.failures();
        if failures.is_empty() {
            self.print("\nPassed: every acknowledged item was delivered, and the ledger balances.")
        } else {
            self.print(&format!("\nFAILED\n  - {}", failures.join("\n  - ")))
        }
    }

    fn format_step(&self, topic: &str, text: &str) -> String {
        format!("{:>3}s  {topic:<8} {text}", self.start.elapsed().as_secs())
    }

    fn write(&mut self, text: &str) -> Result<(), Error> {
        let erase = if self.shows_progress { ERASE_LINE } else { "" };
        self.shows_progress = false;
        let written = write!(self.out, "{erase}{text}").and_then(|()| self.out.flush());
        written.context(|| "print the demo's progress".into())
    }
}

impl Drop for Console<'_> {
    /// Erases the progress line, so that an error message starts on an empty line.
    fn drop(&mut self) {
        // The output that failed is the only place to report this.
        drop(self.write(""));
    }
}
