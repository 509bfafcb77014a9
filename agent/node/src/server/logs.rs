//! A container's log: the last lines, since a moment, followed.
//!
//! How the runtime writes it is `agent_core::logs`'s matter.

use std::io::SeekFrom;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_core::logs::{Tail, parse};
use agent_core::status::told;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use kube::api::ObjectMeta;
use serde::Deserialize;
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncSeekExt as _, BufReader, Take};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Located, Place, Refusal, Shared, locate};
use crate::spec;

/// Bytes of a line that are read; the runtime splits at 16 KiB.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Pieces on their way to a slow reader.
const PIECES_MAX: usize = 16;
/// Bytes of a piece, at least, unless there is no more to send.
const PIECE_BYTES: usize = 16 << 10;
/// How often a followed log is looked at.
const FOLLOW_EVERY: Duration = Duration::from_millis(100);
/// So many times as long a log may be missing: its container's runtime is to open a new one.
const MISSING_LOOKS_MAX: usize = 30;

/// A file, from where and as far as it is wanted.
type Log = BufReader<Take<File>>;

/// What is asked. Source: `PodLogOptions`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Options {
    follow: Option<String>,
    previous: Option<String>,
    timestamps: Option<String>,
    tail_lines: Option<i64>,
    since_seconds: Option<i64>,
    since_time: Option<Timestamp>,
    limit_bytes: Option<u64>,
}

fn is_on(flag: Option<&str>) -> bool {
    matches!(flag, Some("true" | "1" | ""))
}

/// `GET /containerLogs/…`.
pub(super) async fn serve(
    State(shared): State<Shared>,
    place: Place,
    options: Result<Query<Options>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Refusal> {
    let Query(options) = options.map_err(|e| Refusal(StatusCode::BAD_REQUEST, e.body_text()))?;
    let containers = locate(&shared, &place).await?;
    let is_previous = is_on(options.previous.as_deref());
    let (namespace, pod, name) = &place.0;
    let path = |life: &Located| {
        spec::log_dir(&shared.data_dir, namespace, pod, &life.uid).join(spec::log_file(name, life.attempt))
    };
    // The log of one that runs is missing for a moment when it is rotated.
    let has_log = |life: &Located| life.running || path(life).exists();
    let container = if is_previous {
        let none = || format!("previous terminated container {name:?} in pod {pod:?} not found");
        previous(&shared, &containers).await.filter(has_log).ok_or_else(|| Refusal(StatusCode::BAD_REQUEST, none()))?
    } else {
        let Some(newest) = containers.into_iter().find(has_log) else { return without(&shared, &place).await };
        newest
    };
    let path = path(&container);
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    let id = container.id.clone();
    tokio::spawn(async move {
        let mut reader = Reader::new(&shared, path, id, &options, sender);
        if let Err(error) = reader.run().await {
            tracing::debug!(%error, "a log could not be read on");
            // The answer breaks off, or it would pass for the whole log. Its reader may have gone.
            let _ = reader.sender.send(Err(error)).await;
        }
    });
    let body = Body::from_stream(ReceiverStream::new(receiver));
    Ok(([(header::CONTENT_TYPE, "text/plain")], body).into_response())
}

async fn open_when_there(log: &Path) -> std::io::Result<File> {
    for _ in 0..MISSING_LOOKS_MAX {
        match File::open(log).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => tokio::time::sleep(FOLLOW_EVERY).await,
            opened => return opened,
        }
    }
    File::open(log).await
}

/// The answer for a container that has no log. If it had one, as an evicted pod's, kubelet says so as if that were the log.
/// Source: kubelet `validateContainerLogStatus`.
async fn without(shared: &Shared, place: &Place) -> Result<Response, Refusal> {
    let ((namespace, pod, name), pods) = (&place.0, crate::pods::all(&shared.owner).await);
    let is_meant = |meta: &ObjectMeta| meta.namespace.as_ref() == Some(namespace) && meta.name.as_ref() == Some(pod);
    let status = pods.iter().find(|one| is_meant(&one.metadata)).and_then(|one| told(one, name));
    if let Some(id) = status.and_then(|status| status.container_id.as_ref()) {
        return Ok(format!("unable to retrieve container logs for {id}").into_response());
    }
    let waiting = status.map(|status| status.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    let state = match waiting {
        None => "not available".to_owned(),
        Some(None) => "terminated".to_owned(),
        Some(Some("ErrImagePull")) => "waiting to start: image can't be pulled".to_owned(),
        Some(Some("ImagePullBackOff")) => "waiting to start: trying and failing to pull image".to_owned(),
        Some(Some(reason)) => format!("waiting to start: {reason}"),
    };
    Err(Refusal(StatusCode::BAD_REQUEST, format!("container {name:?} in pod {pod:?} is {state}")))
}

/// The life that a container's `lastState` tells of: while it waits to be started again, that is its newest.
async fn previous(shared: &Shared, lives: &[Located]) -> Option<Located> {
    let newest = lives.first()?;
    let pods = crate::pods::all(&shared.owner).await;
    let status =
        pods.iter().find(|pod| pod.metadata.uid.as_ref() == Some(&newest.uid)).and_then(|pod| pod.status.as_ref());
    let all = status
        .iter()
        .flat_map(|status| [&status.init_container_statuses, &status.container_statuses])
        .flatten()
        .flatten();
    let mut ended = all.filter_map(|one| one.last_state.as_ref()?.terminated.as_ref()?.container_id.as_ref());
    if ended.any(|id| id.ends_with(&newest.id)) {
        return Some(newest.clone());
    }
    // The runtime forgets a life with its sandbox; its log stays.
    let forgotten = |attempt| Located { id: String::new(), uid: newest.uid.clone(), running: false, attempt };
    lives.get(1).cloned().or(newest.attempt.checked_sub(1).map(forgotten))
}

struct Reader<'a> {
    shared: &'a Shared,
    path: PathBuf,
    id: String,
    follow: bool,
    timestamps: bool,
    since: Option<Timestamp>,
    tail: Option<usize>,
    left: u64,
    piece: Vec<u8>,
    sender: mpsc::Sender<std::io::Result<Bytes>>,
    /// Whether the line before was only part of one.
    inside: bool,
}

impl<'a> Reader<'a> {
    fn new(
        shared: &'a Shared,
        path: PathBuf,
        id: String,
        options: &Options,
        sender: mpsc::Sender<std::io::Result<Bytes>>,
    ) -> Self {
        let ago =
            options.since_seconds.map(|s| Timestamp::now() - SignedDuration::from_secs(s.clamp(0, i32::MAX.into())));
        Self {
            shared,
            path,
            id,
            follow: is_on(options.follow.as_deref()),
            timestamps: is_on(options.timestamps.as_deref()),
            since: options.since_time.or(ago),
            tail: options.tail_lines.and_then(|n| usize::try_from(n).ok()),
            left: options.limit_bytes.unwrap_or(u64::MAX),
            piece: Vec::new(),
            sender,
            inside: false,
        }
    }

    async fn run(&mut self) -> std::io::Result<()> {
        let (mut file, mut pending, mut has_ended) = (self.open(self.tail).await?, Vec::new(), false);
        while self.send_lines(&mut file, &mut pending).await? && self.flush().await && self.follow {
            if self.was_rotated(&file).await {
                if !self.send_lines(&mut file, &mut pending).await? {
                    break;
                }
                file = self.open(None).await?;
            } else if has_ended {
                break;
            } else if self.is_running().await {
                tokio::select! {
                    () = self.shared.shutdown.cancelled() => break,
                    () = self.sender.closed() => break,
                    () = tokio::time::sleep(FOLLOW_EVERY) => {}
                }
            } else {
                // One more look, so that nothing written before the end is missed.
                has_ended = true;
            }
        }
        Ok(())
    }

    async fn open(&self, tail: Option<usize>) -> std::io::Result<Log> {
        let (mut file, mut bytes) = (open_when_there(&self.path).await?, u64::MAX);
        if let Some(lines) = tail {
            let length = file.metadata().await?.len();
            let start = start_of_tail(&mut file, length, lines).await?;
            file.seek(SeekFrom::Start(start)).await?;
            // What is written meanwhile would be more than was asked for.
            bytes = if self.follow { bytes } else { length - start };
        }
        Ok(BufReader::new(file.take(bytes)))
    }

    /// Containers go on while their runtime is started anew, and it refuses in many ways meanwhile.
    async fn is_running(&self) -> bool {
        match self.shared.cri.container_status(&self.id).await {
            Ok(status) => status.state == k8s_cri::v1::ContainerState::ContainerRunning as i32,
            Err(error) => !error.is_not_found() && !self.id.is_empty(),
        }
    }

    /// Whether the path leads to another file than the one that is read.
    async fn was_rotated(&self, file: &Log) -> bool {
        use std::os::unix::fs::MetadataExt as _;
        let ours = file.get_ref().get_ref().metadata().await;
        let (Ok(ours), Ok(named)) = (ours, tokio::fs::metadata(&self.path).await) else { return false };
        ours.ino() != named.ino()
    }

    /// Sends whole lines up to the end of the file; `false` if no more is wanted.
    async fn send_lines(&mut self, file: &mut Log, pending: &mut Vec<u8>) -> std::io::Result<bool> {
        while read_line(file, pending).await? {
            let line = std::mem::take(pending);
            if !self.send_line(&line).await {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn send_line(&mut self, line: &[u8]) -> bool {
        let Some(parsed) = parse(line) else { return true };
        if self.since.is_some_and(|since| parsed.time.parse::<Timestamp>().is_ok_and(|at| at < since)) {
            return true;
        }
        let mut out = Vec::with_capacity(line.len() + 1);
        if self.timestamps && !self.inside {
            out.extend_from_slice(parsed.padded_time().as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(parsed.text);
        if !parsed.partial {
            out.push(b'\n');
        }
        self.inside = parsed.partial;
        out.truncate(usize::try_from(self.left).unwrap_or(usize::MAX));
        self.left -= out.len() as u64;
        self.piece.extend_from_slice(&out);
        if self.left == 0 {
            self.flush().await;
            return false;
        }
        self.piece.len() < PIECE_BYTES || self.flush().await
    }

    /// `false` if nobody reads any more.
    async fn flush(&mut self) -> bool {
        if self.piece.is_empty() {
            return true;
        }
        self.sender.send(Ok(Bytes::from(std::mem::take(&mut self.piece)))).await.is_ok()
    }
}

/// Where the last lines of a file begin that has so many bytes. It is read backwards, a block at a time: it may have gigabytes.
async fn start_of_tail(file: &mut File, length: u64, lines: usize) -> std::io::Result<u64> {
    let (mut tail, mut end, mut block) = (Tail::new(lines), length, Vec::new());
    while end > 0 {
        let start = end.saturating_sub(LINE_BYTES_MAX as u64);
        block.resize((end - start) as usize, 0);
        file.seek(SeekFrom::Start(start)).await?;
        file.read_exact(&mut block).await?;
        let mut pieces = block.split_inclusive(|byte| *byte == b'\n');
        // The first may have begun earlier, and is left to the next block, unless it fills this one.
        if start > 0 && block[..block.len() - 1].contains(&b'\n') {
            pieces.next();
        }
        for piece in pieces.rev() {
            if piece.strip_suffix(b"\n").is_some_and(|line| !tail.has(line)) {
                return Ok(end);
            }
            end -= piece.len() as u64;
        }
    }
    Ok(0)
}

/// Reads a line without its end into `line`, which may hold its beginning; `false` if its end isn't there yet.
async fn read_line(file: &mut Log, line: &mut Vec<u8>) -> std::io::Result<bool> {
    loop {
        let available = file.fill_buf().await?;
        if available.is_empty() {
            return Ok(false);
        }
        let (used, ended) = match available.iter().position(|b| *b == b'\n') {
            Some(at) => (at + 1, true),
            None => (available.len(), false),
        };
        let room = LINE_BYTES_MAX.saturating_sub(line.len());
        line.extend_from_slice(&available[..(used - usize::from(ended)).min(room)]);
        file.consume(used);
        if ended {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_tail_is_found_from_the_end_over_many_blocks() {
        let parts = format!("t stdout P {}\n", "x ".repeat(8000)).repeat(20);
        let lines =
            ["t stdout F first\n", &format!("{parts}t stdout F long\n"), "t stdout F last\n", "t stdout F unfini"];
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::write(dir.path().join("log"), lines.concat()).expect("written");
        let (mut file, length) =
            (File::open(dir.path().join("log")).await.expect("a log"), lines.concat().len() as u64);
        for (wanted, before) in [(0, 3), (1, 2), (2, 1), (3, 0), (usize::MAX, 0)] {
            let start = start_of_tail(&mut file, length, wanted).await.expect("readable");
            assert_eq!(start, lines[..before].concat().len() as u64, "of {wanted} lines");
        }
    }
}
