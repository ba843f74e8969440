//! Collects the state of supervisord's processes over XML-RPC.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{
    HeaderValue, Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST},
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use url::{Position, Url};

use super::{CollectError, UnixCollector, block_on};
use crate::{
    BoxError,
    dial::{Dialer, LIMIT},
    files::parse_number,
    page::ExpositionWriter,
};

const CALL: &str = "<?xml version=\"1.0\"?><methodCall><methodName>supervisor.getAllProcessInfo</methodName>\
                    <params></params></methodCall>";

/// Maximum response size, enough for ten thousand processes.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The states in which a process exists: starting, running and stopping.
const UP: [f64; 3] = [10.0, 20.0, 40.0];

/// The URL of supervisord is invalid, or its dialer cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    #[error("invalid url: {0}")]
    Url(#[source] url::ParseError),
    #[error("url must begin with http://, https:// or unix:///")]
    Scheme,
    #[error(transparent)]
    Credentials(#[from] http::header::InvalidHeaderValue),
    #[error(transparent)]
    Dialer(BoxError),
}

/// A client for supervisord's XML-RPC endpoint.
#[derive(Clone, Debug)]
pub struct SupervisorClient {
    dialer: Dialer,
    /// `host:port` or a socket path.
    address: String,
    target: String,
    authorization: Option<HeaderValue>,
}

impl SupervisorClient {
    /// Creates a client for a URL such as `http://host:9001/RPC2` (or `https`) or
    /// `unix:///run/supervisor.sock`. `dialer` receives whether connections need TLS.
    ///
    /// # Errors
    /// If the URL is invalid. The message omits the URL, which may contain a password.
    pub fn new(
        url: &str,
        dialer: impl FnOnce(bool) -> Result<Dialer, BoxError>,
    ) -> Result<Self, SupervisorError> {
        let url = Url::parse(url).map_err(SupervisorError::Url)?;
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
        let (address, target) = match (url.scheme(), url.host_str(), url.port_or_known_default()) {
            ("http" | "https", Some(host), Some(port)) => (
                format!("{host}:{port}"),
                &url[Position::BeforePath..Position::AfterQuery],
            ),
            ("unix", ..) if url.path().starts_with('/') => {
                (decoded(url.path()).into_owned(), "/RPC2")
            }
            _ => return Err(SupervisorError::Scheme),
        };

        let mut authorization = None;
        if !url.username().is_empty() {
            let login = format!(
                "{}:{}",
                decoded(url.username()),
                decoded(url.password().unwrap_or_default())
            );
            let value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(login)));
            authorization.insert(value?).set_sensitive(true);
        }

        Ok(Self {
            dialer: dialer(url.scheme() == "https").map_err(SupervisorError::Dialer)?,
            address,
            target: target.to_owned(),
            authorization,
        })
    }

    async fn fetch_processes(&self) -> Result<Bytes, CollectError> {
        let host = if self.address.starts_with('/') {
            "localhost"
        } else {
            &self.address
        };
        let mut request = Request::post(&self.target)
            .header(HOST, host)
            .header(CONTENT_TYPE, "text/xml");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request
            .body(Full::new(Bytes::from(CALL)))
            .map_err(CollectError::failed)?;

        let stream = self
            .dialer
            .dial(&self.address, LIMIT)
            .await
            .map_err(CollectError::failed)?;
        let broken = |error: hyper::Error| CollectError::at(&self.address, &error);
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(broken)?;

        let exchange = async {
            let response = sender.send_request(request).await.map_err(broken)?;
            if response.status() != StatusCode::OK {
                return Err(CollectError::Failed(format!(
                    "{} returned HTTP status {}",
                    self.address,
                    response.status()
                )));
            }
            let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
                .collect()
                .await;
            Ok(body
                .map_err(|error| CollectError::at(&self.address, &error))?
                .to_bytes())
        };
        tokio::select! {
            biased;
            body = exchange => body,
            Err(error) = connection => Err(broken(error)),
        }
    }
}

/// The subset of an XML-RPC response used here: an array of structs, or a fault struct.
#[derive(Deserialize)]
struct XmlRpcResponse {
    params: Option<XmlRpcParams>,
    fault: Option<XmlRpcParam<XmlRpcStruct>>,
}

#[derive(Deserialize)]
struct XmlRpcParams {
    param: XmlRpcParam<XmlRpcArray>,
}

#[derive(Deserialize)]
struct XmlRpcParam<T> {
    value: T,
}

#[derive(Deserialize)]
struct XmlRpcArray {
    array: XmlRpcData,
}

#[derive(Deserialize)]
struct XmlRpcData {
    data: XmlRpcValues,
}

#[derive(Deserialize)]
struct XmlRpcValues {
    #[serde(default)]
    value: Vec<XmlRpcStruct>,
}

#[derive(Deserialize)]
struct XmlRpcStruct {
    r#struct: XmlRpcMembers,
}

#[derive(Deserialize)]
struct XmlRpcMembers {
    #[serde(default)]
    member: Vec<XmlRpcMember>,
}

#[derive(Deserialize)]
struct XmlRpcMember {
    name: String,
    value: XmlRpcScalar,
}

#[derive(Deserialize)]
struct XmlRpcScalar {
    /// A value without a type is a string.
    #[serde(
        default,
        rename = "$text",
        alias = "string",
        alias = "int",
        alias = "i4"
    )]
    text: String,
}

impl XmlRpcStruct {
    fn get(&self, name: &str) -> &str {
        let member = self
            .r#struct
            .member
            .iter()
            .find(|member| member.name == name);
        member.map_or("", |member| &member.value.text)
    }
}

pub(super) fn collect_supervisord(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let supervisor = unix
        .options
        .supervisor
        .as_ref()
        .ok_or(CollectError::NoData)?;
    write_metrics(page, &block_on(supervisor.fetch_processes())?)
}

fn write_metrics(page: &mut ExpositionWriter, xml: &[u8]) -> Result<(), CollectError> {
    let response: XmlRpcResponse = quick_xml::de::from_reader(xml)
        .map_err(|error| CollectError::at("invalid supervisord response", &error))?;
    let Some(params) = response.params else {
        let reason = response
            .fault
            .as_ref()
            .map_or("no result", |fault| fault.value.get("faultString"));
        return Err(CollectError::at("XML-RPC call failed", &reason));
    };
    for process in params.param.value.array.data.value {
        let labels = [
            ("name", process.get("name")),
            ("group", process.get("group")),
        ];
        let get = |name| parse_number(process.get(name)).unwrap_or_default();
        let is_up = UP.contains(&get("state"));

        page.gauge(
            "node_supervisord_up",
            "Whether the process is up.",
            &labels,
            is_up.into(),
        );
        page.gauge(
            "node_supervisord_state",
            "State code of the process.",
            &labels,
            get("state"),
        );
        page.gauge(
            "node_supervisord_exit_status",
            "Last exit status of the process.",
            &labels,
            get("exitstatus"),
        );

        if is_up {
            let help = "Unix time at which the process started.";
            page.counter(
                "node_supervisord_start_time_seconds",
                help,
                &labels,
                get("start"),
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::future;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;
    use crate::{
        dial::Stream,
        unix::{
            testing::{assert_lines, render_page},
            with_timeout,
        },
    };

    /// A mock server that returns `body` to authenticated requests and 401 to others. Without a
    /// body it hangs.
    fn mock_supervisor(url: &str, body: Option<String>) -> SupervisorClient {
        let dialer = Dialer::new(move |_| {
            let (client, mut server) = duplex(1 << 16);
            let body = body.clone();
            tokio::spawn(async move {
                let mut request = Vec::new();
                while !request.ends_with(b"</methodCall>") {
                    server.read_buf(&mut request).await.unwrap();
                }
                let Some(body) = body else {
                    return future::pending().await;
                };
                let request = String::from_utf8(request).unwrap();
                assert!(request.starts_with("POST /RPC2 "), "{request}");
                let status = if request.contains("Basic dTpwQHNz") {
                    200
                } else {
                    401
                };
                let response = format!(
                    "HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
                server.write_all(response.as_bytes()).await.unwrap();
            });
            Box::pin(async { Ok(Box::new(client) as Stream) })
        });
        SupervisorClient::new(url, |_| Ok(dialer)).unwrap()
    }

    fn format_process(name: &str, state: u8, status: i8) -> String {
        let members = [
            ("name", format!("<string>{name}</string>")),
            ("group", "shop".to_owned()),
            ("spawnerr", "<string></string>".to_owned()),
            ("start", "<int>1700000000</int>".to_owned()),
            ("state", format!("<int>{state}</int>")),
            ("exitstatus", format!("<i4>{status}</i4>")),
        ];
        let members = members.map(|(name, value)| {
            format!("<member>\n<name>{name}</name>\n<value>{value}</value>\n</member>\n")
        });
        format!("<value><struct>\n{}</struct></value>\n", members.concat())
    }

    #[tokio::test]
    async fn exposes_processes_with_basic_auth() {
        let body = format!(
            "<?xml version='1.0'?>\n<methodResponse><params><param><value><array><data>\n{}{}</data></array></value>\
             </param></params></methodResponse>",
            format_process("a&amp;b", 20, 0),
            format_process("job", 100, -1)
        );
        let xml = mock_supervisor("http://u:p%40ss@host:9001/RPC2", Some(body))
            .fetch_processes()
            .await
            .unwrap();
        let text = render_page(|page| write_metrics(page, &xml).unwrap());
        assert_lines(
            &text,
            &[
                r#"node_supervisord_up{name="a&b",group="shop"} 1"#,
                r#"node_supervisord_start_time_seconds{name="a&b",group="shop"} 1700000000"#,
                r#"node_supervisord_up{name="job",group="shop"} 0"#,
                r#"node_supervisord_state{name="job",group="shop"} 100"#,
                r#"node_supervisord_exit_status{name="job",group="shop"} -1"#,
            ],
        );
        assert_eq!(text.matches("start_time_seconds{").count(), 1, "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn errors_omit_the_password() {
        let unauthorized = mock_supervisor("http://u:secret@host/RPC2", Some(String::new()));
        assert_eq!(
            format!("{:?}", unauthorized.fetch_processes().await),
            r#"Err(Failed("host:80 returned HTTP status 401 Unauthorized"))"#
        );
        assert!(format!("{unauthorized:?}").contains("authorization: Some(Sensitive)"));
        let silent = mock_supervisor("unix:///run/s.sock", None);
        assert_eq!(silent.address, "/run/s.sock");
        assert_eq!(
            format!("{:?}", with_timeout(silent.fetch_processes()).await),
            r#"Err(Failed("timed out after 4s"))"#
        );
        for url in ["u:secret@host", "http://u:secret@host:port/"] {
            assert!(
                !SupervisorClient::new(url, |_| Ok(silent.dialer.clone()))
                    .unwrap_err()
                    .to_string()
                    .contains("secret")
            );
        }
        let fault = b"<methodResponse><fault><value><struct><member><name>faultString</name>\
                      <value><string>SHUTDOWN_STATE</string></value></member></struct></value></fault></methodResponse>";
        render_page(|page| {
            assert!(format!("{:?}", write_metrics(page, fault)).contains("SHUTDOWN_STATE"))
        });
    }
}
