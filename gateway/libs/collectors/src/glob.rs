//! Expands glob patterns with the rules of Go's `filepath.Glob`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use gocompat::glob::GlobDialect;

/// Returns the existing paths that match `pattern`, sorted. A malformed pattern matches nothing.
pub fn expand(pattern: &str) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for component in Path::new(pattern) {
        let text = component.to_string_lossy();
        if !text.contains(['*', '?', '[', '\\']) {
            paths.iter_mut().for_each(|path| path.push(component));
            continue;
        }
        let Ok(regex) = GlobDialect::Filepath.compile(&text) else {
            return Vec::new();
        };
        let matching = |parent: &PathBuf| {
            let entries = fs::read_dir(Path::new(".").join(parent));
            let names = entries.into_iter().flatten().flatten();
            let names = names.map(|entry| entry.file_name());
            let names = names.filter(|name| regex.is_match(&name.to_string_lossy()));
            names.map(|name| parent.join(name)).collect::<Vec<_>>()
        };
        paths = paths.iter().flat_map(matching).collect();
    }
    paths.retain(|path| path.symlink_metadata().is_ok());
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_follow_go_rules() {
        let root = tempfile::tempdir().unwrap();
        for directory in ["a1/m", "a2/m", "ab/m", "ab/deep/m", "a*/x", ".h/m"] {
            fs::create_dir_all(root.path().join(directory)).unwrap();
        }
        for (pattern, expected) in [
            ("*/m", &[".h/m", "a1/m", "a2/m", "ab/m"][..]),
            ("a**/m", &["a1/m", "a2/m", "ab/m"]),
            ("a[0-9]/?", &["a1/m", "a2/m"]),
            ("a[^0-9]/m", &["ab/m"]),
            ("a[!1]/m", &["a1/m"]),
            (r"a\*/*", &["a*/x"]),
            ("a[/m", &[]),
            ("missing", &[]),
        ] {
            let expected: Vec<_> = expected.iter().map(|path| root.path().join(path)).collect();
            let found = expand(&format!("{}/{pattern}", root.path().display()));
            assert_eq!(found, expected, "{pattern}");
        }
    }
}
