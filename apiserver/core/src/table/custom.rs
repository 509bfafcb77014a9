//! Columns that a CustomResourceDefinition gives its tables.
//!
//! Source: `apiextensions-apiserver/pkg/registry/customresource/tableconvertor`.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use api::resources::Column;
use parking_lot::RwLock;
use serde_json::{Value, json};
use serde_json_path::JsonPath;

use super::{AGE, NAME, cells, definition};
use crate::meta;

/// `None` for a text that is no path.
type Parsed = Option<Arc<JsonPath>>;

/// Paths by their text. All go when they are too many.
static PARSED: LazyLock<RwLock<HashMap<&str, Parsed>>> = LazyLock::new(RwLock::default);
const PARSED_MAX: usize = 1024;
/// A row's texts may take so much, and so many times their object's JSON: all columns could show the same megabyte.
const ROW_BYTES: usize = 4 << 10;
const SHOWN_TIMES_MAX: usize = 4;

/// The columns, name first; age if the definition has none of its own.
pub(super) fn definitions(columns: &[Column]) -> Value {
    let mut all = vec![definition("", &NAME)];
    if columns.is_empty() {
        all.push(definition("", &AGE));
    }
    all.extend(columns.iter().map(|column| {
        let description = match column.description {
            "" => format!("What an object has at {}", column.path),
            said => said.to_owned(),
        };
        json!({"name": column.name, "type": column.ty, "format": column.format, "description": description,
            "priority": column.priority})
    }));
    all.into()
}

/// One object's cells.
pub(super) fn cells(columns: &[Column], object: &Value, now: i64) -> Vec<Value> {
    let mut cells = vec![meta::name(object).into()];
    if columns.is_empty() {
        cells.push(cells::since(meta::field(object, "creationTimestamp"), now).into());
    }
    let (mut bytes, bytes_max) = (0, LazyCell::new(|| ROW_BYTES + SHOWN_TIMES_MAX * object.to_string().len()));
    for column in columns {
        let is_full = bytes > ROW_BYTES && bytes > *bytes_max;
        let cell = if is_full { Value::Null } else { cell(column, object, now) };
        bytes += cell.as_str().map_or(0, str::len);
        cells.push(cell);
    }
    cells
}

fn cell(column: &Column, object: &Value, now: i64) -> Value {
    let found = parsed(column.path).and_then(|path| path.query(object).first());
    match (column.ty, found) {
        (_, None | Some(Value::Null)) => Value::Null,
        ("date", Some(Value::String(time))) if !time.is_empty() && api::time::parse(time).is_err() => {
            "<invalid>".into()
        }
        ("date", Some(Value::String(time))) => cells::since(time, now).into(),
        ("string", Some(Value::String(text))) => text.as_str().into(),
        ("string", Some(Value::Number(number))) if !number.is_i64() => number.as_f64().map(number_text).into(),
        ("string", Some(other)) => other.to_string().into(),
        ("integer", Some(value)) => value.as_i64().or_else(|| value.as_f64().map(|n| n as i64)).into(),
        ("number", Some(number @ Value::Number(_))) => number.clone(),
        ("boolean", Some(value)) => value.as_bool().into(),
        _ => Value::Null,
    }
}

/// As Go prints it, which reads a whole number as an integer if it fits one.
fn number_text(number: f64) -> String {
    let is_integer = number.fract() == 0.0 && number.abs() < i64::MAX as f64;
    let scientific = format!("{number:e}");
    match scientific.split_once('e').and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?))) {
        Some((digits, power @ (..-4 | 6..))) if !is_integer => format!("{digits}e{power:+03}"),
        _ => number.to_string(),
    }
}

fn parsed(text: &'static str) -> Parsed {
    if let Some(known) = PARSED.read().get(text) {
        return known.clone();
    }
    let path = Some(standard(text)).filter(|path| is_modest(path)).and_then(|path| JsonPath::parse(&path).ok());
    let path = path.map(Arc::new);
    let mut all = PARSED.write();
    if all.len() >= PARSED_MAX {
        all.clear();
    }
    all.insert(text, path.clone());
    path
}

/// Whether following a [`standard`] path takes little more than a look at the object. Unions and descents multiply what is found; a
/// filter within a filter, or one that begins at the root again, multiplies what is looked at. Kubernetes has neither of these two.
fn is_modest(path: &str) -> bool {
    let signs = without_quoted(path);
    let mut depth = 0_usize;
    let is_flat = signs.chars().all(|sign| {
        match sign {
            '[' | '(' => depth += 1,
            ']' | ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        // The parser descends for each bracket, until the stack overflows.
        depth <= 16 && (sign != '?' || depth == 1)
    });
    let most = [("$", 1), ("..", 1), (",", 3), ("@", 8), ("&&", 8), ("||", 8), ("[", 64), (".", 64), ("(", 16)];
    is_flat && most.into_iter().all(|(sign, most)| signs.matches(sign).count() <= most)
}

fn without_quoted(path: &str) -> String {
    let (mut signs, mut chars, mut quote) = (String::new(), path.chars(), None);
    while let Some(char) = chars.next() {
        match (quote, char) {
            (None, '"' | '\'') => quote = Some(char),
            (None, _) => signs.push(char),
            (Some(_), '\\') => _ = chars.next(),
            (Some(open), _) => quote = quote.filter(|_| open != char),
        }
    }
    signs
}

/// kubectl's JSONPath in the form of RFC 9535: it begins at the root, and names stand in brackets, where they may have any letters.
fn standard(path: &str) -> String {
    let mut out = "$".to_owned();
    let (mut name, mut in_brackets) = (String::new(), 0);
    let path = path.trim().replace("[]", "[0]").replace("?(.", "?(@.");
    let mut chars = path.chars().peekable();
    let flush = |name: &mut String, out: &mut String| match std::mem::take(name).as_str() {
        "" => {}
        "*" => out.push_str("[*]"),
        name => out.push_str(&json!([name]).to_string()),
    };
    while let Some(char) = chars.next() {
        match char {
            '\\' if in_brackets == 0 => name.extend(chars.next()),
            '\\' if chars.peek() == Some(&'.') => {}
            '.' if in_brackets == 0 => {
                flush(&mut name, &mut out);
                out.extend(chars.next_if_eq(&'.').map(|_| ".."));
            }
            '[' => {
                flush(&mut name, &mut out);
                in_brackets += 1;
                out.push(char);
            }
            ']' => {
                in_brackets -= 1;
                out.push(char);
            }
            '@' if in_brackets > 0 && out.trim_end().ends_with('(') => out.push_str(&filtered(&mut chars)),
            char if in_brackets > 0 => out.push(char),
            char => name.push(char),
        }
    }
    flush(&mut name, &mut out);
    out
}

/// The field that a filter looks at, from what follows its `@`. What lacks the field isn't even unequal to anything.
fn filtered(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> String {
    let mut field = "@".to_owned();
    while chars.next_if_eq(&'.').is_some() {
        let name = String::from_iter(std::iter::from_fn(|| match chars.next_if_eq(&'\\') {
            Some(_) => chars.next(),
            None => chars.next_if(|char| char.is_alphanumeric() || "_-/".contains(*char)),
        }));
        // Without a name it is `.*`, or a part of `..`.
        field += &if name.is_empty() || field.ends_with('.') { format!(".{name}") } else { json!([name]).to_string() };
    }
    while chars.next_if_eq(&' ').is_some() {}
    if chars.peek() == Some(&'!') { format!("{field} && {field}") } else { field }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_found_by_path_and_shown_by_type() {
        let object = json!({"metadata": {"name": "b", "annotations": {"a.b/c": "x", "d-e": "y"}, "creationTimestamp": "2027-01-15T08:00:00Z"},
            "spec": {"size": 3, "parts": ["a"]}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let shown = |path: &'static str, ty: &'static str| {
            cell(&Column { name: "", ty, format: "", description: "", priority: 0, path }, &object, 1_800_000_060)
        };
        assert_eq!(shown(".spec.size", "integer"), 3);
        assert_eq!(shown(".spec.parts", "string"), r#"["a"]"#);
        assert_eq!(shown(".status.conditions[?(@.type==\"Ready\")].status", "string"), "True");
        assert_eq!(shown(r".metadata.annotations.a\.b/c", "string"), "x");
        assert_eq!(shown(r".metadata.annotations['a\.b/c']", "string"), "x");
        assert_eq!(shown(".metadata.annotations.d-e", "string"), "y");
        for filter in [".status.conditions[?(@.*)].status", ".status.conditions[?(@..type)].status"] {
            assert_eq!(shown(filter, "string"), "True");
        }
        assert_eq!(shown(".status..type", "string"), "Ready");
        assert_eq!(shown(".status.conditions[].status", "string"), "True");
        assert_eq!(shown(".metadata.creationTimestamp", "date"), "60s");
        assert_eq!(shown(".spec.nothing", "string"), Value::Null);
        assert_eq!(cells(&[], &object, 1_800_000_060), ["b", "60s"]);
    }

    #[test]
    fn no_path_is_followed_that_multiplies_the_work() {
        let deep = format!(".l[?{}@{}]", "(".repeat(50), ")".repeat(50));
        let costly =
            [".l[?($.l[*])]", ".l[?(@[?(@)])]", r#".l[?(@=="\"" || $.l)]"#, ".l[*,*][*,*][*,*][*,*]", "..a..b", &deep];
        assert_eq!(costly.map(|path| is_modest(&standard(path))), [false; 6]);
        assert!(!is_modest(&standard(&format!(".l[?@{}]", ".a".repeat(1000)))));
        let usual = [r#".l[?(@.a=="$,,,,?")].m[?(@.b != '..')].c"#, ".l[0,1]..a"];
        assert_eq!(usual.map(|path| parsed(path).is_some()), [true; 2]);
    }

    #[test]
    fn a_row_does_not_show_its_object_a_hundred_times() {
        let column = || Column { name: "", ty: "string", format: "", description: "", priority: 0, path: ".text" };
        let columns = Vec::from_iter((0..100).map(|_| column()));
        let shown = |bytes: usize| {
            let row = cells(&columns, &json!({"text": "a".repeat(bytes)}), 0);
            (row.len(), row[1..].iter().filter(|cell| cell.is_string()).count())
        };
        assert_eq!([shown(40), shown(100_000)], [(101, 100), (101, 5)]);
    }
}
