//! Arithmetic on numbers, times and durations.

use crate::tree::ArithmeticOperator;
use crate::value::Time;
use crate::{EvalError, Value};

/// As in Go, integer arithmetic yields integers and wraps on overflow.
pub(crate) fn calculate<'v>(
    left: Value<'_>,
    operator: ArithmeticOperator,
    right: Value<'_>,
) -> Result<Value<'v>, EvalError> {
    use ArithmeticOperator::{Add, Divide, Multiply, Subtract};
    let zero = || EvalError::new("attempted to divide by 0");
    Ok(match (left, operator, right) {
        (Value::Int(_), Divide, Value::Int(0)) => return Err(zero()),
        (Value::Int(left), _, Value::Int(right)) => Value::Int(match operator {
            Add => left.wrapping_add(right),
            Subtract => left.wrapping_sub(right),
            Multiply => left.wrapping_mul(right),
            Divide => left.wrapping_div(right),
        }),
        (Value::Time(time), Add, Value::Duration(nanoseconds))
        | (Value::Duration(nanoseconds), Add, Value::Time(time)) => {
            add_nanoseconds(time, nanoseconds)?
        }
        (Value::Time(time), Subtract, Value::Duration(nanoseconds)) => {
            add_nanoseconds(time, nanoseconds.wrapping_neg())?
        }
        (Value::Time(left), Subtract, Value::Time(right)) => {
            let between = left.at.as_nanosecond() - right.at.as_nanosecond();
            Value::Duration(between.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
        }
        (Value::Duration(left), Add, Value::Duration(right)) => {
            Value::Duration(left.wrapping_add(right))
        }
        (Value::Duration(left), Subtract, Value::Duration(right)) => {
            Value::Duration(left.wrapping_sub(right))
        }
        (left, _, right) => {
            let one = as_double(&left);
            let other = as_double(&right);
            let (Some(one), Some(other)) = (one, other) else {
                return Err(unsupported_operands(&left, operator, &right));
            };
            Value::Double(match operator {
                Add => one + other,
                Subtract => one - other,
                Multiply => one * other,
                Divide if other == 0.0 => return Err(zero()),
                Divide => one / other,
            })
        }
    })
}

fn as_double(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Int(number) => Some(*number as f64),
        Value::Double(number) => Some(*number),
        _ => None,
    }
}

fn add_nanoseconds<'v>(time: Time, nanoseconds: i64) -> Result<Value<'v>, EvalError> {
    let at = time.at.as_nanosecond() + i128::from(nanoseconds);
    let moved = Time::utc(at).ok_or_else(|| EvalError::new("the time is out of range"))?;
    let zone = time.zone;
    Ok(Value::Time(Time { zone, ..moved }))
}

fn unsupported_operands(
    left: &Value<'_>,
    operator: ArithmeticOperator,
    right: &Value<'_>,
) -> EvalError {
    let verb = match operator {
        ArithmeticOperator::Add => "add",
        ArithmeticOperator::Subtract => "subtract",
        ArithmeticOperator::Multiply => "multiply",
        ArithmeticOperator::Divide => "divide",
    };
    let left = left.type_name();
    let right = right.type_name();
    EvalError::new(format!("cannot {verb} {left} and {right}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixed_types_follow_go() {
        use ArithmeticOperator::{Add, Divide, Multiply, Subtract};
        let time = |at| Value::Time(Time::utc(at).unwrap());
        let table = [
            (Value::Int(7), Divide, Value::Int(2), "Int(3)"),
            (Value::Int(7), Divide, Value::Double(2.0), "Double(3.5)"),
            (
                Value::Int(i64::MAX),
                Add,
                Value::Int(1),
                "Int(-9223372036854775808)",
            ),
            (Value::Double(1.5), Multiply, Value::Int(2), "Double(3.0)"),
            (time(5), Subtract, time(3), "Duration(2)"),
            (
                Value::Duration(5),
                Subtract,
                Value::Duration(7),
                "Duration(-2)",
            ),
        ];

        for (left, operator, right, expected) in table {
            let result = calculate(left, operator, right).unwrap();
            assert_eq!(format!("{result:?}"), expected);
        }

        for (left, operator, right, expected) in [
            (
                Value::Int(1),
                Divide,
                Value::Int(0),
                "attempted to divide by 0",
            ),
            (
                "a".into(),
                Add,
                Value::Int(0),
                "cannot add string and int64",
            ),
            (time(5), Add, time(3), "cannot add time.Time and time.Time"),
        ] {
            let error = calculate(left, operator, right).unwrap_err();
            assert_eq!(error.to_string(), expected);
        }
    }
}
