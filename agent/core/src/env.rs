//! `$(NAME)` references in commands, arguments and variables.
//!
//! `$$` is a dollar sign; a reference to an unknown name stays as it stands.
//! Source: Kubernetes `third_party/forked/golang/expansion/expand.go`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// Of a container's variables and arguments together. Linux starts no program with more.
const BYTES_MAX: usize = 6 << 20;

/// The bytes that a container's variables and arguments have taken. Each variable may be twice the one before.
#[derive(Debug, Default)]
pub struct Taken(usize);

impl Taken {
    /// Counts so many more.
    ///
    /// # Errors
    /// That they are too many.
    pub fn add(&mut self, bytes: usize) -> Result<(), String> {
        self.0 = self.0.saturating_add(bytes);
        if self.0 > BYTES_MAX {
            Err(format!("variables and arguments come to more than {BYTES_MAX} bytes"))
        } else {
            Ok(())
        }
    }

    /// Counts what [`expand`] would make of a text, without making it.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn add_expanded<'a>(&mut self, text: &str, lookup: impl Fn(&str) -> Option<&'a str>) -> Result<(), String> {
        let values = Cell::new(0);
        let around = expand(text, |name| {
            values.set(values.get() + lookup(name)?.len());
            Some("")
        });
        self.add(around.len() + values.get())
    }
}

/// Replaces each `$(NAME)` in `text` by what `lookup` says. Whoever doesn't trust the text asks [`Taken`] first.
pub fn expand<'a>(text: &str, lookup: impl Fn(&str) -> Option<&'a str>) -> String {
    let mut out = String::with_capacity(text.len());
    // No reference ends behind the last bracket, and each that begins there would look through all that is left.
    let (mut rest, end) = text.split_at(text.rfind(')').map_or(0, |at| at + 1));
    while let Some(at) = rest.find('$') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        let tail = from.strip_prefix('$').unwrap_or("");
        rest = expand_one(tail, &mut out, &lookup);
    }
    out + rest + &end.replace("$$", "$")
}

/// The same where each reference must have a value: an empty one would widen a path. Source: `ExpandContainerVolumeMounts`.
///
/// # Errors
/// Which have none.
pub fn expand_all(text: &str, variables: &BTreeMap<String, String>) -> Result<String, String> {
    let missing = RefCell::new(BTreeSet::new());
    let expanded = expand(text, |name| {
        let value = variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
        missing.borrow_mut().extend(value.is_none().then(|| name.to_owned()));
        value
    });
    let missing = Vec::from_iter(missing.into_inner());
    if missing.is_empty() { Ok(expanded) } else { Err(format!("missing value for {}", missing.join(", "))) }
}

/// Handles what follows a `$`; returns what is left after it.
fn expand_one<'t, 'a>(tail: &'t str, out: &mut String, lookup: &impl Fn(&str) -> Option<&'a str>) -> &'t str {
    if let Some(rest) = tail.strip_prefix('$') {
        out.push('$');
        return rest;
    }
    let Some((name, rest)) = tail.strip_prefix('(').and_then(|t| t.split_once(')')) else {
        out.push('$');
        return tail;
    };
    match lookup(name) {
        Some(value) => out.push_str(value),
        None => {
            out.push_str("$(");
            out.push_str(name);
            out.push(')');
        }
    }
    rest
}

/// The value of a key in a file of lines `KEY='value'`, whose values may span lines. An empty one is none. Source: KEP-3721.
///
/// # Errors
/// What is wrong with a line up to that key's.
pub fn of_file<'a>(mut text: &'a str, key: &str) -> Result<Option<&'a str>, &'static str> {
    let line_of = |text: &'a str| text.split_once('\n').unwrap_or((text, ""));
    loop {
        text = text.trim_start();
        let (line, mut rest) = line_of(text);
        if line.is_empty() {
            return Ok(None);
        }
        if !line.starts_with('#') {
            let is_name = |name: &str| !name.is_empty() && !name.ends_with(char::is_whitespace);
            let (name, after) = line.split_once('=').filter(|(name, _)| is_name(name)).ok_or("a line has no KEY=")?;
            let mut value = "";
            // As in a shell, a blank after the sign ends the value.
            if !after.starts_with([' ', '\t']) {
                let quoted = text[name.len() + 1..].strip_prefix('\'').ok_or("a value isn't in single quotes")?;
                let (behind, remark);
                (value, behind) = quoted.split_once('\'').ok_or("a quote isn't closed")?;
                (remark, rest) = line_of(behind);
                if remark.trim_start().chars().next().is_some_and(|first| first != '#') {
                    return Err("something follows a value");
                }
            }
            if name == key {
                return Ok(Some(value).filter(|value| !value.is_empty()));
            }
        }
        text = rest;
    }
}

/// A value as it stands in a file of labels or annotations, which programs read by Go's `strconv.Unquote`.
pub fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for sign in text.chars() {
        let code = u32::from(sign);
        match "\x07\x08\t\n\x0b\x0c\r\"\\".find(sign) {
            Some(at) => out.extend(['\\', char::from(b"abtnvfr\"\\"[at])]),
            None if sign.is_ascii_control() => out += &format!("\\x{code:02x}"),
            None if sign.is_ascii() || is_printable(sign) => out.push(sign),
            None if code <= 0xffff => out += &format!("\\u{code:04x}"),
            None => out += &format!("\\U{code:08x}"),
        }
    }
    out + "\""
}

/// By the standard library's table, which it applies behind a letter without regard to accents.
fn is_printable(sign: char) -> bool {
    format!("a{sign}").escape_debug().count() == 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_needs_a_value_for_each_reference() {
        let variables = [("A", "a"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        assert_eq!(expand_all("$(A)/$$(B)", &variables).as_deref(), Ok("a/$(B)"));
        assert_eq!(expand_all("$(EMPTY)/$(A)/$(B)", &variables), Err("missing value for B, EMPTY".to_owned()));
    }

    #[test]
    fn expands_as_kubernetes_does() {
        let lookup = |name: &str| match name {
            "A" => Some("1"),
            "EMPTY" => Some(""),
            _ => None,
        };
        for (text, want) in [
            ("plain", "plain"),
            ("$(A)-$(A)", "1-1"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("$(B)", "$(B)"),
            ("[$(EMPTY)]", "[]"),
            ("$(A", "$(A"),
            ("$(A)$$$(A", "1$$(A"),
            ("end$", "end$"),
            ("$A", "$A"),
        ] {
            assert_eq!(expand(text, lookup), want, "{text}");
        }
    }

    #[test]
    fn a_file_has_comments_and_values_of_several_lines() {
        let text = "# A=0\nA='1\nB=2' # B=3\n\n  B='4'\nC= '5'";
        let values = ["A", "B", "C", "D"].map(|key| of_file(text, key));
        assert_eq!(values, [Some("1\nB=2"), Some("4"), None, None].map(Ok));
        for wrong in ["B", "='1'", "B ='1'", "B=1", "B=", "B='1", "B='1' 2"] {
            assert!(of_file(wrong, "A").is_err(), "{wrong}");
            assert_eq!(of_file(&format!("A='1'\n{wrong}"), "A"), Ok(Some("1")));
        }
    }
}
