//! The names that a block at the top level can have: those that work here, and those that only
//! Alloy has, so that a configuration that uses one is told so instead of being asked for its
//! spelling.

use syntax::did_you_mean;

use super::{Definition, Stability};

/// What a configuration may consist of.
#[derive(Clone, Copy, Debug)]
pub struct ComponentRegistry {
    /// The blocks that work here, by name.
    pub definitions: &'static [Definition],
    /// The blocks that Alloy has, by name, whether they work here or not.
    pub alloy: &'static [Known],
}

/// A block that Alloy has.
#[derive(Clone, Copy, Debug)]
pub struct Known {
    /// `otelcol.processor.transform`
    pub name: &'static str,
    /// How finished it is in Alloy; none for what its community maintains.
    pub stability: Option<Stability>,
    /// Why it is left out here, if that is on purpose.
    pub reason: Option<&'static str>,
}

/// Blocks that are not in the table of definitions, since they are part of the language: they make
/// custom components and repeat others.
pub const STRUCTURAL: &[&str] = &["argument", "declare", "export", "foreach"];

/// Names that Alloy or the Agent before it had, and what does the same now.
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

impl Known {
    /// The same for one that is left out on purpose.
    #[must_use]
    pub const fn left_out(self, reason: &'static str) -> Self {
        let reason = Some(reason);
        Self { reason, ..self }
    }

    /// A block of Alloy's own.
    pub const fn new(name: &'static str, stability: Stability) -> Self {
        let stability = Some(stability);
        Self {
            name,
            stability,
            reason: None,
        }
    }

    /// A component that Alloy's community maintains.
    pub const fn community(name: &'static str) -> Self {
        let stability = None;
        Self {
            name,
            stability,
            reason: None,
        }
    }

    /// The words of Alloy's documentation for how finished it is.
    pub fn stability(&self) -> &'static str {
        self.stability.map_or("community", Stability::as_str)
    }
}

impl ComponentRegistry {
    /// The definition of a block, if it works here.
    pub fn definition(&self, name: &str) -> Option<&'static Definition> {
        self.definitions.iter().find(|row| row.name == name)
    }

    /// Alloy's block of that name.
    pub fn known(&self, name: &str) -> Option<&'static Known> {
        self.alloy.iter().find(|known| known.name == name)
    }

    /// Whether a block of this name works here.
    pub fn has(&self, name: &str) -> bool {
        self.definition(name).is_some() || STRUCTURAL.contains(&name)
    }

    /// What to say of a name that does not work here, and what may help.
    pub(super) fn explain(&self, name: &str) -> (String, Option<String>) {
        if let Some(known) = self.known(name) {
            let what = if name.contains('.') && !name.starts_with("import.") {
                "component"
            } else {
                "configuration block"
            };
            let message = if known.reason.is_some() {
                format!("{name} is an Alloy {what} that is not supported")
            } else {
                format!("{name} is a {what} of Alloy that Corten does not have yet")
            };
            let stability = known.stability();
            let note = (stability != Stability::GenerallyAvailable.as_str())
                .then(|| format!("note: in Alloy its stability is {stability}"));
            let reason = known.reason.map(|reason| format!("note: {reason}"));
            return (message, reason.or(note));
        }
        let here = self.definitions.iter().map(|row| row.name);
        let names = here.chain(self.alloy.iter().map(|known| known.name));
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
