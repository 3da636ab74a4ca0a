//! What a process prints beside its log: the greeting, the error that ends it, and panics. For a
//! server with JSON logs these are JSON lines too, whatever the log filter is. They share the
//! queue of the log, so no serving thread waits for them.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::{self, PanicHookInfo};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dunlin_admin::telemetry::json_line;
use dunlin_admin::telemetry::output::{self, Stream};
use dunlin_tools::terminal;
use tracing::Level;

/// Longest wait at the end of a process whose log is not read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// While it is dropped, also after a panic, the last lines of a server get some time to be written.
pub(crate) struct LastLines;

impl Drop for LastLines {
    fn drop(&mut self) {
        output::flush(FLUSH_TIMEOUT);
    }
}

/// Has to be called first.
pub(crate) fn begin() -> LastLines {
    let arguments = std::env::args_os().skip(1);
    let arguments: Vec<String> = arguments
        .map(|text| text.to_string_lossy().into_owned())
        .collect();
    set_json(dunlin_config::early_log::is_json(&arguments));
    let as_text = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let text = match (is_json(), output::is_queued()) {
            (true, _) => json_line(Level::ERROR, &describe(panic)),
            (false, true) => terminal::note_line(describe(panic)),
            (false, false) => return as_text(panic),
        };
        output::print(Stream::Stderr, text.into());
    }));
    LastLines
}

pub(crate) fn set_json(is_json: bool) {
    IS_JSON.store(is_json, Ordering::Relaxed);
}

pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Prints the greeting of a server. A closed stdout is not an error.
pub(crate) fn greet(text: &str) {
    let line = is_json().then(|| json_line(Level::INFO, text));
    output::print(Stream::Stdout, line.as_deref().unwrap_or(text).into());
}

/// Prints the error that ends the process to stderr. A closed stderr is not an error.
pub(crate) fn fail(message: &str) {
    let text = match is_json() {
        true => json_line(Level::ERROR, message),
        false => terminal::note_line(message),
    };
    output::print_last(text.into());
}

fn describe(panic: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current();
    let text = format!("thread '{}' {panic}", thread.name().unwrap_or("unnamed"));
    let backtrace = Backtrace::capture();
    match backtrace.status() {
        BacktraceStatus::Captured => format!("{text}\n{backtrace}"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The server has no switch for a panic, so this test starts itself again to have one.
    #[test]
    fn a_panic_is_one_json_line() {
        const IS_CHILD: &str = "PANIC_AS_JSON";
        if std::env::var_os(IS_CHILD).is_some() {
            let _last_lines = begin();
            set_json(true);
            panic!("first\nsecond");
        }
        let ended = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["a_panic_is_one_json_line", "--nocapture"])
            .envs([(IS_CHILD, "1"), ("RUST_BACKTRACE", "1")])
            .output()
            .unwrap();
        let line: serde_json::Value = serde_json::from_slice(&ended.stderr).unwrap();
        assert_eq!(line["level"], "ERROR");
        let message = line["fields"]["message"].as_str().unwrap();
        assert!(
            message.contains("output.rs") && message.contains("first\nsecond"),
            "{message}"
        );
    }
}
