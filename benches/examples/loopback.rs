//! How many events of 1 KiB this machine's TCP carries if nothing else is done: on each core, bytes are written to a connection and
//! read at its other end while they are in the cache. Nothing is stored, framed or looked at, and no thread is woken.

use std::io::{Read as _, Result, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

/// With its key and revisions, as it stands in an answer.
const EVENT_BYTES: usize = 1080;
const TIME: Duration = Duration::from_secs(1);

/// Events a second, on one core.
fn carried(write_bytes: usize) -> Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (mut reader, (mut writer, _)) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?);
    writer.set_nodelay(true)?;
    writer.set_nonblocking(true)?;
    let (mut bytes, mut all, begun) = (vec![1; write_bytes], 0, Instant::now());
    while begun.elapsed() < TIME {
        let written = writer.write(&bytes)?;
        reader.read_exact(&mut bytes[..written])?;
        all += written;
    }
    Ok((all / EVENT_BYTES) as f64 / begun.elapsed().as_secs_f64())
}

fn on_all_cores(write_bytes: usize) -> Result<f64> {
    let cores = std::thread::available_parallelism()?.get();
    let threads: Vec<_> = (0..cores).map(|_| std::thread::spawn(move || carried(write_bytes))).collect();
    threads.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).sum()
}

fn main() -> Result<()> {
    for kib in [16, 64, 256, 1024] {
        let mut rates = (0..5).map(|_| on_all_cores(kib << 10)).collect::<Result<Vec<_>>>()?;
        rates.sort_by(f64::total_cmp);
        println!("writes of {kib:4} KiB: {:.0} events a second ({:.0}–{:.0})", rates[2], rates[0], rates[4]);
    }
    Ok(())
}
