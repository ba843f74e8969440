//! The parsers that ship with Fluent Bit, which configurations use without defining them.

const CRI_LINE: &str = r"^(?<time>\S+) (?<stream>std(?:out|err)) (?<logtag>\S*) (?<message>.*)";

/// The combined log format. More fields may follow, as they do in the nginx image.
const NGINX_LINE: &str = concat!(
    r"^(?<remote>[^ ]*) (?<host>[^ ]*) (?<user>[^ ]*) \[(?<time>[^\]]*)\] ",
    r#""(?<method>\S+)(?: +(?<path>[^"]*?)(?: +\S*)?)?" "#,
    r#"(?<code>[^ ]*) (?<size>[^ ]*) "(?<referer>[^"]*)" "(?<agent>[^"]*)""#,
);

/// Returns the keys and values of a parser's section.
pub(super) fn settings(name: &str) -> Option<[(&'static str, &'static str); 4]> {
    let (format, regex, time_format, time_keep) = match name {
        "json" => ("json", "", "%d/%b/%Y:%T %z", "off"),
        "docker" => ("json", "", "%FT%T.%L", "on"),
        "cri" => ("regex", CRI_LINE, "%FT%T.%L%z", "on"),
        "nginx" => ("regex", NGINX_LINE, "%d/%b/%Y:%H:%M:%S %z", "off"),
        _ => return None,
    };
    Some([
        ("format", format),
        ("regex", regex),
        ("time_format", time_format),
        ("time_keep", time_keep),
    ])
}
