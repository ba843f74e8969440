//! Formats label names and addresses as Prometheus does.

/// Replaces every character that is invalid in a label name with an underscore.
pub fn sanitize(text: &str) -> String {
    let part = |letter: char| match letter {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => letter,
        _ => '_',
    };
    text.chars().map(part).collect()
}

/// `host:port`, with brackets around an IPv6 address.
pub fn join_host_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_match_prometheus() {
        assert_eq!(sanitize("com.example/app-\u{e9}1"), "com_example_app__1");
        for (host, expected) in [("h", "h:1"), ("", ":1"), ("::1", "[::1]:1")] {
            assert_eq!(join_host_port(host, 1), expected);
        }
    }
}
