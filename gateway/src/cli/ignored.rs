//! Alloy flags that have no effect in Corten. They are accepted with a warning, so that any valid
//! Alloy command line works.
//!
//! They are removed before clap parses the command line. There is no warning if the value matches
//! what Corten does anyway.

use std::ffi::OsString;

/// A flag that has no effect.
pub(crate) struct IgnoredFlag {
    /// The name without leading dashes. A name that ends in a dot matches all flags with that
    /// prefix.
    pub(crate) name: &'static str,
    kind: FlagKind,
    /// The reason shown in the warning.
    pub(crate) why: &'static str,
}

#[derive(Clone, Copy, PartialEq)]
enum FlagKind {
    /// Takes a value, which may be the next argument.
    Text,
    /// A boolean flag. The payload is the value that matches Corten's behaviour.
    Switch(bool),
}

const fn string_flag(name: &'static str, reason: &'static str) -> IgnoredFlag {
    let kind = FlagKind::Text;
    IgnoredFlag {
        name,
        kind,
        why: reason,
    }
}

const fn boolean_flag(state: bool, name: &'static str, reason: &'static str) -> IgnoredFlag {
    let kind = FlagKind::Switch(state);
    IgnoredFlag {
        name,
        kind,
        why: reason,
    }
}

const CLUSTER_TLS: &str =
    "gossip does not use HTTP; it is encrypted with the key in --cluster.key-file";
const GRAPHQL: &str = "Corten has no GraphQL API";

/// A flag must precede any prefix that also matches it.
const TABLE: &[IgnoredFlag] = &[
    string_flag(
        "cluster.discover-peers",
        "peer discovery through cloud APIs is not supported; use DNS or a file with \
         --cluster.join-addresses",
    ),
    boolean_flag(false, "cluster.enable-tls", CLUSTER_TLS),
    string_flag("cluster.tls-ca-path", CLUSTER_TLS),
    string_flag("cluster.tls-cert-path", CLUSTER_TLS),
    string_flag("cluster.tls-key-path", CLUSTER_TLS),
    string_flag("cluster.tls-server-name", CLUSTER_TLS),
    boolean_flag(
        false,
        "cluster.use-discovery-v1",
        "Corten has only one peer discovery mechanism",
    ),
    boolean_flag(true, "disable-reporting", "Corten sends no usage reports"),
    boolean_flag(
        false,
        "feature.community-components.enabled",
        "Corten has no community components",
    ),
    boolean_flag(
        true,
        "feature.prometheus.direct-fanout.enabled",
        "fan-out is always direct",
    ),
    boolean_flag(
        false,
        "feature.prometheus.",
        "Corten's Prometheus components have no such feature flag",
    ),
    boolean_flag(false, "server.http.enable-graphql", GRAPHQL),
    boolean_flag(false, "server.http.enable-graphql-playground", GRAPHQL),
    string_flag(
        "server.http.memory-addr",
        "components communicate in-process, without HTTP",
    ),
    string_flag("windows.", "Corten does not run on Windows"),
];

/// The commands that accept these flags.
const COMMANDS: [&str; 2] = ["run", "validate"];

/// Returns all ignored flags, for the reference.
pub(crate) fn flags() -> &'static [IgnoredFlag] {
    TABLE
}

impl IgnoredFlag {
    fn is(&self, flag: &str) -> bool {
        if self.name.ends_with('.') {
            flag.starts_with(self.name)
        } else {
            flag == self.name
        }
    }

    /// For a boolean flag, returns the value that causes no warning.
    pub(crate) fn state(&self) -> Option<bool> {
        match self.kind {
            FlagKind::Switch(state) => Some(state),
            FlagKind::Text => None,
        }
    }

    /// Whether this value matches what Corten does anyway.
    fn matches_behaviour(&self, value: Option<&str>) -> bool {
        let requested = match value {
            None => Some(true),
            Some("true" | "t" | "1" | "TRUE" | "True" | "T") => Some(true),
            Some("false" | "f" | "0" | "FALSE" | "False" | "F") => Some(false),
            Some(_) => None,
        };
        match self.kind {
            FlagKind::Text => value == Some(""),
            FlagKind::Switch(state) => requested == Some(state),
        }
    }
}

/// Removes ignored flags that precede `--`. Returns the remaining arguments and the warnings.
pub(super) fn remove_ignored(arguments: Vec<OsString>) -> (Vec<OsString>, Vec<String>) {
    let mut warnings = Vec::new();
    let is_command = |word: &OsString| COMMANDS.iter().any(|command| word == command);
    if !arguments.get(1).is_some_and(is_command) {
        return (arguments, warnings);
    }

    let mut remaining = Vec::with_capacity(arguments.len());
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let text = argument.to_string_lossy();
        let Some(flag) = text.strip_prefix("--") else {
            remaining.push(argument);
            continue;
        };
        if flag.is_empty() {
            remaining.push(argument);
            remaining.extend(arguments);
            break;
        }

        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (flag, None),
        };
        let Some(ignored) = TABLE.iter().find(|ignored| ignored.is(name)) else {
            remaining.push(argument);
            continue;
        };
        if ignored.kind == FlagKind::Text && value.is_none() {
            arguments.next();
        }
        if !ignored.matches_behaviour(value) {
            warnings.push(format!("--{name} has no effect: {}", ignored.why));
        }
    }
    (remaining, warnings)
}

/// For `validate`, removes the flags that only `run` has, so that both commands can share a command
/// line. These flags do not affect how the configuration is loaded.
pub(super) fn remove_run_flags(arguments: Vec<OsString>, cli: &clap::Command) -> Vec<OsString> {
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

    let mut remaining = Vec::with_capacity(arguments.len());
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
                remaining.push(argument);
                remaining.extend(arguments);
                break;
            }
            Some((name, has_value)) if flag("validate", name).is_none() => {
                let Some(flag) = flag("run", name) else {
                    remaining.push(argument);
                    continue;
                };
                if !has_value && flag.get_action().takes_values() && !flag.is_require_equals_set() {
                    arguments.next();
                }
            }
            _ => remaining.push(argument),
        }
    }
    remaining
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter_flags(command: &str, flags: &[&str]) -> (Vec<String>, Vec<String>) {
        let arguments = ["corten", command].into_iter().chain(flags.iter().copied());
        let (remaining, warnings) = remove_ignored(arguments.map(OsString::from).collect());
        let text = |argument: &OsString| argument.to_string_lossy().into_owned();
        (remaining.iter().skip(2).map(text).collect(), warnings)
    }

    #[test]
    fn ignored_alloy_flags_warn_with_a_reason() {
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
                let (remaining, warnings) = filter_flags("run", &flags);
                assert_eq!(remaining, ["a.alloy"], "{flags:?}");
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
                let (remaining, warnings) = filter_flags(command, &[flag, "a.alloy"]);
                assert_eq!((remaining.len(), warnings.len()), (1, 1), "{flag}");
            }
        }
    }

    #[test]
    fn values_matching_actual_behaviour_do_not_warn() {
        for flag in [
            "--cluster.discover-peers=",
            "--cluster.enable-tls=false",
            "--disable-reporting",
        ] {
            let (remaining, warnings) = filter_flags("run", &[flag, "a.alloy"]);
            assert_eq!((remaining.len(), warnings.len()), (1, 0), "{flag}");
        }
    }

    #[test]
    fn validate_accepts_flags_of_run() {
        let filtered = |flags: &[&str]| {
            let arguments = ["corten", "validate"].iter().chain(flags);
            let arguments = arguments.map(OsString::from).collect();
            let remaining = remove_run_flags(arguments, &super::super::command());
            let remaining = remaining.into_iter().skip(2).map(OsString::into_string);
            remaining.collect::<Result<Vec<_>, _>>().unwrap()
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
        assert_eq!(filtered(&flags), expected);
        assert_eq!(filtered(&["--", "--storage.path=a"]).len(), 2);
    }

    #[test]
    fn other_arguments_are_unchanged() {
        for flags in [
            &["a.alloy", "--storage.path=/tmp", "--nonsense"][..],
            &["--", "--cluster.enable-tls"],
        ] {
            assert_eq!(filter_flags("run", flags).0, flags);
        }
        assert_eq!(filter_flags("fmt", &["--cluster.enable-tls"]).0.len(), 1);
    }
}
