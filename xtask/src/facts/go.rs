//! What only the Go source of Kubernetes' types tells of a field: when it is written, and the rules that are declared for it.
//!
//! The form of every object depends on the first: `replicas: 0` stands in a status or doesn't, and `readOnly: false` is kept or
//! forgotten. Of the second Kubernetes generates its validation (KEP-5073) and some defaults; ours is tested against them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};

/// The rules that a single field can break.
const RULES: [&str; 10] =
    ["default", "format", "immutable", "maxBytes", "maxItems", "maxLength", "maximum", "minimum", "required", "unique"];

/// A field as Go declares it.
struct Declared {
    is_pointer: bool,
    omits_empty: bool,
    omits_zero: bool,
    /// Such as `maxItems=32`.
    rules: Vec<String>,
}

/// The fields of all types, by type as protobuf names it, and by JSON name.
pub(super) struct Source(BTreeMap<(String, String), Declared>);

impl Source {
    /// Reads the packages below `source`, the folder of `k8s.io/api`, `k8s.io/apimachinery` and their kind.
    pub(super) fn load(source: &Path) -> anyhow::Result<Self> {
        let mut fields = BTreeMap::new();
        folder(source, "k8s.io", &mut fields)?;
        ensure!(!fields.is_empty(), "{} holds no types of Kubernetes", source.display());
        Ok(Self(fields))
    }

    /// A line for each field that has rules: its type, its name and these.
    pub(super) fn rules(&self, is_served: impl Fn(&str) -> bool) -> String {
        let ruled = self.0.iter().filter(|((ty, _), declared)| is_served(ty) && !declared.rules.is_empty());
        let line = |((ty, field), declared): (&(String, String), &Declared)| {
            Some(format!("{} {field} {}\n", ty.strip_prefix("k8s.io.api.")?, declared.rules.join(" ")))
        };
        ruled.filter_map(line).collect()
    }

    /// The mark of a field in the table: `+` for one that is always written, `?` for one that is written as null if nobody set
    /// it, `*` for one that is written whenever it was set, nothing for one that is written unless it is zero.
    pub(super) fn mark(&self, ty: &str, field: &str, shape: &str, is_required: bool) -> &'static str {
        let Some(declared) = self.0.get(&(ty.to_owned(), field.to_owned())) else {
            // `TypeMeta` is in every kind; of packages that aren't there, what the API says must do.
            let is_struct = shape.contains(':') && matches!(field, "metadata" | "spec" | "status");
            return match field {
                "apiVersion" | "kind" => "",
                _ if is_required || is_struct => " +",
                _ if shape.contains(':') || field == "port" => " *",
                _ => "",
            };
        };
        let Declared { is_pointer, omits_empty, omits_zero, .. } = *declared;
        let is_nil = is_pointer || shape.starts_with(['[', '{']) || matches!(shape, "w" | "y");
        let is_scalar = matches!(shape, "s" | "b" | "i" | "l" | "d");
        // Times and free-form values are structs that write themselves as null.
        let is_null = matches!(shape, "t" | "m" | "r" | "j" | "A" | "B" | "C");
        match (omits_zero || omits_empty && (is_nil || is_scalar), is_pointer) {
            (true, true) => " *",
            (true, false) => "",
            (false, _) if is_nil || is_null => " ?",
            (false, _) => " +",
        }
    }
}

fn folder(dir: &Path, package: &str, fields: &mut BTreeMap<(String, String), Declared>) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() {
            folder(&path, &format!("{package}.{}", name.replace('-', "_")), fields)?;
        } else if name.ends_with(".go") && !name.ends_with("_test.go") && !name.starts_with("generated") {
            let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
            file(&text, package, fields);
        }
    }
    Ok(())
}

/// Takes the structs of a file, as `gofmt` lays them out.
fn file(text: &str, package: &str, fields: &mut BTreeMap<(String, String), Declared>) {
    let (mut open, mut above) = (None, Vec::new());
    for line in text.lines() {
        if let Some(comment) = line.trim().strip_prefix("//") {
            above.extend(rule(comment.trim()));
            continue;
        }
        let rules = std::mem::take(&mut above);
        if let Some(name) = line.strip_prefix("type ").and_then(|rest| rest.strip_suffix(" struct {")) {
            open = Some(format!("{package}.{name}"));
        } else if line == "}" {
            open = None;
        } else if let Some((ty, (name, declared))) = open.as_ref().zip(field(line, rules)) {
            fields.insert((ty.clone(), name.to_owned()), declared);
        }
    }
}

/// What a comment declares, unless that depends on a feature gate or names a constant. A rule that is called alpha is enforced too,
/// by code that Kubernetes' tests hold against it.
fn rule(comment: &str) -> Option<String> {
    let marker = if comment.starts_with("+k8s:alpha(") { comment.split_once(")=")?.1 } else { comment };
    let rule = marker.strip_prefix("+k8s:").or(marker.strip_prefix('+').filter(|rule| rule.starts_with("default=")))?;
    (RULES.contains(&rule.split('=').next()?) && !rule.contains('(')).then(|| rule.replace('"', ""))
}

/// A field's JSON name, and how it is declared.
fn field(line: &str, rules: Vec<String>) -> Option<(&str, Declared)> {
    let (left, tags) = line.split_once('`')?;
    let mut words = left.split_whitespace();
    let first = words.next()?;
    // An embedded struct that has a name in JSON, such as metadata, is its type alone.
    let ty = words.next().unwrap_or(first);
    let (_, tag) = tags.split_once("json:\"")?;
    let mut parts = tag.split('"').next()?.split(',');
    let name = parts.next().filter(|name| !name.is_empty() && *name != "-")?;
    let options: Vec<&str> = parts.collect();
    let has = |option: &str| options.contains(&option);
    Some((
        name,
        Declared { is_pointer: ty.starts_with('*'), omits_empty: has("omitempty"), omits_zero: has("omitzero"), rules },
    ))
}
