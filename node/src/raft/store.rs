//! The data directory: one file with the Raft log and the values that the node must
//! remember. Every value has a checksum, and all of them are checked when the file is
//! opened. A damaged file is reported then, and never written to. One combination is not
//! detected: if the process was killed and its last write is damaged, that write counts as
//! not made.

use std::cell::Cell;
use std::fs;
use std::ops::{Bound, RangeBounds};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use redb::backends::InMemoryBackend;
use redb::{
    Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::core::wire::unpack;
use crate::directory;

/// The name of the file in the data directory.
pub(crate) const FILE: &str = "dunlin.redb";
/// The highest format of the file. A new file has format 1, until its cluster has another.
const FORMAT: u32 = proto::format::Format::LATEST as u32;

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// Why a data directory cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The file is damaged.
    #[error(
        "the data file {file} is damaged ({problem}) and was not changed; restore it from a backup, or move it away to start as a new node"
    )]
    Damaged {
        /// The file.
        file: String,
        /// What is wrong.
        problem: String,
    },
    /// The log of durable channels cannot be read.
    #[error(
        "could not read the log {file}: {problem}. Nothing was changed. To start without the history of durable channels, move the whole folder `log` away"
    )]
    Log {
        /// The segment.
        file: String,
        /// What is wrong.
        problem: String,
    },
    /// Another process is using it.
    #[error(
        "the data directory {0} is in use by another process; stop that process, or give each node its own --data"
    )]
    InUse(String),
    /// The file cannot be read or written.
    #[error("could not use the data file {file}: {problem}")]
    Io {
        /// The file.
        file: String,
        /// The error of the system.
        problem: String,
    },
    /// A later version has written the file.
    #[error(
        "the data file {file} has format {found}, but this version supports only 1 to {FORMAT}: it was written by a later version of dunlin"
    )]
    Format {
        /// The file.
        file: String,
        /// Its format.
        found: u32,
    },
}

/// An open data directory. Clones share it.
#[derive(Clone)]
pub(crate) struct Store {
    database: Arc<Database>,
    file: Arc<str>,
    _lock: Option<Arc<fs::File>>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({})", self.file)
    }
}

impl Store {
    /// Whether a directory is the data directory of a node.
    pub(crate) fn is_in(directory: &Path) -> bool {
        directory.join(FILE).exists()
    }

    /// When the file of a data directory was created, which a copy of it does not keep. `None`: the
    /// file system does not record that.
    pub(crate) fn created_at(directory: &Path) -> Option<(i64, u32)> {
        runtime::system::created_at(&directory.join(FILE))
    }

    /// Opens a data directory, or creates it.
    ///
    /// # Errors
    /// [`Error`]. Nothing has been changed then.
    pub(crate) fn open(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(FILE);
        let file = path.display().to_string();
        let io = |error: std::io::Error| Error::Io {
            file: file.clone(),
            problem: runtime::permissions::explain(&path, error).to_string(),
        };
        directory::create(directory).map_err(io)?;
        match fs::metadata(&path) {
            Ok(found) if found.len() == 0 => {
                return Err(Error::Damaged {
                    file,
                    problem: "it is empty".into(),
                });
            }
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                create(directory, &path).map_err(io)?;
            }
            Err(error) => return Err(io(error)),
        }
        let lock = lock(directory).map_err(io)?;
        let Some(lock) = lock else {
            return Err(Error::InUse(directory.display().to_string()));
        };
        // First in a copy in memory, because opening a file may change it.
        let bytes = fs::read(&path).map_err(io)?;
        let damaged = |problem: String| Error::Damaged {
            file: file.clone(),
            problem,
        };
        catch_panic(|| {
            let memory = InMemoryBackend::new();
            memory.set_len(bytes.len() as u64)?;
            memory.write(0, &bytes)?;
            Ok::<_, redb::Error>(Database::builder().create_with_backend(memory)?)
        })
        .map_err(damaged)
        .and_then(|copy| {
            let store = Self {
                database: Arc::new(copy),
                file: file.as_str().into(),
                _lock: None,
            };
            catch_panic(|| Ok::<_, String>(store.check())).map_err(damaged)?
        })?;
        let database = Database::open(&path).map_err(|error| match error {
            DatabaseError::DatabaseAlreadyOpen => Error::InUse(directory.display().to_string()),
            error => io(system_error(error.into())),
        })?;
        Ok(Self {
            database: Arc::new(database),
            file: file.as_str().into(),
            _lock: Some(Arc::new(lock)),
        })
    }

    /// Reads a value.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Error> {
        self.get_by(key, unpack)
    }

    /// Reads a value that [`Self::put_encoded`] has written.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn get_by<T>(
        &self,
        key: &str,
        decode: impl FnOnce(&[u8]) -> Result<T, rmp_serde::decode::Error>,
    ) -> Result<Option<T>, Error> {
        let read = || -> Result<Option<Vec<u8>>, redb::Error> {
            let transaction = self.database.begin_read()?;
            let table = transaction.open_table(META)?;
            Ok(table.get(key)?.map(|value| value.value().to_vec()))
        };
        let Some(bytes) = read().map_err(|error| self.io(&error))? else {
            return Ok(None);
        };
        self.decode_by(&bytes, decode).map(Some)
    }

    /// Writes a value. It is on disk when this returns.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn put<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Error> {
        self.put_encoded(key, &packed(value))
    }

    /// Writes a value that is already encoded. It is on disk when this returns.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn put_encoded(&self, key: &str, payload: &[u8]) -> Result<(), Error> {
        let bytes = with_checksum(payload);
        self.write(|transaction| {
            transaction
                .open_table(META)?
                .insert(key, bytes.as_slice())?;
            Ok(())
        })
    }

    /// Writes a value without waiting for the disk. It is lost if the process is killed before the
    /// next other write has finished.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn put_unsynced<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Error> {
        let run = || -> Result<(), redb::Error> {
            let mut transaction = self.database.begin_write()?;
            transaction.set_durability(Durability::None)?;
            transaction
                .open_table(META)?
                .insert(key, encode(value).as_slice())?;
            Ok(transaction.commit()?)
        };
        run().map_err(|error| self.io(&error))
    }

    /// Removes a value.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn remove(&self, key: &str) -> Result<(), Error> {
        self.write(|transaction| {
            transaction.open_table(META)?.remove(key)?;
            Ok(())
        })
    }

    /// Appends entries to the log. They are on disk when this returns.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn append<T: Serialize>(&self, entries: &[(u64, T)]) -> Result<(), Error> {
        self.write(|transaction| {
            let mut table = transaction.open_table(LOG)?;
            for (index, entry) in entries {
                table.insert(*index, encode(entry).as_slice())?;
            }
            Ok(())
        })
    }

    /// Removes entries from the log and writes a value, in one transaction.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn cut<T: Serialize>(
        &self,
        range: impl RangeBounds<u64>,
        remember: Option<(&str, &T)>,
    ) -> Result<(), Error> {
        self.write(|transaction| {
            if let Some((key, value)) = remember {
                transaction
                    .open_table(META)?
                    .insert(key, encode(value).as_slice())?;
            }
            let mut table = transaction.open_table(LOG)?;
            table.retain_in(bounds(&range), |_, _| false)?;
            Ok(())
        })
    }

    /// Entries of the log: the first ones of the range, up to this number of bytes in
    /// total, and at least one if there are any.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn entries<T: DeserializeOwned>(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<T>, Error> {
        let read = || -> Result<Vec<Vec<u8>>, redb::Error> {
            let transaction = self.database.begin_read()?;
            let table = transaction.open_table(LOG)?;
            let mut entries = Vec::new();
            let mut room = bytes_max;
            for entry in table.range(bounds(&range))? {
                let value = entry?.1;
                let bytes = value.value();
                match room.checked_sub(bytes.len()) {
                    Some(left) => room = left,
                    None if entries.is_empty() => room = 0,
                    None => break,
                }
                entries.push(bytes.to_vec());
            }
            Ok(entries)
        };
        let entries = read().map_err(|error| self.io(&error))?;
        entries.iter().map(|bytes| self.decode(bytes)).collect()
    }

    /// The last entry of the log.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn last<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        let read = || -> Result<Option<Vec<u8>>, redb::Error> {
            let transaction = self.database.begin_read()?;
            let table = transaction.open_table(LOG)?;
            Ok(table.last()?.map(|(_, value)| value.value().to_vec()))
        };
        let last = read().map_err(|error| self.io(&error))?;
        last.map(|bytes| self.decode(&bytes)).transpose()
    }

    /// Reads every value once to check it.
    fn check(&self) -> Result<(), Error> {
        let damaged = |problem: String| Error::Damaged {
            file: self.file.to_string(),
            problem,
        };
        let read = || -> Result<bool, redb::Error> {
            let transaction = self.database.begin_read()?;
            let meta = transaction.open_table(META)?;
            let mut sound = true;
            for value in meta.iter()? {
                sound &= checked(value?.1.value()).is_some();
            }
            for value in transaction.open_table(LOG)?.iter()? {
                sound &= checked(value?.1.value()).is_some();
            }
            Ok(sound)
        };
        match read() {
            Ok(true) => {}
            Ok(false) => return Err(damaged("a checksum is wrong".into())),
            Err(error) => return Err(damaged(error.to_string())),
        }
        match self.get::<u32>("format")? {
            Some(1..=FORMAT) => Ok(()),
            Some(found) => Err(Error::Format {
                file: self.file.to_string(),
                found,
            }),
            None => Err(damaged("its format is missing".into())),
        }
    }

    fn write(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), Error> {
        let run = || -> Result<(), redb::Error> {
            let transaction = self.database.begin_write()?;
            change(&transaction)?;
            transaction.commit()?;
            Ok(())
        };
        run().map_err(|error| self.io(&error))
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Error> {
        self.decode_by(bytes, unpack)
    }

    fn decode_by<T>(
        &self,
        bytes: &[u8],
        decode: impl FnOnce(&[u8]) -> Result<T, rmp_serde::decode::Error>,
    ) -> Result<T, Error> {
        let damaged = |problem: String| Error::Damaged {
            file: self.file.to_string(),
            problem,
        };
        let payload = checked(bytes).ok_or_else(|| damaged("a checksum is wrong".into()))?;
        decode(payload).map_err(|error| damaged(error.to_string()))
    }

    fn io(&self, error: &dyn std::fmt::Display) -> Error {
        Error::Io {
            file: self.file.to_string(),
            problem: error.to_string(),
        }
    }
}

/// Locks the directory for this process. `None`: another process uses it.
fn lock(directory: &Path) -> std::io::Result<Option<fs::File>> {
    let handle = fs::File::open(directory)?;
    match handle.try_lock() {
        Ok(()) => Ok(Some(handle)),
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        Err(fs::TryLockError::Error(error)) => Err(error),
    }
}

thread_local! {
    static QUIET: Cell<bool> = const { Cell::new(false) };
}

/// The library may panic on a damaged file. The panic becomes an error, without a backtrace
/// in the log.
fn catch_panic<T, E: std::fmt::Display>(read: impl FnOnce() -> Result<T, E>) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let earlier = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !QUIET.get() {
                earlier(info);
            }
        }));
    });
    QUIET.set(true);
    let done = catch_unwind(AssertUnwindSafe(read));
    QUIET.set(false);
    match done {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(_) => Err("its structure is not valid".into()),
    }
}

/// Creates the file under a temporary name, so that a file with the final name is always
/// complete.
fn create(directory: &Path, path: &Path) -> std::io::Result<()> {
    let fresh: PathBuf = directory.join("dunlin.redb.new");
    match fs::remove_file(&fresh) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let make = || -> Result<(), redb::Error> {
        let database = Database::create(&fresh)?;
        let transaction = database.begin_write()?;
        transaction.open_table(LOG)?;
        transaction
            .open_table(META)?
            .insert("format", encode(&1_u32).as_slice())?;
        transaction.commit()?;
        Ok(())
    };
    make().map_err(system_error)?;
    directory::rename(&fresh, path)
}

fn bounds(range: &impl RangeBounds<u64>) -> (Bound<u64>, Bound<u64>) {
    (range.start_bound().cloned(), range.end_bound().cloned())
}

/// The error of the system in one of the library, with its kind.
fn system_error(error: redb::Error) -> std::io::Error {
    match error {
        redb::Error::Io(error) => error,
        other => std::io::Error::other(other.to_string()),
    }
}

/// Encodes a value after its checksum.
fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    with_checksum(&packed(value))
}

fn packed<T: Serialize>(value: &T) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("our types always encode into memory")
}

fn with_checksum(payload: &[u8]) -> Vec<u8> {
    let mut bytes = xxhash_rust::xxh3::xxh3_64(payload).to_le_bytes().to_vec();
    bytes.extend(payload);
    bytes
}

/// Decodes a value, if its checksum is right.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (checksum, payload) = bytes.split_first_chunk::<8>()?;
    (xxhash_rust::xxh3::xxh3_64(payload).to_le_bytes() == *checksum).then_some(payload)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const ALL: usize = usize::MAX;

    /// A directory that is removed when this is dropped.
    pub(in crate::raft) struct Scratch(pub(in crate::raft) PathBuf);

    impl Scratch {
        pub(in crate::raft) fn new(name: &str) -> Self {
            let path = std::env::temp_dir().join(format!("dunlin-{name}-{}", std::process::id()));
            let _ = fs::remove_dir_all(&path);
            Self(path)
        }

        fn file(&self) -> PathBuf {
            self.0.join(FILE)
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn values_and_entries_survive_reopening() {
        let scratch = Scratch::new("store-reopen");
        let store = Store::open(&scratch.0).unwrap();
        store.put("name", &"n1").unwrap();
        store.append(&[(1, "a"), (2, "b"), (3, "c")]).unwrap();
        store.cut(..=1, Some(("purged", &1_u64))).unwrap();
        drop(store);
        let store = Store::open(&scratch.0).unwrap();
        assert_eq!(store.get::<String>("name").unwrap().unwrap(), "n1");
        assert_eq!(store.get::<u64>("purged").unwrap(), Some(1));
        assert_eq!(store.entries::<String>(0..9, ALL).unwrap(), ["b", "c"]);
        assert_eq!(store.last::<String>().unwrap().unwrap(), "c");
        store.remove("name").unwrap();
        assert_eq!(store.get::<String>("name").unwrap(), None);
    }

    #[test]
    fn no_more_of_the_log_is_read_than_is_asked_for() {
        let scratch = Scratch::new("store-bounds");
        let store = Store::open(&scratch.0).unwrap();
        let entries: Vec<(u64, String)> = (1..=9).map(|n| (n, n.to_string().repeat(100))).collect();
        store.append(&entries).unwrap();
        let bytes = encode(&entries[0].1).len();
        let read = |range: std::ops::Range<u64>, bytes_max| -> Vec<String> {
            store.entries(range, bytes_max).unwrap()
        };
        let text = |range: std::ops::Range<usize>| -> Vec<String> {
            entries[range]
                .iter()
                .map(|(_, text)| text.clone())
                .collect()
        };
        assert_eq!(read(1..10, ALL), text(0..9));
        assert_eq!(read(2..10, 3 * bytes), text(1..4));
        assert_eq!(read(2..10, 4 * bytes - 1), text(1..4));
        assert_eq!(read(2..4, 3 * bytes), text(1..3));
        assert_eq!(read(5..10, 0), text(4..5), "it goes alone");
        assert_eq!(read(10..20, 0), text(0..0));
    }

    #[test]
    fn an_unsynced_value_survives_a_kill_after_the_next_write() {
        let scratch = Scratch::new("store-unsynced");
        let store = Store::open(&scratch.0).unwrap();
        store.put_unsynced("committed", &7_u64).unwrap();
        assert_eq!(store.get::<u64>("committed").unwrap(), Some(7));
        store.append(&[(8, "a")]).unwrap();
        let running = fs::read(scratch.file()).unwrap();
        drop(store);
        fs::write(scratch.file(), running).unwrap();
        let store = Store::open(&scratch.0).unwrap();
        assert_eq!(store.get::<u64>("committed").unwrap(), Some(7));
    }

    #[test]
    fn a_directory_has_one_user() {
        let scratch = Scratch::new("store-lock");
        let _store = Store::open(&scratch.0).unwrap();
        assert!(matches!(Store::open(&scratch.0), Err(Error::InUse(_))));
    }

    #[test]
    fn a_damaged_file_is_named_and_left_as_it_is() {
        let scratch = Scratch::new("store-damage");
        let store = Store::open(&scratch.0).unwrap();
        store.append(&[(1, "x".repeat(3_000))]).unwrap();
        store.put("name", &"y".repeat(3_000)).unwrap();
        drop(store);
        let whole = fs::read(scratch.file()).unwrap();
        let at_value = whole.windows(64).position(|w| w == [b'x'; 64]).unwrap() + 700;
        let mut flipped = whole.clone();
        flipped[at_value] ^= 1;
        let mut beheaded = whole.clone();
        beheaded[..512].fill(0xaa);
        for damaged in [Vec::new(), b"not a database".to_vec(), flipped, beheaded] {
            fs::write(scratch.file(), &damaged).unwrap();
            match Store::open(&scratch.0) {
                Err(Error::Damaged { file, .. }) => assert!(file.ends_with(FILE)),
                other => panic!("{} bytes: {other:?}", damaged.len()),
            }
            assert_eq!(
                fs::read(scratch.file()).unwrap(),
                damaged,
                "was not changed"
            );
        }
        fs::write(scratch.file(), &whole).unwrap();
        assert!(Store::open(&scratch.0).is_ok());
    }

    /// After `kill -9`, opening a file repairs it, which writes to it. A file that is
    /// damaged as well must not be changed.
    #[test]
    fn a_file_of_a_killed_process_is_repaired_only_if_it_is_whole() {
        let scratch = Scratch::new("store-killed");
        let store = Store::open(&scratch.0).unwrap();
        store.append(&[(1, "x".repeat(3_000))]).unwrap();
        let running = fs::read(scratch.file()).unwrap();
        drop(store);
        fs::write(scratch.file(), &running).unwrap();
        let store = Store::open(&scratch.0).unwrap();
        let entries = store.entries::<String>(.., ALL).unwrap();
        assert_eq!(entries, ["x".repeat(3_000)]);
        drop(store);
        let at_value = running.windows(64).position(|w| w == [b'x'; 64]).unwrap() + 700;
        let steps = (0..running.len().min(40_000)).step_by(997);
        for at in steps.chain([at_value]) {
            let mut damaged = running.clone();
            damaged[at] ^= 0x55;
            fs::write(scratch.file(), &damaged).unwrap();
            match Store::open(&scratch.0) {
                // Either an unused byte, or one that makes the last write look incomplete.
                Ok(store) => {
                    let entries = store.entries::<String>(.., ALL).unwrap();
                    assert!(entries.len() <= 1, "at {at}");
                }
                Err(Error::Damaged { .. } | Error::Format { .. }) => {
                    assert_eq!(fs::read(scratch.file()).unwrap(), damaged, "at {at}");
                }
                Err(other) => panic!("at {at}: {other}"),
            }
        }
    }

    #[test]
    fn a_later_format_is_refused() {
        let scratch = Scratch::new("store-format");
        let store = Store::open(&scratch.0).unwrap();
        store.put("format", &5_u32).unwrap();
        drop(store);
        assert!(matches!(
            Store::open(&scratch.0),
            Err(Error::Format { found: 5, .. })
        ));
    }
}
