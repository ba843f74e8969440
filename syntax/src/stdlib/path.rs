//! File path functions. They are purely lexical and never access the file system.

use crate::function::Function;
use crate::value::Value;

pub(super) fn namespace() -> Value {
    let join = Function::with_arity("file.path_join", 0, None, |arguments| {
        let parts = (0..arguments.values().len()).map(|index| arguments.get::<String>(index));
        let parts = parts.collect::<Result<Vec<_>, _>>()?;
        arguments.text(join_paths(&parts))
    });
    super::namespace([("path_join", join)])
}

/// Joins the non-empty parts with slashes and resolves `.`, `..` and repeated slashes.
fn join_paths(parts: &[String]) -> String {
    let parts: Vec<&str> = parts
        .iter()
        .map(String::as_str)
        .filter(|part| !part.is_empty())
        .collect();
    if parts.is_empty() {
        return String::new();
    }
    let path = parts.join("/");
    let rooted = path.starts_with('/');

    let mut segments: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => match segments.last() {
                Some(last) if *last != ".." => drop(segments.pop()),
                // `..` at the root is ignored.
                None if rooted => {}
                _ => segments.push(".."),
            },
            part => segments.push(part),
        }
    }
    match (rooted, segments.is_empty()) {
        (true, _) => format!("/{}", segments.join("/")),
        (false, true) => ".".to_owned(),
        (false, false) => segments.join("/"),
    }
}

#[cfg(test)]
mod tests {
    use super::join_paths;

    #[test]
    fn paths_are_joined_and_cleaned() {
        let table: &[(&[&str], &str)] = &[
            (&[], ""),
            (&["", ""], ""),
            (&["a", "b"], "a/b"),
            (&["a/", "/b"], "a/b"),
            (&["/a", "../b"], "/b"),
            (&["a", "../../b"], "../b"),
            (&["/", ".."], "/"),
            (&["a", ".."], "."),
            (&["", "a", "./b", ""], "a/b"),
        ];
        for (parts, expected) in table {
            let parts: Vec<String> = parts.iter().map(|part| (*part).to_owned()).collect();
            assert_eq!(join_paths(&parts), *expected, "{parts:?}");
        }
    }
}
