//! Sends the same data to two gateways, as one tenant and as many, and compares their costs.

use std::{ops::Range, time::Duration};

use tokio::time::sleep;

use super::{
    TargetRow, TenantOptions,
    clients::{LARGE_REQUEST, ManyTenants, log_requests},
    gateway::{TenantConfig, admin_get, verify_delivery},
    percent_above,
};
use crate::{CheckLevel, Error, generate::RequestGenerator, test_bed::TestBed};

/// The time without traffic before memory is measured. It includes the gateway's periodic work, and
/// ends long before idle queues are removed.
const IDLE: Duration = Duration::from_secs(12);

/// The gateways take turns this often, so that drift affects both alike.
const ROUNDS: usize = 4;

/// Requests cost much less without compression, so this many times more are measured.
const UNCOMPRESSED_FACTOR: usize = 5;

/// Requests of different tenants cannot be merged, so the single tenant's are not merged either.
const UNMERGED: TenantConfig = TenantConfig {
    noisy_limit: None,
    is_uncompressed: false,
    is_unmerged: true,
};

/// A gateway and its clients.
struct LoadedGateway {
    test_bed: TestBed,
    tenants: ManyTenants,
}

impl LoadedGateway {
    async fn start(options: &TenantOptions, tenants: usize) -> Result<Self, Error> {
        let test_bed = UNMERGED
            .start(&options.gateway, &[], CheckLevel::Skim)
            .await?;
        let tenants = ManyTenants::new(&test_bed, tenants);
        Ok(Self { test_bed, tenants })
    }

    /// Returns the CPU seconds that the gateway took to accept and deliver the requests.
    async fn deliver(
        &self,
        requests: &RequestGenerator,
        turns: Range<usize>,
    ) -> Result<f64, Error> {
        let before = self.test_bed.usage().cpu;
        self.tenants.send(requests, turns).await?;
        verify_delivery(&self.test_bed).await?;
        Ok((self.test_bed.usage().cpu - before).as_secs_f64())
    }

    /// The number of series on `/metrics`.
    async fn series(&self) -> Result<usize, Error> {
        let page = admin_get(&self.test_bed, "/metrics").await?;
        Ok(page.lines().filter(|line| !line.starts_with('#')).count())
    }
}

pub(super) async fn run(options: &TenantOptions) -> Result<Vec<TargetRow>, Error> {
    let count = options.tenants;
    let one = LoadedGateway::start(options, 1).await?;
    let many = LoadedGateway::start(options, count).await?;
    let single_records = log_requests(1, 1);
    one.deliver(&single_records, 0..count).await?;
    many.deliver(&single_records, 0..count).await?;
    sleep(IDLE).await;
    let [base, resident] = [&one, &many].map(|gateway| gateway.test_bed.usage().resident as f64);
    let kibibytes = (resident - base) / 1024.0 / count as f64;
    let mut rows = vec![TargetRow {
        scenario: format!("{count} idle tenants against one"),
        measured: format!("{kibibytes:.1} KiB resident per tenant"),
        target: "under 4 KiB",
        is_met: Some(kibibytes < 4.0),
    }];
    rows.push(
        compare_cpu(
            &one,
            &many,
            options.requests,
            format!("{count} tenants against one without merging, exporting with gzip"),
        )
        .await?,
    );

    let uncompressed = TenantConfig {
        is_uncompressed: true,
        ..UNMERGED
    };
    for gateway in [&one, &many] {
        uncompressed.reload(&gateway.test_bed).await?;
        // The new exporter must have opened all queues before it is measured.
        gateway.deliver(&single_records, 0..count).await?;
    }
    let scenario =
        format!("{count} tenants against one without merging, exporting without compression");
    rows.push(
        compare_cpu(
            &one,
            &many,
            UNCOMPRESSED_FACTOR * options.requests,
            scenario,
        )
        .await?,
    );

    let before = many.series().await?;
    let more = count + count / 10;
    let newcomers = ManyTenants::new(&many.test_bed, more);
    newcomers.send(&single_records, count..more).await?;
    let after = many.series().await?;
    rows.push(TargetRow {
        scenario: format!("`/metrics` with {count} and {more} tenants"),
        measured: format!("{before} and {after} series"),
        target: "bounded",
        is_met: Some(percent_above(before as f64, after as f64) < 1.0),
    });
    Ok(rows)
}

async fn compare_cpu(
    one: &LoadedGateway,
    many: &LoadedGateway,
    requests: usize,
    scenario: String,
) -> Result<TargetRow, Error> {
    let generator = log_requests(LARGE_REQUEST, 1);
    let mut base = 0.0;
    let mut seconds = 0.0;
    for round in 0..ROUNDS {
        let turns = round * requests / ROUNDS..(round + 1) * requests / ROUNDS;
        base += one.deliver(&generator, turns.clone()).await?;
        seconds += many.deliver(&generator, turns).await?;
    }
    let ratio = seconds / base;
    Ok(TargetRow {
        scenario,
        measured: format!("{seconds:.2} against {base:.2} CPU seconds ({ratio:.2} times)"),
        target: "none",
        is_met: None,
    })
}
