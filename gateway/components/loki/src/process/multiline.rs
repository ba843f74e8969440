//! `stage.multiline`: joins multiple lines into one entry.

use std::time::Duration;

use engine::graph::ComponentError;
use regex::Regex;
use support::{ArgumentError, rate_limited_log::RateLimitedLog};

use super::{
    line::PipelineLine,
    stage::{PipelinePass, PipelineStage, StageBuilder, compile_regex},
};

/// Without `max_lines`, a block ends once it has this many lines and [`BLOCK_BYTES`].
const BLOCK_LINES: u64 = 128;

/// Above the deepest stack trace of a JVM, and below the longest line that Loki accepts by default.
const BLOCK_BYTES: usize = 192 << 10;

/// Joins multiple lines, such as a stack trace, into one entry.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MultilineStage {
    /// Regular expression that matches the first line of a block.
    #[attr]
    firstline: String,
    /// Maximum number of lines in a block. By default, a block ends once it has both 128 lines and
    /// 192 KiB. Alloy's default is 128.
    #[attr]
    max_lines: Option<u64>,
    /// How long after its last line a block is flushed. Other streams are not delayed.
    #[attr(default = "3s")]
    max_wait_time: Duration,
    /// Whether to strip trailing newlines from each line.
    #[attr(default = true)]
    trim_newlines: bool,
}

pub(super) struct MultilineJoiner {
    number: usize,
    first: Regex,
    lines_max: Option<u64>,
    limits: RateLimitedLog,
    wait: Duration,
    trims: bool,
}

impl MultilineStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.firstline.is_empty() {
            return Err(ArgumentError::new("firstline", "must not be empty"));
        }
        if self.max_wait_time.is_zero() {
            return Err(ArgumentError::new(
                "max_wait_time",
                "must be greater than 0",
            ));
        }
        let compiled = compile_regex(&self.firstline);
        compiled
            .map(drop)
            .map_err(|error| ArgumentError::new("firstline", error))
    }

    /// # Errors
    /// Fails if the regular expression is invalid.
    pub(super) fn build(
        &self,
        builder: &mut StageBuilder,
    ) -> Result<MultilineJoiner, ComponentError> {
        Ok(MultilineJoiner {
            number: builder.joins(),
            first: compile_regex(&self.firstline)?,
            lines_max: self.max_lines,
            limits: builder.limit_log(),
            wait: self.max_wait_time,
            trims: self.trim_newlines,
        })
    }
}

impl MultilineJoiner {
    fn is_full(&self, text: &str, lines: u64) -> bool {
        match self.lines_max {
            Some(lines_max) => lines == lines_max,
            None => lines >= BLOCK_LINES && text.len() >= BLOCK_BYTES,
        }
    }
}

impl PipelineStage for MultilineJoiner {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let mut out = Vec::with_capacity(lines.len());
        let mut blocks = pass.blocks(self.number);
        for line in lines {
            if self.first.is_match(&line.entry.line) {
                out.extend(blocks.cut(&line.labels));
                blocks.lead(&line);
            }
            let text = if self.trims {
                line.entry.line.trim_end_matches(['\r', '\n'])
            } else {
                &line.entry.line
            };
            match blocks.add(&line, "\n", text, self.wait) {
                // The stream has no open block.
                None => out.push(line),
                Some((text, lines)) if self.is_full(text, lines) => {
                    self.limits.limit_reached(
                        "max_lines",
                        format_args!(
                            "stage.multiline ended an entry after {lines} lines; see max_lines"
                        ),
                    );
                    out.extend(blocks.cut(&line.labels));
                }
                Some(_) => {}
            }
        }
        out.extend(blocks.due());
        out
    }
}
