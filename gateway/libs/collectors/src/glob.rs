//! Expands glob patterns with the rules of Go's `filepath.Glob`.
//!
//! Glob crates follow the shell instead: they negate a class with `!` rather than `^`, treat `**`
//! as recursive, and differ in escaping.

use std::{
    fs,
    path::{Path, PathBuf},
};

use regex::Regex;

/// Returns the existing paths that match `pattern`, sorted. A malformed pattern matches nothing.
pub(crate) fn expand(pattern: &str) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for component in Path::new(pattern) {
        let text = component.to_string_lossy();
        if !text.contains(['*', '?', '[', '\\']) {
            paths.iter_mut().for_each(|path| path.push(component));
            continue;
        }
        let Some(regex) = translate(&text) else {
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

/// Translates one path component to a regular expression.
fn translate(component: &str) -> Option<Regex> {
    let literal = |character: char| format!(r"\x{{{:x}}}", u32::from(character));
    let mut regex = String::from("(?s)^");
    let mut in_class = false;
    let mut characters = component.chars().peekable();
    while let Some(character) = characters.next() {
        match (character, in_class) {
            ('\\', _) => regex += &literal(characters.next()?),
            ('*', false) => regex += ".*",
            ('?', false) => regex.push('.'),
            ('[', false) => {
                in_class = true;
                regex.push('[');
                regex.extend(characters.next_if_eq(&'^'));
            }
            (']' | '-', true) => {
                in_class = character == '-';
                regex.push(character);
            }
            _ => regex += &literal(character),
        }
    }
    Regex::new(&(regex + "$")).ok()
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
