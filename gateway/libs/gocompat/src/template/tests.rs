use super::*;

fn render_template(template: &str) -> Result<String, String> {
    let data = [
        ("app", "not this"),
        ("app", "loki"),
        ("level", "WARN"),
        ("n", "5"),
        ("empty", ""),
    ];
    let data = data.map(|(name, value)| (name, value.into()));
    Template::new(template)
        .map_err(|error| error.to_string())?
        .run(&data)
        .map_err(|error| error.to_string())
}

#[test]
fn output_matches_go() {
    for (template, expected) in [
        ("plain", "plain"),
        ("{{ .app }} doki", "loki doki"),
        ("{{ .nothing }}", "<no value>"),
        ("{{ . }}", "map[app:loki empty: level:WARN n:5]"),
        ("{{ with .app }}{{ len $ }}{{ end }}", "4"),
        ("a {{- .app -}} b", "alokib"),
        ("{{/* a comment */}}x{{- /* another */ -}} y", "xy"),
        ("{{ ToLower .level }}", "warn"),
        ("{{ .level | ToLower | printf \"%s!\" }}", "warn!"),
        ("{{ if eq .level \"WARN\" }}W{{ else }}-{{ end }}", "W"),
        (
            "{{ if ne .level \"WARN\" }}W{{ else if .app }}A{{ end }}",
            "A",
        ),
        ("{{ if and .app (not .empty) }}yes{{ end }}", "yes"),
        ("{{ if or .empty .nothing }}yes{{ else }}no{{ end }}", "no"),
        ("{{ with .app }}<{{ . }}>{{ end }}", "<loki>"),
        ("{{ with .empty }}x{{ else }}{{ $.app }}{{ end }}", "loki"),
        ("{{ $x := .app }}{{ $x }}{{ $x = \"b\" }}{{ $x }}", "lokib"),
        (
            "{{ range splitList \",\" \"a,b\" }}[{{ . }}]{{ end }}",
            "[a][b]",
        ),
        (
            "{{ range $i, $e := splitList \",\" \"a,b\" }}{{ $i }}{{ $e }}{{ end }}",
            "0a1b",
        ),
        ("{{ splitList \"\" \"äb\" | join \"-\" }}", "ä-b"),
        ("{{ Replace .app \"lo\" \"LO\" 1 }}", "LOki"),
        ("{{ Replace \"aaa\" \"a\" \"b\" -1 }}", "bbb"),
        (
            "{{ Trim \"!!x!!\" \"!\" }}{{ TrimLeft \"!!x!!\" \"!\" }}",
            "xx!!",
        ),
        (
            "{{ TrimPrefix .app \"lo\" }}{{ TrimSuffix .app \"ki\" }}",
            "kilo",
        ),
        (
            "{{ TrimSpace \"  x \" }}|{{ TrimRight \"x  \" \" \" }}|",
            "x|x|",
        ),
        ("{{ regexReplaceAll \"(o)(k)\" .app \"${2}_$1\" }}", "lk_oi"),
        ("{{ regexReplaceAllLiteral \"o\" .app \"$1\" }}", "l$1ki"),
        (
            "{{ printf \"%05.1f|%d|%q|%v|%x|%-4s|%3s|%t|%%\" 2.25 7 \"a\" \"b\" \"hi\" \"c\" \"d\" true }}",
            "002.2|7|\"a\"|b|6869|c   |  d|true|%",
        ),
        (
            "{{ len .app }} {{ index (splitList \",\" \"a,b\") 1 }}",
            "4 b",
        ),
        (
            "{{ lt 1 2 }} {{ ge \"a\" \"b\" }} {{ eq 1 2 1 }}",
            "true false true",
        ),
        ("{{ print 1 2 \"a\" \"b\" 3 }}", "1 2ab3"),
        ("{{ .empty | default \"d\" }}", "d"),
        ("{{ .app | upper | trunc 2 }}", "LO"),
        ("{{ ToUpper \"straße\" }}{{ ToLower \"ΣΑΣ\" }}", "STRAßEσασ"),
        ("{{ `raw \\n` }}{{ \"\\t\" }}{{ 'a' }}", "raw \\n\t97"),
        (
            "{{ contains \"ok\" .app }}{{ hasPrefix \"lo\" .app }}",
            "truetrue",
        ),
        ("{{ .n | int | add 2 }}", "7"),
    ] {
        assert_eq!(
            render_template(template).as_deref(),
            Ok(expected),
            "{template}"
        );
    }

    // The standard SHA3-256 test vector for empty input.
    assert_eq!(
        render_template("{{ Hash \"\" \"\" }}").unwrap(),
        "a7ffc6f8bf1ed76651c14756a061d662f580ff4de43b49fa82d80a4b80f8434a"
    );
}

#[test]
fn rejects_invalid_templates() {
    for (template, words) in [
        ("{{ .app", "not closed"),
        (
            "{{ nofunction .app }}",
            "function \"nofunction\" not defined",
        ),
        ("{{ if .app }}x", "has no {{end}}"),
        ("{{ end }}", "unexpected {{end}}"),
        ("{{ \"a }}", "quote"),
        ("{{ $x }}", "$x is not defined"),
        ("{{ (.app }}", "expected )"),
        ("{{ .app | }}", "missing command"),
        ("{{ template x }}", "needs a name in quotes"),
        (
            "{{ if .app }}{{ define \"x\" }}{{ end }}{{ end }}",
            "within another block",
        ),
        ("{{ block \"x\" }}{{ end }}", "needs a value"),
        ("{{ genCA \"x\" 1 }}", "is not supported"),
        ("{{ }}", "empty"),
    ] {
        let error = Template::new(template).unwrap_err().to_string();
        assert!(error.contains(words), "{template}: {error}");
    }

    assert!(render_template("{{ lt \"a\" 1 }}").is_err());
    assert!(
        render_template("{{ template \"x\" }}")
            .unwrap_err()
            .contains("not defined")
    );
    assert!(
        render_template("{{ define \"x\" }}{{ template \"x\" }}{{ end }}{{ template \"x\" }}")
            .is_err()
    );
    assert!(
        render_template("{{ $d := dict }}{{ range until 300 }}{{ $d = dict \"a\" $d }}{{ end }}")
            .is_err()
    );
    assert!(
        render_template("{{ range until 2000 }}{{ range until 2000 }}{{ end }}{{ end }}").is_err()
    );
    assert!(render_template("{{ index .app 9 }}").is_err());
}

/// Most cases come from Sprig's tests and documentation.
#[test]
fn functions_match_sprig() {
    for (template, expected) in [
        // Dictionaries.
        (
            "{{ $names := dict \"192.0.2.1\" \"printer\" }}{{ get $names \"192.0.2.1\" | default \"x\" }}",
            "printer",
        ),
        (
            "{{ $d := dict \"a\" 1 \"b\" }}{{ $_ := set $d \"c\" 3 }}{{ $d }}",
            "map[a:1 b: c:3]",
        ),
        (
            "{{ $d := dict \"a\" 1 }}{{ $_ := set $d \"d\" $d }}{{ $d.d.a }}{{ hasKey $d \"x\" }}",
            "1false",
        ),
        (
            "{{ $d := dict \"a\" 1 \"b\" 2 }}{{ keys $d | sortAlpha }}{{ omit $d \"a\" }}{{ pick $d \"a\" }}",
            "[a b]map[b:2]map[a:1]",
        ),
        (
            "{{ merge (dict \"a\" 1) (dict \"a\" 2 \"b\" 3) }}{{ mergeOverwrite (dict \"a\" 1) (dict \"a\" 2) }}",
            "map[a:1 b:3]map[a:2]",
        ),
        (
            "{{ dig \"a\" \"b\" \"-\" (dict \"a\" (dict \"b\" 5)) }}{{ dig \"a\" \"x\" \"-\" (dict \"a\" (dict)) }}",
            "5-",
        ),
        (
            "{{ pluck \"a\" (dict \"a\" 1) (dict \"b\" 2) (dict \"a\" 3) }}{{ values (dict \"a\" 1) }}",
            "[1 3][1]",
        ),
        // Lists.
        (
            "{{ $l := list 1 2 3 }}{{ first $l }}{{ last $l }}{{ rest $l }}{{ initial $l }}{{ reverse $l }}",
            "13[2 3][1 2][3 2 1]",
        ),
        (
            "{{ append (list 1) 2 }}{{ prepend (list 1) 0 }}{{ concat (list 1) (list 2 3) }}",
            "[1 2][0 1][1 2 3]",
        ),
        (
            "{{ without (list 1 2 3) 2 }}{{ has 2 (list 1 2) }}{{ uniq (list 1 1 2) }}{{ compact (list 0 1 \"\" \"a\") }}",
            "[1 3]true[1 2][1 a]",
        ),
        (
            "{{ slice (list 1 2 3 4) 1 3 }}{{ chunk 2 (list 1 2 3) }}{{ until 3 }}{{ untilStep 3 0 -2 }}{{ seq 2 2 6 }}",
            "[2 3][[1 2] [3]][0 1 2][3 1]2 4 6",
        ),
        (
            "{{ seq 5 }}|{{ seq -1 }}|{{ seq 0 -3 }}|{{ tuple \"a\" 1 | join \"-\" }}",
            "1 2 3 4 5|1 0 -1|0 -1 -2 -3|a-1",
        ),
        (
            "{{ $v := \"foo$bar$baz\" | splitn \"$\" 2 }}{{ $v._1 }}{{ (split \"/\" \"a/b\")._0 }}",
            "bar$baza",
        ),
        // Text.
        (
            "{{ \"foo\" | substr 0 10 }}{{ \"baaaaaar\" | trunc -3 }}{{ \"x\" | trunc -9 }}",
            "fooaarx",
        ),
        (
            "{{ abbrev 5 \"hello world\" }}{{ abbrevboth 5 10 \"1234 5678 9123\" }}",
            "he......5678...",
        ),
        (
            "{{ snakecase \"FirstName\" }} {{ camelcase \"http_server\" }} {{ kebabcase \"FirstName\" }}",
            "first_name HttpServer first-name",
        ),
        (
            "{{ quote \"a\\\"b\" 1 nil }}{{ squote 1 }}{{ cat \"a\" nil 2 }}",
            "\"a\\\"b\" \"1\"'1'a 2",
        ),
        (
            "{{ indent 2 \"a\\nb\" }}{{ nindent 1 \"c\" }}{{ plural \"one\" \"many\" (len \"ab\") }}",
            "  a\n  b\n cmany",
        ),
        (
            "{{ initials \"First Try\" }}{{ untitle \"First Try\" }}{{ swapcase \"aB\" }}{{ nospace \" a b \" }}",
            "FTfirst tryAbab",
        ),
        ("{{ wrap 5 \"hello big world\" }}", "hello\nbig\nworld"),
        // Numbers.
        (
            "{{ add 1 \"2\" 3 }} {{ sub 5 2 }} {{ mul 2 3 }} {{ div 7 2 }} {{ mod 7 2 }} {{ max 1 5 2 }} {{ add1 4 }}",
            "6 3 6 3 1 5 5",
        ),
        (
            "{{ addf 0.1 0.2 }} {{ mulf 1.1 1.1 }} {{ divf 10 3 }} {{ subf 7.5 2 3 }}",
            "0.3 1.21 3.3333333333333335 2.5",
        ),
        (
            "{{ round 123.555555 3 }} {{ ceil 1.1 }} {{ floor 1.9 }} {{ toDecimal \"777\" }}",
            "123.556 2 1 511",
        ),
        (
            "{{ 1000000.0 }} {{ 1e3 }} {{ 0x10 }} {{ 010 }} {{ 1_000 }} {{ .5 }}",
            "1e+06 1000 16 8 1000 0.5",
        ),
        (
            "{{ int \"010\" }} {{ int \"5.7\" }} {{ int \"x\" }} {{ int64 2.9 }} {{ float64 \"1.50\" }} {{ atoi \"42\" }}",
            "8 5 0 2 1.5 42",
        ),
        (
            "{{ typeOf (add 1 2) }} {{ kindOf (list) }} {{ typeOf (splitList \",\" \"a\") }} {{ kindIs \"string\" .app }}",
            "int64 slice []string true",
        ),
        (
            "{{ printf \"%d %s %5.2f|%T\" (add 1 2) 3 1.234 now }}",
            "3 %!s(int=3)  1.23|time.Time",
        ),
        // Encodings.
        (
            "{{ fromJson \"[1234567890123456789, 18446744073709551617]\" }}",
            "[1234567890123456789 18446744073709551617]",
        ),
        (
            "{{ (fromJson \"{\\\"a\\\": {\\\"b\\\": [1, null]}}\").a.b }}",
            "[1 <nil>]",
        ),
        (
            "{{ toJson (dict \"b\" 1 \"a\" \"<\") }}{{ toRawJson (list \"<\") }}",
            "{\"a\":\"\\u003c\",\"b\":1}[\"<\"]",
        ),
        (
            "{{ toPrettyJson (dict \"a\" (list 1 2) \"b\" (dict)) }}",
            "{\n  \"a\": [\n    1,\n    2\n  ],\n  \"b\": {}\n}",
        ),
        (
            "{{ b64enc \"coffee\" }} {{ b64dec \"Y29mZmVl\" }} {{ b32enc \"coffee\" }} {{ b32dec \"MNXWMZTFMU======\" }}",
            "Y29mZmVl coffee MNXWMZTFMU====== coffee",
        ),
        (
            "{{ sha1sum \"abc\" }} {{ adler32sum \"abc\" }}",
            "a9993e364706816aba3e25717850c26c9cd0d89d 38600999",
        ),
        (
            "{{ sha512sum \"\" | trunc 16 }} {{ sha256sum \"abc\" | trunc 16 }} {{ Sha2Hash \"a\" \"bc\" | trunc 16 }}",
            "cf83e1357eefb8bd ba7816bf8f01cfea ba7816bf8f01cfea",
        ),
        (
            "{{ $u := urlParse \"http://u:p@a.b:80/c?d=e#f\" }}{{ $u.hostname }}{{ $u.path }}{{ urlJoin $u }}",
            "a.b/chttp://u:p@a.b:80/c?d=e#f",
        ),
        // Patterns.
        (
            "{{ regexFindAll \"[2,4,6,8]\" \"123456789\" -1 }}{{ regexSplit \"z+\" \"pizza\" -1 }}",
            "[2 4 6 8][pi a]",
        ),
        (
            "{{ regexMatch \"^{\" \"{}\" }}{{ regexQuoteMeta \"1.2\" }}{{ regexFind \"z\" \"a\" }}",
            "true1\\.2",
        ),
        // Times.
        (
            "{{ toDate \"2006-01-02 MST\" \"2017-12-31 UTC\" | dateModify \"-1.5h\" | unixEpoch }}",
            "1514673000",
        ),
        (
            "{{ dateInZone \"02/01/2006 15:04\" 1514678400 \"UTC\" }} {{ htmlDateInZone 0 \"UTC\" }}",
            "31/12/2017 00:00 1970-01-01",
        ),
        (
            "{{ duration \"95\" }} {{ durationRound \"2h10m5s\" }} {{ durationRound \"-400h\" }}",
            "1m35s 2h 16d",
        ),
        (
            "{{ (toDate \"2006-01-02 MST\" \"2017-12-31 UTC\").UTC.Format \"Mon 2\" }}",
            "Sun 31",
        ),
        // Others.
        (
            "{{ semverCompare \"^1.2.0\" \"1.9.3\" }} {{ (semver \"v1.2\").Minor }} {{ semver \"1.2\" }}",
            "true 2 1.2.0",
        ),
        (
            "{{ ternary \"a\" \"b\" true }}{{ coalesce 0 \"\" \"c\" }}{{ all 1 0 }}{{ any 1 0 }}{{ empty .none }}",
            "acfalsetruetrue",
        ),
        (
            "{{ base \"/a/b.log\" }} {{ dir \"/a/b.log\" }} {{ ext \"b.log\" }} {{ clean \"a//b/..\" }} {{ isAbs \"a\" }}",
            "b.log /a .log a false",
        ),
        (
            "{{ len (randAlphaNum 5) }}{{ len uuidv4 }}{{ randInt 5 6 }}{{ len (shuffle \"abc\") }}",
            "53653",
        ),
        (
            "{{ env \"CORTEN_NO_SUCH_VARIABLE\" }}{{ expandenv \"a$CORTEN_NO_SUCH_VARIABLE.b\" }}",
            "a.b",
        ),
        (
            "{{ js \"it's\" }}{{ html \"<a>\" }}{{ urlquery \"a b&c\" }}",
            "it\\'s&lt;a&gt;a+b%26c",
        ),
    ] {
        assert_eq!(
            render_template(template).as_deref(),
            Ok(expected),
            "{template}"
        );
    }
}

#[test]
fn calls_named_templates() {
    for (template, expected) in [
        (
            "{{ define \"t\" }}<{{ . }}{{ $ }}>{{ end }}{{ template \"t\" .app }}{{ template \"t\" }}",
            "<lokiloki><<no value><no value>>",
        ),
        (
            "{{ block \"b\" .level }}{{ ToLower . }}{{ end }}{{ template \"b\" \"X\" }}",
            "warnx",
        ),
        (
            "{{ define \"f\" }}{{ if gt . 0 }}{{ . }}{{ template \"f\" (sub . 1) }}{{ end }}{{ end }}{{ template \"f\" 3 }}",
            "321",
        ),
        (
            "{{ and .none (index .none 1) }}{{ or .app (fail \"x\") }}",
            "<no value>loki",
        ),
        (
            "{{ .none.more }}{{ index . \"none\" }}{{ print .none }}",
            "<no value><no value><nil>",
        ),
    ] {
        assert_eq!(
            render_template(template).as_deref(),
            Ok(expected),
            "{template}"
        );
    }
}
