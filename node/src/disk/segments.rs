//! The files of the log: `log/0000000001.log` and so on.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use proto::format::Format;
use proto::id::NodeId;
use proto::namespace::Namespaces;
use proto::time::{Timestamp, UnixTime};
use runtime::conditions::{self, of_nodes};
use rustix::fs::statvfs;

use super::end::EndFile;
use super::identity::{Identity, mismatch};
use super::reading::{self, Extent};
use super::room::{self, SpareFile};
use crate::core::disk::Entry;
use crate::core::disk::compaction::Space;
use crate::core::disk::format::end::{End, EndMark};
use crate::core::disk::format::{self, Stamp};
use crate::core::disk::recovery::{RecoveredShard, Recovery};
use crate::directory;
use crate::raft::store::{self, Error};

/// For how long a lost end is reported. Status looks back as far for other losses.
const LOSS_LASTS: Duration = Duration::from_secs(3_600);
/// A longer segment is followed by a new one.
const SEGMENT_BYTES: u64 = 64 * 1_024 * 1_024;
/// The smallest [reserve](room). Up to twice as much is reserved.
const RESERVE_BYTES: u64 = 4 * 1_024 * 1_024;

/// The segments of one log.
#[derive(Debug)]
pub(crate) struct Segments {
    folder: PathBuf,
    /// The lengths of all segments before the last, by number.
    closed: BTreeMap<u64, u64>,
    last: Option<OpenSegment>,
    /// The format of new segments. It never falls.
    format: Format,
    end_file: EndFile,
    /// The file of the [store], without which the log cannot be used.
    data_file: Option<Identity>,
    pub(super) spare: SpareFile,
    /// Whether the log lacks entries that were synced, so that they may have been acknowledged.
    /// It stays true across starts, until [`Log::forget_lost_end`](super::Log::forget_lost_end).
    pub(crate) has_lost_end: bool,
}

#[derive(Debug)]
struct OpenSegment {
    number: u64,
    file: File,
    format: Format,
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
    ) -> Result<(Self, Vec<RecoveredShard>), Error> {
        let mut log = Self {
            folder: data.join("log"),
            closed: BTreeMap::new(),
            last: None,
            format: Format::One,
            end_file: EndFile::new(data),
            data_file: fs::metadata(data.join(store::FILE))
                .ok()
                .as_ref()
                .map(Identity::of),
            spare: SpareFile::new(&data.join("log")),
            has_lost_end: false,
        };
        let failed = |file: &Path, error: io::Error| Error::Log {
            file: file.display().to_string(),
            problem: runtime::permissions::explain(file, error).to_string(),
        };
        let numbers = log.numbers().map_err(|error| failed(&log.folder, error))?;
        let end_path = log.end_file.path.clone();
        let mark = log
            .end_file
            .read()
            .map_err(|error| failed(&end_path, error))?;
        let (Some(&first), Some(&last)) = (numbers.iter().min(), numbers.iter().max()) else {
            log.check_end(mark)
                .map_err(|error| failed(&end_path, error))?;
            return Ok((log, Vec::new()));
        };
        let namespaces = Arc::new(namespaces.clone());
        let (now, wall) = (Timestamp::now(), UnixTime::now());
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let part = |_| Recovery::new(node.clone(), Arc::clone(&namespaces), now, wall);
        let mut parts: Vec<Recovery> = (0..threads).map(part).collect();
        for number in first..last {
            let read = log.read_closed(number, &mut parts);
            read.map_err(|error| failed(&log.path(number), error))?;
        }
        let read = log.read_last(last, mark.end, &mut parts);
        read.map_err(|error| failed(&log.path(last), error))?;
        log.check_end(mark)
            .map_err(|error| failed(&end_path, error))?;
        let shards: Vec<RecoveredShard> = parts.into_iter().flat_map(Recovery::finish).collect();
        let channels: usize = shards
            .iter()
            .map(|recovered| recovered.shard.channels())
            .sum();
        let ms = Timestamp::now().since(now).as_millis() as u64;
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

    fn read_closed(&mut self, number: u64, parts: &mut [Recovery]) -> io::Result<()> {
        let file = File::open(self.path(number))?;
        let extent = reading::read(&file, |entries| reading::replay(entries, parts))?;
        if extent.torn > 0 {
            return Err(io::Error::other(format::Error::Damaged(
                extent.length as usize,
            )));
        }
        self.closed.insert(number, extent.length);
        Ok(())
    }

    /// `synced`: how far the log is known to be on disk.
    fn read_last(&mut self, number: u64, synced: End, parts: &mut [Recovery]) -> io::Result<()> {
        let file = File::options()
            .read(true)
            .write(true)
            .open(self.path(number))?;
        let Extent {
            format,
            last_group,
            length,
            torn,
        } = reading::read(&file, |entries| reading::replay(entries, parts))?;
        let end = End {
            segment: number,
            length,
        };
        if torn > 0 {
            if end >= synced {
                tracing::warn!(
                    bytes = torn,
                    "the last write to the log is incomplete, as after a power cut; cutting it off"
                );
            }
            file.set_len(length)?;
        }
        if end != synced {
            // If its sync has failed, Linux keeps the group in the cache and never writes it.
            let mut group = vec![0; (length - last_group) as usize];
            file.read_exact_at(&mut group, last_group)?;
            file.write_all_at(&group, last_group)?;
        }
        file.sync_all()?;
        self.format = format;
        self.last = Some(OpenSegment {
            number,
            file,
            format,
            length,
            reserved: length,
        });
        Ok(())
    }

    /// Records a loss before the log grows past the mark again.
    fn check_end(&mut self, mark: EndMark) -> io::Result<()> {
        let found = self.mark().end;
        self.has_lost_end = mark.shows_loss(found);
        if !self.has_lost_end {
            return Ok(());
        }
        let folder = self.folder.display();
        tracing::warn!(
            %folder,
            ?found,
            synced = ?mark.end,
            "the log has lost its end or is missing: acknowledged publications and webhook jobs \
             may be gone from this disk. Check the disk, unless the log was removed on purpose"
        );
        let cause = "it ends before the last synced write, or is missing";
        conditions::raise_for(
            LOSS_LASTS,
            of_nodes::LOG_TRUNCATED,
            &folder.to_string(),
            cause,
        );
        self.end_file.write_synced(self.mark())
    }

    fn mark(&self) -> EndMark {
        let end = |last: &OpenSegment| End {
            segment: last.number,
            length: last.length,
        };
        EndMark {
            end: self.last.as_ref().map(end).unwrap_or_default(),
            has_lost_end: self.has_lost_end,
        }
    }

    pub(super) fn forget_lost_end(&mut self) -> io::Result<()> {
        if !std::mem::take(&mut self.has_lost_end) {
            return Ok(());
        }
        self.end_file.write_synced(self.mark())
    }

    /// Deletes the log, because it is not continued and would become outdated.
    pub(crate) fn discard(&mut self) -> io::Result<()> {
        self.closed.clear();
        if self.last.take().is_some() {
            // All at once: a part of the log would be an earlier state.
            let discarded = self.folder.with_extension("discarded");
            let _ = fs::remove_dir_all(&discarded);
            directory::rename(&self.folder, &discarded)?;
            fs::remove_dir_all(discarded)?;
        }
        self.has_lost_end = false;
        self.end_file.remove()
    }

    /// Appends a group and syncs it. `format`: that of the cluster. After an error the same group
    /// has to be appended again, which overwrites what the failed attempt has left.
    pub(super) fn append(
        &mut self,
        format: Format,
        stamp: Stamp,
        entries: &[Entry],
    ) -> io::Result<()> {
        self.format = self.format.max(format);
        // On a full disk the reserve of the present segment is the only room.
        let has_reserve = |last: &OpenSegment| last.reserved >= last.length + RESERVE_BYTES;
        let is_over = |last: &OpenSegment| {
            last.format < self.format || last.length >= SEGMENT_BYTES && has_reserve(last)
        };
        if self.last.as_ref().is_none_or(is_over) {
            self.rotate()?;
        }
        let last = self.last.as_mut().expect("rotate() has created one");
        let group = format::encode(last.length, stamp, entries);
        last.file.write_all_at(&group, last.length)?;
        last.file.sync_data()?;
        last.length += group.len() as u64;
        self.end_file.write(self.mark());
        Ok(())
    }

    /// Begins a new segment. Returns its number.
    pub(super) fn rotate(&mut self) -> io::Result<u64> {
        directory::create(&self.folder)?;
        let number = self.last.as_ref().map_or(1, |last| last.number + 1);
        if let Some(last) = &mut self.last {
            let is_torn = last.file.metadata()?.len() > last.length;
            // Frees the reserve.
            last.file.set_len(last.length)?;
            last.reserved = last.length;
            if is_torn {
                // Only the last segment may end with the rest of a failed write.
                last.file.sync_all()?;
            }
        }
        let partial = self.folder.join("partial");
        let file = File::create(&partial)?;
        file.write_all_at(&format::head(self.format), 0)?;
        file.sync_all()?;
        directory::rename(&partial, &self.path(number))?;
        let length = format::HEAD.len() as u64;
        let earlier = self.last.replace(OpenSegment {
            number,
            file,
            format: self.format,
            length,
            reserved: length,
        });
        self.closed
            .extend(earlier.map(|segment| (segment.number, segment.length)));
        Ok(number)
    }

    /// Renews the spare room, if it is needed, and the reserve.
    pub(super) fn reserve(&mut self, needs_spare: bool) -> io::Result<()> {
        let Some(last) = &mut self.last else {
            return Ok(());
        };
        if needs_spare {
            self.spare.renew()?;
        }
        if last.reserved < last.length + RESERVE_BYTES {
            runtime::system::allocate(&last.file, last.length, 2 * RESERVE_BYTES)?;
            last.reserved = last.length + 2 * RESERVE_BYTES;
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

    pub(super) fn space(&self, has_holes: bool) -> io::Result<Space> {
        let Some(last) = &self.last else {
            return Ok(Space {
                log: 0,
                free: 0,
                has_holes: false,
            });
        };
        let disk = statvfs(&self.folder)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        // Not `reserved`: an allocation that has failed may have kept a part.
        let reserve = room::allocated_bytes(&last.file.metadata()?).saturating_sub(last.length);
        Ok(Space {
            log: self.bytes(),
            has_holes,
            free: free.saturating_add(reserve + self.spare.bytes()),
        })
    }

    /// What is wrong with the first file that the next start would not find.
    pub(super) fn missing_file(&self) -> Option<String> {
        let data_file = self
            .data_file
            .map(|identity| (self.folder.with_file_name(store::FILE), Some(identity)));
        let closed = self.closed.keys().map(|number| (self.path(*number), None));
        let last = self.last.iter().map(|last| {
            let identity = last.file.metadata().ok().as_ref().map(Identity::of);
            (self.path(last.number), identity)
        });
        // A compaction deletes the oldest segment before the writer learns of it.
        let mut files = data_file.into_iter().chain(closed.skip(1)).chain(last);
        files.find_map(|(path, identity)| mismatch(&path, identity))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.closed.values().sum::<u64>() + self.last.as_ref().map_or(0, |last| last.length)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number:010}.log"))
    }
}

#[cfg(test)]
mod tests;
