//! Helpers for the collectors' tests.

use std::{fs, path::Path};

use protos::prometheus::exposition::Exposition;
use tempfile::TempDir;

use super::{Collect, HostPaths, UnixCollector, UnixOptions};
use crate::page::ExpositionWriter;

/// Creates a temporary directory with these files.
pub(super) fn create_tree(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (file, text) in files {
        let path = root.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

/// Returns options that read `proc` and `sys` under `root`.
pub(super) fn options_under(root: &Path) -> UnixOptions {
    UnixOptions {
        paths: HostPaths {
            proc: root.join("proc"),
            sys: root.join("sys"),
            ..HostPaths::default()
        },
        ..UnixOptions::default()
    }
}

/// Returns the exposition that `write` produces.
pub(super) fn render_page(write: impl FnOnce(&mut ExpositionWriter)) -> String {
    let mut exposition = Exposition::new();
    write(&mut ExpositionWriter::new(&mut exposition));
    exposition.finish()
}

/// Returns a collector's output with these options.
pub(super) fn collect_with(collect: Collect, options: UnixOptions) -> String {
    render_page(|page| collect(&UnixCollector::new(options), page).unwrap())
}

/// Returns a collector's output for a host with these files.
pub(super) fn collect_from_files(collect: Collect, files: &[(&str, &str)]) -> String {
    collect_with(collect, options_under(create_tree(files).path()))
}

/// Asserts that each line occurs exactly once.
#[track_caller]
pub(super) fn assert_lines(text: &str, lines: &[&str]) {
    for wanted in lines {
        let times = text.lines().filter(|line| line == wanted).count();
        assert_eq!(times, 1, "{wanted} in {text}");
    }
}
