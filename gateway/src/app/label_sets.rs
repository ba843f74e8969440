//! Keeps the recorded label sets in step with the running configuration.

use super::App;
use crate::{
    graph::NodeView,
    label_sets::{ConfigVersion, LabelSetTracker},
};

/// The exports through which a component receives data.
const INPUTS: [&str; 2] = ["input", "receiver"];

impl App {
    /// The components that receive data from other components.
    pub(crate) async fn components_with_input(&self) -> Vec<NodeView> {
        let mut views = self.components().await;
        views.retain(|view| {
            let exports = Self::definition(&view.name).map(|definition| (definition.exports)());
            exports.is_some_and(|exports| INPUTS.iter().any(|name| exports.field(name).is_some()))
        });
        views
    }

    /// Discards the label sets that are old or precede the last load, and returns the others.
    pub(crate) async fn refresh_label_sets(&self) -> &LabelSetTracker {
        let version = self.config_version().await;
        if !self.label_sets.covers(&version) {
            let mut ports = Vec::new();
            for view in self.components_with_input().await {
                ports.extend(self.port(&view.id).await);
            }
            self.label_sets.restart(version, &ports);
        }
        self.label_sets.expire();
        &self.label_sets
    }

    async fn config_version(&self) -> ConfigVersion {
        let generation = self.services.configured().generation();
        let mut all_exports = self.engine.all_exports().await;
        all_exports.extend(self.remote.all_exports().await);
        let rules = all_exports.iter().filter_map(|(_, exports)| {
            let exports = exports.as_object()?;
            exports.get("receiver").and(exports.get("rules")).cloned()
        });
        ConfigVersion {
            generation,
            rules: rules.collect(),
        }
    }
}
