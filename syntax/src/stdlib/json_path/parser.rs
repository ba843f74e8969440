//! Parses JSONPath expressions.

use super::PathStep;
use super::filter::{FilterExpression, FilterOperator, PathFilter};
use crate::value::Value;

/// Maximum nesting depth of parentheses in a filter.
const NESTING_MAX: usize = 32;

/// Maximum number of steps in a path. Each step may add a level of recursion.
const STEPS_MAX: usize = 100;

/// Maximum number of operators in a path's filters. Each adds a level to the tree.
const OPERATORS_MAX: usize = 200;

pub(super) fn parse(path: &str) -> Result<Vec<PathStep>, String> {
    let mut parser = JsonPathParser {
        path,
        at: 0,
        nesting: 0,
        operators: 0,
    };
    let steps = parser.steps()?;
    if parser.at == path.len() {
        Ok(steps)
    } else {
        Err(parser.syntax_error())
    }
}

struct JsonPathParser<'a> {
    path: &'a str,
    at: usize,
    nesting: usize,
    operators: usize,
}

impl JsonPathParser<'_> {
    fn steps(&mut self) -> Result<Vec<PathStep>, String> {
        let mut steps = Vec::new();
        loop {
            let first = steps.is_empty();
            let descended = matches!(steps.last(), Some(PathStep::Descent));
            let step = match self.peek() {
                Some('$') if first => self.sign(PathStep::Root),
                Some('@') if first => self.sign(PathStep::Here),
                Some('*') => self.sign(PathStep::Wildcard),
                Some('.') => {
                    self.at += 1;
                    self.after_dot()?
                }
                Some('[') => {
                    self.at += 1;
                    self.bracket()?
                }
                Some(ch) if is_name(ch) && (first || descended) => self.name()?,
                _ => return Ok(steps),
            };
            steps.push(step);
            if steps.len() > STEPS_MAX {
                return Err(format!(
                    "is not a valid JSONPath: it has more than {STEPS_MAX} steps"
                ));
            }
        }
    }

    fn sign(&mut self, step: PathStep) -> PathStep {
        self.at += 1;
        step
    }

    fn after_dot(&mut self) -> Result<PathStep, String> {
        match self.peek() {
            Some('*') => Ok(self.sign(PathStep::Wildcard)),
            Some('.') => Ok(self.sign(PathStep::Descent)),
            _ => self.name(),
        }
    }

    fn name(&mut self) -> Result<PathStep, String> {
        let rest = &self.path[self.at..];
        let end = rest.find(|ch| !is_name(ch)).unwrap_or(rest.len());
        if end == 0 {
            return Err(self.syntax_error());
        }
        self.at += end;
        Ok(PathStep::Child(rest[..end].to_owned()))
    }

    fn bracket(&mut self) -> Result<PathStep, String> {
        self.skip_whitespace();
        let step = match self.peek() {
            Some('*') => self.sign(PathStep::Wildcard),
            Some('?') => {
                self.at += 1;
                PathStep::Filter(Box::new(self.filter()?))
            }
            Some(':') => self.slice(0)?,
            Some('\'' | '"') => self.union(PathStep::Child)?,
            Some('-' | '0'..='9') => {
                let start = self.at;
                let index = self.integer()?;
                self.skip_whitespace();
                if self.peek() == Some(':') {
                    self.slice(index)?
                } else {
                    self.at = start;
                    self.union(PathStep::Child)?
                }
            }
            _ => return Err(self.syntax_error()),
        };
        self.expect(']')?;
        Ok(step)
    }

    /// Parses comma-separated names and indexes.
    fn union(&mut self, child: fn(String) -> PathStep) -> Result<PathStep, String> {
        let mut steps = Vec::new();
        loop {
            self.skip_whitespace();
            steps.push(match self.peek() {
                Some('\'' | '"') => child(self.quoted()?),
                _ => PathStep::Nth(self.integer()?),
            });
            self.skip_whitespace();
            if !self.eat(",") {
                break;
            }
        }
        Ok(match steps.len() {
            1 => steps.remove(0),
            _ => PathStep::Union(steps),
        })
    }

    /// Parses the rest of a slice, from its first colon.
    fn slice(&mut self, start: i64) -> Result<PathStep, String> {
        let mut parts = [None, None];
        for part in &mut parts {
            self.skip_whitespace();
            if !self.eat(":") {
                break;
            }
            self.skip_whitespace();
            if matches!(self.peek(), Some('-' | '0'..='9')) {
                *part = Some(self.integer()?);
            }
        }
        let [end, step] = parts;
        Ok(PathStep::Slice {
            start,
            end,
            step: step.unwrap_or(1),
        })
    }

    fn integer(&mut self) -> Result<i64, String> {
        let rest = &self.path[self.at..];
        let digits = rest.strip_prefix('-').unwrap_or(rest);
        let sign = rest.len() - digits.len();
        let end = digits
            .find(|ch: char| !ch.is_ascii_digit())
            .unwrap_or(digits.len());
        let number = rest[..sign + end]
            .parse()
            .map_err(|_| self.syntax_error())?;
        self.at += sign + end;
        Ok(number)
    }

    fn quoted(&mut self) -> Result<String, String> {
        let quote = self.peek();
        self.at += 1;
        let mut text = String::new();
        while let Some(ch) = self.peek() {
            self.at += ch.len_utf8();
            if Some(ch) == quote {
                return Ok(text);
            }
            text.push(if ch == '\\' { self.escaped()? } else { ch });
        }
        Err(self.syntax_error())
    }

    fn escaped(&mut self) -> Result<char, String> {
        let ch = self.peek().ok_or_else(|| self.syntax_error())?;
        self.at += ch.len_utf8();
        Ok(match ch {
            'b' => '\u{8}',
            't' => '\t',
            'n' => '\n',
            'f' => '\u{c}',
            'r' => '\r',
            '"' | '\'' | '\\' => ch,
            'x' | 'u' | 'U' => {
                let length = if ch == 'x' { 2 } else { 4 };
                let digits = self
                    .path
                    .get(self.at..self.at + length)
                    // `from_str_radix` accepts a sign.
                    .filter(|digits| !digits.starts_with('+'))
                    .ok_or_else(|| self.syntax_error())?;
                let code = u32::from_str_radix(digits, 16).map_err(|_| self.syntax_error())?;
                self.at += length;
                char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            _ => return Err(self.syntax_error()),
        })
    }

    fn filter(&mut self) -> Result<PathFilter, String> {
        let expression = self.binary(0)?;
        self.skip_whitespace();
        // Parentheses around the whole condition are ignored.
        let mut inner = expression;
        while let FilterExpression::Group(group) = inner {
            inner = *group;
        }
        Ok(PathFilter::new(inner))
    }

    /// Parses left-associative operators with a precedence of at least `weakest`.
    fn binary(&mut self, weakest: u8) -> Result<FilterExpression, String> {
        let mut left = self.operand()?;
        while let Some(operator) = self.operator(weakest) {
            self.operators += 1;
            if self.operators > OPERATORS_MAX {
                return Err(format!(
                    "is not a valid JSONPath: it has more than {OPERATORS_MAX} operators"
                ));
            }
            let right = self.binary(operator.strength() + 1)?;
            left = FilterExpression::Binary(Box::new(left), operator, Box::new(right));
        }
        Ok(left)
    }

    fn operator(&mut self, weakest: u8) -> Option<FilterOperator> {
        self.skip_whitespace();
        let rest = &self.path[self.at..];
        let known = FilterOperator::ALL
            .iter()
            .find(|(text, _)| rest.starts_with(text));
        let (text, operator) = known.filter(|(_, operator)| operator.strength() >= weakest)?;
        self.at += text.len();
        Some(*operator)
    }

    fn operand(&mut self) -> Result<FilterExpression, String> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(self.syntax_error());
        }

        self.skip_whitespace();
        let rest = &self.path[self.at..];
        let operand = match self.peek() {
            Some('!') => {
                self.at += 1;
                // `!` negates the whole remaining expression, not only the next operand.
                FilterExpression::Not(Box::new(self.binary(0)?))
            }
            Some('-' | '0'..='9') => self.number()?,
            Some('\'' | '"') => FilterExpression::Value(self.quoted()?.into()),
            Some('@' | '$') => FilterExpression::Path(self.steps()?),
            Some('(') => {
                self.at += 1;
                let inner = self.binary(0)?;
                self.expect(')')?;
                FilterExpression::Group(Box::new(inner))
            }
            Some('[') => self.list()?,
            Some('/') => self.regex()?,
            _ if self.eat("Nothing") => FilterExpression::Nothing,
            _ if self.eat("true") => FilterExpression::Value(Value::Bool(true)),
            _ if self.eat("false") => FilterExpression::Value(Value::Bool(false)),
            _ if self.eat("null") => FilterExpression::Value(Value::Null),
            _ => {
                let end = rest
                    .find(|ch: char| !ch.is_ascii_lowercase())
                    .unwrap_or(rest.len());
                self.call(&rest[..end])?
            }
        };

        self.nesting -= 1;
        Ok(operand)
    }

    fn number(&mut self) -> Result<FilterExpression, String> {
        let rest = &self.path[self.at..];
        let part = |ch: char| ch.is_ascii_digit() || ch == '.';
        let mut end = rest.len() - rest.trim_start_matches('-').len();
        end += rest[end..].find(|ch| !part(ch)).unwrap_or(rest.len() - end);
        if rest[end..].starts_with(['e', 'E']) && !rest[end..].starts_with("empty") {
            let exponent = rest[end + 1..].trim_start_matches(['+', '-']);
            let digits = exponent
                .find(|ch: char| !ch.is_ascii_digit())
                .unwrap_or(exponent.len());
            end = rest.len() - exponent.len() + digits;
        }
        let text = &rest[..end];
        let number: Value = match text.parse::<i64>() {
            Ok(whole) => whole.into(),
            Err(_) => text.parse::<f64>().map_err(|_| self.syntax_error())?.into(),
        };
        self.at += end;
        Ok(FilterExpression::Value(number))
    }

    fn list(&mut self) -> Result<FilterExpression, String> {
        self.at += 1;
        let mut list = Vec::new();
        loop {
            self.skip_whitespace();
            if self.eat("]") {
                return Ok(FilterExpression::List(list));
            }
            match self.operand()? {
                FilterExpression::Value(value) => list.push(value),
                _ => return Err(self.syntax_error()),
            }
            self.skip_whitespace();
            if !self.eat(",") && self.peek() != Some(']') {
                return Err(self.syntax_error());
            }
        }
    }

    fn regex(&mut self) -> Result<FilterExpression, String> {
        self.at += 1;
        let rest = &self.path[self.at..];
        let mut escaped = false;
        let end = rest.find(|ch| {
            let end = ch == '/' && !escaped;
            escaped = ch == '\\' && !escaped;
            end
        });
        let end = end.ok_or_else(|| self.syntax_error())?;
        self.at += end + 1;
        FilterExpression::regex(&rest[..end])
    }

    fn call(&mut self, name: &str) -> Result<FilterExpression, String> {
        let start = self.at;
        self.at += name.len();
        if !self.eat("(") {
            self.at = start;
            return Err(self.syntax_error());
        }
        let left = self.binary(0)?;
        self.skip_whitespace();
        let right = if self.eat(",") {
            Some(self.binary(0)?)
        } else {
            None
        };
        self.expect(')')?;
        let call = FilterExpression::call(name, left, right);
        call.ok_or_else(|| {
            self.at = start;
            self.syntax_error()
        })
    }

    fn expect(&mut self, ch: char) -> Result<(), String> {
        self.skip_whitespace();
        if self.peek() == Some(ch) {
            self.at += ch.len_utf8()
        } else {
            return Err(self.syntax_error());
        }
        Ok(())
    }

    fn eat(&mut self, text: &str) -> bool {
        let found = self.path[self.at..].starts_with(text);
        if found {
            self.at += text.len();
        }
        found
    }

    fn skip_whitespace(&mut self) {
        let rest = &self.path[self.at..];
        self.at = self.path.len() - rest.trim_start_matches(' ').len();
    }

    fn peek(&self) -> Option<char> {
        self.path[self.at..].chars().next()
    }

    fn syntax_error(&self) -> String {
        let column = self.path[..self.at].chars().count() + 1;
        if self.at >= self.path.len() {
            "is not a valid JSONPath: unexpected end of input".to_owned()
        } else {
            format!("is not a valid JSONPath: syntax error at character {column}")
        }
    }
}

/// Whether a character is allowed in an unquoted name. A hyphen is not.
fn is_name(ch: char) -> bool {
    ch.is_ascii_alphanumeric() || "#%:;?^_{|}~".contains(ch) || !ch.is_ascii()
}
