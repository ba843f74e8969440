//! Configures how receivers identify tenants, and each tenant's limits. Specific to Corten.
//!
//! With this block, every HTTP and gRPC receiver takes the tenant from the first source that
//! applies: a client certificate, a JWT, an API token, the user of the receiver's `auth`, or the
//! `X-Scope-OrgID` header. If any `from.certificate`, `from.jwt` or `from.token` block is present,
//! clients must log in. Each login permits a set of tenants, from which the header can select one.
//! A receiver's `auth` must still pass, unless the header that it reads holds a valid token.
//!
//! ```alloy
//! tenancy {
//!     limits {
//!         bytes_per_second = "10MiB"
//!         active_series    = 150000
//!
//!         traces {
//!             items_per_second = 50000
//!         }
//!     }
//!
//!     override {
//!         tenants = ["checkout"]
//!
//!         limits {
//!             bytes_per_second = "40MiB"
//!         }
//!     }
//! }
//! ```

mod credentials;
mod delegates;
pub mod jwks;
pub mod jwt;
mod last_valid;
mod limits;
mod mapping;
mod overrides;
mod tokens;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::Tenant,
    graph::{self, ComponentContext, ComponentError, ErrorContext, Health, TenantRole},
    tenancy::{CredentialVerifier, LimitTable, NamePatterns, TenantPolicy},
};
use futures::future::{join, join_all};
use support::ArgumentError;
use tokio_util::sync::CancellationToken;

use self::{
    credentials::{CertificateBlock, LoginMethods},
    jwt::{JwtBlock, JwtVerifier, SharedVerifiers},
    limits::{LimitsBlock, OverrideBlock},
    overrides::OverridesBlock,
    tokens::TokenBlock,
};

/// How often the age of the issuers' keys is checked, which is also the retry interval.
const KEYS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Arguments of the `tenancy` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warn_about_delegates)]
pub struct Arguments {
    /// The tenants that may write. A trailing `*` matches any suffix. If set, requests and Kafka
    /// records without a tenant are refused. It does not apply to files and scrapes. For syslog, GELF,
    /// TCP and Fluent Forward, it applies to `default_tenant` and to tenants that processors assign.
    #[attr]
    allowed_tenants: Option<Vec<String>>,
    /// Counts active series and streams also for tenants that have no limit on them.
    #[attr(default = true)]
    count_series: bool,
    /// The tenant of received data that has none; files and scrapes stay without one. If clients
    /// must log in, setting this also admits clients without credentials, as this tenant only.
    #[attr(default = "")]
    default_tenant: String,
    /// The logins that may write as any tenant, such as edge nodes. A trailing `*` matches any
    /// suffix. Prefer `delegates` in a `from` block or in `otelcol.auth.basic`. This list applies to
    /// `from.certificate`, or else to `from.token`, or else to users and a single JWT issuer. Names
    /// without `*` always apply to tokens and users too.
    #[attr(default)]
    delegates: Vec<String>,
    /// The IDs of receivers to which this block does not apply. A trailing `*` matches any suffix.
    /// The ID of a connector exempts the series that it generates, and that of a processor the
    /// tenants that it assigns.
    #[attr(default)]
    excluded_receivers: Vec<String>,
    /// Whether limits are enforced or only counted. Logins are enforced in both modes.
    #[attr(default = LimitMode::Enforce)]
    mode: LimitMode,
    /// How long a tenant must send nothing before its empty queues, workers and metric labels are
    /// released. Its usage is kept, and its `corten_tenant_*` series stay until another tenant needs the
    /// label.
    #[attr(default = "1h")]
    idle_timeout: Duration,
    /// How long a series or stream stays active after its last item.
    #[attr(default = "20m")]
    series_idle_timeout: Duration,
    /// Whether every receiver reads `X-Scope-OrgID`. If false, only those read it that would do so
    /// without this block, such as receivers with `include_metadata` or a `tenant` block.
    #[attr(default = true)]
    trust_tenant_header: bool,
    /// Takes the tenant from the client's TLS certificate.
    #[block(name = "from.certificate")]
    certificate: Option<CertificateBlock>,
    /// Takes the tenant from the data, and splits requests that contain several tenants.
    #[block(name = "from.data", default)]
    data: DataBlock,
    /// Takes the tenant from a claim in a JWT. Use one block for each issuer.
    #[block(name = "from.jwt")]
    issuers: Vec<JwtBlock>,
    /// Takes the tenant from an API token.
    #[block(name = "from.token")]
    token: Option<TokenBlock>,
    /// The default limits of each tenant.
    #[block(default)]
    limits: LimitsBlock,
    /// Changes limits for some tenants. Later blocks take precedence.
    #[block(name = "override")]
    overrides: Vec<OverrideBlock>,
    /// Reads per-tenant limits from a YAML document. They take precedence over `override` blocks.
    #[block(name = "overrides")]
    files: Vec<OverridesBlock>,
}

/// The handling of data over a limit.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitMode {
    /// Refuses and counts the data.
    #[keyword("enforce")]
    Enforce,
    /// Counts the data, and accepts it.
    #[keyword("observe")]
    Observe,
}

/// Takes the tenant from the data. This applies only to requests without a tenant header, from
/// clients that would be allowed to send one.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DataBlock {
    /// The label that names the tenant of a Prometheus series, Loki stream or profile.
    #[attr]
    label: Option<String>,
    /// The resource attribute that names the tenant of OpenTelemetry data.
    #[attr]
    resource_attribute: Option<String>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        Tenant::new(&self.default_tenant).map_err(|error| {
            ArgumentError::new("default_tenant", format!("is invalid: {error}"))
        })?;
        if self.idle_timeout < Duration::from_secs(10) {
            return Err(ArgumentError::new("idle_timeout", "must be at least 10s"));
        }
        if self.series_idle_timeout < Duration::from_secs(1) {
            return Err(ArgumentError::new(
                "series_idle_timeout",
                "must be at least 1s",
            ));
        }
        let allowed = self.allowed_tenants.as_deref().unwrap_or_default();
        limits::check_tenants("allowed_tenants", allowed)
    }

    /// Returns the limits, and the errors in overrides documents that were tolerated.
    fn limit_table(
        &self,
        ctx: &ComponentContext,
    ) -> Result<(LimitTable, Option<String>), ComponentError> {
        let mut table = LimitTable {
            defaults: self.limits.limits(),
            overrides: self.overrides.iter().map(OverrideBlock::entry).collect(),
            files: Vec::new(),
        };
        let error =
            last_valid::apply_overrides(&self.files, &mut table, ctx).context("overrides")?;
        Ok((table, error))
    }
}

/// State that is kept across reloads.
#[derive(Default)]
struct ReloadState {
    verifiers: SharedVerifiers,
    overrides: last_valid::LastValidOverrides,
}

/// Keeps its policy in force until it is replaced or dropped.
#[derive(Debug)]
pub struct Component {
    policy: Arc<TenantPolicy>,
    /// The invalid entries of credentials, which were skipped.
    login_problems: Option<String>,
    issuers: Vec<Arc<JwtVerifier>>,
    overrides_error: Option<String>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let (limits, overrides_error) = arguments.limit_table(&ctx)?;
        let shared = &ctx.reload_state::<ReloadState>().verifiers;
        arguments.distribute_delegates();
        let issuers = arguments
            .issuers
            .iter()
            .map(|block| shared.get(block, ctx.services().storage()));
        let issuers = issuers.collect::<Result<Vec<_>, _>>().context("from.jwt")?;
        let logins = LoginMethods::new(arguments.certificate, &issuers, arguments.token.as_ref())?;
        let login_problems = logins.as_ref().and_then(LoginMethods::describe_problems);

        let policy = TenantPolicy {
            excluded_receivers: NamePatterns(arguments.excluded_receivers),
            credentials: logins.map(|logins| Arc::new(logins) as Arc<dyn CredentialVerifier>),
            delegates: NamePatterns(arguments.delegates),
            ignores_default_header: !arguments.trust_tenant_header,
            default_tenant: Tenant::new(&arguments.default_tenant)?,
            allowed_tenants: arguments.allowed_tenants.map(NamePatterns),
            resource_attribute: arguments.data.resource_attribute,
            label: arguments.data.label,
            limits,
            only_observes: arguments.mode == LimitMode::Observe,
            counts_series: arguments.count_series,
            series_idle_timeout: arguments.series_idle_timeout,
            idle_timeout: Some(arguments.idle_timeout),
        };

        Ok(Self {
            policy: Arc::new(policy),
            login_problems,
            issuers,
            overrides_error,
            ctx,
        })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        TenantRole::Policy {
            requires_tenant: arguments.allowed_tenants.is_some()
                && arguments.default_tenant.is_empty(),
            excluded_receivers: NamePatterns(arguments.excluded_receivers.clone()),
        }
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn install(&self) {
        self.ctx.services().tenants().install(&self.policy);
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let services = self.ctx.services();
        let tenants = services.tenants();
        let transfer = tenants.transfer_series(services.cluster(), services.metrics());
        stop.run_until_cancelled(join(self.refresh_keys(), transfer))
            .await;
        Ok(())
    }
}

impl Component {
    /// Keeps the issuers' keys current, and reports failures as health.
    async fn refresh_keys(&self) {
        let mut reported = None;
        loop {
            let results = join_all(self.issuers.iter().map(|issuer| issuer.refresh())).await;
            let failure = results.into_iter().find_map(Result::err);
            let failure = failure
                .map(|refusal| refusal.to_string())
                .or_else(|| self.login_problems.clone());
            let failure = self.overrides_error.clone().or(failure);
            if reported.as_ref() != Some(&failure) {
                self.ctx.report(match &failure {
                    Some(failure) => {
                        tracing::error!(component = %self.ctx.id(), "{failure}");
                        Health::unhealthy(failure)
                    }
                    None => Health::healthy("tenancy settings are in force"),
                });
                reported = Some(failure);
            }
            tokio::time::sleep(KEYS_CHECK_INTERVAL).await;
        }
    }
}

impl Drop for Component {
    fn drop(&mut self) {
        self.ctx.services().tenants().uninstall(&self.policy);
    }
}
