//! Shell: the file to which a stopping node writes its shards.
//!
//! It consists of frames, each after its length and checksum (XXH3): the writer and the
//! time, the shards in pieces, and an end mark. The file is complete or does not exist, and
//! is used completely or not at all.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::id::{ClusterUuid, NodeId};
use proto::time::UnixTime;
use runtime::permissions::explain;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::core::serving::checkpoint::ShardCheckpoint;
use crate::core::wire;
use crate::directory;

/// The name of the file in the data directory.
const FILE: &str = "checkpoint";
/// Approximate size of the records in one frame.
const FRAME_BYTES: usize = 1024 * 1024;

/// The shards that a node has written.
#[derive(Debug, Default)]
pub(crate) struct Checkpoint {
    pub(crate) shards: Vec<ShardCheckpoint>,
    /// The time since then, by the wall clock.
    pub(crate) ago: Duration,
    /// Identifies the checkpoint, to recognise one that has been used.
    pub(crate) nonce: u64,
    /// Whether there was a file, even without shards: the previous process stopped as planned.
    pub(crate) is_found: bool,
}

/// The node that has written a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Writer {
    pub(crate) cluster: ClusterUuid,
    pub(crate) node: NodeId,
}

#[derive(Debug, Serialize, Deserialize)]
enum Frame {
    Begin {
        by: Writer,
        at: UnixTime,
        nonce: u64,
    },
    /// The pieces of one shard follow each other.
    Piece(ShardCheckpoint),
    End {
        shards: u64,
    },
}

/// Writes a checkpoint. Returns its size in bytes.
///
/// # Errors
/// The error of the system. There is no checkpoint then.
pub(crate) fn write(
    data: &Path,
    by: Writer,
    nonce: u64,
    shards: Vec<ShardCheckpoint>,
) -> Result<u64, String> {
    let partial = data.join(format!("{FILE}.partial"));
    let written = write_to(&partial, by, nonce, shards)
        .and_then(|bytes| directory::rename(&partial, &file(data)).map(|()| bytes));
    written.map_err(|error| {
        let error = explain(&partial, error);
        // An incomplete file is never read, and the next checkpoint replaces it.
        let _ = std::fs::remove_file(&partial);
        format!("could not write {}: {error}", partial.display())
    })
}

fn write_to(
    path: &Path,
    by: Writer,
    nonce: u64,
    shards: Vec<ShardCheckpoint>,
) -> std::io::Result<u64> {
    let mut out = BufWriter::new(File::create(path)?);
    let mut bytes = 0;
    let mut frame = |frame: &Frame| {
        let payload = wire::encode(frame);
        bytes += payload.len() as u64;
        out.write_all(&(payload.len() as u64).to_le_bytes())?;
        out.write_all(&xxh3_64(&payload).to_le_bytes())?;
        out.write_all(&payload)
    };
    frame(&Frame::Begin {
        by,
        at: UnixTime::now(),
        nonce,
    })?;
    let count = shards.len() as u64;
    for checkpoint in shards {
        for piece in pieces(checkpoint) {
            frame(&Frame::Piece(piece))?;
        }
    }
    frame(&Frame::End { shards: count })?;
    out.into_inner()?.sync_all()?;
    Ok(bytes)
}

/// Splits a shard into pieces of limited size.
fn pieces(checkpoint: ShardCheckpoint) -> Vec<ShardCheckpoint> {
    let ShardCheckpoint {
        shard,
        fence,
        waits,
        records,
    } = checkpoint;
    let piece = |records| ShardCheckpoint {
        shard,
        fence,
        waits,
        records,
    };
    let (mut pieces, mut taken, mut bytes) = (Vec::new(), Vec::new(), 0);
    for record in records {
        bytes += record.bytes();
        taken.push(record);
        if bytes >= FRAME_BYTES {
            pieces.push(piece(std::mem::take(&mut taken)));
            bytes = 0;
        }
    }
    if !taken.is_empty() {
        pieces.push(piece(taken));
    }
    pieces
}

/// Reads the checkpoint of this node; `None`: there is none.
///
/// # Errors
/// Why it cannot be used.
pub(crate) fn read(data: &Path, by: &Writer) -> Result<Option<Checkpoint>, String> {
    let path = file(data);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            let error = explain(&path, error);
            return Err(format!("could not read {}: {error}", path.display()));
        }
    };
    let said = |why: String| format!("{} cannot be used: {why}", path.display());
    let left = file.metadata().map_err(|error| said(error.to_string()))?;
    let mut frames = Frames {
        left: left.len(),
        from: BufReader::new(file),
    };
    frames.checkpoint(by).map(Some).map_err(said)
}

/// Removes the checkpoint, so that it is not read again.
pub(crate) fn remove(data: &Path) {
    let path = file(data);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            let error = explain(&path, error);
            // It is also marked as used in the store.
            tracing::warn!(file = %path.display(), %error, "could not remove a used checkpoint");
        }
        _ => {}
    }
}

fn file(data: &Path) -> PathBuf {
    data.join(FILE)
}

struct Frames {
    left: u64,
    from: BufReader<File>,
}

impl Frames {
    fn checkpoint(&mut self, by: &Writer) -> Result<Checkpoint, String> {
        let Frame::Begin {
            by: wrote,
            at,
            nonce,
        } = self.next()?
        else {
            return Err("its beginning is not valid".into());
        };
        if wrote != *by {
            return Err(format!(
                "it was written by node {} of cluster {}",
                wrote.node, wrote.cluster
            ));
        }
        let mut shards: Vec<ShardCheckpoint> = Vec::new();
        loop {
            match self.next()? {
                Frame::Begin { .. } => return Err("it begins twice".into()),
                Frame::Piece(piece) => match shards.last_mut() {
                    Some(last) if last.shard == piece.shard => last.records.extend(piece.records),
                    _ => shards.push(piece),
                },
                Frame::End { shards: count } if count == shards.len() as u64 => break,
                Frame::End { .. } => return Err("some of its shards are missing".into()),
            }
        }
        let ago = UnixTime::now().0.saturating_sub(at.0);
        Ok(Checkpoint {
            shards,
            ago: Duration::from_micros(ago),
            nonce,
            is_found: true,
        })
    }

    fn next(&mut self) -> Result<Frame, String> {
        let length = self.number()?;
        let checksum = self.number()?;
        let torn = || "it ends early".to_owned();
        self.left = self.left.checked_sub(length).ok_or_else(torn)?;
        let mut payload = vec![0; usize::try_from(length).map_err(|_| torn())?];
        let read = self.from.read_exact(&mut payload);
        read.map_err(|error| error.to_string())?;
        if xxh3_64(&payload) != checksum {
            return Err("it is damaged".into());
        }
        wire::decode(&payload)
    }

    fn number(&mut self) -> Result<u64, String> {
        let mut number = [0; 8];
        let left = self.left.checked_sub(8);
        self.left = left.ok_or_else(|| "it ends early".to_owned())?;
        let read = self.from.read_exact(&mut number);
        read.map_err(|error| error.to_string())?;
        Ok(u64::from_le_bytes(number))
    }
}

#[cfg(test)]
mod tests;
