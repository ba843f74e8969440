//! Adds up the overviews, pipelines and queues of cluster members.

use std::collections::BTreeMap;

use ui::{
    DestinationAccount, DisplayState, HealthProblem, OverviewPage, PageSelection, PipelineNode,
    QueueRow, SignalFlow, TimeSeries,
};

use super::overview::add_reasons;
use crate::cluster::ClusterStatus;

/// Returns the overview of all `nodes`, given the `status` of the cluster after they were queried.
pub(super) fn sum_nodes(
    mut nodes: BTreeMap<String, OverviewPage>,
    status: &ClusterStatus,
    selection: PageSelection,
) -> OverviewPage {
    let mut total = OverviewPage::default();
    let has_several = nodes.len() + selection.unreachable.len() > 1;
    let own = status.peers.iter().find(|peer| peer.is_self);
    if has_several {
        total.pipeline_problems =
            take_node_problems(&mut nodes, |node| &mut node.pipeline_problems);
        total.warnings = take_node_problems(&mut nodes, |node| &mut node.warnings);
    }
    for (name, mut node) in nodes {
        for problem in node
            .pipeline_problems
            .iter_mut()
            .chain(&mut node.behind)
            .chain(&mut node.parked)
            .chain(&mut node.losses)
            .chain(&mut node.refusals)
            .chain(&mut node.targets_down)
            .chain(&mut node.warnings)
        {
            problem.node = Some(name.clone()).filter(|name| !name.is_empty());
            if has_several {
                problem.message = format!("{name}: {}", problem.message);
            }
        }
        if own.is_some_and(|own| own.name == name) || total.members.is_none() {
            total.members = node.members;
        }
        if node.dead_letters > 0 && has_several {
            total.dead_letter_nodes.push(name);
        }
        add_node(&mut total, node);
    }
    total.pipeline_problems = group_outages(total.pipeline_problems);

    // Joining and leaving members may not respond. Missing and withdrawn ones are already listed.
    let silent = selection.unreachable.iter().filter(|name| {
        status
            .peers
            .iter()
            .any(|peer| peer.name == **name && peer.state == "participant")
    });
    total
        .pipeline_problems
        .extend(silent.map(|name| HealthProblem {
            state: DisplayState::Bad,
            message: format!("{name} is unreachable, or did not report its totals"),
            ..HealthProblem::default()
        }));
    total
        .pipeline_problems
        .sort_by_key(|problem| std::cmp::Reverse(problem.state));
    total.selection = selection;
    total
}

/// Removes the problems without a component from a section, and returns each once with the members
/// that report it. All members report most problems of the cluster.
fn take_node_problems(
    nodes: &mut BTreeMap<String, OverviewPage>,
    section: fn(&mut OverviewPage) -> &mut Vec<HealthProblem>,
) -> Vec<HealthProblem> {
    let mut distinct: Vec<(HealthProblem, Vec<&str>)> = Vec::new();
    for (name, node) in nodes {
        for problem in section(node).extract_if(.., |problem| problem.component.is_none()) {
            match distinct
                .iter_mut()
                .find(|(known, _)| known.message == problem.message && known.state == problem.state)
            {
                Some((_, names)) => names.push(name),
                None => distinct.push((problem, vec![name.as_str()])),
            }
        }
    }
    let problems = distinct.into_iter().map(|(problem, names)| HealthProblem {
        message: format!("{}: {}", names.join(", "), problem.message),
        ..problem
    });
    problems.collect()
}

/// Lists a failing destination once for all members that have the same error for the same tenants.
fn group_outages(problems: Vec<HealthProblem>) -> Vec<HealthProblem> {
    let mut groups: Vec<(HealthProblem, Vec<String>)> = Vec::new();
    let mut indexes = BTreeMap::new();
    for problem in problems {
        let index = match outage_cause(&problem) {
            Some(cause) => *indexes
                .entry((problem.component.clone(), cause.to_owned()))
                .or_insert(groups.len()),
            None => groups.len(),
        };
        match groups.get_mut(index) {
            Some((_, others)) => others.extend(problem.node),
            None => groups.push((problem, Vec::new())),
        }
    }
    let with_others = |(mut problem, others): (HealthProblem, Vec<String>)| {
        if !others.is_empty() {
            problem.message += &format!("; the same error on {}", others.join(", "));
        }
        problem
    };
    groups.into_iter().map(with_others).collect()
}

/// Returns the message of a failing destination without the member and its backlog.
fn outage_cause(problem: &HealthProblem) -> Option<&str> {
    let message = problem.message.strip_prefix(problem.node.as_deref()?)?;
    let (cause, _) = message.rsplit_once(" items queued)")?;
    let cause = cause.trim_end_matches(|character: char| character.is_ascii_digit());
    (problem.state == DisplayState::Waiting).then_some(cause)
}

fn add_node(total: &mut OverviewPage, node: OverviewPage) {
    total.pipeline_problems.extend(node.pipeline_problems);
    total.behind.extend(node.behind);
    total.parked.extend(node.parked);
    total.targets_down.extend(node.targets_down);
    total.warnings.extend(node.warnings);
    total.losses.extend(node.losses);
    total.refusals.extend(node.refusals);
    total.has_undated_loss |= node.has_undated_loss;
    total.components += node.components;
    total.dead_letters += node.dead_letters;
    total.interval = node.interval;

    let capacity = &mut total.room;
    capacity.owed += node.room.owed;
    capacity.free = capacity
        .free
        .into_iter()
        .chain(node.room.free)
        .reduce(u64::saturating_add);
    // Disks are not shared, so the first one to fill up limits the cluster.
    if node
        .room
        .lasts
        .is_some_and(|lasts| capacity.lasts.is_none_or(|shortest| lasts < shortest))
    {
        capacity.lasts = node.room.lasts;
        capacity.limit = node.room.limit;
    }

    for flow in node.flows {
        match total.flows.iter_mut().find(|sum| sum.signal == flow.signal) {
            Some(sum) => add_flow(sum, flow),
            None => total.flows.push(flow),
        }
    }

    for account in node.accounts {
        let mut sums = total.accounts.iter_mut();
        match sums
            .find(|sum| sum.destination == account.destination && sum.signal == account.signal)
        {
            Some(sum) => add_account(sum, account),
            None => total.accounts.push(account),
        }
    }
}

/// Aligns the histories at their ends, because nodes start at different times.
fn add_flow(sum: &mut SignalFlow, flow: SignalFlow) {
    let add_history = |sum: &mut TimeSeries, mut more: TimeSeries| {
        if more.0.len() > sum.0.len() {
            std::mem::swap(sum, &mut more);
        }
        for (sum, more) in sum.0.iter_mut().rev().zip(more.0.iter().rev()) {
            *sum += more;
        }
    };
    add_history(&mut sum.received, flow.received);
    add_history(&mut sum.delivered, flow.delivered);
    add_history(&mut sum.queued, flow.queued);
    add_history(&mut sum.refused, flow.refused);
    add_history(&mut sum.lost, flow.lost);
}

fn add_account(sum: &mut DestinationAccount, account: DestinationAccount) {
    sum.accepted += account.accepted;
    sum.delivered += account.delivered;
    sum.queued += account.queued;
    add_reasons(&mut sum.dropped, &account.dropped.into_iter().collect());
    add_reasons(
        &mut sum.dead_lettered,
        &account.dead_lettered.into_iter().collect(),
    );
}

/// Adds up each component's figures, and keeps its worst state. Returns `None` if no member has
/// the module.
pub(super) fn sum_pipelines(
    members: BTreeMap<String, Option<Vec<PipelineNode>>>,
) -> Option<Vec<PipelineNode>> {
    let has_several = members.len() > 1;
    let exists = members.values().any(Option::is_some);
    let mut totals: Vec<PipelineNode> = Vec::new();
    let mut indexes = BTreeMap::new();
    for (name, components) in members {
        for mut component in components.into_iter().flatten() {
            if has_several {
                component.message = format!("{name}: {}", component.message);
            }
            let index = *indexes.entry(component.id.clone()).or_insert(totals.len());
            match totals.get_mut(index) {
                Some(sum) => add_component(sum, component),
                None => totals.push(component),
            }
        }
    }
    exists.then_some(totals)
}

fn add_component(sum: &mut PipelineNode, component: PipelineNode) {
    sum.rate = sum
        .rate
        .into_iter()
        .chain(component.rate)
        .reduce(|a, b| a + b);
    sum.dropped += component.dropped;
    // Members discover the same targets, and shard them only when they scrape.
    sum.targets = sum.targets.max(component.targets);
    if component.state > sum.state {
        sum.state = component.state;
        sum.message = component.message;
    }
}

/// Adds up the queues of members. With `has_several`, each state names its member.
pub(super) fn sum_member_queues(
    mut members: BTreeMap<String, Vec<QueueRow>>,
    has_several: bool,
) -> Vec<QueueRow> {
    for (name, queues) in &mut members {
        for queue in queues {
            if queue.paused.is_some() {
                // A paused queue keeps its last failure, but does not retry.
                queue.setback = None;
                queue.paused_on.extend(has_several.then(|| name.clone()));
            }
            let failure = queue.setback.as_mut().map(|failure| &mut failure.message);
            let parked = queue.parked.as_mut().map(|parked| &mut parked.message);
            let messages = [failure, queue.behind.as_mut(), parked];
            for message in messages.into_iter().flatten().filter(|_| has_several) {
                *message = format!("{name}: {message}");
            }
        }
    }
    sum_queues(members.into_values().flatten())
}

/// Returns one row for each destination and signal, with the state and capacity of its worst queue.
pub(super) fn sum_queues(queues: impl IntoIterator<Item = QueueRow>) -> Vec<QueueRow> {
    let mut totals: BTreeMap<(String, String), QueueRow> = BTreeMap::new();
    for queue in queues {
        let sum = totals.entry((queue.destination, queue.signal)).or_default();
        sum.items += queue.items;
        sum.has_no_consumer |= queue.has_no_consumer;
        sum.bytes += queue.bytes;
        sum.items_rate += queue.items_rate;
        sum.bytes_rate += queue.bytes_rate;
        if queue.items > 0 {
            sum.oldest = sum.oldest.into_iter().chain(queue.oldest).min();
        }
        sum.used = sum.used.into_iter().chain(queue.used).reduce(f64::max);
        sum.lasts = sum.lasts.into_iter().chain(queue.lasts).min();
        sum.behind = sum.behind.take().or(queue.behind);
        sum.waiting_for.extend(queue.waiting_for);
        sum.waiting_for.sort_unstable();
        sum.waiting_for.dedup();
        sum.paused = sum.paused.take().or(queue.paused);
        sum.paused_on.extend(queue.paused_on);
        let failures = sum.setback.take().into_iter().chain(queue.setback);
        sum.setback = failures.max_by_key(|failure| failure.again);
        if let Some(parked) = queue.parked {
            match &mut sum.parked {
                Some(sum) => sum.items += parked.items,
                None => sum.parked = Some(parked),
            }
        }
    }
    let rows = totals
        .into_iter()
        .map(|((destination, signal), sum)| QueueRow {
            destination,
            signal,
            ..sum
        });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::cluster::PeerStatus;

    #[test]
    fn components_are_summed_and_show_their_worst_member() {
        let member = |state| {
            Some(vec![PipelineNode {
                state,
                message: "failed".into(),
                rate: Some(2.0),
                targets: Some(5),
                dropped: 1,
                ..PipelineNode::default()
            }])
        };
        let members = [
            ("a".into(), member(DisplayState::Good)),
            ("b".into(), member(DisplayState::Bad)),
            ("c".into(), None),
        ];
        let totals = sum_pipelines(members.into()).unwrap();
        let [sum] = totals.as_slice() else {
            panic!("{totals:?}")
        };
        assert_eq!(
            (sum.rate, sum.targets, sum.dropped),
            (Some(4.0), Some(5), 2)
        );
        assert_eq!(sum.message, "b: failed");
        assert!(sum_pipelines([("a".into(), None)].into()).is_none());
    }

    #[test]
    fn queues_are_summed_over_tenants() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let queue = |tenant: &str, items, oldest, again: Option<u64>| QueueRow {
            tenant: tenant.into(),
            items,
            bytes: 100 * items,
            items_rate: 2.0,
            oldest: Some(at(oldest)),
            setback: again.map(|again| ui::RetryableFailure {
                message: "503".into(),
                since: None,
                again: at(again),
            }),
            ..QueueRow::default()
        };
        let totals = sum_queues([
            queue("a", 3, 40, Some(50)),
            queue("b", 4, 10, None),
            queue("c", 0, 1, None),
        ]);
        let [sum] = totals.as_slice() else {
            panic!("{totals:?}")
        };
        assert_eq!((sum.items, sum.bytes, sum.items_rate), (7, 700, 6.0));
        assert_eq!(sum.oldest, Some(at(10)), "empty queues have no age");
        assert_eq!(sum.setback.as_ref().unwrap().again, at(50));
    }

    #[test]
    fn totals_are_added_and_unreachable_nodes_are_problems() {
        let node = |rates: &[f64], accepted| OverviewPage {
            flows: vec![SignalFlow {
                received: TimeSeries(rates.into()),
                ..SignalFlow::default()
            }],
            accounts: vec![DestinationAccount {
                accepted,
                dropped: vec![("too_old".into(), 1)],
                ..DestinationAccount::default()
            }],
            ..OverviewPage::default()
        };
        let nodes = [
            ("a".to_owned(), node(&[10.0], 3)),
            ("b".into(), node(&[1.0, 2.0], 4)),
        ];
        let selection = PageSelection {
            unreachable: vec!["c".into()],
            ..PageSelection::default()
        };
        let sum = |state| {
            let peers = vec![PeerStatus {
                name: "c".into(),
                state,
                ..PeerStatus::default()
            }];
            let status = ClusterStatus {
                peers,
                ..ClusterStatus::default()
            };
            sum_nodes(nodes.clone().into(), &status, selection.clone())
        };
        for restarting in ["terminating", "viewer"] {
            assert_eq!(sum(restarting).sentence().0, DisplayState::Good);
        }
        let total = sum("participant");
        assert_eq!(total.flows[0].received.0, [1.0, 12.0]);
        assert_eq!(
            (total.accounts[0].accepted, total.accounts[0].lost()),
            (7, 2)
        );
        assert_eq!(total.sentence().0, DisplayState::Bad);
    }

    #[test]
    fn only_equal_outages_are_one_problem() {
        let node = |endpoint: Option<&str>, message: &str| OverviewPage {
            pipeline_problems: vec![HealthProblem {
                state: DisplayState::Waiting,
                component: Some("loki.write.a".into()),
                endpoint: endpoint.map(str::to_owned),
                message: message.into(),
                ..HealthProblem::default()
            }],
            ..OverviewPage::default()
        };
        let nodes = [
            (
                "a".into(),
                node(Some("x"), "endpoint x: 503 (7 items queued)"),
            ),
            (
                "b".into(),
                node(Some("x"), "endpoint x: 503 (80 items queued)"),
            ),
            (
                "c".into(),
                node(Some("y"), "endpoint y: 429 (1 items queued)"),
            ),
            // A member that runs 0.3.0 names no endpoint.
            ("d".into(), node(None, "503 (2 items queued)")),
        ];
        let total = sum_nodes(
            nodes.into(),
            &ClusterStatus::default(),
            PageSelection::default(),
        );
        let messages: Vec<_> = total.problems().map(|problem| &*problem.message).collect();
        assert_eq!(
            messages,
            [
                "a: endpoint x: 503 (7 items queued); the same error on b",
                "c: endpoint y: 429 (1 items queued)",
                "d: 503 (2 items queued)",
            ]
        );
        assert!(total.sentence().1.starts_with("2 destinations are failing"));
    }

    #[test]
    fn pause_on_one_member_does_not_hide_the_failure_on_another() {
        let queue = |error: &str, is_paused: bool| {
            vec![QueueRow {
                paused: is_paused.then(|| ("loki.write.a".into(), UNIX_EPOCH)),
                setback: Some(ui::RetryableFailure {
                    message: error.into(),
                    since: None,
                    again: UNIX_EPOCH,
                }),
                ..QueueRow::default()
            }]
        };
        let members = [
            ("a".into(), queue("503", false)),
            ("b".into(), queue("before the pause", true)),
        ];
        let totals = sum_member_queues(members.into(), true);
        assert_eq!(totals[0].paused_on, ["b"]);
        assert_eq!(totals[0].setback.as_ref().unwrap().message, "a: 503");
    }
}
