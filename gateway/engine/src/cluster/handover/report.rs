//! What a node gossips about its handovers and backlogs.

use std::{collections::BTreeMap, fmt, num::ParseIntError, str::FromStr};

use crate::cluster::{
    LogHead, OrderStamp, QueueHead, Quorum, epoch::LogBacklogs, roster::QuorumReport,
};

/// This keeps a report within the 4 KiB that members accept.
const AWAITED_NAMES_BYTES_MAX: usize = 200;

/// Members ignore a longer report.
const REPORT_BYTES_MAX: usize = 4096;

/// The length of a log head in a report. Either its epoch or its time of acceptance is 0.
const LOG_HEAD_BYTES_MAX: usize = " logs=ffffffff,fffffffffff,0,ffffffff,ffffffff".len();

/// The space that the backlogs of absent members leave for a node's own, which can be combined by
/// destination.
const OWN_LOG_HEADS_BYTES_MIN: usize = 10 * LOG_HEAD_BYTES_MAX;

/// The state of one node. As text: `RING - NAME=VALUE...`, in hexadecimal, with `-` for no ring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HandoverReport {
    /// The fingerprint of the only ring by which it may route metrics, or `None` if it routes none.
    pub(super) ring: Option<u64>,
    /// The highest [stall](super::stall) count that it has seen.
    pub(super) stalls: u64,
    /// Its current epoch.
    pub(super) epoch: u64,
    /// The lowest epoch that a handover in progress may start; otherwise the current one.
    pub(super) next_epoch: u64,
    pub(super) heads: Vec<QueueHead>,
    pub(super) log_heads: Vec<LogHead>,
    /// The oldest line in the backlogs of the absent members that it awaits, in Unix seconds.
    pub(super) absent_logs: Option<u32>,
    /// Those backlogs by writer ID, without epochs and times of acceptance. `absent_logs` stands for
    /// the backlogs of a member that has no entry.
    pub(super) absent_log_heads: BTreeMap<u32, Vec<LogHead>>,
    /// The lowest epoch of each absent member that it awaits, by writer ID. It is `u64::MAX` if only
    /// the member's logs are awaited.
    pub(super) awaited: BTreeMap<u32, u64>,
    /// The names of some of those members, for nodes that have never seen them.
    pub(super) awaited_names: Vec<String>,
    /// Whether it is running, has no backlog of metrics and gets no errors from their backends.
    pub(super) is_caught_up: bool,
    /// The last epoch in which it routed without each member that has been absent, by writer ID.
    /// A member that has detected no stall or partition learns from this that it must rejoin.
    pub(super) replaced: BTreeMap<u32, u64>,
    /// `None` before the first round of its handover task.
    pub(super) quorum: Option<QuorumReport>,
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

    /// Describes this node's backlogs of logs, and those of `absent` members, in the space that the rest
    /// of the report leaves.
    pub(super) fn set_log_heads(
        &mut self,
        backlogs: &LogBacklogs,
        absent: BTreeMap<u32, Vec<LogHead>>,
    ) {
        self.log_heads.clear();
        self.absent_log_heads = absent;
        if self.to_string().len() + OWN_LOG_HEADS_BYTES_MIN > REPORT_BYTES_MAX {
            self.absent_log_heads.clear();
        }
        let free_bytes = REPORT_BYTES_MAX.saturating_sub(self.to_string().len());
        self.log_heads = backlogs.summarize(free_bytes / LOG_HEAD_BYTES_MAX);
    }

    fn read_word(&mut self, word: &str) -> Option<()> {
        let parse_number = |text| u64::from_str_radix(text, 16).ok();
        let parse_entry =
            |(key, value)| Some((u32::from_str_radix(key, 16).ok()?, parse_number(value)?));

        let (name, value) = word.split_once('=')?;
        match name {
            "stalls" => self.stalls = parse_number(value)?,
            "epoch" => self.epoch = parse_number(value)?,
            "next" => self.next_epoch = parse_number(value)?,
            "head" => self.heads.push(QueueHead::parse(value)?),
            "logs" => self.log_heads.push(LogHead::parse(value)?),
            "await_logs" => self.absent_logs = parse_number(value)?.try_into().ok(),
            "absent_logs" => {
                let mut fields = value.split(';');
                let writer = u32::from_str_radix(fields.next()?, 16).ok()?;
                let heads = fields.map(parse_absent_head).collect::<Option<_>>()?;
                self.absent_log_heads.insert(writer, heads);
            }
            "await" => self.awaited.extend(parse_entry(value.split_once(',')?)),
            "absent" => self.awaited_names.push(value.to_owned()),
            "caught_up" => self.is_caught_up = value == "1",
            "back" => self.replaced.extend(parse_entry(value.split_once(',')?)),
            "quorum" => {
                let mut numbers = value.split(',').map(parse_number);
                self.quorum = Some(QuorumReport {
                    quorum: Quorum::from_number(numbers.next()??)?,
                    unreachable_voters: numbers.next()??,
                    live_members: numbers.next()??,
                });
            }
            _ => {}
        }
        Some(())
    }
}

/// Reads `OLDEST_LINE,SCOPE,BLOCK_SCOPE`.
fn parse_absent_head(text: &str) -> Option<LogHead> {
    let mut fields = text.split(',');
    let mut next_field = || u32::from_str_radix(fields.next()?, 16).ok();
    Some(LogHead {
        oldest_line: next_field()?,
        scope: next_field()?,
        block_scope: next_field()?,
        ..LogHead::default()
    })
}

impl fmt::Display for HandoverReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ring {
            Some(ring) => write!(formatter, "{ring:x}")?,
            None => write!(formatter, "-")?,
        }
        // A 0.3.0 node ignores a report, and so its backlogs, unless the second word is `-` or a number.
        write!(formatter, " -")?;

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
        for (writer, heads) in &self.absent_log_heads {
            write!(formatter, " absent_logs={writer:x}")?;
            for head in heads {
                write!(
                    formatter,
                    ";{:x},{:x},{:x}",
                    head.oldest_line, head.scope, head.block_scope
                )?;
            }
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
        Ok(())
    }
}

impl FromStr for HandoverReport {
    type Err = ParseIntError;

    /// Ignores unknown words, which other versions may write.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut words = text.split(' ');
        let ring = match words.next().unwrap_or_default() {
            "-" => None,
            word => Some(u64::from_str_radix(word, 16)?),
        };
        let mut report = Self {
            ring,
            ..Self::default()
        };
        for word in words {
            report.read_word(word);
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
    fn report_of_0_3_0_is_read_and_written_in_a_form_that_it_parses() {
        let words = "stalls=1f epoch=9 next=a head=8,7,1,2,0,0,0 back=5,6 quorum=3,0,c";
        let text = format!("ab 10 1:7 {words} reclaimed=ffffffffffffffff");
        let report: HandoverReport = text.parse().unwrap();
        assert!(report.agrees_on(0xab) && !report.agrees_on(0xcd));
        assert_eq!(report.to_string(), format!("ab - {words}"));

        let stopped = HandoverReport::default().to_string();
        assert_eq!(stopped, "- - stalls=0 epoch=0 next=0");
        "".parse::<HandoverReport>().unwrap_err();
    }

    #[test]
    fn backlogs_of_absent_members_are_relayed_if_they_fit() {
        let head = LogHead {
            oldest_line: u32::MAX,
            scope: u32::MAX - 1,
            block_scope: u32::MAX - 2,
            ..LogHead::default()
        };
        let one_report = REPORT_BYTES_MAX / LOG_HEAD_BYTES_MAX;
        for (heads, members) in [(one_report, 2), (2 * one_report, 0)] {
            let mut report = HandoverReport::default();
            let absent = [(1, vec![head; heads]), (2, Vec::new())];
            report.set_log_heads(&LogBacklogs::default(), absent.into());
            assert_eq!(report.absent_log_heads.len(), members);
            assert_eq!(report.to_string().parse(), Ok(report));
        }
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
            absent_log_heads: BTreeMap::new(),
            awaited: (0..8).map(|number| (u32::MAX - number, EPOCH)).collect(),
            awaited_names: Vec::new(),
            is_caught_up: true,
            replaced: (0..8).map(|number| (u32::MAX - number, EPOCH)).collect(),
            quorum: Some(QuorumReport {
                quorum: Quorum::Tie,
                unreachable_voters: 150,
                live_members: 1 << 40,
            }),
        };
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
            report.set_log_heads(&logs, BTreeMap::new());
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
