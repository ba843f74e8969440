//! Somebody who has a page of the gateway's web interface open while it is measured.

use std::{convert::Infallible, time::Duration};

use tokio::{
    io::{AsyncWriteExt, copy, sink},
    net::TcpStream,
    time::sleep,
};

use crate::{Error, error::Context, fetch};

/// How often a browser asks for the overview again.
const REFRESH: Duration = Duration::from_secs(5);

/// Every batch that the receiver hands on.
const WATCH: &str =
    "GET /watch/otelcol.receiver.otlp.in?share=1 HTTP/1.0\r\nHost: localhost\r\n\r\n";

/// What is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visitor {
    /// The first page.
    Overview,
    /// The live view of all that comes in.
    Live,
}

impl Visitor {
    /// Does what a browser does, for ever.
    ///
    /// # Errors
    /// If the page is not there, or ends: the figure would be of nobody's looking.
    pub(super) async fn look(self, admin: &str) -> Result<Infallible, Error> {
        let doing = || format!("look at {admin}");
        if self == Self::Live {
            let mut stream = TcpStream::connect(admin).await.context(doing)?;
            stream.write_all(WATCH.as_bytes()).await.context(doing)?;
            copy(&mut stream, &mut sink()).await.context(doing)?;
            return Err(Error::new("the live view has ended"));
        }
        loop {
            match fetch::get(admin, "/").await? {
                (200, _) => sleep(REFRESH).await,
                (status, _) => return Err(Error::new(format!("the overview answers {status}"))),
            }
        }
    }
}
