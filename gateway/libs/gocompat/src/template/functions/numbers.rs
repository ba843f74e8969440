//! Arithmetic functions.

use rand::Rng;
use uuid::Uuid;

use super::{ANY, Args, CallResult, FunctionEntry, text_result};
use crate::template::{
    semver::{SemanticVersion, satisfies},
    value::TemplateValue,
};

/// Folds integers, wrapping on overflow as Go does.
fn fold_integers(args: Args<'_>, start: Option<i64>, step: fn(i64, i64) -> i64) -> CallResult {
    let mut numbers = args.iter().map(TemplateValue::to_int);
    let start = start.or_else(|| numbers.next()).unwrap_or(0);
    Ok(TemplateValue::Long(numbers.fold(start, step)))
}

fn divide_integers(args: Args<'_>, step: fn(i64, i64) -> i64) -> CallResult {
    match args[1].to_int() {
        0 => Err("integer divide by zero".into()),
        _ => fold_integers(args, None, step),
    }
}

/// A decimal number. Sprig uses decimal arithmetic, so that 0.1 + 0.2 is 0.3.
#[derive(Clone, Copy)]
struct Decimal {
    digits: i128,
    power: i32,
}

/// Decimal places of a quotient.
const DIVIDED_DIGITS: i32 = 16;

impl Decimal {
    /// The shortest decimal that round-trips to `number`.
    fn new(number: f64) -> Option<Self> {
        let text = format!("{number:e}");
        let (digits, power) = text.split_once('e')?;
        let behind = digits.split_once('.').map_or(0, |(_, behind)| behind.len());
        Some(Self {
            digits: digits.replace('.', "").parse().ok()?,
            power: power.parse::<i32>().ok()? - i32::try_from(behind).ok()?,
        })
    }

    fn float(self) -> Option<f64> {
        format!("{}e{}", self.digits, self.power).parse().ok()
    }

    /// Rescales to a smaller exponent.
    fn with_power(self, power: i32) -> Option<Self> {
        let zeros = u32::try_from(self.power.checked_sub(power)?).ok()?;
        let digits = self.digits.checked_mul(10_i128.checked_pow(zeros)?)?;
        Some(Self { digits, power })
    }

    fn add(self, other: Self) -> Option<Self> {
        let power = self.power.min(other.power);
        let digits = self
            .with_power(power)?
            .digits
            .checked_add(other.with_power(power)?.digits)?;
        Some(Self { digits, power })
    }

    fn multiply(self, other: Self) -> Option<Self> {
        let digits = self.digits.checked_mul(other.digits)?;
        let power = self.power.checked_add(other.power)?;
        Some(Self { digits, power })
    }

    fn divide(self, by: Self) -> Option<Self> {
        let power = -DIVIDED_DIGITS;
        // Compute one extra digit for rounding.
        let more = self.with_power((power - 1 + by.power).min(self.power))?;
        let mut quotient = more.digits.checked_div(by.digits)?;
        for _ in (more.power - by.power)..power {
            quotient = (quotient + 5 * quotient.signum()) / 10;
        }
        Some(Self {
            digits: quotient,
            power,
        })
    }
}

fn fold_decimals(
    args: Args<'_>,
    step: fn(Decimal, Decimal) -> Option<Decimal>,
    rough: fn(f64, f64) -> f64,
) -> CallResult {
    let mut numbers = args.iter().map(TemplateValue::to_float);
    let first = numbers.next().unwrap_or(0.0);
    let result = numbers.fold(first, |one, two| {
        let exact = Decimal::new(one).zip(Decimal::new(two));
        let exact = exact.and_then(|(one, two)| step(one, two)?.float());
        // Fall back to floating point on overflow.
        exact.unwrap_or_else(|| rough(one, two))
    });
    Ok(TemplateValue::Float(result))
}

fn subtract(one: Decimal, two: Decimal) -> Option<Decimal> {
    let digits = two.digits.checked_neg()?;
    one.add(Decimal { digits, ..two })
}

fn fold_floats(args: Args<'_>, step: fn(f64, f64) -> f64) -> CallResult {
    let numbers = args.iter().map(TemplateValue::to_float);
    Ok(TemplateValue::Float(numbers.reduce(step).unwrap_or(0.0)))
}

fn round(args: Args<'_>) -> CallResult {
    let value = args[0].to_float();
    let decimals = args[1].int()?;
    let threshold = args.get(2).map_or(0.5, TemplateValue::to_float);
    let power = 10_f64.powi(i32::try_from(decimals).unwrap_or(0));
    let digits = value * power;
    let is_up = digits.fract() >= threshold;
    Ok(TemplateValue::Float(
        (if is_up { digits.ceil() } else { digits.floor() }) / power,
    ))
}

fn random_integer(args: Args<'_>) -> CallResult {
    let minimum = args[0].int()?;
    let end = args[1].int()?;
    if minimum < end {
        Ok(TemplateValue::Int(rand::rng().random_range(minimum..end)))
    } else {
        Err("the maximum must be greater than the minimum".into())
    }
}

#[rustfmt::skip]
pub(super) const TABLE: &[FunctionEntry] = &[
    ("int", 1, 1, |args| Ok(TemplateValue::Int(args[0].to_int()))),
    ("int64", 1, 1, |args| Ok(TemplateValue::Long(args[0].to_int()))),
    ("atoi", 1, 1, |args| Ok(TemplateValue::Int(args[0].text()?.parse().unwrap_or(0)))),
    ("float64", 1, 1, |args| Ok(TemplateValue::Float(args[0].to_float()))),
    ("toDecimal", 1, 1, |args| Ok(TemplateValue::Long(i64::from_str_radix(&args[0].shown(), 8).unwrap_or(0)))),
    ("add", 0, ANY, |args| fold_integers(args, Some(0), i64::wrapping_add)),
    ("add1", 1, 1, |args| fold_integers(args, Some(1), i64::wrapping_add)),
    ("sub", 2, 2, |args| fold_integers(args, None, i64::wrapping_sub)),
    ("mul", 1, ANY, |args| fold_integers(args, None, i64::wrapping_mul)),
    ("div", 2, 2, |args| divide_integers(args, i64::wrapping_div)),
    ("mod", 2, 2, |args| divide_integers(args, i64::wrapping_rem)),
    ("max", 1, ANY, |args| fold_integers(args, None, i64::max)),
    ("biggest", 1, ANY, |args| fold_integers(args, None, i64::max)),
    ("min", 1, ANY, |args| fold_integers(args, None, i64::min)),
    ("addf", 0, ANY, |args| fold_decimals(args, Decimal::add, |one, two| one + two)),
    ("add1f", 1, 1, |args| fold_decimals(&[args[0].clone(), TemplateValue::Int(1)], Decimal::add, |one, two| one + two)),
    ("subf", 1, ANY, |args| fold_decimals(args, subtract, |one, two| one - two)),
    ("mulf", 1, ANY, |args| fold_decimals(args, Decimal::multiply, |one, two| one * two)),
    ("divf", 1, ANY, |args| if args[1..].iter().any(|by| by.to_float() == 0.0) { Err("decimal division by 0".into()) } else { fold_decimals(args, Decimal::divide, |one, two| one / two) }),
    ("maxf", 1, ANY, |args| fold_floats(args, f64::max)),
    ("minf", 1, ANY, |args| fold_floats(args, f64::min)),
    ("ceil", 1, 1, |args| Ok(TemplateValue::Float(args[0].to_float().ceil()))),
    ("floor", 1, 1, |args| Ok(TemplateValue::Float(args[0].to_float().floor()))),
    ("round", 2, 3, round),
    ("randInt", 2, 2, random_integer),
    ("semver", 1, 1, |args| Ok(TemplateValue::Version(SemanticVersion::new(args[0].text()?)?.into()))),
    ("semverCompare", 2, 2, |args| {
        let version = SemanticVersion::new(args[1].text()?)?;
        satisfies(args[0].text()?, &version).map(TemplateValue::Bool)
    }),
    ("uuidv4", 0, 0, |_| text_result(Uuid::new_v4().to_string())),
];
