//! Configures the level and format of Corten's own logs, and their destinations in addition to
//! standard error.
//!
//! ```alloy
//! logging {
//!     level  = "info"
//!     format = "json"
//! }
//! ```

use std::sync::Arc;

use engine::{
    batch::{Labels, LokiEntry, LokiPayload, LokiStream, Payload},
    graph::{self, ComponentContext, ComponentError},
    telemetry::{InternalLogLine, LogFormat, LogLevel, LogSettings, LogSubscription, SERVICE_NAME},
};
use support::receivers::loki::{LogsReceiver, fanout};
use tokio_util::sync::CancellationToken;

use crate::self_telemetry::SelfTelemetryForwarder;

/// Maximum number of lines per forwarded batch.
const LINES_AT_ONCE: usize = 512;

/// The label that identifies the source of the lines.
const LABEL: &str = "component";

/// The `logging` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The minimum level to log.
    #[attr(default = "info")]
    level: LogLevel,
    /// The log line format.
    #[attr(default = "logfmt")]
    format: LogFormat,
    /// The primary log destination. Only `stderr` is supported; `windows_event_log` is not, because
    /// Corten does not run on Windows.
    #[attr(default = "stderr")]
    destination: LogDestination,
    /// Receivers that also get the log lines, as a stream with the label `component="corten"`.
    #[attr(default)]
    write_to: Vec<LogsReceiver>,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq)]
enum LogDestination {
    #[keyword("stderr")]
    StandardError,
}

/// Applies the log settings while it runs.
#[derive(Debug)]
pub struct Component {
    settings: LogSettings,
    ctx: ComponentContext,
    own: SelfTelemetryForwarder,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let Arguments {
            level,
            format,
            destination: LogDestination::StandardError,
            write_to,
        } = arguments;
        Ok(Self {
            settings: LogSettings { level, format },
            own: SelfTelemetryForwarder::new(&ctx, fanout(&write_to).for_component(&ctx)),
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let logs = self.ctx.services().logs();
        logs.apply(self.settings);
        if self.own.is_empty() {
            stop.cancelled().await;
        } else {
            self.forward(&logs.lines().subscribe(), &stop).await;
        }
        logs.apply(LogSettings::default());
        Ok(())
    }
}

impl Component {
    /// Forwards lines until stopped, then flushes the remaining ones.
    async fn forward(&self, wanted: &LogSubscription, stop: &CancellationToken) {
        loop {
            let lines = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                lines = wanted.take(LINES_AT_ONCE) => lines,
            };
            if lines.is_empty() {
                // Another subscriber has taken over.
                return stop.cancelled().await;
            }
            self.forward_once(wanted, lines, stop).await;
        }
        let rest = wanted.rest();
        if !rest.is_empty() {
            self.forward_once(wanted, rest, stop).await;
        }
    }

    async fn forward_once(
        &self,
        wanted: &LogSubscription,
        lines: Vec<InternalLogLine>,
        stop: &CancellationToken,
    ) {
        let count = lines.len();
        if !self.own.forward(to_payload(lines), stop).await {
            wanted.lose(count);
        }
    }
}

fn to_payload(lines: Vec<InternalLogLine>) -> Payload {
    let entry = |line: InternalLogLine| LokiEntry {
        timestamp_nanoseconds: line.time_nanoseconds,
        line: line.text,
        metadata: Vec::new(),
    };
    Payload::Loki(LokiPayload::new(vec![LokiStream {
        labels: Labels::from_iter([(LABEL, SERVICE_NAME)]),
        entries: lines.into_iter().map(entry).collect(),
    }]))
}
