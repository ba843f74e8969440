//! Shows what groups of processes use, as the process exporter does: processors, memory, disks, files, threads.
//!
//! ```alloy
//! prometheus.exporter.process "default" {
//!     matcher {
//!         name = "{{.Comm}}"
//!         comm = ["nginx", "postgres"]
//!     }
//!
//!     matcher {
//!         name    = "{{.ExeBase}}:{{.Matches.jar}}"
//!         exe     = ["java"]
//!         cmdline = ["-jar \\S*?(?P<jar>[^/ ]+)\\.jar"]
//!     }
//! }
//!
//! prometheus.scrape "processes" {
//!     targets    = prometheus.exporter.process.default.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! A process is in the group of the first `matcher` that takes it. What other users' processes read and write
//! can be seen by root alone, or with the capability `CAP_SYS_PTRACE`.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use collectors::processes::{About, Matcher, Name, Options, Processes};
use common::template::{Datum, Template};
use engine::{graph::ComponentContext, relabel, telemetry::Query};
use jiff::{Timestamp, tz::TimeZone};
use protos::prometheus::exposition::Exposition;

use super::MetricsSource;

/// What is shown of processes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Whether to show the memory that processes share in proportion. For that the kernel goes through all their
    /// memory.
    #[attr(default = true)]
    gather_smaps: bool,
    /// Where the machine's `/proc` is.
    #[attr(default = "/proc")]
    procfs_path: String,
    /// Whether processes that nothing has matched are looked at again at each scrape. If not, they are when
    /// their name changes.
    #[attr(default)]
    recheck_on_scrape: bool,
    /// Whether a group is forgotten when its last process ends. If not, its counters stay.
    #[attr(default)]
    remove_empty_groups: bool,
    /// Whether processes that nothing matches are in the group of the process that started them.
    #[attr(default = true)]
    track_children: bool,
    /// Whether threads are shown, by their names.
    #[attr(default = true)]
    track_threads: bool,
    /// Which processes are in a group.
    #[block(default)]
    matcher: Vec<Group>,
}

/// A group of processes, or several. Each list that is given must match.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Group {
    /// Patterns that must all be in the command line, whose arguments are joined by spaces. What their named groups
    /// capture is in `.Matches`.
    #[attr(default)]
    cmdline: Vec<String>,
    /// Names in the kernel, of which one must be the process's. The kernel keeps 15 bytes.
    #[attr(default)]
    comm: Vec<String>,
    /// Programs, of which one must be the process's: with a slash the path by which it was called, otherwise the
    /// last part of it.
    #[attr(default)]
    exe: Vec<String>,
    /// The name of the group, a template of `.Comm`, `.ExeBase`, `.ExeFull`, `.Username`, `.Matches`, `.Cgroups`,
    /// `.PID` and `.StartTime`. With the last two each process is a group.
    #[attr(default = "{{.ExeBase}}")]
    name: String,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        match self.procfs_path.is_empty() {
            true => Err(("procfs_path", "must not be empty".to_owned())),
            false => Ok(()),
        }
    }

    fn warnings(&self) -> Vec<Wrong> {
        let why = "is not there, so no process is shown: give one with comm, exe or cmdline";
        match self.matcher.is_empty() {
            true => vec![("matcher", why.to_owned())],
            false => Vec::new(),
        }
    }
}

impl Group {
    fn check(&self) -> Result<(), Wrong> {
        self.matcher().map(drop)
    }

    fn matcher(&self) -> Result<Matcher, Wrong> {
        if self.comm.is_empty() && self.exe.is_empty() && self.cmdline.is_empty() {
            let why = "is not enough: say by comm, exe or cmdline which processes are in the group";
            return Err(("name", why.to_owned()));
        }
        let patterns = self.cmdline.iter().map(|source| relabel::search(source));
        let patterns: Result<_, _> = patterns.collect();
        Ok(Matcher {
            comm: self.comm.clone(),
            programs: self.exe.clone(),
            command_line: patterns.map_err(|error| ("cmdline", error.to_string()))?,
            name: namer(&self.name).map_err(|why| ("name", why))?,
        })
    }
}

/// What makes a group's name with a template. Where that cannot be done, the name is the program's.
fn namer(template: &str) -> Result<Name, String> {
    let template = match template {
        "" => "{{.ExeBase}}",
        template => template,
    };
    let template = Template::new(template)?;
    Ok(Arc::new(
        move |about: &About, captured: &BTreeMap<String, String>| {
            let name = fields(about, captured).and_then(|fields| template.run_on(&fields));
            name.unwrap_or_else(|_| about.program_name().to_owned())
        },
    ))
}

fn fields(about: &About, captured: &BTreeMap<String, String>) -> Result<Datum, String> {
    let text = |text: &str| Datum::Text(text.to_owned());
    let captured = captured.iter();
    let captured = captured.map(|(name, value)| (name.clone(), text(value)));
    let started = (about.started * 1000.0).round() as i64;
    let started = Timestamp::from_millisecond(started).unwrap_or_default();
    let fields = [
        ("Cgroups", Datum::texts(&about.control_groups)),
        ("Comm", text(&about.comm)),
        ("ExeBase", text(about.program_name())),
        ("ExeFull", text(about.program())),
        ("Matches", Datum::map(captured)?),
        ("PID", Datum::Int(about.pid.into())),
        (
            "StartTime",
            Datum::Time(Box::new(started.to_zoned(TimeZone::UTC))),
        ),
        ("Username", text(&about.user)),
    ];
    Datum::map(fields.map(|(name, value)| (name.to_owned(), value)))
}

/// The processes of this machine.
#[derive(Debug)]
pub struct Machine {
    processes: Arc<Processes>,
}

impl MetricsSource for Machine {
    type Arguments = Arguments;

    const JOB: &'static str = "process";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let matchers = arguments.matcher.iter().map(Group::matcher);
        let matchers: Result<_, _> = matchers.collect();
        let processes = Processes::new(Options {
            proc: PathBuf::from(arguments.procfs_path),
            matchers: matchers.map_err(|(name, why)| format!("{name} {why}"))?,
            children: arguments.track_children,
            threads: arguments.track_threads,
            shared_memory: arguments.gather_smaps,
            recheck: arguments.recheck_on_scrape,
            forget_empty: arguments.remove_empty_groups,
        });
        Ok(Self {
            processes: Arc::new(processes),
        })
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        let processes = self.processes.clone();
        // The kernel answers when it answers.
        let look = tokio::task::spawn_blocking(move || {
            let mut page = Exposition::new();
            processes.collect(&mut page).map(|()| page)
        });
        *page = look
            .await
            .map_err(|error| format!("the look at processes broke: {error}"))??;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    #[test]
    fn groups_are_named_by_templates() {
        let about = About {
            comm: "java".to_owned(),
            arguments: vec!["/usr/bin/java".to_owned(), "-jar".to_owned()],
            control_groups: vec!["/a".to_owned(), "/b".to_owned()],
            user: "shop".to_owned(),
            pid: 7,
            started: 1_700_000_000.5,
        };
        let captured = BTreeMap::from([("jar".to_owned(), "cart".to_owned())]);
        for (template, expected) in [
            ("", "java"),
            (
                "{{.Comm}}-{{.ExeBase}}-{{.ExeFull}}",
                "java-java-/usr/bin/java",
            ),
            ("{{.Username}}/{{.Matches.jar}}", "shop/cart"),
            ("{{.PID}} {{index .Cgroups 1}}", "7 /b"),
            ("{{.Cgroups}}", "[/a /b]"),
            ("{{.StartTime}}", "2023-11-14 22:13:20.5 +0000 UTC"),
            (
                "{{with .Matches}}{{.jar}} of {{$.Username}}{{end}}",
                "cart of shop",
            ),
            ("{{index .Cgroups 9}}", "java"),
        ] {
            let namer = namer(template).unwrap();
            assert_eq!(namer(&about, &captured), expected, "{template}");
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        for (block, expected) in [
            ("matcher { }", "comm, exe or cmdline"),
            (
                r#"matcher { cmdline = ["("] }"#,
                "is not a regular expression",
            ),
            (
                "matcher {\n comm = [\"a\"]\n name = \"{{.Comm\"\n}",
                "name ",
            ),
        ] {
            let error = decode::<Arguments>(block).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
