//! Writes the pages with sample data to a directory, for previewing them without a gateway:
//! `cargo run --package ui --example pages -- DIRECTORY`.

use std::{
    fs, io,
    path::Path,
    time::{Duration, SystemTime},
};

use ui::{
    ClusterPage, ComponentDetails, CostEntry, CostPage, CostTable, DeadLetterRow, DebugTables,
    DestinationAccount, DiscoveredTarget, DiskCapacity, DisplayState, DisplayStatement,
    DisplayValue, HealthChange, HealthProblem, LivePage, MemberRow, MissingDataPage, OverviewPage,
    OwnerQuery, PageContext, PipelineNode, PipelinePage, QueueRow, QueuesPage, RelabelExplanation,
    RelabelStep, RelatedComponent, RetryableFailure, ScrapedTarget, SignalFlow, TenantDataNode,
    TimeSeries, TraceFinding, TraceOwner, TraceReport,
};

fn main() -> io::Result<()> {
    let directory = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "pages".to_owned());
    let directory = Path::new(&directory);
    fs::create_dir_all(directory.join("assets"))?;
    for asset in ui::assets() {
        fs::write(directory.join("assets").join(asset.name), asset.text)?;
    }

    let frame = PageContext {
        prefix: String::new(),
        node: "gateway-1".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        now: SystemTime::now(),
    };
    let pages = [
        ("index", overview_page(&frame).render(&frame)),
        ("quiet", OverviewPage::default().render(&frame)),
        ("graph", shop_pipeline().render(&frame)),
        ("many", large_pipeline(500).render(&frame)),
        ("component", component_page(&frame).render(&frame)),
        ("queues", queues_page(&frame).render(&frame)),
        ("live", live_page().render(&frame)),
        ("missing", missing_page().render(&frame)),
        ("trace", trace_page(&frame).render(&frame)),
        ("cost", cost_page().render(&frame)),
        (
            "cluster",
            ClusterPage::render(Some(&cluster_page(&frame)), &frame),
        ),
    ];

    for (name, page) in pages {
        fs::write(directory.join(format!("{name}.html")), page)?;
    }
    Ok(())
}

fn cost_page() -> CostPage {
    let entry = |name: &str, signal: &str, share: f64| CostEntry {
        name: name.into(),
        signal: signal.into(),
        items: (share * 4e6) as u64,
        bytes: (share * 3e9) as u64,
        share,
        component: Some("loki.process".into()),
        rule: Some(format!(
            "stage.match {{\n\tselector = \"{{app=\\\"{name}\\\"}}\"\n\taction   = \"drop\"\n}}"
        )),
        ..CostEntry::default()
    };
    let part = |title: &str, spenders: Vec<CostEntry>| CostTable {
        title: title.into(),
        count_heading: String::new(),
        spenders,
        pages: ui::Pagination::default(),
        more: 12,
    };

    CostPage {
        budgets: ui::BudgetTable::default(),
        query_check: ui::QueryCheck::NoQueries,
        destinations: vec![
            "loki.write.default".into(),
            "otelcol.exporter.awss3.archive".into(),
        ],
        shown: vec!["loki.write.default (logs)".into()],
        selection: ui::PageSelection::default(),
        lasted: Duration::from_secs(3600),
        parts: vec![
            part(
                "Services",
                vec![
                    entry("checkout", "logs", 0.41),
                    entry("cart", "traces", 0.22),
                    entry("", "logs", 0.03),
                ],
            ),
            part(
                "Metrics",
                vec![entry(
                    "http_request_duration_seconds_bucket",
                    "metrics",
                    0.11,
                )],
            ),
        ],
    }
}

/// Generates a periodic series for the charts.
fn periodic_series(height: f64, phase: f64) -> TimeSeries {
    let value = |number: u32| {
        let at = f64::from(number);
        let noise = f64::from(number * 7919 % 97) / 97.0;
        height * (1.0 + 0.25 * (at / 40.0 + phase).sin() + 0.15 * noise)
    };
    TimeSeries((0..360).map(value).collect())
}

/// Generates a burst within the hour.
fn burst_series(height: f64) -> TimeSeries {
    let value = |number: u32| match number {
        200..330 => height * f64::from(number - 200) / 130.0,
        330..350 => height * f64::from(350 - number) / 20.0,
        _ => 0.0,
    };
    TimeSeries((0..360).map(value).collect())
}

fn overview_page(frame: &PageContext) -> OverviewPage {
    let flow = |signal: &str, height, queued| SignalFlow {
        signal: signal.into(),
        received: periodic_series(height, 0.0),
        delivered: periodic_series(height * 0.98, 0.1),
        queued: burst_series(queued),
        refused: TimeSeries(vec![0.0; 360]),
        lost: TimeSeries(vec![0.0; 360]),
    };
    let account =
        |destination: &str, signal: &str, accepted: u64, queued, letters| DestinationAccount {
            destination: destination.into(),
            signal: signal.into(),
            accepted,
            delivered: accepted - queued - letters,
            queued,
            dropped: Vec::new(),
            dead_lettered: vec![("invalid".into(), letters)],
        };

    OverviewPage { dead_letter_nodes: Vec::new(), selection: ui::PageSelection::default(),
        pipeline_problems: vec![HealthProblem {
            state: DisplayState::Waiting,
            component: Some("otelcol.exporter.otlphttp.loki".into()),
            message:
                "cannot connect to loki:3100: connection refused; 1.2M items queued, next retry in 12 s"
                    .into(),
            since: Some(frame.now - Duration::from_secs(760)),
            ..HealthProblem::default()
        }],
        behind: Vec::new(),
        parked: Vec::new(),
        targets_down: Vec::new(),
        warnings: Vec::new(),
        components: 14,
        members: Some((3, 3)),
        flows: vec![
            flow("logs", 4200.0, 1_200_000.0),
            flow("metrics", 18_400.0, 0.0),
            flow("traces", 2_700.0, 0.0),
        ],
        interval: Duration::from_secs(10),
        accounts: vec![
            account(
                "otelcol.exporter.otlphttp.loki",
                "logs",
                48_120_300,
                1_204_000,
                0,
            ),
            account(
                "otelcol.exporter.otlphttp.tempo",
                "traces",
                31_500_020,
                0,
                12,
            ),
            account(
                "prometheus.remote_write.mimir",
                "metrics",
                212_530_111,
                1820,
                0,
            ),
        ],
        room: DiskCapacity {
            owed: 312 << 20,
            free: Some(38 << 30),
            lasts: Some(Duration::from_secs(9 * 3600 + 1200)),
            limit: None,
        },
        losses: Vec::new(),
        has_undated_loss: false,
        refusals: Vec::new(),
        dead_letters: 12,
    }
}

fn pipeline_node(id: &str, rate: Option<f64>, sends_to: &[&str]) -> PipelineNode {
    let (name, label) = id.rsplit_once('.').unwrap_or((id, ""));
    PipelineNode {
        id: id.into(),
        local: id.into(),
        name: name.into(),
        label: label.into(),
        message: "started component".into(),
        rate,
        sends_to: sends_to.iter().map(|to| (*to).into()).collect(),
        ..PipelineNode::default()
    }
}

fn shop_pipeline() -> PipelinePage {
    let mut nodes = vec![
        pipeline_node(
            "discovery.kubernetes.pods",
            None,
            &["discovery.relabel.shop"],
        ),
        pipeline_node(
            "discovery.relabel.shop",
            None,
            &["prometheus.scrape.shop", "loki.source.kubernetes.shop"],
        ),
        pipeline_node(
            "prometheus.exporter.unix.host",
            None,
            &["prometheus.scrape.host"],
        ),
        pipeline_node(
            "prometheus.scrape.host",
            Some(310.0),
            &["prometheus.remote_write.mimir"],
        ),
        pipeline_node(
            "prometheus.scrape.shop",
            Some(18_400.0),
            &["prometheus.relabel.trim"],
        ),
        pipeline_node(
            "prometheus.relabel.trim",
            Some(18_400.0),
            &["prometheus.remote_write.mimir"],
        ),
        pipeline_node("prometheus.remote_write.mimir", Some(12_100.0), &[]),
        pipeline_node(
            "loki.source.kubernetes.shop",
            Some(1200.0),
            &["loki.process.parse"],
        ),
        pipeline_node("loki.process.parse", Some(1200.0), &["loki.write.loki"]),
        pipeline_node("loki.write.loki", Some(1200.0), &[]),
        pipeline_node(
            "otelcol.receiver.otlp.apps",
            Some(6900.0),
            &[
                "otelcol.processor.tail_sampling.keep",
                "otelcol.exporter.otlphttp.loki",
            ],
        ),
        pipeline_node(
            "otelcol.processor.tail_sampling.keep",
            Some(2700.0),
            &["otelcol.exporter.otlphttp.tempo"],
        ),
        pipeline_node("otelcol.exporter.otlphttp.tempo", Some(270.0), &[]),
        pipeline_node("otelcol.exporter.otlphttp.loki", Some(4200.0), &[]),
        pipeline_node("logging", None, &[]),
    ];

    nodes[13].state = DisplayState::Waiting;
    nodes[13].message = "cannot connect to loki:3100".into();
    nodes[6].state = DisplayState::Bad;
    nodes[8].modules = vec!["loki.process.parse".into()];
    PipelinePage {
        nodes,
        ..PipelinePage::default()
    }
}

/// Generates components in pipelines of five.
fn large_pipeline(count: usize) -> PipelinePage {
    let names = [
        "discovery.relabel",
        "prometheus.scrape",
        "prometheus.relabel",
        "otelcol.receiver.prometheus",
        "otelcol.exporter.otlphttp",
    ];
    let id = |number: usize| format!("{}.team_{}", names[number % 5], number / 5);
    let nodes = (0..count).map(|number| match number % 5 {
        4 => pipeline_node(&id(number), Some(1200.0), &[]),
        _ => pipeline_node(&id(number), Some(1200.0), &[&id(number + 1)]),
    });
    PipelinePage {
        nodes: nodes.collect(),
        ..PipelinePage::default()
    }
}

fn component_page(frame: &PageContext) -> ComponentDetails {
    let text = |text: &str| DisplayValue::Text(text.into());
    let attribute = |name: &str, value| DisplayStatement::Attribute(name.into(), value);
    let neighbour = |id: &str, state| RelatedComponent {
        id: id.into(),
        local: id.into(),
        state,
    };
    let change = |seconds, state, message: &str| HealthChange {
        at: frame.now - Duration::from_secs(seconds),
        state,
        message: message.into(),
    };
    let target = |number: u32| {
        let is_up = number != 3;
        let mut body = vec![
            attribute("health", text(if is_up { "up" } else { "down" })),
            attribute("url", text(&format!("http://10.0.4.{number}:9090/metrics"))),
            attribute(
                "labels",
                DisplayValue::Object(vec![
                    ("app".into(), text("<b>shop</b>")),
                    ("pod".into(), text(&format!("shop-{number}"))),
                ]),
            ),
            attribute("last_scrape", text("2026-12-20T03:45:01Z")),
            attribute("last_scrape_duration", text("12ms")),
        ];
        if !is_up {
            body.push(attribute(
                "last_error",
                text("cannot connect to 10.0.4.3:9090: connection refused"),
            ));
        }
        DisplayStatement::Block {
            name: "target".into(),
            label: String::new(),
            body,
        }
    };

    ComponentDetails {
        id: "prometheus.scrape.shop".into(),
        targets: Vec::new(),
        name: "prometheus.scrape".into(),
        purpose: "Scrapes targets and forwards their metrics.".into(),
        health: vec![
            change(760, DisplayState::Good, "started component"),
            change(900, DisplayState::Bad, "cannot resolve consul"),
            change(2000, DisplayState::Good, "started component"),
        ],
        rates: vec![("metrics".into(), 18_400.0)],
        refers_to: vec![
            neighbour("discovery.relabel.shop", DisplayState::Good),
            neighbour("prometheus.relabel.trim", DisplayState::Good),
        ],
        arguments: vec![
            attribute(
                "targets",
                DisplayValue::Array(
                    (1..12)
                        .map(|number| {
                            DisplayValue::Object(vec![(
                                "__address__".into(),
                                text(&format!("10.0.4.{number}:9090")),
                            )])
                        })
                        .collect(),
                ),
            ),
            attribute("scrape_interval", text("15s")),
            DisplayStatement::Block {
                name: "basic_auth".into(),
                label: String::new(),
                body: vec![
                    attribute("username", text("me")),
                    attribute("password", DisplayValue::Opaque("(secret)".into())),
                ],
            },
        ],
        info: DebugTables::new((1..12).map(target), "", None),
        can_be_watched: true,
        ..ComponentDetails::default()
    }
}

fn queues_page(frame: &PageContext) -> QueuesPage {
    let ago = |seconds| frame.now - Duration::from_secs(seconds);
    let queue = |destination: &str, signal: &str, tenant: &str, items: u64| QueueRow {
        destination: destination.into(),
        signal: signal.into(),
        tenant: tenant.into(),
        items,
        bytes: items * 90,
        oldest: Some(ago(items / 2000)),
        items_rate: items as f64 / 900.0,
        bytes_rate: items as f64 / 10.0,
        ..QueueRow::default()
    };

    let mut failing = queue("otelcol.exporter.otlphttp.loki", "logs", "shop", 1_204_000);
    failing.used = Some(0.41);
    failing.lasts = Some(Duration::from_secs(17_000));
    failing.setback = Some(RetryableFailure {
        message: "cannot connect to loki:3100: connection refused".into(),
        since: Some(ago(760)),
        again: frame.now + Duration::from_secs(12),
    });
    let letter = |id: &str, items, reason: &str, words: &str| DeadLetterRow {
        id: id.into(),
        checksum: 0,
        signal: "traces".into(),
        tenant: "shop".into(),
        items,
        request_items: None,
        bytes: items * 300,
        reason: reason.into(),
        words: words.into(),
        refused: ago(3000),
    };
    let rejected = ui::DeadLetterList {
        destination: "otelcol.exporter.otlphttp.tempo".into(),
        items: 12,
        letters: vec![
            letter(
                "17-0",
                11,
                "invalid",
                "trace ids must be 128 bit, received 64 bits",
            ),
            letter(
                "12-4",
                1,
                "too_large",
                "span of 17 MiB exceeds the limit of 5 MiB",
            ),
        ],
        end: Some(20),
        ..ui::DeadLetterList::default()
    };

    QueuesPage {
        queues: vec![
            failing,
            queue("otelcol.exporter.otlphttp.tempo", "traces", "shop", 0),
            queue("prometheus.remote_write.mimir", "metrics", "", 1820),
        ],
        dead_letters: ui::DeadLetterSection {
            nodes: [(String::new(), vec![rejected])].into(),
            ..ui::DeadLetterSection::default()
        },
        ..QueuesPage::default()
    }
}

fn live_page() -> LivePage {
    LivePage {
        is_allowed: true,
        components: shop_pipeline()
            .nodes
            .into_iter()
            .filter(|node| node.rate.is_some())
            .map(|node| node.id)
            .collect(),
        ..LivePage::default()
    }
}

fn missing_page() -> MissingDataPage {
    let labels = |address: &str, app: &str| {
        vec![
            ("__address__".into(), address.into()),
            ("app".into(), app.into()),
            ("namespace".into(), "prod".into()),
        ]
    };
    let rule = |number, action: &str, dropped| RelabelStep {
        number,
        rule: vec![DisplayStatement::Block {
            name: "rule".into(),
            label: String::new(),
            body: vec![
                DisplayStatement::Attribute(
                    "source_labels".into(),
                    DisplayValue::Array(vec![DisplayValue::Text("app".into())]),
                ),
                DisplayStatement::Attribute("regex".into(), DisplayValue::Text("shop|bank".into())),
                DisplayStatement::Attribute("action".into(), DisplayValue::Text(action.into())),
            ],
        }],
        changed: if dropped {
            Vec::new()
        } else {
            vec![("service".into(), Some("till".into()))]
        },
        dropped,
    };

    MissingDataPage {
        thinned: Vec::new(),
        over_budget: std::collections::BTreeMap::new(),
        losses: Vec::new(),
        unreachable: Vec::new(),
        unmatched: None,
        verdicts: Vec::new(),
        delays: std::collections::BTreeSet::new(),
        error: String::new(),
        query: "10.0.4.3".into(),
        looked: 14,
        found: vec![DiscoveredTarget {
            component: "discovery.kubernetes.pods".into(),
            labels: labels("10.0.4.3:9090", "till"),
        }],
        relabelled: vec![RelabelExplanation {
            component: "discovery.relabel.shop".into(),
            labels: labels("10.0.4.3:9090", "till"),
            steps: vec![rule(1, "replace", false), rule(2, "keep", true)],
            output: None,
        }],
        scraped: Vec::<ScrapedTarget>::new(),
        is_cut: false,
        trace: None,
    }
}

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn trace_owner(frame: &PageContext) -> TraceOwner {
    TraceOwner {
        now: Some("gateway-2".into()),
        before: Some(("gateway-4".into(), frame.now - Duration::from_secs(400))),
    }
}

fn trace_page(frame: &PageContext) -> MissingDataPage {
    let finding = |node: &str, component: &str, state: DisplayState, text: &str| TraceFinding {
        node: node.into(),
        component: component.into(),
        state,
        text: text.into(),
        at: Some(frame.now - Duration::from_secs(90)),
    };
    let findings = vec![
        finding(
            "",
            "",
            DisplayState::Unknown,
            "Spans have been tracked since 2026-01-31 12:00:05 UTC.",
        ),
        finding(
            "",
            "otelcol.receiver.otlp.apps",
            DisplayState::Good,
            "received 12 spans",
        ),
        finding(
            "gateway-2",
            "otelcol.processor.tail_sampling.errors",
            DisplayState::Bad,
            "did not sample it: no policy matched",
        ),
    ];

    MissingDataPage {
        query: TRACE.into(),
        trace: Some(TraceReport {
            findings,
            owner: Some(trace_owner(frame)),
            silent: Vec::new(),
        }),
        ..MissingDataPage::default()
    }
}

fn cluster_page(frame: &PageContext) -> ClusterPage {
    let member = |number: u64| MemberRow {
        zone: None,
        name: format!("gateway-{number}"),
        address: format!("10.0.1.{number}:12345"),
        is_self: number == 1,
        state: "participant".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        configuration: "9f31c07ab2d4".into(),
        owed: 100_000_000 * number,
        memory: 12,
        rate: 1_500_000,
    };

    ClusterPage {
        name: "prod".into(),
        members: (1..=3).map(member).collect(),
        problems: vec![HealthProblem {
            state: DisplayState::Bad,
            message: "unreachable members: gateway-4 (its last known backlog is 48 MiB)".into(),
            ..HealthProblem::default()
        }],
        zone_summary: None,
        missing: vec![("gateway-4".into(), Some(48 << 20))],
        sought: OwnerQuery {
            query: TRACE.into(),
            trace: Some(trace_owner(frame)),
            holders: vec![TenantDataNode {
                node: "gateway-1".into(),
                taken: 1_204_000,
                queued: 12_000,
                bytes: 9_000_000,
            }],
            silent: Vec::new(),
        },
    }
}
