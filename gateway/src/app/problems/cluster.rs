//! Lists the problems of the cluster, as this node sees it.

use std::cmp::Reverse;

use ui::units;

use crate::{
    cluster::ClusterStatus,
    services::{NodeProblem, ProblemKind, ProblemSeverity},
};

/// Returns the problems, worst first. A node that `is_starting` may not have found its peers yet.
pub(super) fn list_cluster_problems(status: &ClusterStatus, is_starting: bool) -> Vec<NodeProblem> {
    use ProblemSeverity::{Starting, Unhealthy, Warning};

    let mut problems = Vec::new();
    let mut add = |severity, subject: &str, message: &str| {
        problems
            .push(NodeProblem::new(ProblemKind::Cluster, severity, message).with_subject(subject));
    };
    let isolation = if is_starting { Starting } else { Unhealthy };

    if let Some(fault) = &status.gossip_fault {
        add(
            Unhealthy,
            "gossip",
            &format!("gossip is down on this node: {fault}"),
        );
    }
    if status.minority {
        let fallback = "no quorum: this node sees half of the known members or fewer";
        add(
            isolation,
            "quorum",
            status.quorum_problem.as_deref().unwrap_or(fallback),
        );
    }
    if !status.missing.is_empty() {
        add(isolation, "missing", &describe_missing(status));
    }
    if !status.admitted {
        add(
            isolation,
            "size",
            "the cluster is too small; scraping is paused (--cluster.wait-for-size)",
        );
    }
    if status.superseded {
        add(
            Unhealthy,
            "superseded",
            "a newer process with this node's name has taken over its shard",
        );
    }
    if !status.conflicts.is_empty() {
        let names = status.conflicts.join(", ");
        add(
            Unhealthy,
            "conflicts",
            &format!("names used by more than one live member: {names}"),
        );
    }
    if let count @ 1.. = status.left_out {
        add(
            Unhealthy,
            "size limit",
            &format!("{count} members exceed the cluster size limit and are assigned no work"),
        );
    }
    for message in &status.member_problems {
        add(Unhealthy, without_details(message), message);
    }
    if !status.configurations.is_empty() {
        let hashes = status.configurations.join(", ");
        add(
            Warning,
            "configurations",
            &format!(
                "members run different configurations, which is expected during a rollout: {hashes}"
            ),
        );
    }
    for message in status.zones.iter().flat_map(|zones| &zones.warnings) {
        add(Warning, without_details(message), message);
    }

    problems.sort_by_key(|problem| Reverse(problem.severity));
    problems
}

/// The part of a message before its cause or counts, which can change while the problem lasts.
fn without_details(message: &str) -> &str {
    message.split([':', '(']).next().unwrap_or_default()
}

/// A member may have accepted more data since its last report.
fn describe_missing(status: &ClusterStatus) -> String {
    let members = status
        .missing
        .iter()
        .map(|name| match status.missing_pending_bytes.get(name) {
            Some(bytes) => format!(
                "{name} (its last known backlog is {})",
                units::bytes(*bytes)
            ),
            None => format!("{name} (its backlog is unknown)"),
        });
    format!(
        "unreachable members: {}; keep a member's disk until it restarts or its WAL is adopted, \
         and run `corten cluster forget` if it is permanently gone",
        Vec::from_iter(members).join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn severities(status: &ClusterStatus, is_starting: bool) -> Vec<ProblemSeverity> {
        list_cluster_problems(status, is_starting)
            .iter()
            .map(|problem| problem.severity)
            .collect()
    }

    #[test]
    fn rollout_is_only_a_warning() {
        let status = ClusterStatus {
            admitted: true,
            configurations: vec!["a".into(), "b".into()],
            ..ClusterStatus::default()
        };
        assert_eq!(severities(&status, false), [ProblemSeverity::Warning]);
    }

    #[test]
    fn isolated_node_is_unhealthy_unless_it_is_starting() {
        let status = ClusterStatus {
            minority: true,
            missing: vec!["b".into()],
            ..ClusterStatus::default()
        };
        assert_eq!(severities(&status, true), [ProblemSeverity::Starting; 3]);
        assert_eq!(severities(&status, false), [ProblemSeverity::Unhealthy; 3]);
    }
}
