//! The DNS prober.

use std::{io, net::SocketAddr, time::Duration};

use decoders::dns::{format_record, names};
use hickory_resolver::proto::{
    op::{Message, Query},
    rr::{Name, RData, Record},
};
use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::UdpSocket,
    time::Instant,
};

use super::{
    address,
    report::{ProbeGauge, ProbeReport, ProbeStep},
    settings::{
        IpProtocol, PatternError, RegexPattern, SettingsError, ValidateSettings, null_as_default,
    },
    tcp::{SocketError, connect_tcp, source_address, split_host_port},
    tls::{TlsError, TlsSettings, encrypt},
};
use crate::BoxError;

const DURATION: ProbeGauge = ProbeGauge::new(
    "probe_dns_duration_seconds",
    "Time spent in each phase of the DNS query, in seconds.",
);
const ANSWERS: ProbeGauge = ProbeGauge::new(
    "probe_dns_answer_rrs",
    "Number of records in the answer section.",
);
const AUTHORITY_RECORDS: ProbeGauge = ProbeGauge::new(
    "probe_dns_authority_rrs",
    "Number of records in the authority section.",
);
const ADDITIONALS: ProbeGauge = ProbeGauge::new(
    "probe_dns_additional_rrs",
    "Number of records in the additional section.",
);
const SUCCEEDED: ProbeGauge = ProbeGauge::new(
    "probe_dns_query_succeeded",
    "Whether the DNS server responded to the query.",
);
const SERIAL: ProbeGauge = ProbeGauge::new(
    "probe_dns_serial",
    "Serial number in the zone's SOA record.",
);

const SOA: u16 = 6;

/// Maximum size of a DNS message.
const MESSAGE_BYTES: usize = 65_535;

/// A DNS probe failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DnsError {
    #[error(transparent)]
    Lookup(#[from] address::LookupError),
    #[error(transparent)]
    Socket(#[from] SocketError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("dns_over_tls needs transport_protocol tcp")]
    TlsOverUdp,
    #[error("transport_protocol {0:?} is neither udp nor tcp")]
    Transport(String),
    #[error("query_name {name:?} is not a valid domain name: {source}")]
    QueryName { name: String, source: BoxError },
    #[error(transparent)]
    Encode(BoxError),
    #[error("failed to query {address}: {source}")]
    Udp {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("connection failed: {0}")]
    Tcp(#[source] io::Error),
    #[error("invalid DNS response: {0}")]
    Decode(#[source] BoxError),
    #[error("the response ID does not match the query")]
    WrongId,
    #[error("valid_rcodes contains the unknown response code {0:?}")]
    UnknownRcode(String),
    #[error("response code {0} is not in valid_rcodes")]
    Rcode(String),
    #[error("{section} records: {source}")]
    Records {
        section: &'static str,
        source: RecordsError,
    },
}

/// The records of a section violate a validation rule.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordsError {
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error("the section is empty in the DNS response, but {0} is set")]
    Empty(&'static str),
    #[error("a record matches fail_if_matches_regexp: {0:?}")]
    Matches(Vec<String>),
    #[error("a record does not match fail_if_not_matches_regexp: {0:?}")]
    NotMatches(Vec<String>),
    #[error("not all records match fail_if_all_match_regexp: {0:?}")]
    NotAllMatch(Vec<String>),
    #[error("no record matches fail_if_none_matches_regexp: {0:?}")]
    NoneMatches(Vec<String>),
}

/// The `dns` section of a module.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DnsSettings {
    preferred_ip_protocol: String,
    ip_protocol_fallback: bool,
    dns_over_tls: bool,
    #[serde(deserialize_with = "null_as_default")]
    tls_config: TlsSettings,
    source_ip_address: String,
    transport_protocol: String,
    query_class: String,
    query_name: String,
    query_type: String,
    recursion_desired: bool,
    #[serde(deserialize_with = "null_as_default")]
    valid_rcodes: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    validate_answer_rrs: RecordValidator,
    #[serde(deserialize_with = "null_as_default")]
    validate_authority_rrs: RecordValidator,
    #[serde(deserialize_with = "null_as_default")]
    validate_additional_rrs: RecordValidator,
}

impl Default for DnsSettings {
    fn default() -> Self {
        Self {
            preferred_ip_protocol: String::new(),
            ip_protocol_fallback: true,
            dns_over_tls: false,
            tls_config: TlsSettings::default(),
            source_ip_address: String::new(),
            transport_protocol: String::new(),
            query_class: String::new(),
            query_name: String::new(),
            query_type: String::new(),
            recursion_desired: true,
            valid_rcodes: Vec::new(),
            validate_answer_rrs: RecordValidator::default(),
            validate_authority_rrs: RecordValidator::default(),
            validate_additional_rrs: RecordValidator::default(),
        }
    }
}

impl ValidateSettings for DnsSettings {
    fn check(&self) -> Result<(), SettingsError> {
        self.tls_config.check()?;
        if self.query_name.is_empty() {
            return Err(SettingsError::Constraint(
                "query name must be set for DNS module",
            ));
        }
        let class = &self.query_class;
        let kind = &self.query_type;
        if !class.is_empty() && names::class_number(class).is_none() {
            return Err(SettingsError::QueryClass(class.to_owned()));
        }
        if !kind.is_empty() && names::type_number(kind).is_none() {
            return Err(SettingsError::QueryType(kind.to_owned()));
        }
        Ok(())
    }
}

impl DnsSettings {
    pub(super) async fn probe(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<(), DnsError> {
        for phase in ["resolve", "connect", "request"] {
            report.add(&DURATION, phase, 0.0);
        }
        for gauge in [&ANSWERS, &AUTHORITY_RECORDS, &ADDITIONALS, &SUCCEEDED] {
            report.set(gauge, 0.0);
        }
        let default_port = if self.dns_over_tls { 853 } else { 53 };
        let (host, port) = split_host_port(target).unwrap_or((target, default_port));
        let protocol = IpProtocol::new(&self.preferred_ip_protocol, self.ip_protocol_fallback);
        let (mut address, elapsed) = address::resolve_target(host, &protocol, report).await?;
        address.set_port(port);
        report.add(&DURATION, "resolve", elapsed.as_secs_f64());
        let question = self.question()?;
        self.check_transport()?;
        let started_at = Instant::now();
        let result = self.exchange(address, host, &question, report).await;
        let (response, request_time) = match result {
            Ok((response, request_time)) => (Ok(response), request_time),
            Err(error) => (Err(error), Duration::ZERO),
        };
        let connect_time = started_at.elapsed().saturating_sub(request_time);
        report.add(&DURATION, "connect", connect_time.as_secs_f64());
        report.add(&DURATION, "request", request_time.as_secs_f64());
        self.validate(&response?, report)
    }

    /// Checked at probe time, as in blackbox_exporter, so that one broken module does not
    /// invalidate the others.
    fn check_transport(&self) -> Result<(), DnsError> {
        match (&*self.transport_protocol, self.dns_over_tls) {
            ("" | "udp", false) | ("tcp", _) => Ok(()),
            ("" | "udp", true) => Err(DnsError::TlsOverUdp),
            (protocol, _) => Err(DnsError::Transport(protocol.to_owned())),
        }
    }

    fn question(&self) -> Result<Message, DnsError> {
        let number = |text: &str, default, number: fn(&str) -> Option<u16>| match text {
            "" => default,
            text => number(text).unwrap_or(default),
        };
        let mut name =
            Name::from_str_relaxed(&self.query_name).map_err(|error| DnsError::QueryName {
                name: self.query_name.clone(),
                source: error.into(),
            })?;
        name.set_fqdn(true);
        let mut query = Query::query(
            name,
            number(&self.query_type, 255, names::type_number).into(),
        );
        query.set_query_class(number(&self.query_class, 1, names::class_number).into());
        let mut question = Message::query();
        question.metadata.recursion_desired = self.recursion_desired;
        question.add_query(query);
        Ok(question)
    }

    /// Sends the query. Returns the response and the round-trip time, excluding connection setup.
    async fn exchange(
        &self,
        address: SocketAddr,
        host: &str,
        question: &Message,
        report: &mut ProbeReport,
    ) -> Result<(Message, Duration), DnsError> {
        let id = question.metadata.id;
        let question = question
            .to_vec()
            .map_err(|error| DnsError::Encode(error.into()))?;
        if self.transport_protocol != "tcp" {
            report.begin(ProbeStep::HttpResponse);
            return exchange_udp(address, &self.source_ip_address, &question, id).await;
        }
        let stream = connect_tcp(address, &self.source_ip_address).await?;
        report.begin(ProbeStep::HttpResponse);
        if !self.dns_over_tls {
            return exchange_tcp(stream, &question, id).await;
        }
        let (stream, _) = encrypt(stream, &self.tls_config, host, &[], report).await?;
        exchange_tcp(stream, &question, id).await
    }

    fn validate(&self, response: &Message, report: &mut ProbeReport) -> Result<(), DnsError> {
        // hickory stores the EDNS record separately, but it counts as an additional record.
        let options = usize::from(response.edns.is_some());
        report.set(&ANSWERS, response.answers.len() as f64);
        report.set(&AUTHORITY_RECORDS, response.authorities.len() as f64);
        report.set(&ADDITIONALS, (response.additionals.len() + options) as f64);
        report.set(&SUCCEEDED, 1.0);

        if names::type_number(&self.query_type) == Some(SOA) {
            let mut serials = response
                .answers
                .iter()
                .filter_map(|record| match &record.data {
                    RData::SOA(zone) => Some(f64::from(zone.serial)),
                    _ => None,
                });
            report.set(&SERIAL, serials.next_back().unwrap_or_default());
        }

        let code = u16::from(response.metadata.response_code);
        let mut is_valid = self.valid_rcodes.is_empty() && code == 0;
        for name in &self.valid_rcodes {
            let valid = names::code_number(name);
            let valid = valid.ok_or_else(|| DnsError::UnknownRcode(name.to_owned()))?;
            is_valid |= valid == code;
        }
        if !is_valid {
            let name = names::code_name(code);
            return Err(DnsError::Rcode(name));
        }

        let sections = [
            ("answer", &response.answers, &self.validate_answer_rrs),
            (
                "authority",
                &response.authorities,
                &self.validate_authority_rrs,
            ),
            (
                "additional",
                &response.additionals,
                &self.validate_additional_rrs,
            ),
        ];
        for (section, records, rules) in sections {
            rules
                .validate(records)
                .map_err(|source| DnsError::Records { section, source })?;
        }
        Ok(())
    }
}

async fn exchange_udp(
    address: SocketAddr,
    source: &str,
    question: &[u8],
    id: u16,
) -> Result<(Message, Duration), DnsError> {
    let any: SocketAddr = match address {
        SocketAddr::V4(_) => ([0, 0, 0, 0], 0).into(),
        SocketAddr::V6(_) => ([0; 16], 0).into(),
    };
    let from = source_address(source)?.map_or(any, |source| SocketAddr::new(source, 0));
    let failed = |error: std::io::Error| DnsError::Udp {
        address,
        source: error,
    };
    let socket = UdpSocket::bind(from).await.map_err(failed)?;
    socket.connect(address).await.map_err(failed)?;
    let started_at = Instant::now();
    socket.send(question).await.map_err(failed)?;
    let mut bytes = vec![0; MESSAGE_BYTES];
    loop {
        let length = socket.recv(&mut bytes).await.map_err(failed)?;
        let response = decode_message(&bytes[..length])?;
        // Ignore responses to other or earlier queries.
        if response.metadata.id == id {
            return Ok((response, started_at.elapsed()));
        }
    }
}

async fn exchange_tcp(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    question: &[u8],
    id: u16,
) -> Result<(Message, Duration), DnsError> {
    let started_at = Instant::now();
    let length = u16::try_from(question.len()).unwrap_or_default();
    let exchange = async {
        stream
            .write_all(&[&length.to_be_bytes(), question].concat())
            .await?;
        stream.flush().await?;
        let mut bytes = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut bytes).await?;
        Ok(bytes)
    };
    let exchanged: std::io::Result<Vec<u8>> = exchange.await;
    let bytes = exchanged.map_err(DnsError::Tcp)?;
    let response = decode_message(&bytes)?;
    if response.metadata.id == id {
        Ok((response, started_at.elapsed()))
    } else {
        Err(DnsError::WrongId)
    }
}

fn decode_message(bytes: &[u8]) -> Result<Message, DnsError> {
    Message::from_vec(bytes).map_err(|error| DnsError::Decode(error.into()))
}

/// Regular expression checks for the records of one section.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RecordValidator {
    #[serde(deserialize_with = "null_as_default")]
    fail_if_matches_regexp: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    fail_if_all_match_regexp: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    fail_if_not_matches_regexp: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    fail_if_none_matches_regexp: Vec<String>,
}

impl RecordValidator {
    fn validate(&self, records: &[Record]) -> Result<(), RecordsError> {
        let texts: Vec<String> = records.iter().map(format_record).collect();
        self.validate_records(&texts)
    }

    fn validate_records(&self, records: &[String]) -> Result<(), RecordsError> {
        let wanted = [
            (
                "fail_if_not_matches_regexp",
                &self.fail_if_not_matches_regexp,
            ),
            (
                "fail_if_none_matches_regexp",
                &self.fail_if_none_matches_regexp,
            ),
        ];
        for (rule, patterns) in wanted {
            if records.is_empty() && !patterns.is_empty() {
                return Err(RecordsError::Empty(rule));
            }
        }

        // Counts the matching records for each expression.
        let count = |patterns: &[String]| -> Result<Vec<usize>, RecordsError> {
            let count = |pattern: &String| {
                let pattern = RegexPattern::new(pattern)?;
                let matching = records
                    .iter()
                    .filter(|record| pattern.is_match(record.as_bytes()));
                Ok(matching.count())
            };
            patterns.iter().map(count).collect()
        };
        let some = |counts: Vec<usize>| counts.iter().any(|count| *count > 0);
        let all = |counts: Vec<usize>| counts.iter().all(|count| *count == records.len());

        if some(count(&self.fail_if_matches_regexp)?) {
            return Err(RecordsError::Matches(records.to_vec()));
        }
        if !all(count(&self.fail_if_not_matches_regexp)?) {
            return Err(RecordsError::NotMatches(records.to_vec()));
        }
        // Despite the name, blackbox_exporter fails unless all records match, and existing modules
        // rely on that.
        if !all(count(&self.fail_if_all_match_regexp)?) {
            return Err(RecordsError::NotAllMatch(records.to_vec()));
        }
        let any = &self.fail_if_none_matches_regexp;
        if !any.is_empty() && !some(count(any)?) {
            return Err(RecordsError::NoneMatches(records.to_vec()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_checks_match_blackbox_exporter() {
        let records = ["a\t1\tIN\tA\t127.0.0.1", "a\t1\tIN\tA\t127.0.0.2"].map(str::to_owned);
        let patterns = |text: &str| match text {
            "" => Vec::new(),
            text => vec![text.to_owned()],
        };
        let table = [
            (["", "", "", ""], true),
            (["0.1$", "", "", ""], false),
            (["0.3$", "", "", ""], true),
            (["", "127", "", ""], true),
            (["", "0.1$", "", ""], false),
            (["", "", "127", ""], true),
            (["", "", "0.1$", ""], false),
            (["", "", "", "0.1$"], true),
            (["", "", "", "0.3$"], false),
        ];
        for (rules, expected) in table {
            let [matches, all, not, none] = rules.map(patterns);
            let rules = RecordValidator {
                fail_if_matches_regexp: matches,
                fail_if_all_match_regexp: all,
                fail_if_not_matches_regexp: not,
                fail_if_none_matches_regexp: none,
            };
            let judged = rules.validate_records(&records);
            assert_eq!(judged.is_ok(), expected, "{rules:?}: {judged:?}");
        }
    }
}
