//! What came out, as Markdown.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use anyhow::Result;

use super::figures::{self, cell, number};
use super::perform::Readings;
use super::rows::{Figure, Scenario};

/// All repetitions of a row.
#[derive(Clone)]
pub(crate) struct Compared {
    pub(crate) scenario: Scenario,
    /// Machine, programs and times, in words.
    pub(crate) run: String,
    pub(crate) etcd: Vec<Readings>,
    pub(crate) ours: Vec<Readings>,
    /// Of repetitions that have no readings.
    pub(crate) failures: Vec<String>,
}

/// Everything that is shown.
pub(crate) struct Report {
    pub(crate) rows: Vec<Compared>,
}

/// Median, lowest, highest.
pub(crate) fn spread(readings: &[Readings], of: impl Fn(&Readings) -> f64) -> Option<(f64, f64, f64)> {
    figures::spread(readings.iter().map(of).collect())
}

impl Compared {
    /// How many times as good as etcd's.
    fn ratio(&self, figure: &Figure) -> Option<f64> {
        let ((etcd, ..), (ours, ..)) = (spread(&self.etcd, figure.of)?, spread(&self.ours, figure.of)?);
        Some(if figure.more_is_better { ours / etcd } else { etcd / ours })
    }

    fn reached(&self, figure: &Figure) -> bool {
        let is_within = |limit| spread(&self.ours, figure.of).is_some_and(|(.., highest)| highest <= limit);
        self.ratio(figure).unwrap_or(0.0) >= figure.must && figure.limit.is_none_or(is_within)
    }

    pub(crate) fn all_reached(&self) -> bool {
        self.scenario.figures.iter().all(|figure| self.reached(figure))
    }
}

impl Report {
    /// Each once.
    fn runs(&self) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        self.rows.iter().map(|row| row.run.as_str()).filter(|run| seen.insert(*run)).collect()
    }

    pub(crate) fn markdown(&self) -> Result<String> {
        let mut out = String::from("# The store beside etcd\n\n");
        let runs = self.runs();
        for (number, run) in (1..).zip(&runs) {
            writeln!(out, "{number}. {run}")?;
        }
        writeln!(
            out,
            "\nMedian (lowest–highest). A ratio says how many times as good as etcd: of throughput the one, of times"
        )?;
        writeln!(
            out,
            "and memory the other way round. Three members unless the row says so; values of 1 KiB, keys of 32 bytes."
        )?;
        writeln!(
            out,
            "The curve `keys` has values of 128 bytes, and `watchers` of 64. Of a churn etcd is given a tenth.\n"
        )?;
        writeln!(out, "| Row | etcd | ours | ratio | must | reached | run |\n|---|---|---|---|---|---|---|")?;
        for row in &self.rows {
            let run = 1 + runs.iter().take_while(|run| **run != row.run).count();
            for figure in row.scenario.figures {
                let (etcd, ours) = (spread(&row.etcd, figure.of), spread(&row.ours, figure.of));
                let ratio = row.ratio(figure).map_or("–".to_owned(), |ratio| format!("{ratio:.2}"));
                writeln!(
                    out,
                    "| {}: {} | {} | {} | {ratio} | {:.2}{} | {} | {run} |",
                    row.scenario.name,
                    figure.what,
                    cell(etcd, figure.unit),
                    cell(ours, figure.unit),
                    figure.must,
                    figure.limit.map(|limit| format!("; ours ≤ {} {}", number(limit), figure.unit)).unwrap_or_default(),
                    if row.reached(figure) { "yes" } else { "no" },
                )?;
            }
        }
        self.costs(&mut out)?;
        let failures: Vec<&String> = self.rows.iter().flat_map(|row| &row.failures).collect();
        if !failures.is_empty() {
            writeln!(out, "\nFailed:\n")?;
            for failure in failures {
                writeln!(out, "- {failure}")?;
            }
        }
        Ok(out)
    }

    /// What an operation cost whom; medians, etcd's before ours.
    fn costs(&self, out: &mut String) -> Result<()> {
        writeln!(
            out,
            "\nWhat an operation (or event) cost, etcd / ours, medians. CPU of all members together; writes that one sync"
        )?;
        writeln!(out, "of a member's log covers. Members' costs of `go-range` include writing the keys.\n")?;
        writeln!(out, "| Row | members, µs | client, µs | members, cores | writes a sync | mean sync, ms |")?;
        writeln!(out, "|---|---|---|---|---|---|")?;
        let columns: [fn(&Readings) -> f64; 5] = [
            |r| r.cost.members_cpu,
            |r| r.client_cpu,
            |r| r.cost.cores,
            |r| r.cost.writes_per_sync,
            |r| r.cost.sync_mean.unwrap_or(f64::NAN),
        ];
        for row in &self.rows {
            write!(out, "| {} |", row.scenario.name)?;
            for of in columns {
                let known = |readings| spread(readings, of).filter(|(median, ..)| !median.is_nan());
                let median = |readings| known(readings).map_or("–".to_owned(), |(median, ..)| number(median));
                write!(out, " {} / {} |", median(&row.etcd), median(&row.ours))?;
            }
            writeln!(out)?;
        }
        Ok(())
    }
}
