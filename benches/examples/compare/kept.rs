//! What earlier runs measured. The whole table takes hours, so a run renews its own rows and leaves the others; a ratio is
//! always of one run, and the report says of which.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use super::perform::Readings;
use super::report::Compared;
use super::rows::scenarios;

/// A line of the file.
#[derive(Serialize, Deserialize)]
struct Row {
    name: String,
    run: String,
    etcd: Vec<Readings>,
    ours: Vec<Readings>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failures: Vec<String>,
}

/// The rows in a file, of those that the table still has; none if there is no file.
pub(crate) fn read(path: &Path) -> Result<Vec<Compared>> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("reading {}", path.display()))?,
    };
    let rows: Result<Vec<Row>, _> = text.lines().map(serde_json::from_str).collect();
    let rows = rows.with_context(|| format!("{} holds no rows; remove it to begin anew", path.display()))?;
    let scenarios = scenarios();
    let known = |Row { name, run, etcd, ours, failures }| {
        let scenario = scenarios.iter().find(|scenario| scenario.name == name)?.clone();
        Some(Compared { scenario, run, etcd, ours, failures })
    };
    Ok(rows.into_iter().filter_map(known).collect())
}

/// Puts a row among others, in the place of an earlier one of its name, and in the table's order.
pub(crate) fn renew(rows: &mut Vec<Compared>, row: Compared) {
    let scenarios = scenarios();
    rows.retain(|other| other.scenario.name != row.scenario.name);
    rows.push(row);
    rows.sort_by_key(|row| scenarios.iter().position(|scenario| scenario.name == row.scenario.name));
}

/// Writes rows as [`read`] takes them.
pub(crate) fn write(path: &Path, rows: &[Compared]) -> Result<()> {
    let mut text = String::new();
    for Compared { scenario, run, etcd, ours, failures } in rows.iter().cloned() {
        text += &serde_json::to_string(&Row { name: scenario.name, run, etcd, ours, failures })?;
        text.push('\n');
    }
    std::fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}
