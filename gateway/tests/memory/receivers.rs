//! Every receiver that clients can write to, directly in front of an exporter.

use base64::{Engine, engine::general_purpose::STANDARD};
use rdkafka::{ClientConfig, mocking::MockCluster, producer::FutureProducer};

use crate::{
    harness::{assert_bounded, budget_mib, peak_mib, start_gateway},
    inputs::*,
    pipelines::*,
    transport::Transport::{File, Grpc, Gzip, Http, Kafka, ManyTcp, Tcp, Udp},
};

/// Sources that fetch their input from a system that the operator chose.
const PULLING: &[&str] = &[
    "loki.source.azure_event_hubs",
    "loki.source.docker",
    "loki.source.journal",
    "loki.source.kubernetes",
    "loki.source.kubernetes_events",
    "loki.source.podlogs",
    "otelcol.receiver.awscloudwatch",
    "otelcol.receiver.awsecscontainermetrics",
    "otelcol.receiver.hostmetrics",
    "otelcol.receiver.httpcheck",
    "otelcol.receiver.journald",
    "otelcol.receiver.k8s_cluster",
    "otelcol.receiver.k8s_events",
    "otelcol.receiver.k8sobjects",
    "otelcol.receiver.kafkametrics",
    "otelcol.receiver.profiling",
    "otelcol.receiver.receiver_creator",
    "otelcol.receiver.postgresql",
    "otelcol.receiver.redis",
];

#[test]
fn every_receiver_has_a_test_or_pulls_its_input() {
    let tests = [
        include_str!("pipelines.rs"),
        include_str!("processors.rs"),
        include_str!("pulling.rs"),
        include_str!("receivers.rs"),
    ]
    .concat();
    let names = corten::registry::TABLE
        .iter()
        .map(|component| component.name);
    let receivers = names.filter(|name| name.contains(".receive") || name.contains(".source."));
    for name in receivers.filter(|name| !PULLING.contains(name)) {
        assert!(tests.contains(&format!("{name:?}")), "{name} has no test");
    }
}

#[tokio::test]
async fn otlp_http() {
    let pipeline = otlp_receiver("logs", OTLP);
    assert_bounded(&pipeline, LOGS, TINY, empty_records).await;
    let input = |count: usize| {
        json(
            r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[...]}]}]}"#,
            "{}",
            count,
        )
    };
    assert_bounded(&pipeline, Http("/v1/logs", JSON), TINY, input).await;
    let input = |count: usize| gzip(&records(1)).repeat(count);
    assert_bounded(&pipeline, Gzip("/v1/logs", PROTOBUF), COPIES, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_api() {
    let pipeline = loki_receiver(LOKI);
    assert_bounded(&pipeline, LOKI_RAW, TINY, short_lines).await;
    assert_bounded(
        &pipeline,
        Http("/otlp/v1/logs", PROTOBUF),
        TINY,
        empty_records,
    )
    .await;
    let input = |count: usize| {
        json(
            r#"{"streams":[{"stream":{"a":"b"},"values":[...]}]}"#,
            r#"["1",""]"#,
            count,
        )
    };
    assert_bounded(&pipeline, LOKI_PUSH, TINY / 4, input).await;
    let input = |count: usize| {
        snappy(&field(
            1,
            [field(1, r#"{a="b"}"#), field(2, "").repeat(count)].concat(),
        ))
    };
    assert_bounded(&pipeline, Http("/loki/api/v1/push", PROTOBUF), TINY, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn remote_write_1() {
    let pipeline = remote_write_receiver(PROMETHEUS);
    let input = |count: usize| {
        snappy(&field(
            1,
            [pair(1, "__name__", "up"), field(2, "").repeat(count)].concat(),
        ))
    };
    assert_bounded(&pipeline, REMOTE_WRITE, TINY, input).await;
}

#[tokio::test]
async fn otlp_grpc() {
    let grpc = format!("grpc {{\n{ENDPOINT}\ninclude_metadata = true\n}}");
    let pipeline = to_otlp("otelcol.receiver.otlp", &grpc, "logs");
    let export = Grpc("opentelemetry.proto.collector.logs.v1.LogsService/Export");
    assert_bounded(&pipeline, export, TINY, |count| gzip(&empty_records(count))).await;
    assert_bounded(&pipeline, export, COPIES, |count| {
        gzip(&records(1)).repeat(count)
    })
    .await;
}

/// Concurrent requests of this size usually exhaust the budget for each other, so it is sent alone.
#[tokio::test]
async fn request_that_decompresses_to_nearly_the_budget_is_refused() {
    let resource = records(1);
    let request_bytes = usize::try_from(budget_mib() << 20).unwrap() / 8 * 7;
    let body = bytes::Bytes::from(gzip(&resource).repeat(request_bytes / resource.len()));
    let export = Grpc("opentelemetry.proto.collector.logs.v1.LogsService/Export");

    for (block, transport) in [("grpc", export), ("http", Gzip("/v1/logs", PROTOBUF))] {
        let directory = tempfile::tempdir().unwrap();
        let address = test_support::free_address();
        let server =
            format!("{block} {{ {ENDPOINT} }}").replace("PORT", &address.port().to_string());
        let pipeline = to_otlp("otelcol.receiver.otlp", &server, "logs");
        let gateway = start_gateway(directory.path(), &pipeline, &[]).await;

        let response = transport
            .send(&gateway, &address.to_string(), "a", body.clone())
            .await;
        let refusal = response.unwrap_err();
        assert!(refusal.contains("decompressed"), "{block}: {refusal}");
        assert!(peak_mib(&gateway) <= 2 * budget_mib(), "{block}");
    }
}

#[tokio::test]
#[ignore = "long"]
async fn beats() {
    let pipeline = to_otlp("otelcol.receiver.beats", ENDPOINT, "logs");
    let input = |count: usize| {
        let event = json(r#"{"a":[...]}"#, "{}", count);
        [sized(b"2W\0\0\0\x012J\0\0\0\x01", event.len()), event].concat()
    };
    assert_bounded(&pipeline, Tcp, TINY, input).await;
    let input = |count: usize| {
        let event = format!(r#"{{"message":"{}"}}"#, "x".repeat(count));
        let frame = [sized(b"2J\0\0\0\x01", event.len()), event.into()].concat();
        let zlib = corten::batch::Codec::Deflate.compress(&frame);
        // The large events belong to windows that are never completed.
        [sized(b"2W", count), sized(b"2C", zlib.len()), zlib.to_vec()].concat()
    };
    assert_bounded(&pipeline, ManyTcp(32), 1_500_000, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn fluenthttp() {
    let pipeline = to_otlp("otelcol.receiver.fluenthttp", ENDPOINT, "logs");
    let input = |count: usize| json("[...]", "{}", count);
    assert_bounded(&pipeline, Http("/tag", JSON), TINY / 4, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn datadog_logs() {
    let pipeline = to_otlp("otelcol.receiver.datadog", ENDPOINT, "logs");
    let input = |count: usize| json("[...]", r#"{"message":"x"}"#, count);
    assert_bounded(&pipeline, Http("/api/v2/logs", JSON), TINY / 4, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn datadog_series() {
    let pipeline = to_otlp("otelcol.receiver.datadog", ENDPOINT, "metrics");
    let input = |count: usize| {
        json(
            r#"{"series":[{"metric":"m","type":"gauge","tags":["a:LONG"],"points":[...]}]}"#,
            "[1,1]",
            count,
        )
    };
    assert_bounded(&pipeline, Http("/api/v1/series", JSON), COPIES, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn datadog_traces() {
    let pipeline = to_otlp("otelcol.receiver.datadog", ENDPOINT, "traces");
    let input = |count: usize| {
        let strings = [sized(b"\x92\x91\xdb", long().len()), long().into()].concat();
        let span = b"\x9c\0\0\0\x01\x01\0\x01\x01\0\x80\x80\0";
        [strings, sized(b"\x91\xdd", count), span.repeat(count)].concat()
    };
    assert_bounded(
        &pipeline,
        Http("/v0.5/traces", "application/msgpack"),
        COPIES,
        input,
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn fluent_forward() {
    let pipeline = to_otlp("otelcol.receiver.fluentforward", ENDPOINT, "logs");
    let input = |count: usize| {
        let tag = [sized(b"\x92\xdb", long().len()), long().into()].concat();
        [tag, sized(b"\xdd", count), b"\x92\x01\x80".repeat(count)].concat()
    };
    assert_bounded(&pipeline, Tcp, COPIES, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn influxdb() {
    let pipeline = to_otlp("otelcol.receiver.influxdb", ENDPOINT, "metrics");
    let input = |count: usize| json("m,tag=LONG ... 1", "f=1", count);
    assert_bounded(&pipeline, Http("/write", TEXT), COPIES, input).await;
    let input = |count: usize| b"m f=1\n".repeat(count);
    assert_bounded(&pipeline, Http("/write", TEXT), TINY / 2, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn jaeger() {
    let protocols = format!("protocols {{\nthrift_http {{ {ENDPOINT} }}\n}}");
    let pipeline = to_otlp("otelcol.receiver.jaeger", &protocols, "traces");
    let input = |count: usize| {
        let process = b"\x0c\0\x01\x0b\0\x01\0\0\0\x01s\0".to_vec();
        let span = b"\x0a\0\x01trace-id\x0a\0\x03span--id\0";
        [
            process,
            sized(b"\x0f\0\x02\x0c", count),
            span.repeat(count),
            vec![0],
        ]
        .concat()
    };
    assert_bounded(
        &pipeline,
        Http("/api/traces", "application/x-thrift"),
        TINY / 8,
        input,
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn faro_as_otlp() {
    let pipeline = to_otlp("otelcol.receiver.faro", ENDPOINT, "logs");
    let input = |count: usize| {
        json(
            r#"{"meta":{"app":{"name":"LONG"}},"logs":[...]}"#,
            "{}",
            count,
        )
    };
    assert_bounded(&pipeline, Http("/", JSON), COPIES, input).await;
    let input = |count: usize| json(r#"{"logs":[...]}"#, "{}", count);
    assert_bounded(&pipeline, Http("/", JSON), TINY, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn splunk_hec() {
    let pipeline = to_otlp("otelcol.receiver.splunkhec", ENDPOINT, "logs");
    assert_bounded(
        &pipeline,
        Http("/services/collector/raw", TEXT),
        TINY,
        short_lines,
    )
    .await;
    let input = |count: usize| json(r#"{"event":[...]}"#, "{}", count);
    assert_bounded(&pipeline, Http("/services/collector", JSON), TINY, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_push() {
    let http = format!("http {{\n{ENDPOINT}\n}}");
    let pipeline = to_otlp("otelcol.receiver.loki_push", &http, "logs");
    let input = |count: usize| {
        let labels = field(1, format!(r#"{{a="{}"}}"#, long()));
        snappy(&field(1, [labels, field(2, "").repeat(count)].concat()))
    };
    assert_bounded(
        &pipeline,
        Http("/loki/api/v1/push", PROTOBUF),
        COPIES,
        input,
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn remote_write_to_otlp() {
    let pipeline = to_otlp(
        "otelcol.receiver.prometheus_remote_write",
        ENDPOINT,
        "metrics",
    );
    let input = |count: usize| {
        let labels = [pair(1, "__name__", "up"), pair(1, "a", long())].concat();
        snappy(&field(1, [labels, field(2, "").repeat(count)].concat()))
    };
    assert_bounded(&pipeline, Http("/api/v1/write", PROTOBUF), COPIES, input).await;
    let input = |count: usize| {
        let series = |id: usize| {
            let labels = [
                pair(1, "__name__", "up"),
                pair(1, "instance", id.to_string()),
            ];
            field(1, [labels.concat(), field(2, "")].concat())
        };
        snappy(&(0..count).flat_map(series).collect::<Vec<u8>>())
    };
    assert_bounded(&pipeline, Http("/api/v1/write", PROTOBUF), TINY / 10, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn zipkin() {
    let pipeline = to_otlp("otelcol.receiver.zipkin", ENDPOINT, "traces");
    let input = |count: usize| {
        json(
            r#"[{"traceId":"0000000000000001","id":"0000000000000001","annotations":[...]}]"#,
            r#"{"timestamp":1,"value":"x"}"#,
            count,
        )
    };
    assert_bounded(&pipeline, Http("/api/v2/spans", JSON), TINY / 8, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn tcplog() {
    let pipeline = to_otlp("otelcol.receiver.tcplog", LISTEN_ADDRESS, "logs");
    assert_bounded(&pipeline, Tcp, TINY / 8, short_lines).await;
}

#[tokio::test]
#[ignore = "long"]
async fn otelcol_syslog() {
    let tcp = format!("tcp {{ {LISTEN_ADDRESS} }}");
    let pipeline = to_otlp("otelcol.receiver.syslog", &tcp, "logs");
    let input = |count: usize| b"<1>1 - - - - - - x\n".repeat(count);
    assert_bounded(&pipeline, Tcp, TINY / 64, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_syslog() {
    let listener = r#"listener { address = "127.0.0.1:PORT" }"#;
    let pipeline = forwarding("loki.source.syslog", listener, LOKI);
    let input = |count: usize| b"<1>1 - - - - - - x\n".repeat(count);
    assert_bounded(&pipeline, Tcp, TINY / 64, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn gelf() {
    let pipeline = forwarding("loki.source.gelf", LISTEN_ADDRESS, LOKI);
    let input = |count: usize| {
        gzip(&json(
            r#"{"short_message":"x","_list":[...]}"#,
            r#"{"":0}"#,
            count,
        ))
    };
    assert_bounded(&pipeline, Udp, 280_000, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn firehose() {
    let pipeline = forwarding("loki.source.awsfirehose", HTTP_BLOCK, LOKI);
    let input = |count: usize| json(r#"{"records":[...]}"#, r#"{"data":""}"#, count);
    assert_bounded(
        &pipeline,
        Http("/awsfirehose/api/v1/push", JSON),
        TINY / 2,
        input,
    )
    .await;
    let input = |count: usize| {
        let events = gzip(&json(
            r#"{"messageType":"DATA_MESSAGE","logEvents":[...]}"#,
            "{}",
            count,
        ));
        json(
            r#"{"records":[{"data":"..."}]}"#,
            &STANDARD.encode(events),
            1,
        )
    };
    assert_bounded(
        &pipeline,
        Http("/awsfirehose/api/v1/push", JSON),
        TINY,
        input,
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn gcplog() {
    let push = format!("push {{\n{HTTP_BLOCK}\n}}");
    let pipeline = forwarding("loki.source.gcplog", &push, LOKI);
    let input = |count: usize| {
        let pairs: Vec<_> = (0..count).map(|key| format!(r#""{key}":"""#)).collect();
        let push =
            r#"{"subscription":"s","message":{"messageId":"1","data":"e30=","attributes":{...}}}"#;
        json(push, &pairs.join(","), 1)
    };
    assert_bounded(&pipeline, Http("/gcp/api/v1/push", JSON), TINY / 4, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn heroku() {
    let pipeline = forwarding("loki.source.heroku", HTTP_BLOCK, LOKI);
    let input = |count: usize| b"16 <1>1 - h a p - x".repeat(count);
    assert_bounded(
        &pipeline,
        Http("/heroku/api/v1/drain", TEXT),
        TINY / 8,
        input,
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn faro() {
    let pipeline =
        to_otlp("faro.receiver", "server { listen_port = PORT }", "logs").replace(OTLP, LOKI);
    let input = |count: usize| {
        json(
            r#"{"meta":{"app":{"name":"LONG"}},"logs":[...]}"#,
            "{}",
            count,
        )
    };
    assert_bounded(&pipeline, Http("/collect", JSON), COPIES, input).await;
    let input = |count: usize| {
        json(
            r#"{"exceptions":[{"stacktrace":{"frames":[...]}}]}"#,
            "{}",
            count,
        )
    };
    assert_bounded(&pipeline, Http("/collect", JSON), TINY / 4, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn remote_write_2() {
    let messages =
        r#"accepted_remote_write_protobuf_messages = ["io.prometheus.write.v2.Request"]"#;
    let kind = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
    let pipeline = forwarding(
        "prometheus.receive_http",
        &format!("{HTTP_BLOCK}\n{messages}"),
        PROMETHEUS,
    );
    let input = |count: usize| {
        let symbols = ["", "__name__", &long()].map(|symbol| field(4, symbol));
        let series = field(5, [field(1, [1, 2]), field(2, "")].concat());
        snappy(&[symbols.concat(), series.repeat(count)].concat())
    };
    assert_bounded(
        &pipeline,
        Http("/api/v1/metrics/write", kind),
        COPIES,
        input,
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn pyroscope() {
    let pipeline = forwarding("pyroscope.receive_http", HTTP_BLOCK, PYROSCOPE);
    let input = |count: usize| {
        let profile = gzip(&[field(1, ""), field(6, ""), field(6, long())].concat()).repeat(count);
        field(
            1,
            [pair(1, "__name__", "cpu"), field(2, field(1, profile))].concat(),
        )
    };
    assert_bounded(
        &pipeline,
        Http("/push.v1.PusherService/Push", "application/proto"),
        COPIES,
        input,
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn jaeger_grpc() {
    let protocols = format!("protocols {{\ngrpc {{ {ENDPOINT} }}\n}}");
    let pipeline = to_otlp("otelcol.receiver.jaeger", &protocols, "traces");
    let post = Grpc("jaeger.api_v2.CollectorService/PostSpans");
    let input = |count: usize| {
        let span = [
            field(1, [1; 16]),
            field(2, [1; 8]),
            field(9, "").repeat(count),
        ];
        gzip(&field(
            1,
            [field(1, span.concat()), field(2, field(1, long()))].concat(),
        ))
    };
    assert_bounded(&pipeline, post, TINY / 4, input).await;
    assert_bounded(&pipeline, post, COPIES, |count| input(1).repeat(count)).await;
}

#[tokio::test]
#[ignore = "long"]
async fn jaeger_udp() {
    let protocols = format!("protocols {{\nthrift_binary {{ {ENDPOINT} }}\n}}");
    let pipeline = to_otlp("otelcol.receiver.jaeger", &protocols, "traces");
    // One span with empty logs, which take one byte each.
    let input = |count: usize| {
        [
            &b"\x80\x01\0\x04\0\0\0\x09emitBatch\0\0\0\0\x0c\0\x01"[..],
            b"\x0c\0\x01\x0b\0\x01\0\0\0\x01s\0\x0f\0\x02\x0c\0\0\0\x01",
            b"\x0a\0\x01trace-id\x0a\0\x03span--id",
            &sized(b"\x0f\0\x0b\x0c", count),
            &vec![0; count + 3],
        ]
        .concat()
    };
    assert_bounded(&pipeline, Udp, 60_000, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn statsd_udp() {
    let arguments = format!("{ENDPOINT}\naggregation_interval = \"200ms\"");
    let pipeline = to_otlp("otelcol.receiver.statsd", &arguments, "metrics");
    let input = |count: usize| {
        (0..count)
            .flat_map(|name| format!("m{name}:1|c\n").into_bytes())
            .collect()
    };
    assert_bounded(&pipeline, Udp, 5000, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn syslog_udp() {
    let udp = format!("udp {{ {LISTEN_ADDRESS} }}");
    let listener = "listener {\naddress = \"127.0.0.1:PORT\"\nprotocol = \"udp\"\n}";
    let input = |count: usize| b"<1>1 - - - - - - x\n".repeat(count);
    for pipeline in [
        to_otlp("otelcol.receiver.syslog", &udp, "logs"),
        forwarding("loki.source.syslog", listener, LOKI),
    ] {
        assert_bounded(&pipeline, Udp, 3000, input).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn many_connections_with_incomplete_messages() {
    let pipeline = to_otlp("otelcol.receiver.fluentforward", ENDPOINT, "logs");
    let input = |count: usize| {
        let complete = b"\x93\xa1t\x01\x80".to_vec();
        [complete, sized(b"\x93\xdb", count), vec![b't'; count]].concat()
    };
    assert_bounded(&pipeline, ManyTcp(64), 1_000_000, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn kafka() {
    let check = async |pipeline: String| {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("test", 1, 1).unwrap();
        let brokers = cluster.bootstrap_servers();
        let producer: FutureProducer = ClientConfig::new()
            .set("bootstrap.servers", &brokers)
            .create()
            .unwrap();
        let pipeline = pipeline.replace("BROKERS", &brokers);
        let input = |count: usize| empty_records(1).repeat(count);
        assert_bounded(&pipeline, Kafka(&producer), COPIES, input).await;
    };
    let otelcol = r#"brokers = ["BROKERS"]
        protocol_version = "2.1.0"
        initial_offset = "earliest"
        logs { topics = ["test"] }
        header_extraction {
            extract_headers = true
            headers = ["long"]
        }"#;
    let loki = "brokers = [\"BROKERS\"]\ntopics = [\"test\"]\nlabels = { job = \"test\" }";
    tokio::join!(
        check(to_otlp("otelcol.receiver.kafka", otelcol, "logs")),
        check(forwarding("loki.source.kafka", loki, LOKI))
    );
}

#[tokio::test]
#[ignore = "long"]
async fn files() {
    for pipeline in [
        to_otlp(
            "otelcol.receiver.filelog",
            "include = [\"FILE\"]\nstart_at = \"beginning\"",
            "logs",
        ),
        forwarding(
            "loki.source.file",
            r#"targets = [{ __path__ = "FILE" }]"#,
            LOKI,
        ),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pipeline = pipeline.replace("FILE", file.path().to_str().unwrap());
        assert_bounded(&pipeline, File(file.path()), TINY / 16, short_lines).await;
    }
}
