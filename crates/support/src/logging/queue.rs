//! A bounded queue between the threads that log and the one thread that writes.
//!
//! A write to stderr blocks for as long as its reader stalls, so [`LogQueue::push`] never writes or waits. It
//! drops the line if the queue is full. Lines are written in order, with one write each, so that they do not
//! interleave with the output of other processes on the same pipe.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::runtime::lock;

/// Holds about 20,000 audit records.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Additional space for [`Priority::High`], so that a flood of audit records cannot displace an error.
const RESERVED_BYTES: usize = 256 << 10;
/// Minimum interval between reports of dropped lines while the queue has a backlog.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Backoff if the output is full, and another process that shares it has made it nonblocking.
const RETRY_DELAY: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    Normal,
    /// Warnings, errors and panics.
    High,
}

#[derive(Debug, Default)]
pub(super) struct LogQueue {
    state: Mutex<QueueState>,
    line_queued: Condvar,
    drained: Condvar,
}

#[derive(Debug, Default)]
struct QueueState {
    lines: VecDeque<Box<[u8]>>,
    queued_bytes: usize,
    /// When the writer took its current line; `None` while it is idle.
    writing_since: Option<Instant>,
    dropped: u64,
    /// The value of `dropped` at the last report.
    reported: u64,
}

impl LogQueue {
    pub(super) fn push(&self, line: &[u8], priority: Priority) {
        let limit = MAX_QUEUED_BYTES + if priority == Priority::High { RESERVED_BYTES } else { 0 };
        let mut state = lock(&self.state);
        if state.queued_bytes + line.len() > limit {
            state.dropped += 1;
            return;
        }
        state.queued_bytes += line.len();
        state.lines.push_back(line.into());
        let is_writer_idle = state.writing_since.is_none();
        drop(state);
        if is_writer_idle {
            self.line_queued.notify_one();
        }
    }

    /// The number of lines that did not fit in the queue or could not be written.
    pub(super) fn dropped(&self) -> u64 {
        lock(&self.state).dropped
    }

    /// Waits until the queue is drained, for at most `timeout`. The time that the current write has already
    /// taken counts against it, so repeated calls do not each wait for a stalled reader.
    pub(super) fn flush(&self, timeout: Duration) {
        let state = lock(&self.state);
        let timeout = timeout.saturating_sub(state.writing_since.map_or(Duration::ZERO, |it| it.elapsed()));
        let is_busy = |state: &mut QueueState| state.writing_since.is_some() || !state.lines.is_empty();
        drop(self.drained.wait_timeout_while(state, timeout, is_busy));
    }

    /// Writes queued lines to `output` forever. Once it accepts lines again after some were dropped, this
    /// calls `report` with their number. `report` may push a line.
    pub(super) fn run(&self, mut output: impl Write, report: impl Fn(u64)) -> ! {
        let mut reported_at: Option<Instant> = None;
        loop {
            let written = write_line(&mut output, &self.next_line());
            let mut state = lock(&self.state);
            if written.is_err() {
                state.dropped += 1;
                continue;
            }
            let unreported = state.dropped - state.reported;
            let is_due =
                || state.lines.is_empty() || reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL);
            // The report itself needs the reserved space.
            if unreported > 0 && state.queued_bytes <= MAX_QUEUED_BYTES && is_due() {
                state.reported = state.dropped;
                drop(state);
                reported_at = Some(Instant::now());
                report(unreported);
            }
        }
    }

    fn next_line(&self) -> Box<[u8]> {
        let mut state = lock(&self.state);
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.queued_bytes -= line.len();
                state.writing_since = Some(Instant::now());
                return line;
            }
            state.writing_since = None;
            self.drained.notify_all();
            state = self.line_queued.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Like `write_all`, but waits if a nonblocking output is full instead of truncating the line.
fn write_line(output: &mut impl Write, mut line: &[u8]) -> io::Result<()> {
    while !line.is_empty() {
        match output.write(line) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => line = &line[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(RETRY_DELAY),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    /// Blocks each write until the test supplies its result. Accepts everything once the sender is dropped.
    struct ScriptedOutput {
        results: mpsc::Receiver<io::Result<usize>>,
        written: Arc<Mutex<String>>,
    }

    impl Write for ScriptedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = self.results.recv().unwrap_or(Ok(bytes.len()))?;
            lock(&self.written).push_str(str::from_utf8(&bytes[..count]).unwrap());
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns a queue whose writer is blocked on the line "first".
    fn stalled_queue() -> (Arc<LogQueue>, mpsc::Sender<io::Result<usize>>, Arc<Mutex<String>>) {
        let (queue, written) = (Arc::new(LogQueue::default()), Arc::new(Mutex::new(String::new())));
        let (script, results) = mpsc::channel();
        let (writer, output) = (queue.clone(), ScriptedOutput { results, written: written.clone() });
        thread::spawn(move || {
            writer.run(output, |count| writer.push(format!("dropped {count}\n").as_bytes(), Priority::High));
        });
        queue.push(b"first\n", Priority::Normal);
        while lock(&queue.state).writing_since.is_none() {
            thread::yield_now();
        }
        (queue, script, written)
    }

    #[test]
    fn full_queue_drops_new_lines_but_accepts_errors_and_reports_the_count() {
        let (queue, script, written) = stalled_queue();
        let line = |number: usize| format!("{number:01023}\n");
        let capacity = MAX_QUEUED_BYTES / 1024;
        (0..capacity + 7).for_each(|number| queue.push(line(number).as_bytes(), Priority::Normal));
        queue.push(b"error\n", Priority::High);
        queue.push(&vec![b'x'; RESERVED_BYTES], Priority::High);
        assert_eq!(queue.dropped(), 8);

        drop(script);
        queue.flush(TEST_TIMEOUT);
        let retained: String = (0..capacity).map(line).collect();
        assert!(*lock(&written) == format!("first\n{retained}error\ndropped 8\n"));
    }

    #[test]
    fn flush_waits_for_a_stalled_reader_only_once() {
        const TIMEOUT: Duration = Duration::from_millis(500);
        let start = Instant::now();
        let (queue, _script, _) = stalled_queue();
        queue.flush(TIMEOUT);
        assert!(start.elapsed() >= TIMEOUT);
        (0..100).for_each(|_| queue.flush(TIMEOUT));
        assert!(start.elapsed() < TIMEOUT * 50);
    }

    #[test]
    fn failed_write_counts_as_dropped_and_full_nonblocking_output_is_retried() {
        let (queue, script, written) = stalled_queue();
        queue.push(b"second\n", Priority::Normal);
        for result in [Err(io::ErrorKind::StorageFull.into()), Ok(3), Err(io::ErrorKind::WouldBlock.into())] {
            script.send(result).unwrap();
        }
        drop(script);
        queue.flush(TEST_TIMEOUT);
        assert_eq!((lock(&written).as_str(), queue.dropped()), ("second\ndropped 1\n", 1));
    }
}
