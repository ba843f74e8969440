//! One edge, as the API, the commands and the web UI present it.

use engine::telemetry::build_info::join_version;
use serde::{Deserialize, Serialize};

use super::{
    inventory::{EdgeKey, EdgeRecord},
    listing::FleetSettings,
};
use crate::remotecfg::messages::{RevisionVerdict, TRIAL_SKIPPED};

/// One edge. Revisions are hashes, and are empty if they are unknown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeStatus {
    pub id: String,
    pub name: String,
    /// The tenants that its credentials name.
    pub login: String,
    /// Empty if no group matches.
    pub group: String,
    pub is_canary: bool,
    pub version: String,
    /// The commit that it was built from, or empty if that is unknown.
    pub commit: String,
    /// The revision that this node serves to the edge.
    pub assigned_revision: String,
    /// The revision to which the verdict applies.
    pub received_revision: String,
    pub running_revision: String,
    pub verdict: RevisionVerdict,
    pub reason: String,
    /// Its worst problem at its last poll, as `corten status` on the edge lists it.
    pub problem: String,
    /// Whether that problem delays or loses data.
    pub is_unhealthy: bool,
    /// Why its group's content is not served, if it is invalid.
    pub content_error: String,
    /// The time since its last request.
    pub last_contact_seconds: u64,
    /// Alloy reports neither its backlog nor its poll interval.
    pub queued_items: Option<u64>,
    pub poll_seconds: Option<u64>,
    pub is_silent: bool,
    /// Whether it has unregistered.
    pub has_stopped: bool,
}

impl EdgeStatus {
    pub(super) fn new(key: EdgeKey, record: EdgeRecord, settings: &FleetSettings) -> Self {
        let group = settings
            .groups
            .iter()
            .find(|group| group.name == record.poll.group);
        let assigned = group.map(|group| group.config_of(&key.id));
        let content_error = assigned
            .and_then(Result::err)
            .unwrap_or_default()
            .to_owned();
        let assigned = assigned.and_then(Result::ok);
        let (verdict, reason) = record.verdict();
        let report = record.poll.report.as_ref();
        Self {
            is_canary: assigned.is_some_and(|(_, is_canary)| is_canary),
            assigned_revision: assigned
                .map(|(config, _)| config.hash.clone())
                .unwrap_or_default(),
            running_revision: match report {
                Some(report) => report.running.clone(),
                None if verdict == RevisionVerdict::Loaded => record.poll.received.clone(),
                None => String::new(),
            },
            verdict,
            reason: reason.to_owned(),
            problem: report
                .map(|report| report.problem.clone())
                .unwrap_or_default(),
            is_unhealthy: report.is_some_and(|report| report.is_unhealthy),
            content_error,
            last_contact_seconds: record.age().as_secs(),
            queued_items: report.map(|report| report.queued_items),
            poll_seconds: report.map(|report| report.poll_seconds),
            is_silent: !record.has_stopped && record.is_silent(settings.silent_after),
            has_stopped: record.has_stopped,
            id: key.id,
            login: key.login,
            name: record.name,
            group: record.poll.group,
            version: record.poll.version,
            commit: report
                .map(|report| report.commit.clone())
                .unwrap_or_default(),
            received_revision: record.poll.received,
        }
    }

    /// Its version, with its commit if that is known.
    pub fn full_version(&self) -> String {
        join_version(&self.version, &self.commit)
    }

    /// One word for the edge's state, as in the `state` label.
    pub fn state(&self) -> &'static str {
        let has_fetched = self.received_revision == self.assigned_revision;
        match self.verdict {
            _ if self.has_stopped => "stopped",
            _ if self.is_silent => "silent",
            _ if self.group.is_empty() => "unmatched",
            _ if !self.content_error.is_empty() => "failed",
            RevisionVerdict::Failed if has_fetched => "failed",
            _ if self.is_unhealthy => "unhealthy",
            _ if !has_fetched => "pending",
            RevisionVerdict::Loaded | RevisionVerdict::Unreported => "unverified",
            verdict => verdict.describe(),
        }
    }

    /// Whether an alert covers its state.
    pub fn needs_attention(&self) -> bool {
        matches!(
            self.state(),
            "failed" | "silent" | "unhealthy" | "unmatched"
        )
    }

    /// Sorts problems first, then canaries, and then the largest backlogs.
    pub fn display_order(&self) -> impl Ord + use<> {
        std::cmp::Reverse((
            self.needs_attention(),
            matches!(self.state(), "pending" | "inconclusive"),
            !self.problem.is_empty(),
            self.is_canary,
            // By order of magnitude, so that ordinary rows keep their places.
            (self.queued_items.unwrap_or(0) / 10_000).checked_ilog10(),
        ))
    }

    /// Whether it has loaded a rollback, or content that requests no trial.
    pub fn has_skipped_trial(&self) -> bool {
        self.verdict == RevisionVerdict::Loaded && self.reason.starts_with(TRIAL_SKIPPED)
    }

    /// The current health and the verdict, with their reasons.
    pub fn describe(&self) -> String {
        let verdict = if self.group.is_empty() {
            "no group matches its login and attributes".to_owned()
        } else if !self.content_error.is_empty() {
            format!("failed: {}", self.content_error)
        } else if self.received_revision != self.assigned_revision {
            format!("pending: has not fetched {}", self.assigned_revision)
        } else if self.reason.is_empty() {
            self.verdict.describe().to_owned()
        } else {
            format!("{}: {}", self.verdict.describe(), self.reason)
        };
        if self.has_stopped || self.is_silent {
            format!("{}; {verdict}", self.state())
        } else if self.is_unhealthy {
            format!("unhealthy: {}; revision {verdict}", self.problem)
        } else if !self.problem.is_empty() && !self.reason.contains(&self.problem) {
            format!("warning: {}; revision {verdict}", self.problem)
        } else {
            verdict
        }
    }
}
