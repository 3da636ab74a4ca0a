//! What a test leaves for its runner, in a folder of its own below `TEST_RECORDS`.

use std::path::PathBuf;

/// The name of the running test. Runners give each test a process, and name the test after `--exact`.
pub(crate) fn test_name() -> String {
    let mut arguments = std::env::args().skip_while(|argument| argument != "--exact");
    arguments.nth(1).unwrap_or_else(|| "a test".into())
}

/// The folder of the running test. `None`: its runner reads no records.
pub fn folder() -> Option<PathBuf> {
    let folder = PathBuf::from(std::env::var_os("TEST_RECORDS")?).join(test_name());
    std::fs::create_dir_all(&folder).expect("TEST_RECORDS is writable");
    Some(folder)
}
