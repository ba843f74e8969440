//! Places the WAL of a Collector file on the volume that its `file_storage` extension uses.

use std::path::{Path, PathBuf};

use syntax::{SourceFile, ast::Block};

use super::log_settings::evaluate_constant;

/// The WAL's directory within that of the extension. The Collector has only files there.
const SUBDIRECTORY: &str = "corten";

/// The WAL directories of the extensions, with those that hold an exporter's queue first. `files`
/// starts with the converted Collector file.
pub(super) fn list_directories(files: &[SourceFile]) -> Vec<PathBuf> {
    let Some(source) = files.first() else {
        return Vec::new();
    };
    let (file, _) = syntax::parse(source);
    let queues: Vec<&Block> = file
        .body
        .blocks()
        .flat_map(|component| component.body.blocks())
        .filter(|block| block.name.dotted() == "sending_queue")
        .collect();
    let holds_queue = |extension: &Block| {
        let label = extension.label.as_ref().map_or("", |label| &label.text);
        let handler = format!("otelcol.storage.file.{label}.handler");
        let mut texts = queues.iter().map(|queue| source.slice(queue.span));
        texts.any(|text| text.contains(&handler))
    };

    let mut extensions: Vec<&Block> = file
        .body
        .blocks()
        .filter(|block| block.name.dotted() == "otelcol.storage.file")
        .collect();
    extensions.sort_by_key(|extension| !holds_queue(extension));
    extensions
        .into_iter()
        .filter_map(|extension| evaluate_constant::<String>(source, extension, "directory"))
        .filter(|directory| !directory.is_empty())
        .map(|directory| Path::new(&directory).join(SUBDIRECTORY))
        .collect()
}

/// The directory to use instead of `default`. An existing WAL always keeps its place.
pub(super) fn choose_directory(default: &Path, directories: &[PathBuf]) -> Option<PathBuf> {
    let mut existing = directories.iter().filter(|path| wal::offline::exists(path));
    let chosen = if wal::offline::exists(default) {
        None
    } else {
        existing.next().or(directories.first())
    };
    let used = chosen.map_or(default, PathBuf::as_path);
    for unused in existing.filter(|path| path.as_path() != used) {
        tracing::warn!(
            path = %used.display(),
            unused = %unused.display(),
            "a file_storage directory has a second WAL, whose data is not delivered; move the data \
             with `corten wal adopt`"
        );
    }
    chosen.cloned()
}

/// Warns if the next start with these files would not find the WAL in `used`.
pub(super) fn warn_if_abandoned(used: &Path, files: &[SourceFile]) {
    if !list_directories(files).iter().any(|path| path == used) {
        tracing::warn!(
            path = %used.display(),
            "no file_storage extension names the WAL's directory any more; set --storage.path to \
             it, or data that is queued at the next restart stays there"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extension_of_a_queue_comes_first() {
        let text = r#"
            otelcol.storage.file "offsets" { directory = "/offsets" }
            otelcol.storage.file "queue" { directory = "/queue" }
            otelcol.exporter.otlp "default" {
                sending_queue { storage = otelcol.storage.file.queue.handler }
            }
        "#;
        assert_eq!(
            list_directories(&[SourceFile::new("converted", text)]),
            ["/queue/corten", "/offsets/corten"].map(PathBuf::from)
        );
    }

    #[test]
    fn existing_wal_keeps_its_place() {
        let root = tempfile::tempdir().unwrap();
        let [default, first, second] = ["default", "a", "b"].map(|name| root.path().join(name));
        let choose = || choose_directory(&default, &[first.clone(), second.clone()]);
        let create = |path: &Path| wal::Wal::open(wal::Options::new(path)).unwrap().close();

        std::fs::create_dir(&default).unwrap();
        assert_eq!(choose(), Some(first.clone()));
        create(&second);
        assert_eq!(choose(), Some(second.clone()));
        create(&default);
        assert_eq!(choose(), None);
    }
}
