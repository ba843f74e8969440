mod encodings;
mod styles;

use super::*;
use LogLevel::*;

fn pattern(line: &str) -> (LogLevel, String, u64) {
    let mut text = String::new();
    let pattern = LinePattern::new(&ParsedLine::new(line), &mut text);
    (pattern.level, text, pattern.hash)
}

#[test]
fn formats_give_their_level_and_words() {
    for (line, level, text) in [
        (
            "2027-01-04 10:00:01,123 ERROR [pool-1] c.s.Cart - no item 7",
            Error,
            "* ERROR * c.s.Cart no item *",
        ),
        (
            r#"{"ts":1.5,"level":"warn","msg":"slow query 12ms","user":"ann"}"#,
            Warn,
            "slow query *",
        ),
        (
            r#"{"level":50,"err":{"message":"inner"},"msg":"failed"}"#,
            Error,
            "failed inner",
        ),
        (
            r#"{"log":{"level":"error"},"message":"disk full"}"#,
            Error,
            "disk full",
        ),
        (
            r#"{"level":"INFO","fields":{"message":"ready"}}"#,
            Info,
            "ready",
        ),
        (
            r#"{"@mt":"User {Name} left","@m":"User ann left","@l":"Warning"}"#,
            Warn,
            "User Name left",
        ),
        (
            r#"{"log":"{\"level\":\"error\",\"msg\":\"oops\"}\n","stream":"stderr"}"#,
            Error,
            "oops",
        ),
        (
            r#"{"levelname":"INFO","message":"\u7528\u623712\u767b\u5f55"}"#,
            Info,
            "用户 * 登录",
        ),
        (
            r#"{"action":"deny","status":503,"port":22}"#,
            Error,
            "action deny status 503 port *",
        ),
        (
            r#"Jan 4 10:00:01 web api[7]: {"level":"info","msg":"up"}"#,
            Info,
            "up",
        ),
        (
            r#"ERROR rejected {"message":"ann"}"#,
            Error,
            "ERROR rejected *",
        ),
        (
            r#"ts=1 level=error msg="retry 3 failed" user=ann"#,
            Error,
            "retry * failed",
        ),
        ("action=deny port=22", Unknown, "action deny port *"),
        (
            "login failed user=ann message=late",
            Unknown,
            "login failed user * message *",
        ),
        (
            "<11>Jan 4 10:00:01 web sshd[7]: no key for 'ann'",
            Error,
            "* Jan * web sshd * no key for *",
        ),
        (
            "E0104 10:00:01.1 1 a.go:12] sync failed",
            Error,
            "* a.go * sync failed",
        ),
        (
            "\x1b[31mERROR\x1b[0m link ab:cd:0e:ff:aa:bb is down.",
            Error,
            "ERROR link * is down",
        ),
        (
            "2027-01-04|WARN|db|pool exhausted",
            Warn,
            "* WARN db pool exhausted",
        ),
        (
            "upstream returned status 502 after 502 ms",
            Unknown,
            "upstream returned status 502 after * ms",
        ),
        (
            r#"10.0.0.1 - ann [04/Jan/2027:10:00:01 +0000] "GET /api/orders/7?q=a HTTP/1.1" 502 12 "-" "curl""#,
            Error,
            "GET api orders * status 502",
        ),
        (
            "Ошибка подключения к базе 10.0.0.1",
            Unknown,
            "Ошибка подключения к базе *",
        ),
        (
            "注文１２３の処理に失敗しました。",
            Unknown,
            "注文 * の処理に失敗しました",
        ),
        ("주문 123번 처리 실패", Unknown, "주문 * 번처리실패"),
        ("ผู้ใช้๑๒เข้าระบบ", Unknown, "ผู้ใช้ * เข้าระบบ"),
        ("فشل الطلب ١٢٣", Unknown, "فشل الطلب *"),
        ("", Unknown, ""),
    ] {
        let (actual_level, actual_text, _) = pattern(line);
        assert_eq!((actual_level, &*actual_text), (level, text), "{line}");
    }
}

#[test]
fn level_is_found_in_the_lines_that_other_detectors_get_wrong() {
    for (line, level) in [
        (r#"{"level":"INFO", "message":"no error"}"#, Info),
        (
            r#"{"stream":"stdout","log":{"level":"debug","sql":"SELECT error"}}"#,
            Debug,
        ),
        (
            "2025-04-29 15:54:44.190 DEBUG --- [ job-1] c.e.Stock : error count 0",
            Debug,
        ),
    ] {
        assert_eq!(pattern(line).0, level, "{line}");
    }
}

#[test]
fn only_the_level_and_the_words_decide_the_hash() {
    let hash = |line| pattern(line).2;
    assert_eq!(
        hash("retry 1 of /a/b by a@b.c"),
        hash("retry 22 of /c by d@e.f")
    );
    assert_eq!(hash("用户1登录失败"), hash("用户234登录失败"));
    assert_ne!(hash("用户1登录失败"), hash("用户1支付失败"));
    assert_ne!(hash("level=info msg=done"), hash("level=error msg=done"));
}

#[test]
fn higher_level_in_the_line_replaces_the_accompanying_one() {
    for (text, expected) in [
        ("level=error msg=done", Error),
        ("level=debug msg=done", Info),
        ("no error found", Info),
    ] {
        let tally = crate::LineTally::new(0);
        let mut candidates = crate::Candidates::collect(&tally, 1, [(); 0].into_iter(), |_, ()| {});
        candidates.push(&crate::LogLine {
            text,
            attributes: &[],
            bytes: text.len(),
            time: 0,
            level: Some(Info),
            trace_id: None,
            sample_rate: 1.0,
            is_exempt: false,
        });
        let level = candidates.lines[0].pattern.as_ref().unwrap().level;
        assert_eq!(level, expected, "{text}");
    }
}

#[test]
fn trace_id_is_read_from_json_and_logfmt() {
    for line in [
        r#"{"msg":"a","traceId":"4bf9"}"#,
        "request done trace_id=4bf9",
    ] {
        assert_eq!(
            ParsedLine::new(line).trace_id.as_deref(),
            Some("4bf9"),
            "{line}"
        );
    }
}

#[test]
fn any_sequence_of_fragments_has_a_bounded_pattern() {
    let fragments = [
        "{",
        "}",
        "\"",
        "\"msg\":",
        "=",
        " ",
        ":",
        "a",
        "7",
        "é",
        "用",
        "\x1b",
        "<",
        ">",
        "\\",
        " HTTP/",
        "\" 200",
        "]",
        "level=",
        "'",
        "\n",
        "\n\tat ",
        "\"err\":",
        "[",
        "Caused by:",
    ];
    for seed in 0..20_000_u64 {
        let pick = |index: u64| xxh3_64_with_seed(&index.to_le_bytes(), seed) as usize;
        let line: String = (0..seed % 24)
            .map(|index| fragments[pick(index) % fragments.len()])
            .collect();
        assert!(pattern(&line).1.len() <= TEXT_BYTES_MAX, "{line:?}");
    }
    assert!(pattern(&"é用 ".repeat(10_000)).1.len() <= TEXT_BYTES_MAX);
}
