//! Converts the `record_transformer` and `record_modifier` filters.

use super::{
    directive::Directive,
    statements::{RecordField, StatementGroup, TAG, member_path, tag_part},
    strings::{HOSTNAME, ottl_literal, ruby_string},
};
use crate::body::{list, quote};

pub(super) fn convert(filter: &Directive, group: &mut StatementGroup) {
    let syntax = PlaceholderSyntax {
        is_ruby: filter.flag("enable_ruby", false),
        keeps_types: filter.flag("auto_typecast", true),
        has_bare_fields: false,
    };

    // All values are computed first, because they see the original record.
    let mut members = Vec::new();
    for record in filter.sections(&["record"]) {
        for (key, template) in record.pairs() {
            match syntax.value(template, group).filter(|_| !key.contains("${")) {
                Some(value) => members.push(format!("{}: {value}", ottl_literal(key))),
                None => record.reject(key, "a string value can use `tag`, `tag_parts[N]`, `tag_prefix[N]`, `tag_suffix[N]`, `time`, `hostname`, `record[\"KEY\"]` and, with `enable_ruby`, `record.dig` and `||`; rewrite anything else in OTTL"),
            }
        }
    }

    if filter.flag("renew_record", false) {
        let keep_keys: Vec<_> = filter
            .array("keep_keys")
            .iter()
            .map(|it| quote(it))
            .collect();
        group.push(format!("keep_keys(body, {})", list(&keep_keys)));
    }

    for member in members {
        // Unlike `set`, this also assigns null.
        group.push(format!(r#"merge_maps(body, {{{member}}}, "upsert")"#));
    }
    for accessor in filter.array("remove_keys") {
        group.push(RecordField::new(filter, "remove_keys", &accessor).deletion());
    }
}

/// Unlike in `record_transformer`, a value sees the earlier ones, and is never read as JSON.
pub(super) fn convert_modifier(filter: &Directive, group: &mut StatementGroup) {
    filter.require("char_encoding", "utf-8");
    let mut assigned = Vec::new();
    for record in filter.sections(&["record"]) {
        for (key, template) in record.pairs() {
            assigned.push(key.to_owned());
            match convert_modifier_value(template, group) {
                Some(value) => group.push(format!(r#"merge_maps(body, {{{}: {value}}}, "upsert")"#, ottl_literal(key))),
                None => record.reject(key, "a value can use `tag`, `tag_parts[N]`, `record[\"KEY\"]`, `record.dig` and `||`; rewrite anything else in OTTL"),
            }
        }
    }

    for accessor in filter.array("remove_keys") {
        group.push(RecordField::new(filter, "remove_keys", &accessor).deletion());
    }
    if filter.text("whitelist_keys").is_some() {
        // The fields get the order of the list.
        let original = group.variable(&["body"]);
        group.set("body", "{}");
        for key in filter.array("whitelist_keys").into_iter().chain(assigned) {
            let name = ottl_literal(&key);
            group.push(format!(r#"merge_maps(body, {{{name}: {original}[{name}]}}, "upsert") where ContainsValue(Keys({original}), {name})"#));
        }
    }
}

fn convert_modifier_value(template: &str, group: &mut StatementGroup) -> Option<String> {
    if !template.contains("${") {
        return Some(ottl_literal(template));
    }

    // These exist only in `record_transformer`, where `time` is also of another class.
    let is_undefined = template.split(['{', '|']).skip(1).any(|code| {
        ["hostname", "tag_prefix", "tag_suffix", "time"]
            .iter()
            .any(|name| code.trim().starts_with(name))
    });
    let syntax = PlaceholderSyntax {
        is_ruby: true,
        keeps_types: true,
        has_bare_fields: false,
    };
    syntax.value(template, group).filter(|_| !is_undefined)
}

pub(super) struct PlaceholderSyntax {
    pub(super) is_ruby: bool,
    /// Whether a value that is a single placeholder keeps its type.
    pub(super) keeps_types: bool,
    /// Whether `${name}` reads a field.
    pub(super) has_bare_fields: bool,
}

impl PlaceholderSyntax {
    pub(super) fn value(&self, template: &str, group: &mut StatementGroup) -> Option<String> {
        if self.is_ruby && (template.contains("#{") || template.contains('\\')) {
            return None;
        }
        if template.starts_with(['{', '[']) {
            let parsed = format!("ParseJSON({}, parse_ints=true)", ottl_literal(template));
            return (!template.contains("${"))
                .then(|| group.variable(&[&ottl_literal(template), &parsed]));
        }
        let mut parts = Vec::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once("${") {
            let (code, after) = after.split_once('}')?;
            let value = self.alternatives(code, group)?;
            if self.keeps_types && template.len() == code.len() + "${}".len() {
                return Some(group.variable(&[&value]));
            }
            parts.extend([ottl_literal(before), group.stringify(&value)]);
            rest = after;
        }
        if parts.is_empty() {
            return Some(ottl_literal(template));
        }
        parts.push(ottl_literal(rest));
        Some(format!("Concat({}, \"\")", list(&parts)))
    }

    /// `a || b` is the first value that is neither nil nor false.
    fn alternatives(&self, code: &str, group: &mut StatementGroup) -> Option<String> {
        if !self.is_ruby || !code.contains("||") {
            return self.placeholder(code);
        }
        let mut values = code.rsplit("||").map(|it| {
            ruby_string(it)
                .map(ottl_literal)
                .or_else(|| self.placeholder(it))
        });
        let result = group.variable(&[&values.next()??]);
        for value in values {
            let value = value?;
            group.set_if(&result, &value, &format!("{value} != false"));
        }
        Some(result)
    }

    fn placeholder(&self, code: &str) -> Option<String> {
        let code = if self.is_ruby { code.trim() } else { code };
        let inside = |open: &str, close: char| code.strip_prefix(open)?.strip_suffix(close);

        if let Some(index) = inside("tag_parts[", ']') {
            return tag_part(TAG, index);
        }
        for (name, regex) in [
            ("tag_prefix[", "^(?P<part>(?:[^.]*[.]){N}[^.]*)"),
            ("tag_suffix[", "^(?:[^.]*[.]){N}(?P<part>.*)"),
        ] {
            if let Some(index) = inside(name, ']') {
                let regex = regex.replace('N', &index.parse::<u8>().ok()?.to_string());
                return Some(format!(r#"ExtractPatterns({TAG}, "{regex}")["part"]"#));
            }
        }

        if let Some(key) = inside("record[", ']').filter(|key| self.is_ruby || key.starts_with('"'))
        {
            return Some(member_path("body", ruby_string(key)?));
        }
        if let Some(keys) = inside("record.dig(", ')').filter(|_| self.is_ruby) {
            return keys.split(',').try_fold("body".to_owned(), |path, key| {
                Some(member_path(&path, ruby_string(key)?))
            });
        }

        if self.is_ruby
            && let Some(time) = convert_time_call(code)
        {
            return Some(time);
        }

        match code {
            "tag" => Some(TAG.to_owned()),
            "time" if !self.is_ruby => Some(r#"RubyTime(time, "%F %T %z")"#.to_owned()),
            "record" if self.is_ruby => Some("body".to_owned()),
            "record.to_json" if self.is_ruby => Some("RubyJSON(body)".to_owned()),
            "hostname" => Some(ottl_literal(HOSTNAME)),
            "record" | "tags" | "tag_parts" | "tag_prefix" | "tag_suffix" | "" => None,
            name if self.has_bare_fields && !name.contains('[') => Some(member_path("body", name)),
            _ => None,
        }
    }
}

/// Converts `strftime`, `iso8601` or `to_i` on the event's time or the current time.
fn convert_time_call(code: &str) -> Option<String> {
    let (time, method) = [
        ("time.", "time"),
        ("Time.at(time).", "time"),
        ("Time.now.", "Now()"),
    ]
    .into_iter()
    .find_map(|(receiver, time)| Some((time, code.strip_prefix(receiver)?)))?;
    let (zone, offset, method) = match method.strip_prefix("utc.") {
        Some(method) => ("UTC", "Z", method),
        None => ("", "%:z", method),
    };

    let layout = match method {
        "to_i" => return Some(format!("UnixSeconds({time})")),
        "iso8601" => format!("%FT%T{offset}"),
        "iso8601(3)" => format!("%FT%T.%L{offset}"),
        "iso8601(6)" => format!("%FT%T.%6N{offset}"),
        "iso8601(9)" => format!("%FT%T.%N{offset}"),
        _ => ruby_string(method.strip_prefix("strftime(")?.strip_suffix(')')?)?.to_owned(),
    };
    ottl::ruby_time_format(&layout)?;
    Some(format!(
        "RubyTime({time}, {}, {})",
        quote(&layout),
        quote(zone)
    ))
}
