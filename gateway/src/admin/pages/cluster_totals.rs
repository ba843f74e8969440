//! Adds up the overviews of cluster members.

use std::collections::BTreeMap;

use ui::{
    DestinationAccount, DisplayState, HealthProblem, OverviewPage, PageSelection, SignalFlow,
    TimeSeries,
};

use super::overview::add;

/// Returns the overview of all `nodes`, as the member `own` shows it.
pub(super) fn sum(
    nodes: BTreeMap<String, OverviewPage>,
    own: &str,
    selection: PageSelection,
) -> OverviewPage {
    let (mut total, has_several) = (OverviewPage::default(), nodes.len() > 1);
    for (name, mut node) in nodes {
        if has_several {
            for problem in node
                .pipeline_problems
                .iter_mut()
                .chain(&mut node.targets_down)
            {
                problem.message = format!("{name}: {}", problem.message);
            }
        }
        if name == own || total.members.is_none() {
            total.members = node.members;
        }
        if node.dead_letters > 0 && has_several {
            total.dead_letter_nodes.push(name);
        }
        add_node(&mut total, node);
    }
    total
        .pipeline_problems
        .extend(selection.unreachable.iter().map(|name| HealthProblem {
            state: DisplayState::Bad,
            component: None,
            message: format!(
                "{name} is unreachable, or runs a version that cannot report its totals"
            ),
            since: None,
        }));
    total
        .pipeline_problems
        .sort_by_key(|problem| std::cmp::Reverse(problem.state));
    total.selection = selection;
    total
}

fn add_node(total: &mut OverviewPage, node: OverviewPage) {
    total.pipeline_problems.extend(node.pipeline_problems);
    total.targets_down.extend(node.targets_down);
    total.components += node.components;
    total.dead_letters += node.dead_letters;
    total.interval = node.interval;
    let room = &mut total.room;
    room.owed += node.room.owed;
    room.free = room
        .free
        .into_iter()
        .chain(node.room.free)
        .reduce(u64::saturating_add);
    // Disks are not shared, so the first one to fill up limits the cluster.
    room.lasts = room.lasts.into_iter().chain(node.room.lasts).min();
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
    add(&mut sum.dropped, &account.dropped.into_iter().collect());
    add(
        &mut sum.dead_lettered,
        &account.dead_lettered.into_iter().collect(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("a".into(), node(&[10.0], 3)),
            ("b".into(), node(&[1.0, 2.0], 4)),
        ];
        let selection = PageSelection {
            unreachable: vec!["c".into()],
            ..PageSelection::default()
        };
        let total = sum(nodes.into(), "a", selection);
        assert_eq!(total.flows[0].received.0, [1.0, 12.0]);
        assert_eq!(
            (total.accounts[0].accepted, total.accounts[0].lost()),
            (7, 2)
        );
        assert_eq!(total.sentence().0, DisplayState::Bad);
    }
}
