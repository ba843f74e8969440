//! An in-process gateway with its admin server, and a minimal HTTP client.

use std::{net::SocketAddr, sync::Arc};

use corten::{
    admin,
    app::App,
    batch::MemoryBudget,
    graph::Stability,
    net::{
        ListenAddress,
        server::{HttpVersions, ServerConfig, ServerLimits},
        tls::ClientTls,
    },
    services::Services,
    telemetry::LogHandle,
};
use parking_lot::Mutex;
use syntax::SourceFile;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

pub(crate) fn open_services(directory: &std::path::Path) -> Services {
    let services = Services::new(MemoryBudget::new(64 << 20), LogHandle::start());
    let log = wal::Options::new(directory.join("log"));
    services.open(wal::Wal::open(log).unwrap());
    services.set_storage(directory.to_owned());
    services
}

/// A running gateway.
pub(crate) struct Gateway {
    pub(crate) app: Arc<App>,
    pub(crate) admin: SocketAddr,
    text: Arc<Mutex<String>>,
    directory: tempfile::TempDir,
}

impl Gateway {
    /// Starts a gateway without loading a configuration.
    pub(crate) async fn unconfigured() -> Self {
        Self::unconfigured_in(tempfile::tempdir().unwrap()).await
    }

    async fn unconfigured_in(directory: tempfile::TempDir) -> Self {
        Self::serve(open_services(directory.path()), directory).await
    }

    /// Starts an unconfigured gateway on services that store their data in `directory`.
    pub(crate) async fn serve(services: Services, directory: tempfile::TempDir) -> Self {
        let text = Arc::new(Mutex::new(String::new()));
        let sources = text.clone();
        let read = move || Ok(vec![SourceFile::new("test.alloy", &*sources.lock())]);
        let app = Arc::new(App::new(services, Stability::Experimental, Box::new(read)));
        app.publish_problems();

        let anywhere = ListenAddress::new("tcp", "127.0.0.1:0").unwrap();
        let listener = app.services().listeners().open(&anywhere).await.unwrap();
        let admin = listener.local_address().unwrap();
        let server = ServerConfig {
            limits: ServerLimits::default(),
            versions: HttpVersions::All,
            tls: app.services().admin_auth().encryption(),
        };
        let router = admin::router(
            app.clone(),
            admin::AdminOptions {
                listen: admin,
                prefix: "",
                has_support: true,
                has_pprof: true,
            },
        );
        tokio::spawn(server.serve(listener, router, CancellationToken::new()));
        tokio::spawn({
            let app = app.clone();
            async move { app.engine().follow().await }
        });

        Self {
            app,
            admin,
            text,
            directory,
        }
    }

    pub(crate) async fn start(text: &str) -> Self {
        let gateway = Self::unconfigured().await;
        gateway.load(text).await.unwrap();
        gateway
    }

    /// Stops the gateway and starts a new one on the same storage directory.
    pub(crate) async fn restart(self, text: &str) -> Self {
        self.app.drain().await;
        let gateway = Self::unconfigured_in(self.directory).await;
        gateway.load(text).await.unwrap();
        gateway
    }

    /// The storage directory.
    pub(crate) fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// Reloads with this configuration.
    pub(crate) async fn load(&self, text: &str) -> Result<(), String> {
        *self.text.lock() = text.to_owned();
        self.app.load().await.map_err(|error| error.to_string())
    }

    /// Sends a GET with these header lines, and returns the status and the response text.
    pub(crate) async fn get(&self, path: &str, headers: &[&str]) -> (u16, String) {
        let stream = TcpStream::connect(self.admin).await.unwrap();
        send_request(stream, path, headers).await.unwrap()
    }

    /// Sends a GET over TLS. Fails if the handshake or the connection fails.
    pub(crate) async fn get_over(
        &self,
        tls: &ClientTls,
        path: &str,
    ) -> std::io::Result<(u16, String)> {
        let stream = TcpStream::connect(self.admin).await?;
        let connector = TlsConnector::from(tls.config().unwrap());
        let name = "localhost".try_into().unwrap();
        send_request(connector.connect(name, stream).await?, path, &[]).await
    }
}

async fn send_request<S>(
    mut stream: S,
    path: &str,
    headers: &[&str],
) -> std::io::Result<(u16, String)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
    for header in headers {
        request.push_str(&format!("{header}\r\n"));
    }
    request.push_str("\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let status = response
        .split(' ')
        .nth(1)
        .and_then(|word| word.parse().ok());
    let status = status.ok_or_else(|| std::io::Error::other(response.clone()))?;
    Ok((status, response))
}
