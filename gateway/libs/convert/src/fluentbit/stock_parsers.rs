//! The parsers that ship with Fluent Bit, which configurations use without defining them.

const CRI_LINE: &str = r"^(?<time>\S+) (?<stream>std(?:out|err)) (?<logtag>\S*) (?<message>.*)";

/// The combined log format. More fields may follow, as they do in the nginx image.
const NGINX_LINE: &str = concat!(
    r"^(?<remote>[^ ]*) (?<host>[^ ]*) (?<user>[^ ]*) \[(?<time>[^\]]*)\] ",
    r#""(?<method>\S+)(?: +(?<path>[^"]*?)(?: +\S*)?)?" "#,
    r#"(?<code>[^ ]*) (?<size>[^ ]*) "(?<referer>[^"]*)" "(?<agent>[^"]*)""#,
);

const RFC_5424_LINE: &str = concat!(
    r"^<(?<pri>\d+)>1 (?<time>\S+) (?<host>\S+) (?<ident>\S+) (?<pid>\S+) (?<msgid>\S+) ",
    r"(?<extradata>\[.*?\]|-)(?: (?<message>.*))?$",
);

const RFC_3164_LINE: &str = concat!(
    r"^<(?<pri>\d+)>(?<time>\S+ +\S+ \S+) (?<host>\S*) ",
    r"(?<ident>[\w/.-]*)(?:\[(?<pid>\d+)\])?(?:[^:]*:)? *(?<message>.*)",
);

/// Messages to a local socket have no host.
const LOCAL_RFC_3164_LINE: &str = concat!(
    r"^<(?<pri>\d+)>(?<time>\S+ +\S+ \S+) ",
    r"(?<ident>[\w/.-]*)(?:\[(?<pid>\d+)\])?(?:[^:]*:)? *(?<message>.*)",
);

/// Returns the keys and values of a parser's section.
pub(super) fn settings(name: &str) -> Option<[(&'static str, &'static str); 4]> {
    let (format, regex, time_format, time_keep) = match name {
        "json" => ("json", "", "%d/%b/%Y:%T %z", "off"),
        "docker" => ("json", "", "%FT%T.%L", "on"),
        "cri" => ("regex", CRI_LINE, "%FT%T.%L%z", "on"),
        "logfmt" => ("logfmt", "", "", "off"),
        "syslog-rfc5424" => ("regex", RFC_5424_LINE, "%FT%T.%L%z", "on"),
        "syslog-rfc3164" => ("regex", RFC_3164_LINE, "%b %d %H:%M:%S", "on"),
        "syslog-rfc3164-local" => ("regex", LOCAL_RFC_3164_LINE, "%b %d %H:%M:%S", "on"),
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
