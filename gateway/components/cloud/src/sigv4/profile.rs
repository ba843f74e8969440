//! Loads the shared AWS files, `~/.aws/config` and `~/.aws/credentials`.

use std::{fs, path::PathBuf};

use aws_config::profile::{self, Profile, ProfileFileLoadError, ProfileSet};
use aws_runtime::env_config::file::{Builder, EnvConfigFileKind, EnvConfigFiles};
use futures::FutureExt;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::source::Variable;

/// Settings that give a profile credentials of its own.
const OWN_CREDENTIALS: [&str; 4] = [
    "aws_access_key_id",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

/// Settings that specify the credentials with which a profile assumes its role.
const ROLE_SOURCES: [&str; 3] = [
    "credential_source",
    "source_profile",
    "web_identity_token_file",
];

/// The contents of both files.
pub(super) struct SharedFiles {
    contents: Builder,
    pub(super) profiles: ProfileSet,
}

impl SharedFiles {
    /// Reads both files, ignoring missing ones.
    pub(super) fn read(variable: Variable<'_>) -> Result<Self, ProfileFileLoadError> {
        let mut contents = EnvConfigFiles::builder();
        for (name, default) in [
            ("AWS_CONFIG_FILE", ".aws/config"),
            // Read last, so that it takes precedence.
            ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
        ] {
            let path = variable(name).map(PathBuf::from);
            let path = path.or_else(|| Some(PathBuf::from(variable("HOME")?).join(default)));
            let bytes = path.and_then(|path| fs::read(path).ok());
            let bytes = bytes.unwrap_or_default();
            let text = normalize_profiles(&engine::text::decode(&bytes).unwrap_or_default());
            contents = contents.with_contents(EnvConfigFileKind::Config, text);
        }
        let files = contents.clone().build();
        let profiles = profile::load(&Default::default(), &Default::default(), &files, None)
            .now_or_never()
            .expect("files in memory are parsed without I/O")?;
        Ok(Self { contents, profiles })
    }

    /// Returns the files with an explicit source in every profile, which only the Rust SDK
    /// requires. `host_source` applies to profiles without credentials.
    pub(super) fn with_explicit_sources(self, host_source: &str) -> EnvConfigFiles {
        let mut additions = String::new();
        let names = self.profiles.profiles();
        for profile in names.filter_map(|name| self.profiles.get_profile(name)) {
            let name = profile.name();
            if let Some(command) = profile.get("credential_process") {
                let command = add_default_version(command);
                additions += &format!("[profile {name}]\ncredential_process = {command}\n");
            }
            if has_any(profile, &ROLE_SOURCES) {
                continue;
            }
            additions += &if has_any(profile, &OWN_CREDENTIALS) {
                format!("[profile {name}]\nsource_profile = {name}\n")
            } else {
                format!("[profile {name}]\ncredential_source = {host_source}\n")
            };
        }
        self.contents
            .with_contents(EnvConfigFileKind::Config, additions)
            .build()
    }
}

/// Wraps a `credential_process` so that its JSON starts with the `Version` that the SDK requires.
/// A version in the output still takes precedence, because it comes later.
fn add_default_version(command: &str) -> String {
    format!(
        r#"json=$( {command} ) && fields=${{json#*\{{}} && printf '{{"Version":1,%s' "$fields""#
    )
}

/// Whether a profile has credentials or a role, as opposed to only settings such as the region.
pub(super) fn provides_credentials(profile: &Profile) -> bool {
    has_any(profile, &OWN_CREDENTIALS) || has_any(profile, &["role_arn"])
}

fn has_any(profile: &Profile, keys: &[&str]) -> bool {
    keys.iter()
        .any(|key| profile.get(key).is_some_and(|value| !value.is_empty()))
}

/// Percent-encodes the characters that the SDK rejects in a profile name, such as spaces.
pub(super) fn escape_name(name: &str) -> String {
    const REJECTED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'_')
        .remove(b'-')
        .remove(b'/')
        .remove(b'.')
        .remove(b'@')
        .remove(b':')
        .remove(b'+');
    utf8_percent_encode(name, REJECTED).to_string()
}

/// Rewrites the forms that the SDK's parser rejects or misreads: indented lines, stray lines, and
/// profile names that are quoted or lack the `profile` prefix.
fn normalize_profiles(text: &str) -> String {
    let mut normalized = String::new();
    // The indentation of a key without a value, such as `s3 =`, which starts nested settings.
    let mut parent_indent = None;

    for line in text.lines() {
        let trimmed = line.trim();
        if let Some((title, _)) = trimmed
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
        {
            parent_indent = None;
            let title = title.trim().replace('"', "");
            normalized += &match title.split_once(char::is_whitespace) {
                Some(("sso-session" | "services", _)) => format!("[{title}]"),
                Some(("profile", name)) => format!("[profile {}]", escape_name(name.trim())),
                _ => format!("[profile {}]", escape_name(&title)),
            };
        } else if let Some((key, value)) = split_property(trimmed)
            && !normalized.trim_start().is_empty()
        {
            let indent = line.len() - line.trim_start().len();
            if key.eq_ignore_ascii_case("source_profile") {
                parent_indent = None;
                normalized += &format!("{key} = {}", escape_name(value));
            } else if parent_indent.is_some_and(|parent| indent > parent) {
                normalized += &format!("  {key} = {value}");
            } else {
                parent_indent = value.is_empty().then_some(indent);
                normalized += &format!("{key} = {value}");
            }
        }

        normalized.push('\n');
    }
    normalized
}

/// Like Go's SDK, accepts a colon as the separator, and removes a comment and enclosing quotes.
fn split_property(line: &str) -> Option<(&str, &str)> {
    let comments = [" #", " ;", "\t#", "\t;"];
    let end = comments.iter().filter_map(|start| line.find(*start)).min();
    let (key, value) = line[..end.unwrap_or(line.len())].split_once(['=', ':'])?;
    if key.is_empty() || key.starts_with(['#', ';']) {
        return None;
    }

    let key = key.trim();
    let value = value.trim();
    // A command needs its quotes.
    let unquoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote))
        .filter(|_| key != "credential_process");
    Some((key, unquoted.unwrap_or(value)))
}
