//! Writes log lines to standard error on a separate thread, so that a reader that stops reading
//! cannot stall the node. If too many lines are waiting, new ones are dropped and counted.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// No line is added to the queue once it has this many bytes.
const QUEUED_BYTES_MAX: usize = 2 << 20;
/// How long a process that exits waits for its last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: Queue = Queue::new();
/// Whether the writer thread could be started. Without it, lines are written directly.
static HAS_THREAD: OnceLock<bool> = OnceLock::new();

struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    lines: Vec<u8>,
    /// The number of lines that were dropped after `lines`.
    dropped: u64,
    is_writing: bool,
}

impl Queue {
    const fn new() -> Queue {
        Queue {
            state: Mutex::new(State {
                lines: Vec::new(),
                dropped: 0,
                is_writing: false,
            }),
            changed: Condvar::new(),
        }
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.lines.len() < QUEUED_BYTES_MAX {
            state.lines.extend_from_slice(line)
        } else {
            state.dropped += 1;
        }
        self.changed.notify_all();
    }

    /// Waits for lines and writes them. Returns the number of lines that were dropped after them.
    fn write_to(&self, output: &mut impl Write) -> u64 {
        let mut state = self.state.lock();
        while state.lines.is_empty() {
            self.changed.wait(&mut state);
        }
        let lines = std::mem::take(&mut state.lines);
        let dropped = std::mem::take(&mut state.dropped);
        state.is_writing = true;
        drop(state);
        // Each line has its own write, so that other writers of a pipe do not cut it in two.
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            // The node keeps running if standard error is closed or its disk is full.
            let _ = output.write_all(line);
        }
        self.state.lock().is_writing = false;
        self.changed.notify_all();
        dropped
    }

    /// Waits until all lines are written, and returns whether that happened within `timeout`.
    fn flush(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        let mut state = self.state.lock();
        let result = self.changed.wait_while_for(&mut state, is_busy, timeout);
        !result.timed_out()
    }
}

/// Starts the writer thread, unless it is running.
pub(super) fn start() {
    HAS_THREAD.get_or_init(|| {
        let thread = std::thread::Builder::new().name("stderr".to_owned());
        thread.spawn(write_lines).is_ok()
    });
}

fn write_lines() {
    loop {
        let count = QUEUE.write_to(&mut io::stderr());
        if count > 0 {
            tracing::warn!(
                count,
                "dropped log lines, because standard error was not read fast enough"
            );
        }
    }
}

/// Waits briefly until the log is written. Call it before the process exits or aborts.
pub fn flush_log() {
    QUEUE.flush(FLUSH_TIMEOUT);
}

/// Standard error without blocking. Each write must consist of whole lines.
pub(super) struct QueuedStderr;

impl Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match HAS_THREAD.get() {
            Some(true) => QUEUE.push(line),
            _ => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_and_counts_whole_lines_while_nothing_is_written() {
        let (queue, mut output) = (Queue::new(), Vec::<u8>::new());
        let line = [b"x".repeat(1023), b"\n".to_vec()].concat();
        let capacity = QUEUED_BYTES_MAX / line.len();
        for _ in 0..capacity + 3 {
            queue.push(&line);
        }
        assert!(!queue.flush(Duration::from_millis(1)));
        assert_eq!(queue.write_to(&mut output), 3);
        assert!(output == line.repeat(capacity));
        assert!(queue.flush(Duration::from_millis(1)));

        queue.push(b"next\n");
        assert_eq!(queue.write_to(&mut output), 0);
        assert!(output.ends_with(b"x\nnext\n"));
    }
}
