//! What each type and field means, for `kubectl explain`: taken from the source of the crate `k8s-openapi`, which is made from
//! Kubernetes' own OpenAPI document.
//!
//! Line forms: `T <type> <text>` is a type, ` <field> <text>` a field of it; texts are JSON strings without their quotes.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, ensure};

/// Type and its text, then fields and theirs.
type Described = BTreeMap<String, (String, Vec<(String, String)>)>;

/// Writes the texts that are found below `source` to `out`, compressed.
pub(crate) fn run(source: &Path, out: &Path) -> anyhow::Result<()> {
    let mut all = Described::new();
    folder(source, &mut all)?;
    ensure!(!all.is_empty(), "{} holds no source of k8s-openapi", source.display());
    // The same bytes at every run.
    let mut zipped = flate2::GzBuilder::new().write(Vec::new(), flate2::Compression::best());
    for (name, (text, fields)) in &all {
        writeln!(zipped, "T {name} {text}")?;
        for (field, text) in fields {
            writeln!(zipped, " {field} {text}")?;
        }
    }
    std::fs::write(out, zipped.finish()?).with_context(|| format!("writing {}", out.display()))
}

fn folder(dir: &Path, all: &mut Described) -> anyhow::Result<()> {
    let entries = std::fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))?;
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            folder(&path, all)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
            file(&text, all);
        }
    }
    Ok(())
}

/// The string in a line behind a mark, without its quotes. Rust's escapes are JSON's here.
fn string(line: &str, mark: &str) -> Option<String> {
    let (_, rest) = line.split_once(mark)?;
    let end = rest.rfind('"')?;
    Some(rest[..end].to_owned())
}

/// Takes what `impl JsonSchema` says in a file. What is where is told by how far lines are indented.
fn file(text: &str, all: &mut Described) {
    let (mut name, mut field, mut found) = (String::new(), String::new(), (String::new(), Vec::new()));
    let mut is_schema = false;
    for line in text.lines() {
        let depth = line.len() - line.trim_start().len();
        let inner = line.trim_start();
        if inner.starts_with("fn schema_name()") {
            is_schema = true;
        } else if is_schema && name.is_empty() && inner.ends_with("\".into()") {
            name = string(inner, "\"").unwrap_or_default();
        } else if is_schema && depth == 12 && inner.starts_with("\"description\": ") {
            found.0 = string(inner, "\"description\": \"").unwrap_or_default();
        } else if is_schema && depth == 16 && inner.starts_with('"') {
            field = inner[1..].split('"').next().unwrap_or_default().to_owned();
        } else if is_schema && depth == 20 && !field.is_empty() {
            let said =
                string(inner, "\"description\": \"").or_else(|| string(inner, "insert(\"description\".into(), \""));
            if let Some(text) = said {
                found.1.push((std::mem::take(&mut field), text));
            }
        }
    }
    if !name.is_empty() {
        all.insert(name, found);
    }
}
