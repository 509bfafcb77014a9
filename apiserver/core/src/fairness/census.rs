//! Who has seats and who waits, for whoever wonders why he is answered with 429.
//!
//! The tables are kube-apiserver's at `/debug/api_priority_and_fairness`, without the columns of its virtual time. A queue is a flow's
//! own here, so it is shown with its flow.

use super::Seats;

/// A flow that has requests here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Queue {
    /// The flow schema that has sorted them.
    pub schema: String,
    /// A user, a namespace, or empty.
    pub distinguisher: String,
    /// Requests that wait.
    pub waiting: usize,
    /// Requests that have seats.
    pub running: usize,
}

/// A priority level at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Census {
    /// Its name.
    pub level: String,
    /// Its share, in seats; `None` if it is exempt.
    pub share: Option<u32>,
    /// Seats that it uses, borrowed ones too.
    pub seats: u32,
    /// By schema and distinguisher.
    pub queues: Vec<Queue>,
}

impl Seats {
    /// All levels, by name.
    pub fn census(&self) -> Vec<Census> {
        let queue = |(name, flow): (&String, &super::Flow)| {
            let (schema, distinguisher) = name.split_once('/').unwrap_or((name, ""));
            let (schema, distinguisher) = (schema.to_owned(), distinguisher.to_owned());
            Queue { schema, distinguisher, waiting: flow.waiting.len(), running: flow.running }
        };
        let census = |(name, level): (&String, &super::Level)| Census {
            level: name.clone(),
            share: level.limits.seats,
            seats: level.running,
            queues: level.flows.iter().map(queue).collect(),
        };
        self.levels.iter().map(census).collect()
    }
}

/// `dump_priority_levels`.
pub fn levels(all: &[Census]) -> String {
    let row = |Census { level, share, seats, queues }: &Census| {
        let (waiting, running) =
            queues.iter().fold((0, 0), |sum, queue| (sum.0 + queue.waiting, sum.1 + queue.running));
        let share = share.map_or_else(|| "<none>".to_owned(), |share| share.to_string());
        let (active, is_idle) = (queues.len().to_string(), queues.is_empty().to_string());
        [level.clone(), active, is_idle, waiting.to_string(), running.to_string(), seats.to_string(), share]
    };
    let head = [
        "PriorityLevelName",
        "ActiveQueues",
        "IsIdle",
        "WaitingRequests",
        "ExecutingRequests",
        "SeatsInUse",
        "NominalSeats",
    ];
    table(head, all.iter().map(row))
}

/// `dump_queues`.
pub fn queues(all: &[Census]) -> String {
    let rows = all.iter().flat_map(|Census { level, queues, .. }| {
        queues.iter().map(|Queue { schema, distinguisher, waiting, running }| {
            // A user may be called anything.
            let distinguisher = distinguisher.escape_debug().to_string();
            [level.clone(), schema.clone(), distinguisher, waiting.to_string(), running.to_string()]
        })
    });
    table(["PriorityLevelName", "FlowSchemaName", "FlowDistinguisher", "PendingRequests", "ExecutingRequests"], rows)
}

/// Cells that end with a comma, in columns.
fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    /// A longer cell pushes the rest of its row aside, instead of widening all others.
    const WIDTH_MAX: usize = 80;
    let rows: Vec<[String; N]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].len().min(WIDTH_MAX) + 2).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let cells: String =
            row.iter().zip(widths).map(|(cell, width)| format!("{:width$}", format!("{cell}, "))).collect();
        format!("{}\n", cells.trim_end().trim_end_matches(','))
    };
    rows.iter().map(line).collect()
}
