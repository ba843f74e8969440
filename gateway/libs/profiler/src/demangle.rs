//! Demangles C++ and Rust symbol names.

use cpp_demangle::{DemangleOptions, Symbol};

/// How much detail a demangled name keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DemangleMode {
    /// The mangled name.
    None,
    /// Without function or template parameters.
    Simplified,
    /// With template parameters but without function parameters.
    Templates,
    /// The complete signature.
    Full,
}

impl DemangleMode {
    /// Demangles `name`, or returns it unchanged if it is not mangled.
    pub fn name(self, name: &str) -> String {
        if self == Self::None {
            return name.to_owned();
        }
        if let Ok(rust) = rustc_demangle::try_demangle(name) {
            return format!("{rust:#}");
        }
        let options = DemangleOptions::new();
        let options = match self {
            Self::Full => options,
            _ => options.no_params().no_return_type(),
        };
        let symbol = name.starts_with("_Z").then(|| Symbol::new(name).ok());
        match symbol
            .flatten()
            .and_then(|symbol| symbol.demangle_with_options(&options).ok())
        {
            Some(name) if self == Self::Simplified => without_templates(&name),
            Some(name) => name,
            None => name.to_owned(),
        }
    }
}

/// Removes template arguments, keeping the angle brackets of operators.
fn without_templates(name: &str) -> String {
    const OPERATOR: &str = "operator";
    let mut simplified = String::new();
    let mut depth = 0_u32;
    for character in name.chars() {
        let is_operator = depth == 0
            && simplified.rsplit_once(OPERATOR).is_some_and(|(_, rest)| {
                rest.chars()
                    .all(|sign| matches!(sign, '<' | '>' | '-' | '='))
            });
        match character {
            '<' | '>' if is_operator => simplified.push(character),
            '<' => depth += 1,
            '>' => depth = depth.saturating_sub(1),
            _ if depth == 0 => simplified.push(character),
            _ => {}
        }
    }
    simplified.truncate(simplified.trim_end().len());
    simplified
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demangles_at_each_level() {
        // std::vector<int, std::allocator<int> >::push_back(int const&)
        let name = "_ZNSt6vectorIiSaIiEE9push_backERKi";
        for (demangle, expected) in [
            (DemangleMode::None, name),
            (DemangleMode::Simplified, "std::vector::push_back"),
            (
                DemangleMode::Templates,
                "std::vector<int, std::allocator<int> >::push_back",
            ),
            (
                DemangleMode::Full,
                "std::vector<int, std::allocator<int> >::push_back(int const&)",
            ),
        ] {
            assert_eq!(demangle.name(name), expected);
        }
        let rust = "_ZN4core3fmt9Formatter3pad17h1234567890abcdefE";
        assert_eq!(
            DemangleMode::Simplified.name(rust),
            "core::fmt::Formatter::pad"
        );
        assert_eq!(DemangleMode::Full.name("main"), "main");
    }

    #[test]
    fn keeps_angle_brackets_of_operators() {
        for (name, expected) in [
            ("a<b<c>>::operator<< <d>", "a::operator<<"),
            ("a<b>::operator->", "a::operator->"),
            ("operator<", "operator<"),
            ("f<(a)1>", "f"),
        ] {
            assert_eq!(without_templates(name), expected);
        }
    }
}
