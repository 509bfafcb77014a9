//! What came out, as Markdown.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::Result;

use super::figures::{amount, cell, number, spread};
use super::planes::Program;
use super::rows::{Figure, Must, Row};

/// Figures of one run by their names.
pub(crate) type Readings = BTreeMap<String, f64>;

/// All repetitions of a row, Kubernetes' and ours.
pub(crate) struct Compared {
    pub(crate) row: &'static Row,
    pub(crate) readings: [Vec<Readings>; 2],
}

impl Compared {
    fn spreads(&self, figure: &Figure) -> [Option<(f64, f64, f64)>; 2] {
        self.readings.each_ref().map(|all| spread(all.iter().filter_map(|one| one.get(figure.key).copied()).collect()))
    }

    /// How many times as good as Kubernetes'.
    pub(crate) fn ratio(&self, figure: &Figure) -> Option<f64> {
        let [Some((theirs, ..)), Some((ours, ..))] = self.spreads(figure) else { return None };
        Some(if figure.more_is_better { ours / theirs } else { theirs / ours })
    }

    /// The ratio that it must reach.
    pub(crate) fn needed(&self, figure: &Figure) -> f64 {
        let [theirs, _] = self.spreads(figure).map(|spread| spread.map_or(f64::NAN, |(median, ..)| median));
        match figure.must {
            Must::Times(times) => times,
            Must::Reach(own) if figure.more_is_better => own / theirs,
            Must::Reach(own) => theirs / own,
        }
    }
}

/// Everything that is shown.
pub(crate) struct Report {
    facts: Vec<String>,
    pub(crate) rows: Vec<Compared>,
}

impl Report {
    pub(crate) fn new(programs: &[Program], repeat: u16) -> Result<Self> {
        let mut facts = Vec::new();
        for program in programs {
            facts.push(program.version()?);
        }
        let cores = std::thread::available_parallelism()?;
        facts.push(format!("{cores} cores, which the client shares; runs by turns, {repeat} each"));
        Ok(Self { facts, rows: Vec::new() })
    }

    pub(crate) fn markdown(&self) -> Result<String> {
        let mut out = String::from(
            "# The control plane beside Kubernetes' own\n\nMade by `cargo xtask bench control-plane`. kube-apiserver has a store of one member; \
             ours has its store's leader in its process, and with a scheduler, or where the row says so, two more members.\n\n",
        );
        for fact in &self.facts {
            writeln!(out, "- {fact}")?;
        }
        writeln!(out, "\nMedian (lowest–highest). A ratio says how many times as good as Kubernetes'.\n")?;
        writeln!(out, "| Row | Kubernetes | ours | ratio | must | reached |\n|---|---|---|---|---|---|")?;
        for compared in &self.rows {
            for figure in compared.row.figures {
                let [theirs, ours] = compared.spreads(figure).map(|spread| cell(spread, figure.unit));
                let ratio = compared.ratio(figure).unwrap_or(f64::NAN);
                let (name, what) = (compared.row.name, figure.what);
                let must = match figure.must {
                    Must::Times(times) => times.to_string(),
                    Must::Reach(own) => amount(own, figure.unit),
                };
                let reached = if ratio >= compared.needed(figure) { "yes" } else { "no" };
                writeln!(out, "| {name}: {what} | {theirs} | {ours} | {} | {must} | {reached} |", number(ratio))?;
            }
        }
        Ok(out)
    }
}
