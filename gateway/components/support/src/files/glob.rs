//! Glob patterns with the syntax of Go's doublestar library: `/var/log/**/*.{log,txt}`.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use gocompat::glob::{GlobDialect, GlobError};
use regex::Regex;

/// Maximum directory entries visited per pattern, so that a mistyped pattern still terminates.
const ENTRIES_MAX: usize = 1_000_000;

/// Maximum directory depth for `**`.
const DEPTH_MAX: usize = 64;

/// Maximum number of patterns that braces may expand to.
const ALTERNATIVES_MAX: usize = 1000;

/// Maximum number of errors that one search keeps.
const ERRORS_MAX: usize = 100;

/// The result of a search.
#[derive(Debug, Default)]
pub struct GlobMatches {
    /// The matching regular files.
    pub files: BTreeSet<PathBuf>,
    /// The paths that exist but cannot be listed or inspected.
    pub errors: Vec<(PathBuf, io::Error)>,
    /// The first match that is a directory, a broken symlink or a special file.
    pub not_a_file: Option<PathBuf>,
}

impl GlobMatches {
    fn add_error(&mut self, path: &Path, error: io::Error) {
        let is_absent = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
        if !is_absent && self.errors.len() < ERRORS_MAX {
            self.errors.push((path.to_owned(), error));
        }
    }

    /// Adds a matching path of unknown type.
    pub(super) fn add_path(&mut self, path: PathBuf) {
        match fs::metadata(&path) {
            Ok(about) if about.is_file() => {
                self.files.insert(path);
            }
            Err(error) if error.kind() != ErrorKind::NotFound || !path.is_symlink() => {
                self.add_error(&path, error)
            }
            _ => {
                self.not_a_file.get_or_insert(path);
            }
        }
    }
}

/// A compiled glob pattern.
#[derive(Clone, Debug)]
pub struct Glob {
    /// Matches a whole path.
    regex: Regex,
    /// The root directory and path segments of each brace expansion.
    expansions: Arc<[(&'static str, Vec<GlobSegment>)]>,
    /// Whether the pattern is a literal path.
    is_path: bool,
}

/// One path segment of a pattern.
#[derive(Clone, Debug)]
enum GlobSegment {
    /// A literal name, which needs no directory listing.
    Name(String),
    Match(Regex),
    /// `**`: any number of directories.
    Folders,
}

/// The state of a directory walk.
#[derive(Default)]
struct DirectoryWalk {
    seen: usize,
    found: GlobMatches,
    /// Device and inode of the ancestors matched by `**`, to detect symlink cycles.
    above: Vec<(u64, u64)>,
}

/// A directory entry.
struct DirectoryEntry {
    name: String,
    path: PathBuf,
    kind: EntryKind,
}

/// The type of an entry, after following symlinks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryKind {
    File,
    Folder,
    /// Includes symlinks that cannot be followed.
    Other,
}

impl Glob {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Fails if the pattern is invalid, such as with an unclosed bracket or brace.
    pub fn new(pattern: &str) -> Result<Self, GlobError> {
        let invalid = || GlobError::Invalid(pattern.to_owned());
        let compile = |pattern: &str| GlobDialect::Doublestar.compile(pattern);
        let regex = compile(pattern)?;
        let mut expansions = Vec::new();
        for expansion in expand_braces(pattern).ok_or_else(invalid)? {
            let steps = expansion.split('/').filter(|step| !step.is_empty()).map(
                |step| -> Result<GlobSegment, GlobError> {
                    Ok(match step {
                        "**" => GlobSegment::Folders,
                        _ if step.contains(is_special) => GlobSegment::Match(compile(step)?),
                        _ => GlobSegment::Name(step.to_owned()),
                    })
                },
            );
            let root = if expansion.starts_with('/') { "/" } else { "." };
            expansions.push((root, steps.collect::<Result<Vec<GlobSegment>, _>>()?));
        }
        Ok(Self {
            regex,
            expansions: expansions.into(),
            is_path: !pattern.contains(is_special),
        })
    }

    /// Whether `path` matches the pattern.
    pub fn is_match(&self, path: &str) -> bool {
        self.regex.is_match(path)
    }

    /// Returns the matching files, sorted. Follows symlinks and skips unreadable entries. This does
    /// blocking I/O.
    pub fn files(&self) -> Vec<PathBuf> {
        self.search().files.into_iter().collect()
    }

    /// Whether the pattern is a literal path, for which a search finds nothing.
    pub(super) fn is_path(&self) -> bool {
        self.is_path
    }

    /// Like [`Glob::files`], and also returns what could not be read.
    pub fn search(&self) -> GlobMatches {
        let mut walk = DirectoryWalk::default();
        if !self.is_path {
            let expansions = self.expansions.iter();
            expansions.for_each(|(root, steps)| walk.visit(root.as_ref(), steps));
        }
        walk.found
    }
}

fn is_special(letter: char) -> bool {
    matches!(letter, '*' | '?' | '[' | '{' | '\\')
}

impl DirectoryWalk {
    /// Collects the files under a directory that match `steps`.
    fn visit(&mut self, directory: &Path, steps: &[GlobSegment]) {
        let Some((step, rest)) = steps.split_first() else {
            return;
        };

        match step {
            GlobSegment::Name(name) => {
                let path = directory.join(name);
                // Only check the last segment: a `stat` per directory would double the cost of the
                // walk.
                self.enter(path, EntryKind::Other, rest);
            }
            GlobSegment::Match(regex) => {
                for entry in self.entries(directory) {
                    if regex.is_match(&entry.name) {
                        self.enter(entry.path, entry.kind, rest);
                    }
                }
            }
            GlobSegment::Folders => {
                let id = fs::metadata(directory).map(|about| (about.dev(), about.ino()));
                let id = match id {
                    Ok(id) => id,
                    Err(error) => return self.found.add_error(directory, error),
                };
                if self.above.len() >= DEPTH_MAX || self.above.contains(&id) {
                    return;
                }

                self.above.push(id);
                self.visit(directory, rest);
                for entry in self.entries(directory) {
                    if entry.kind == EntryKind::Folder {
                        self.visit(&entry.path, steps);
                    } else if rest.is_empty() {
                        self.enter(entry.path, entry.kind, rest);
                    }
                }
                self.above.pop();
            }
        }
    }

    /// Records a file at the last segment, or descends into a directory before it.
    fn enter(&mut self, path: PathBuf, kind: EntryKind, rest: &[GlobSegment]) {
        match (kind, rest) {
            (EntryKind::File, []) => {
                self.found.files.insert(path);
            }
            (EntryKind::File, _) => {}
            (_, []) => self.found.add_path(path),
            _ => self.visit(&path, rest),
        }
    }

    fn entries(&mut self, directory: &Path) -> Vec<DirectoryEntry> {
        let remaining = ENTRIES_MAX.saturating_sub(self.seen);
        let listed =
            fs::read_dir(directory).map_err(|error| self.found.add_error(directory, error));
        let entries = listed.into_iter().flatten().take(remaining);
        let named = entries.filter_map(|entry| {
            let entry = entry
                .map_err(|error| self.found.add_error(directory, error))
                .ok()?;
            let name = entry.file_name().into_string().ok()?;
            let path = entry.path();
            let kind = match entry.file_type() {
                Ok(found) if !found.is_symlink() => EntryKind::from_file_type(found),
                _ => EntryKind::at(&path),
            };
            Some(DirectoryEntry { name, path, kind })
        });
        let found: Vec<DirectoryEntry> = named.collect();
        self.seen += found.len();
        if found.len() == remaining {
            let message =
                format!("the search stopped after {ENTRIES_MAX} entries; use a narrower pattern");
            self.found.add_error(directory, io::Error::other(message));
        }
        found
    }
}

impl EntryKind {
    fn at(path: &Path) -> Self {
        fs::metadata(path).map_or(Self::Other, |about| Self::from_file_type(about.file_type()))
    }

    fn from_file_type(found: fs::FileType) -> Self {
        if found.is_file() {
            Self::File
        } else if found.is_dir() {
            Self::Folder
        } else {
            Self::Other
        }
    }
}

/// Expands braces. Returns `None` if there are too many alternatives.
fn expand_braces(pattern: &str) -> Option<Vec<String>> {
    let mut open = None;
    let mut depth = 0;
    let mut is_escaped = false;
    let mut cuts = Vec::new();

    for (at, letter) in pattern.char_indices() {
        if std::mem::take(&mut is_escaped) {
            continue;
        }
        match letter {
            '\\' => is_escaped = true,
            '{' => {
                depth += 1;
                open.get_or_insert(at);
            }
            ',' if depth == 1 => cuts.push(at),
            '}' if depth == 1 => {
                let open = open?;
                cuts.push(at);
                let before = &pattern[..open];
                let after = &pattern[at + 1..];
                let mut start = open + 1;
                let mut all = Vec::new();
                for cut in cuts {
                    all.extend(expand_braces(&format!(
                        "{before}{}{after}",
                        &pattern[start..cut]
                    ))?);
                    if all.len() > ALTERNATIVES_MAX {
                        return None;
                    }
                    start = cut + 1;
                }
                return Some(all);
            }
            '}' if depth > 0 => depth -= 1,
            _ => {}
        }
    }
    Some(vec![pattern.to_owned()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_like_doublestar() {
        for (pattern, path, expected) in [
            ("/var/log/*.log", "/var/log/a.log", true),
            ("/var/log/*.log", "/var/log/x/a.log", false),
            ("/var/log/**/*.log", "/var/log/a.log", true),
            ("/var/log/**/*.log", "/var/log/x/y/a.log", true),
            ("/var/log/**", "/var/log/x/y", true),
            ("/tmp/*.{log,txt}", "/tmp/a.txt", true),
            ("/tmp/*.{log,txt}", "/tmp/a.json", false),
            ("/tmp/a?.log", "/tmp/ab.log", true),
            ("/tmp/[ab].log", "/tmp/b.log", true),
            ("/tmp/[!ab].log", "/tmp/b.log", false),
            ("/tmp/[a-c].log", "/tmp/b.log", true),
            (r"/tmp/\*.log", "/tmp/*.log", true),
            ("/tmp/a.log", "/tmp/aXlog", false),
        ] {
            let glob = Glob::new(pattern).unwrap();
            assert_eq!(glob.is_match(path), expected, "{pattern} {path}");
        }
        assert!(Glob::new("/tmp/[a").is_err());
        assert!(Glob::new("/tmp/{a").is_err());
    }

    #[test]
    fn finds_files_but_not_directories() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        fs::create_dir_all(directory.path().join("a/b.log")).unwrap();
        for file in ["x.log", "a/y.log", "a/b.log/z.log", "a/n.txt"] {
            fs::write(directory.path().join(file), "").unwrap();
        }

        let found = |pattern: &str| -> Vec<String> {
            let files = Glob::new(&format!("{root}/{pattern}")).unwrap().files();
            let name = |path: PathBuf| {
                let path = path.strip_prefix(root).unwrap().to_owned();
                path.to_str().unwrap().to_owned()
            };
            files.into_iter().map(name).collect()
        };

        assert_eq!(found("*.log"), ["x.log"]);
        assert_eq!(found("**/*.log"), ["a/b.log/z.log", "a/y.log", "x.log"]);
        assert_eq!(found("a/*"), ["a/n.txt", "a/y.log"]);
        assert_eq!(found("*/[y].log"), ["a/y.log"]);
        assert_eq!(
            found("{a,a/b.log}/*.{log,txt}"),
            ["a/b.log/z.log", "a/n.txt", "a/y.log"]
        );
        assert_eq!(
            found("**"),
            ["a/b.log/z.log", "a/n.txt", "a/y.log", "x.log"]
        );
        let whole = format!("{{{root}/x.log,{root}/a/*.txt,}}");
        let whole = Glob::new(&whole).unwrap().files();
        assert_eq!(
            whole,
            ["a/n.txt", "x.log"].map(|name| directory.path().join(name))
        );
    }

    #[test]
    fn follows_directory_symlinks_without_cycles() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::create_dir_all(root.join("shop/v1/log")).unwrap();
        fs::write(root.join("shop/v1/log/app.log"), "").unwrap();
        std::os::unix::fs::symlink("v1", root.join("shop/current")).unwrap();
        std::os::unix::fs::symlink("..", root.join("shop/v1/up")).unwrap();
        let found = |pattern: &str| {
            let files = Glob::new(&format!("{}/{pattern}", root.display()))
                .unwrap()
                .files();
            let relative = files.iter().map(|path| path.strip_prefix(root).unwrap());
            relative
                .map(|path| path.to_str().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(found("*/current/log/*.log"), ["shop/current/log/app.log"]);
        let all = ["shop/current/log/app.log", "shop/v1/log/app.log"];
        assert_eq!(found("**/*.log"), all);
    }
}
