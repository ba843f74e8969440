//! Scrapes profiles from targets and forwards them.
//!
//! Each profile type of each target has its own scrape loop. Cumulative Go profiles (allocations,
//! mutex and block) are converted to deltas, so the first scrape only sets the baseline.
//!
//! ```alloy
//! pyroscope.scrape "shop" {
//!     targets    = [{__address__ = "shop:6060", service_name = "shop"}]
//!     forward_to = [pyroscope.write.default.receiver]
//! }
//!
//! pyroscope.write "default" {
//!     endpoint {
//!         url = "http://pyroscope:4040"
//!     }
//! }
//! ```

mod job;
mod kinds;
mod target;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    discovery::Target,
    graph::{self, ArgumentChange, ComponentContext, ComponentError, StatePublisher, UpdateResult},
};
use job::{Pool, ProfileScrapeJob};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
    scrape::{
        planner::{ResolvedTargets, ScrapeSettings, scrape_targets},
        status::TargetStatuses,
    },
    sharding::ClusteringBlock,
    targets::TargetFeed,
};
use syntax::Object;
use tokio_util::sync::CancellationToken;

use super::{ProfilesReceiver, fanout};

pub use kinds::{CustomProfile, ProfileBlock, ProfilingConfig};

/// Arguments of `pyroscope.scrape`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to forward profiles to.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    /// Targets to scrape at `__address__`. `service_name` defaults to the pod annotation
    /// `pyroscope.io/service_name`, then the container name, then `unspecified`.
    #[attr]
    targets: Vec<Target>,
    #[squash]
    client: HttpClientArguments,
    /// Distributes targets across the cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Duration of profiles with `delta = true`. Defaults to one second less than
    /// `scrape_interval`.
    #[attr]
    delta_profiling_duration: Option<Duration>,
    /// The `job` label for targets that have none. If empty, no `job` label is added.
    #[attr(default)]
    job_name: String,
    /// Query parameters to add to each scrape request.
    #[attr(default)]
    params: BTreeMap<String, Vec<String>>,
    /// The profile types to scrape.
    #[block(default)]
    profiling_config: ProfilingConfig,
    /// `http` or `https`.
    #[attr(default = "http")]
    scheme: String,
    /// How often to scrape each target.
    #[attr(default = "15s")]
    scrape_interval: Duration,
    /// Scrape timeout, in addition to the profiling duration.
    #[attr(default = "10s")]
    scrape_timeout: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.scrape_interval.is_zero() {
            return Err(ArgumentError::new("scrape_interval", "must be above zero"));
        }
        if self.scrape_timeout.is_zero() {
            return Err(ArgumentError::new(
                "scrape_timeout",
                "must be greater than 0",
            ));
        }
        if !matches!(self.scheme.as_str(), "http" | "https") {
            return Err(ArgumentError::new(
                "scheme",
                "must be \"http\" or \"https\"",
            ));
        }

        if !self.profiling_config.kinds().iter().any(|kind| kind.lasts) {
            return Ok(());
        }
        const SECOND: Duration = Duration::from_secs(1);
        if self.scrape_interval < 2 * SECOND {
            let why = "is too short to record a delta profile; use at least 2s";
            return Err(ArgumentError::new("scrape_interval", why));
        }

        let longest = self.scrape_interval - SECOND;
        let why = match self.delta_profiling_duration {
            Some(time) if time <= SECOND => "is too short; use more than 1s",
            Some(time) if time > longest => {
                "leaves no time to fetch the profile; use at most scrape_interval minus 1s"
            }
            _ => return Ok(()),
        };
        Err(ArgumentError::new("delta_profiling_duration", why))
    }
}

/// The `pyroscope.scrape` component.
#[derive(Debug)]
pub struct Component {
    feed: TargetFeed<JobSettings>,
    ctx: ComponentContext,
    statuses: Arc<TargetStatuses>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let targets = std::mem::take(&mut arguments.targets);
        Ok(Self {
            feed: TargetFeed::new(JobSettings::new(arguments, None)?, targets, &ctx),
            ctx,
            statuses: Arc::default(),
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        if change.old.clustering != change.new.clustering {
            return Ok(None);
        }
        self.feed.prepare_update(
            &change,
            |arguments| &mut arguments.targets,
            |arguments| JobSettings::new(arguments, Some(&self.feed.settings())).map(Some),
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.statuses
            .debug_info(&self.feed.settings().arguments.job_name)
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let pool: Arc<Pool> = self.ctx.reload_state();
        scrape_targets(&self.feed, &self.ctx, self.statuses.clone(), pool, stop).await;
        Ok(())
    }
}

/// The arguments without their targets, and the client that is built from them.
#[derive(Debug)]
struct JobSettings {
    arguments: Arguments,
    client: HttpClient,
}

impl JobSettings {
    /// Keeps the connections and tokens of `previous`, unless the client's arguments have changed.
    fn new(arguments: Arguments, previous: Option<&Self>) -> Result<Self, ComponentError> {
        let client = match previous {
            Some(previous) if previous.arguments.client == arguments.client => {
                previous.client.clone()
            }
            _ => HttpClient::new(&arguments.client)?,
        };
        Ok(Self { arguments, client })
    }
}

impl ScrapeSettings for JobSettings {
    type Job = ProfileScrapeJob;

    fn clustering(&self) -> Option<ClusteringBlock> {
        self.arguments.clustering.clone()
    }

    fn resolve(&self, target: &Target, _: &ComponentContext) -> ResolvedTargets {
        target::expand_target(&self.arguments, target)
    }

    async fn create_job(
        &self,
        _: bool,
        _: &StatePublisher,
        ctx: &ComponentContext,
    ) -> ProfileScrapeJob {
        let outputs = fanout(&self.arguments.forward_to).for_component(ctx);
        ProfileScrapeJob::new(self.client.clone(), outputs, ctx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_durations_like_alloy() {
        for (text, words) in [
            ("scrape_interval = \"0.5s\"", "use at least 2s"),
            (
                "scrape_interval = \"10s\"\ndelta_profiling_duration = \"1s\"",
                "use more than 1s",
            ),
            (
                "scrape_interval = \"10s\"\ndelta_profiling_duration = \"12s\"",
                "at most scrape_interval minus 1s",
            ),
            ("scrape_timeout = \"0s\"", "greater than 0"),
            (
                "bearer_token = \"a\"\nbearer_token_file = \"b\"",
                "mutually exclusive",
            ),
        ] {
            let text = format!("targets = []\nforward_to = []\n{text}");
            let error = support::testing::decode::<Arguments>(&text).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
        let without = "targets = []\nforward_to = []\nscrape_interval = \"0.5s\"\nprofiling_config {\n\
                       profile.process_cpu {\n enabled = false\n }\n}";
        assert!(support::testing::decode::<Arguments>(without).is_ok());
    }
}
