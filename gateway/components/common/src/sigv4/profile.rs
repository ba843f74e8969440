//! Profiles in the shared AWS files, `~/.aws/config` and `~/.aws/credentials`.

use std::{collections::BTreeMap, path::PathBuf};

use super::source::Variable;

/// All profiles, merged from both files.
#[derive(Debug, Default)]
pub(super) struct AwsProfiles(BTreeMap<String, BTreeMap<String, String>>);

/// The settings of one profile.
pub(super) type Profile = BTreeMap<String, String>;

impl AwsProfiles {
    /// Reads both files, ignoring missing ones.
    pub(super) fn read(variable: Variable<'_>) -> Self {
        let path = |name: &str, usual: &str| {
            let named = variable(name).map(PathBuf::from);
            named.or_else(|| Some(PathBuf::from(variable("HOME")?).join(".aws").join(usual)))
        };
        let mut profiles = Self::default();
        for (name, usual) in [
            ("AWS_CONFIG_FILE", "config"),
            // Read last, so that it takes precedence.
            ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        ] {
            let text = path(name, usual).and_then(|path| std::fs::read_to_string(path).ok());
            profiles.add(&text.unwrap_or_default());
        }
        profiles
    }

    fn add(&mut self, text: &str) {
        let mut current = None;
        for line in text.lines() {
            // Indented lines are nested service settings, which hold no credentials.
            let is_nested = line.starts_with([' ', '\t']);
            let line = line.trim();
            if let Some(title) = line.strip_prefix('[') {
                let title = title.split(']').next().unwrap_or_default().trim();
                let name = match title.split_once(char::is_whitespace) {
                    Some(("profile", name)) => Some(name),
                    Some(("sso-session" | "services", _)) => None,
                    _ => Some(title),
                };
                current = name.map(|name| name.trim().trim_matches('"').to_owned());
                if let Some(name) = &current {
                    self.0.entry(name.clone()).or_default();
                }
            } else if let (Some(name), Some((key, value))) = (&current, line.split_once('='))
                && !is_nested
                && !line.starts_with(['#', ';'])
            {
                // An inline comment must follow a space.
                let value = value.split(" #").next().unwrap_or_default();
                let value = value.split(" ;").next().unwrap_or_default().trim();
                let profile = self.0.entry(name.clone()).or_default();
                profile.insert(key.trim().to_ascii_lowercase(), value.to_owned());
            }
        }
    }

    /// Returns the profile `name`.
    pub(super) fn get(&self, name: &str) -> Option<&Profile> {
        self.0.get(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_profiles_from_both_files() {
        let mut profiles = AwsProfiles::default();
        profiles.add(
            "# mine\n[default]\nregion = eu-west-1 # here\n\n[profile a b]\nrole_arn=arn:x\ns3 =\n  region = no\n\
             [sso-session x]\nregion = no\n",
        );
        profiles.add("[default]\nAWS_Access_Key_Id = k\n[a b]\nregion=r\n");
        let get = |profile: &str, key: &str| profiles.get(profile)?.get(key).cloned();
        assert_eq!(get("default", "region").as_deref(), Some("eu-west-1"));
        assert_eq!(get("default", "aws_access_key_id").as_deref(), Some("k"));
        assert_eq!(get("a b", "role_arn").as_deref(), Some("arn:x"));
        assert_eq!(get("a b", "region").as_deref(), Some("r"));
        assert_eq!(profiles.0.len(), 2);
    }
}
