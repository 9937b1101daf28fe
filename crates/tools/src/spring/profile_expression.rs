//! Evaluates Spring profile expressions such as `prod & (eu | !cloud)`.

use std::iter::Peekable;

const OPERATORS: [char; 6] = ['!', '&', '|', ',', '(', ')'];
const MAX_DEPTH: usize = 32;

/// The profile names in an expression.
pub(crate) fn names(expression: &str) -> impl Iterator<Item = &str> {
    tokens(expression).filter(|token| !token.starts_with(OPERATORS))
}

/// A comma-separated list matches if any element does. Returns `None` if the expression is malformed.
pub(crate) fn matches(expression: &str, active: &[String]) -> Option<bool> {
    let mut tokens = tokens(expression).peekable();
    let mut result = chain(&mut tokens, active, 0)?;
    while tokens.next_if_eq(&",").is_some() {
        result |= chain(&mut tokens, active, 0)?;
    }
    tokens.next().is_none().then_some(result)
}

/// Evaluates `spring.profiles` of Spring Boot before 2.4, where every negated list element must hold.
pub(crate) fn matches_legacy(list: &str, active: &[String]) -> Option<bool> {
    let (negated, plain): (Vec<&str>, Vec<&str>) =
        list.split(',').partition(|item| item.trim().starts_with('!'));
    let mut result = plain.is_empty() || matches(&plain.join(","), active)?;
    for item in negated {
        result &= matches(item, active)?;
    }
    Some(result)
}

fn tokens(expression: &str) -> impl Iterator<Item = &str> {
    let parts = expression.split_inclusive(OPERATORS).flat_map(|part| {
        let name = part.strip_suffix(OPERATORS).unwrap_or(part);
        [name.trim(), &part[name.len()..]]
    });
    parts.filter(|token| !token.is_empty())
}

/// Operands joined by one kind of operator. Spring rejects mixing `&` and `|` without parentheses.
fn chain<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a str>>,
    active: &[String],
    depth: usize,
) -> Option<bool> {
    let mut result = operand(tokens, active, depth)?;
    if let Some(operator @ ("&" | "|")) = tokens.peek().copied() {
        while tokens.next_if_eq(&operator).is_some() {
            let next = operand(tokens, active, depth)?;
            result = if operator == "&" { result && next } else { result || next };
        }
    }
    Some(result)
}

fn operand<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a str>>,
    active: &[String],
    depth: usize,
) -> Option<bool> {
    match tokens.next().filter(|_| depth < MAX_DEPTH)? {
        "!" => operand(tokens, active, depth + 1).map(|result| !result),
        "(" => chain(tokens, active, depth + 1).filter(|_| tokens.next() == Some(")")),
        name => (!name.starts_with(OPERATORS)).then(|| active.iter().any(|profile| profile == name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evaluates_expressions() {
        let active = ["prod".to_owned(), "eu".to_owned()];
        for (expression, expected) in [
            ("prod", Some(true)),
            ("dev, eu", Some(true)),
            ("!prod", Some(false)),
            ("prod & us", Some(false)),
            ("prod & (us | !cloud)", Some(true)),
            ("prod & eu | us", None),
            ("(prod", None),
            ("prod &", None),
            (&"!".repeat(100_000), None),
        ] {
            assert_eq!(matches(expression, &active), expected, "{expression:.20}");
        }
        assert_eq!(matches("prod,!eu", &active), Some(true));
        assert_eq!(matches_legacy("prod,!eu", &active), Some(false));
        assert_eq!(matches_legacy("!dev", &active), Some(true));
    }
}
