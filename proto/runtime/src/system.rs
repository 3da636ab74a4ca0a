//! What differs between Linux and other systems, which means macOS.
//!
//! Both submodules have the same items. `make portable` runs the tests on Linux with the second one.
//!
//! Two differences need no code here. On macOS, the standard library syncs files with `F_FULLFSYNC`,
//! which empties the cache of the drive. And Rust programs ignore `SIGPIPE`, so no socket needs an option
//! against it.

#[cfg_attr(
    all(target_os = "linux", not(dunlin_portable)),
    path = "system/linux.rs"
)]
#[cfg_attr(
    any(not(target_os = "linux"), dunlin_portable),
    path = "system/portable.rs"
)]
mod this;

pub use this::*;

/// CPU time and memory of a process at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// Seconds of all threads, in user space and in the kernel.
    pub cpu_s: f64,
    /// Those in user space, if the system tells.
    pub user_s: Option<f64>,
    /// Its resident memory.
    pub rss_bytes: u64,
}

impl Usage {
    /// CPU seconds since an earlier moment.
    pub fn cpu_since(&self, earlier: &Self) -> f64 {
        self.cpu_s - earlier.cpu_s
    }
}

impl std::ops::Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            cpu_s: self.cpu_s + other.cpu_s,
            user_s: self.user_s.zip(other.user_s).map(|(one, two)| one + two),
            rss_bytes: self.rss_bytes + other.rss_bytes,
        }
    }
}

/// An unpredictable name.
fn random_name() -> String {
    format!("dunlin-{:016x}", proto::random::number())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn a_process_is_measured_and_a_missing_one_is_an_error() {
        let own = std::process::id();
        let held = std::hint::black_box(vec![1_u8; 8 << 20]);
        assert!(usage(own).unwrap().rss_bytes >= held.len() as u64);
        assert!((held.len()..machine_memory().unwrap()).contains(&resident_bytes().unwrap()));
        assert!(open_files(own).unwrap() >= 3);
        assert_eq!(command_line(own).unwrap(), Vec::from_iter(std::env::args()));
        let missing = i32::MAX as u32;
        assert!(usage(missing).is_err() && open_files(missing).is_none());
    }

    #[test]
    fn a_private_file_can_be_read_again_until_it_is_dropped() {
        let file = PrivateFile::new(b"key").unwrap();
        let path = file.path().to_owned();
        assert!(PrivateFile::has_path(&path) && !PrivateFile::has_path("/etc/key".as_ref()));
        assert_eq!(
            [fs::read(&path).unwrap(), fs::read(&path).unwrap()],
            [b"key"; 2]
        );
        drop(file);
        // On Linux another test may have got the same descriptor.
        assert!(path.starts_with("/proc") || !path.exists());
    }

    #[tokio::test]
    async fn a_socket_folder_has_room_for_the_longest_name_of_postgresql() {
        let folder = SocketFolder::new().unwrap();
        let path = folder.path().join(".s.PGSQL.65535");
        let _listener = tokio::net::UnixListener::bind(&path).unwrap();
        tokio::net::UnixStream::connect(&path).await.unwrap();
    }

    #[test]
    fn an_allocation_keeps_the_length_of_the_file() {
        let private = PrivateFile::new(b"1").unwrap();
        let file = File::options().write(true).open(private.path()).unwrap();
        allocate(&file, 0, 1 << 20).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 1);
    }

    #[test]
    fn a_send_buffer_that_the_kernel_cuts_is_noticed() {
        assert_eq!(send_buffer_cut(16 * 1_024), None);
        assert!(send_buffer_cut(i32::MAX as usize).is_some());
    }
}
