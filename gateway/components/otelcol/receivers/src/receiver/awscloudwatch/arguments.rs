//! The arguments of `otelcol.receiver.awscloudwatch`.

use std::time::Duration;

use otelcol_shared::{AuthHandler, DebugMetrics, OutputBlock};
use support::{ArgumentError, blocks::http_client, clock};

/// Arguments of `otelcol.receiver.awscloudwatch`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct Arguments {
    /// The AWS region to read from.
    #[attr]
    pub(super) region: String,
    /// URL of the instance metadata service. Defaults to `AWS_EC2_METADATA_SERVICE_ENDPOINT`.
    #[attr(default)]
    pub(super) imds_endpoint: String,
    /// Profile in the shared AWS configuration files. Defaults to `AWS_PROFILE`.
    #[attr(default)]
    pub(super) profile: String,
    /// The handler of an `otelcol.storage.file` component.
    #[attr(
        unused = "checkpoints are stored in the WAL; set start_from to skip the events that Alloy has read"
    )]
    storage: Option<AuthHandler>,
    /// Configures which events to read, and how often.
    #[block]
    pub(super) logs: Option<LogsBlock>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// Where to send the logs.
    #[block]
    pub(super) output: OutputBlock,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if !self.imds_endpoint.is_empty() {
            http_client::url(&self.imds_endpoint)
                .map_err(|error| ArgumentError::new("imds_endpoint", error))?;
        }
        require(!self.region.is_empty(), "region", "must not be empty")
    }
}

fn require(is_valid: bool, argument: &'static str, message: &str) -> Result<(), ArgumentError> {
    if is_valid {
        Ok(())
    } else {
        Err(ArgumentError::new(argument, message))
    }
}

/// Which events to read, and how often.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct LogsBlock {
    /// Minimum age of an event before it is read, so that earlier events have time to arrive.
    /// Defaults to twice `poll_interval`. Alloy behaves like `"0s"`.
    #[attr]
    pub(super) delay: Option<Duration>,
    /// How far in the past to start without a checkpoint. Without it and `start_from`, all stored
    /// events are read.
    #[attr(default = "0s")]
    pub(super) initial_lookback: Duration,
    /// Maximum number of events in one response.
    #[attr(default = 1000)]
    pub(super) max_events_per_request: u16,
    /// How much of the time that earlier polls covered is read again to find late events. It covers
    /// at most 20,000 events per group or stream filter; `"0s"` disables it. Specific to Corten.
    #[attr(default = "15m")]
    pub(super) overlap: Duration,
    /// How often to poll for new events.
    #[attr(default = "1m")]
    pub(super) poll_interval: Duration,
    /// The RFC 3339 time of the oldest event to read.
    #[attr(default)]
    pub(super) start_from: String,
    /// The log groups to read. Defaults to all.
    #[block]
    pub(super) groups: Option<GroupsBlock>,
}

impl Default for LogsBlock {
    fn default() -> Self {
        Self {
            delay: None,
            initial_lookback: Duration::ZERO,
            max_events_per_request: 1000,
            overlap: Duration::from_secs(15 * 60),
            poll_interval: Duration::from_secs(60),
            start_from: String::new(),
            groups: None,
        }
    }
}

impl LogsBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if !self.start_from.is_empty() {
            require(
                clock::of_rfc3339(&self.start_from).is_some(),
                "start_from",
                "must be an RFC 3339 time, such as \"2026-01-02T03:04:05Z\"",
            )?;
            require(
                self.initial_lookback.is_zero(),
                "start_from",
                "and initial_lookback are mutually exclusive; set only one",
            )?;
        }
        require(
            (1..=10_000).contains(&self.max_events_per_request),
            "max_events_per_request",
            "must be between 1 and 10000",
        )?;
        require(
            self.poll_interval >= Duration::from_secs(1),
            "poll_interval",
            "must be at least 1s",
        )
    }
}

/// The log groups to read.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct GroupsBlock {
    /// Lists the log groups before each poll.
    #[block]
    pub(super) autodiscover: Option<AutodiscoverBlock>,
    /// A log group to read.
    #[block]
    pub(super) named: Vec<NamedGroupBlock>,
}

impl GroupsBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        require(
            self.autodiscover.is_none() || self.named.is_empty(),
            "autodiscover",
            "and named are mutually exclusive; set only one",
        )
    }
}

/// Which log groups to discover.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct AutodiscoverBlock {
    /// Maximum number of log groups. By default, there is no limit. Alloy's default is 50.
    #[attr]
    pub(super) limit: Option<usize>,
    /// The prefix of the log group names.
    #[attr(default)]
    pub(super) prefix: String,
    /// The streams to read in each group.
    #[block]
    pub(super) streams: Option<StreamsBlock>,
}

impl AutodiscoverBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        require(self.limit != Some(0), "limit", "must be greater than 0")
    }
}

/// A log group to read.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct NamedGroupBlock {
    /// The name of the log group.
    #[attr]
    pub(super) group_name: String,
    #[squash]
    pub(super) streams: StreamsBlock,
}

/// The streams to read.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub(super) struct StreamsBlock {
    /// Names of the streams to read. Without it and `prefixes`, all streams are read.
    #[attr(default)]
    pub(super) names: Vec<String>,
    /// Prefixes of the streams to read. Each name and prefix has its own checkpoint and requests.
    #[attr(default)]
    pub(super) prefixes: Vec<String>,
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn omitted_blocks_equal_empty_ones() {
        assert_eq!(decode::<LogsBlock>("").unwrap(), LogsBlock::default());
        assert_eq!(
            decode::<AutodiscoverBlock>("").unwrap(),
            AutodiscoverBlock::default()
        );
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, cause) in [
            ("start_from = \"today\"", "RFC 3339"),
            ("poll_interval = \"1ms\"", "at least 1s"),
            ("max_events_per_request = 10001", "between 1 and 10000"),
            (
                "groups {\nautodiscover { }\nnamed { group_name = \"a\" }\n}",
                "mutually exclusive",
            ),
        ] {
            let error = decode::<LogsBlock>(text).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
