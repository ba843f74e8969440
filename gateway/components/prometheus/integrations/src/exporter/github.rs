//! Collects the stars, forks, issues, pull requests and release downloads of GitHub repositories,
//! and the API rate limit. Compatible with `github-exporter`.
//!
//! ```alloy
//! prometheus.exporter.github "code" {
//!     repositories   = ["grafana/alloy"]
//!     api_token_file = "/etc/corten/github-token"
//! }
//!
//! prometheus.scrape "code" {
//!     targets    = prometheus.exporter.github.code.targets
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
//! GitHub allows 60 requests per hour without a token, and each repository takes at least three per
//! scrape. With a token the limit is 5000, and unchanged responses do not count. Repositories found
//! through `organizations` and `users` are not queried individually: they have no release, watcher
//! or pull request metrics, and their `github_repo_open_issues` includes pull requests.

use std::{fs, time::Duration};

use collectors::github::{GitHub, GitHubApp, GitHubOptions};
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{
    ArgumentError, ArgumentWarning,
    blocks::http_client::{Authorization, HttpClientArguments},
};
use syntax::Secret;

use super::{
    MetricsSource,
    web::{http_transport, instance_label},
};

/// Timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum response size, enough for 100 releases with their notes and assets.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// Arguments of `prometheus.exporter.github`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// URL of the GitHub API. For GitHub Enterprise Server, use `https://HOST/api/v3`.
    #[attr(default = "https://api.github.com")]
    api_url: String,
    /// Repositories to collect metrics for, as `owner/name`.
    #[attr(default)]
    repositories: Vec<String>,
    /// Organizations whose repositories to collect metrics for.
    #[attr(default)]
    organizations: Vec<String>,
    /// Users whose repositories to collect metrics for.
    #[attr(default)]
    users: Vec<String>,
    /// API token to authenticate with.
    #[attr(default)]
    api_token: Secret,
    /// Path to a file with the API token. The file is read for each request.
    #[attr(file, default)]
    api_token_file: String,
    /// Path to the private key of a GitHub App, to authenticate with instead of a token.
    #[attr(file, default)]
    github_app_key_path: String,
    /// ID of the GitHub App.
    #[attr(default)]
    github_app_id: i64,
    /// Installation ID of the GitHub App.
    #[attr(default)]
    github_app_installation_id: i64,
    /// Remaining rate limit below which Alloy renews the App's token.
    #[attr(default, unused = "the token is renewed before it expires")]
    github_rate_limit: f64,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let has_token = !self.api_token.expose().is_empty() || !self.api_token_file.is_empty();
        if has_token && self.has_app() {
            let why = "and an API token are mutually exclusive".to_owned();
            return Err(ArgumentError::new("github_app_id", why));
        }
        let mut names = self.repositories.iter();
        if let Some(name) = names.find(|name| name.split('/').count() != 2) {
            let why = format!("contains {name:?}: expected owner/name");
            return Err(ArgumentError::new("repositories", why));
        }
        let at = HttpClientArguments::default().at(&self.api_url);
        at.map(drop)
            .map_err(|why| ArgumentError::new("api_url", why))
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut found = Vec::new();
        let of_app = [
            ("github_app_id", self.github_app_id != 0),
            (
                "github_app_installation_id",
                self.github_app_installation_id != 0,
            ),
            ("github_app_key_path", !self.github_app_key_path.is_empty()),
        ];
        if !self.has_app() {
            let given = of_app.into_iter().filter(|(_, is_given)| *is_given);
            let why = "has no effect unless github_app_id, github_app_key_path and \
                 github_app_installation_id are all set";
            found.extend(given.map(|(name, _)| (name, why.to_owned())));
        }
        if !self.api_token.expose().is_empty() && !self.api_token_file.is_empty() {
            let why = "has no effect when api_token is set";
            found.push(("api_token_file", why.to_owned()));
        }
        found
    }

    fn has_app(&self) -> bool {
        self.github_app_id != 0
            && self.github_app_installation_id != 0
            && !self.github_app_key_path.is_empty()
    }

    fn client(&self) -> HttpClientArguments {
        let token = Some(&self.api_token).filter(|token| !token.expose().is_empty());
        let file = match token {
            Some(_) => String::new(),
            None => self.api_token_file.clone(),
        };
        let has_one = token.is_some() || !file.is_empty();
        HttpClientArguments {
            authorization: has_one.then(|| Authorization {
                credentials: token.cloned(),
                credentials_file: file,
                kind: "token".to_owned(),
            }),
            proxy_from_environment: true,
            ..HttpClientArguments::default()
        }
    }

    fn app(&self) -> Result<Option<GitHubApp>, String> {
        if !self.has_app() {
            return Ok(None);
        }
        let path = &self.github_app_key_path;
        let key = fs::read(path).map_err(|error| format!("github_app_key_path: {path}: {error}"));
        let app = GitHubApp::new(self.github_app_id, self.github_app_installation_id, &key?);
        app.map(Some)
            .map_err(|why| format!("github_app_key_path: {path} {why}"))
    }
}

/// Collects metrics of GitHub repositories.
#[derive(Debug)]
pub struct GitHubSource {
    instance: String,
    github: GitHub,
}

impl MetricsSource for GitHubSource {
    type Arguments = Arguments;

    const JOB: &'static str = "github";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let (url, client) = arguments.client().at(&arguments.api_url)?;
        let web = http_transport(&url, &client, TIMEOUT, MAX_RESPONSE_BYTES)?;
        let options = GitHubOptions {
            app: arguments.app()?,
            repositories: arguments.repositories,
            organizations: arguments.organizations,
            users: arguments.users,
        };
        Ok(Self {
            instance: instance_label(&url),
            github: GitHub::new(web, options),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        Ok(self.github.collect(page).await?)
    }
}
