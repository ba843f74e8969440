//! Glob patterns with the syntax of Go's doublestar library: `/var/log/**/*.{log,txt}`.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use gocompat::glob::GlobError;

use super::{
    directory_cache::{DirectoryCache, DirectoryListing, ENTRIES_MAX, EntryKind},
    name_pattern::{NamePattern, matches_sequence},
};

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
    /// The reusable listings that determine the result. `None` if it depends on anything else.
    pub(super) listings: Option<Vec<Arc<DirectoryListing>>>,
}

impl GlobMatches {
    fn add_error(&mut self, path: &Path, error: io::Error) {
        self.listings = None;
        let is_absent = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
        if !is_absent && self.errors.len() < ERRORS_MAX {
            self.errors.push((path.to_owned(), error));
        }
    }

    /// Adds a matching path of unknown type.
    pub(super) fn add_path(&mut self, path: PathBuf) {
        self.listings = None;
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

/// A parsed glob pattern.
#[derive(Clone, Debug)]
pub struct Glob {
    /// The root directory and path segments of each brace expansion.
    expansions: Arc<[(&'static str, Vec<GlobSegment>)]>,
    /// Whether the pattern is a literal path.
    is_path: bool,
}

/// One path segment of a pattern.
#[derive(Clone, Debug)]
enum GlobSegment {
    /// A literal name, which needs no directory listing. It is empty before a leading slash.
    Name(String),
    Match(NamePattern),
    /// `**`: any number of directories.
    Folders,
}

/// The state of a directory walk.
struct DirectoryWalk<'a> {
    cache: &'a mut DirectoryCache,
    seen: usize,
    found: GlobMatches,
    /// Device and inode of the ancestors matched by `**`, to detect symlink cycles.
    above: Vec<(u64, u64)>,
}

impl GlobSegment {
    fn new(pattern: NamePattern) -> Self {
        match pattern.to_literal() {
            Some(name) => Self::Name(name),
            None if pattern.is_double_star() => Self::Folders,
            None => Self::Match(pattern),
        }
    }

    fn is_recursive(&self) -> bool {
        matches!(self, Self::Folders)
    }

    fn is_match(&self, name: &str) -> bool {
        match self {
            Self::Name(expected) => expected == name,
            Self::Match(pattern) => pattern.is_match(name),
            Self::Folders => true,
        }
    }
}

impl Glob {
    /// Parses a pattern.
    ///
    /// # Errors
    /// Fails if the pattern is invalid, such as with an unclosed bracket or brace.
    pub fn new(pattern: &str) -> Result<Self, GlobError> {
        let invalid = || GlobError::Invalid(pattern.to_owned());
        let mut expansions = Vec::new();
        for expansion in expand_braces(pattern).ok_or_else(invalid)? {
            let mut names = NamePattern::parse_path(&expansion, pattern)?;
            // A final `**` matches the files in those directories.
            if names.last().is_some_and(NamePattern::is_double_star) {
                names.extend(NamePattern::parse_path("*", pattern)?);
            }
            let segments: Vec<GlobSegment> = names.into_iter().map(GlobSegment::new).collect();
            let root = if expansion.starts_with('/') { "/" } else { "." };
            expansions.push((root, segments));
        }
        Ok(Self {
            expansions: expansions.into(),
            is_path: !pattern.contains(is_special),
        })
    }

    /// Whether `path` matches the pattern.
    pub fn is_match(&self, path: &str) -> bool {
        self.expansions.iter().any(|(_, segments)| {
            matches_sequence(
                segments,
                path.split('/'),
                GlobSegment::is_recursive,
                GlobSegment::is_match,
            )
        })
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
        self.search_in(&mut DirectoryCache::default())
    }

    /// Like [`Glob::search`], and shares directory listings with the other patterns of a search.
    pub fn search_in(&self, cache: &mut DirectoryCache) -> GlobMatches {
        let mut walk = DirectoryWalk {
            cache,
            seen: 0,
            found: GlobMatches {
                listings: Some(Vec::new()),
                ..GlobMatches::default()
            },
            above: Vec::new(),
        };
        if !self.is_path {
            for (root, segments) in &*self.expansions {
                let steps: Vec<&GlobSegment> = segments
                    .iter()
                    .filter(
                        |segment| !matches!(segment, GlobSegment::Name(name) if name.is_empty()),
                    )
                    .collect();
                walk.visit(Path::new(root), &steps);
            }
        }
        walk.found
    }
}

fn is_special(letter: char) -> bool {
    matches!(letter, '*' | '?' | '[' | '{' | '\\')
}

impl DirectoryWalk<'_> {
    /// Collects the files under a directory that match `steps`.
    fn visit(&mut self, directory: &Path, steps: &[&GlobSegment]) {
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
            GlobSegment::Match(pattern) => {
                for (name, kind) in &self.list(directory).entries {
                    if pattern.is_match(name) {
                        self.enter(directory.join(name), *kind, rest);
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
                    self.found.listings = None;
                    return;
                }

                self.above.push(id);
                self.visit(directory, rest);
                for (name, kind) in &self.list(directory).entries {
                    if *kind == EntryKind::Directory {
                        self.visit(&directory.join(name), steps);
                    } else if rest.is_empty() {
                        self.enter(directory.join(name), *kind, rest);
                    }
                }
                self.above.pop();
            }
        }
    }

    /// Records a file at the last segment, or descends into a directory before it.
    fn enter(&mut self, path: PathBuf, kind: EntryKind, rest: &[&GlobSegment]) {
        match (kind, rest) {
            (EntryKind::File, []) => {
                self.found.files.insert(path);
            }
            (EntryKind::File, _) => {}
            (_, []) => self.found.add_path(path),
            _ => self.visit(&path, rest),
        }
    }

    fn list(&mut self, directory: &Path) -> Arc<DirectoryListing> {
        if self.seen >= ENTRIES_MAX {
            return Arc::default();
        }
        let listing = self.cache.list(directory);
        match &mut self.found.listings {
            Some(listings) if listing.is_reusable() => listings.push(listing.clone()),
            listings => *listings = None,
        }
        if let Some(error) = &listing.error {
            self.found
                .add_error(directory, io::Error::new(error.kind(), error.to_string()));
        }

        self.seen += listing.entries.len();
        if self.seen >= ENTRIES_MAX {
            let message =
                format!("the search stopped after {ENTRIES_MAX} entries; use a narrower pattern");
            self.found.add_error(directory, io::Error::other(message));
        }
        listing
    }
}

/// Expands braces. Returns `None` if there are too many alternatives.
fn expand_braces(pattern: &str) -> Option<Vec<String>> {
    let mut open = None;
    let mut depth = 0;
    let mut is_escaped = false;
    let mut is_in_class = false;
    let mut cuts = Vec::new();

    for (at, letter) in pattern.char_indices() {
        if std::mem::take(&mut is_escaped) {
            continue;
        }
        match letter {
            '\\' => is_escaped = true,
            '[' | ']' => is_in_class = letter == '[',
            _ if is_in_class => {}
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
    fn agrees_with_the_regular_expression() {
        let names = [
            "a",
            "*",
            "**",
            "*a*b",
            "?ä",
            "[a-b-]*",
            "{a,b{,ä}}",
            r"[{\]]",
        ];
        let texts = ["", "a", "b", "aab", "bä", "-", "{", "]", "a/b", "a/a/ab"];
        let paths = |names: &[&str]| {
            let mut paths = Vec::new();
            for first in names {
                for second in names {
                    paths.extend([format!("{first}/{second}"), format!("/{first}/a/{second}")]);
                }
            }
            paths
        };

        let texts = paths(&texts);
        for pattern in paths(&names) {
            let regex = gocompat::glob::GlobDialect::Doublestar
                .compile(&pattern)
                .unwrap();
            let glob = Glob::new(&pattern).unwrap();
            for text in &texts {
                assert_eq!(
                    glob.is_match(text),
                    regex.is_match(text),
                    "{pattern} {text}"
                );
            }
        }
        for invalid in ["[]", "[b-a]", "[a-", "a\\", "{a,{b}"] {
            assert!(Glob::new(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn patterns_of_one_search_share_listings() {
        let directory = tempfile::tempdir().unwrap();
        let glob =
            |name: &str| Glob::new(&format!("{}/{name}", directory.path().display())).unwrap();
        let mut cache = DirectoryCache::default();

        fs::write(directory.path().join("a.log"), "").unwrap();
        assert_eq!(glob("a*").search_in(&mut cache).files.len(), 1);
        fs::write(directory.path().join("b.log"), "").unwrap();
        assert_eq!(glob("**/*.log").search_in(&mut cache).files.len(), 1);
        assert_eq!(glob("**/*.log").files().len(), 2);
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
