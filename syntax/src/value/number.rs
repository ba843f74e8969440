//! Numbers. There are three kinds, as in Alloy, so that arithmetic gives the same results.

use std::fmt;

/// A number. An operation on mixed kinds uses the kind that is declared later.
#[derive(Clone, Copy, Debug)]
pub enum Number {
    /// An unsigned integer. Used for values that overflow `Int` and for numbers parsed from
    /// strings.
    Uint(u64),
    /// A signed integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
}

/// Two numbers converted to the same kind.
pub(super) enum NumberPair {
    Uint(u64, u64),
    Int(i64, i64),
    Float(f64, f64),
}

impl Number {
    /// Converts to `i64`. Fractions are truncated, and integer overflow wraps as in Go.
    pub fn to_i64(self) -> i64 {
        match self {
            Self::Uint(value) => value as i64,
            Self::Int(value) => value,
            Self::Float(value) => value as i64,
        }
    }

    /// Converts to `f64`.
    pub fn to_f64(self) -> f64 {
        match self {
            Self::Uint(value) => value as f64,
            Self::Int(value) => value as f64,
            Self::Float(value) => value,
        }
    }

    /// Converts to `i128`, truncating any fraction. Returns `None` if the value is out of range.
    pub(super) fn whole(self) -> Option<i128> {
        match self {
            Self::Uint(value) => Some(value.into()),
            Self::Int(value) => Some(value.into()),
            // This bound exceeds the range of every supported integer type.
            Self::Float(value) if value.abs() < 1e30 => Some(value as i128),
            Self::Float(_) => None,
        }
    }

    pub(super) fn pair(self, other: Self) -> NumberPair {
        match (self, other) {
            (Self::Float(_), _) | (_, Self::Float(_)) => {
                NumberPair::Float(self.to_f64(), other.to_f64())
            }
            (Self::Int(_), _) | (_, Self::Int(_)) => NumberPair::Int(self.to_i64(), other.to_i64()),
            (Self::Uint(a), Self::Uint(b)) => NumberPair::Uint(a, b),
        }
    }

    pub(super) fn is_zero(self) -> bool {
        match self {
            Self::Uint(value) => value == 0,
            Self::Int(value) => value == 0,
            Self::Float(value) => value == 0.0,
        }
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        match self.pair(*other) {
            NumberPair::Uint(a, b) => a == b,
            NumberPair::Int(a, b) => a == b,
            NumberPair::Float(a, b) => a == b,
        }
    }
}

impl fmt::Display for Number {
    /// Formats the shortest representation that round-trips, without an exponent.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uint(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Float(value) if value.is_infinite() => {
                f.write_str(if *value > 0.0 { "+Inf" } else { "-Inf" })
            }
            Self::Float(value) => write!(f, "{value}"),
        }
    }
}
