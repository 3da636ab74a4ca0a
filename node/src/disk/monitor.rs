//! Raises the conditions of the log that its writer cannot report, because it hangs or notices
//! nothing. Once a second, a check of the files passes through the writer's queue. The time that it
//! takes is also the time that a publication would wait.

use std::pin::pin;
use std::time::Duration;

use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};
use tokio::time::{sleep, timeout};

use super::Log;

const PERIOD: Duration = Duration::from_secs(1);
/// A writer that does not reach the check in this time hangs.
const HANGS_AFTER: Duration = Duration::from_secs(3);

/// Runs until the writer has ended.
pub(crate) async fn run(log: Log) {
    let data = log.folder.parent().unwrap_or(&log.folder).to_string_lossy();
    loop {
        sleep(PERIOD).await;
        let began_at = Timestamp::now();
        let mut check = pin!(log.with(|segments| Ok(segments.missing_file())));
        let checked = loop {
            match timeout(PERIOD, &mut check).await {
                Ok(checked) => break checked,
                Err(_) => report(&log, Timestamp::now().since(began_at)),
            }
        };
        let Ok(missing) = checked else { return };
        report(&log, Duration::ZERO);
        conditions::set(of_nodes::DATA_MISSING, &data, missing);
    }
}

fn report(log: &Log, waited: Duration) {
    let (folder, is_full) = (log.folder.to_string_lossy(), *log.is_full.borrow());
    // A writer that waits for room has reported that itself.
    let hang = (waited >= HANGS_AFTER && !is_full)
        .then(|| format!("a write has not finished for {} s", waited.as_secs()));
    if log.is_awaited {
        return conditions::set(of_nodes::LOG_HANGS, &folder, hang);
    }
    let is_behind = is_full || log.progress.has_holes();
    let behind = is_behind.then(|| "the disk is full, or too slow for the log".to_owned());
    conditions::set(of_nodes::LOG_INCOMPLETE, &folder, hang.or(behind));
}
