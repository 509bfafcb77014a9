//! An expression's text, as the parser must get it.
//!
//! Problem. The parser takes any number of `!` or `-` in a row for one, so `!!x` would be `!x`. Behind an even number it also reads
//!          the operand twice, so `!!(!!(…))` would take time without end.
//! Idea.    Signs that cancel each other are made blanks, which leaves all else in its place for errors to point at.
//! Source: the CEL language definition, "Syntax"; cel-go `parser/parser.go`.

/// The same expression without two signs in a row.
///
/// # Errors
/// If it has a name in backticks, which the parser takes and Kubernetes doesn't.
pub(crate) fn without_double_signs(text: &str) -> Result<String, String> {
    let (mut out, mut rest) = (String::with_capacity(text.len()), text);
    // Where the sign stands that the next would cancel, and whether a `-` would be a subtraction.
    let (mut sign, mut is_after_operand) = (None::<usize>, false);
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest));
        if token.starts_with("//") || token.trim().is_empty() {
            out.push_str(token);
            continue;
        }
        if token == "`" {
            return Err("compilation failed: unsupported syntax: '`'".to_owned());
        }
        let is_sign = matches!(token, "!" | "-") && !is_after_operand;
        match sign.take() {
            Some(at) if is_sign && out[at..].starts_with(token) => {
                out.replace_range(at..=at, " ");
                out.push(' ');
            }
            _ => {
                sign = is_sign.then_some(out.len());
                out.push_str(token);
            }
        }
        is_after_operand = token != "in" && token.ends_with(|c| is_letter(c) || ")]}'\"".contains(c));
    }
    Ok(out)
}

fn is_letter(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The bytes of the comment, text, word or character that stands first.
fn token_length(rest: &str) -> usize {
    let word = rest.find(|c| !is_letter(c)).unwrap_or(rest.len());
    let (prefix, behind) = rest.split_at(word);
    match ["'''", r#"""""#, "'", r#"""#].into_iter().find(|quote| behind.starts_with(quote)) {
        Some(quote) if matches!(&*prefix.to_ascii_lowercase(), "r" | "br") => word + text_length(behind, quote, true),
        Some(quote) if word == 0 => text_length(behind, quote, false),
        _ if word > 0 => word,
        _ if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
        _ => rest.chars().next().map_or(0, char::len_utf8),
    }
}

/// With both its quotes; all, if it doesn't end.
fn text_length(text: &str, quote: &str, is_raw: bool) -> usize {
    let mut inner = text.char_indices().skip(quote.len());
    while let Some((at, c)) = inner.next() {
        if text[at..].starts_with(quote) {
            return at + quote.len();
        }
        if c == '\\' && !is_raw {
            inner.next();
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_cancel_each_other_where_they_are_signs() {
        for (text, meant) in [
            ("!!a && !!!b", "  a &&   !b"),
            ("! // not\n!a", "  // not\n a"),
            ("a--b - - -c", "a--b -    c"),
            ("(a)--1 in--b", "(a)--1 in  b"),
            ("a != !b", "a != !b"),
            (r"'!!\'--' == r'\' + b'!!' || !!a", r"'!!\'--' == r'\' + b'!!' ||   a"),
            ("'''a'!!''' // it's\n + --é", "'''a'!!''' // it's\n +   é"),
            ("'!!", "'!!"),
        ] {
            assert_eq!(without_double_signs(text).as_deref(), Ok(meant));
        }
    }
}
