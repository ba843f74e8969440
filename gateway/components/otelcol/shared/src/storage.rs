//! The `otelcol.storage.*` components, and importing of a Collector's stored state.

mod bolt;
pub mod known_files;
pub mod queue_import;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The bbolt bucket that the Collector uses.
const BUCKET: &str = "default";

/// Lists the storage files that a Collector or Alloy left for a component. A missing directory has
/// none.
///
/// # Errors
/// Fails if the directory is unreadable.
fn find_storage_files(
    directory: &Path,
    what: &str,
    kinds: &[&str],
    id: &str,
    ending: &str,
) -> io::Result<Vec<PathBuf>> {
    let files = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        files => files?,
    };
    let mut found = Vec::new();
    for file in files {
        let file = file?;
        let name = file.file_name();
        let name = name.to_str().and_then(|name| name.strip_prefix(what));
        let is_its = |kind: &&str| {
            let name = name.and_then(|name| name.strip_prefix('_')?.strip_prefix(*kind));
            let name = name.and_then(|name| name.strip_prefix('_')?.strip_suffix(ending));
            name.is_some_and(|name| belongs_to(name, id))
        };
        if kinds.iter().any(is_its) {
            found.push(file.path());
        }
    }
    found.sort();
    Ok(found)
}

/// Whether a storage name belongs to the component `id`. Alloy uses the full ID. The Collector uses
/// the optional name after the slash, which `corten convert` turns into a label that starts with
/// `default`.
fn belongs_to(name: &str, id: &str) -> bool {
    let label = id.rsplit('.').next().unwrap_or_default();
    if name == file_name(id) || name == file_name(label) {
        return true;
    }
    match label.strip_prefix("default") {
        Some("") => name.is_empty(),
        Some(rest) => rest.strip_prefix('_') == Some(&*in_label(name)),
        None => false,
    }
}

/// Converts the name in a storage file name to its form in a label.
fn in_label(name: &str) -> String {
    let mut parts = name.split('~');
    let mut label = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        // `~` and four hex digits encode one character.
        label.push('_');
        label.push_str(part.get(4..).unwrap_or_default());
    }
    let plain = |letter: char| {
        if letter.is_ascii_alphanumeric() {
            letter
        } else {
            '_'
        }
    };
    label.chars().map(plain).collect()
}

/// Escapes a name as the Collector does for file names.
fn file_name(name: &str) -> String {
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
    let mut safe = String::new();
    for letter in name.chars() {
        if is_safe(letter) {
            safe.push(letter)
        } else {
            safe.push_str(&format!("~{:04X}", u32::from(letter)))
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_file_names_like_the_collector() {
        assert_eq!(
            file_name("exporter_otlp_a/b~_logs"),
            "exporter_otlp_a~002Fb~007E_logs"
        );
    }

    #[test]
    fn matches_storage_names_to_components() {
        for (name, id, expected) in [
            ("", "otelcol.receiver.filelog.default", true),
            ("default", "otelcol.receiver.filelog.default", true),
            ("apps", "otelcol.receiver.filelog.apps", true),
            ("apps", "otelcol.receiver.filelog.default_apps", true),
            (
                "k8s-pods",
                "otelcol.receiver.filelog.default_k8s_pods",
                true,
            ),
            ("a~002Fb", "otelcol.receiver.filelog.default_a_b", true),
            (
                "otelcol.receiver.filelog.apps",
                "otelcol.receiver.filelog.apps",
                true,
            ),
            ("", "otelcol.receiver.filelog.apps", false),
            ("apps", "otelcol.receiver.filelog.default", false),
            ("other", "otelcol.receiver.filelog.default_apps", false),
        ] {
            assert_eq!(belongs_to(name, id), expected, "{name} {id}");
        }

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("exporter_otlphttp_to-me_logs");
        fs::write(&path, "").unwrap();
        fs::write(directory.path().join("exporter_otlphttp_to-me_traces"), "").unwrap();
        let left = |directory| {
            let id = "otelcol.exporter.otlphttp.default_to_me";
            find_storage_files(
                directory,
                "exporter",
                &["otlphttp", "otlp_http"],
                id,
                "_logs",
            )
            .unwrap()
        };
        assert_eq!(left(directory.path()), [path]);
        assert!(left(&directory.path().join("nowhere")).is_empty());
    }
}
