//! Samples throughput periodically, so that the web UI can show rates and the last hour.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use futures::future::join_all;

use super::App;
use crate::{
    graph::NodeView,
    ledger::{INTERVAL, LedgerAccount},
    usage::{ROUND, UsageSample},
};

/// Items by signal, in the order of `Signal::ALL`.
type BySignal = [f64; 4];

impl App {
    /// Samples the ledger until the process exits. A sample costs as much as a scrape of
    /// `/metrics`.
    pub async fn observe(&self) {
        loop {
            self.observe_once().await;
            // Imports and `foreach` change the graph without a reload.
            self.mark_orphans().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Samples the data that reaches each destination, for the cost page, until the process exits.
    pub async fn measure(&self) {
        loop {
            let views = self.components().await;
            let ends = views.iter().filter(|view| !view.hands_on);
            let samples = ends.clone().map(|view| async {
                match self.port(&view.id).await {
                    Some(port) => UsageSample::of(&port).await,
                    None => UsageSample::default(),
                }
            });
            let (samples, ()) = tokio::join!(join_all(samples), tokio::time::sleep(ROUND));
            let samples: HashMap<&str, UsageSample> =
                ends.map(|view| &*view.id).zip(samples).collect();
            for view in self.components().await {
                if let Some(sample) = samples.get(&*view.id) {
                    self.usage.reckon(&view.id, view.taken, sample);
                }
            }
            self.usage.retain(|id| samples.contains_key(id));
        }
    }

    async fn observe_once(&self) {
        let views = self.components().await;
        let ledger = self.services.ledger();
        let handing_on = views.iter().filter(|view| view.hands_on);
        let handing_on: HashSet<&str> = handing_on.map(|view| &*view.id).collect();
        ledger.record(|component| handing_on.contains(component));
        self.rates(&views, &ledger.accounts());
        let known: HashSet<&str> = views.iter().map(|view| &*view.id).collect();
        self.flow.retain(|id: &Arc<str>| known.contains(&**id));
    }

    /// The components of both graphs, including those in modules.
    pub async fn components(&self) -> Vec<NodeView> {
        let mut views = self.engine.view().await;
        views.extend(self.remote.view().await);
        views
    }

    /// Items per second that each component receives, or produces if it is a source.
    pub fn rates(&self, views: &[NodeView], accounts: &[LedgerAccount]) -> Vec<BySignal> {
        let mut brought: HashMap<&str, BySignal> = HashMap::new();
        for account in accounts {
            let items = brought.entry(&account.component).or_default();
            items[account.signal as usize] += account.accepted as f64;
        }
        let rate = |view: &NodeView| {
            let taken = view.taken.map(|items| items as f64);
            let items = if taken.iter().sum::<f64>() > 0.0 {
                taken
            } else {
                brought.get(&*view.id).copied().unwrap_or_default()
            };
            let growth = self.flow.observe(&view.id, items);
            // The counts restart when a component is replaced.
            growth.map(|growth| growth.max(0.0))
        };
        views.iter().map(rate).collect()
    }
}
