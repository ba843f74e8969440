//! Looks for series, log streams and services, as opposed to targets, for the "Why missing?" page.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ui::{DataOutcome, DataVerdict, ScrapedTarget};

use super::{
    StallReason, component_id, missing_routes::DataRoutes, missing_verdicts::find_verdicts,
};
use crate::{app::App, label_sets::DataSearch, ledger::is_transfer, selector::DataSelector};

/// Returns the outcomes of the data that matches a selector, or comes from one of `targets`.
pub(super) async fn search_data(
    app: &App,
    text: &str,
    selector: &DataSelector,
    targets: &[ScrapedTarget],
) -> Vec<DataVerdict> {
    let mut selectors = vec![selector.clone()];
    selectors.extend(
        targets
            .iter()
            .filter_map(|it| target_selector(it, selector)),
    );
    let search = Arc::new(DataSearch {
        text: text.to_owned(),
        selectors,
    });

    let tracker = app.refresh_label_sets().await;
    tracker.watch(search.clone());
    let seen = tracker.snapshot();
    let routes = DataRoutes::read(app).await;
    let verdicts = engine::task::run_blocking(move || find_verdicts(&routes, &search, &seen));
    verdicts.await.unwrap_or_default()
}

/// Selects the data of a target that was found by something that its data lacks, such as its URL.
fn target_selector(target: &ScrapedTarget, searched: &DataSelector) -> Option<DataSelector> {
    let labels = target.labels.iter();
    let mut labels = Vec::from_iter(labels.map(|(name, value)| (name.as_str(), value.as_str())));
    labels.retain(|(name, _)| !name.starts_with("__"));
    let is_file = target.address.starts_with('/');
    if is_file {
        labels.push(("filename", &target.address));
    }
    if searched.matches(&labels) {
        return None;
    }

    let identity: &[&str] = if is_file {
        &["filename"]
    } else {
        &["instance", "job"]
    };
    labels.retain(|(name, _)| identity.contains(name));
    (labels.len() == identity.len()).then(|| DataSelector::from_labels(labels))
}

/// Returns why the queues that receive the matching data are delayed, with the IDs of their components.
pub(super) fn find_delays(app: &App, verdicts: &[DataVerdict]) -> BTreeSet<(String, String)> {
    let mut delays = BTreeSet::new();
    for account in app.services().ledger().accounts() {
        let has_data = verdicts.iter().any(|verdict| {
            verdict.outcome == DataOutcome::Arrives
                && verdict.destination == component_id(&account.component)
                && verdict.signal == account.signal.as_str()
                && verdict.tenants.contains(&account.tenant)
        });
        if has_data && let Some(stall) = StallReason::from_account(&account) {
            delays.insert((component_id(&account.component).to_owned(), stall.message));
        }
    }
    delays
}

/// Returns the number of items that components dropped or refused, by component and reason.
pub(super) fn count_losses(app: &App) -> BTreeMap<(String, String), u64> {
    let mut losses = BTreeMap::new();
    for account in app.services().ledger().accounts() {
        for (outcome, reasons) in [("dropped", &account.dropped), ("refused", &account.refused)] {
            for (reason, items) in reasons
                .iter()
                .filter(|(reason, items)| **items > 0 && !is_transfer(reason))
            {
                let description = format!("{outcome} {} ({reason})", account.signal);
                *losses
                    .entry((component_id(&account.component).to_owned(), description))
                    .or_default() += items;
            }
        }
    }
    losses
}
