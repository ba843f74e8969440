//! The registry of all components, merged from the tables of the crates in `gateway/components`.

use std::sync::LazyLock;

use crate::{
    alloy,
    batch::{Batch, Payload},
    graph::{ComponentRegistry, Definition},
};

/// The registry of blocks that a configuration can use.
pub static REGISTRY: LazyLock<ComponentRegistry> = LazyLock::new(|| ComponentRegistry {
    definitions: &TABLE,
    alloy: alloy::BLOCKS,
});

/// All components, sorted by name.
pub static TABLE: LazyLock<Vec<Definition>> = LazyLock::new(|| {
    let mut all = families().concat();
    all.sort_by_key(|row| row.name);
    all
});

/// The table of each component crate.
fn families() -> [&'static [Definition]; 10] {
    [
        config::table::TABLE,
        discovery::table::TABLE,
        loki::table::TABLE,
        otelcol_exporters::table::TABLE,
        otelcol_extensions::table::TABLE,
        otelcol_processors::table::TABLE,
        otelcol_receivers::table::TABLE,
        prometheus_integrations::table::TABLE,
        prometheus_pipeline::table::TABLE,
        pyroscope::table::TABLE,
    ]
}

/// Formats a batch as text for live debugging.
pub fn describe(batch: &Batch) -> String {
    match &batch.payload {
        Payload::Otlp(otlp) => otelcol_exporters::exporter::debug::describe(otlp),
        Payload::OtlpProfiles(profiles) => {
            const LINES_MAX: usize = 2000;
            otelcol_exporters::exporter::debug::describe_profiles(&profiles.body, LINES_MAX)
        }
        Payload::Prometheus(series) => prometheus_pipeline::describe(series),
        Payload::Loki(loki) => loki::describe(loki),
        Payload::Pyroscope(profiles) => pyroscope::describe(profiles),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    /// Component directories and their name prefixes.
    const FOLDERS: [(&str, &str); 10] = [
        ("components/config/src", ""),
        ("components/discovery/src", "discovery."),
        ("components/loki/src", "loki."),
        ("components/otelcol/exporters/src", "otelcol."),
        ("components/otelcol/extensions/src", "otelcol."),
        ("components/otelcol/processors/src", "otelcol."),
        ("components/otelcol/receivers/src", "otelcol."),
        ("components/prometheus/integrations/src", "prometheus."),
        ("components/prometheus/pipeline/src", "prometheus."),
        ("components/pyroscope/src", "pyroscope."),
    ];

    #[test]
    fn tables_are_sorted_and_list_every_component_file() {
        for family in families() {
            let names: Vec<&str> = family.iter().map(|row| row.name).collect();
            assert!(names.is_sorted(), "{names:?}");
        }
        for (directory, prefix) in FOLDERS {
            let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
            let mut files = Vec::new();
            walk(&directory, "", &mut files);
            for file in files {
                let has_row = TABLE.iter().any(|row| {
                    let name = row.name.trim_start_matches(prefix);
                    // The writer of an orphaned queue is registered in its exporter's row.
                    name == file || (row.has_orphan() && file.strip_suffix(".orphan") == Some(name))
                });
                assert!(has_row, "{file} in {} has no row", directory.display());
            }
        }
        for row in TABLE.iter() {
            (row.arguments)();
            (row.exports)();
        }
    }

    #[test]
    fn error_for_an_omitted_component_names_its_feature() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let tables = FOLDERS
            .map(|(directory, _)| {
                fs::read_to_string(root.join(directory).join("table.rs")).unwrap()
            })
            .concat();
        let optional_rows: Vec<&str> = tables.split("#[cfg(feature = ").skip(1).collect();
        assert!(!optional_rows.is_empty());

        let empty_registry = ComponentRegistry::from(&[][..]);
        for row in optional_rows {
            let mut literals = row.split('"').skip(1).step_by(2);
            let feature = literals.next().unwrap();
            let name = literals.next().unwrap();

            let message = empty_registry.explain_missing_feature(name).expect(name);
            assert!(
                message.contains(&format!("the {feature} feature")),
                "{message}"
            );
            assert_eq!(REGISTRY.explain_missing_feature(name), None);
        }
    }

    /// Source fragments that mark a component definition.
    const BEGINNINGS: [&str; 7] = [
        "impl AggregationArguments for",
        "impl graph::Component for",
        "impl MeasuredArguments for",
        "impl MetricsScraper for",
        "impl MetricsSource for",
        "impl Processor for",
        "impl TargetSource for",
    ];

    /// Collects the files that define a component.
    fn walk(directory: &Path, prefix: &str, files: &mut Vec<String>) {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let stem = path.file_stem().unwrap().to_string_lossy().into_owned();
            if path.is_dir() {
                walk(&path, &format!("{prefix}{stem}."), files);
            } else if path.extension().is_some_and(|kind| kind == "rs") && stem != "lib" {
                let source = fs::read_to_string(&path).unwrap();
                if BEGINNINGS
                    .iter()
                    .any(|beginning| source.contains(beginning))
                {
                    files.push(format!("{prefix}{stem}"));
                }
            }
        }
    }
}
