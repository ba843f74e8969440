//! Flags of Alloy that have no effect here. They are known, so that a command line that Alloy takes is taken,
//! with a warning that says why.
//!
//! They are sifted out before the command line is parsed: none of them is part of it, and where a
//! flag asks for nothing but what Corten does anyway nothing is said.

use std::ffi::OsString;

/// A flag that has no effect.
pub(crate) struct Unused {
    /// Without the dashes. One that ends in a dot stands for all that begin with it.
    pub(crate) name: &'static str,
    kind: Kind,
    /// Why, for a person.
    pub(crate) why: &'static str,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// It has a value, which may be the next word.
    Text,
    /// It is on or off; the state in which Corten is may be asked for.
    Switch(bool),
}

const fn text(name: &'static str, why: &'static str) -> Unused {
    let kind = Kind::Text;
    Unused { name, kind, why }
}

const fn switch(state: bool, name: &'static str, why: &'static str) -> Unused {
    let kind = Kind::Switch(state);
    Unused { name, kind, why }
}

const CLUSTER_TLS: &str =
    "gossip is not HTTP here; it is sealed with the key of --cluster.key-file";
const GRAPHQL: &str = "there is no GraphQL API in this version";

/// A flag stands before the prefix that would cover it.
const TABLE: &[Unused] = &[
    text(
        "cluster.discover-peers",
        "clouds are not asked for members; name them by DNS or in a file, see --cluster.join-addresses",
    ),
    switch(false, "cluster.enable-tls", CLUSTER_TLS),
    text("cluster.tls-ca-path", CLUSTER_TLS),
    text("cluster.tls-cert-path", CLUSTER_TLS),
    text("cluster.tls-key-path", CLUSTER_TLS),
    text("cluster.tls-server-name", CLUSTER_TLS),
    switch(
        false,
        "cluster.use-discovery-v1",
        "members are found in one way only",
    ),
    switch(true, "disable-reporting", "Corten reports to nobody"),
    switch(
        false,
        "feature.community-components.enabled",
        "no community components exist here",
    ),
    switch(
        true,
        "feature.prometheus.direct-fanout.enabled",
        "fan-out is always direct here",
    ),
    switch(
        false,
        "feature.prometheus.",
        "Prometheus components have no such switch here",
    ),
    switch(false, "server.http.enable-graphql", GRAPHQL),
    switch(false, "server.http.enable-graphql-playground", GRAPHQL),
    text(
        "server.http.memory-addr",
        "components reach each other without HTTP here",
    ),
    text("windows.", "this program does not run on Windows"),
];

/// The commands that take them.
const COMMANDS: [&str; 2] = ["run", "validate"];

/// All of them, to be described.
pub(crate) fn flags() -> &'static [Unused] {
    TABLE
}

impl Unused {
    fn is(&self, flag: &str) -> bool {
        match self.name.ends_with('.') {
            true => flag.starts_with(self.name),
            false => flag == self.name,
        }
    }

    /// The state that may be asked for without a warning, if it is on or off.
    pub(crate) fn state(&self) -> Option<bool> {
        match self.kind {
            Kind::Switch(state) => Some(state),
            Kind::Text => None,
        }
    }

    /// Whether the flag, with this value, asks for what is so anyway.
    fn asks_for_nothing(&self, value: Option<&str>) -> bool {
        let asked = match value {
            None => Some(true),
            Some("true" | "t" | "1" | "TRUE" | "True" | "T") => Some(true),
            Some("false" | "f" | "0" | "FALSE" | "False" | "F") => Some(false),
            Some(_) => None,
        };
        match self.kind {
            Kind::Text => value == Some(""),
            Kind::Switch(state) => asked == Some(state),
        }
    }
}

/// Takes those flags out, up to a `--`; the second list says of which there is something to say.
pub(super) fn sift(arguments: Vec<OsString>) -> (Vec<OsString>, Vec<String>) {
    let mut warnings = Vec::new();
    let is_command = |word: &OsString| COMMANDS.iter().any(|command| word == command);
    if !arguments.get(1).is_some_and(is_command) {
        return (arguments, warnings);
    }
    let mut kept = Vec::with_capacity(arguments.len());
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let text = argument.to_string_lossy();
        let Some(flag) = text.strip_prefix("--") else {
            kept.push(argument);
            continue;
        };
        if flag.is_empty() {
            kept.push(argument);
            kept.extend(arguments);
            break;
        }
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (flag, None),
        };
        let Some(unused) = TABLE.iter().find(|unused| unused.is(name)) else {
            kept.push(argument);
            continue;
        };
        if unused.kind == Kind::Text && value.is_none() {
            arguments.next();
        }
        if !unused.asks_for_nothing(value) {
            warnings.push(format!("--{name} has no effect: {}", unused.why));
        }
    }
    (kept, warnings)
}

/// Takes out the flags that only `run` has, if this is a `validate`: it can be given the same command line then, and they
/// say nothing of how a configuration is read.
pub(super) fn sift_for_validate(arguments: Vec<OsString>, cli: &clap::Command) -> Vec<OsString> {
    let flag = |command: &str, name: &str| {
        let mut flags = cli.find_subcommand(command)?.get_arguments();
        flags.find(|flag| {
            let aliases = flag.get_all_aliases().unwrap_or_default();
            flag.get_long() == Some(name) || aliases.contains(&name)
        })
    };
    if arguments.get(1).is_none_or(|word| word != "validate") {
        return arguments;
    }
    let mut kept = Vec::with_capacity(arguments.len());
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let text = argument.to_string_lossy();
        let named = text
            .strip_prefix("--")
            .map(|flag| match flag.split_once('=') {
                Some((name, _)) => (name, true),
                None => (flag, false),
            });
        match named {
            Some(("", _)) => {
                kept.push(argument);
                kept.extend(arguments);
                break;
            }
            Some((name, has_value)) if flag("validate", name).is_none() => {
                let Some(flag) = flag("run", name) else {
                    kept.push(argument);
                    continue;
                };
                if !has_value && flag.get_action().takes_values() && !flag.is_require_equals_set() {
                    arguments.next();
                }
            }
            _ => kept.push(argument),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sifted(command: &str, flags: &[&str]) -> (Vec<String>, Vec<String>) {
        let arguments = ["corten", command].into_iter().chain(flags.iter().copied());
        let (kept, warnings) = sift(arguments.map(OsString::from).collect());
        let text = |argument: &OsString| argument.to_string_lossy().into_owned();
        (kept.iter().skip(2).map(text).collect(), warnings)
    }

    #[test]
    fn each_flag_of_alloy_is_taken_with_its_reason() {
        for flag in [
            "cluster.discover-peers",
            "cluster.tls-ca-path",
            "cluster.tls-cert-path",
            "cluster.tls-key-path",
            "cluster.tls-server-name",
            "server.http.memory-addr",
            "windows.priority",
        ] {
            let flag = format!("--{flag}");
            let valued = format!("{flag}=x");
            for flags in [
                vec![valued.as_str(), "a.alloy"],
                vec![&flag, "-x", "a.alloy"],
            ] {
                let (kept, warnings) = sifted("run", &flags);
                assert_eq!(kept, ["a.alloy"], "{flags:?}");
                let expected = format!("{flag} has no effect: ");
                assert!(warnings[0].starts_with(&expected), "{warnings:?}");
            }
        }
        for flag in [
            "--cluster.enable-tls",
            "--cluster.use-discovery-v1=true",
            "--disable-reporting=false",
            "--feature.community-components.enabled",
            "--feature.prometheus.metric-validation-scheme=utf8",
            "--server.http.enable-graphql",
            "--server.http.enable-graphql-playground=true",
        ] {
            for command in COMMANDS {
                let (kept, warnings) = sifted(command, &[flag, "a.alloy"]);
                assert_eq!((kept.len(), warnings.len()), (1, 1), "{flag}");
            }
        }
    }

    #[test]
    fn what_is_so_anyway_may_be_asked_for() {
        for flag in [
            "--cluster.discover-peers=",
            "--cluster.enable-tls=false",
            "--disable-reporting",
        ] {
            let (kept, warnings) = sifted("run", &[flag, "a.alloy"]);
            assert_eq!((kept.len(), warnings.len()), (1, 0), "{flag}");
        }
    }

    #[test]
    fn validate_takes_the_command_line_of_run() {
        let sifted = |flags: &[&str]| {
            let arguments = ["corten", "validate"].iter().chain(flags);
            let arguments = arguments.map(OsString::from).collect();
            let kept = sift_for_validate(arguments, &super::super::command());
            let kept = kept.into_iter().skip(2).map(OsString::into_string);
            kept.collect::<Result<Vec<_>, _>>().unwrap()
        };
        let flags = [
            "--storage.path=/var/lib/corten",
            "--storage.budget",
            "20GiB",
            "--cluster.enabled",
            "--cluster.insecure-gossip",
            "--stability.level=experimental",
            "--nonsense",
            "a.alloy",
        ];
        let expected = ["--stability.level=experimental", "--nonsense", "a.alloy"];
        assert_eq!(sifted(&flags), expected);
        assert_eq!(sifted(&["--", "--storage.path=a"]).len(), 2);
    }

    #[test]
    fn all_else_is_left_alone() {
        for flags in [
            &["a.alloy", "--storage.path=/tmp", "--nonsense"][..],
            &["--", "--cluster.enable-tls"],
        ] {
            assert_eq!(sifted("run", flags).0, flags);
        }
        assert_eq!(sifted("fmt", &["--cluster.enable-tls"]).0.len(), 1);
    }
}
