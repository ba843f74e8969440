//! Simulates an open web UI page during a benchmark.

use std::{convert::Infallible, time::Duration};

use tokio::{
    io::{AsyncWriteExt, copy, sink},
    net::TcpStream,
    time::sleep,
};

use crate::{Error, error::ErrorContext, fetch};

/// The overview page's refresh interval.
const REFRESH: Duration = Duration::from_secs(5);

/// The request that streams every batch from the receiver.
const WATCH: &str =
    "GET /watch/otelcol.receiver.otlp.in?share=1 HTTP/1.0\r\nHost: localhost\r\n\r\n";

/// The open page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UiClient {
    /// The overview page.
    Overview,
    /// The live view of all incoming data.
    Live,
}

impl UiClient {
    /// Requests the page as a browser would, until the future is dropped.
    ///
    /// # Errors
    /// Fails if the page is unavailable or the stream ends, because the measurement would then be
    /// invalid.
    pub(super) async fn browse(self, admin: &str) -> Result<Infallible, Error> {
        let operation = || format!("open the web UI at {admin}");
        if self == Self::Live {
            let mut stream = TcpStream::connect(admin).await.context(operation)?;
            stream
                .write_all(WATCH.as_bytes())
                .await
                .context(operation)?;
            copy(&mut stream, &mut sink()).await.context(operation)?;
            return Err(Error::new("the live view has ended"));
        }
        loop {
            match fetch::get(admin, "/").await? {
                (200, _) => sleep(REFRESH).await,
                (status, _) => return Err(Error::new(format!("the overview returned {status}"))),
            }
        }
    }
}
