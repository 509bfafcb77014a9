//! What commands say to people.
//!
//! `println!` panics when its line can't be written: the reader has seen enough, the terminal is closed, the disk is full. None of
//! that is a reason to leave a cluster without its supervisor, or a store with a benchmark's keys.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write as _};

/// Writes a line about what is being done to standard output. The work goes on if it is lost.
pub fn tell(line: impl Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

/// The same to standard error.
pub fn tell_aside(line: impl Display) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Writes what a command was run for to standard output, as it is.
///
/// # Errors
/// It can't be written. A reader that has seen enough, such as `head`, is no fault.
pub fn answer(text: &str) -> io::Result<()> {
    let mut output = io::stdout().lock();
    match output.write_all(text.as_bytes()).and_then(|()| output.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(io::Error::new(error.kind(), format!("writing to standard output: {error}")))
        }
        _ => Ok(()),
    }
}
