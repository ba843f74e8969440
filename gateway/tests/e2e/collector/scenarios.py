"""The scenarios for both programs, in the Collector's configuration format."""

import json
from dataclasses import dataclass, replace

from e2e.collector.telemetry import Json

ALL = ("logs", "traces", "metrics")
CONNECTORS = ("spanmetrics", "servicegraph", "count", "signaltometrics", "exceptions")


@dataclass
class Scenario:
    component: str
    signals: tuple[str, ...]
    settings: Json
    streams: bool = False
    steady: bool = False
    lacks_ids: bool = False

    @property
    def is_connector(self) -> bool:
        return self.component.split("/")[0] in CONNECTORS


UNARY = """Bool Double Int String Len Hex Log FNV MD5 SHA1 SHA256 SHA512 Murmur3Hash Murmur3Hash128 XXH3 XXH128 IsBool IsInt
IsDouble IsList IsMap IsString ToLowerCase ToUpperCase ToSnakeCase ToCamelCase Trim ParseJSON ParseKeyValue ParseXML
ParseSimplifiedXML ConvertAttributesToElementsXML ConvertTextToElementsXML URL Sort IsValidLuhn Base64Encode"""
# `@` stands for an attribute of any type, so that each function also gets unsupported types.
EXPRESSIONS = [f"{name}(@)" for name in UNARY.split()] + [
    'Concat([@, "x"], "-")', 'Split(@, ",")', "Substring(@, 0, 1)", 'IsMatch(@, "^[a-z0-9]")', 'HasPrefix(@, "a")',
    'TrimPrefix(@, "a")', 'Decode(@, "base64")', 'ConvertCase(@, "snake")', 'ConvertCase(@, "camel")', "ParseInt(@, 0)",
    'ExtractPatterns(@, "(?P<word>[a-z]+)(?P<digit>[0-9])?")', 'ExtractGrokPatterns(@, "%{IP:ip}", true)',
    'Format("%v|%s|%d", [@, @, @])', 'Format("%6.2f", [Double(@)])', 'Format("%q|%x|%04d", [String(@), String(@), Len(@)])', 'ParseCSV(@, "p,q,r,s")', 'GetXML(@, "//b")',
    'ToKeyValueString(@, "=", " ", true)', "Sort(Keys(@))", 'Index(@, "a")', "ContainsValue(@, 1)", 'Sort(@, "desc")',
    "Nanoseconds(Duration(@))", 'UnixNano(Time(@, "%Y-%m-%dT%H:%M:%SZ", "UTC"))', 'IsInCIDR(@, ["10.0.0.0/8"])',
    'FormatTime(Unix(@), "%Y")', "@ + 1", "@ * 2.0", "7 / @", "@[0]", '@["k"]',
]  # fmt: skip
EDITS = [
    'replace_pattern(@, "([a-z])([a-z])", "$${2}$${1}")', 'replace_pattern(@, "[0-9]+", "$$0", SHA1, "h=%s")',
    'replace_match(@, "*a*", "hit")', 'replace_all_patterns(@, "value", "l+", "L")', 'replace_all_matches(@, "H*", "x")',
    'replace_all_patterns(@, "key", "^k", "K")', "flatten(@)", 'flatten(@, "p", 1)', "truncate_all(@, 2)",
    'limit(@, 1, ["z"])', 'keep_keys(@, ["z"])', 'delete_key(@, "k")', 'delete_matching_keys(@, "^a")',
    'keep_matching_keys(@, "^a")', 'merge_maps(@, {"k": 1, "n": 2}, "insert")', 'merge_maps(@, {"k": 1, "n": 2}, "update")',
    'append(@, "x")', 'set(@["k"], 1)', "set(@[0], 1)", "set(@, nil)",
]  # fmt: skip
CONDITIONS = [
    "@ == nil",
    "@ == 3",
    "@ > 1",
    "@ <= 2.5",
    '@ < "b"',
    "@ != true",
    '@ == ["b", "a"]',
    "@ >= false",
]


def functions() -> list[str]:
    """Each result goes into an attribute named after its expression, so that a difference identifies its cause."""
    source = 'attributes["v"]'
    statements = [
        f"set(attributes[{json.dumps(one)}], {one.replace('@', source)})"
        for one in EXPRESSIONS
    ]
    statements += [
        f"set(attributes[{json.dumps(one)}], 1) where {one.replace('@', source)}"
        for one in CONDITIONS
    ]
    for one in EDITS:
        target = f"attributes[{json.dumps(one.replace('$', ''))}]"
        statements += [f"set({target}, {source})", one.replace("@", target)]
    return statements


def copies(paths: str) -> list[str]:
    return [f'set(attributes["{path}"], {path})' for path in paths.split()]


def transform(**contexts: list[str]) -> Json:
    """Keywords are `SIGNAL_CONTEXT`."""
    settings: Json = {"error_mode": "silent"}
    for name, statements in contexts.items():
        signal, context = name.split("_")
        settings.setdefault(f"{signal}_statements", []).append(
            {"context": context, "statements": statements}
        )
    return settings


V, S, N, G = (f'attributes["{key}"]' for key in "vsng")
OUTER = ['set(attributes["outer"], "yes")', "set(dropped_attributes_count, 2)"]
PATHS = transform(
    log_resource=OUTER,
    log_scope=[*OUTER, 'set(version, Concat([name, version], "/"))'],
    log_log=copies(
        "body body.string severity_number time_unix_nano trace_id.string span_id flags scope.name"
    )
    + [
        f"set({path}, {V})"
        for path in ("body", "severity_text", "event_name", "time_unix_nano")
    ],
    trace_resource=OUTER,
    trace_span=copies(
        "kind kind.string kind.deprecated_string status.code trace_state parent_span_id.string span_id"
    )
    + [
        f"set(name, {V})",
        f"set(status.message, {V})",
        'set(attributes["ms"], Milliseconds(end_time - start_time))',
    ]
    + [
        'set(trace_state["b"], "3")',
        "set(kind, SPAN_KIND_CLIENT) where IsRootSpan()",
        'set(attributes["e"], Len(events))',
    ],
    trace_spanevent=[
        *copies("name event_index span.kind time_unix_nano"),
        f"set(name, {V})",
        f"set(span.{G}, {G})",
    ],
    metric_metric=[
        'set(description, Concat([name, type, aggregation_temporality, is_monotonic], " "))'
    ],
    metric_datapoint=copies(
        "value_int value_double count sum explicit_bounds bucket_counts scale positive.offset flags"
    )
    + [f"set(value_double, {V})", "set(count, count + 1)", f"set(sum, {V})"],
)
METRIC_EDITS = transform(
    metric_metric=[
        'extract_count_metric(true) where name == "histogram.2"',
        'extract_sum_metric(false) where name == "exponentialHistogram.1" or name == "summary"',
        'copy_metric(name="copy", unit="s") where name == "gauge"',
        'convert_gauge_to_sum("delta", true) where name == "copy"',
        'convert_sum_to_gauge() where name == "sum.1.True.True"',
        'scale_metric(2.5, "x") where name == "histogram.1" or name == "sum.2.True.True" or name == "gauge"',
        'convert_summary_quantile_val_to_gauge() where name == "summary"',
        'aggregate_on_attributes("sum", []) where name == "sum.2.False.True"',
    ],
    metric_datapoint=['convert_summary_count_val_to_sum("cumulative", true)'],
)
FILTER = {
    "error_mode": "silent",
    "logs": {
        "log_record": [
            f'severity_number < SEVERITY_NUMBER_INFO and {G} == "x"',
            'IsMatch(body, "^[0-9]")',
        ]
    },
    "traces": {
        "span": [f"{V} > 1", f'not ({G} != "y" or status.code == 2)'],
        "spanevent": ['name == "retry"'],
    },
    "metrics": {
        "metric": ["type == METRIC_DATA_TYPE_SUMMARY"],
        "datapoint": [f"Len({V}) > 3", "value_int > 30"],
    },
}
ACTIONS = [
    *(
        {"key": to, "from_attribute": "v", "action": "insert"}
        for to in ("int", "double", "string", "hash")
    ),
    *(
        {"key": to, "converted_type": to, "action": "convert"}
        for to in ("int", "double", "string")
    ),
    {"key": "hash", "action": "hash"},
    {
        "key": "s",
        "pattern": "^(?P<first>[a-z]+)(?P<rest>[A-Z].*)?",
        "action": "extract",
    },
    {"key": "n", "value": 5, "action": "update"},
    {"key": "g", "value": "new", "action": "upsert"},
    {"pattern": "^s$", "action": "delete"},
]
EXCLUDE = {"match_type": "strict", "attributes": [{"key": "g", "value": "z"}]}
NAME = {
    "from_attributes": ["g", "v"],
    "separator": "/",
    "to_attributes": {"rules": ["users/(?P<user>[0-9]+)"]},
}
REDACTION = {
    "allowed_keys": ["v", "s", "g", "k"],
    "ignored_keys": ["request", "service.name"],
    "blocked_values": ["4[0-9]{15}", "[a-z]+@[a-z.]+", "200"],
    "blocked_key_patterns": ["^k$"],
    "summary": "debug",
}
SPANMETRICS = {
    "metrics_flush_interval": "500ms",
    "dimensions": [{"name": "g", "default": "none"}, {"name": "n"}],
    "events": {"enabled": True, "dimensions": [{"name": "g"}]},
}
EXPONENTIAL = {"unit": "s", "exponential": {"max_size": 10}}
SERVICEGRAPH = {
    "metrics_flush_interval": "500ms",
    "dimensions": ["g"],
    "store": {"ttl": "1m", "max_items": 10000},
}
BY = [{"key": "v"}, {"key": "g", "default_value": "none"}]
COUNT = {
    kind: {
        f"{kind}.seen": {
            "description": "seen",
            "conditions": [f"{N} != 7"],
            "attributes": BY,
        }
    }
    for kind in ("logs", "spans", "spanevents", "datapoints")
}
AMOUNT = f"Double({N})"
MADE = {
    "sum": {"value": AMOUNT},
    "gauge": {"value": AMOUNT},
    "histogram": {"value": AMOUNT, "buckets": [1, 5]},
    "exponential_histogram": {"value": AMOUNT, "max_size": 8, "count": "2"},
}
SIGNALTOMETRICS = {
    kind: [
        {
            "name": f"{kind}.{shape}",
            "description": "made",
            "conditions": [f"{N} != nil"],
            "attributes": BY[1:],
            shape: how,
        }
        for shape, how in MADE.items()
    ]
    for kind in ("logs", "spans", "datapoints")
}

SCENARIOS = [
    Scenario("transform/functions", ("logs",), transform(log_log=functions())),
    Scenario(
        "transform/functions_spans",
        ("traces",),
        transform(trace_span=functions(), trace_spanevent=functions()),
    ),
    Scenario(
        "transform/functions_points",
        ("metrics",),
        transform(metric_datapoint=functions()),
    ),
    Scenario("transform/paths", ALL, PATHS),
    Scenario("transform/metrics", ("metrics",), METRIC_EDITS),
    Scenario("filter", ALL, FILTER),
    Scenario("filter/no_ids", ("traces",), FILTER, lacks_ids=True),
    Scenario(
        "attributes", ("logs", "traces"), {"actions": ACTIONS, "exclude": EXCLUDE}
    ),
    Scenario("attributes/metrics", ("metrics",), {"actions": ACTIONS}),
    Scenario(
        "span",
        ("traces",),
        {
            "name": NAME,
            "status": {"code": "Error", "description": "set"},
            "exclude": EXCLUDE,
        },
    ),
    Scenario("redaction", ALL, REDACTION),
    Scenario("groupbyattrs", ALL, {"keys": ["g", "v"]}),
    Scenario(
        "cumulativetodelta", ("metrics",), {"initial_value": "keep"}, streams=True
    ),
    Scenario("deltatocumulative", ("metrics",), {}, streams=True),
    Scenario(
        "metricstarttime/reset",
        ("metrics",),
        {"strategy": "true_reset_point"},
        streams=True,
    ),
    Scenario(
        "metricstarttime/subtract",
        ("metrics",),
        {"strategy": "subtract_initial_point"},
        streams=True,
    ),
    Scenario("spanmetrics", ("traces",), SPANMETRICS, streams=True),
    Scenario(
        "spanmetrics/exponential",
        ("traces",),
        SPANMETRICS | {"histogram": EXPONENTIAL},
        streams=True,
    ),
    Scenario("servicegraph", ("traces",), SERVICEGRAPH, streams=True),
    Scenario("exceptions", ("traces",), {"dimensions": [{"name": "g", "default": "none"}]}, streams=True),
    Scenario("count", ALL, COUNT),
    Scenario(
        "count/types", ("logs",), {"logs": {"seen": {"attributes": [{"key": "t"}]}}}
    ),
    Scenario(
        "signaltometrics/types",
        ("logs",),
        {
            "logs": [
                {"name": "seen", "attributes": [{"key": "t"}], "sum": {"value": "1"}}
            ]
        },
    ),
    Scenario("signaltometrics", ALL, SIGNALTOMETRICS),
]
# Known differences for restarts and gaps affect all later points of a series and would hide other differences.
SCENARIOS += [
    replace(
        one,
        component=one.component + ("_steady" if "/" in one.component else "/steady"),
        steady=True,
    )
    for one in SCENARIOS
    if one.streams
]
