//! Samples throughput periodically, so that the web UI can show rates and the last hour.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use super::{App, rates::BySignal};
use crate::{
    graph::NodeView,
    ledger::{INTERVAL, LedgerAccount},
    usage::ROUND,
};

/// Younger data is usually about to be delivered, so it does not cause a scan of all queues.
const BACKLOG_AGE_MIN: Duration = Duration::from_secs(1);

fn has_backlog(account: &LedgerAccount) -> bool {
    let oldest = account.backlog.as_ref().and_then(|queued| queued.oldest);
    oldest.is_some_and(|oldest| !oldest.elapsed().is_ok_and(|age| age < BACKLOG_AGE_MIN))
}

impl App {
    /// Samples the ledger until the process exits. A sample costs as much as a scrape of
    /// `/metrics`.
    pub async fn observe(&self) {
        loop {
            // Imports and `foreach` change the graph without a reload.
            self.refresh_label_sets().await;
            if self.observe_once().await.iter().any(has_backlog) {
                self.mark_orphans().await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Ends a round of the cost page's samples periodically, until the process exits.
    pub async fn measure(&self) {
        let mut rounds = tokio::time::interval_at(tokio::time::Instant::now() + ROUND, ROUND);
        loop {
            rounds.tick().await;
            self.usage.finish_round().await;
        }
    }

    async fn observe_once(&self) -> Arc<[LedgerAccount]> {
        let views = self.components().await;
        let ledger = self.services.ledger();
        let handing_on = views.iter().filter(|view| view.forwards_data);
        let handing_on: BTreeSet<&str> = handing_on.map(|view| &*view.id).collect();
        let accounts = ledger.record(|component| handing_on.contains(component));
        self.record_rates(&views, &accounts);
        accounts
    }

    /// The components of both graphs, including those in modules.
    pub async fn components(&self) -> Vec<NodeView> {
        let mut views = self.engine.view().await;
        views.extend(self.remote.view().await);
        views
    }

    /// Items per second that each component receives, or produces if it is a source.
    pub fn rates(&self, views: &[NodeView]) -> Vec<BySignal<f64>> {
        views
            .iter()
            .map(|view| self.flow.for_component(&view.id))
            .collect()
    }

    fn record_rates(&self, views: &[NodeView], accounts: &[LedgerAccount]) {
        let mut accepted: HashMap<&str, BySignal<u64>> = HashMap::new();
        for tenants in accounts.chunk_by(|left, right| left.component == right.component) {
            let totals = accepted.entry(&tenants[0].component).or_default();
            for account in tenants {
                totals[account.signal as usize] += account.accepted;
            }
        }
        self.flow.record(views.iter().map(|view| {
            let has_input = view.taken.iter().any(|items| *items > 0);
            let produced = accepted.get(&*view.id).filter(|_| !has_input);
            (view.id.clone(), produced.copied().unwrap_or(view.taken))
        }));
    }
}
