//! The metrics of `loki.source.file`. The names match Alloy's.

use engine::graph::ComponentContext;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PathLabels {
    component_id: String,
    path: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ComponentLabels {
    component_id: String,
}

/// The metrics of a component.
pub(super) struct FileSourceMetrics {
    component_id: String,
    read_lines: Family<PathLabels, Counter>,
    read_bytes: Family<PathLabels, Gauge>,
    file_bytes: Family<PathLabels, Gauge>,
    pub(super) active: Gauge,
}

/// The metrics of a file.
pub(super) struct FileMetrics {
    pub(super) read_lines: Counter,
    pub(super) read_bytes: Gauge,
    pub(super) file_bytes: Gauge,
}

impl FileSourceMetrics {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        let metrics = ctx.services().metrics();
        let active: Family<ComponentLabels, Gauge> = metrics.family(
            "loki_source_file_files_active_total",
            "Number of files being read",
        );
        let component_id = ctx.id().to_string();
        Self {
            read_lines: metrics.family("loki_source_file_read_lines", "Lines read from the file"),
            read_bytes: metrics.family(
                "loki_source_file_read_bytes_total",
                "Bytes read from the file",
            ),
            file_bytes: metrics.family(
                "loki_source_file_file_bytes_total",
                "Size of the file in bytes",
            ),
            active: active
                .get_or_create(&ComponentLabels {
                    component_id: component_id.clone(),
                })
                .clone(),
            component_id,
        }
    }

    pub(super) fn for_path(&self, path: &str) -> FileMetrics {
        let labels = self.labels(path);
        FileMetrics {
            read_lines: self.read_lines.get_or_create(&labels).clone(),
            read_bytes: self.read_bytes.get_or_create(&labels).clone(),
            file_bytes: self.file_bytes.get_or_create(&labels).clone(),
        }
    }

    /// Removes the series of a file that is no longer read.
    pub(super) fn forget(&self, path: &str) {
        let labels = self.labels(path);
        self.read_lines.remove(&labels);
        self.read_bytes.remove(&labels);
        self.file_bytes.remove(&labels);
    }

    fn labels(&self, path: &str) -> PathLabels {
        PathLabels {
            component_id: self.component_id.clone(),
            path: path.to_owned(),
        }
    }
}
