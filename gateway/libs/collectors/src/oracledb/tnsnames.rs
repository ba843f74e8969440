//! Parses `tnsnames.ora`. The driver's own parser loses the character after each comment.

use std::{
    fs,
    path::{Path, PathBuf},
};

const FILE: &str = "tnsnames.ora";

/// Maximum depth of `IFILE` includes, as in Oracle's clients.
const DEPTH_MAX: usize = 4;

/// An alias cannot be looked up in `tnsnames.ora`.
#[derive(Debug, thiserror::Error)]
pub enum AliasError {
    #[error("{}: {source}", file.display())]
    Read {
        file: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: IFILE includes are nested too deeply", .0.display())]
    TooDeep(PathBuf),
    #[error("{}: a parenthesis of {entry} is not closed", file.display())]
    Unclosed { file: PathBuf, entry: String },
    #[error("{} does not have this alias", .0.display())]
    Unknown(PathBuf),
}

/// Resolves an alias to a descriptor or an Easy Connect string, using the file in `directory`.
pub(super) fn find_alias(directory: &Path, name: &str) -> Result<String, AliasError> {
    let file = directory.join(FILE);
    let found = find_in(&file, name, 0)?;
    found.ok_or(AliasError::Unknown(file))
}

/// If an alias is defined more than once, the last definition wins.
fn find_in(file: &Path, name: &str, depth: usize) -> Result<Option<String>, AliasError> {
    if depth > DEPTH_MAX {
        return Err(AliasError::TooDeep(file.to_owned()));
    }

    let bytes = fs::read(file).map_err(|source| AliasError::Read {
        file: file.to_owned(),
        source,
    })?;
    let (source, ..) = encoding_rs::UTF_8.decode(&bytes);
    let lines = source.lines();
    let text = lines.map(without_comment).collect::<Vec<_>>().join("\n");

    let mut rest = &*text;
    let mut found = None;
    while let Some((names, after)) = rest.split_once('=') {
        let value;
        (value, rest) = split_value(after.trim_start()).ok_or_else(|| AliasError::Unclosed {
            file: file.to_owned(),
            entry: names.trim().to_owned(),
        })?;
        // Tolerate an extra closing parenthesis after the previous entry.
        let is_called = |name: &str| {
            let mut names = names.split(',').map(|one| one.trim_matches(is_filler));
            names.any(|one| one.eq_ignore_ascii_case(name))
        };
        if is_called("ifile") {
            let included = file.with_file_name(value.trim_matches(['"', '\'']));
            found = find_in(&included, name, depth + 1)?.or(found);
        } else if is_called(name) {
            found = Some(value.to_owned());
        }
    }
    Ok(found)
}

fn is_filler(character: char) -> bool {
    character.is_whitespace() || character == ')'
}

/// `#` starts a comment unless it is inside a word, such as a service name.
fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices('#').map(|(at, _)| &line[..at]);
    let before =
        marks.find(|before| !before.ends_with(|character: char| character.is_alphanumeric()));
    before.unwrap_or(line)
}

/// Splits off a value: a parenthesized expression, or else the rest of the line.
fn split_value(text: &str) -> Option<(&str, &str)> {
    if !text.starts_with('(') {
        let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
        return Some((line.trim(), rest));
    }
    let mut open = 0_usize;
    let mut is_quoted = false;
    let end = text.bytes().position(|byte| {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'(' if !is_quoted => open += 1,
            b')' if !is_quoted => open -= 1,
            _ => {}
        }
        open == 0
    })?;
    Some(text.split_at(end + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_generated_and_handwritten_files() {
        let directory = tempfile::tempdir().unwrap();
        let text = b"# tnsnames.ora Network Configuration File\r\n# f\xfcr alle\r\n\r\nORCL, other.world =\r\n  (A=\r\n\
            # (gone\r\n  (B=s#1)) # (\r\n)\nIFILE=\"more.ora\"\n# last\nquoted=(DN=\"a)\")\nshort = db/s";
        fs::write(directory.path().join(FILE), text).unwrap();
        fs::write(directory.path().join("more.ora"), "more=(C=1)\nshort=(D=2)").unwrap();

        let find = |name| find_alias(directory.path(), name);
        for (name, value) in [
            ("orcl", "(A=\n\n  (B=s#1))"),
            ("OTHER.WORLD", "(A=\n\n  (B=s#1))"),
            ("more", "(C=1)"),
            ("quoted", "(DN=\"a)\")"),
            ("short", "db/s"),
        ] {
            assert_eq!(find(name).unwrap(), value);
        }
        assert!(
            find("none")
                .unwrap_err()
                .to_string()
                .contains("does not have")
        );

        for (text, words) in [
            ("a=(B=(C=1)", "of a is not closed"),
            ("ifile=more.ora", "nested too deeply"),
        ] {
            fs::write(directory.path().join("more.ora"), text).unwrap();
            assert!(
                find("orcl").unwrap_err().to_string().contains(words),
                "{text}"
            );
        }
    }
}
