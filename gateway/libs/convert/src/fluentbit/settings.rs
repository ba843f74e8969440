//! Reads the kinds of values that several Fluent Bit plugins share.

use std::time::Duration;

use crate::{
    body::{BlockBody, quote},
    fluentd::{
        directive::Directive,
        parse_call::ParseCall,
        patterns::{
            compile_regex, filter_regex, needs_unicode, ruby_regex, split_flags, translate_regex,
        },
        statements::{RecordField, StatementGroup, TAG, concat_strings, tag_part},
        strings::{is_dynamic, ottl_literal},
    },
    report::{DiagnosticLevel, is_filter_key},
};

pub(super) fn plugin_name(plugin: &Directive) -> String {
    plugin.required("name").to_lowercase()
}

pub(super) fn reject_plugin(plugin: &Directive, alternative: &str) {
    plugin.skip(
        DiagnosticLevel::Error,
        &format!(
            "the `{}` {} is not converted: {alternative}",
            plugin_name(plugin),
            plugin.name
        ),
    );
}

pub(super) fn is_on(plugin: &Directive, key: &str, default: bool) -> bool {
    let value = match plugin.constant(key) {
        None | Some("") => Some(default),
        Some("1") => Some(true),
        Some("0") => Some(false),
        Some(text) => crate::scalar::parse_boolean(text),
    };
    value.unwrap_or_else(|| {
        if is_filter_key(key) {
            plugin.reject(key, "expected `on` or `off`");
            return default;
        }
        let state = if default { "on" } else { "off" };
        plugin.approximate(
            key,
            &format!("expected `on` or `off`, so the default applies, which is `{state}`"),
        );
        default
    })
}

/// Reads a time such as `30`, `1.5m` or `1d`. Zero means that the setting is off.
pub(super) fn duration(plugin: &Directive, key: &str) -> Option<Duration> {
    let text = plugin
        .constant(key)
        .filter(|text| !matches!(*text, "" | "false"))?;
    let duration = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => crate::scalar::normalize_duration(text)
            .and_then(|text| syntax::parse_duration(&text).ok()),
    };
    let duration = duration.or_else(|| Duration::try_from_secs_f64(plugin.seconds(key)?).ok());
    duration.filter(|duration| !duration.is_zero())
}

/// Splits a value into words, which may be quoted. The last one gets the rest, and missing ones are
/// empty.
pub(super) fn split_words<const N: usize>(mut rest: &str) -> [&str; N] {
    std::array::from_fn(|index| {
        let text = rest.trim();
        let quoted = ["\" ", "' "].into_iter().find_map(|end| {
            let inner = text.strip_prefix(end.trim())?;
            inner
                .split_once(end)
                .filter(|_| index + 1 < N)
                .or_else(|| Some((inner.strip_suffix(end.trim())?, "")))
        });
        let plain = text
            .split_once(char::is_whitespace)
            .filter(|_| index + 1 < N);
        let (word, after) = quoted.or(plain).unwrap_or((text, ""));
        rest = after;
        word
    })
}

/// Splits at the commas that are not part of a variable.
pub(super) fn split_list(text: &str) -> Vec<&str> {
    let mut in_variable = false;
    text.split(|character| {
        in_variable ^= character == '\0';
        character == ',' && !in_variable
    })
    .map(str::trim)
    .filter(|element| !element.is_empty())
    .collect()
}

/// Reads a name or a record accessor such as `$a['b']`, from the setting `key`.
pub(super) fn record_field(plugin: &Directive, key: &str, accessor: &str) -> RecordField {
    let accessor = accessor.trim_start_matches('$');
    let (name, nested) = accessor.split_at(accessor.find('[').unwrap_or(accessor.len()));
    RecordField::new(plugin, key, &format!("$['{name}']{nested}"))
}

/// The condition that a field is a string that matches a regular expression.
pub(super) fn field_matches(
    plugin: &Directive,
    key: &str,
    accessor: &str,
    pattern: &str,
) -> String {
    let field = record_field(plugin, key, accessor);
    if is_dynamic(pattern) {
        plugin.reject(key, "substitute the variable in the regular expression");
    }

    let path = field.path();
    let pattern = delimit_regex(pattern);
    let mut call = ParseCall::new(&path, "fluentd", "regex");
    let (source, flags) = split_flags(&pattern);
    let needs_backtracking = needs_unicode(source) || translate_regex(source, flags).is_none();
    let matches = if needs_backtracking && call.set_ruby_pattern(plugin, source, flags) {
        format!("Len({}) > 0", call.into_expression())
    } else {
        let pattern = if needs_backtracking {
            escape_unopened_classes(&pattern)
        } else {
            pattern
        };
        let regex = filter_regex(plugin, key, &pattern).unwrap_or_default();
        format!("IsMatch({path}, {})", quote(&regex))
    };
    format!("({} and IsString({path}) and {matches})", field.exists())
}

/// Escapes the inner bracket of a class such as `[^[]`, in a pattern that is invalid in Ruby. That
/// bracket can only be a literal.
fn escape_unopened_classes(pattern: &str) -> String {
    let mut escaped = String::new();
    let mut in_class = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        if character == '[' && in_class && characters.as_str().starts_with(']') {
            escaped.push('\\');
        }
        escaped.push(character);
        match character {
            '\\' => escaped.extend(characters.next()),
            '[' | ']' => in_class = character == '[',
            _ => {}
        }
    }
    escaped
}

/// Sets a pattern that only the backtracking engine runs exactly, and returns whether it is one.
pub(super) fn set_backtracking_pattern(
    call: &mut ParseCall,
    plugin: &Directive,
    pattern: &str,
) -> bool {
    let (source, flags) = split_flags(pattern);
    translate_regex(source, flags).is_none() && call.set_ruby_pattern(plugin, source, flags)
}

/// Converts the regular expression in the setting `key`. One that has no exact translation, such as
/// `[^[]`, is read as Go syntax if it is valid there.
pub(super) fn go_regex(plugin: &Directive, key: &str, pattern: &str) -> Option<String> {
    let (source, flags) = split_flags(pattern);
    let regex = format!("(?m{}){source}", flags.replace('m', "s"));
    if translate_regex(source, flags).is_some() || compile_regex(&regex).is_none() {
        return ruby_regex(plugin, key, pattern);
    }

    plugin.approximate(
        key,
        "the regular expression is read as Go syntax, which has no nested classes; escape `[` in a class",
    );
    Some(regex)
}

/// Slashes are delimiters only at both ends, so those of `/api/health` are literal.
pub(super) fn delimit_regex(pattern: &str) -> String {
    let is_delimited = pattern.len() > 2
        && pattern.starts_with('/')
        && pattern.trim_end_matches(['i', 'm', 'x']).ends_with('/');
    if is_delimited {
        pattern.to_owned()
    } else {
        format!("/{pattern}/")
    }
}

/// The expression for a string with `$TAG`, `$TAG[n]` and record accessors.
pub(super) fn expand_template(
    plugin: &Directive,
    key: &str,
    template: &str,
    group: &mut StatementGroup,
) -> String {
    let mut pieces = template.split('$');
    let mut parts = vec![ottl_literal(pieces.next().unwrap_or_default())];
    for piece in pieces {
        let mut in_brackets = false;
        let end = piece.find(|character| {
            in_brackets = character == '[' || in_brackets && character != ']';
            !in_brackets && matches!(character, '.' | ' ' | ',' | '"' | '\0')
        });
        let (accessor, text) = piece.split_at(end.unwrap_or(piece.len()));
        if accessor.starts_with(|first: char| first.is_ascii_digit()) {
            plugin.reject(key, "use a field instead of a capture group");
        }

        let part = accessor
            .strip_prefix("TAG[")
            .and_then(|index| tag_part(TAG, index.strip_suffix(']')?));
        let value = match part {
            Some(part) => part,
            None if accessor == "TAG" => TAG.to_owned(),
            None => record_field(plugin, key, accessor).path(),
        };
        parts.extend([group.stringify(&value), ottl_literal(text)]);
    }
    concat_strings(parts)
}

/// The regular expression for the tags of a filter or output, or `None` if it matches none.
pub(super) fn tag_regex(plugin: &Directive) -> Option<String> {
    let mut patterns = Vec::new();
    if let Some(source) = plugin.constant("match_regex") {
        patterns.extend(
            filter_regex(plugin, "match_regex", source).map(|regex| format!("^(?:{regex})")),
        );
    }
    if let Some(wildcard) = plugin.constant("match") {
        let parts: Vec<_> = wildcard
            .split('*')
            .map(crate::events::escape_regex)
            .collect();
        patterns.push(format!("^{}$", parts.join(".*")));
    }
    if plugin.rules(&["match"]).len() > 1 {
        plugin.approximate(
            "match",
            "only the last one applies; combine the patterns in `match_regex`",
        );
    }
    (!patterns.is_empty()).then(|| patterns.join("|"))
}

/// The condition for the tags of a filter or output, or `None` if it applies to all.
pub(super) fn match_condition(plugin: &Directive) -> Option<String> {
    let Some(regex) = tag_regex(plugin) else {
        let kind = &plugin.name;
        plugin.report(
            DiagnosticLevel::Warning,
            &format!("this {kind} has no `match`, so it receives no records, as in Fluent Bit"),
        );
        return Some("false".to_owned());
    };
    let matches_all = matches!(plugin.constant("match"), Some("*" | "**"));
    (!matches_all).then(|| format!("IsMatch({TAG}, {})", quote(&regex)))
}

pub(super) fn base_url(output: &Directive, default_port: &str) -> String {
    let scheme = if is_on(output, "tls", false) {
        "https"
    } else {
        "http"
    };
    let host = output.text("host").unwrap_or("127.0.0.1");
    let port = output.text("port").unwrap_or(default_port);
    if host.parse::<std::net::Ipv6Addr>().is_ok() {
        format!("{scheme}://[{host}]:{port}")
    } else {
        format!("{scheme}://{host}:{port}")
    }
}

/// The TLS block of an output, which is empty without TLS.
pub(super) fn client_tls(output: &Directive) -> BlockBody {
    if !is_on(output, "tls", false) {
        output.ignore("tls.*", "`tls` is off");
        return BlockBody::default();
    }

    let mut tls = output.arguments(&[
        ("tls.ca_file", "ca_file"),
        ("tls.crt_file", "cert_file"),
        ("tls.key_file", "key_file"),
        ("tls.vhost", "server_name"),
    ]);
    output.ignore(
        "tls.verify_hostname",
        "the host name is always verified with the certificate",
    );
    tls.set(
        "insecure_skip_verify",
        (!is_on(output, "tls.verify", true)).to_string(),
    );
    tls
}
