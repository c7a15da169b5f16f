//! The array at the end of a field: exact values and operators, of which one must match.

use super::EventBridgeError;
use super::json::Json;
use super::writer::Text;
use crate::language::print::string_literal;
use std::net::IpAddr;
use std::slice;

const OPERATORS: &str = "prefix, suffix, equals-ignore-case, wildcard, anything-but, numeric, cidr or exists";

/// The alternatives for the value of one field.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// The exact values, as literals.
    literals: Vec<String>,
    tests: Vec<ValueTest>,
    /// Whether `{"exists": false}` is among the alternatives.
    pub(super) accepts_absence: bool,
}

#[derive(Debug)]
enum ValueTest {
    /// Comparisons that must all hold, each without its subject: `> 0`, `PREFIX 'a'`.
    All(Vec<String>),
    /// Comparisons of strings that must all hold. Values of other types pass.
    AllIfString(Vec<String>),
    /// A comparison of numbers. Values of other types pass.
    IfNumber(String),
    /// An address block, as a literal.
    Cidr(String),
}

impl Values {
    pub(super) fn read(elements: &[Json], path: &str) -> Result<Values, EventBridgeError> {
        let mut values = Values::default();
        for (index, element) in elements.iter().enumerate() {
            let path = format!("{path}[{index}]");
            match element {
                Json::String(text) => values.literals.push(string_literal(text)),
                Json::Number(_, literal) => values.literals.push(literal.clone()),
                Json::Bool(value) => values.literals.push(if *value { "TRUE" } else { "FALSE" }.to_owned()),
                Json::Object(members) => values.read_operator(members, &path)?,
                Json::Array(_) => return Err(expected("a value or an operator", element, &path)),
                Json::Null => {
                    let message =
                        r#"filters cannot tell null from an absent field; write {"exists": false} to match both"#;
                    return Err(EventBridgeError::new(&path, message));
                }
            }
        }
        Ok(values)
    }

    fn read_operator(&mut self, members: &[(String, Json)], path: &str) -> Result<(), EventBridgeError> {
        let (name, operand, inner) = only_member(members, path)?;
        match (name, operand) {
            ("exactly", _) => self.literals.push(string_literal(string(operand, &inner)?)),
            ("exists", Json::Bool(false)) => self.accepts_absence = true,
            ("exists", Json::Bool(true)) => self.tests.push(ValueTest::All(vec!["IS NOT NULL".to_owned()])),
            ("exists", _) => return Err(expected("true or false", operand, &inner)),
            ("numeric", _) => self.tests.push(ValueTest::All(numeric(operand, &inner)?)),
            ("cidr", _) => self.tests.push(ValueTest::Cidr(cidr(operand, &inner)?)),
            ("anything-but", _) => self.tests.push(anything_but(operand, &inner)?),
            _ => {
                let Some(comparison) = string_comparison(name, operand, &inner)? else {
                    return Err(EventBridgeError::new(
                        path,
                        format!("unknown operator {name:?}; expected {OPERATORS}"),
                    ));
                };
                self.tests.push(ValueTest::All(vec![comparison]));
            }
        }
        Ok(())
    }

    /// Returns whether a field that is present can match.
    pub(super) fn accepts_presence(&self) -> bool {
        !self.literals.is_empty() || !self.tests.is_empty()
    }

    /// Returns whether `anything-but` accepts a `null` that the filter takes for an absent field and rejects.
    pub(super) fn misses_null(&self) -> bool {
        let is_anything_but = |test: &ValueTest| matches!(test, ValueTest::AllIfString(_) | ValueTest::IfNumber(_));
        !self.accepts_absence && self.tests.iter().any(is_anything_but)
    }

    /// Returns the literal if it is the only value that matches.
    pub(super) fn only_literal(&self) -> Option<&str> {
        if let ([literal], []) = (&self.literals[..], &self.tests[..]) { Some(literal) } else { None }
    }

    /// Returns the alternative conditions for an attribute that is present. The name is already quoted.
    pub(super) fn conditions(&self, name: &str) -> impl Iterator<Item = Text> {
        let compare = move |comparison: &str| Text::atom(format!("{name} {comparison}"));
        let all = move |comparisons: &[String]| Text::all(comparisons.iter().map(|one| compare(one)).collect());
        let exact = (!self.literals.is_empty()).then(|| compare(&list(&self.literals, "=", "IN")));
        // A comparison with a value of another type is unknown, so `anything-but` lists the other types.
        exact.into_iter().chain(self.tests.iter().map(move |test| match test {
            ValueTest::All(comparisons) => all(comparisons),
            ValueTest::AllIfString(comparisons) => {
                Text::any(vec![all(comparisons), compare("< 0"), compare(">= 0"), compare("IN (TRUE, FALSE)")])
            }
            ValueTest::IfNumber(comparison) => {
                Text::any(vec![compare(comparison), compare("LIKE '%'"), compare("IN (TRUE, FALSE)")])
            }
            ValueTest::Cidr(block) => Text::atom(format!("IN_CIDR({name}, {block})")),
        }))
    }
}

pub(super) fn expected(what: &str, found: &Json, path: &str) -> EventBridgeError {
    EventBridgeError::new(path, format!("expected {what}, found {}", found.kind()))
}

/// Returns the name, operand and path of an operator.
fn only_member<'a>(members: &'a [(String, Json)], path: &str) -> Result<(&'a str, &'a Json, String), EventBridgeError> {
    match members {
        [(name, operand)] => Ok((name, operand, format!("{path}.{name}"))),
        _ => Err(EventBridgeError::new(path, format!("expected one operator, found {}", members.len()))),
    }
}

fn string<'a>(operand: &'a Json, path: &str) -> Result<&'a str, EventBridgeError> {
    if let Json::String(text) = operand { Ok(text) } else { Err(expected("a string", operand, path)) }
}

/// Returns the values of an operand that is one value or a list, each with its path.
fn one_or_more<'a>(operand: &'a Json, path: &str) -> Vec<(&'a Json, String)> {
    match operand {
        Json::Array(elements) if !elements.is_empty() => {
            elements.iter().enumerate().map(|(index, element)| (element, format!("{path}[{index}]"))).collect()
        }
        _ => vec![(operand, path.to_owned())],
    }
}

fn list(literals: &[String], single: &str, several: &str) -> String {
    match literals {
        [literal] => format!("{single} {literal}"),
        _ => format!("{several} ({})", literals.join(", ")),
    }
}

/// Converts an operator on strings. Returns `None` if there is none of that name.
fn string_comparison(name: &str, operand: &Json, path: &str) -> Result<Option<String>, EventBridgeError> {
    let ignoring_case = |before: &str, text: &str, after: &str| {
        let escaped: String = text.chars().map(escape_like).collect();
        format!("ILIKE {}", string_literal(&format!("{before}{escaped}{after}")))
    };
    Ok(Some(match (name, operand) {
        ("prefix" | "suffix", Json::Object(members)) => {
            let (option, operand, inner) = only_member(members, path)?;
            if option != "equals-ignore-case" {
                return Err(EventBridgeError::new(path, format!("expected equals-ignore-case, found {option:?}")));
            }
            let text = string(operand, &inner)?;
            if name == "prefix" { ignoring_case("", text, "%") } else { ignoring_case("%", text, "") }
        }
        ("prefix", _) => format!("PREFIX {}", string_literal(string(operand, path)?)),
        ("suffix", _) => format!("SUFFIX {}", string_literal(string(operand, path)?)),
        ("equals-ignore-case", _) => ignoring_case("", string(operand, path)?, ""),
        ("wildcard", _) => wildcard(string(operand, path)?, path)?,
        _ => return Ok(None),
    }))
}

fn escape_like(character: char) -> String {
    if matches!(character, '%' | '_' | '\\') { format!("\\{character}") } else { character.to_string() }
}

fn wildcard(text: &str, path: &str) -> Result<String, EventBridgeError> {
    let mut pattern = String::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '*' if characters.peek() == Some(&'*') => {
                return Err(EventBridgeError::new(path, "consecutive wildcards are not allowed"));
            }
            '*' => pattern.push('%'),
            '\\' => match characters.next() {
                Some(escaped @ ('*' | '\\')) => pattern += &escape_like(escaped),
                _ => return Err(EventBridgeError::new(path, "a backslash must be followed by * or a backslash")),
            },
            _ => pattern += &escape_like(character),
        }
    }
    let escape = if pattern.contains('\\') { r" ESCAPE '\'" } else { "" };
    Ok(format!("LIKE {}{escape}", string_literal(&pattern)))
}

fn anything_but(operand: &Json, path: &str) -> Result<ValueTest, EventBridgeError> {
    if let Json::Object(members) = operand {
        let (name, operand, inner) = only_member(members, path)?;
        let mut comparisons = Vec::new();
        for (value, place) in one_or_more(operand, &inner) {
            let Some(comparison) = string_comparison(name, value, &place)? else {
                let message = format!("expected prefix, suffix, equals-ignore-case or wildcard, found {name:?}");
                return Err(EventBridgeError::new(path, message));
            };
            comparisons.push(format!("NOT {comparison}"));
        }
        return Ok(ValueTest::AllIfString(comparisons));
    }
    let (mut strings, mut numbers) = (Vec::new(), Vec::new());
    for (value, place) in one_or_more(operand, path) {
        match value {
            Json::String(text) => strings.push(string_literal(text)),
            Json::Number(_, literal) => numbers.push(literal.clone()),
            _ => return Err(expected("a string or a number", value, &place)),
        }
    }
    match (strings.is_empty(), numbers.is_empty()) {
        (true, _) => Ok(ValueTest::IfNumber(list(&numbers, "<>", "NOT IN"))),
        (_, true) => Ok(ValueTest::AllIfString(vec![list(&strings, "<>", "NOT IN")])),
        _ => Err(EventBridgeError::new(path, "expected only strings or only numbers, found both")),
    }
}

fn numeric(operand: &Json, path: &str) -> Result<Vec<String>, EventBridgeError> {
    let elements = if let Json::Array(elements) = operand { elements } else { slice::from_ref(operand) };
    match elements {
        [Json::String(operator), Json::Number(_, number)] if matches!(&**operator, "=" | "<" | "<=" | ">" | ">=") => {
            Ok(vec![format!("{operator} {number}")])
        }
        [Json::String(above), Json::Number(low, from), Json::String(below), Json::Number(high, to)]
            if matches!((&**above, &**below), (">" | ">=", "<" | "<=")) =>
        {
            if low > high {
                return Err(EventBridgeError::new(path, format!("the range from {from} to {to} is empty")));
            }
            Ok(vec![format!("{above} {from}"), format!("{below} {to}")])
        }
        _ => {
            let message = r#"expected one of =, <, <=, > and >= with a number, or a range such as [">", 0, "<=", 5]"#;
            Err(EventBridgeError::new(path, message))
        }
    }
}

fn cidr(operand: &Json, path: &str) -> Result<String, EventBridgeError> {
    let text = string(operand, path)?;
    let block = text.split_once('/').and_then(|(address, length)| {
        let (address, length) = (address.parse::<IpAddr>().ok()?, length.parse::<u8>().ok()?);
        (length <= if address.is_ipv4() { 32 } else { 128 }).then(|| format!("'{address}/{length}'"))
    });
    block.ok_or_else(|| EventBridgeError::new(path, "expected an address block such as 10.0.0.0/24 or 2001:db8::/32"))
}
