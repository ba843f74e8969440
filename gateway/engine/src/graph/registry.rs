//! The registry of top-level block names. It includes those that only Alloy supports, so that they
//! are reported as unsupported and not as typos.

use syntax::did_you_mean;

use super::{Definition, Stability};

/// The blocks that a configuration may contain.
#[derive(Clone, Copy, Debug)]
pub struct ComponentRegistry {
    /// The supported blocks.
    pub definitions: &'static [Definition],
    /// All of Alloy's blocks, whether supported or not.
    pub alloy: &'static [AlloyComponent],
}

/// A block that exists in Alloy.
#[derive(Clone, Copy, Debug)]
pub struct AlloyComponent {
    /// `otelcol.processor.transform`
    pub name: &'static str,
    /// Its stability level in Alloy, or `None` for a community component.
    pub stability: Option<Stability>,
    /// The reason Corten omits it, if that is intentional.
    pub reason: Option<&'static str>,
}

/// Blocks that are part of the language and have no definition.
pub const STRUCTURAL: &[&str] = &["argument", "declare", "export", "foreach"];

/// Removed Alloy and Grafana Agent names, and their replacements.
const RENAMED: &[(&str, &str)] = &[
    ("module.file", "import.file"),
    ("module.git", "import.git"),
    ("module.http", "import.http"),
    ("module.string", "import.string"),
    ("otelcol.exporter.logging", "otelcol.exporter.debug"),
    ("otelcol.receiver.opencensus", "otelcol.receiver.otlp"),
    ("phlare.scrape", "pyroscope.scrape"),
    ("phlare.write", "pyroscope.write"),
    ("prometheus.exporter.agent", "prometheus.exporter.self"),
    ("prometheus.exporter.vsphere", "otelcol.receiver.vcenter"),
];

/// Blocks that a build can omit, and their Cargo features.
const OPTIONAL: &[(&str, &str)] = &[
    ("database_observability.mysql", "mysql"),
    ("database_observability.postgres", "postgres"),
    ("kafka_log", "kafka"),
    ("loki.source.azure_event_hubs", "kafka"),
    ("loki.source.kafka", "kafka"),
    ("otelcol.exporter.kafka", "kafka"),
    ("otelcol.receiver.kafka", "kafka"),
    ("otelcol.receiver.kafkametrics", "kafka"),
    ("otelcol.receiver.postgresql", "postgres"),
    ("otelcol.receiver.profiling", "ebpf"),
    ("prometheus.exporter.kafka", "kafka"),
    ("prometheus.exporter.mongodb", "mongodb"),
    ("prometheus.exporter.mssql", "mssql"),
    ("prometheus.exporter.mysql", "mysql"),
    ("prometheus.exporter.oracledb", "oracledb"),
    ("prometheus.exporter.postgres", "postgres"),
    ("pyroscope.ebpf", "ebpf"),
];

impl AlloyComponent {
    /// Marks the block as intentionally unsupported.
    #[must_use]
    pub const fn left_out(self, reason: &'static str) -> Self {
        let reason = Some(reason);
        Self { reason, ..self }
    }

    /// A block maintained by Alloy.
    pub const fn new(name: &'static str, stability: Stability) -> Self {
        let stability = Some(stability);
        Self {
            name,
            stability,
            reason: None,
        }
    }

    /// A community component.
    pub const fn community(name: &'static str) -> Self {
        let stability = None;
        Self {
            name,
            stability,
            reason: None,
        }
    }

    /// The stability level as Alloy's documentation names it.
    pub fn stability(&self) -> &'static str {
        self.stability.map_or("community", Stability::as_str)
    }
}

impl ComponentRegistry {
    /// The definition of a supported block.
    pub fn definition(&self, name: &str) -> Option<&'static Definition> {
        self.definitions.iter().find(|row| row.name == name)
    }

    /// Looks up one of Alloy's blocks.
    pub fn known(&self, name: &str) -> Option<&'static AlloyComponent> {
        self.alloy.iter().find(|component| component.name == name)
    }

    /// Whether a block name is supported.
    pub fn has(&self, name: &str) -> bool {
        self.definition(name).is_some() || STRUCTURAL.contains(&name)
    }

    /// The error message for a block that this build omits.
    pub fn explain_missing_feature(&self, name: &str) -> Option<String> {
        let (_, feature) = OPTIONAL.iter().find(|(block, _)| *block == name)?;
        (!self.has(name)).then(|| {
            format!(
                "{name} is not available: this binary was built without the {feature} feature; \
                 `make build` creates target/release/corten with all features"
            )
        })
    }

    /// The error message for an unsupported name, and a hint.
    pub(super) fn explain(&self, name: &str) -> (String, Option<String>) {
        if let Some(message) = self.explain_missing_feature(name) {
            return (message, None);
        }
        if let Some(component) = self.known(name) {
            let noun = if name.contains('.') && !name.starts_with("import.") {
                "component"
            } else {
                "configuration block"
            };
            let message = if component.reason.is_some() {
                format!("{name} is an Alloy {noun} that is not supported")
            } else {
                format!("{name} is an Alloy {noun} that Corten does not have yet")
            };

            let stability = component.stability();
            let note = (stability != Stability::GenerallyAvailable.as_str())
                .then(|| format!("note: in Alloy its stability is {stability}"));
            let reason = component.reason.map(|reason| format!("note: {reason}"));
            return (message, reason.or(note));
        }

        let supported = self.definitions.iter().map(|row| row.name);
        let names = supported.chain(self.alloy.iter().map(|component| component.name));
        let message = format!("cannot find the definition of component name {name:?}");
        let renamed = RENAMED.iter().find(|(old, _)| *old == name);
        let now = renamed.map(|(_, now)| format!("help: did you mean {now:?}?"));
        (message, now.or_else(|| did_you_mean(name, names)))
    }
}

impl From<&'static [Definition]> for ComponentRegistry {
    fn from(definitions: &'static [Definition]) -> Self {
        let alloy = &[];
        Self { definitions, alloy }
    }
}
