//! Label selectors: `a=b,c!=d,x in (a,b),y notin (c),z,!w,n>3`.
//!
//! Source: apimachinery `pkg/labels/selector.go`.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use crate::names;

/// How a requirement compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equals,
    NotEquals,
    In,
    NotIn,
    Exists,
    DoesNotExist,
    GreaterThan,
    LessThan,
}

/// One requirement on one label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    key: String,
    operator: Operator,
    /// Sorted.
    values: Vec<String>,
}

impl Requirement {
    fn new(key: &str, operator: Operator, mut values: Vec<String>) -> Result<Self, SelectorError> {
        if let Some(objection) = names::qualified_name(key).first() {
            return Err(SelectorError(format!("key: Invalid value: {key:?}: {objection}")));
        }
        if matches!(operator, Operator::GreaterThan | Operator::LessThan)
            && let Some(value) = values.iter().find(|value| value.parse::<i64>().is_err())
        {
            let why = "for 'Gt', 'Lt' operators, the value must be an integer";
            return Err(SelectorError(format!("values[0]: Invalid value: {value:?}: {why}")));
        }
        for value in &values {
            if let Some(objection) = names::label_value(value).first() {
                return Err(SelectorError(format!("values[0][{key}]: Invalid value: {value:?}: {objection}")));
            }
        }
        values.sort();
        Ok(Self { key: key.to_owned(), operator, values })
    }

    /// Whether it holds of an object that has this value at its key, or none.
    fn admits(&self, value: Option<&str>) -> bool {
        let listed = || value.is_some_and(|v| self.values.binary_search_by(|listed| listed.as_str().cmp(v)).is_ok());
        let compare = |greater: bool| {
            let bound = self.values.first().and_then(|v| v.parse::<i64>().ok());
            let have = value.and_then(|v| v.parse::<i64>().ok());
            matches!((have, bound), (Some(h), Some(b)) if if greater { h > b } else { h < b })
        };
        match self.operator {
            Operator::Equals | Operator::In => listed(),
            Operator::NotEquals | Operator::NotIn => !listed(),
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
            Operator::GreaterThan => compare(true),
            Operator::LessThan => compare(false),
        }
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, values) = (&self.key, self.values.join(","));
        match self.operator {
            Operator::Equals => write!(f, "{key}={values}"),
            Operator::NotEquals => write!(f, "{key}!={values}"),
            Operator::In => write!(f, "{key} in ({values})"),
            Operator::NotIn => write!(f, "{key} notin ({values})"),
            Operator::Exists => write!(f, "{key}"),
            Operator::DoesNotExist => write!(f, "!{key}"),
            Operator::GreaterThan => write!(f, "{key}>{values}"),
            Operator::LessThan => write!(f, "{key}<{values}"),
        }
    }
}

/// A selector: every requirement must hold. One without requirements matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector(Vec<Requirement>);

/// Why a selector can't be read; the text is upstream's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(String);

impl Selector {
    /// Whether it matches everything.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has more requirements than any program asks for. There is no bound, as in Kubernetes.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.0.len() > 64
    }

    /// As the `matchExpressions` of a `LabelSelector`, which has no words for `>` and `<`: without these it means more objects.
    #[must_use]
    pub fn to_expressions(&self) -> Vec<Value> {
        let expression = |Requirement { key, operator, values }: &Requirement| match operator {
            Operator::Equals | Operator::In => Some(json!({"key": key, "operator": "In", "values": values})),
            Operator::NotEquals | Operator::NotIn => Some(json!({"key": key, "operator": "NotIn", "values": values})),
            Operator::Exists => Some(json!({"key": key, "operator": "Exists"})),
            Operator::DoesNotExist => Some(json!({"key": key, "operator": "DoesNotExist"})),
            Operator::GreaterThan | Operator::LessThan => None,
        };
        self.0.iter().filter_map(expression).collect()
    }

    /// Whether an object with these labels is meant.
    #[must_use]
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.matches_by(|key| labels.get(key).map(String::as_str))
    }

    /// The same of labels that are looked up where they are: it costs nothing that an object has many.
    #[must_use]
    pub fn matches_by<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|requirement| requirement.admits(label(&requirement.key)))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&all.join(","))
    }
}

/// Reads a selector's text form.
///
/// # Errors
/// [`SelectorError`] says what is wrong where.
pub fn parse(text: &str) -> Result<Selector, SelectorError> {
    let (mut lexer, mut requirements) = (Lexer { rest: text }, Vec::new());
    let mut expected = "!, identifier, or 'end of string'";
    let mut goes_on = !lexer.peek().is_empty();
    while goes_on {
        if lexer.peek() != "!" && !is_word(lexer.peek()) {
            return Err(lexer.unexpected(expected));
        }
        let requirement = lexer.requirement();
        requirements.push(requirement.map_err(|why| SelectorError(format!("unable to parse requirement: {why}")))?);
        (goes_on, expected) = (lexer.take(","), "identifier after ','");
    }
    if !lexer.peek().is_empty() {
        return Err(lexer.unexpected("',' or 'end of string'"));
    }
    requirements.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(Selector(requirements))
}

/// Reads a `meta/v1` LabelSelector object.
///
/// # Errors
/// [`SelectorError`] for an unknown operator, a bad key or value, or values that don't fit the operator.
pub fn from_label_selector(selector: &Value) -> Result<Selector, SelectorError> {
    let mut requirements = Vec::new();
    for (key, value) in selector.get("matchLabels").and_then(Value::as_object).into_iter().flatten() {
        requirements.push(Requirement::new(key, Operator::Equals, vec![value.as_str().unwrap_or("").to_owned()])?);
    }
    for expression in selector.get("matchExpressions").and_then(Value::as_array).into_iter().flatten() {
        let key = expression.get("key").and_then(Value::as_str).unwrap_or("");
        let values: Vec<String> = expression
            .get("values")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect();
        let operator = match expression.get("operator").and_then(Value::as_str).unwrap_or("") {
            "In" => Operator::In,
            "NotIn" => Operator::NotIn,
            "Exists" => Operator::Exists,
            "DoesNotExist" => Operator::DoesNotExist,
            other => return Err(SelectorError(format!("{other:?} is not a valid label selector operator"))),
        };
        match (operator, values.is_empty()) {
            (Operator::In | Operator::NotIn, true) => {
                return Err(SelectorError(
                    "values: Invalid value: []: for 'in', 'notin' operators, values set can't be empty".to_owned(),
                ));
            }
            (Operator::Exists | Operator::DoesNotExist, false) => {
                return Err(SelectorError(
                    "values: Invalid value: values set must be empty for exists and does not exist".to_owned(),
                ));
            }
            _ => requirements.push(Requirement::new(key, operator, values)?),
        }
    }
    requirements.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(Selector(requirements))
}

const BLANKS: [char; 4] = [' ', '\t', '\r', '\n'];
const SYMBOLS: [char; 7] = ['=', '!', '(', ')', ',', '>', '<'];

/// Whether a token is a key, a value, `in` or `notin`.
fn is_word(token: &str) -> bool {
    !token.is_empty() && !token.starts_with(SYMBOLS)
}

struct Lexer<'a> {
    rest: &'a str,
}

impl<'a> Lexer<'a> {
    /// The next token; empty at the end.
    fn peek(&mut self) -> &'a str {
        self.rest = self.rest.trim_start_matches(BLANKS);
        let length = match self.rest {
            rest if rest.starts_with("==") || rest.starts_with("!=") => 2,
            rest if rest.starts_with(SYMBOLS) => 1,
            rest => rest.find(|next| BLANKS.contains(&next) || SYMBOLS.contains(&next)).unwrap_or(rest.len()),
        };
        &self.rest[..length]
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.peek() == token;
        if is_next {
            self.rest = &self.rest[token.len()..];
        }
        is_next
    }

    /// Takes the next token if it is a word; else that is empty.
    fn word(&mut self) -> &'a str {
        let next = self.peek();
        if is_word(next) && self.take(next) { next } else { "" }
    }

    fn unexpected(&mut self, expected: &str) -> SelectorError {
        SelectorError(format!("found '{}', expected: {expected}", self.peek()))
    }

    fn ends_requirement(&mut self) -> bool {
        matches!(self.peek(), "" | ",")
    }

    fn requirement(&mut self) -> Result<Requirement, SelectorError> {
        let (is_negated, key) = (self.take("!"), self.word());
        if key.is_empty() {
            return Err(self.unexpected("identifier"));
        }
        if is_negated || self.ends_requirement() {
            return Requirement::new(
                key,
                if is_negated { Operator::DoesNotExist } else { Operator::Exists },
                Vec::new(),
            );
        }
        let token = self.peek();
        let operator = match token {
            "=" | "==" => Operator::Equals,
            "!=" => Operator::NotEquals,
            ">" => Operator::GreaterThan,
            "<" => Operator::LessThan,
            "in" => Operator::In,
            "notin" => Operator::NotIn,
            _ => return Err(self.unexpected("in, notin, =, ==, !=, gt, lt")),
        };
        self.take(token);
        if matches!(operator, Operator::In | Operator::NotIn) {
            return Requirement::new(key, operator, self.set()?);
        }
        let value = self.word();
        if value.is_empty() && !self.ends_requirement() {
            return Err(self.unexpected("identifier"));
        }
        Requirement::new(key, operator, vec![value.to_owned()])
    }

    /// Where a value is left out, it is the empty one.
    fn set(&mut self) -> Result<Vec<String>, SelectorError> {
        if !self.take("(") {
            return Err(SelectorError(format!("found '{}' expected: '('", self.peek())));
        }
        let mut values = Vec::new();
        loop {
            let value = self.word();
            values.push(value.to_owned());
            if self.take(")") {
                return Ok(values);
            }
            if !self.take(",") {
                return Err(self.unexpected(match (value, values.len()) {
                    ("", 1) => "',', ')' or identifier",
                    ("", _) => "',', or identifier",
                    _ => "',' or ')'",
                }));
            }
        }
    }
}

#[cfg(test)]
mod tests;
