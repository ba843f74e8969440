//! Which processes are in which group.

use std::{collections::BTreeMap, fmt, sync::Arc};

use regex::Regex;

/// What the name of a group can be made of.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct About {
    /// Its name in the kernel, of which 15 bytes are kept.
    pub comm: String,
    /// The command line, by its arguments.
    pub arguments: Vec<String>,
    /// Paths of its control groups.
    pub control_groups: Vec<String>,
    /// Whose rights it has: a name, or a number that nobody has given a name.
    pub user: String,
    /// Its number.
    pub pid: u32,
    /// When it was started, in seconds since 1970.
    pub started: f64,
}

impl About {
    /// The program as it was called; the kernel's name for threads of the kernel, which nobody has called.
    pub fn program(&self) -> &str {
        self.arguments.first().map_or(&*self.comm, |first| first)
    }

    /// The last part of [`About::program`].
    pub fn program_name(&self) -> &str {
        base(self.program())
    }
}

/// Makes a group's name of a process and of what its command line's patterns have captured by name.
pub type Name = Arc<dyn Fn(&About, &BTreeMap<String, String>) -> String + Send + Sync>;

/// Takes processes into a group. Each kind of condition that is given must hold.
#[derive(Clone)]
pub struct Matcher {
    /// Names in the kernel, of which one must be the process's.
    pub comm: Vec<String>,
    /// Programs, of which one must be the process's: with a slash as it was called, otherwise its last part.
    pub programs: Vec<String>,
    /// Patterns that must all be in the command line, whose arguments are joined by spaces.
    pub command_line: Vec<Regex>,
    /// The group's name.
    pub name: Name,
}

impl Matcher {
    /// The name of the process's group, if it is taken.
    pub(super) fn group(&self, about: &About) -> Option<String> {
        let is_comm = self.comm.is_empty() || self.comm.contains(&about.comm);
        let is_program = self.programs.is_empty() || self.programs.iter().any(|it| is(it, about));
        if !is_comm || !is_program {
            return None;
        }
        let mut captured = BTreeMap::new();
        if !self.command_line.is_empty() {
            let line = about.arguments.join(" ");
            for pattern in &self.command_line {
                let captures = pattern.captures(&line)?;
                let groups = pattern.capture_names().zip(captures.iter());
                captured.extend(groups.filter_map(|(name, group)| {
                    let text = group.map_or("", |group| group.as_str());
                    Some((name?.to_owned(), text.to_owned()))
                }));
            }
        }
        Some((self.name)(about, &captured))
    }
}

fn is(program: &str, about: &About) -> bool {
    match about.arguments.first() {
        None => false,
        Some(first) if program.contains('/') => first == program,
        Some(first) => base(first) == program,
    }
}

/// The last part of a path, as Go has it.
fn base(path: &str) -> &str {
    let trimmed = path.trim_end_matches('/');
    match trimmed.rsplit('/').next() {
        Some("") if path.is_empty() => ".",
        Some("") | None => "/",
        Some(last) => last,
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Matcher")
            .field("comm", &self.comm)
            .field("programs", &self.programs)
            .field("command_line", &self.command_line)
            .finish_non_exhaustive()
    }
}
