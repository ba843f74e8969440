//! `corten replay`: sends the unsent samples in a Prometheus or Alloy WAL.

mod endpoint;
mod record;
mod segments;

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    io::{self, Write as _},
    path::Path,
    process::ExitCode,
};

use jiff::Timestamp;
use protos::prometheus::messages::v1::{Label, TimeSeries};

use self::{
    endpoint::{RemoteWriteEndpoint, SampleCounts},
    record::WalRecord,
    segments::SegmentRecords,
};
use super::{
    admin::{block_on, escape_control},
    fail, write_out,
};
use crate::{cli::ReplayOptions, error::CommandError};

/// Samples per request.
const REQUEST_SAMPLES: usize = 2000;

/// Replays the WAL and prints a summary.
pub fn replay(options: &ReplayOptions) -> ExitCode {
    match block_on(replay_segments(options)) {
        Ok(sent) => match write_out(&format!("{}\n", sent.describe())) {
            Ok(()) if sent.account.rejected.is_empty() => ExitCode::SUCCESS,
            Ok(()) => ExitCode::FAILURE,
            Err(reason) => fail(reason),
        },
        Err(reason) => fail(reason),
    }
}

/// The result of a replay.
#[derive(Debug, Default)]
struct ReplaySummary {
    account: SampleCounts,
    /// Number of samples whose series record is missing from the WAL.
    unknown: u64,
    /// Timestamp of the newest sample in the WAL.
    newest: i64,
}

/// Replay state, with the buffered samples keyed by series reference.
struct ReplayState {
    endpoint: RemoteWriteEndpoint,
    since: i64,
    /// External labels, which are added to series that lack them.
    external: Vec<Label>,
    names: HashMap<u64, Vec<Label>>,
    waiting: BTreeMap<u64, TimeSeries>,
    count: usize,
    sent: ReplaySummary,
    bar: indicatif::ProgressBar,
}

async fn replay_segments(options: &ReplayOptions) -> Result<ReplaySummary, CommandError> {
    let files = segments::list_files(&options.folder)?;
    let mut replay = ReplayState {
        endpoint: RemoteWriteEndpoint::new(options)?,
        since: options.since.map_or(i64::MIN, Timestamp::as_millisecond),
        external: options.labels.iter().map(to_label).collect(),
        names: HashMap::new(),
        waiting: BTreeMap::new(),
        count: 0,
        sent: ReplaySummary::default(),
        bar: super::progress::bar("sending", files.len() as u64),
    };
    for path in replay.bar.clone().wrap_iter(files.into_iter()) {
        if let Err(reason) = replay.file(&path).await {
            return Err(replay.sent.with_progress(&reason.to_string()).into());
        }
    }
    match replay.flush().await {
        Ok(()) => Ok(replay.sent),
        Err(reason) => Err(replay.sent.with_progress(&reason.to_string()).into()),
    }
}

fn to_label((name, value): &(String, String)) -> Label {
    Label {
        name: name.clone(),
        value: value.clone(),
    }
}

/// Merges external labels into a series' sorted labels.
fn merge_labels(mut labels: Vec<Label>, external: &[Label]) -> Vec<Label> {
    for label in external {
        match labels.binary_search_by(|own| own.name.cmp(&label.name)) {
            Ok(_) => {}
            Err(index) => labels.insert(index, label.clone()),
        }
    }
    labels
}

impl ReplayState {
    /// Prints a message above the progress bar.
    fn print_notice(&self, text: &str) {
        self.bar.suspend(|| print_notice(text));
    }

    async fn file(&mut self, path: &Path) -> Result<(), CommandError> {
        let shown = path.display();
        let file = fs::read(path).map_err(|error| format!("cannot read {shown}: {error}"))?;
        let mut corrupt = Vec::new();
        for record in SegmentRecords::new(&file) {
            match record {
                Ok(record) => match record::read(&record) {
                    Some(record) => self.handle_record(record).await?,
                    None => self.print_notice(&format!("{shown}: skipping an unreadable record")),
                },
                Err(at) => corrupt.push(at),
            }
        }
        if let Some(first) = corrupt.first() {
            self.print_notice(&format!(
                "{shown} is corrupt from byte {first}, in {} pages; skipping the affected \
                 records",
                corrupt.len()
            ));
        }
        Ok(())
    }

    async fn handle_record(&mut self, record: WalRecord) -> Result<(), CommandError> {
        match record {
            WalRecord::Series(series) => {
                let series = series.into_iter();
                let whole =
                    series.map(|(number, labels)| (number, merge_labels(labels, &self.external)));
                self.names.extend(whole);
            }
            WalRecord::Samples(samples) => {
                for (number, sample) in samples {
                    if let Some(series) = self.series(number, sample.timestamp) {
                        series.samples.push(sample);
                        self.added().await?;
                    }
                }
            }
            WalRecord::Histograms(histograms) => {
                for (number, histogram) in histograms {
                    if let Some(series) = self.series(number, histogram.timestamp) {
                        series.histograms.push(histogram);
                        self.added().await?;
                    }
                }
            }
            WalRecord::Exemplars(exemplars) => {
                for (number, exemplar) in exemplars {
                    if let Some(series) = self.series(number, exemplar.timestamp) {
                        series.exemplars.push(exemplar);
                    }
                }
            }
            WalRecord::Other => {}
            WalRecord::Unknown(kind) => {
                return Err(format!("the WAL contains records of unsupported type {kind}").into());
            }
        }
        Ok(())
    }

    /// Returns the buffered series for a sample, or `None` if the sample is skipped.
    fn series(&mut self, number: u64, time: i64) -> Option<&mut TimeSeries> {
        self.sent.newest = self.sent.newest.max(time);
        if time <= self.since {
            return None;
        }
        let Some(labels) = self.names.get(&number) else {
            self.sent.unknown += 1;
            return None;
        };
        let new = || TimeSeries {
            labels: labels.clone(),
            ..TimeSeries::default()
        };
        Some(self.waiting.entry(number).or_insert_with(new))
    }

    async fn added(&mut self) -> Result<(), CommandError> {
        self.count += 1;
        if self.count < REQUEST_SAMPLES {
            Ok(())
        } else {
            self.flush().await
        }
    }

    /// Sends the buffered samples.
    async fn flush(&mut self) -> Result<(), CommandError> {
        self.count = 0;
        let series = std::mem::take(&mut self.waiting).into_values().collect();
        let account = self.endpoint.write(merge_duplicates(series)).await?;
        for (reason, rejected) in &account.rejected {
            // Print each reason only once, because every sample may be rejected.
            if !self.sent.account.rejected.contains_key(reason) {
                self.print_notice(&format!(
                    "the backend rejected samples: {}",
                    rejected.message
                ));
            }
        }
        self.sent.account.add(account);
        Ok(())
    }
}

/// Merges series with identical labels. A series that disappears and returns gets a new reference.
fn merge_duplicates(mut series: Vec<TimeSeries>) -> Vec<TimeSeries> {
    fn labels(series: &TimeSeries) -> impl Iterator<Item = (&str, &str)> {
        let labels = series.labels.iter();
        labels.map(|label| (&*label.name, &*label.value))
    }
    series.sort_by(|one, other| labels(one).cmp(labels(other)));
    series.dedup_by(|next, previous| {
        let is_same = next.labels == previous.labels;
        if is_same {
            previous.samples.append(&mut next.samples);
            previous.histograms.append(&mut next.histograms);
            previous.exemplars.append(&mut next.exemplars);
        }
        is_same
    });
    series
}

impl ReplaySummary {
    fn describe(&self) -> String {
        let mut text = format!("{} samples were sent", self.account.accepted);
        if let Ok(newest) = Timestamp::from_millisecond(self.newest)
            && self.newest > 0
        {
            text += &format!("; the newest sample in the WAL is from {newest}");
        }
        for (reason, rejected) in &self.account.rejected {
            if rejected.samples > 0 {
                text += &format!("; {} were rejected ({reason})", rejected.samples);
            }
            if rejected.partly_stored > 0 {
                text += &format!(
                    "; some of {} were rejected ({reason})",
                    rejected.partly_stored
                );
            }
        }
        if self.unknown > 0 {
            text += &format!(
                "; {} were skipped because their series is missing from the WAL",
                self.unknown
            );
        }
        text
    }

    /// Adds the progress so far to an error message.
    fn with_progress(&self, reason: &str) -> String {
        match self.account.accepted {
            0 => reason.to_owned(),
            accepted => format!(
                "{reason}\n{accepted} samples were already sent; a rerun sends the rest, and the \
                 backend will reject the duplicates"
            ),
        }
    }
}

/// Prints a message to standard error.
fn print_notice(text: &str) {
    let _ = writeln!(io::stderr(), "{}", escape_control(text));
}

#[cfg(test)]
mod tests;
