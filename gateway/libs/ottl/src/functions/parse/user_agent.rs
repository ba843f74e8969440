//! The `UserAgent` converter, which identifies the client and its operating system.
//!
//! Names match those of ua-parser, which the Collector uses. Only common browsers, crawlers, apps
//! and libraries are recognized; any other client is `Other`.

use crate::functions::FunctionInputs;
use crate::value::OrderedMap;
use crate::{EvalError, Value};

const UNKNOWN: &str = "Other";

/// A client and the marker that precedes its version. `others` gives alternative names that apply
/// if the user agent also contains a keyword.
struct UserAgentPattern {
    mark: &'static str,
    name: &'static str,
    others: &'static [(&'static str, &'static str)],
}

const fn client(mark: &'static str, name: &'static str) -> UserAgentPattern {
    let others = &[];
    UserAgentPattern { mark, name, others }
}

const fn mobile(
    mark: &'static str,
    name: &'static str,
    others: &'static [(&'static str, &'static str)],
) -> UserAgentPattern {
    UserAgentPattern { mark, name, others }
}

/// The first match wins, because browsers also list the browsers that they are compatible with.
const CLIENTS: &[UserAgentPattern] = &[
    client("facebookexternalhit/", "FacebookBot"),
    client("Slackbot-LinkExpanding ", "Slackbot-LinkExpanding"),
    client("Pingdom.com_bot_version_", "PingdomBot"),
    client("UptimeRobot/", "UptimeRobot"),
    client("FBAV/", "Facebook"),
    client("Instagram ", "Instagram"),
    client("MicroMessenger/", "WeChat Browser"),
    client("Snapchat/", "Snapchat"),
    client(" Line/", "LINE"),
    client("GSA/", "Google"),
    client("PhantomJS/", "PhantomJS"),
    client("Electron/", "Electron"),
    client("HeadlessChrome/", "HeadlessChrome"),
    client("UCBrowser/", "UC Browser"),
    client("Opera Mini/", "Opera Mini"),
    client("Brave/", "Brave"),
    client("MiuiBrowser/", "MiuiBrowser"),
    client("HuaweiBrowser/", "Huawei Browser"),
    client("MQQBrowser/", "QQ Browser Mobile"),
    client("QQBrowser/", "QQ Browser"),
    client("Silk/", "Amazon Silk"),
    client("Whale/", "Whale"),
    client("coc_coc_browser/", "Coc Coc"),
    client("PaleMoon/", "Pale Moon"),
    client("Waterfox/", "Waterfox"),
    client("Thunderbird/", "Thunderbird"),
    client("IEMobile/", "IE Mobile"),
    client("EdgA/", "Edge Mobile"),
    client("EdgiOS/", "Edge Mobile"),
    client("Edg/", "Edge"),
    client("Edge/", "Edge"),
    mobile("OPR/", "Opera", &[("Mobile", "Opera Mobile")]),
    client("YaBrowser/", "Yandex Browser"),
    client("Vivaldi/", "Vivaldi"),
    client("SamsungBrowser/", "Samsung Internet"),
    client("Chromium/", "Chromium"),
    client("CriOS/", "Chrome Mobile iOS"),
    client("FxiOS/", "Firefox iOS"),
    mobile(
        "Firefox/",
        "Firefox",
        &[("Mobile", "Firefox Mobile"), ("Tablet", "Firefox Mobile")],
    ),
    mobile(
        "Chrome/",
        "Chrome",
        &[
            ("; wv)", "Chrome Mobile WebView"),
            ("Mobile", "Chrome Mobile"),
        ],
    ),
    client("MSIE ", "IE"),
    client("Trident/7.0; rv:", "IE"),
    mobile("Version/", "Safari", &[("Mobile/", "Mobile Safari")]),
    client("aiohttp/", "Python aiohttp"),
    client("python-requests/", "Python Requests"),
    client("curl/", "curl"),
    client("Wget/", "Wget"),
    client("Python-urllib/", "Python-urllib"),
    client("Go-http-client/", "Go-http-client"),
    client("okhttp/", "okhttp"),
    client("Apache-HttpClient/", "Apache-HttpClient"),
    client("PostmanRuntime/", "PostmanRuntime"),
    client("ReactorNetty/", "ReactorNetty"),
    client("aws-sdk-go/", "aws-sdk-go"),
    client("aws-cli/", "aws-cli"),
    client("Boto3/", "Boto3"),
    client("libwww-perl/", "libwww-perl"),
    client("Jersey/", "Jersey"),
    client("axios/", "axios"),
    client("Java/", "Java"),
];

/// Suffixes of crawler names.
const CRAWLERS: [&str; 3] = ["bot", "crawler", "spider"];

/// The marker that precedes an operating system's version, and its name.
const SYSTEMS: &[(&str, &str)] = &[
    ("Windows NT ", "Windows"),
    ("Windows", "Windows"),
    ("Android ", "Android"),
    ("CPU iPhone OS ", "iOS"),
    ("CPU OS ", "iOS"),
    ("Mac OS X ", "Mac OS X"),
    ("CrOS x86_64 ", "Chrome OS"),
    ("Tizen ", "Tizen"),
    ("Ubuntu", "Ubuntu"),
    ("Fedora", "Fedora"),
    ("FreeBSD", "FreeBSD"),
    ("Linux/", "Linux"),
    ("Linux", "Linux"),
    ("linux", "Linux"),
];

/// Maps Windows NT versions to product names.
const WINDOWS: &[(&str, &str)] = &[
    ("10.0", "10"),
    ("6.3", "8.1"),
    ("6.2", "8"),
    ("6.1", "7"),
    ("6.0", "Vista"),
    ("5.2", "XP"),
    ("5.1", "XP"),
];

pub(super) fn parse(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let agent = inputs.text(0)?;
    let (name, version) = detect_client(&agent);
    let (system, system_version) = detect_system(&agent);
    let mut parts = OrderedMap::default();
    parts.set("user_agent.name", name.to_owned().into());
    parts.set("user_agent.version", version.into());
    parts.set("os.name", system.into());
    if !system_version.is_empty() {
        parts.set("os.version", system_version.into());
    }
    parts.set("user_agent.original", agent.into_owned().into());
    Ok(parts.into())
}

/// Parses up to `most` leading version components and joins them with dots.
fn parse_version(text: &str, most: usize) -> String {
    let numbers = text.split(['.', '_']).take(most);
    let mut version = String::new();
    for number in numbers {
        let length = number.bytes().take_while(u8::is_ascii_digit).count();
        if length == 0 {
            break;
        }
        if !version.is_empty() {
            version.push('.');
        }
        version.push_str(&number[..length]);
        if length < number.len() {
            break;
        }
    }
    version
}

fn detect_client(agent: &str) -> (&str, String) {
    // Apps on Apple platforms put their name before that of the HTTP library.
    if agent.contains(" CFNetwork/")
        && let Some((name, rest)) = agent.split_once('/')
    {
        return (name, parse_version(rest, 3));
    }
    if let Some(found) = find_crawler(agent) {
        return found;
    }
    for client in CLIENTS {
        let Some((before, rest)) = agent.split_once(client.mark) else {
            continue;
        };
        // A name in parentheses is the platform, not the client.
        if before.ends_with('(') {
            continue;
        }
        let other = client.others.iter().find(|(word, _)| agent.contains(word));
        let name = other.map_or(client.name, |(_, name)| name);
        let most = if name == "Python Requests" { 2 } else { 3 };
        return (name, parse_version(rest, most));
    }
    if agent.contains("like Mac OS X") {
        ("Mobile Safari UI/WKWebView", String::new())
    } else {
        (UNKNOWN, String::new())
    }
}

/// Finds the first word that has a crawler suffix and is followed by a version or a semicolon.
fn find_crawler(agent: &str) -> Option<(&str, String)> {
    let is_letter = |character: char| character.is_ascii_alphanumeric() || character == '-';
    for word in agent.split([' ', '(', ')', ',', '+']) {
        let name = word.split(['/', ';']).next().unwrap_or_default();
        let small = name.to_ascii_lowercase();
        let ends = CRAWLERS.iter().any(|end| small.ends_with(end));
        if ends && name.len() < word.len() && name.chars().all(is_letter) {
            let rest = word[name.len() + 1..].trim_start_matches('v');
            return Some((name, parse_version(rest, 3)));
        }
    }
    None
}

fn detect_system(agent: &str) -> (&'static str, String) {
    if let Some((_, kernel)) = agent.split_once(" Darwin/") {
        return ("iOS", of_kernel(kernel));
    }
    let found = SYSTEMS.iter().find_map(|(mark, name)| {
        let (_, rest) = agent.split_once(mark)?;
        Some((*name, rest))
    });
    let Some((name, rest)) = found else {
        return (UNKNOWN, String::new());
    };
    let number = parse_version(rest, 3);
    let sold = WINDOWS.iter().find(|(known, _)| *known == number);
    match sold.filter(|_| name == "Windows") {
        Some((_, sold)) => (name, (*sold).to_owned()),
        None => (name, number),
    }
}

/// Maps a Darwin kernel version to an iOS version. Before iOS 17, only the major version is
/// certain.
fn of_kernel(kernel: &str) -> String {
    let kernel = parse_version(kernel, 2);
    let (major, minor) = kernel.split_once('.').unwrap_or((&kernel, "0"));
    match major.parse::<u32>() {
        Ok(major @ 13..=22) => (major - 6).to_string(),
        Ok(major @ 23..=24) => format!("{}.{minor}", major - 6),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// User agent strings and ua-parser's results for them.
    const KNOWN: &str = include_str!("user_agents.txt");

    #[test]
    fn names_match_ua_parser() {
        let mut mismatches = Vec::new();
        for line in KNOWN.lines() {
            let (expected, agent) = line.split_once(" # ").unwrap();
            let (name, version) = detect_client(agent);
            let (system, system_version) = detect_system(agent);
            let found = format!("{name} | {version} | {system} | {system_version}");
            if found.trim_end() != expected.trim_end() {
                mismatches.push(format!("{agent}\n  {found}\n  {expected}"));
            }
        }
        assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    }
}
