//! Assigns processes to groups.

use std::{collections::BTreeMap, fmt, sync::Arc};

use regex::Regex;
use syntax::pattern::group_name;

/// The attributes of a process that matchers and name templates can use.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProcessAttributes {
    /// The process name, which the kernel truncates to 15 bytes.
    pub comm: String,
    /// The command line arguments.
    pub arguments: Vec<String>,
    /// Paths of the process's cgroups.
    pub control_groups: Vec<String>,
    /// The effective user's name, or its ID if it has no name.
    pub user: String,
    /// The process ID.
    pub pid: u32,
    /// Start time as a Unix time.
    pub started: f64,
}

impl ProcessAttributes {
    /// Returns `argv[0]`, or the process name for a kernel thread.
    pub fn program(&self) -> &str {
        self.arguments.first().map_or(&*self.comm, |first| first)
    }

    /// The base name of [`ProcessAttributes::program`].
    pub fn program_name(&self) -> &str {
        base_name(self.program())
    }
}

/// Builds a group name from a process and the named captures of its command line.
pub type Name = Arc<dyn Fn(&ProcessAttributes, &BTreeMap<String, String>) -> String + Send + Sync>;

/// Selects processes for a group. Every condition that is set must match.
#[derive(Clone)]
pub struct ProcessMatcher {
    /// Process names, one of which must match.
    pub comm: Vec<String>,
    /// Executables, one of which must match: the full `argv[0]` if it has a slash, otherwise its
    /// base name.
    pub programs: Vec<String>,
    /// Regular expressions that must all match the space-joined command line.
    pub command_line: Vec<Regex>,
    /// Builds the group's name.
    pub name: Name,
}

impl ProcessMatcher {
    /// Returns the group name if the process matches.
    pub(super) fn group(&self, attributes: &ProcessAttributes) -> Option<String> {
        let is_comm = self.comm.is_empty() || self.comm.contains(&attributes.comm);
        let is_program =
            self.programs.is_empty() || self.programs.iter().any(|it| runs_program(it, attributes));
        if !is_comm || !is_program {
            return None;
        }
        let mut captured = BTreeMap::new();
        if !self.command_line.is_empty() {
            let line = attributes.arguments.join(" ");
            for pattern in &self.command_line {
                let captures = pattern.captures(&line)?;
                let groups = pattern.capture_names().zip(captures.iter());
                captured.extend(groups.filter_map(|(name, group)| {
                    let text = group.map_or("", |group| group.as_str());
                    Some((group_name(name?).to_owned(), text.to_owned()))
                }));
            }
        }
        Some((self.name)(attributes, &captured))
    }
}

fn runs_program(program: &str, attributes: &ProcessAttributes) -> bool {
    match attributes.arguments.first() {
        None => false,
        Some(first) if program.contains('/') => first == program,
        Some(first) => base_name(first) == program,
    }
}

/// The base name of a path, as Go's `path.Base` computes it.
fn base_name(path: &str) -> &str {
    let trimmed = path.trim_end_matches('/');
    match trimmed.rsplit('/').next() {
        Some("") if path.is_empty() => ".",
        Some("") | None => "/",
        Some(last) => last,
    }
}

impl fmt::Debug for ProcessMatcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ProcessMatcher")
            .field("comm", &self.comm)
            .field("programs", &self.programs)
            .field("command_line", &self.command_line)
            .finish_non_exhaustive()
    }
}
