//! A gateway that keeps tenants apart, in front of one mock backend.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{
    CheckLevel, DeliveryVerdict, Error,
    client::OtlpProtocol,
    error::ErrorContext,
    fetch,
    process::{ProcessCommand, ReadinessCheck},
    sut::SutAddresses,
    test_bed::TestBed,
};

/// The tenant that misbehaves.
pub(crate) const NOISY: &str = "noisy";

/// The tenants that must not be affected.
pub(super) const QUIET: [&str; 5] = ["quiet-1", "quiet-2", "quiet-3", "quiet-4", "quiet-5"];

/// The user that may write for any tenant.
pub(super) const DELEGATE: &str = "edge";

/// The password of every user, and its bcrypt hash at the usual cost of 10.
pub(super) const PASSWORD: &str = "right";
const PASSWORD_HASH: &str = "$2b$10$9QDB2WVDfjtms0FH1jspqOD009GBej5c6fN/P7jre0GixBOCCVCKS";

/// The protocol of the backend.
pub(crate) const BACKEND: OtlpProtocol = OtlpProtocol::Grpc;

/// The timeout for any condition, generous enough for a busy host.
pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Any one request fills a batch.
const UNMERGED_QUEUE: &str = "
	sending_queue {
		batch {
			min_size = 1
		}
	}
";

/// The parts of the configuration that vary.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TenantConfig {
    /// The rate limit of the noisy tenant, in log records per second.
    pub(super) noisy_limit: Option<u32>,
    /// Whether the exporter sends without compression, instead of its default of gzip.
    pub(super) is_uncompressed: bool,
    /// Whether the exporter sends each request on its own, as it must for different tenants.
    pub(super) is_unmerged: bool,
}

impl TenantConfig {
    /// Starts a gateway with additional flags, and a backend that applies `check`.
    pub(crate) async fn start(
        self,
        program: &Path,
        flags: &[&str],
        check: CheckLevel,
    ) -> Result<TestBed, Error> {
        TestBed::set(1, &[BACKEND], check, |wiring| {
            let mut arguments = vec![
                "run".into(),
                self.write(wiring)?.into(),
                format!("--server.http.listen-addr={}", wiring.admin).into(),
                format!("--storage.path={}", wiring.storage.display()).into(),
            ];
            arguments.extend(flags.iter().map(Into::into));
            let command = ProcessCommand {
                program: program.to_owned(),
                arguments,
                environment: Vec::new(),
                log: wiring.directory().join("gateway.log"),
            };
            let address = wiring.admin.to_string();
            let path = "/-/ready".into();
            Ok((command, ReadinessCheck::Http { address, path }))
        })
        .await
    }

    /// Applies the configuration to a running gateway.
    pub(super) async fn reload(self, test_bed: &TestBed) -> Result<(), Error> {
        self.write(test_bed.wiring())?;
        admin_get(test_bed, "/-/reload").await.map(drop)
    }

    fn write(self, wiring: &SutAddresses) -> Result<PathBuf, Error> {
        let path = wiring.directory().join("config.alloy");
        std::fs::write(&path, self.text(wiring)).context(|| format!("write {}", path.display()))?;
        Ok(path)
    }

    pub(super) fn text(self, wiring: &SutAddresses) -> String {
        let grpc = wiring.grpc;
        let http = wiring.http;
        let backend = wiring.backend_grpc;
        let users = QUIET.iter().chain(&[NOISY, DELEGATE]);
        let users: Vec<_> = users
            .map(|user| format!("{user}:{PASSWORD_HASH}"))
            .collect();
        let users = users.join("\n");
        let compression = if self.is_uncompressed { "none" } else { "gzip" };
        let tenancy = self.noisy_limit.map(render_tenancy).unwrap_or_default();
        let queue = if self.is_unmerged { UNMERGED_QUEUE } else { "" };
        format!(
            r#"{tenancy}
otelcol.auth.basic "teams" {{
	delegates = ["{DELEGATE}"]

	htpasswd {{
		inline = {users:?}
	}}
}}

otelcol.receiver.otlp "teams" {{
	grpc {{
		endpoint         = "{grpc}"
		include_metadata = true
		auth             = otelcol.auth.basic.teams.handler
	}}

	http {{
		endpoint         = "{http}"
		include_metadata = true
		auth             = otelcol.auth.basic.teams.handler
	}}

	output {{
		logs = [otelcol.exporter.otlp.backend.input]
	}}
}}

otelcol.auth.headers "tenant" {{
	header {{
		key          = "X-Scope-OrgID"
		from_context = "X-Scope-OrgID"
	}}
}}

otelcol.exporter.otlp "backend" {{
	client {{
		endpoint    = "{backend}"
		compression = "{compression}"
		auth        = otelcol.auth.headers.tenant.handler

		tls {{
			insecure = true
		}}
	}}
{queue}
	retry_on_failure {{
		initial_interval = "100ms"
		max_interval     = "1s"
		max_elapsed_time = "0s"
	}}
}}
"#
        )
    }
}

fn render_tenancy(limit: u32) -> String {
    format!(
        r#"tenancy {{
	override {{
		tenants = ["{NOISY}"]

		limits {{
			logs {{
				items_per_second = {limit}
				burst_items      = {limit}
			}}
		}}
	}}
}}
"#
    )
}

/// Returns the body of a page of the admin server.
pub(super) async fn admin_get(test_bed: &TestBed, path: &str) -> Result<String, Error> {
    match fetch::get_within(&test_bed.wiring().admin.to_string(), path, WAIT_LIMIT).await? {
        (200, body) => Ok(body),
        (status, body) => Err(Error::new(format!("{path} returned {status}: {body}"))),
    }
}

/// Waits for a condition, and returns whether it held in time.
pub(crate) async fn wait_until(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + WAIT_LIMIT;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

/// Waits until the backend has all acknowledged items but the noisy tenant's, and returns whether it
/// did in time.
pub(crate) async fn others_are_delivered(test_bed: &TestBed) -> bool {
    let is_complete = |verdict: &DeliveryVerdict| {
        let mut rows = verdict.rows.iter();
        rows.all(|((_, tenant), counts)| counts.missing == 0 || tenant.as_deref() == Some(NOISY))
    };
    wait_until(|| test_bed.verdicts().iter().all(is_complete)).await
}

/// Waits for the queues to drain, and fails unless every item arrived under its own tenant.
pub(super) async fn verify_delivery(test_bed: &TestBed) -> Result<(), Error> {
    wait_until(|| test_bed.outstanding() == 0).await;
    match test_bed.verdicts().iter().find(|verdict| !verdict.clean()) {
        Some(verdict) => Err(Error::new(format!(
            "delivery failed: {:?}",
            verdict.total()
        ))),
        None => Ok(()),
    }
}
