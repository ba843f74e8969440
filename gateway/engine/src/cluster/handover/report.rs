//! What a node gossips about its handovers and backlogs.

use std::{collections::BTreeMap, fmt, num::ParseIntError, str::FromStr};

use crate::cluster::{
    LogHead, OrderStamp, QueueHead, Quorum, clock_order::ClockReport, epoch::LogBacklogs,
    roster::QuorumReport,
};

/// This keeps a report within the 4 KiB that members accept.
const AWAITED_NAMES_BYTES_MAX: usize = 200;

/// Members ignore a longer report.
const REPORT_BYTES_MAX: usize = 4096;

/// The length of a log head in a report. Either its epoch or its time of acceptance is 0.
const LOG_HEAD_BYTES_MAX: usize = " logs=ffffffff,fffffffffff,0,ffffffff,ffffffff".len();

/// The state of one node. As text: `RING CHANGING_SINCE GROUP:OLDEST... NAME=VALUE...`, in
/// hexadecimal, with `-` for an absent value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HandoverReport {
    /// The fingerprint of the only ring by which it may route metrics, or `None` if it routes none.
    pub(super) ring: Option<u64>,
    /// The highest [stall](super::stall) count that it has seen.
    pub(super) stalls: u64,
    /// Its current epoch, or 0 for a version without epochs.
    pub(super) epoch: u64,
    /// The lowest epoch that a handover in progress may start; otherwise the current one.
    pub(super) next_epoch: u64,
    pub(super) heads: Vec<QueueHead>,
    pub(super) log_heads: Vec<LogHead>,
    /// The oldest line in the backlogs of the absent members that it awaits, in Unix seconds.
    pub(super) absent_logs: Option<u32>,
    /// The lowest epoch of each absent member that it awaits, by writer ID. It is `u64::MAX` if only
    /// the member's logs are awaited.
    pub(super) awaited: BTreeMap<u32, u64>,
    /// The names of some of those members, for nodes that have never seen them.
    pub(super) awaited_names: Vec<String>,
    /// Whether it is running, has no backlog of metrics and gets no errors from their backends.
    /// Older versions never report this.
    pub(super) is_caught_up: bool,
    /// The last epoch in which it routed without each member that has been absent, by writer ID.
    pub(super) replaced: BTreeMap<u32, u64>,
    /// `None` for a version without a roster.
    pub(super) quorum: Option<QuorumReport>,
    pub(super) clock: ClockReport,
}

impl HandoverReport {
    /// Whether this node routes by no other ring.
    pub(super) fn agrees_on(&self, ring: u64) -> bool {
        self.ring.is_none_or(|own| own == ring)
    }

    /// Lists as many of the names as the report has space for.
    pub(super) fn set_awaited_names<'a>(&mut self, names: impl Iterator<Item = &'a String>) {
        let mut bytes = 0;
        let words = names.filter(|name| !name.contains(' '));
        let fitting = words.take_while(|name| {
            bytes += " absent=".len() + name.len();
            bytes <= AWAITED_NAMES_BYTES_MAX
        });
        self.awaited_names = fitting.cloned().collect();
    }

    pub(super) fn awaited_name(&self, writer: u32) -> Option<&String> {
        let mut names = self.awaited_names.iter();
        names.find(|name| OrderStamp::writer_id(name) == writer)
    }

    /// Describes the backlogs of logs in the space that the rest of the report leaves.
    pub(super) fn set_log_heads(&mut self, backlogs: &LogBacklogs) {
        self.log_heads.clear();
        let free_bytes = REPORT_BYTES_MAX.saturating_sub(self.to_string().len());
        self.log_heads = backlogs.summarize(free_bytes / LOG_HEAD_BYTES_MAX);
    }

    fn read_word(&mut self, word: &str) -> Option<()> {
        let parse_number = |text| u64::from_str_radix(text, 16).ok();
        let parse_entry =
            |(key, value)| Some((u32::from_str_radix(key, 16).ok()?, parse_number(value)?));

        match word.split_once('=') {
            Some(("stalls", value)) => self.stalls = parse_number(value)?,
            Some(("epoch", value)) => self.epoch = parse_number(value)?,
            Some(("next", value)) => self.next_epoch = parse_number(value)?,
            Some(("head", value)) => self.heads.push(QueueHead::parse(value)?),
            Some(("logs", value)) => self.log_heads.push(LogHead::parse(value)?),
            Some(("await_logs", value)) => self.absent_logs = parse_number(value)?.try_into().ok(),
            Some(("await", value)) => self.awaited.extend(parse_entry(value.split_once(',')?)),
            Some(("absent", name)) => self.awaited_names.push(name.to_owned()),
            Some(("caught_up", value)) => self.is_caught_up = value == "1",
            Some(("back", value)) => self.replaced.extend(parse_entry(value.split_once(',')?)),
            Some(("quorum", value)) => {
                let mut numbers = value.split(',').map(parse_number);
                self.quorum = Some(QuorumReport {
                    quorum: Quorum::from_number(numbers.next()??)?,
                    unreachable_voters: numbers.next()??,
                    live_members: numbers.next()??,
                });
            }
            Some(_) => {}
            None => self.clock.groups.extend(parse_entry(word.split_once(':')?)),
        }
        Some(())
    }
}

impl fmt::Display for HandoverReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let optional =
            |value: Option<u64>| value.map_or("-".to_owned(), |number| format!("{number:x}"));
        write!(
            formatter,
            "{} {}",
            optional(self.ring),
            optional(self.clock.changing_since)
        )?;
        for (group, oldest) in &self.clock.groups {
            write!(formatter, " {group:x}:{oldest:x}")?;
        }

        write!(
            formatter,
            " stalls={:x} epoch={:x} next={:x}",
            self.stalls, self.epoch, self.next_epoch
        )?;
        for head in &self.heads {
            write!(formatter, " head={head}")?;
        }
        for head in &self.log_heads {
            write!(formatter, " logs={head}")?;
        }
        if let Some(oldest_line) = self.absent_logs {
            write!(formatter, " await_logs={oldest_line:x}")?;
        }
        for (writer, epoch) in &self.awaited {
            write!(formatter, " await={writer:x},{epoch:x}")?;
        }
        for name in &self.awaited_names {
            write!(formatter, " absent={name}")?;
        }
        if self.is_caught_up {
            write!(formatter, " caught_up=1")?;
        }
        for (writer, epoch) in &self.replaced {
            write!(formatter, " back={writer:x},{epoch:x}")?;
        }
        if let Some(report) = self.quorum {
            let quorum = report.quorum as u8;
            write!(
                formatter,
                " quorum={quorum:x},{:x},{:x}",
                report.unreachable_voters, report.live_members
            )?;
        }
        // After a reconnection, older versions delay their handover until this reaches their epoch.
        write!(formatter, " reclaimed={:x}", u64::MAX)
    }
}

impl FromStr for HandoverReport {
    type Err = ParseIntError;

    /// Ignores words that a newer version may have added.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut words = text.split(' ');
        let mut optional = || match words.next().unwrap_or_default() {
            "-" => Ok(None),
            word => u64::from_str_radix(word, 16).map(Some),
        };
        let mut report = Self {
            ring: optional()?,
            clock: ClockReport {
                changing_since: optional()?,
                groups: BTreeMap::new(),
            },
            ..Self::default()
        };
        for word in words {
            report.read_word(word);
        }

        if report.epoch == 0 {
            report.heads = report.clock.to_heads();
        }
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        batch::QueueLocation,
        cluster::{QueueScopes, epoch::BacklogScan},
    };

    #[test]
    fn report_without_epochs_is_read() {
        let report: HandoverReport = "ab 10 future 1:7 stalls=1f".parse().unwrap();
        assert!(report.agrees_on(0xab) && !report.agrees_on(0xcd));
        assert_eq!(report.stalls, 0x1f);
        assert_eq!(
            report.heads,
            [QueueHead::unstamped(1, 7), QueueHead::open_epoch(0x10)]
        );
        "".parse::<HandoverReport>().unwrap_err();
    }

    #[test]
    fn report_of_many_queues_fits_in_gossip_and_covers_each() {
        const EPOCH: u64 = 0xfff_ffff_0000;
        let queues = (0..5000).map(|number| {
            let name = format!("otelcol.exporter.otlp.d{}/metrics/t{number}", number % 20);
            let scopes = QueueScopes::from_name(&name).unwrap();
            let head = QueueHead {
                writer: u32::MAX,
                block_scope: u32::MAX,
                depth: u64::MAX,
                ..QueueHead::unstamped(scopes.tenant, EPOCH + number)
            };
            (scopes, QueueLocation::First, head)
        });
        let scan = BacklogScan {
            open_epoch: None,
            queues: queues.collect(),
            logs: LogBacklogs::default(),
        };
        let mut report = HandoverReport {
            ring: Some(u64::MAX),
            stalls: 9,
            epoch: EPOCH,
            next_epoch: EPOCH + 1,
            heads: scan.summarize(),
            log_heads: Vec::new(),
            absent_logs: None,
            awaited: (0..8).map(|number| (u32::MAX - number, EPOCH)).collect(),
            awaited_names: Vec::new(),
            is_caught_up: true,
            replaced: (0..8).map(|number| (u32::MAX - number, EPOCH)).collect(),
            quorum: Some(QuorumReport {
                quorum: Quorum::Tie,
                unreachable_voters: 150,
                live_members: 1 << 40,
            }),
            clock: ClockReport {
                changing_since: Some(EPOCH),
                groups: BTreeMap::new(),
            },
        };
        report.clock.set_backlogs(&scan);
        report.set_awaited_names(std::iter::repeat_n(&"n".repeat(42), 8));

        let text = report.to_string();
        assert!(text.len() < 4000, "{}", text.len());
        assert_eq!(text.parse(), Ok(report.clone()));
        for (scopes, _, head) in &scan.queues {
            assert!(
                report
                    .heads
                    .iter()
                    .any(|bound| scopes.contains(bound.scope) && bound.epoch <= head.epoch)
            );
        }

        let logs = scan.queues.iter().zip(0..).map(|(queue, number)| {
            let head = LogHead {
                oldest_line: u32::MAX - 5000 + number,
                accepted: EPOCH,
                epoch: if number < 2500 { 0 } else { EPOCH },
                scope: queue.0.tenant,
                block_scope: u32::MAX,
            };
            (queue.0, QueueLocation::First, head)
        });
        let logs = LogBacklogs(logs.collect());
        let without_metrics = HandoverReport {
            epoch: EPOCH,
            ..HandoverReport::default()
        };
        for (mut report, exact_min) in [(report, 0), (without_metrics, 70)] {
            report.absent_logs = Some(u32::MAX);
            report.set_log_heads(&logs);
            let text = report.to_string();
            assert!(text.len() <= REPORT_BYTES_MAX, "{}", text.len());
            assert_eq!(text.parse(), Ok(report.clone()));
            for (index, (scopes, _, head)) in logs.0.iter().enumerate() {
                assert!(index >= exact_min || report.log_heads.contains(head));
                assert!(report.log_heads.iter().any(|bound| {
                    scopes.contains(bound.scope)
                        && bound.epoch == head.epoch
                        && bound.oldest_line <= head.oldest_line
                }));
            }
        }
    }
}
