//! Imports a module from a git repository, and pulls again and again.
//!
//! Only the one commit is fetched, without its history, and its files are put into a folder under
//! the storage path: that is the module's `module_path`.
//!
//! ```alloy
//! import.git "library" {
//!     repository = "https://git.example/telemetry/modules.git"
//!     revision   = "main"
//!     path       = "modules"
//! }
//! ```

mod checkout;
mod place;
mod repository;
mod ssh;
mod web;

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use gix::bstr::ByteSlice;
use sha2::{Digest, Sha256};
use syntax::Secret;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_util::sync::CancellationToken;

use self::{
    place::{Account, Place},
    repository::Repository,
};
use super::Held;
use crate::graph::{self, ComponentContext, Health, Module};

/// Where the repositories are under the storage path.
const FOLDER: &str = "import.git";

/// How long one pull may take. A commit of modules is small; what is slower is down.
const PULL_TIMEOUT: Duration = Duration::from_secs(120);

/// References that git moves by itself, so that they mean something else to each who has them.
const SPECIAL: [&str; 5] = [
    "HEAD",
    "FETCH_HEAD",
    "ORIG_HEAD",
    "MERGE_HEAD",
    "CHERRY_PICK_HEAD",
];

/// The repository, and what of it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The path in the repository: a file, or a folder whose `*.alloy` files are one module.
    #[attr]
    path: String,
    /// How often to pull; `"0s"` is once.
    #[attr(default = "1m")]
    pull_frequency: Duration,
    /// The repository: a URL with `https`, `http`, `ssh` or `file`, `user@host:path`, or a path of this
    /// machine.
    #[attr]
    repository: String,
    /// A tag, a branch, or a commit (at least its first four digits), looked for in this order.
    #[attr(default = "main")]
    revision: String,
    /// Name and password, for a repository on a web server.
    #[block]
    basic_auth: Option<BasicAuth>,
    /// A key, for a repository behind SSH.
    #[block]
    ssh_key: Option<SshKey>,
}

/// Name and password.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct BasicAuth {
    /// The password, or a token.
    #[attr]
    password: Secret,
    /// The name.
    #[attr]
    username: String,
}

/// A key for SSH. The program `ssh` must be installed, and the server be one of its known hosts.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SshKey {
    /// The key itself. Without it and `key_file` those of the agent, or of the user that Corten runs as.
    #[attr]
    key: Option<Secret>,
    /// Path of the key, if `key` is not set.
    #[attr(file, default)]
    key_file: String,
    /// What the key is locked with.
    #[attr]
    passphrase: Option<Secret>,
    /// The name on the server.
    #[attr]
    username: String,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let revision = self.revision.as_str();
        if SPECIAL.contains(&revision) {
            let why = "cannot be one of git's own references: name a branch, a tag or a commit";
            return Err(("revision", why.to_owned()));
        }
        if gix::validate::reference::name_partial(revision.as_bytes().as_bstr()).is_err() {
            let why = format!("is {revision:?}, which no branch, tag or commit can be called");
            return Err(("revision", why));
        }
        let place = Place::of(&self.repository).map_err(|why| ("repository", why))?;
        if self.basic_auth.is_some() && !matches!(place, Place::Web(..)) {
            let why = "has no effect for a repository that is not on a web server";
            return Err(("basic_auth", why.to_owned()));
        }
        if let Some(key) = &self.ssh_key {
            if !matches!(place, Place::Ssh(_)) {
                let why = "has no effect for a repository that is not reached by ssh";
                return Err(("ssh_key", why.to_owned()));
            }
            if key.username.starts_with('-') {
                return Err((
                    "ssh_key",
                    "has a username that ssh would take for an option".to_owned(),
                ));
            }
        }
        checkout::inside(&self.path)
            .map(drop)
            .map_err(|why| ("path", why))
    }

    /// The repository, with its files in a folder of its own under `storage`: another revision that
    /// cannot be loaded must not take away the files of the one before.
    fn repository(&self, storage: PathBuf, id: &str) -> Result<Repository, String> {
        let place = Place::of(&self.repository)?;
        let sum = Sha256::digest(format!("{place}\n{}", self.revision));
        let sum: String = sum
            .iter()
            .take(4)
            .map(|byte| format!("{byte:02x}"))
            .collect();
        // Ids have slashes, and nothing else that a file's name could not have.
        let folder = format!("{}-{sum}", id.replace('/', "+"));
        let account = self.basic_auth.as_ref().map(|auth| Account {
            username: auth.username.clone(),
            password: auth.password.clone(),
        });
        Ok(Repository {
            place,
            revision: self.revision.clone(),
            account,
            key: self.ssh_key.clone(),
            folder: storage.join(FOLDER).join(folder),
        })
    }

    /// Reads the module from the files that are there.
    fn module(&self, repository: &Repository) -> Result<Module, String> {
        let files = repository.files();
        let inside = files.join(checkout::inside(&self.path)?);
        let shown = |path: &std::path::Path| {
            let path = path.strip_prefix(&files).unwrap_or(path);
            format!("{}@{}:{}", repository.place, self.revision, path.display())
        };
        Ok(Module {
            files: super::read(&inside, shown)?,
            path: Some(files.display().to_string()),
            ..Module::default()
        })
    }
}

/// Pulls the module again and again.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    held: Held,
    /// Why the files of an earlier run had to do, if they had to.
    stale: Mutex<Option<String>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Module;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self {
            arguments,
            held: Held::new(ctx),
            stale: Mutex::default(),
        })
    }

    fn exports(&self) -> Module {
        self.held.module()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        if let Some(reason) = self.stale().take() {
            self.held.ctx.report(Health::unhealthy(reason));
        }
        let frequency = self.arguments.pull_frequency;
        if frequency.is_zero() {
            stop.cancelled().await;
            return Ok(());
        }
        // It was pulled just before.
        let mut pull = tokio::time::interval_at(Instant::now() + frequency, frequency);
        pull.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                _ = pull.tick() => {}
            }
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                pulled = self.pull() => self.held.take(pulled),
            }
        }
    }
}

impl graph::Import for Component {
    fn read(_: &Arguments, _: &str) -> Option<Result<Module, String>> {
        None
    }
}

impl graph::Fetch for Component {
    async fn fetch(&self) -> Result<(), String> {
        let module = match self.pull().await {
            Ok(module) => module,
            Err(reason) => {
                let module = self.kept().ok_or_else(|| reason.clone())?;
                let why = format!("{reason}; the files that were pulled last are used");
                tracing::error!(component = %self.held.ctx.id(), "{why}");
                *self.stale() = Some(why);
                module
            }
        };
        self.held.replace(module);
        Ok(())
    }
}

impl Component {
    /// Pulls, and reads the module.
    async fn pull(&self) -> Result<Module, String> {
        let (arguments, repository) = (self.arguments.clone(), self.repository()?);
        let stop = CancellationToken::new();
        // Whoever does not wait for it any more gives it up.
        let _guard = stop.clone().drop_guard();
        let pulled = tokio::task::spawn_blocking(move || {
            repository.pull(&stop)?;
            arguments.module(&repository)
        });
        match timeout(PULL_TIMEOUT, pulled).await {
            Ok(Ok(pulled)) => pulled,
            Ok(Err(error)) => Err(format!("pulling the repository failed: {error}")),
            Err(_) => Err(format!(
                "the repository was not pulled within {PULL_TIMEOUT:?}"
            )),
        }
    }

    /// The module that was pulled before, perhaps by an earlier run.
    fn kept(&self) -> Option<Module> {
        let repository = self.repository().ok()?;
        repository.present()?;
        self.arguments.module(&repository).ok()
    }

    fn repository(&self) -> Result<Repository, String> {
        let ctx = &self.held.ctx;
        let storage = ctx.services().storage();
        let storage =
            storage.ok_or("a repository needs a folder to be kept in (--storage.path)")?;
        self.arguments.repository(storage.to_owned(), ctx.id())
    }

    fn stale(&self) -> std::sync::MutexGuard<'_, Option<String>> {
        self.stale.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
