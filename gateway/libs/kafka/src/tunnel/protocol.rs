//! Relays Kafka's frames, and replaces the broker addresses in them.

use std::io;

use decoders::kafka::{
    PortOpener,
    relay::{PendingRequests, relay_requests, relay_responses},
};
use tokio::io::{BufReader, BufWriter};

use super::BrokerStream;

const BUFFER_BYTES: usize = 64 << 10;

/// Runs until either side closes the connection.
pub(super) async fn relay_frames(
    client: impl BrokerStream,
    broker: impl BrokerStream,
    open_port: PortOpener<'_>,
) -> io::Result<()> {
    let (from_client, to_client) = tokio::io::split(add_buffers(client));
    let (from_broker, to_broker) = tokio::io::split(add_buffers(broker));
    let pending = PendingRequests::default();

    tokio::select! {
        result = relay_requests(from_client, to_broker, &pending) => result,
        result = relay_responses(from_broker, to_client, &pending, open_port) => result,
    }
}

fn add_buffers(stream: impl BrokerStream) -> impl BrokerStream {
    BufReader::with_capacity(BUFFER_BYTES, BufWriter::with_capacity(BUFFER_BYTES, stream))
}
