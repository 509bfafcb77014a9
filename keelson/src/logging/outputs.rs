//! Where the log's lines go.
//!
//! Problem. Lines are made by threads that serve and that keep consensus. An output may be a pipe that nobody empties, or a file on a
//!          disk that is full or hangs.
//! Idea.    A thread of its own writes them. What it can't take is dropped, and that is told when it can be.
//!
//! `tracing-appender` does much the same, but bounds lines instead of bytes, and tells of its own troubles by `println!`.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use terminal::tell_aside;

/// Of the lines that wait to be written; one more may.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// How long a program that ends waits for its last lines.
const FLUSH_MAX: Duration = Duration::from_secs(2);
/// Too small to be given a huge page.
const STACK_BYTES: usize = 256 << 10;

/// Takes lines for all outputs, one with each write. It never waits and never fails: the logger would tell of that by `eprintln!`.
pub(super) struct Outputs {
    orders: Sender<Order>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    waiting_bytes: AtomicUsize,
    /// Lines that found no room, since that was last told.
    dropped: AtomicUsize,
}

enum Order {
    Write(Vec<u8>),
    /// Tell that all before is written, by dropping this.
    Flush(Sender<()>),
}

struct Output {
    name: String,
    writer: Box<dyn Write + Send>,
    /// It didn't take the last line, and that was told.
    is_failing: bool,
}

impl Outputs {
    pub(super) fn open(names: &[String]) -> Result<Self> {
        if names.len() > 1 && names.iter().any(|name| name == "default") {
            bail!("--log-outputs: \"default\" can't be one of several; name stderr");
        }
        let outputs = names.iter().map(|name| Output::open(name)).collect::<Result<_>>()?;
        let ((orders, inbox), counts) = (channel(), Arc::<Counts>::default());
        let (thread, shared) = (std::thread::Builder::new().name("logging".to_owned()), counts.clone());
        thread.stack_size(STACK_BYTES).spawn(move || write(outputs, inbox, &shared)).context("starting to log")?;
        Ok(Self { orders, counts })
    }

    /// Waits until what was logged is written, but not for long.
    pub(super) fn drain(&self) {
        let (told, written) = channel();
        // Without its thread there is nothing to wait for.
        let _ = self.orders.send(Order::Flush(told));
        let _ = written.recv_timeout(FLUSH_MAX);
    }
}

impl Write for &Outputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.counts.waiting_bytes.load(Ordering::Relaxed) >= WAITING_BYTES_MAX {
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        } else {
            self.counts.waiting_bytes.fetch_add(line.len(), Ordering::Relaxed);
            // The thread ends only with the process.
            let _ = self.orders.send(Order::Write(line.to_vec()));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(mut outputs: Vec<Output>, inbox: Receiver<Order>, counts: &Counts) {
    for order in inbox {
        match order {
            Order::Flush(told) => drop(told),
            Order::Write(line) => {
                outputs.iter_mut().for_each(|output| output.take(&line));
                let is_last = counts.waiting_bytes.fetch_sub(line.len(), Ordering::Relaxed) == line.len();
                if is_last && let lines @ 1.. = counts.dropped.swap(0, Ordering::Relaxed) {
                    tracing::warn!(lines, "lines of this log were dropped: its output didn't keep up");
                }
            }
        }
    }
}

impl Output {
    fn open(name: &str) -> Result<Self> {
        let writer: Box<dyn Write + Send> = match name {
            "default" | "stderr" => Box::new(io::stderr()),
            "stdout" => Box::new(io::stdout()),
            "systemd/journal" => bail!("--log-outputs: {name}: the journal takes what a service writes to stderr"),
            path => {
                let file = std::fs::OpenOptions::new().append(true).create(true).open(path);
                Box::new(file.with_context(|| format!("--log-outputs: {path}"))?)
            }
        };
        Ok(Self { name: name.to_owned(), writer, is_failing: false })
    }

    /// Writes a line or drops it: a server serves without its log.
    fn take(&mut self, line: &[u8]) {
        let failure = self.writer.write_all(line).and_then(|()| self.writer.flush()).err();
        let was_failing = std::mem::replace(&mut self.is_failing, failure.is_some());
        if let Some(error) = failure.filter(|_| !was_failing) {
            tell_aside(format_args!("keelson: lines of the log are lost: writing {}: {error}", self.name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_that_cannot_be_are_refused_by_name() {
        let table = [
            (vec!["default", "stdout"], "can't be one of several"),
            (vec!["systemd/journal"], "the journal takes"),
            (vec!["stderr", "/nowhere/at/all"], "/nowhere/at/all"),
        ];
        for (names, why) in table {
            let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
            let refused = Outputs::open(&names).err().expect("refused");
            assert!(format!("{refused:#}").contains(why), "{refused:#}");
        }
    }
}
