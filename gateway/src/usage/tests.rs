use protos::prometheus::{LabelSet, SeriesWriter};

use super::*;
use crate::{
    batch::{Payload, PrometheusPayload, Tenant},
    graph::TenantAmount,
};

const BACKEND: &str = "prometheus.remote_write.out#backend";
const ARCHIVE: &str = "prometheus.remote_write.out#archive";

/// A scrape with one metric, whose series have about a kilobyte each.
fn scrape(job: &str, series: usize) -> Payload {
    let metric = format!("{job}_total");
    let mut writer = SeriesWriter::new();
    for number in 0..series {
        let path = format!("{number:01000}");
        let pairs = [("__name__", &*metric), ("job", job), ("path", &*path)];
        let mut labels = Vec::new();
        LabelSet::from_iter(pairs).encode(&mut labels).unwrap();
        writer.sample(&labels, 1.0, 1, None);
    }
    let (body, written) = writer.take();
    Payload::Prometheus(PrometheusPayload::new(body.into(), written))
}

fn stage(usage: &Arc<UsageTracker>, to: &str, tenant: &str, payload: &Payload) -> CommitEffects {
    let mut effects = CommitEffects::default();
    let batch = SentBatch {
        component: &"prometheus.remote_write.out".into(),
        destination: &to.into(),
        payload,
        tenants: vec![TenantAmount::of(&Tenant::new(tenant).unwrap(), payload)],
    };
    usage.clone().observe(batch, &mut effects);
    effects
}

fn group(usage: &UsageTracker, to: &str, kind: UsageDimension, name: &str) -> GroupTotals {
    let filter = DestinationFilter::Named(to.to_owned());
    let mut sums = usage.totals_within(Duration::MAX, &filter).sums.into_iter();
    let found = sums.find(|(key, _)| key.kind == kind && *key.name == *name);
    found.map(|(_, sum)| sum).unwrap_or_default()
}

fn service(usage: &UsageTracker, job: &str) -> GroupTotals {
    group(usage, BACKEND, UsageDimension::Service("job"), job)
}

#[track_caller]
fn assert_near(found: f64, expected: f64, tolerance: f64) {
    assert!(
        (found / expected - 1.0).abs() <= tolerance,
        "{found} instead of {expected}"
    );
}

#[tokio::test]
async fn every_service_of_a_moderate_load_is_exact() {
    let usage = Arc::default();
    let mut targets: Vec<_> = (0..20)
        .map(|job| scrape(&format!("job{job}"), 200))
        .collect();
    targets.push(scrape("large", 1000));
    for _ in 0..4 {
        for target in &targets {
            stage(&usage, BACKEND, "a", target).apply();
        }
        usage.finish_round().await;
    }

    let large = service(&usage, "large");
    assert_eq!((large.items, large.is_estimate), (4000.0, false));
    assert_near(large.rate, 1000.0 / 15.0, 0.001);
    for job in 0..20 {
        assert_eq!(service(&usage, &format!("job{job}")).items, 800.0);
    }
}

#[tokio::test]
async fn position_in_the_round_does_not_bias_the_estimates_of_a_high_load() {
    let usage = Arc::default();
    let jobs = [("first", 100), ("second", 100), ("last", 200)];
    let scrapes = jobs.map(|(job, targets)| (scrape(job, 50), targets));
    for _ in 0..40 {
        for (scrape, targets) in &scrapes {
            for _ in 0..*targets {
                stage(&usage, BACKEND, "a", scrape).apply();
            }
        }
        usage.finish_round().await;
    }

    let (mut scanned, mut sampled) = (0, 0);
    for (job, targets) in jobs {
        let items = f64::from(40 * 50 * targets);
        let metric = group(
            &usage,
            BACKEND,
            UsageDimension::Metric,
            &format!("{job}_total"),
        );
        let service = service(&usage, job);
        assert_near(service.items, items, 0.1);
        assert_near(metric.items, items, 0.3);
        assert!(service.is_estimate && metric.is_estimate);
        scanned += service.batches;
        sampled += metric.batches;
    }

    // Only the first round does not know the load.
    let batch_bytes = scrapes[0].0.uncompressed_bytes();
    assert!(scanned * batch_bytes < 40 * (7 << 20), "{scanned}");
    assert!(sampled * batch_bytes < 40 * (1 << 19), "{sampled}");
}

#[tokio::test]
async fn largest_batch_of_a_high_load_is_never_missed() {
    let usage = Arc::default();
    let (small, large) = (scrape("small", 100), scrape("large", 4000));
    for round in 1..=10 {
        for _ in 0..200 {
            stage(&usage, BACKEND, "a", &small).apply();
        }
        stage(&usage, BACKEND, "a", &large).apply();
        usage.finish_round().await;
        assert_eq!(service(&usage, "large").batches, round);
    }
}

#[tokio::test]
async fn tenants_and_destinations_count_exactly_the_committed_batches() {
    let usage = Arc::default();
    let (whole, filtered) = (scrape("shop", 100), scrape("shop", 40));
    for number in 0..300 {
        let tenant = if number == 299 { "rare" } else { "busy" };
        stage(&usage, ARCHIVE, tenant, &whole).apply();
        stage(&usage, BACKEND, tenant, &filtered).apply();
        drop(stage(&usage, BACKEND, tenant, &filtered));
    }
    usage.finish_round().await;

    let tenant = |to, name| group(&usage, to, UsageDimension::Tenant, name);
    assert_eq!(tenant(ARCHIVE, "busy").items, 29_900.0);
    let sent_bytes = 300.0 * filtered.uncompressed_bytes() as f64;
    assert_near(service(&usage, "shop").bytes, sent_bytes, 1e-9);
    let rare = tenant(BACKEND, "rare");
    let bytes = filtered.uncompressed_bytes() as f64;
    assert_eq!(
        (rare.items, rare.bytes, rare.is_estimate),
        (40.0, bytes, false)
    );
    let destinations = || {
        usage
            .totals_within(Duration::MAX, &DestinationFilter::All)
            .destinations
    };
    let items: Vec<_> = destinations().values().map(|sum| sum.items).collect();
    assert_eq!(items, [30_000.0, 12_000.0]);

    for _ in 0..240 {
        usage.finish_round().await;
    }
    assert!(destinations().is_empty(), "usage expires after an hour");
}

#[tokio::test]
async fn savings_name_the_tenants_of_a_metric() {
    let usage = Arc::default();
    for (tenant, job) in [("shop", "api"), ("web", "api"), ("other", "db")] {
        stage(&usage, BACKEND, tenant, &scrape(job, 20)).apply();
    }
    usage.finish_round().await;
    let savings = group(&usage, BACKEND, UsageDimension::Metric, "api_total").savings;
    let tenants = &serde_json::to_value(savings).unwrap()["tenants"];
    assert_eq!(*tenants, serde_json::json!(["shop", "web"]));
}
