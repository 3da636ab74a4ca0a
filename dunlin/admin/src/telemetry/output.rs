//! The queue between the threads of a server and its stderr and stdout. One thread writes, so a
//! reader that stalls, such as the log driver of a container, stops no other.
//!
//! The queue is limited in bytes. Lines that do not fit are dropped and counted, and the log says
//! where they are missing.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus::IntCounter;

/// Most bytes that wait: some thousand lines.
const BYTES_MAX: usize = 1_024 * 1_024;
/// A write that takes this long is reported.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// For how long dropped lines are reported.
const DROPS_LAST: Duration = Duration::from_secs(60);
/// The pause after a full pipe that does not block.
const RETRY_AFTER: Duration = Duration::from_millis(10);

static QUEUE: Mutex<Queue> = Mutex::new(Queue::new());
/// Notified when a line is queued, or written.
static CHANGED: Condvar = Condvar::new();

pub(super) static DROPPED: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Lines of the log that were dropped, because stderr was closed or not read in time.";
    IntCounter::new("dunlin_log_lines_dropped_total", help).expect("the name is valid")
});

/// Where a text goes.
#[derive(Debug, Clone, Copy)]
pub enum Stream {
    Stdout,
    Stderr,
}

struct Queue {
    /// Each text with the number of lines that were dropped after it.
    texts: VecDeque<(Stream, Vec<u8>, u64)>,
    bytes: usize,
    has_writer: bool,
    writing_since: Option<Instant>,
    dropped_at: Option<Instant>,
}

impl Queue {
    const fn new() -> Self {
        Self {
            texts: VecDeque::new(),
            bytes: 0,
            has_writer: false,
            writing_since: None,
            dropped_at: None,
        }
    }

    fn count_dropped(&mut self) {
        DROPPED.inc();
        self.dropped_at = Some(Instant::now());
    }
}

/// Starts the thread that writes. `warning` makes a line in the format of the log.
///
/// # Errors
/// The system cannot create a thread.
pub(super) fn start(warning: fn(&str) -> String) -> io::Result<()> {
    let mut queue = queue();
    if !queue.has_writer {
        let builder = std::thread::Builder::new().name("log".into());
        builder.spawn(move || write_all(warning))?;
        queue.has_writer = true;
    }
    Ok(())
}

/// Queues a text, or drops it. Before the log has started, as in tools, it is written at once.
pub fn print(stream: Stream, text: Vec<u8>) {
    push(stream, text, BYTES_MAX);
}

/// Like [`print()`], for the reason why the process ends. It also fits into a full queue.
pub fn print_last(text: Vec<u8>) {
    push(Stream::Stderr, text, usize::MAX);
}

/// Whether texts are queued.
pub fn is_queued() -> bool {
    queue().has_writer
}

/// Waits until all texts are written, or the timeout has passed.
pub fn flush(within: Duration) {
    let is_busy = |queue: &mut Queue| !queue.texts.is_empty() || queue.writing_since.is_some();
    drop(CHANGED.wait_timeout_while(queue(), within, is_busy));
}

/// What is wrong with the log, as the cause of a condition.
pub fn problem() -> Option<String> {
    let queue = queue();
    let waited = queue.writing_since.map(|since| since.elapsed());
    let dropped = format!("{} lines were dropped since the start", DROPPED.get());
    match waited.filter(|waited| *waited >= STALLED_AFTER) {
        Some(waited) => Some(format!(
            "a line has waited for {} s, and {dropped}",
            waited.as_secs()
        )),
        None => (queue.dropped_at?.elapsed() < DROPS_LAST).then_some(dropped),
    }
}

fn push(stream: Stream, text: Vec<u8>, bytes_max: usize) {
    let mut queue = queue();
    if !queue.has_writer {
        drop(queue);
        // There is nowhere to report that the stream is closed.
        return drop(write(stream, &text));
    }
    let is_full = queue.bytes.saturating_add(text.len()) > bytes_max;
    if let Some((.., dropped)) = queue.texts.back_mut().filter(|_| is_full) {
        *dropped += 1;
        return queue.count_dropped();
    }
    queue.bytes += text.len();
    queue.texts.push_back((stream, text, 0));
    CHANGED.notify_all();
}

fn write_all(warning: fn(&str) -> String) {
    loop {
        let waiting = CHANGED.wait_while(queue(), |queue| queue.texts.is_empty());
        let mut waiting = waiting.unwrap_or_else(PoisonError::into_inner);
        let Some((stream, text, dropped)) = waiting.texts.pop_front() else {
            continue;
        };
        waiting.bytes -= text.len();
        waiting.writing_since = Some(Instant::now());
        drop(waiting);
        let written = write(stream, &text);
        if dropped > 0 {
            let text =
                format!("{dropped} lines are missing here, because the log was not read in time");
            let _ = write(Stream::Stderr, warning(&text).as_bytes());
        }
        let mut queue = queue();
        queue.writing_since = None;
        if written.is_err() && matches!(stream, Stream::Stderr) {
            queue.count_dropped();
        }
        CHANGED.notify_all();
    }
}

fn write(stream: Stream, mut text: &[u8]) -> io::Result<()> {
    let mut to: Box<dyn Write> = match stream {
        Stream::Stdout => Box::new(io::stdout()),
        Stream::Stderr => Box::new(io::stderr()),
    };
    while !text.is_empty() {
        match to.write(text) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => text = &text[count..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY_AFTER),
            Err(error) => return Err(error),
        }
    }
    to.flush()
}

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
