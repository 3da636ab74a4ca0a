//! The bytes of Raft's messages, entries and snapshots. An update of `openraft` must keep them.

use openraft::error::InstallSnapshotError;
use openraft::raft::{InstallSnapshotResponse, VoteResponse};

use super::state::AppliedState;
use super::*;
use crate::golden::check;

/// An append has each kind of entry, a vote and a log id, as the store has them too.
#[test]
fn messages_keep_their_bytes() {
    type SnapshotError = RaftError<RaftId, InstallSnapshotError>;
    check::<Rpc>("raft-request");
    check::<Result<AppendEntriesResponse<RaftId>, RaftError<RaftId>>>("raft-append-reply");
    check::<VoteResponse<RaftId>>("raft-vote-reply");
    check::<Result<InstallSnapshotResponse<RaftId>, SnapshotError>>("raft-snapshot-reply");
}

#[test]
fn a_snapshot_keeps_its_bytes() {
    check::<AppliedState>("raft-snapshot");
    // The state is followed by the destinations, and then by the catalog.
    let mut applied = AppliedState::default();
    Arc::make_mut(&mut applied.cluster.catalog).version = 7;
    expect_test::expect!["93c092c092908096c08090000080928080920780"]
        .assert_eq(&hex::encode(applied.encode()));
    let mut applied = AppliedState::default();
    applied.cluster.has_revocations = true;
    let bytes = applied.encode();
    assert_eq!(
        hex::encode(&bytes),
        "93c092c092908096c08090000080928080920080c3"
    );
    assert_eq!(
        AppliedState::decode(&bytes).unwrap().cluster,
        applied.cluster
    );
}
