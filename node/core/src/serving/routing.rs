//! Which part of a node handles a request, and the answer if another node owns the
//! shard.

use proto::inspection::Question;
use proto::message::{Refusal, Reply, Request};
use proto::shard::{ShardId, ShardMap, Sharding};

/// Which part of a node handles a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// The worker of this shard, whether the node serves it or not.
    Shard(ShardId),
    /// The node as a whole.
    Node,
}

/// Decides where a request goes.
pub fn route(sharding: &Sharding, request: &Request) -> Route {
    Route::Shard(match request {
        Request::Publish(publish) => publish.place.shard,
        Request::Command(command) => command.place.shard,
        Request::Enter(enter) => enter.place.shard,
        Request::Exit(exit) => exit.place.shard,
        Request::MembersComplete(stated) => stated.place.shard,
        Request::Query(query) => query.shard,
        Request::Revocations(copy) => copy.shard,
        Request::Skip(place) => place.shard,
        Request::Join(join) => join.shard,
        Request::Leave(leave) => leave.shard,
        Request::RestateEnd(end) => end.shard,
        Request::Inspect {
            question: Question::Channel { key } | Question::Latest { key },
            ..
        } if sharding.count > 0 => sharding.shard_of(key),
        Request::Inspect {
            question: Question::Shard { shard },
            ..
        } if shard.0 < sharding.count => *shard,
        Request::Inspect { .. }
        | Request::Map { .. }
        | Request::Repair(_)
        | Request::Renew(_)
        | Request::NoMembersExcept(_)
        | Request::ReadShared(_) => {
            return Route::Node;
        }
    })
}

/// The answer to a request for a shard that this node does not serve.
#[derive(Debug, PartialEq)]
pub enum Redirect {
    /// Send this answer.
    Answer(Reply),
    /// No answer: the request needs none, or this node has no map yet.
    Nothing,
    /// No answer: there is no such shard.
    Unroutable,
}

/// Answers with the owner that the map names.
pub fn elsewhere(map: &ShardMap, shard: ShardId, request: &Request) -> Redirect {
    if map.rows.is_empty() {
        return Redirect::Nothing;
    }
    let Some((owner, fence)) = map.owner(shard) else {
        return Redirect::Unroutable;
    };
    let refusal = Refusal::NotOwner {
        owner: owner.clone(),
        fence,
    };
    Redirect::Answer(match request {
        Request::Publish(publish) => published(shard, publish.place.sequence, refusal),
        Request::Command(command) => published(shard, command.place.sequence, refusal),
        Request::Skip(place) => published(shard, place.sequence, refusal),
        Request::Enter(enter) => published(shard, enter.place.sequence, refusal),
        Request::Exit(exit) => published(shard, exit.place.sequence, refusal),
        Request::MembersComplete(stated) => published(shard, stated.place.sequence, refusal),
        Request::Query(query) => Reply::Queried {
            id: query.id,
            result: Err(refusal),
        },
        Request::Join(join) => Reply::Joined {
            version: join.version,
            result: Err(refusal),
        },
        Request::Leave(leave) if leave.is_unanswered => return Redirect::Nothing,
        Request::Leave(leave) => Reply::Left {
            version: leave.version,
            result: Err(refusal),
        },
        // The gateway learns the owner from the map.
        Request::Revocations(_)
        | Request::RestateEnd(_)
        | Request::Map { .. }
        | Request::Inspect { .. }
        | Request::Repair(_)
        | Request::Renew(_)
        | Request::NoMembersExcept(_)
        | Request::ReadShared(_) => {
            return Redirect::Nothing;
        }
    })
}

fn published(shard: ShardId, sequence: u64, refusal: Refusal) -> Reply {
    Reply::Published {
        shard,
        sequence,
        result: Err(refusal),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::channel::ChannelKey;
    use proto::id::{ClusterUuid, Incarnation, NodeRef};
    use proto::message::SequenceNumber;
    use proto::shard::Fence;

    fn node(id: &str) -> NodeRef {
        NodeRef {
            id: id.parse().unwrap(),
            incarnation: Incarnation(1),
        }
    }

    fn skip(shard: u16) -> Request {
        Request::Skip(SequenceNumber {
            shard: ShardId(shard),
            fence: Fence(1),
            sequence: 4,
            low_mark: 4,
        })
    }

    #[test]
    fn requests_for_a_shard_go_to_its_worker_and_others_to_the_node() {
        let sharding = Sharding { seed: 7, count: 64 };
        let key = ChannelKey {
            app: "app".parse().unwrap(),
            channel: "c".parse().unwrap(),
        };
        let of_channel = Request::Inspect {
            id: 1,
            question: Question::Channel { key: key.clone() },
        };
        let of_node = Request::Inspect {
            id: 1,
            question: Question::Nodes,
        };
        for (shard, expected) in [
            (63, Route::Shard(ShardId(63))),
            // The node itself reports that there is no such shard.
            (64, Route::Node),
        ] {
            let shard = ShardId(shard);
            let question = Question::Shard { shard };
            let request = Request::Inspect { id: 1, question };
            assert_eq!(route(&sharding, &request), expected);
        }
        assert_eq!(route(&sharding, &skip(3)), Route::Shard(ShardId(3)));
        let shard = sharding.shard_of(&key);
        assert_eq!(route(&sharding, &of_channel), Route::Shard(shard));
        assert_eq!(route(&sharding, &of_node), Route::Node);
        assert_eq!(route(&sharding, &Request::Map { since: 0 }), Route::Node);
        let unknown = Sharding { seed: 0, count: 0 };
        assert_eq!(route(&unknown, &of_channel), Route::Node);
    }

    #[test]
    fn a_node_answers_with_the_owner_of_a_shard_if_it_knows_it() {
        let map = ShardMap::standalone(ClusterUuid(1), 0, node("a"));
        let refusal = Refusal::NotOwner {
            owner: node("a"),
            fence: Fence(1),
        };
        let answer = Redirect::Answer(published(ShardId(3), 4, refusal));
        assert_eq!(elsewhere(&map, ShardId(3), &skip(3)), answer);
        let outside = ShardId(1_024);
        assert_eq!(elsewhere(&map, outside, &skip(1_024)), Redirect::Unroutable);
        let none = ShardMap::unassigned(ClusterUuid(1), map.sharding);
        assert_eq!(elsewhere(&none, ShardId(3), &skip(3)), Redirect::Nothing);
    }
}
