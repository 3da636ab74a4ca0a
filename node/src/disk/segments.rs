//! The files of the log: `log/0000000001.log` and so on.
//!
//! The last segment has space reserved after its end. When the reserve cannot be renewed, the
//! disk counts as full, and the reserve still takes what was accepted until then.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::id::NodeId;
use proto::namespace::Namespaces;
use proto::time::{Timestamp, UnixTime};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use crate::core::disk::Entry;
use crate::core::disk::compaction::Space;
use crate::core::disk::format::{self, Encoded, Stamp};
use crate::core::disk::recovery::{Recovered, Recovery};
use crate::directory;
use crate::raft::store::Error;

/// A longer segment is followed by a new one. A start reads one segment at a time.
const SEGMENT_BYTES: u64 = 64 * 1_024 * 1_024;
/// The smallest reserve. Up to twice as much is reserved.
const RESERVE_BYTES: u64 = 4 * 1_024 * 1_024;

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Segments {
    folder: PathBuf,
    /// The lengths of all segments before the last, by number.
    closed: BTreeMap<u64, u64>,
    last: Option<Last>,
    /// Whether entries were left out since the last compaction began.
    pub(super) has_holes: bool,
}

#[derive(Debug)]
struct Last {
    number: u64,
    file: File,
    /// The end of the last group that is synced.
    length: u64,
    /// The end of the reserve.
    reserved: u64,
}

impl Segments {
    /// Reads the log of a data directory, and cuts off a torn end.
    ///
    /// # Errors
    /// [`Error::Log`]. Nothing has been changed then.
    pub(crate) fn open(
        data: &Path,
        node: &NodeId,
        namespaces: &Namespaces,
    ) -> Result<(Self, Vec<Recovered>), Error> {
        let mut log = Self {
            folder: data.join("log"),
            closed: BTreeMap::new(),
            last: None,
            has_holes: false,
        };
        let failed = |file: &Path, error: io::Error| Error::Log {
            file: file.display().to_string(),
            problem: error.to_string(),
        };
        let numbers = log.numbers().map_err(|error| failed(&log.folder, error))?;
        let (Some(&first), Some(&last)) = (numbers.iter().min(), numbers.iter().max()) else {
            return Ok((log, Vec::new()));
        };
        let (namespaces, now) = (
            Arc::new(namespaces.clone()),
            (Timestamp::now(), UnixTime::now()),
        );
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let part = |_| Recovery::new(node.clone(), Arc::clone(&namespaces), now);
        let mut parts: Vec<Recovery> = (0..threads).map(part).collect();
        let mut buffer = Vec::new();
        for number in first..=last {
            let read = log.read(number, number == last, &mut buffer, &mut parts);
            read.map_err(|error| failed(&log.path(number), error))?;
        }
        let shards: Vec<Recovered> = parts.into_iter().flat_map(Recovery::finish).collect();
        let channels: usize = shards.iter().map(|it| it.shard.channels()).sum();
        let ms = Timestamp::now().since(now.0).as_millis() as u64;
        tracing::info!(channels, bytes = log.bytes(), ms, "read the log");
        Ok((log, shards))
    }

    fn numbers(&self) -> io::Result<Vec<u64>> {
        let files = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?.collect::<io::Result<Vec<_>>>()?,
        };
        let number = |file: &fs::DirEntry| {
            file.file_name()
                .to_str()?
                .strip_suffix(".log")?
                .parse()
                .ok()
        };
        Ok(files.iter().filter_map(number).collect())
    }

    fn read(
        &mut self,
        number: u64,
        is_last: bool,
        buffer: &mut Vec<u8>,
        parts: &mut [Recovery],
    ) -> io::Result<()> {
        let mut file = File::options()
            .read(true)
            .write(is_last)
            .open(self.path(number))?;
        buffer.clear();
        file.read_to_end(buffer)?;
        let segment = format::decode(buffer).map_err(io::Error::other)?;
        let (length, torn) = (segment.length as u64, buffer.len() - segment.length);
        if torn > 0 && !is_last {
            return Err(io::Error::other(format::Error::Damaged(segment.length)));
        }
        replay(&segment.entries, parts).map_err(io::Error::other)?;
        if !is_last {
            self.closed.insert(number, length);
            return Ok(());
        }
        if torn > 0 {
            tracing::warn!(
                bytes = torn,
                "the last write to the log is incomplete, as after a power cut; cutting it off"
            );
            file.set_len(length)?;
        }
        // A process that was killed may not have synced its last group.
        file.sync_all()?;
        self.last = Some(Last {
            number,
            file,
            length,
            reserved: length,
        });
        Ok(())
    }

    /// Deletes the log, because it is not continued and would become outdated.
    pub(crate) fn discard(&mut self) -> io::Result<()> {
        self.closed.clear();
        if self.last.take().is_none() {
            return Ok(());
        }
        // All at once: a part of the log would be an earlier state.
        let discarded = self.folder.with_extension("discarded");
        let _ = fs::remove_dir_all(&discarded);
        directory::rename(&self.folder, &discarded)?;
        fs::remove_dir_all(discarded)
    }

    /// Appends a group and syncs it. After an error the same group has to be appended again,
    /// which overwrites what the failed attempt has left.
    pub(super) fn append(&mut self, stamp: Stamp, entries: &[Entry]) -> io::Result<()> {
        // On a full disk the reserve of the present segment is the only room.
        let has_reserve = |last: &Last| last.reserved >= last.length + RESERVE_BYTES;
        if self
            .last
            .as_ref()
            .is_none_or(|last| last.length >= SEGMENT_BYTES && has_reserve(last))
        {
            self.rotate()?;
        }
        let last = self.last.as_mut().expect("rotate() has created one");
        let group = format::encode(last.length, stamp, entries);
        last.file.write_all_at(&group, last.length)?;
        last.file.sync_data()?;
        last.length += group.len() as u64;
        Ok(())
    }

    /// Begins a new segment. Returns its number.
    pub(super) fn rotate(&mut self) -> io::Result<u64> {
        directory::create(&self.folder)?;
        let number = self.last.as_ref().map_or(1, |last| last.number + 1);
        if let Some(last) = &mut self.last {
            // Frees the reserve.
            last.file.set_len(last.length)?;
            last.reserved = last.length;
        }
        let partial = self.folder.join("partial");
        let file = File::create(&partial)?;
        file.write_all_at(format::HEAD, 0)?;
        file.sync_all()?;
        directory::rename(&partial, &self.path(number))?;
        let length = format::HEAD.len() as u64;
        let earlier = self.last.replace(Last {
            number,
            file,
            length,
            reserved: length,
        });
        self.closed.extend(earlier.map(|it| (it.number, it.length)));
        Ok(number)
    }

    /// Renews the reserve. An error means that the disk is full.
    pub(super) fn reserve(&mut self) -> io::Result<()> {
        let is_short = |last: &&mut Last| last.reserved < last.length + RESERVE_BYTES;
        if let Some(last) = self.last.as_mut().filter(is_short) {
            match fallocate(
                &last.file,
                FallocateFlags::KEEP_SIZE,
                last.length,
                2 * RESERVE_BYTES,
            ) {
                // Without a reserve, a full disk is noticed when a write fails.
                Ok(()) | Err(Errno::OPNOTSUPP) => last.reserved = last.length + 2 * RESERVE_BYTES,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// The oldest segment, if its number is lower than this one.
    pub(super) fn oldest_before(&self, number: u64) -> Option<PathBuf> {
        self.closed
            .range(..number)
            .next()
            .map(|(oldest, _)| self.path(*oldest))
    }

    /// The oldest segment has been deleted.
    pub(super) fn forget_oldest(&mut self) {
        self.closed.pop_first();
    }

    pub(super) fn space(&self) -> io::Result<Space> {
        let Some(last) = &self.last else {
            return Ok(Space {
                log: 0,
                free: 0,
                has_holes: false,
            });
        };
        let disk = statvfs(&self.folder)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        Ok(Space {
            log: self.bytes(),
            has_holes: self.has_holes,
            free: free.saturating_add(last.reserved.saturating_sub(last.length)),
        })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.closed.values().sum::<u64>() + self.last.as_ref().map_or(0, |last| last.length)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number:010}.log"))
    }
}

/// Replays a segment, with a thread for each part.
fn replay(entries: &[Encoded<'_>], parts: &mut [Recovery]) -> Result<(), format::Error> {
    let count = parts.len();
    let replay_part = |index, part: &mut Recovery| {
        let is_mine = |entry: &&Encoded<'_>| usize::from(entry.shard.0) % count == index;
        let mut mine: Vec<_> = entries.iter().filter(is_mine).collect();
        // One shard after the other, so that its state stays in the processor's cache.
        mine.sort_by_key(|entry| entry.shard);
        mine.into_iter().try_for_each(|entry| part.replay(entry))
    };
    std::thread::scope(|scope| {
        let parts = parts.iter_mut().enumerate();
        let threads: Vec<_> = parts
            .map(|(index, part)| scope.spawn(move || replay_part(index, part)))
            .collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("replaying does not panic"))
    })
}
