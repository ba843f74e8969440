"""Intended differences: a pattern for the scenario, a pattern for `FIELD <- INPUT: OUTPUTS`, and the reason."""

FUNCTIONS = "transform/functions.*"

KNOWN: list[tuple[str, str, str]] = [
    (
        "transform/(functions.*|paths)",
        r"the Collector nil$|^body <- .*the Collector None$",
        "`set` with nil does nothing, as in Collector 0.158",
    ),
    (
        FUNCTIONS,
        r"@\[0\]\] <- bytes",
        "a byte is a number; the Collector's `set` cannot store it",
    ),
    (
        FUNCTIONS,
        r"Format\(\"%v.* <- (\[|\{|bytes)",
        "`Format` shows what is in lists, maps and bytes, not Go's insides",
    ),
    (
        FUNCTIONS,
        r"FormatTime.* <- 9007199254740993",
        "there is no time in the year 285 million",
    ),
    (
        FUNCTIONS,
        r"\[Log\(@\)\] <- 3.0",
        "the last digit of a logarithm depends on the library",
    ),
    (
        FUNCTIONS,
        r"\[URL\(@\)\].*the Collector .*url.original: '[^']*%(20|7B)",
        "`url.original` stays as it came",
    ),
    (
        FUNCTIONS,
        r"\[append.* <- \{",
        "`append` makes a list of a map as of any other value; the Collector fails",
    ),
    (
        f"{FUNCTIONS}|attributes.*",
        r"\[(Int\(@\)|int)\] <- 1e\+21",
        "too large a number becomes the largest integer; in Go that depends on the processor",
    ),
    (
        "transform/paths",
        r"\[(span_id|bucket_counts)\].*the Collector nil$",
        "the Collector's `set` leaves an empty attribute for types that it cannot store",
    ),
    (
        "transform/paths",
        r"\[event_index\].*the Collector None$",
        "the Collector's processor never sets `event_index`",
    ),
    (
        "cumulativetodelta",
        r"^(exponentialH|h)istogram.2 only from Corten",
        "after a restart the Collector drops a histogram until it has outgrown the old one",
    ),
    (
        "cumulativetodelta",
        r"^exponentialHistogram.2 only from the Collector",
        "Corten compares with the last point, the Collector with the last before a restart",
    ),
    (
        "metricstarttime/subtract",
        r"positive[.](bucketCounts|offset) <- .*: Corten None, the Collector (\['0', '0'\]|-?[0-9]+)$",
        "empty buckets at the ends are left out",
    ),
    (
        "deltatocumulative",
        r"^(sum|histogram|exponentialHistogram)[.]1",
        "a point that is flagged as having no value adds nothing",
    ),
    (
        "metricstarttime.*",
        r"^sum[.](1|2[.]\w+[.]False)",
        "increments and sums that can fall are left alone",
    ),
    (
        "metricstarttime/(reset|subtract)",
        r"^exponentialHistogram.2 (startTime|only from)",
        "buckets are compared by their bounds, not by their places, and a coarser scale is no restart",
    ),
    (
        "metricstarttime/subtract.*",
        r" (min|max) <- .*: Corten None",
        "minimum and maximum may be of the first point, which is taken off",
    ),
    (
        "servicegraph",
        r"_(client|server) (sum|bucketCounts)",
        "a span that ends before it begins takes no time; in the Collector 584 years",
    ),
    (
        "(count|signaltometrics).*",
        r" scope.name <- ",
        "the scope is named as the connector, without the path of a Go module",
    ),
    (
        FUNCTIONS,
        r"(String|Concat).* <- 1e-07",
        "exponents have no leading zero, as wherever else a number becomes text",
    ),
    (
        "spanmetrics/exponential.*",
        r" scale <- .*: Corten 20, the Collector None$",
        "a histogram of zeros alone has the finest scale, which coarsens no other",
    ),
    (
        FUNCTIONS,
        r"\[URL\(@\)\] <- '\?",
        "a query alone has the same names as any other address",
    ),
    (
        FUNCTIONS,
        r"\[replace_(pattern|match|all_matches|all_patterns\(@, \"value\").* <- (\[|\{)",
        "replacements reach the strings in lists and maps",
    ),
    (
        "attributes.*",
        r"\[hash\] <- (\[|\{)",
        "lists and maps are hashed element by element; the Collector empties them",
    ),
    (
        "redaction",
        r"(\[v\]|redaction[.]masked[.]\w+\]) <- \{.?k\b",
        "key patterns apply inside maps",
    ),
    (
        "filter/no_ids",
        r"only from the Collector <- (?!.*'traceId')",
        "spans without an id are refused to their sender",
    ),
]
