//! The throughput workloads: their inputs and processing.

use std::{
    fs::File,
    io::{BufWriter, Write},
    net::SocketAddr,
    path::Path,
    str::FromStr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, task::JoinSet, time::sleep};

use super::input::{self, LINES_OF_REQUEST, LogLineGenerator};
use crate::{Error, error::ErrorContext, sink::Count};

/// The number of prepared requests, which are sent repeatedly.
const REQUESTS: u64 = 16;

/// Connections, each with one request in flight.
const SENDERS: u64 = 16;

/// The delay before a refused request is retried.
const REFUSED_DELAY: Duration = Duration::from_millis(100);

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Lines tailed from a file.
    Tailed,
    /// Lines tailed from a file and processed by five stages.
    Staged,
    /// Log lines sent in push requests.
    Pushed,
    /// Profiles sent in push requests.
    Profiles,
}

/// The size of a workload.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WorkloadSize {
    pub(super) items: u64,
    pub(super) bytes: u64,
}

impl FromStr for Workload {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let known = Self::ALL.into_iter().find(|work| work.name() == text);
        known.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            Error::new(format!("{text:?} is not one of {names}"))
        })
    }
}

impl Workload {
    /// All workloads.
    pub const ALL: [Self; 4] = [Self::Tailed, Self::Staged, Self::Pushed, Self::Profiles];

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tailed => "tailed",
            Self::Staged => "staged",
            Self::Pushed => "pushed",
            Self::Profiles => "profiles",
        }
    }

    pub(super) fn is_pushed(self) -> bool {
        matches!(self, Self::Pushed | Self::Profiles)
    }

    pub(super) fn count(self) -> Count {
        match self {
            Self::Profiles => input::count_profiles,
            _ => input::count_lines,
        }
    }

    /// Writes the input file of a tailed workload. Returns its size, or the target size of a pushed
    /// workload.
    pub(super) fn prepare(self, bytes: u64, directory: &Path) -> Result<WorkloadSize, Error> {
        if self.is_pushed() {
            return Ok(WorkloadSize { items: 0, bytes });
        }
        let path = directory.join("load.log");
        let operation = || format!("write {}", path.display());
        let mut file = BufWriter::new(File::create(&path).context(operation)?);
        let mut lines = LogLineGenerator::new(0);
        let mut line = String::new();
        let mut amount = WorkloadSize::default();
        while amount.bytes < bytes {
            line.clear();
            lines.write(&mut line);
            line.push('\n');
            file.write_all(line.as_bytes()).context(operation)?;
            amount.items += 1;
            amount.bytes += line.len() as u64;
        }
        file.flush().context(operation)?;
        Ok(amount)
    }

    /// The configuration, the same for each system.
    pub(super) fn configuration(
        self,
        directory: &Path,
        input: SocketAddr,
        sink: SocketAddr,
    ) -> String {
        let file = directory.join("load.log");
        let port = input.port();
        let file = file.display();
        let source = |to: &str| {
            format!(
                "loki.source.file \"load\" {{\n\
                 \ttargets    = [{{__path__ = \"{file}\", job = \"load\"}}]\n\
                 \tforward_to = [{to}.receiver]\n}}\n"
            )
        };
        let server = format!(
            "\thttp {{\n\t\tlisten_address = \"127.0.0.1\"\n\t\tlisten_port = {port}\n\t}}\n"
        );
        let to_loki = format!(
            "loki.write \"sink\" {{\n\tendpoint {{\n\t\turl = \"http://{sink}/loki/api/v1/push\"\n\t}}\n}}\n"
        );

        match self {
            Self::Tailed => source("loki.write.sink") + &to_loki,
            Self::Staged => source("loki.process.load") + STAGES + &to_loki,
            Self::Pushed => {
                format!(
                    "loki.source.api \"load\" {{\n{server}\tforward_to = [loki.write.sink.receiver]\n}}\n"
                ) + &to_loki
            }
            Self::Profiles => format!(
                "pyroscope.receive_http \"load\" {{\n{server}\tforward_to = [pyroscope.write.sink.receiver]\n}}\n\
                 pyroscope.write \"sink\" {{\n\tendpoint {{\n\t\turl = \"http://{sink}\"\n\t}}\n}}\n"
            ),
        }
    }

    /// Pushes the target amount and returns the amount accepted.
    pub(super) async fn push(
        self,
        amount: WorkloadSize,
        to: SocketAddr,
    ) -> Result<WorkloadSize, Error> {
        let (path, items) = match self {
            Self::Tailed | Self::Staged => return Ok(amount),
            Self::Pushed => ("/loki/api/v1/push", LINES_OF_REQUEST as u64),
            Self::Profiles => ("/push.v1.PusherService/Push", 1),
        };
        let make = |seed| match self {
            Self::Profiles => input::profile_request(seed),
            _ => input::push_request(seed),
        };
        let requests = (0..REQUESTS).map(make).collect::<Result<Vec<_>, _>>()?;
        let size = requests[0].1;
        let requests: Arc<[Bytes]> = requests.into_iter().map(|(body, _)| body.into()).collect();
        let count = amount.bytes.div_ceil(size);

        let next = Arc::new(AtomicU64::new(0));
        let mut senders = JoinSet::new();
        for _ in 0..SENDERS {
            let requests = Arc::clone(&requests);
            let next = Arc::clone(&next);
            senders.spawn(async move {
                let mut sender = PushSender::connect(to, path).await?;
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= count {
                        return Ok::<_, Error>(());
                    }
                    sender.send(&requests[(number % REQUESTS) as usize]).await?;
                }
            });
        }

        while let Some(sender) = senders.join_next().await {
            sender.context(|| "push".to_owned())??;
        }
        Ok(WorkloadSize {
            items: count * items,
            bytes: count * size,
        })
    }
}

/// One connection that pushes.
struct PushSender {
    path: &'static str,
    address: SocketAddr,
    connection: hyper::client::conn::http1::SendRequest<Full<Bytes>>,
}

impl PushSender {
    async fn connect(address: SocketAddr, path: &'static str) -> Result<Self, Error> {
        let operation = || format!("connect to {address}");
        let stream = TcpStream::connect(address).await.context(operation)?;
        let (connection, driver) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .context(operation)?;
        tokio::spawn(driver);
        Ok(Self {
            path,
            address,
            connection,
        })
    }

    /// Sends a request, retrying until it is accepted.
    async fn send(&mut self, body: &Bytes) -> Result<(), Error> {
        let operation = || format!("push to {}", self.path);
        loop {
            let kind = if self.path.starts_with("/push") {
                "application/proto"
            } else {
                "application/x-protobuf"
            };
            let request = Request::post(self.path)
                .header(header::HOST, self.address.to_string())
                .header(header::CONTENT_TYPE, kind)
                .body(Full::new(body.clone()))
                .context(operation)?;

            self.connection.ready().await.context(operation)?;
            let (head, response) = self
                .connection
                .send_request(request)
                .await
                .context(operation)?
                .into_parts();
            let response = response.collect().await.context(operation)?.to_bytes();

            match head.status.as_u16() {
                200..300 => return Ok(()),
                429 | 500.. => sleep(REFUSED_DELAY).await,
                status => {
                    let text = String::from_utf8_lossy(&response);
                    return Err(Error::new(format!("{}: {status} {text}", operation())));
                }
            }
        }
    }
}

/// Five typical stages.
const STAGES: &str = r#"
loki.process "load" {
	stage.regex {
		expression = "^(?P<time>\\S+) (?P<level>\\w+) (?P<place>\\S+) (?P<message>.*)$"
	}

	stage.timestamp {
		source = "time"
		format = "RFC3339Nano"
	}

	stage.labels {
		values = {level = ""}
	}

	stage.template {
		source   = "message"
		template = "{{ .place }}: {{ .message }}"
	}

	stage.output {
		source = "message"
	}

	forward_to = [loki.write.sink.receiver]
}
"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_names_round_trip() {
        for work in Workload::ALL {
            assert_eq!(work.name().parse::<Workload>().unwrap(), work);
        }
        assert!("other".parse::<Workload>().is_err());
    }
}
