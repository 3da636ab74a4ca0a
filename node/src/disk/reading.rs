//! Replays one segment, a few groups at a time. A start then needs little more memory than the
//! state that it restores.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use proto::format::Format;

use crate::core::disk::format::{self, EncodedEntry};
use crate::core::disk::recovery::Recovery;

/// Bytes that are read at once, unless a single group is larger.
const BUFFER_BYTES: u64 = 4 * 1_024 * 1_024;

/// What a segment contains. Places are bytes from its beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) format: Format,
    /// Where the last valid group begins.
    pub(super) last_group: u64,
    /// Where it ends.
    pub(super) length: u64,
    /// The number of invalid bytes after it.
    pub(super) torn: u64,
}

/// Passes all entries of a segment to `take`, in order.
pub(super) fn read(
    file: &File,
    mut take: impl FnMut(&[EncodedEntry<'_>]) -> Result<(), format::Error>,
) -> io::Result<Extent> {
    let size = file.metadata()?.len();
    let fill = |buffer: &mut Vec<u8>, place: u64, bytes: u64| {
        buffer.resize(bytes.min(size - place) as usize, 0);
        file.read_exact_at(buffer, place)
    };
    let (mut buffer, mut length) = (Vec::new(), format::HEAD.len() as u64);
    fill(&mut buffer, 0, length)?;
    let format = format::decode_head(&buffer).map_err(io::Error::other)?;
    let mut last_group = length;
    loop {
        fill(&mut buffer, length, BUFFER_BYTES)?;
        let is_large = |bytes: &u64| *bytes > BUFFER_BYTES && *bytes <= size - length;
        if let Some(bytes) = format::group_bytes(&buffer).filter(is_large) {
            fill(&mut buffer, length, bytes)?;
        }
        let groups = format::decode_groups(&buffer, length as usize).map_err(io::Error::other)?;
        if groups.length as u64 == length {
            break;
        }
        take(&groups.entries).map_err(io::Error::other)?;
        (last_group, length) = (groups.last_group as u64, groups.length as u64);
    }
    // At most one group, unless the segment is damaged.
    fill(&mut buffer, length, size - length)?;
    format::check_torn(&buffer, length as usize).map_err(io::Error::other)?;
    Ok(Extent {
        format,
        last_group,
        length,
        torn: size - length,
    })
}

/// Replays entries, with a thread for each part.
pub(super) fn replay(
    entries: &[EncodedEntry<'_>],
    parts: &mut [Recovery],
) -> Result<(), format::Error> {
    let count = parts.len();
    let replay_part = |index, part: &mut Recovery| {
        let is_mine = |entry: &&EncodedEntry<'_>| usize::from(entry.shard.0) % count == index;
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
