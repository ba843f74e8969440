//! The built-in grok patterns: regular expressions for basic values here, and log formats in `formats.txt`.

use std::{collections::HashMap, sync::LazyLock};

static ALL: LazyLock<HashMap<String, String>> = LazyLock::new(|| {
    let basic = PATTERNS
        .iter()
        .map(|(name, pattern)| ((*name).to_owned(), (*pattern).to_owned()));
    basic
        .chain(super::template::compile(include_str!("formats.txt")))
        .collect()
});

/// Returns the definition of a built-in pattern.
pub(super) fn get(name: &str) -> Option<&'static str> {
    ALL.get(name).map(String::as_str)
}

#[cfg(test)]
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    ALL.keys().map(String::as_str)
}

const PATTERNS: &[(&str, &str)] = &[
    // Words and strings.
    ("WORD", r"\b\w+\b"),
    ("NOTSPACE", r"\S+"),
    ("SPACE", r"\s*"),
    ("DATA", r".*?"),
    ("GREEDYDATA", r".*"),
    ("QUOTEDSTRING", r#""(?:\\.|[^\\"])*"|'(?:\\.|[^\\'])*'"#),
    ("QS", r"%{QUOTEDSTRING}"),
    (
        "UUID",
        r"[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}",
    ),
    (
        "URN",
        r"urn:[0-9A-Za-z][0-9A-Za-z-]{0,31}:[\w()+,.:=@;$!*'/?#-]+",
    ),
    // Numbers.
    ("INT", r"[+-]?[0-9]+"),
    ("BASE10NUM", r"[+-]?[0-9]+(?:\.[0-9]+)?|\.[0-9]+"),
    ("NUMBER", r"%{BASE10NUM}"),
    ("BASE16NUM", r"[+-]?(?:0x)?[[:xdigit:]]+"),
    ("BASE16FLOAT", r"%{BASE16NUM}(?:\.[[:xdigit:]]*)?"),
    ("POSINT", r"\b[1-9][0-9]*\b"),
    ("NONNEGINT", r"\b[0-9]+\b"),
    ("BOOL", r"true|false"),
    // Users and hosts.
    ("USERNAME", r"[a-zA-Z0-9._-]+"),
    ("USER", r"%{USERNAME}"),
    ("EMAILLOCALPART", r"[[:alpha:]][\w+,./:;<=-]+"),
    ("EMAILADDRESS", r"%{EMAILLOCALPART}@%{HOSTNAME}"),
    ("MAC", r"%{CISCOMAC}|%{WINDOWSMAC}|%{COMMONMAC}"),
    ("CISCOMAC", r"(?:[[:xdigit:]]{4}\.){2}[[:xdigit:]]{4}"),
    ("WINDOWSMAC", r"(?:[[:xdigit:]]{2}-){5}[[:xdigit:]]{2}"),
    ("COMMONMAC", r"(?:[[:xdigit:]]{2}:){5}[[:xdigit:]]{2}"),
    (
        "IPV6",
        r"(?:[[:xdigit:]]{1,4}:){7}[[:xdigit:]]{1,4}|(?:[[:xdigit:]]{1,4}(?::[[:xdigit:]]{1,4})*)?::(?:[[:xdigit:]]{1,4}(?::[[:xdigit:]]{1,4})*(?::%{IPV4})?|%{IPV4})?(?:%[0-9A-Za-z]+)?",
    ),
    (
        "IPV4",
        r"(?:(?:25[0-5]|2[0-4][0-9]|[01]?[0-9]{1,2})\.){3}(?:25[0-5]|2[0-4][0-9]|[01]?[0-9]{1,2})",
    ),
    ("IP", r"%{IPV6}|%{IPV4}"),
    (
        "HOSTNAME",
        r"\b[[:alnum:]][[:alnum:]-]{0,62}(?:\.[[:alnum:]][[:alnum:]-]{0,62})*\.?",
    ),
    ("IPORHOST", r"%{IP}|%{HOSTNAME}"),
    ("HOSTPORT", r"%{IPORHOST}:%{POSINT}"),
    // Paths and URIs.
    ("PATH", r"%{UNIXPATH}|%{WINPATH}"),
    ("UNIXPATH", r"(?:/[\w%!$@:.,+~-]+)+"),
    ("TTY", r"/dev/(?:pts|tty)\w*/?[0-9]+"),
    ("WINPATH", r"[[:alpha:]]+:(?:\\[^\\?*]+)+"),
    ("URIPROTO", r"[A-Za-z][A-Za-z0-9+.-]+"),
    ("URIHOST", r"%{IPORHOST}(?::%{POSINT})?"),
    ("URIPATH", r"(?:/[A-Za-z0-9$.+!*'(){},~:;=@#%&_-]+)+"),
    ("URIQUERY", r"[A-Za-z0-9$.+!*'|(){},~@#%&/=:;_?\[\]<>-]*"),
    ("URIPARAM", r"\?%{URIQUERY}"),
    ("URIPATHPARAM", r"%{URIPATH}(?:\?%{URIQUERY})?"),
    (
        "URI",
        r"%{URIPROTO}://(?:%{USER}(?::[^@]*)?@)?%{URIHOST}(?:%{URIPATH}(?:\?%{URIQUERY})?)?",
    ),
    // Times.
    (
        "MONTH",
        r"\b(?:Jan(?:uary)?|Feb(?:ruary)?|Mar(?:ch)?|Apr(?:il)?|May|June?|July?|Aug(?:ust)?|Sep(?:tember)?|Oct(?:ober)?|(?:Nov|Dec)(?:ember)?)\b",
    ),
    ("MONTHNUM", r"0[1-9]|1[0-2]"),
    ("MONTHDAY", r"0[1-9]|[12][0-9]|3[01]|[1-9]"),
    (
        "DAY",
        r"\b(?:(?:Mon|Fri|Sun)(?:day)?|Tue(?:sday)?|Wed(?:nesday)?|Thu(?:rsday)?|Sat(?:urday)?)\b",
    ),
    ("YEAR", r"(?:\d\d){1,2}"),
    ("HOUR", r"2[0123]|[01]?[0-9]"),
    ("MINUTE", r"[0-5][0-9]"),
    ("SECOND", r"(?:[0-5][0-9]|60)(?:[:.,][0-9]+)?"),
    ("TIME", r"%{HOUR}:%{MINUTE}(?::%{SECOND})?"),
    ("DATE_US", r"%{MONTHNUM}[/-]%{MONTHDAY}[/-]%{YEAR}"),
    ("DATE_EU", r"%{MONTHDAY}[./-]%{MONTHNUM}[./-]%{YEAR}"),
    ("DATE", r"%{DATE_US}|%{DATE_EU}"),
    ("DATESTAMP", r"%{DATE}[- ]%{TIME}"),
    ("TZ", r"UTC|[ACEMP][DES]T"),
    ("ISO8601_TIMEZONE", r"Z|[+-]%{HOUR}(?::?%{MINUTE})"),
    ("ISO8601_SECOND", r"%{SECOND}"),
    (
        "TIMESTAMP_ISO8601",
        r"%{YEAR}-%{MONTHNUM}-%{MONTHDAY}[T ]%{HOUR}:?%{MINUTE}(?::?%{SECOND})?(?:%{ISO8601_TIMEZONE})?",
    ),
    (
        "DATESTAMP_RFC822",
        r"%{DAY} %{MONTH} %{MONTHDAY} %{YEAR} %{TIME} %{TZ}",
    ),
    (
        "DATESTAMP_RFC2822",
        r"%{DAY}, %{MONTHDAY} %{MONTH} %{YEAR} %{TIME} %{ISO8601_TIMEZONE}",
    ),
    (
        "DATESTAMP_OTHER",
        r"%{DAY} %{MONTH} %{MONTHDAY} %{TIME} %{TZ} %{YEAR}",
    ),
    (
        "DATESTAMP_EVENTLOG",
        r"%{YEAR}%{MONTHNUM}%{MONTHDAY}%{HOUR}%{MINUTE}%{SECOND}",
    ),
    ("HTTPDATE", r"%{MONTHDAY}/%{MONTH}/%{YEAR}:%{TIME} %{INT}"),
    // Logs.
    (
        "LOGLEVEL",
        r"(?i:trace|debug|info(?:rmation)?|notice|warn(?:ing)?|err(?:or)?|crit(?:ical)?|severe|alert|fatal|emerg(?:ency)?)",
    ),
    ("PROG", r"[!-Z\\^-~]+"),
    ("SYSLOGTIMESTAMP", r"%{MONTH}\s+%{MONTHDAY}\s+%{TIME}"),
    ("SYSLOGHOST", r"%{IPORHOST}"),
    ("SYSLOGDATE", r"%{SYSLOGTIMESTAMP}|%{TIMESTAMP_ISO8601}"),
    (
        "SYSLOGSENDER",
        r"(?:%{SYSLOGFACILITY}\s+)?%{SYSLOGHOST:host.name}\s+%{SYSLOGPROG}:",
    ),
    // Tokens of the formats in `formats.txt`.
    ("BIND9_DNSTYPE", r"[A-Z][A-Z0-9]*"),
    ("BRO_DATA", r"[^\t]+"),
    ("CISCOTAG", r"[A-Z0-9]+-[0-9]+-[A-Z0-9_]+"),
    ("CRON_ACTION", r"[A-Z ]+"),
    ("EXIM_MSGID", r"(?:[[:alnum:]]{6}-){2}[[:alnum:]]{2}"),
    (
        "EXIM_NAMED_FIELDS",
        r"(?: (?:%{EXIM_FIELD}|%{EXIM_UNKNOWN_FIELD}))*",
    ),
    ("EXIM_QT", r"(?:[0-9]+[ywdhms])*"),
    ("EXIM_QUOTED_CONTENT", r#"(?:[^"\\]|\\.)*"#),
    ("EXIM_STATUS", r"[a-z:]"),
    ("EXIM_UNKNOWN_FIELD", r"[[:alnum:]]{1,4}=(?:%{QS}|\S+)"),
    ("IPTABLES4_FRAG", r"(?:\s?(?:CE|[DM]F))*"),
    (
        "IPTABLES_TCP_FLAGS",
        r"(?:(?:FIN|SYN|RST|PSH|ACK|URG|ECE|CWR) )*",
    ),
    ("JAVACLASS", r"%{JAVAIDENTIFIER}(?:\.%{JAVAIDENTIFIER})*"),
    ("JAVAFILE", r"[\w$. -]+"),
    ("JAVAIDENTIFIER", r"[[:alpha:]$_][\w$]*"),
    (
        "MAVEN_VERSION",
        r"(?:[0-9]+\.){0,2}(?:[0-9]+|\*)(?:[.-](?:SNAPSHOT|RELEASE))?",
    ),
    ("MONGO3_SEVERITY", r"\w"),
    ("MONGO_WORDDASH", r"\b[\w-]+\b"),
    ("RAILS3LINES", r"(?:.*\n)*"),
    ("RCONTROLLER_CLASS", r"[^#]+"),
    ("RUUID", r"\S{32}"),
    ("SYSLOG5424PRINTASCII", r"[[:graph:]]+"),
    ("SYSLOG5424SD", r"\[.*?\]+"),
];
