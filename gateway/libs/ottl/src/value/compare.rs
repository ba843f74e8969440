//! Equality and ordering of values.

use std::cmp::Ordering;

use super::{OrderedMap, Value};
use crate::tree::ComparisonOperator;

/// Compares two values. Values of different types are unequal and unordered, except for integers
/// and doubles.
pub(crate) fn compare(left: &Value<'_>, operator: ComparisonOperator, right: &Value<'_>) -> bool {
    let order = match (left, right) {
        (Value::Nil, Value::Nil) => Some(Ordering::Equal),
        (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
        (Value::Int(left), Value::Int(right)) => Some(left.cmp(right)),
        (Value::Int(left), Value::Double(right)) => (*left as f64).partial_cmp(right),
        (Value::Double(left), Value::Int(right)) => left.partial_cmp(&(*right as f64)),
        (Value::Double(left), Value::Double(right)) => left.partial_cmp(right),
        (Value::Text(left), Value::Text(right)) => Some(left.cmp(right)),
        (Value::Bytes(left), Value::Bytes(right)) => Some(left.cmp(right)),
        (Value::Time(left), Value::Time(right)) => Some(left.at.cmp(&right.at)),
        (Value::Duration(left), Value::Duration(right)) => Some(left.cmp(right)),
        // The remaining types support only equality.
        _ => {
            return match operator {
                ComparisonOperator::Equal => is_same(left, right),
                ComparisonOperator::NotEqual => !is_same(left, right),
                _ => false,
            };
        }
    };
    match operator {
        ComparisonOperator::Equal => order == Some(Ordering::Equal),
        ComparisonOperator::NotEqual => order != Some(Ordering::Equal),
        ComparisonOperator::Less => order == Some(Ordering::Less),
        ComparisonOperator::LessOrEqual => order.is_some_and(Ordering::is_le),
        ComparisonOperator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
        ComparisonOperator::Greater => order == Some(Ordering::Greater),
    }
}

/// Whether two values have the same type and content, ignoring the order of map entries.
fn is_same(left: &Value<'_>, right: &Value<'_>) -> bool {
    match (left, right) {
        (Value::Nil, Value::Nil) => true,
        (Value::Bool(left), Value::Bool(right)) => left == right,
        (Value::Int(left), Value::Int(right)) => left == right,
        (Value::Double(left), Value::Double(right)) => left == right,
        (Value::Text(left), Value::Text(right)) => left == right,
        (Value::Bytes(left), Value::Bytes(right)) => left == right,
        (Value::Time(left), Value::Time(right)) => left.at == right.at,
        (Value::Duration(left), Value::Duration(right)) => left == right,
        (Value::Id(left), Value::Id(right)) => left == right,
        (Value::List(left), Value::List(right)) => {
            left.len() == right.len()
                && left
                    .iter()
                    .zip(right)
                    .all(|(one, other)| is_same(one, other))
        }
        (Value::Map(OrderedMap(entries)), Value::Map(right)) => {
            if entries.len() != right.0.len() {
                return false;
            }
            let mut right = super::MapBuilder::from(right.borrowed());
            entries
                .iter()
                .all(|(key, value)| right.get(key).is_some_and(|other| is_same(value, other)))
        }
        (Value::Messages(_, left), Value::Messages(_, right)) => left == right,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ComparisonOperator::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};

    #[test]
    fn comparisons_follow_go() {
        let one = || Value::Int(1);
        let list = |values: &[i64]| Value::from(values.to_vec());
        let table: [(Value<'_>, Value<'_>, &[ComparisonOperator]); 14] = [
            (
                Value::Nil,
                Value::Nil,
                &[Equal, LessOrEqual, GreaterOrEqual],
            ),
            (Value::Nil, one(), &[NotEqual]),
            (one(), 1.0.into(), &[Equal, LessOrEqual, GreaterOrEqual]),
            (one(), 1.5.into(), &[NotEqual, Less, LessOrEqual]),
            ("1".into(), one(), &[NotEqual]),
            ("b".into(), "a".into(), &[NotEqual, Greater, GreaterOrEqual]),
            (false.into(), true.into(), &[NotEqual, Less, LessOrEqual]),
            (f64::NAN.into(), f64::NAN.into(), &[NotEqual]),
            (
                Value::Duration(1),
                Value::Duration(2),
                &[NotEqual, Less, LessOrEqual],
            ),
            (Value::Duration(1), one(), &[NotEqual]),
            (list(&[1, 2]), list(&[1, 2]), &[Equal]),
            (list(&[1, 2]), list(&[2, 1]), &[NotEqual]),
            (list(&[1]), vec![1.0].into(), &[NotEqual]),
            (
                OrderedMap::from_iter([("a", 1i64), ("b", 2)]).into(),
                OrderedMap::from_iter([("b", 2i64), ("a", 1)]).into(),
                &[Equal],
            ),
        ];

        let all = [Equal, NotEqual, Less, LessOrEqual, GreaterOrEqual, Greater];
        for (left, right, expected) in &table {
            for operator in all {
                let is = compare(left, operator, right);
                assert_eq!(
                    is,
                    expected.contains(&operator),
                    "{left:?} {operator:?} {right:?}"
                );
            }
        }
    }
}
