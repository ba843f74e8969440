//! Sanitizes Redis, Valkey and memcached commands.

/// The zero-based positions of the arguments that hold values.
enum ValuePositions {
    None,
    /// All arguments from this position on.
    From(usize),
    One(usize),
    /// Every `step` arguments, starting at `first`.
    Every {
        first: usize,
        step: usize,
    },
}

/// Replaces each value in Redis commands, one per line, with `?`. Keys are kept.
pub fn redis(commands: &str) -> String {
    let commands = split_words(commands.trim());
    let commands = commands.into_iter().map(|mut command| {
        let arguments = command.split_off(command.len().min(1));
        let name = command.concat();
        let arguments = without_values(&name.to_ascii_uppercase(), arguments);
        [vec![name], arguments].concat().join(" ")
    });
    commands.collect::<Vec<_>>().join("\n")
}

/// Removes the value from a memcached command.
pub fn memcached(command: &str) -> String {
    let line = command.split("\r\n").next().unwrap_or_default();
    line.trim().to_owned()
}

/// Splits each line into words. Whitespace and newlines inside quotes belong to the word.
fn split_words(text: &str) -> Vec<Vec<String>> {
    let mut lines = vec![Vec::new()];
    let mut word = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for char in text.chars().chain(['\n']) {
        let ends = char == '\n' || char == ' ' || char == '\t' || char == '\r';
        if ends && !is_quoted {
            if let Some(line) = lines.last_mut().filter(|_| !word.is_empty()) {
                line.push(std::mem::take(&mut word));
            }
            if char == '\n' {
                lines.push(Vec::new());
            }
            continue;
        }
        word.push(char);
        is_quoted ^= char == '"' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
    }
    // Handle an unclosed quote.
    if let Some(line) = lines.last_mut().filter(|_| !word.is_empty()) {
        line.push(word.trim_end().to_owned());
    }
    lines.retain(|line| !line.is_empty());
    lines
}

fn without_values(command: &str, mut arguments: Vec<String>) -> Vec<String> {
    let values = match command {
        "AUTH" | "MIGRATE" | "HELLO" => ValuePositions::From(0),
        "ACL" | "GEOHASH" | "GEOPOS" | "GEODIST" | "LPUSH" | "RPUSH" | "SREM" | "ZREM" | "SADD" => {
            ValuePositions::From(1)
        }
        "APPEND" | "GETSET" | "LPUSHX" | "GEORADIUSBYMEMBER" | "RPUSHX" | "SET" | "SETNX"
        | "SISMEMBER" | "ZRANK" | "ZREVRANK" | "ZSCORE" => ValuePositions::One(1),
        "HSETNX" | "LREM" | "LSET" | "SETBIT" | "SETEX" | "PSETEX" | "SETRANGE" | "ZINCRBY"
        | "SMOVE" | "RESTORE" => ValuePositions::One(2),
        "LINSERT" => ValuePositions::One(3),
        "GEOADD" => ValuePositions::Every { first: 3, step: 3 },
        "HSET" | "HMSET" => ValuePositions::Every { first: 2, step: 2 },
        "MSET" | "MSETNX" => ValuePositions::Every { first: 1, step: 2 },
        "CONFIG" if has_keyword_at(&arguments, 0, &["SET"]) => {
            ValuePositions::Every { first: 2, step: 2 }
        }
        "BITFIELD" => {
            for index in 3..arguments.len() {
                if has_keyword_at(&arguments, index - 3, &["SET"]) {
                    "?".clone_into(&mut arguments[index]);
                }
            }
            ValuePositions::None
        }
        "ZADD" => {
            let is_option = |index: &usize| {
                has_keyword_at(&arguments, *index, &["NX", "XX", "GT", "LT", "CH", "INCR"])
            };
            let options = (1..arguments.len()).take_while(is_option).count();
            ValuePositions::Every {
                first: options + 2,
                step: 2,
            }
        }
        _ => ValuePositions::None,
    };

    let (first, step) = match values {
        ValuePositions::None => return arguments,
        ValuePositions::From(first) => {
            arguments.truncate(first + 1);
            (first, usize::MAX)
        }
        ValuePositions::One(only) => (only, usize::MAX),
        ValuePositions::Every { first, step } => (first, step),
    };

    for argument in arguments.iter_mut().skip(first).step_by(step) {
        "?".clone_into(argument);
    }
    arguments
}

fn has_keyword_at(arguments: &[String], index: usize, wanted: &[&str]) -> bool {
    let argument = arguments.get(index);
    argument.is_some_and(|argument| {
        wanted
            .iter()
            .any(|wanted| argument.eq_ignore_ascii_case(wanted))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_masked_and_keys_kept() {
        for (before, after) in [
            ("AUTH my-secret", "AUTH ?"),
            ("AUTH", "AUTH"),
            ("acl setuser me on >secret", "acl setuser ?"),
            ("GET user:1", "GET user:1"),
            ("SET user:1 \"top \\\" secret\" EX 10", "SET user:1 ? EX 10"),
            ("SETEX key 10 value", "SETEX key 10 ?"),
            ("LINSERT list BEFORE a b", "LINSERT list BEFORE a ?"),
            ("SADD key a b c", "SADD key ?"),
            (
                "GEOADD key 13.3 38.1 Palermo 15.0 37.5 Catania",
                "GEOADD key 13.3 38.1 ? 15.0 37.5 ?",
            ),
            ("HMSET key a 1 b 2", "HMSET key a ? b ?"),
            ("MSET a 1 b 2", "MSET a ? b ?"),
            ("CONFIG SET requirepass secret", "CONFIG SET requirepass ?"),
            ("CONFIG GET requirepass", "CONFIG GET requirepass"),
            (
                "BITFIELD key GET u4 0 SET i8 100 42",
                "BITFIELD key GET u4 0 SET i8 100 ?",
            ),
            ("ZADD key NX CH 1 one 2 two", "ZADD key NX CH 1 ? 2 ?"),
            ("ZADD key 1 one", "ZADD key 1 ?"),
            (
                "SET a 1\n  GET a\n\nSET b \"open",
                "SET a ?\nGET a\nSET b ?",
            ),
            ("", ""),
        ] {
            assert_eq!(redis(before), after, "{before}");
        }
        assert_eq!(memcached("set key 0 60 5\r\nvalue\r\n"), "set key 0 60 5");
        assert_eq!(memcached(" get key\r\n"), "get key");
    }
}
