//! Infers from the way a connection ends whether a server has read its batch.
//!
//! A server that has read everything closes the connection as soon as Corten has closed its side. A
//! load balancer without a live server also closes it, but on its own schedule: at once, or when its
//! connection attempts have failed.

use std::{io, time::Duration};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout},
};

/// How long a connection must outlive its batch, in addition to a round trip.
const HOLD_MIN: Duration = Duration::from_millis(250);

/// A close within this time and a round trip is a response to Corten's. Together with [`HOLD_MIN`],
/// it is below the second that HAProxy waits between connection attempts.
const PROMPT_CLOSE_MAX: Duration = Duration::from_millis(500);

/// The prompt closes after which the hold returns to its minimum. A server that stays slow gets one
/// duplicate each time.
const PROMPT_CLOSES_MIN: u64 = 50;

#[derive(Clone, Copy, Default)]
struct PeerHistory {
    has_closed: bool,
    /// How long after its batch a connection was closed late. The peer is a slow server if the next
    /// connection lasts longer, and otherwise a load balancer that gave up.
    late_close: Option<Duration>,
    /// The number of prompt closes since then.
    prompt_closes: u64,
}

#[derive(Default)]
pub(super) struct CloseObserver(Mutex<PeerHistory>);

impl CloseObserver {
    /// Closes a connection to which a batch was written. Fails if the batch may be unread.
    pub(super) async fn confirm_batch(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        round_trip: Duration,
        wait_max: Duration,
    ) -> io::Result<()> {
        let history = *self.0.lock();
        let written_at = Instant::now();
        let hold = history.late_close.map_or(HOLD_MIN, |age| age * 3 / 2) + round_trip;
        if let Ok(closed) = timeout(hold, wait_for_close(&mut stream)).await {
            closed?;
            return Err(io::Error::other(
                "the peer closed the connection first; if it is a load balancer, check its servers",
            ));
        }

        timeout(wait_max, stream.shutdown()).await??;
        let shutdown_at = Instant::now();
        match timeout(wait_max, wait_for_close(&mut stream)).await {
            Ok(closed) => closed?,
            Err(_) if history.has_closed => {
                return Err(io::Error::other(
                    "the server has not read the batch within the timeout",
                ));
            }
            // Retrying for a server that never closes would repeat the batch indefinitely.
            Err(_) => return Ok(()),
        }

        let mut current = self.0.lock();
        current.has_closed = true;
        if shutdown_at.elapsed() <= PROMPT_CLOSE_MAX + round_trip {
            current.prompt_closes += 1;
            if current.prompt_closes >= PROMPT_CLOSES_MIN {
                current.late_close = None;
            }
        } else if history.late_close.is_none() {
            current.prompt_closes = 0;
            current.late_close = Some(written_at.elapsed());
            return Err(io::Error::other(
                "the peer closed the connection too late to confirm the batch",
            ));
        }
        Ok(())
    }
}

async fn wait_for_close(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    match tokio::io::copy(stream, &mut tokio::io::sink()).await {
        // Many servers close without a TLS alert.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a batch is confirmed by a peer that closes after a delay. A server first reads to the end.
    async fn is_confirmed(observer: &CloseObserver, is_server: bool, delay_seconds: u64) -> bool {
        let (stream, mut peer) = tokio::io::duplex(1);
        tokio::spawn(async move {
            if is_server {
                wait_for_close(&mut peer).await.unwrap();
            }
            tokio::time::sleep(Duration::from_secs(delay_seconds)).await;
        });

        observer
            .confirm_batch(stream, Duration::ZERO, Duration::from_secs(5))
            .await
            .is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn load_balancer_without_a_server_confirms_nothing() {
        for delay in [0, 1, 3, 20] {
            let observer = CloseObserver::default();
            for is_up in [true, false, false, false, true, false, true] {
                assert_eq!(
                    is_confirmed(&observer, is_up, if is_up { 0 } else { delay }).await,
                    is_up,
                    "{delay}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn server_that_closes_late_or_never_gets_at_most_one_duplicate() {
        for (delay, outcomes) in [(2, [false, true, true]), (3600, [true; 3])] {
            let observer = CloseObserver::default();
            for expected in outcomes {
                assert_eq!(
                    is_confirmed(&observer, true, delay).await,
                    expected,
                    "{delay}"
                );
            }
        }
    }
}
