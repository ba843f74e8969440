use proptest::prelude::*;

use super::*;

/// Generates syntax trees that the parser could produce.
fn expressions() -> BoxedStrategy<Expression> {
    let name = || "[a-z][a-z0-9_]{0,6}".prop_filter("no keyword", |name| !is_keyword(name));
    let text = || "[a-zé\"\\\\\n\t\u{1}]{0,6}";
    let leaf = prop_oneof![
        Just(SyntaxNode::Nil),
        any::<bool>().prop_map(SyntaxNode::Bool),
        (0..i64::MAX).prop_map(SyntaxNode::Int),
        prop_oneof![0.0..1e9, Just(1e300), Just(1.5e-9)].prop_map(SyntaxNode::Double),
        text().prop_map(SyntaxNode::Text),
        prop::collection::vec(any::<u8>(), 1..4).prop_map(SyntaxNode::Bytes),
        "[A-Z][A-Z0-9_]{0,6}".prop_map(SyntaxNode::Name),
    ];
    let leaf = leaf.prop_map(|node| Expression { at: 0, node }).boxed();
    let tree = leaf.prop_recursive(4, 32, 4, move |inner| {
        let keys = || prop::collection::vec(inner.clone(), 0..2);
        let some = |count| prop::collection::vec(inner.clone(), count);
        let pair = || {
            (
                inner.clone().prop_map(Box::new),
                inner.clone().prop_map(Box::new),
            )
        };
        let segment = (name(), keys()).prop_map(|(name, keys)| PathSegment { name, keys });
        let argument = (prop::option::of(name()), inner.clone());
        let call = (
            "[A-Za-z][a-zA-Z0-9]{0,6}",
            prop::collection::vec(argument, 0..3),
            keys(),
        );
        let call = call.prop_filter("no keyword", |(name, ..)| !is_keyword(name));
        let operators = [
            ArithmeticOperator::Add,
            ArithmeticOperator::Subtract,
            ArithmeticOperator::Multiply,
            ArithmeticOperator::Divide,
        ];
        let comparisons = [
            ComparisonOperator::Equal,
            ComparisonOperator::Less,
            ComparisonOperator::GreaterOrEqual,
        ];

        prop_oneof![
            prop::collection::vec(segment, 1..4).prop_map(SyntaxNode::Path),
            call.prop_map(|(name, arguments, keys)| SyntaxNode::Call(CallExpression {
                name,
                arguments,
                keys
            })),
            some(0..4).prop_map(SyntaxNode::List),
            prop::collection::vec((text(), inner.clone()), 0..3).prop_map(SyntaxNode::Map),
            (prop::collection::vec(name(), 0..3), inner.clone())
                .prop_map(|(names, body)| SyntaxNode::Lambda(names, Box::new(body))),
            (any::<bool>(), inner.clone())
                .prop_map(|(is_minus, value)| SyntaxNode::Signed(is_minus, Box::new(value))),
            (prop::sample::select(operators.to_vec()), pair())
                .prop_map(|(operator, (left, right))| SyntaxNode::Math(operator, left, right)),
            (prop::sample::select(comparisons.to_vec()), pair()).prop_map(
                |(comparison, (left, right))| SyntaxNode::Compare(comparison, left, right)
            ),
            inner
                .clone()
                .prop_map(|value| SyntaxNode::Not(Box::new(value))),
            some(2..4).prop_map(SyntaxNode::All),
            some(2..4).prop_map(SyntaxNode::Any),
        ]
        .prop_map(|node| Expression { at: 0, node })
    });
    tree.boxed()
}

fn is_keyword(name: &str) -> bool {
    ["nil", "true", "false", "not", "and", "or", "where"].contains(&name)
}

proptest! {
    #[test]
    fn printed_expressions_parse_back(tree in expressions()) {
        let text = tree.to_string();
        match expression(&text) {
            // Compare the text, because a chain nested at the start of a chain is flattened.
            Ok(read) => prop_assert_eq!(read.to_string(), text),
            Err(error) => prop_assert!(error.message.contains("nested"), "{}: {}", text, error),
        }
    }

    #[test]
    fn errors_stay_within_the_input(text in "[-a-zA-Z0-9(){}\\[\\]=!<>+*/.,:\"\\\\ _é]{0,40}") {
        for result in [statement(&text).map(drop), expression(&text).map(drop)] {
            if let Err(error) = result {
                prop_assert!(error.offset <= text.len());
                prop_assert!(!error.explain(&text).is_empty());
            }
        }
    }
}

#[test]
fn operator_precedence() {
    for (text, expected) in [
        (
            "a == 1 and b == 2 or not c == 3",
            "a == 1 and b == 2 or not c == 3",
        ),
        (
            "(a == 1 and (b == 2 or c == 3))",
            "a == 1 and (b == 2 or c == 3)",
        ),
        ("1+2*3-(4-5)", "1 + 2 * 3 - (4 - 5)"),
        ("((1+2))*-x", "(1 + 2) * -x"),
        ("not (a == 1 and b == 2)", "not (a == 1 and b == 2)"),
        (
            "F(x=1,(k,_)=>k==1)[0][\"a\"]",
            "F(x = 1, (k, _) => k == 1)[0][\"a\"]",
        ),
        ("{\"a\":1 \"b\":[]}", "{\"a\": 1, \"b\": []}"),
    ] {
        assert_eq!(expression(text).unwrap().to_string(), expected);
    }
}

#[test]
fn errors_report_their_offset() {
    for (text, offset, message) in [
        ("set(a, 1) wher true", 10, "expected the end, found `wher`"),
        ("set(a, 1", 8, "expected `,` or `)`, found the end"),
        ("set(a, 1) where", 15, "expected a value, found the end"),
        ("set(a, )", 7, "expected a value, found `)`"),
        ("", 0, "expected a value, found the end"),
        ("set(a.1, 2)", 5, "expected `,` or `)`, found 0.1"),
    ] {
        let error = statement(text).unwrap_err();
        assert_eq!((error.offset, &*error.message), (offset, message), "{text}");
    }
    let deep = format!("{}1{}", "(".repeat(1000), ")".repeat(1000));
    assert!(
        expression(&deep)
            .unwrap_err()
            .message
            .contains("nested more than 64")
    );
    let long = format!("\"{}\"", "a".repeat(STATEMENT_BYTES_MAX));
    assert!(
        expression(&long)
            .unwrap_err()
            .message
            .contains("longer than")
    );
    let chain = vec!["a == 1"; 1000].join(" and ");
    assert!(expression(&chain).is_ok());
}
