//! Converts the CloudWatch receiver.

use crate::{
    body::BlockBody,
    table::{
        Converter, FieldMapping, block, custom, duration, moved, number, text, texts, unsupported,
    },
    yaml::YamlNode,
};

pub(super) const CLOUDWATCH: &[FieldMapping] = &[
    text("region"),
    text("profile"),
    text("imds_endpoint"),
    moved(
        "storage",
        "checkpoints are stored in the WAL; set `start_from` to skip the events that the Collector has read",
    ),
    unsupported("metrics", "use `prometheus.exporter.cloudwatch`"),
    block("logs", LOGS),
];

const LOGS: &[FieldMapping] = &[
    duration("poll_interval").default("1m"),
    number("max_events_per_request").default("1000"),
    text("start_from"),
    duration("initial_lookback"),
    block(
        "groups",
        &[
            block("autodiscover", AUTODISCOVER),
            custom("named", named_groups),
        ],
    ),
];

const ONE_ACCOUNT: &str = "add one receiver with a `profile` for each account";

const AUTODISCOVER: &[FieldMapping] = &[
    number("limit"),
    text("prefix"),
    block("streams", STREAMS),
    unsupported("pattern", "use `prefix` or named groups"),
    unsupported("account_identifiers", ONE_ACCOUNT),
    unsupported("include_linked_accounts", ONE_ACCOUNT),
];

const STREAMS: &[FieldMapping] = &[texts("names"), texts("prefixes")];

fn named_groups(converter: &mut Converter, groups: &YamlNode, body: &mut BlockBody) {
    let Some(named) = groups.get("named") else {
        return;
    };
    // Without a group, the component would read every group of the account.
    if named.entries().is_empty() && groups.get("autodiscover").is_none() {
        converter.report.error(
            named.line,
            "`named` must be a map with at least one log group",
        );
    }
    for entry in named.entries() {
        let mut group = BlockBody::default();
        group.set("group_name", converter.variables.expression(&entry.key));
        group.append(converter.convert(STREAMS, &entry.value));
        body.block("named", group);
    }
}
