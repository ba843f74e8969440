//! The components. Each has its own file, whose path is the component's name. The large families
//! are separate crates with their own tables.

pub mod alloy;
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub mod database_observability;
pub mod faro;
pub mod import;
pub mod livedebugging;
pub mod logging;
pub mod mimir;
mod own;
pub mod pyroscope;
pub mod remote;
pub mod remotecfg;
pub(crate) mod test_mode;
pub mod tracing;

use std::sync::LazyLock;

pub use ::{loki, otelcol, prometheus};
pub use common::{blocks, discovery, http, local, relabeller, scrape};

use crate::{
    batch::{Batch, Payload},
    graph::{self, ComponentRegistry, Definition, Stability, block, component},
};

/// The registry of blocks that a configuration can use.
pub static VOCABULARY: LazyLock<ComponentRegistry> = LazyLock::new(|| ComponentRegistry {
    definitions: &TABLE,
    alloy: alloy::BLOCKS,
});

/// All components, sorted by name.
pub static TABLE: LazyLock<Vec<Definition>> = LazyLock::new(|| {
    let families = [
        common::table::TABLE,
        loki::table::TABLE,
        otelcol::table::TABLE,
        prometheus::table::TABLE,
        OTHERS,
    ];
    let mut all = families.concat();
    all.sort_unstable_by_key(|row| row.name);
    all
});

/// The components defined in this crate.
static OTHERS: &[Definition] = &[
    #[cfg(feature = "mysql")]
    component::<database_observability::mysql::Component>("database_observability.mysql"),
    #[cfg(feature = "postgres")]
    component::<database_observability::postgres::Component>("database_observability.postgres"),
    component::<faro::receiver::Component>("faro.receiver"),
    import::<import::file::Component>("import.file").serves_in_tests(),
    import::<import::git::Component>("import.git"),
    import::<import::http::Component>("import.http"),
    import::<import::string::Component>("import.string").serves_in_tests(),
    block::<livedebugging::Component>("livedebugging"),
    block::<logging::Component>("logging"),
    Definition::component::<mimir::alerts::kubernetes::Component>(
        "mimir.alerts.kubernetes",
        Stability::Experimental,
    ),
    component::<mimir::rules::kubernetes::Component>("mimir.rules.kubernetes"),
    #[cfg(feature = "ebpf")]
    component::<pyroscope::ebpf::Component>("pyroscope.ebpf"),
    Definition::component::<pyroscope::enrich::Component>(
        "pyroscope.enrich",
        Stability::Experimental,
    )
    .runs_in_tests(),
    component::<pyroscope::java::Component>("pyroscope.java"),
    component::<pyroscope::receive_http::Component>("pyroscope.receive_http"),
    component::<pyroscope::relabel::Component>("pyroscope.relabel").runs_in_tests(),
    component::<pyroscope::scrape::Component>("pyroscope.scrape"),
    component::<pyroscope::write::Component>("pyroscope.write"),
    fetching::<remote::http::Component>("remote.http"),
    fetching::<remote::kubernetes::configmap::Component>("remote.kubernetes.configmap"),
    fetching::<remote::kubernetes::secret::Component>("remote.kubernetes.secret"),
    fetching::<remote::s3::Component>("remote.s3"),
    fetching::<remote::vault::Component>("remote.vault"),
    block::<remotecfg::Component>("remotecfg"),
    block::<tracing::Component>("tracing"),
];

/// Formats a batch as text for live debugging.
pub fn describe(batch: &Batch) -> String {
    match &batch.payload {
        Payload::Otlp(otlp) => otelcol::exporter::debug::describe(otlp),
        Payload::Prometheus(series) => prometheus::describe(series),
        Payload::Loki(loki) => loki::describe(loki),
        Payload::Pyroscope(profiles) => pyroscope::describe(profiles),
    }
}

const fn fetching<C: graph::Fetch>(name: &'static str) -> Definition {
    Definition::fetching::<C>(name, Stability::GenerallyAvailable)
}

const fn import<C: graph::Import>(name: &'static str) -> Definition {
    Definition::import::<C>(name, Stability::GenerallyAvailable)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    /// Shared modules that are not components.
    const SHARED: &[&str] = &["lib", "mod"];

    /// Component directories and their name prefixes.
    const FOLDERS: [(&str, &str); 5] = [
        ("src/components", ""),
        ("components/common/src", ""),
        ("components/loki/src", "loki."),
        ("components/otelcol/src", "otelcol."),
        ("components/prometheus/src", "prometheus."),
    ];

    #[test]
    fn tables_are_sorted_and_list_every_component_file() {
        let families = [
            common::table::TABLE,
            loki::table::TABLE,
            otelcol::table::TABLE,
            prometheus::table::TABLE,
            OTHERS,
        ];
        for family in families {
            let names: Vec<&str> = family.iter().map(|row| row.name).collect();
            assert!(names.is_sorted(), "{names:?}");
        }
        let mut files = Vec::new();
        for (folder, prefix) in FOLDERS {
            let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
            walk(&folder, prefix, &mut files);
        }
        for file in files {
            let has_row = TABLE.iter().any(|row| row.name == file);
            assert!(has_row, "{file} has no row");
        }
        for row in TABLE.iter() {
            (row.arguments)();
            (row.exports)();
        }
    }

    /// Source fragments that mark a component definition.
    const BEGINNINGS: [&str; 6] = [
        "impl AggregationArguments for",
        "impl graph::Component for",
        "impl MeasuredArguments for",
        "impl MetricsSource for",
        "impl Processor for",
        "impl TargetSource for",
    ];

    /// Collects the files that define a component.
    fn walk(folder: &Path, prefix: &str, files: &mut Vec<String>) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let stem = path.file_stem().unwrap().to_string_lossy().into_owned();
            if path.is_dir() {
                walk(&path, &format!("{prefix}{stem}."), files);
            } else if path.extension().is_some_and(|kind| kind == "rs")
                && !SHARED.contains(&stem.as_str())
            {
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
