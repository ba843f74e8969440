//! Preserves the types of fields. VRL distinguishes `1` from `"1"`, and a label does not, so a field
//! that is compared with such a value gets a second field with its JSON type. A field without one
//! is a string.

use super::{
    approximations::is_from_source,
    vrl::{LiteralType, VrlExpr},
};

/// Real fields do not end like this. In a label, it becomes `__type`.
const SUFFIX: &str = " (type)";

/// Returns the path of the field that holds the type of a field.
pub(super) fn type_path(path: &str) -> String {
    format!("{path}{SUFFIX}")
}

/// The inverse of [`type_path`].
pub(super) fn typed_field(path: &str) -> Option<&str> {
    path.strip_suffix(SUFFIX)
}

/// Returns the field whose value and type an expression passes on.
pub(super) fn copied_field(value: &VrlExpr) -> Option<&str> {
    match value {
        VrlExpr::Field(path) | VrlExpr::Variable(path) if !is_from_source(path) => {
            Some(path.as_str())
        }
        VrlExpr::Call(call, arguments) if call == "int" || call == "string" => {
            copied_field(arguments.first()?)
        }
        _ => None,
    }
}

/// Adds a test of the type to each comparison whose result depends on it. Returns `None` if the
/// types cannot match, or if a list mixes them.
pub(super) fn add_type_tests(condition: VrlExpr) -> Option<VrlExpr> {
    match condition {
        VrlExpr::Not(inner) => Some(VrlExpr::Not(add_type_tests(*inner)?.into())),
        VrlExpr::Binary(left, sign @ ("&&" | "||"), right) => Some(binary(
            add_type_tests(*left)?,
            sign,
            add_type_tests(*right)?,
        )),
        term => add_to_term(term),
    }
}

fn add_to_term(term: VrlExpr) -> Option<VrlExpr> {
    let (operand, values) = match &term {
        VrlExpr::Binary(left, _, right) if matches!(**left, VrlExpr::Literal(..)) => {
            (&**right, std::slice::from_ref(&**left))
        }
        VrlExpr::Binary(left, _, right) => (&**left, std::slice::from_ref(&**right)),
        VrlExpr::Call(call, arguments) if call == "includes" => match arguments.as_slice() {
            [VrlExpr::List(values), operand] => (operand, values.as_slice()),
            _ => return Some(term),
        },
        _ => return Some(term),
    };

    let requirements = type_requirements(values)?;
    let needs_other_type = requirements.iter().any(|(_, is_required)| *is_required);
    let Some(path) = copied_field(operand).map(type_path) else {
        return (!needs_other_type).then_some(term);
    };

    // A type assertion that fails makes `!=` false as well.
    let is_inequality =
        matches!(term, VrlExpr::Binary(_, "!=", _)) && !matches!(operand, VrlExpr::Call(..));
    let tests = requirements.into_iter().map(|(kind, is_required)| {
        let sign = if is_required == is_inequality {
            "!="
        } else {
            "=="
        };
        let name = VrlExpr::Literal(kind.name().to_owned(), LiteralType::String);
        binary(VrlExpr::Field(path.clone()), sign, name)
    });
    let sign = if is_inequality { "||" } else { "&&" };
    Some(tests.fold(term, |all, test| binary(all, sign, test)))
}

/// Returns the types that a field must have, or must not have, to equal one of the values.
fn type_requirements(values: &[VrlExpr]) -> Option<Vec<(LiteralType, bool)>> {
    let mut requirements = Vec::new();
    for value in values {
        let VrlExpr::Literal(text, kind) = value else {
            continue;
        };
        let requirement = match kind {
            LiteralType::String if text.parse::<f64>().is_ok() => (LiteralType::Number, false),
            LiteralType::String if text.parse::<bool>().is_ok() => (LiteralType::Boolean, false),
            LiteralType::String => continue,
            kind => {
                let is_alike =
                    |it: &VrlExpr| matches!(it, VrlExpr::Literal(_, other) if other == kind);
                return values.iter().all(is_alike).then(|| vec![(*kind, true)]);
            }
        };
        if !requirements.contains(&requirement) {
            requirements.push(requirement);
        }
    }
    Some(requirements)
}

fn binary(left: VrlExpr, sign: &'static str, right: VrlExpr) -> VrlExpr {
    VrlExpr::Binary(left.into(), sign, right.into())
}
