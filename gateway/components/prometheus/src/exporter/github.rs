//! Shows what GitHub tells of repositories, as `github-exporter` does: stars, forks, issues, pull requests, downloads of
//! releases, and how often it may still be asked.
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
//! Without a token GitHub answers 60 questions in an hour, and a repository takes three or more for each scrape. With
//! one it answers 5000, and what did not change since the last time does not count. Of the repositories of
//! `organizations` and `users` it is not asked one by one, so their releases, watchers and pull requests are missing,
//! and `github_repo_open_issues` counts pull requests, too.

use std::{fs, time::Duration};

use collectors::github::{App, GitHub, Options};
use common::blocks::http_client::{Authorization, HttpClientArguments};
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::Secret;

use super::{
    MetricsSource,
    web::{instance, web},
};

/// How long each answer may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes of an answer: a hundred releases, each with its text and its files.
const ANSWER_BYTES: usize = 32 << 20;

/// Which repositories are shown, and in whose name GitHub is asked.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// GitHub's API, or that of an own server: `https://HOST/api/v3`.
    #[attr(default = "https://api.github.com")]
    api_url: String,
    /// Repositories, `owner/name`.
    #[attr(default)]
    repositories: Vec<String>,
    /// Organizations, all of whose repositories are shown.
    #[attr(default)]
    organizations: Vec<String>,
    /// Users, all of whose repositories are shown.
    #[attr(default)]
    users: Vec<String>,
    /// A token.
    #[attr(default)]
    api_token: Secret,
    /// Path of a file with a token, read for each request.
    #[attr(file, default)]
    api_token_file: String,
    /// Path of the private key of an app of GitHub, in place of a token.
    #[attr(file, default)]
    github_app_key_path: String,
    /// The app's id.
    #[attr(default)]
    github_app_id: i64,
    /// The id of the app's installation.
    #[attr(default)]
    github_app_installation_id: i64,
    /// How many of the app's questions must be left so that its token is not renewed.
    #[attr(default, unused = "the token is renewed before it ends")]
    github_rate_limit: f64,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        let has_token = !self.api_token.expose().is_empty() || !self.api_token_file.is_empty();
        if has_token && self.has_app() {
            let why = "and a token are both set, keep one of them".to_owned();
            return Err(("github_app_id", why));
        }
        let mut names = self.repositories.iter();
        if let Some(name) = names.find(|name| name.split('/').count() != 2) {
            let why = format!("has {name:?}, which is not owner/name");
            return Err(("repositories", why));
        }
        let at = HttpClientArguments::default().at(&self.api_url);
        at.map(drop).map_err(|why| ("api_url", why))
    }

    fn warnings(&self) -> Vec<Wrong> {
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
            let why = "has no effect: an app needs its id, its key and the id of its installation";
            found.extend(given.map(|(name, _)| (name, why.to_owned())));
        }
        if !self.api_token.expose().is_empty() && !self.api_token_file.is_empty() {
            let why = "has no effect beside api_token";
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

    fn app(&self) -> Result<Option<App>, String> {
        if !self.has_app() {
            return Ok(None);
        }
        let path = &self.github_app_key_path;
        let key = fs::read(path).map_err(|error| format!("github_app_key_path: {path}: {error}"));
        let app = App::new(self.github_app_id, self.github_app_installation_id, &key?);
        app.map(Some)
            .map_err(|why| format!("github_app_key_path: {path} {why}"))
    }
}

/// Repositories.
#[derive(Debug)]
pub struct Repositories {
    instance: String,
    github: GitHub,
}

impl MetricsSource for Repositories {
    type Arguments = Arguments;

    const JOB: &'static str = "github";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let (url, client) = arguments.client().at(&arguments.api_url)?;
        let web = web(&url, &client, TIMEOUT, ANSWER_BYTES)?;
        let options = Options {
            app: arguments.app()?,
            repositories: arguments.repositories,
            organizations: arguments.organizations,
            users: arguments.users,
        };
        Ok(Self {
            instance: instance(&url),
            github: GitHub::new(web, options),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.github.collect(page).await
    }
}
