//! Generates requests as a collector in Kubernetes would forward them. Each is encoded from scratch.

mod logs;
mod metrics;
#[cfg(test)]
mod tests;
mod traces;

use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use rand::{Rng, SeedableRng, rngs::StdRng};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{HEADROOM, RequestProfile, split_items, string_attribute, text};
use crate::{ItemNumber, Signal};

/// A stream's pods recur after this many requests. Streams share no pods, because two senders could
/// not keep a series in order.
const REQUESTS_PER_CYCLE: u64 = 16;

/// A pod and the number of its items in a request.
struct PodShare {
    resource: Resource,
    items: usize,
    /// Yields the same values in every request of the pod.
    rng: StdRng,
}

/// Returns the encoded request that starts at `first`, preceded by [`HEADROOM`] zero bytes.
pub(super) fn encode_request(profile: &RequestProfile, first: ItemNumber, time: u64) -> Vec<u8> {
    let seeded = |bytes: &[u8]| StdRng::seed_from_u64(xxh3_64_with_seed(bytes, profile.seed));
    let turn = first.sequence / profile.items as u64;
    let pods = split_items(profile).zip(0_u64..).map(|(items, index)| {
        let identity = [u64::from(first.stream), turn % REQUESTS_PER_CYCLE, index];
        let mut rng = seeded(identity.map(u64::to_le_bytes).as_flattened());
        PodShare {
            resource: build_pod(&mut rng),
            items,
            rng,
        }
    });
    let pods: Vec<_> = pods.collect();
    let rng = &mut seeded(&first.to_bytes());
    let mut out = vec![0; HEADROOM];
    let encoded = match profile.signal {
        Signal::Logs => logs::build_request(pods, time, rng).encode(&mut out),
        Signal::Metrics => {
            metrics::build_request(pods, time, turn / REQUESTS_PER_CYCLE).encode(&mut out)
        }
        Signal::Traces => traces::build_request(pods, time, rng).encode(&mut out),
    };
    encoded.expect("a Vec has room for any message");
    out
}

fn build_pod(rng: &mut StdRng) -> Resource {
    let service = pick(rng, &text::SERVICES);
    let name = format!(
        "{service}-{}-{}",
        text::random_hex(rng, 10),
        text::random_hex(rng, 5)
    );
    let uid = [8, 4, 4, 4, 12]
        .map(|digits| text::random_hex(rng, digits))
        .join("-");
    Resource {
        attributes: vec![
            string_attribute("service.name", service),
            string_attribute("service.version", format!("1.{}.0", rng.random_range(0..9))),
            string_attribute("service.instance.id", format!("shop.{name}.server")),
            string_attribute(
                "telemetry.sdk.language",
                pick(rng, &["go", "java", "python"]),
            ),
            string_attribute("k8s.namespace.name", "shop"),
            string_attribute("k8s.deployment.name", service),
            string_attribute("k8s.pod.name", name),
            string_attribute("k8s.pod.uid", uid),
            string_attribute("k8s.container.name", "server"),
            string_attribute("k8s.node.name", format!("node-{}", rng.random_range(0..64))),
        ],
        ..Default::default()
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

fn random_id(rng: &mut StdRng, bytes: usize) -> Vec<u8> {
    (0..bytes).map(|_| rng.random::<u8>()).collect()
}

fn ip_address(rng: &mut StdRng) -> String {
    format!("10.0.{}.{}", rng.random::<u8>(), rng.random::<u8>())
}
