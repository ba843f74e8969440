use std::{convert::Infallible, net::SocketAddr};

use async_snmp::{
    Agent, AuthProtocol, AuthoritativeEngine, BoxFuture, DesSaltState, GetNextResult, GetResult,
    HandlerResult, MibHandler, Oid, PrivProtocol, RequestContext, Value, VarBind,
    generate_engine_id,
};
use regex::Regex;
use tokio::net::UdpSocket;

use super::{samples::Objects, *};

fn compile_regex(source: &str) -> Result<Regex, crate::BoxError> {
    Ok(Regex::new(source)?)
}

fn parse_config(text: &str) -> SnmpConfig {
    SnmpConfig::parse(text, &compile_regex).unwrap()
}

fn parse_oid(text: &str) -> Oid {
    Oid::parse(text).unwrap()
}

fn octet_string(text: &str) -> Value {
    Value::OctetString(text.as_bytes().to_vec().into())
}

fn build_objects(objects: &[(&str, Value)]) -> Objects {
    let objects = objects.iter();
    objects
        .map(|(name, value)| (parse_oid(name), value.clone()))
        .collect()
}

/// A switch with two interfaces.
fn switch_objects() -> Objects {
    build_objects(&[
        ("1.3.6.1.2.1.1.3.0", Value::TimeTicks(900)),
        ("1.3.6.1.2.1.2.1.0", Value::Integer(2)),
        ("1.3.6.1.2.1.2.2.1.2.1", octet_string("port 1")),
        ("1.3.6.1.2.1.2.2.1.2.2", octet_string("port 2")),
        ("1.3.6.1.2.1.2.2.1.3.1", Value::Integer(6)),
        (
            "1.3.6.1.2.1.2.2.1.6.1",
            Value::OctetString(vec![0, 1, 2, 3, 4, 255].into()),
        ),
        ("1.3.6.1.2.1.2.2.1.8.2", Value::Integer(1)),
        ("1.3.6.1.2.1.31.1.1.1.1.1", octet_string("ge-0/1")),
        ("1.3.6.1.2.1.31.1.1.1.6.1", Value::Counter64(1 << 40)),
    ])
}

struct MockSwitch(Objects);

impl MibHandler for MockSwitch {
    fn get<'a>(
        &'a self,
        _: &'a RequestContext,
        oid: &'a Oid,
    ) -> BoxFuture<'a, HandlerResult<GetResult>> {
        let found = self.0.get(oid).cloned();
        let found = found.map_or(GetResult::NoSuchInstance, GetResult::Value);
        Box::pin(async { Ok(found) })
    }

    fn get_next<'a>(
        &'a self,
        _: &'a RequestContext,
        oid: &'a Oid,
    ) -> BoxFuture<'a, HandlerResult<GetNextResult>> {
        let next = self.0.iter().find(|(found, _)| *found > oid);
        let next = next.map(|(oid, value)| VarBind::new(oid.clone(), value.clone()));
        let next = next.map_or(GetNextResult::EndOfMibView, GetNextResult::Value);
        Box::pin(async { Ok(next) })
    }
}

const PASSWORD: &str = "signed with this";
const SECRET: &str = "hidden with this";

const PROTOCOLS: [(&str, AuthProtocol, &str, PrivProtocol); 6] = [
    ("MD5", AuthProtocol::Md5, "DES", PrivProtocol::Des),
    ("SHA", AuthProtocol::Sha1, "AES", PrivProtocol::Aes128),
    (
        "SHA224",
        AuthProtocol::Sha224,
        "AES192",
        PrivProtocol::Aes192Blumenthal,
    ),
    (
        "SHA256",
        AuthProtocol::Sha256,
        "AES192C",
        PrivProtocol::Aes192Reeder,
    ),
    (
        "SHA384",
        AuthProtocol::Sha384,
        "AES256",
        PrivProtocol::Aes256Blumenthal,
    ),
    (
        "SHA512",
        AuthProtocol::Sha512,
        "AES256C",
        PrivProtocol::Aes256Reeder,
    ),
];

/// Starts an agent that accepts the community `secret` and one user per protocol.
async fn start_agent(objects: Objects) -> SocketAddr {
    let engine =
        AuthoritativeEngine::install(generate_engine_id().unwrap(), |_| Ok::<_, Infallible>(()));
    let mut agent = Agent::builder()
        .bind("127.0.0.1:0")
        .community("secret")
        .authoritative_engine(engine.unwrap())
        .des_salt_state(DesSaltState::install(|_| Ok::<_, Infallible>(())).unwrap())
        .handler(parse_oid("1.3.6"), Arc::new(MockSwitch(objects)))
        .without_builtin_handlers()
        .allow_all_access();
    for (name, signing, _, encryption) in PROTOCOLS {
        agent = agent
            .usm_user(name, move |user| {
                user.auth_priv(signing, PASSWORD, encryption, SECRET)
            })
            .unwrap();
    }
    let agent = agent.build().await.unwrap();
    let address = agent.local_addr();
    tokio::spawn(async move { agent.run().await });
    address
}

fn community_config() -> SnmpConfig {
    let mut config = SnmpConfig::built_in(&compile_regex).unwrap();
    config.merge(parse_config(
        "auths: {v1: {community: secret, version: 1}, v2: {community: secret}}",
    ));
    config
}

async fn scrape_device(
    snmp: &SnmpCollector,
    device: &str,
    modules: &[&str],
    auth: &str,
) -> Result<String, String> {
    let request = ScrapeRequest {
        device: device.to_owned(),
        modules: modules.iter().map(|&name| name.to_owned()).collect(),
        auth: auth.to_owned(),
        ..ScrapeRequest::default()
    };
    let mut page = Exposition::new();
    assert_send(snmp.collect(&request, &mut page))
        .await
        .map_err(|error| error.to_string())?;
    Ok(page.finish())
}

/// Asserts that the future is `Send`.
fn assert_send<F: Future + Send>(future: F) -> F {
    future
}

const PORT_1: &str = r#"{ifIndex="1",ifAlias="",ifDescr="port 1",ifName="ge-0/1""#;

#[tokio::test]
async fn scrapes_switch_with_every_snmp_version() {
    let device = start_agent(switch_objects()).await.to_string();
    let mut config = community_config();
    for (name, _, encryption, _) in PROTOCOLS {
        config.merge(parse_config(&format!(
            "auths: {{{name}: {{version: 3, username: {name}, security_level: authPriv, auth_protocol: {name}, \
             password: {PASSWORD}, priv_protocol: {encryption}, priv_password: {SECRET}}}}}"
        )));
    }
    let snmp = SnmpCollector::new(config, 2);

    let users = PROTOCOLS.iter().map(|(name, ..)| *name);
    for auth in ["v1", "v2"].into_iter().chain(users) {
        let page = scrape_device(&snmp, &device, &["if_mib", "system"], auth).await;
        let page = page.unwrap_or_else(|reason| panic!("{auth}: {reason}"));
        for line in [
            "ifNumber 2".to_owned(),
            "sysUpTime 900".to_owned(),
            format!("ifType_info{PORT_1},ifType=\"ethernetCsmacd\"}} 1"),
            format!("ifPhysAddress{PORT_1},ifPhysAddress=\"00:01:02:03:04:FF\"}} 1"),
            r#"ifOperStatus{ifIndex="2",ifAlias="",ifDescr="port 2",ifName=""} 1"#.to_owned(),
            r#"snmp_scrape_success{module="system"} 1"#.to_owned(),
        ] {
            assert!(
                page.lines().any(|found| found == line),
                "{auth}: {line} is not in {page}"
            );
        }
        // SNMPv1 has no 64-bit counters.
        let line = format!("ifHCInOctets{PORT_1}}} 1099511627776\n");
        assert_eq!(page.contains(&line), auth != "v1", "{auth}: {page}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_device_fails_before_scrape_timeout() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let device = silent.local_addr().unwrap().to_string();
    let started_at = Instant::now();
    let reason = scrape_device(
        &SnmpCollector::new(community_config(), 1),
        &device,
        &["if_mib"],
        "v2",
    )
    .await;
    assert!(
        reason
            .clone()
            .unwrap_err()
            .contains("no response within 9s"),
        "{reason:?}"
    );
    assert!(started_at.elapsed() < Duration::from_secs(10));
}

#[tokio::test]
async fn filters_rows_and_isolates_failing_module() {
    let device = start_agent(switch_objects()).await.to_string();
    let mut config = community_config();
    let port = "indexes: [{labelname: ifIndex, type: gauge}]";
    config.merge(parse_config(&format!(
        "modules:
          some:
            walk: [1.3.6.1.2.1.2.2.1.8, 1.3.6.1.2.1.2.2.1.2]
            get: [1.3.6.1.2.1.2.1.0, 1.3.6.1.2.1.99.0]
            metrics:
              - {{name: ifNumber, oid: 1.3.6.1.2.1.2.1, type: gauge}}
              - {{name: ifDescr, oid: 1.3.6.1.2.1.2.2.1.2, type: DisplayString, {port}}}
            filters: [{{oid: 1.3.6.1.2.1.2.2.1.2, targets: [1.3.6.1.2.1.2.2.1.2], values: ['2$']}}]
          late:
            walk: [1.3.6.1.2.1.2]
            timeout: 1ns
            retries: 0
            metrics: []"
    )));

    let snmp = SnmpCollector::new(config, 1);
    let page = scrape_device(&snmp, &device, &["some", "late"], "v2")
        .await
        .unwrap();

    for line in [
        "ifNumber 2",
        r#"ifDescr{ifIndex="2",ifDescr="port 2"} 1"#,
        r#"snmp_scrape_success{module="late"} 0"#,
    ] {
        assert!(
            page.lines().any(|found| found == line),
            "{line} is not in {page}"
        );
    }
    assert!(!page.contains("port 1"), "{page}");
}

#[test]
fn converts_every_object_type() {
    let config = parse_config(
        r#"
modules:
  all:
    metrics:
      - {name: state, oid: 1.1, type: EnumAsStateSet, enum_values: {1: up, 2: down}}
      - {name: flags, oid: 1.2, type: Bits, enum_values: {0: a, 7: b, 8: c}}
      - {name: scaled, oid: 1.3, type: gauge, scale: 0.5, offset: 1}
      - {name: since, oid: 1.4, type: DateAndTime}
      - {name: day, oid: 1.5, type: ParseDateAndTime, datetime_pattern: "%Y-%m-%d"}
      - {name: clock, oid: 1.6, type: NTPTimeStamp}
      - name: heat
        oid: 1.7
        type: DisplayString
        regex_extracts:
          Celsius: [{regex: "no"}, {regex: "([0-9]+) C"}]
          IsHot: [{regex: ".*hot.*", value: "1"}, {regex: ".*", value: "0"}]
      - {name: address, oid: 1.9, type: InetAddress, indexes: [{labelname: row, type: gauge}]}
      - name: load
        oid: 1.10
        type: Float
        indexes: [{labelname: row, type: gauge}]
        lookups: [{labels: [row], labelname: address, oid: 1.9, type: InetAddress}, {labels: [], labelname: row}]
      - {name: kind, oid: 1.11, type: EnumAsInfo, enum_values: {1: up}}
"#,
    );
    let bytes = |bytes: &[u8]| Value::OctetString(bytes.to_vec().into());
    let found = build_objects(&[
        ("1.1.0", Value::Integer(2)),
        ("1.2.0", bytes(&[0b1000_0000, 0b1000_0000])),
        ("1.3.0", Value::Gauge32(5)),
        ("1.4.0", bytes(&[0x07, 0xe8, 1, 1, 2, 0, 0, 0, b'+', 2, 0])),
        ("1.5.0", octet_string("2024-01-01")),
        ("1.6.0", bytes(&[0x83, 0xaa, 0x7e, 0x81, 0, 0, 0, 0])),
        ("1.7.0", octet_string("41 C")),
        ("1.8.1", Value::Integer(1)),
        ("1.9.1", bytes(&[10, 0, 0, 1])),
        (
            "1.10.1",
            Value::Opaque(vec![0x9f, 0x78, 4, 0x3f, 0, 0, 0].into()),
        ),
        ("1.11.0", Value::Integer(7)),
    ]);

    let mut exposition = Exposition::new();
    let mut page = ExpositionWriter::new(&mut exposition);
    config.modules["all"].write_metrics(&found, &mut SeenSeries::default(), &mut page);
    let page = exposition.finish();

    for line in [
        r#"state{state="down"} 1"#,
        r#"state{state="up"} 0"#,
        r#"flags{flags="a"} 1"#,
        r#"flags{flags="b"} 0"#,
        r#"flags{flags="c"} 1"#,
        "scaled 3.5",
        "since 1704067200",
        "day 1704067200",
        "clock 1",
        "heatCelsius 41",
        "heatIsHot 0",
        r#"address{row="1",address="10.0.0.1"} 1"#,
        r#"load{address="10.0.0.1"} 0.5"#,
        r#"kind_info{kind="7"} 1"#,
    ] {
        assert!(
            page.lines().any(|found| found == line),
            "{line} is not in {page}"
        );
    }
}

#[test]
fn config_errors_omit_values() {
    let user = "version: 3, username: me, security_level: authPriv";
    for (text, expected) in [
        (
            "auths: {a: {pasword: hunter22}}",
            "auths.a has the unknown field \"pasword\"",
        ),
        (
            "auths: {a: {version: hunter22}}",
            "auths.a.version must be 1, 2 or 3",
        ),
        (
            "auths: {a: {community: [hunter22]}}",
            "auths.a.community must be a string",
        ),
        ("auths: {a: hunter22}", "auths.a must be a map"),
        (
            &format!("auths: {{a: {{{user}, password: hunter}}}}"),
            "auths.a.password must have at least 8 characters",
        ),
        (
            &format!("auths: {{a: {{{user}, auth_protocol: hunter22}}}}"),
            "auths.a.auth_protocol must be one of MD5",
        ),
        (
            "modules: {a: {walk: [x]}}",
            "modules.a.walk[0] must be an object identifier",
        ),
        (
            "modules: {a: {metrics: [{oid: 1.3, type: Foo}]}}",
            "modules.a.metrics[0].type has the unknown type",
        ),
    ] {
        let error = SnmpConfig::parse(text, &compile_regex)
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains("hunter"), "{error}");
    }

    let config = parse_config("auths: {a: {community: hunter22}}");
    assert!(!format!("{config:?}").contains("hunter"));
}

#[tokio::test]
async fn unknown_name_error_lists_known_names() {
    let snmp = SnmpCollector::new(SnmpConfig::built_in(&compile_regex).unwrap(), 1);
    let error = scrape_device(&snmp, "127.0.0.1", &["mikrotik"], "public_v2")
        .await
        .unwrap_err();
    assert!(
        error.contains("if_mib") && error.contains("snmp_exporter/releases"),
        "{error}"
    );
    let error = scrape_device(&snmp, "127.0.0.1", &["if_mib"], "mine")
        .await
        .unwrap_err();
    assert!(error.contains("public_v1, public_v2"), "{error}");
}
