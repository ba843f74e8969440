//! The demo's applications. Each node has a client for each signal, which retries until the node
//! acknowledges its request.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use prost::Message;
use tokio::{sync::watch, task::JoinSet, time::sleep};

use super::{DemoOptions, backends::Backends, nodes::Node};
use crate::{
    BodyEncoding, Error, ItemKind, ItemNumber, Signal,
    client::{ClientTarget, OtlpProtocol},
    error::ErrorContext,
    fetch,
    generate::{RequestGenerator, RequestProfile, convertible},
    load::{LoadConfig, LoadCounters, RetryPolicy},
    oracle::NumberStream,
    protocols::{
        Label,
        pyroscope::{
            self, PprofFunction, PprofLine, PprofLocation, PprofProfile, PprofSample,
            ProfilePushRequest, ProfileSeries, RawProfile, ValueType,
        },
    },
};

/// The protocol and encoding of each node's OTLP clients.
const TRANSPORTS: [(OtlpProtocol, BodyEncoding); 3] = [
    (OtlpProtocol::Grpc, BodyEncoding::Gzip),
    (OtlpProtocol::Http, BodyEncoding::Gzip),
    (OtlpProtocol::Grpc, BodyEncoding::Identity),
];

/// Clients keep retrying while their node is down, however slowly the demo runs.
const GIVE_UP: Duration = Duration::from_secs(24 * 3600);

/// The delay between a client's profiles, and between its attempts.
const PROFILE_INTERVAL: Duration = Duration::from_millis(300);

/// The running clients. Dropping them stops them at once.
#[derive(Default)]
pub(super) struct Clients {
    /// The counters of the OTLP clients, by [`ItemKind`].
    counters: [Arc<LoadCounters>; 4],
    stop: watch::Sender<bool>,
    tasks: JoinSet<Result<(), Error>>,
}

impl Clients {
    pub(super) fn start(&mut self, options: &DemoOptions, nodes: &[Node], backends: &Backends) {
        for stand_in in &backends.all {
            let generator = Arc::new(match stand_in.kind {
                ItemKind::Logs => RequestGenerator::convertible_logs(),
                ItemKind::Metrics => RequestGenerator::convertible_metrics(),
                ItemKind::Traces => RequestGenerator::new(RequestProfile {
                    seed: options.seed,
                    ..RequestProfile::new(Signal::Traces, convertible::ITEMS as usize)
                }),
                ItemKind::Profiles => {
                    for node in nodes {
                        let stream = stand_in.oracle.open_stream(ItemKind::Profiles, None);
                        let stop = self.stop.subscribe();
                        self.tasks.spawn(push_profiles(node.profiles, stream, stop));
                    }
                    continue;
                }
            });
            for (node, (protocol, encoding)) in nodes.iter().zip(TRANSPORTS) {
                let address = match protocol {
                    OtlpProtocol::Grpc => node.addresses.grpc,
                    OtlpProtocol::Http => node.addresses.http,
                };
                let load = LoadConfig {
                    encoding,
                    pace: Some(options.rate / nodes.len() as f64),
                    retry: RetryPolicy {
                        give_up: GIVE_UP,
                        ..RetryPolicy::default()
                    },
                    ..LoadConfig::new(ClientTarget::new(protocol, address.to_string()))
                };
                let generator = Arc::clone(&generator);
                let oracle = Arc::clone(&stand_in.oracle);
                let counters = Arc::clone(&self.counters[stand_in.kind as usize]);
                let stop = self.stop.subscribe();
                self.tasks
                    .spawn(async move { load.run(&generator, &oracle, &counters, &stop).await });
            }
        }
    }

    pub(super) fn counters(&self, kind: ItemKind) -> &LoadCounters {
        &self.counters[kind as usize]
    }

    /// Makes each client stop after its current request is acknowledged.
    pub(super) fn stop(&self) {
        self.stop.send_replace(true);
    }

    pub(super) fn have_stopped(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Removes the clients that have stopped, and returns the error of one that failed.
    pub(super) fn check(&mut self) -> Result<(), Error> {
        while let Some(outcome) = self.tasks.try_join_next() {
            outcome.context(|| "join a client".into())??;
        }
        Ok(())
    }
}

/// Pushes numbered profiles until `stop` is set. Fails if the node refuses one permanently.
async fn push_profiles(
    node: SocketAddr,
    stream: NumberStream,
    stop: watch::Receiver<bool>,
) -> Result<(), Error> {
    let node = node.to_string();
    while !*stop.borrow() {
        let number = stream.claim(1);
        let series = ProfileSeries {
            labels: vec![
                Label::new("__name__", "process_cpu"),
                Label::new("service_name", &format!("client-{}", number.stream)),
            ],
            samples: vec![RawProfile {
                pprof: BodyEncoding::Gzip.compress(&build_profile(number).encode_to_vec())?,
            }],
        };
        let request = ProfilePushRequest {
            series: vec![series],
        };
        let body = request.encode_to_vec();
        loop {
            sleep(PROFILE_INTERVAL).await;
            let sending = stream.sending();
            let path = pyroscope::PUSH_PATH;
            match fetch::post(&node, path, pyroscope::CONTENT_TYPE, body.clone()).await {
                Ok((200, _)) => break stream.acknowledged(sending, number, 1),
                // The node is down or busy.
                Err(_) | Ok((429 | 500.., _)) => {}
                Ok((status, text)) => {
                    return Err(Error::new(format!(
                        "{node} refused a profile with status {status}: {text}"
                    )));
                }
            }
        }
    }
    Ok(())
}

/// Returns a CPU profile with one sample, in a function that is named after the number.
fn build_profile(number: ItemNumber) -> PprofProfile {
    let cpu = ValueType { kind: 1, unit: 2 };
    PprofProfile {
        kinds: vec![cpu],
        samples: vec![PprofSample {
            locations: vec![1],
            values: vec![10_000_000],
        }],
        locations: vec![PprofLocation {
            id: 1,
            address: 0x40_0000,
            lines: vec![PprofLine {
                function: 1,
                line: 10,
            }],
        }],
        functions: vec![PprofFunction { id: 1, name: 3 }],
        texts: vec![
            String::new(),
            "cpu".into(),
            "nanoseconds".into(),
            number.to_hex(),
        ],
        period_kind: Some(cpu),
        period: 10_000_000,
        ..PprofProfile::default()
    }
}

/// Returns the number of a compressed profile, or `None` if the profile was altered.
pub(super) fn read_profile(pprof: &[u8]) -> Option<ItemNumber> {
    let profile = PprofProfile::decode(&BodyEncoding::Gzip.decompress(pprof).ok()?[..]).ok()?;
    let number = ItemNumber::from_hex(profile.texts.last()?)?;
    (profile == build_profile(number)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn altered_profile_has_no_number() {
        let number = ItemNumber {
            run: 1,
            stream: 2,
            sequence: 3,
        };
        let read = |profile: &PprofProfile| {
            let pprof = BodyEncoding::Gzip.compress(&profile.encode_to_vec());
            read_profile(&pprof.unwrap())
        };
        let mut profile = build_profile(number);
        assert_eq!(read(&profile), Some(number));
        profile.samples[0].values[0] += 1;
        assert_eq!(read(&profile), None);
    }
}
