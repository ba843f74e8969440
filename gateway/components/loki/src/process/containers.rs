//! `stage.docker` and `stage.cri`: parse container log files and rejoin the long lines that the
//! runtime split.

use std::{sync::Arc, time::Duration};

use engine::batch::Labels;
use gocompat::go_text::cut;
use prometheus_client::metrics::counter::Counter;
use serde::Deserialize;
use support::{ArgumentError, rate_limited_log::RateLimitedLog, time};

use super::{
    line::PipelineLine,
    parse_failure::ParseFailureLog,
    stage::{PipelinePass, PipelineStage, StageBuilder},
};

/// How long to wait for the next part of a split line. The container may have died mid-line.
const PART_WAIT: Duration = Duration::from_secs(3);

/// Size at which Docker splits lines. A shorter line without a newline is complete.
const DOCKER_PART: usize = 16 << 10;

/// Whether a raw runtime log line is partial, that is, continued by a later line.
pub(super) fn is_part(line: &str) -> bool {
    parse_cri_line(line).is_some_and(|(.., is_part, _)| is_part)
        || (line.len() > DOCKER_PART && parse_docker_line(line).is_some_and(|line| line.is_part()))
}

// === docker ===

/// Parses lines in Docker's JSON log format and joins lines that Docker split.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DockerStage {}

pub(super) struct DockerDecoder {
    failures: ParseFailureLog,
    /// The index among the joining stages.
    stage_index: usize,
}

#[derive(Deserialize)]
struct DockerLine {
    log: Option<String>,
    time: Option<String>,
    stream: Option<String>,
}

impl DockerLine {
    fn is_part(&self) -> bool {
        let log = self.log.as_deref().unwrap_or_default();
        log.len() >= DOCKER_PART && !log.ends_with('\n')
    }
}

fn parse_docker_line(line: &str) -> Option<DockerLine> {
    serde_json::from_str(&protos::lenient::replace_lone_surrogates(line)).ok()
}

impl DockerStage {
    pub(super) fn build(&self, builder: &mut StageBuilder) -> DockerDecoder {
        DockerDecoder {
            failures: builder.failure_log(self),
            stage_index: builder.joins(),
        }
    }
}

impl PipelineStage for DockerDecoder {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let mut out = Vec::with_capacity(lines.len());
        let mut blocks = pass.blocks(self.stage_index);
        for mut line in lines {
            let Some(parsed) = parse_docker_line(&line.entry.line) else {
                self.failures
                    .log("stage.docker", "expected Docker's JSON log format");
                out.push(line);
                continue;
            };
            self.failures.succeeded();
            let is_part = parsed.is_part();
            let Some(log) = parsed.log.filter(|log| !log.is_empty()) else {
                out.push(line);
                continue;
            };

            let stream = parsed.stream.unwrap_or_default();
            let time = parsed.time.unwrap_or_default();
            if let Some(time) = time::parse_rfc3339(&time) {
                line.entry.timestamp_nanoseconds = time;
            }
            line.set_label("stream", &stream);
            line.extracted.set_text("output", log.clone());
            line.extracted.set_text("stream", stream);
            line.extracted.set_text("timestamp", time);
            line.entry.line = log;

            if is_part || blocks.has(&line.labels) {
                blocks.lead(&line);
                blocks.add(&line, "", &line.entry.line, PART_WAIT);
                if !is_part {
                    out.extend(blocks.end(&line.labels));
                }
            } else {
                out.push(line);
            }
        }

        out.extend(blocks.due());
        out
    }
}

// === cri ===

/// Parses lines in the CRI log format and joins partial lines.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct CriStage {
    /// Maximum size of a joined line in bytes. Applies only if `max_partial_line_size_truncate` is
    /// set.
    #[attr(default = 0)]
    max_partial_line_size: u64,
    /// Whether to truncate joined lines at `max_partial_line_size`.
    #[attr(default = false)]
    max_partial_line_size_truncate: bool,
    /// Maximum number of streams with a pending partial line. When it is exceeded, all partial
    /// lines are flushed. By default, only memory limits them. Alloy's default is 100.
    #[attr]
    max_partial_lines: Option<u64>,
}

/// `stage.cri`, with its metrics.
pub(super) struct CriDecoder {
    failures: ParseFailureLog,
    number: usize,
    bytes_max: Option<usize>,
    lines_max: usize,
    limits: RateLimitedLog,
    flushed: Counter,
    truncated: Counter,
}

impl CriStage {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.max_partial_lines {
            Some(0) => Err(ArgumentError::new(
                "max_partial_lines",
                "must be greater than 0",
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn build(&self, builder: &mut StageBuilder) -> CriDecoder {
        let bytes_max = usize::try_from(self.max_partial_line_size).unwrap_or(usize::MAX);
        CriDecoder {
            failures: builder.failure_log(self),
            number: builder.joins(),
            bytes_max: self.max_partial_line_size_truncate.then_some(bytes_max),
            lines_max: self
                .max_partial_lines
                .and_then(|lines| usize::try_from(lines).ok())
                .unwrap_or(usize::MAX),
            limits: builder.limit_log(),
            flushed: builder.counter(
                "loki_process_cri_partial_lines_flushed",
                "Partial lines flushed before completion because max_partial_lines was exceeded",
            ),
            truncated: builder.counter(
                "loki_process_cri_lines_truncated",
                "Reassembled CRI log lines truncated at max_partial_line_size",
            ),
        }
    }
}

/// Splits a CRI line into timestamp, stream, partial flag and content.
fn parse_cri_line(line: &str) -> Option<(&str, &str, bool, &str)> {
    // Timestamps are ASCII, which needs no decoding.
    let ascii = line.bytes().take_while(u8::is_ascii_graphic).count();
    let end = ascii + line[ascii..].find(char::is_whitespace)?;
    let (time, rest) = line.split_at(end);
    let rest = rest.strip_prefix(' ')?;
    let stream = ["stdout", "stderr"]
        .into_iter()
        .find(|name| rest.starts_with(name))?;
    let rest = rest[stream.len()..].strip_prefix(' ')?;
    let (is_part, rest) = match rest.strip_prefix('P') {
        Some(rest) => (true, rest),
        None => (false, rest.strip_prefix('F').unwrap_or(rest)),
    };
    let content = rest.strip_prefix(' ').unwrap_or(rest);
    Some((time, stream, is_part, content))
}

impl PipelineStage for CriDecoder {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let mut out = Vec::with_capacity(lines.len());
        let mut flushed = 0;
        let mut truncated = 0;
        let mut blocks = pass.blocks(self.number);
        for mut line in lines {
            let mut text = std::mem::take(&mut line.entry.line);
            let Some((stamp, stream, is_part, content)) = parse_cri_line(&text) else {
                self.failures
                    .log("stage.cri", "expected the CRI log format");
                line.entry.line = text;
                out.push(line);
                continue;
            };
            self.failures.succeeded();

            let values = &mut line.extracted;
            // Later stages usually add a few more.
            values.reserve(7);
            values.set_text("flags", if is_part { "P" } else { "F" });
            values.set_text("stream", stream);
            values.set_text("content", content);
            values.set_text("time", stamp);
            if let Some(time) = time::parse_rfc3339(stamp) {
                line.entry.timestamp_nanoseconds = time;
            }
            line.set_label("stream", stream);

            let labels: &Arc<Labels> = &line.labels;
            let is_streaming = blocks.has(labels);
            if !is_part && !is_streaming {
                let prefix = text.len() - content.len();
                text.drain(..prefix);
                line.entry.line = text;
                out.push(line);
                continue;
            }

            if !is_streaming && blocks.len() >= self.lines_max {
                let message = "stage.cri split long lines; see max_partial_lines";
                self.limits.limit_reached("max_partial_lines", message);
                let ended = blocks.end_all();
                flushed += ended.len() as u64;
                out.extend(ended);
            }

            blocks.lead(&line);
            if let (Some((text, _)), Some(limit)) =
                (blocks.add(&line, "", content, PART_WAIT), self.bytes_max)
                && text.len() > limit
            {
                cut(text, limit);
                truncated += 1;
            }
            if !is_part {
                out.extend(blocks.end(labels));
            }
        }

        out.extend(blocks.due());
        pass.effects.add(&self.flushed, flushed);
        pass.effects.add(&self.truncated, truncated);
        out
    }
}
