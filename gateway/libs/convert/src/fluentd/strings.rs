//! Strings with parts that are evaluated when the configuration loads.
//!
//! Such a part is an Alloy expression between two NUL characters, which the reader rejects in its
//! input. The strings can therefore be joined with `format!`.

use crate::body::quote;

pub(crate) const HOSTNAME: &str = "\0constants.hostname\0";

/// Stands for Ruby code that has no equivalent.
const RUBY: &str = "\0\"\"\0";

/// Converts the code in `#{...}`.
pub(crate) fn embedded_ruby(code: &str) -> String {
    match code.trim() {
        "Socket.gethostname" | "hostname" => HOSTNAME.to_owned(),
        code => {
            environment_variable(code).map_or_else(|| RUBY.to_owned(), |it| format!("\0{it}\0"))
        }
    }
}

fn environment_variable(code: &str) -> Option<String> {
    let (name, default) = match code.strip_prefix("ENV.fetch(") {
        Some(call) => {
            let arguments = call.strip_suffix(')')?;
            arguments.split_once(',').unwrap_or((arguments, ""))
        }
        None => match code.strip_prefix("ENV[")?.split_once(']')? {
            (name, "") => (name, ""),
            (name, rest) => {
                let ternary = format!("? ENV[{name}] :");
                let rest = rest.trim();
                (
                    name,
                    rest.strip_prefix("||")
                        .or(rest.strip_prefix(ternary.as_str()))?,
                )
            }
        },
    };
    let variable = format!("sys.env({})", quote(ruby_string(name)?));
    let default = match default.trim() {
        "" => return Some(variable),
        boolean @ ("true" | "false") => boolean,
        number if number.parse::<u64>().is_ok() => number,
        other => ruby_string(other)?,
    };
    // Templates are split at these characters, which must not happen inside the expression.
    let default = quote(default).replace('$', r"\x24").replace('%', r"\x25");
    Some(format!("coalesce({variable}, {default})"))
}

/// The content of a quoted string without escapes or interpolation.
pub(crate) fn ruby_string(code: &str) -> Option<&str> {
    let inner = ['"', '\'']
        .into_iter()
        .find_map(|it| code.trim().strip_prefix(it)?.strip_suffix(it))?;
    (!inner.contains(['"', '\'', '\\']) && !inner.contains("#{")).then_some(inner)
}

pub(crate) fn is_dynamic(text: &str) -> bool {
    text.contains('\0')
}

pub(crate) fn is_ruby(text: &str) -> bool {
    text.contains(RUBY)
}

/// The Alloy expression for a string.
pub(crate) fn alloy_expression(text: &str) -> String {
    let parts = text
        .split('\0')
        .enumerate()
        .filter(|(_, part)| !part.is_empty() || text.is_empty());
    let parts = parts.map(|(index, part)| {
        if index % 2 == 1 {
            part.to_owned()
        } else if part.contains(['"', '\\'])
            && !part.contains(|it: char| it == '`' || it.is_control())
        {
            format!("`{part}`")
        } else {
            quote(part)
        }
    });
    parts.collect::<Vec<_>>().join(" + ")
}

/// The OTTL literal for a string.
pub(crate) fn ottl_literal(text: &str) -> String {
    if is_dynamic(text) {
        format!("\0string.format(\"%q\", {})\0", alloy_expression(text))
    } else {
        quote(text)
    }
}

/// The Alloy expression for `host:port`.
pub(crate) fn host_and_port(host: &str, port: &str) -> String {
    alloy_expression(&if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    })
}
