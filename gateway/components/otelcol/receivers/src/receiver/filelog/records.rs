//! Turns the lines of one file into log records.

use std::{collections::VecDeque, path::Path, sync::Arc, time::Duration};

use protos::StateCharge;
use stanza::{
    EntrySplitter, LogEntry, LogsEncoder, Map, OperatorPipeline, Piece, PipelineState, SharedMap,
    Value,
};
use support::{
    batch_memory::BatchMemory,
    clock,
    files::{FilePositions, Flush, LineBatch, LineBuffer, numbers},
    positions::TargetPosition,
    rate_limited_log::RateLimitedLog,
};
use tail::{FileRegistry, FileSystem, HostFileSystem, ReadPosition, TailStart, TailedLine, Tailer};
use tokio::time::Instant;

use super::{FilelogSettings, FilelogSource, filebeat::FileMetadataSource};
use crate::receiver::operators::{DECODED_RECORDS, finish_payload, log_failures, report_cut};

/// Maximum number of records per batch.
const BATCH_RECORDS: usize = 2000;

/// The most lines that are processed at once if each gets kilobytes of Filebeat metadata.
const ENRICHED_LINES: usize = 256;

/// Approximate maximum size of a batch, in bytes.
const BATCH_BYTES: usize = 512 << 10;

/// Maximum memory of the decoded records that a file holds until its next read.
const DECODED_BYTES_MAX: usize = 4 << 20;

/// How long even an old record waits, because it may continue in the next file of a rotated log.
const CONTINUATION_WAIT: Duration = Duration::from_millis(1500);

/// The records of one file that have not been accepted yet.
pub(super) struct PendingRecords {
    settings: Arc<FilelogSettings>,
    pipeline: OperatorPipeline,
    metadata: Option<FileMetadataSource>,
    position: TargetPosition<5>,
    /// The end of the last batch, until that is committed.
    batch_end: Option<[u64; 5]>,
    component: Arc<str>,
    failures: Arc<RateLimitedLog>,
    path: Arc<str>,
    options: tail::TailOptions,
    /// The attributes of all records of the file.
    attributes: Map<String, Value>,
    /// The attributes from the file's header lines.
    header: Map<String, Value>,
    /// The attributes and the resource that every entry starts with, unless they contain expressions.
    initial_maps: Option<(SharedMap, SharedMap)>,
    /// Whether the next line may be a header line.
    is_header: bool,
    /// Whether the next line is the rest of a truncated one.
    is_truncating: bool,
    splitter: EntrySplitter,
    state: PipelineState,
    encoder: LogsEncoder,
    /// The number of lines read. `ends` has the offsets after the lines that are not yet accepted.
    line: u64,
    ends: VecDeque<(u64, [u64; 5])>,
    /// The offset at which each line in `ends` starts.
    starts: VecDeque<u64>,
    /// The number of entries in the file so far.
    record: u64,
    bytes: usize,
    charge: StateCharge,
    memory: BatchMemory,
    news: Instant,
    /// When the file was opened, in Unix nanoseconds.
    opened_at: u64,
}

impl PendingRecords {
    pub(super) fn new(files: &FilelogSource, path: &str, position: TargetPosition<5>) -> Self {
        let settings = files.settings.clone();
        let input = files.inputs.lock().get(path).cloned();
        let (pipeline, metadata) = input.map(|it| (it.pipeline, it.metadata)).unzip();

        Self {
            pipeline: pipeline
                .flatten()
                .unwrap_or_else(|| settings.pipeline.clone()),
            metadata,
            is_header: settings.header.is_some(),
            is_truncating: false,
            settings,
            position,
            batch_end: None,
            component: files.component.clone(),
            failures: files.failures.clone(),
            path: path.into(),
            options: support::files::TailSource::options(files, path),
            attributes: Map::new(),
            header: Map::new(),
            initial_maps: None,
            splitter: EntrySplitter::default(),
            state: PipelineState::default(),
            encoder: LogsEncoder::default(),
            line: 0,
            ends: VecDeque::new(),
            starts: VecDeque::new(),
            record: 0,
            bytes: 0,
            charge: files.work.output.buffer_charge(),
            memory: files.work.output.batch_memory(),
            news: Instant::now(),
            opened_at: clock::nanoseconds(),
        }
    }

    /// Re-reads the file up to the stored offset, to restore the header attributes and the record
    /// number.
    fn catch_up(&mut self, position: ReadPosition) {
        let counts = self.settings.about.include_file_record_number;
        if position.offset == 0 || !(counts || self.is_header) {
            return;
        }
        let Some(path) = path_of(&self.path, position.file) else {
            return;
        };

        let registry = Arc::new(FileRegistry::default());
        let mut tailer = Tailer::new(
            Arc::new(HostFileSystem),
            registry,
            self.options,
            path.as_ref(),
            TailStart::Beginning,
        );
        let now = clock::nanoseconds();
        tailer.poll(now);
        loop {
            let lines = tailer.read(now);
            let is_done = |line: &TailedLine| {
                line.end.file != position.file || line.end.offset > position.offset
            };
            if lines.is_empty() || lines.first().is_some_and(is_done) {
                break;
            }
            for line in lines.into_iter().take_while(|line| !is_done(line)) {
                self.split(line, &mut Vec::new());
            }
            if !counts && !self.is_header {
                break;
            }
        }

        // The offset is at an entry boundary, so the remainder is a complete entry.
        self.flush_splitter();
        self.splitter = EntrySplitter::default();
        self.ends.clear();
        self.starts.clear();
        self.bytes = 0;
    }

    /// Puts the entries that a line completes into the empty `pieces`.
    fn split(&mut self, mut line: TailedLine, pieces: &mut Vec<Piece>) {
        if line.is_first {
            self.record = 0;
            self.header.clear();
            self.initial_maps = None;
            self.is_header = self.settings.header.is_some();
        }
        self.line += 1;
        let previous = self
            .ends
            .back()
            .map(|(_, end)| *end)
            .or(self.batch_end)
            .or_else(|| self.position.get());
        let previous = previous.filter(|_| !line.is_first);
        self.starts
            .push_back(previous.map_or(0, |[_, _, offset, ..]| offset));
        self.ends.push_back((self.line, numbers(&line.end)));

        let is_remainder = self.is_truncating && !line.is_first;
        self.is_truncating = self.settings.split.truncates && line.is_partial;
        if is_remainder {
            return;
        }

        if self.is_header && self.take_header(&line.text) {
            return;
        }
        if self.settings.keeps_empty_lines && line.text.is_empty() {
            self.record += 1;
            self.bytes += 1;
            return pieces.push((String::new(), (self.line, self.line)));
        }
        if line.has_carriage_return {
            // Multiline patterns match the text as it is in the file.
            line.text.push('\r');
        }
        self.bytes += line.text.len();
        self.splitter
            .split_line(&self.settings.split, line.text, self.line, pieces);
        self.record += pieces.len() as u64;
    }

    fn flush_splitter(&mut self) -> Vec<Piece> {
        let settings = &self.settings;
        let pieces = std::iter::from_fn(|| self.splitter.next(&settings.split, true));
        let pieces: Vec<Piece> = pieces.collect();
        self.record += pieces.len() as u64;
        pieces
    }

    /// Parses a header line, and returns whether the line was one.
    fn take_header(&mut self, text: &str) -> bool {
        let Some((pattern, operators)) = &self.settings.header else {
            return false;
        };
        if !pattern.is_match(text) {
            self.is_header = false;
            return false;
        }
        let mut state = PipelineState::default();
        operators.process(LogEntry::new(text, 0, (0, 0)), &mut state);
        operators.finish(&mut state);
        log_failures(&self.failures, &self.component, &mut state);
        for entry in state.ready(1).0 {
            if let Value::Object(attributes) = &*entry.attributes {
                self.header.extend(attributes.clone());
                self.initial_maps = None;
            }
        }
        true
    }

    /// Adds the configured attributes, and those of the file and its header.
    fn add_file_attributes(&mut self, entry: &mut LogEntry) {
        if let Some((attributes, resource)) = &self.initial_maps {
            entry.attributes.clone_from(attributes);
            entry.resource.clone_from(resource);
            return;
        }

        if let Err(error) = self.settings.attributes.apply(entry)
            && let Some(times) = self.failures.count("attributes", Instant::now())
        {
            tracing::warn!(
                component = &*self.component,
                times,
                "failed to evaluate an attribute: {error}"
            );
        }
        if let Value::Object(attributes) = &mut *entry.attributes {
            let all = self.attributes.iter().chain(&self.header);
            attributes.extend(all.map(|(name, value)| (name.clone(), value.clone())));
        }

        if self.settings.attributes.is_constant() {
            self.initial_maps = Some((entry.attributes.clone(), entry.resource.clone()));
        }
    }

    fn add_pieces(&mut self, pieces: impl ExactSizeIterator<Item = Piece>) {
        let times = clock::log_times(pieces.len());
        let last = self.record;
        let first = last - pieces.len() as u64 + 1;
        for ((record, observed), (text, lines)) in (first..).zip(times).zip(pieces) {
            let mut entry = LogEntry::new(text, observed.cast_signed(), lines);
            entry.is_raw = self.settings.text.is_bytes;
            entry.path = Some(self.path.clone());
            entry.metadata = self.metadata.as_ref().map(|it| it.current.clone());
            self.add_file_attributes(&mut entry);
            if self.settings.about.include_file_record_number {
                entry.set_attribute("log.file.record_number", record);
            }
            if self.settings.about.include_file_record_offset {
                let index = self.ends.partition_point(|(line, _)| *line < lines.0);
                entry.set_attribute(stanza::FILE_OFFSET, self.starts.get(index).copied());
            }
            self.pipeline.process(entry, &mut self.state);
        }
    }

    /// The first line that has not entered the pipeline in full.
    fn next_line(&self) -> u64 {
        self.splitter.first_line().unwrap_or(self.line + 1)
    }

    /// Moves the complete entries from the pipeline into the next request.
    fn encode_ready(&mut self) {
        let next = self.next_line();
        self.state.drain_ready(next, |entry| {
            for (name, value) in &self.settings.pinned_resource {
                // An assignment would copy a shared resource.
                if entry.resource[name] != *value {
                    entry.resource[name] = value.as_str().into();
                }
            }
            self.encoder.push(entry);
        });
    }

    /// Removes all complete records.
    fn take_complete(&mut self) -> Option<LineBatch> {
        log_failures(&self.failures, &self.component, &mut self.state);
        if self.splitter.take_cut() {
            report_cut(&self.failures, &self.settings.split);
        }
        self.encode_ready();
        let next = self.next_line();
        let (_, bound) = self.state.ready(next);
        let count = self.ends.partition_point(|(line, _)| *line < bound);
        self.starts.drain(..count);
        let (_, end) = self.ends.drain(..count).next_back()?;
        self.batch_end = Some(end);
        self.bytes = 0;

        let encoder = std::mem::take(&mut self.encoder);
        self.charge.set(self.state.done_bytes() + encoder.bytes());
        let payload =
            (encoder.records() > 0).then(|| finish_payload(encoder, &self.settings.scope));
        Some(LineBatch {
            payloads: Vec::from_iter(payload),
            lines: count,
            end,
            drops: self.state.take_dropped(),
        })
    }

    /// The nanoseconds for which the last line had been in the file when that was opened. They count
    /// towards flush periods, or frequent restarts could hold a record until its file is deleted.
    fn earlier_wait(&self) -> u64 {
        let last = self
            .ends
            .back()
            .filter(|_| self.news.elapsed() >= CONTINUATION_WAIT);
        last.map_or(0, |(_, [modified, ..])| {
            self.opened_at.saturating_sub(*modified)
        })
    }

    /// The time that the operators compare with their deadlines.
    fn flush_time(&self) -> i64 {
        (clock::nanoseconds() + self.earlier_wait()).cast_signed()
    }

    fn is_quiet(&self) -> bool {
        let waited = self.news.elapsed() + Duration::from_nanos(self.earlier_wait());
        let is_past = |after: Duration| waited >= after;
        self.settings.flush_after.is_some_and(is_past)
    }
}

impl LineBuffer for PendingRecords {
    fn prepare(&mut self) {
        self.attributes = self.settings.about.for_path(&self.path);
        self.initial_maps = None;
        if let Some(position) = FilePositions::at(&self.position) {
            self.catch_up(position);
        }
    }

    fn lines_max(&self) -> Option<usize> {
        self.metadata.as_ref().map(|_| ENRICHED_LINES)
    }

    fn add(&mut self, lines: Vec<TailedLine>) {
        if !lines.is_empty() {
            self.news = Instant::now();
        }

        let mut encode_at = DECODED_RECORDS;
        let mut pieces = Vec::new();
        for mut line in lines {
            if let Some(metadata) = &mut self.metadata {
                metadata.update(&line);
            }
            if line.is_partial {
                report_cut(&self.failures, &self.settings.split);
            }
            line.text = self.settings.text.charset.text(line.text);
            self.split(line, &mut pieces);
            self.add_pieces(pieces.drain(..));

            if self.state.done() >= encode_at {
                self.encode_ready();
                // Entries behind an incomplete one stay, and must not be visited for every line.
                encode_at = 2 * self.state.done() + DECODED_RECORDS;
            }
        }
    }

    fn is_late(&self) -> bool {
        let now = self.flush_time();
        self.splitter.first_line().is_some() && self.is_quiet()
            || self.pipeline.has_late(now, &self.state)
    }

    fn is_full(&mut self) -> bool {
        let held_bytes = self.encoder.bytes() + self.state.done_bytes();
        self.encoder.records() + self.state.done() >= BATCH_RECORDS
            || self.bytes.max(self.encoder.bytes()) >= BATCH_BYTES
            || self.state.done_bytes() >= DECODED_BYTES_MAX
            || !self.charge.resize(held_bytes)
            || !self.memory.admits(held_bytes)
    }

    fn take_batch(&mut self, flush: Flush) -> Option<LineBatch> {
        if flush == Flush::Nothing {
            return self.take_complete();
        }
        let is_over = flush == Flush::Everything;
        if is_over || self.is_quiet() {
            let pieces = self.flush_splitter();
            self.add_pieces(pieces.into_iter());
        }
        if is_over {
            self.pipeline.finish(&mut self.state)
        } else {
            let now = self.flush_time();
            self.pipeline.flush(now, &mut self.state);
        }
        let batch = self.take_complete();

        // The file may now be idle for a long time.
        if batch.is_none() {
            self.memory.release();
        }
        self.ends.shrink_to_fit();
        self.starts.shrink_to_fit();
        self.splitter.shrink();
        batch
    }

    fn committed(&mut self, _: &LineBatch) {
        self.batch_end = None;
        self.charge.set(self.state.done_bytes());
        self.memory.release();
    }

    fn reached_end(&mut self, position: &ReadPosition, bytes: u64) {
        if !self.settings.deletes || position.offset < bytes || bytes == 0 {
            return;
        }
        let path = Path::new(&*self.path);
        let is_it = |stat: tail::FileStat| stat.id == position.file && stat.size == bytes;
        if HostFileSystem.stat(path).is_ok_and(is_it)
            && let Err(error) = std::fs::remove_file(path)
        {
            tracing::error!(
                path = &*self.path,
                "failed to delete a file after reading it: {error}"
            );
        }
    }
}

/// Returns the current path of a file that may have been renamed within its directory.
pub(super) fn path_of(path: &str, file: u64) -> Option<String> {
    let path = Path::new(path);
    let is_it = |path: &Path| HostFileSystem.stat(path).is_ok_and(|stat| stat.id == file);
    if is_it(path) {
        return path.to_str().map(str::to_owned);
    }
    let names = HostFileSystem.names(path.parent()?).ok()?.into_iter();
    let mut paths = names.map(|name| path.with_file_name(name));
    paths.find(|path| is_it(path))?.to_str().map(str::to_owned)
}
