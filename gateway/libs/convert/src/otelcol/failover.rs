//! Converts the `failover` connector, whose priority levels name pipelines.

use super::{CollectorComponent, PipelineBuilder};
use crate::{
    body::BlockBody,
    table::{Converter, duration, elsewhere, ignored, moved},
    yaml::YamlNode,
};

pub(super) const CONNECTOR: CollectorComponent = CollectorComponent {
    names: &["failover"],
    component: "otelcol.connector.failover",
    fields: &[
        duration("retry_interval").default("10m"),
        elsewhere("priority_levels"),
        ignored("retry_gap", "each level is tested on its own"),
        moved("max_retries", "a failed level is tested until it recovers"),
        moved(
            "sending_queue",
            "enable the queues of the exporters instead",
        ),
    ],
    signals: &[],
    companions: None,
};

impl PipelineBuilder<'_> {
    /// Returns the `priority_level` blocks of the connector `id`.
    pub(super) fn priority_levels(
        &self,
        converter: &mut Converter,
        id: &str,
        settings: &YamlNode,
    ) -> BlockBody {
        let mut body = BlockBody::default();
        let levels = settings.get("priority_levels");
        for level in levels.map(YamlNode::elements).unwrap_or_default() {
            body.block("priority_level", self.output_to(converter, id, Some(level)));
        }
        body
    }
}
