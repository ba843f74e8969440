//! The OTLP comparisons.

use std::io::Write;

use super::{ComparisonOptions, ComparisonRow, MeasurementUnit, PeerProgram};
use crate::{
    BodyEncoding, Error, Signal,
    bench::{self, BenchSample, BenchSystem, MeasurementKey, PeerGateway, SystemKind, median},
};

/// Nodes of the cluster.
const NODES: usize = 3;

/// Total spans per second: what two cores sustain alongside the load generator.
const CLUSTER_RATE: f64 = 60_000.0;

/// The names of the gateway without and with a WAL, and of the bare server.
const FORWARDING: &str = "Corten without a WAL";
const DURABLE: &str = "Corten";
const TONIC: &str = "a bare tonic server";

/// The shape of the requests.
#[derive(Clone, Copy)]
struct RequestShape {
    signal: Signal,
    items: usize,
    encoding: BodyEncoding,
    /// Requests in flight on each of four connections.
    in_flight: usize,
}

const LOGS: RequestShape = RequestShape {
    signal: Signal::Logs,
    items: 512,
    encoding: BodyEncoding::Identity,
    in_flight: 8,
};

const GZIP: RequestShape = RequestShape {
    encoding: BodyEncoding::Gzip,
    ..LOGS
};

const SMALL: RequestShape = RequestShape { items: 10, ..LOGS };

/// Simulates hundreds of applications, whose requests share a sync.
const MANY_SMALL: RequestShape = RequestShape {
    in_flight: 64,
    ..SMALL
};

const SPANS: RequestShape = RequestShape {
    signal: Signal::Traces,
    ..LOGS
};

/// The samples of systems measured in turn, by system name.
struct SystemSamples(Vec<(String, Vec<BenchSample>)>);

impl SystemSamples {
    fn values(&self, system: &str, figure: impl Fn(&BenchSample) -> f64) -> Vec<f64> {
        let own = self.0.iter().filter(|(name, _)| name == system);
        own.flat_map(|(_, samples)| samples).map(figure).collect()
    }

    /// Returns a row that compares one system with each of the others.
    fn rows(&self, work: &str, ours: &str) -> Vec<ComparisonRow> {
        let rates = |system| self.values(system, BenchSample::rate_per_core);
        let others = self.0.iter().filter(|(name, _)| name != ours);
        let row = ComparisonRow::new(work, MeasurementUnit::Rate, &rates(ours));
        others
            .map(|(name, _)| row.clone().compared_with(name, &rates(name)))
            .collect()
    }
}

pub(super) async fn compare_forwarding(
    options: &ComparisonOptions,
    progress: &mut (dyn Write + Send),
) -> Result<Vec<ComparisonRow>, Error> {
    let passing = gateway_system(options, FORWARDING, false, false);
    let durable = gateway_system(options, DURABLE, true, false);
    let mut rows = Vec::new();
    let systems = [vec![passing.clone()], find_peers(options, false)].concat();
    for (work, requests) in [
        ("logs, 512 per request, no WAL", LOGS),
        ("the same with gzip", GZIP),
        ("logs, 10 per request, no WAL", SMALL),
        ("spans, 512 per request, no WAL", SPANS),
    ] {
        if systems.len() > 1 {
            let measured = measure_systems(options, &systems, requests, None, progress).await?;
            rows.extend(measured.rows(work, FORWARDING));
        }
    }

    let systems = [vec![durable.clone(), passing], find_peers(options, true)].concat();
    let large = measure_systems(options, &systems, LOGS, None, progress).await?;
    rows.extend(large.rows("durable: logs, 512 per request", DURABLE));

    let program = options.loadtest.clone();
    let ours = [
        durable,
        BenchSystem::new(TONIC, SystemKind::TonicServer { program }),
    ];
    let systems = [ours.to_vec(), find_peers(options, true)].concat();
    let small = measure_systems(options, &systems, SMALL, None, progress).await?;
    rows.extend(small.rows("durable: logs, 10 per request", DURABLE));
    let many = measure_systems(options, &ours, MANY_SMALL, None, progress).await?;
    rows.extend(many.rows(
        "the same with 256 requests in flight instead of 32",
        DURABLE,
    ));

    let half = median(large.values(DURABLE, BenchSample::rate)) / 2.0;
    let paced = measure_systems(options, &ours[..1], LOGS, Some(half), progress).await?;
    let waits = paced.values(DURABLE, |sample| sample.p99.as_secs_f64() * 1e3);
    let work = "durable: logs, 512 per request, p99 at half load";
    rows.push(ComparisonRow::new(
        work,
        MeasurementUnit::Milliseconds,
        &waits,
    ));
    Ok(rows)
}

pub(super) async fn compare_cluster(
    options: &ComparisonOptions,
    progress: &mut (dyn Write + Send),
) -> Result<Vec<ComparisonRow>, Error> {
    let nodes = |name, clustered| BenchSystem {
        nodes: NODES,
        ..gateway_system(options, name, true, clustered)
    };
    let systems = [nodes("apart", false), nodes("clustered", true)];
    let measured = measure_systems(options, &systems, SPANS, Some(CLUSTER_RATE), progress).await?;
    let costs = |system| measured.values(system, |sample| 1e6 / sample.rate_per_core());
    let own = costs("apart");
    let mixed = costs("clustered");
    let foreign: Vec<f64> = mixed
        .iter()
        .zip(&own)
        .map(|(mixed, own)| derive_forwarded_cost(*mixed, *own))
        .collect();
    let row = ComparisonRow::new(
        "a span forwarded to another node",
        MeasurementUnit::Microseconds,
        &foreign,
    );
    Ok(vec![row.compared_with("a local span", &own)])
}

/// Derives the cost of a forwarded span from the mean cost in a cluster whose nodes own equal
/// shares.
fn derive_forwarded_cost(mixed: f64, own: f64) -> f64 {
    (mixed * NODES as f64 - own) / (NODES - 1) as f64
}

fn gateway_system(
    options: &ComparisonOptions,
    name: &str,
    durable: bool,
    clustered: bool,
) -> BenchSystem {
    let kind = SystemKind::Gateway {
        program: options.gateway.clone(),
        durable,
        clustered,
    };
    BenchSystem::new(name, kind)
}

/// Returns the installed programs. The dataflow engine is most CPU-efficient on a single core.
fn find_peers(options: &ComparisonOptions, durable: bool) -> Vec<BenchSystem> {
    let dataflow = |cores| PeerGateway::Dataflow { cores };
    let known = [
        ("DFE", PeerProgram::Dataflow, dataflow(None)),
        ("DFE on one core", PeerProgram::Dataflow, dataflow(Some(1))),
        ("Collector", PeerProgram::Collector, PeerGateway::Collector),
    ];
    let there = known.into_iter().filter_map(|(name, program, peer)| {
        let kind = SystemKind::Peer {
            program: program.find(&options.folder)?,
            peer,
            durable,
        };
        Some(BenchSystem::new(name, kind))
    });
    there.collect()
}

async fn measure_systems(
    options: &ComparisonOptions,
    systems: &[BenchSystem],
    requests: RequestShape,
    rate: Option<f64>,
    progress: &mut (dyn Write + Send),
) -> Result<SystemSamples, Error> {
    let RequestShape {
        signal,
        items,
        encoding,
        in_flight,
    } = requests;
    let bench = bench::BenchOptions {
        is_realistic: false,
        systems: systems.to_vec(),
        signals: vec![signal],
        items: vec![items],
        encodings: vec![encoding],
        repeats: options.repeats,
        duration: options.duration,
        connections: 4,
        in_flight,
        rate,
    };

    let table = bench::run(&bench, progress).await?;
    if table.lost() > 0 {
        let table = table.to_markdown();
        return Err(Error::new(format!("items were lost:\n{table}")));
    }

    let samples = systems.iter().map(|system| {
        let cell = MeasurementKey {
            signal,
            items,
            encoding,
            system: system.name.clone(),
        };
        let samples = table.samples(&cell).to_vec();
        (cell.system, samples)
    });
    Ok(SystemSamples(samples.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarding_cost_excludes_local_spans() {
        // One span in three costs 4, and the other two cost 10 each.
        assert_eq!(derive_forwarded_cost(8.0, 4.0), 10.0);
    }
}
