//! Reads a container's log: the last lines, then, on demand, every new one as it is written, across
//! rotations, until the container has ended. Wakes up by inotify on the log's directory; never
//! polls.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek, SeekFrom};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::{Path, PathBuf};

use futures::StreamExt;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use swarm_executor_base::Error;
use swarm_executor_base::sys::blocking::blocking;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::files::LogFile;
use super::format::decode;
use super::{LogLine, LogQuery, LogStream, files};

const READ_BYTES: usize = 64 * 1024;
/// Lines read ahead of a slow consumer.
const CHANNEL_LINES: usize = 256;

/// Streams the lines of `log` that `query` asks for. `ended` tells whether the last line was
/// written; whatever makes it true must touch the log's directory afterwards.
pub fn read(log: PathBuf, query: LogQuery, ended: impl Fn() -> bool + Send + 'static) -> LogStream {
    let (sender, receiver) = mpsc::channel(CHANNEL_LINES);
    let failed = sender.clone();
    tokio::spawn(async move {
        let reader = Reader {
            log: log.clone(),
            query,
            sender,
        };
        if let Err(error) = reader.run(ended).await {
            // The consumer may be gone.
            drop(failed.send(Err(Error::file("read log", log)(error))).await);
        }
    });
    ReceiverStream::new(receiver).boxed()
}

struct Reader {
    log: PathBuf,
    query: LogQuery,
    sender: mpsc::Sender<Result<LogLine, Error>>,
}

/// The receiver is gone, or every later line is outside of the query.
struct Done;

impl Reader {
    async fn run(self, ended: impl Fn() -> bool) -> io::Result<()> {
        // The watch starts before the files are opened, so that no change is missed.
        let watch = if self.query.follow {
            Some(Watch::new(&self.log)?)
        } else {
            None
        };
        let files = files::open_all(&self.log)?;
        let files: Vec<OpenLog> = match self.query.tail {
            Some(tail) => {
                blocking(|| seek_tail(files, usize::try_from(tail).unwrap_or(usize::MAX)))?
            }
            None => files
                .into_iter()
                .map(OpenLog::new)
                .collect::<io::Result<_>>()?,
        };
        let mut current = None;
        for mut open in files {
            if self.send_available(&mut open).await?.is_err() {
                return Ok(());
            }
            current = Some(open);
        }
        match watch {
            Some(watch) => self.follow(watch, current, ended).await,
            None => Ok(()),
        }
    }

    async fn follow(
        &self,
        watch: Watch,
        mut current: Option<OpenLog>,
        ended: impl Fn() -> bool,
    ) -> io::Result<()> {
        loop {
            // This is asked before reading, so that everything written before the end is read
            // below.
            let over = ended();
            loop {
                if let Some(open) = &mut current
                    && self.send_available(open).await?.is_err()
                {
                    return Ok(());
                }
                let next = match &current {
                    Some(open) => files::successor(&self.log, &open.file)?,
                    None => files::open_all(&self.log)?.into_iter().next(),
                };
                let Some(next) = next else { break };
                // The writer has left the old file for good, so these are its last lines.
                if let Some(open) = &mut current
                    && self.send_available(open).await?.is_err()
                {
                    return Ok(());
                }
                current = Some(OpenLog::new(next)?);
            }
            if over {
                return Ok(());
            }
            tokio::select! {
                changed = watch.changed() => changed?,
                () = self.sender.closed() => return Ok(()),
            }
        }
    }

    /// Sends every whole line that is in the file now.
    async fn send_available(&self, open: &mut OpenLog) -> io::Result<Result<(), Done>> {
        loop {
            let lines = open.read_lines()?;
            if lines.is_empty() {
                return Ok(Ok(()));
            }
            for line in lines {
                if self.query.is_past(line.time) {
                    return Ok(Err(Done));
                }
                if self.query.wants(line.source, line.time)
                    && self.sender.send(Ok(line)).await.is_err()
                {
                    return Ok(Err(Done));
                }
            }
        }
    }
}

/// A log file and the begin of a line that is not whole yet.
struct OpenLog {
    file: LogFile,
    text: BufReader<Box<dyn Read + Send>>,
    partial: Vec<u8>,
}

impl OpenLog {
    fn new(file: LogFile) -> io::Result<Self> {
        Ok(Self {
            text: BufReader::new(file.text()?),
            file,
            partial: Vec::new(),
        })
    }

    /// Opens a file at its last `wanted` lines, and says how many it has of them.
    fn tail(mut file: LogFile, wanted: usize) -> io::Result<(Self, usize)> {
        if !file.is_compressed() {
            let length = file.file.seek(SeekFrom::End(0))?;
            let (start, found) = tail_start(&mut file.file, length, wanted)?;
            file.file.seek(SeekFrom::Start(start))?;
            return Ok((Self::new(file)?, found));
        }
        let mut counted = Self::new(file)?;
        let lines = counted.skip_lines(usize::MAX)?;
        let mut open = Self::new(counted.file)?;
        open.skip_lines(lines.saturating_sub(wanted))?;
        Ok((open, lines.min(wanted)))
    }

    /// Returns how many lines were skipped.
    fn skip_lines(&mut self, most: usize) -> io::Result<usize> {
        let mut skipped = 0;
        while skipped < most && self.text.skip_until(b'\n')? > 0 {
            skipped += 1;
        }
        Ok(skipped)
    }

    /// The next whole lines; empty at the end of the file. Log files are in the page cache: reading
    /// them in place is cheaper than a thread.
    fn read_lines(&mut self) -> io::Result<Vec<LogLine>> {
        let mut buffer = vec![0; READ_BYTES];
        let mut lines = Vec::new();
        while lines.is_empty() {
            let count = self.text.read(&mut buffer)?;
            if count == 0 {
                break;
            }
            self.partial.extend_from_slice(&buffer[..count]);
            let whole = self
                .partial
                .iter()
                .rposition(|b| *b == b'\n')
                .map_or(0, |at| at + 1);
            lines.extend(
                self.partial[..whole]
                    .split(|b| *b == b'\n')
                    .filter_map(decode),
            );
            self.partial.drain(..whole);
        }
        Ok(lines)
    }
}

/// Drops the files and seeks over the lines before the last `tail`.
fn seek_tail(files: Vec<LogFile>, tail: usize) -> io::Result<Vec<OpenLog>> {
    let mut missing = tail;
    let mut kept = Vec::new();
    for (age, file) in files.into_iter().rev().enumerate() {
        if missing == 0 && age > 0 {
            break;
        }
        let (open, found) = OpenLog::tail(file, missing)?;
        missing -= found;
        kept.push(open);
    }
    kept.reverse();
    Ok(kept)
}

/// Where the last `wanted` lines of a file start, and how many there are.
fn tail_start(file: &mut File, length: u64, wanted: usize) -> io::Result<(u64, usize)> {
    let mut newlines = 0;
    let mut end = length;
    let mut block = vec![0; READ_BYTES];
    while end > 0 {
        let size = end.min(READ_BYTES as u64);
        let start = end - size;
        let block = &mut block[..usize::try_from(size).unwrap_or(READ_BYTES)];
        file.seek(SeekFrom::Start(start))?;
        file.read_exact(block)?;
        for (index, _) in block
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, byte)| **byte == b'\n')
        {
            if newlines == wanted {
                return Ok((start + index as u64 + 1, wanted));
            }
            newlines += 1;
        }
        end = start;
    }
    Ok((0, newlines))
}

/// Wakes when anything changes in a log's directory.
struct Watch {
    inotify: AsyncFd<InotifyDescriptor>,
}

struct InotifyDescriptor(Inotify);

impl AsRawFd for InotifyDescriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

impl Watch {
    fn new(log: &Path) -> io::Result<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let events = AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_MOVED_TO
            | AddWatchFlags::IN_DELETE
            | AddWatchFlags::IN_DELETE_SELF;
        inotify.add_watch(log.parent().unwrap_or(log), events)?;
        #[expect(
            deprecated,
            reason = "the successor is unsafe; the descriptor is owned and stays open until dropped"
        )]
        let inotify = AsyncFd::new(InotifyDescriptor(inotify))?;
        Ok(Self { inotify })
    }

    async fn changed(&self) -> io::Result<()> {
        loop {
            let mut guard = self.inotify.readable().await?;
            match guard.try_io(|descriptor| Ok(descriptor.get_ref().0.read_events()?)) {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => guard.clear_ready(),
                Ok(Err(error)) => return Err(error),
                Err(_would_block) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
