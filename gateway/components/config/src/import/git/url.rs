//! Parses repository addresses.

use std::{fmt, path::PathBuf};

use engine::graph::ComponentError;
use gix::url::{ArgumentSafety, Scheme, Url};
use syntax::Secret;

/// The location of a repository. Displayed without the password.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum RepositoryUrl {
    /// A local path.
    Here(PathBuf),
    /// An HTTP or HTTPS URL, with the credentials it contained, if any.
    Web(String, Option<GitCredentials>),
    /// A remote repository, accessed with the `ssh` binary.
    Ssh(Box<Url>),
}

/// Basic authentication credentials.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct GitCredentials {
    pub(super) username: String,
    pub(super) password: Secret,
}

impl RepositoryUrl {
    /// Parses a repository address the way Git does.
    ///
    /// # Errors
    /// Fails if the address is invalid or its scheme is unsupported.
    pub(super) fn parse(text: &str) -> Result<Self, ComponentError> {
        // A colon before the first slash indicates a URL or an SSH host.
        let first = text.split('/').next().unwrap_or_default();
        if !first.contains(':') {
            return match text {
                "" => Err("is empty".into()),
                _ => Ok(Self::Here(text.into())),
            };
        }
        if let Some(path) = text.strip_prefix("file://") {
            return Ok(Self::Here(path.into()));
        }

        let mut url =
            gix::url::parse(text).map_err(|_| "is not a valid repository address".to_owned())?;
        match &url.scheme {
            Scheme::Http | Scheme::Https => {
                let account = url.user().map(|name| GitCredentials {
                    username: name.to_owned(),
                    password: Secret::new(url.password().unwrap_or_default()),
                });
                url.set_user(None);
                url.set_password(None);
                Ok(Self::Web(url.to_bstring().to_string(), account))
            }
            Scheme::Ssh => {
                let is_option = |safety| matches!(safety, ArgumentSafety::Dangerous(_));
                let path = &url.path;
                if is_option(url.host_as_argument())
                    || is_option(url.user_as_argument())
                    || path.starts_with(b"-")
                    || url.host().is_none()
                {
                    return Err(
                        "has a host, user or path that ssh would interpret as an option".into(),
                    );
                }
                Ok(Self::Ssh(Box::new(url)))
            }
            other => Err(format!(
                "has the unsupported scheme {}: use https, ssh or a local path",
                other.as_str()
            )
            .into()),
        }
    }
}

impl fmt::Display for RepositoryUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Here(path) => path.display().fmt(formatter),
            Self::Web(url, _) => url.fmt(formatter),
            Self::Ssh(url) => url.to_bstring().fmt(formatter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_local_http_and_ssh_addresses() {
        for (text, expected) in [
            ("https://host/a.git", "web https://host/a.git"),
            ("http://host:1/a", "web http://host:1/a"),
            ("https://host/a@b", "web https://host/a@b"),
            ("https://me:a%40b@host/a", "web https://host/a as me:a@b"),
            ("https://token@host/a", "web https://host/a as token:"),
            ("file:///srv/a.git", "here /srv/a.git"),
            ("/srv/a.git", "here /srv/a.git"),
            ("../a:b", "here ../a:b"),
            ("git@host:a.git", "ssh git@host - a.git"),
            ("ssh://host:22/srv/a", "ssh @host 22 /srv/a"),
            ("git://host/a", "none"),
            ("ftp://host/a", "none"),
            ("ssh://-oProxyCommand=x/a", "none"),
            ("", "none"),
        ] {
            let found = match RepositoryUrl::parse(text) {
                Err(_) => "none".to_owned(),
                Ok(RepositoryUrl::Here(path)) => format!("here {}", path.display()),
                Ok(RepositoryUrl::Web(url, None)) => format!("web {url}"),
                Ok(RepositoryUrl::Web(url, Some(account))) => {
                    let password = account.password.expose();
                    format!("web {url} as {}:{password}", account.username)
                }
                Ok(RepositoryUrl::Ssh(url)) => format!(
                    "ssh {}@{} {} {}",
                    url.user().unwrap_or_default(),
                    url.host().unwrap(),
                    url.port.map_or("-".to_owned(), |port| port.to_string()),
                    url.path
                ),
            };
            assert_eq!(found, expected, "{text}");
        }

        let url = RepositoryUrl::parse("https://me:hunter2@host/a").unwrap();
        assert!(!format!("{url} {url:?}").contains("hunter2"));
    }
}
