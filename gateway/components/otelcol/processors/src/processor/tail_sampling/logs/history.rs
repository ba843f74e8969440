//! Where the logs of recent traces went, for troubleshooting. Recording only appends to a list, so
//! that it is cheap enough to be always on.

use std::collections::{BTreeMap, VecDeque};

use engine::trace_tracker::{SamplingDecision, TraceId};
use parking_lot::Mutex;

use super::{super::lookup::TraceVerdict, release::TraceRun};

/// The most runs that are retained, in about 3 MB.
const RUNS_MAX: usize = 1 << 17;

/// The runs of all tenants, oldest first.
#[derive(Default)]
pub(super) struct ReleaseHistory(Mutex<VecDeque<TraceRun>>);

impl ReleaseHistory {
    pub(super) fn add(&self, runs: &[TraceRun]) {
        let runs = &runs[runs.len().saturating_sub(RUNS_MAX)..];
        let mut history = self.0.lock();
        let excess = (history.len() + runs.len()).saturating_sub(RUNS_MAX);
        history.drain(..excess);
        history.extend(runs);
    }

    /// Returns `None` if no logs of the trace have left recently.
    pub(super) fn describe(&self, id: &TraceId) -> Option<SamplingDecision> {
        let mut outcomes: BTreeMap<(TraceVerdict, bool), u64> = BTreeMap::new();
        for run in self.0.lock().iter().filter(|run| run.id == *id) {
            *outcomes.entry((run.verdict, run.is_dropped)).or_default() += u64::from(run.lines);
        }

        let (&(least, _), _) = outcomes.first_key_value()?;
        let texts = outcomes
            .iter()
            .rev()
            .map(|(&(verdict, is_dropped), &lines)| describe_outcome(verdict, is_dropped, lines));
        Some(SamplingDecision::Logs {
            text: texts.collect::<Vec<_>>().join("; "),
            are_kept: least == TraceVerdict::Sampled,
        })
    }
}

fn describe_outcome(verdict: TraceVerdict, is_dropped: bool, lines: u64) -> String {
    let records = match lines {
        1 => "1 log record".to_owned(),
        many => format!("{many} log records"),
    };
    let cause = match verdict {
        TraceVerdict::Sampled => return format!("sent {records} to output.logs"),
        TraceVerdict::NotSampled => "the trace was not sampled or not known",
        TraceVerdict::Unconfirmed => "no decision arrived in time",
        TraceVerdict::Open => "no decision arrived in time: the trace was still open",
    };
    if is_dropped {
        format!("dropped {records}, because {cause}")
    } else {
        format!("sent {records} to other_logs_to, because {cause}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_adds_up_the_recent_runs_of_a_trace() {
        let run = |number: u8, verdict, is_dropped| TraceRun {
            id: [number; 16],
            lines: 2,
            verdict,
            is_dropped,
        };
        let history = ReleaseHistory::default();
        history.add(&[run(1, TraceVerdict::Sampled, false)]);
        history.add(&vec![run(2, TraceVerdict::Sampled, false); RUNS_MAX]);
        history.add(&[
            run(3, TraceVerdict::NotSampled, true),
            run(3, TraceVerdict::Sampled, false),
            run(3, TraceVerdict::Sampled, false),
        ]);

        assert_eq!(history.describe(&[1; 16]), None);
        let text = "sent 4 log records to output.logs; \
                    dropped 2 log records, because the trace was not sampled or not known";
        let expected = SamplingDecision::Logs {
            text: text.to_owned(),
            are_kept: false,
        };
        assert_eq!(history.describe(&[3; 16]), Some(expected));
    }
}
