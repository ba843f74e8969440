//! Names of C++ and Rust as people write them.

use cpp_demangle::{DemangleOptions, Symbol};

/// How much of a name is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demangle {
    /// The name as the linker has it.
    None,
    /// Without parameters, also without those of templates.
    Simplified,
    /// Without parameters, but with those of templates.
    Templates,
    /// All of it.
    Full,
}

impl Demangle {
    /// The name as it is shown.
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

/// A name without what stands in angle brackets, unless these are an operator's.
fn without_templates(name: &str) -> String {
    const OPERATOR: &str = "operator";
    let mut shown = String::new();
    let mut depth = 0_u32;
    for character in name.chars() {
        let is_operator = depth == 0
            && shown.rsplit_once(OPERATOR).is_some_and(|(_, rest)| {
                rest.chars()
                    .all(|sign| matches!(sign, '<' | '>' | '-' | '='))
            });
        match character {
            '<' | '>' if is_operator => shown.push(character),
            '<' => depth += 1,
            '>' => depth = depth.saturating_sub(1),
            _ if depth == 0 => shown.push(character),
            _ => {}
        }
    }
    shown.truncate(shown.trim_end().len());
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_much_is_shown_as_is_wanted() {
        // std::vector<int, std::allocator<int> >::push_back(int const&)
        let name = "_ZNSt6vectorIiSaIiEE9push_backERKi";
        for (demangle, expected) in [
            (Demangle::None, name),
            (Demangle::Simplified, "std::vector::push_back"),
            (
                Demangle::Templates,
                "std::vector<int, std::allocator<int> >::push_back",
            ),
            (
                Demangle::Full,
                "std::vector<int, std::allocator<int> >::push_back(int const&)",
            ),
        ] {
            assert_eq!(demangle.name(name), expected);
        }
        let rust = "_ZN4core3fmt9Formatter3pad17h1234567890abcdefE";
        assert_eq!(Demangle::Simplified.name(rust), "core::fmt::Formatter::pad");
        assert_eq!(Demangle::Full.name("main"), "main");
    }

    #[test]
    fn operators_are_no_templates() {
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
