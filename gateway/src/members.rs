//! Shell: asks owners about the members of channels, for all protocols.
//!
//! Equal questions [share](callers) the answer. For a list that is its encoded form, with one room for
//! all callers. So the owner's work does not grow with the viewers of a channel.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::{ChannelCounts, QueryAnswer, QueryKind};
use proto::presence::{Member, MembersPage};
use tokio::sync::oneshot;

use crate::answers::AnswerRoom;
use crate::callers::{self, all_left};
use crate::core::work::Party;
use crate::mesh;
use crate::rounds::Rounds;
use crate::work::{NoRoom, SharedLedger};

/// The memory of a member in an answer, without its user.
const MEMBER_BYTES: usize = 32;

type Callers<Q, T> = callers::Callers<Q, Result<T, Unanswered>>;

/// The way to the members. Clones share their questions.
#[derive(Debug, Clone)]
pub(crate) struct Members {
    mesh: mesh::Handle,
    answers: SharedLedger,
    numbers: Arc<Callers<QueryKind, QueryAnswer>>,
    lists: Arc<Callers<List, Bytes>>,
    pub(crate) rounds: Rounds,
}

/// What callers must agree on to share a list.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct List {
    pub(crate) key: ChannelKey,
    pub(crate) party: Party,
    /// Names the encoder.
    pub(crate) encoding: &'static str,
    /// Most members.
    pub(crate) most: Option<usize>,
}

/// Why a question has no answer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unanswered {
    Owner(ErrorCode),
    NoRoom(NoRoom),
}

impl From<ErrorCode> for Unanswered {
    fn from(code: ErrorCode) -> Self {
        Self::Owner(code)
    }
}

impl From<NoRoom> for Unanswered {
    fn from(no_room: NoRoom) -> Self {
        Self::NoRoom(no_room)
    }
}

impl Members {
    pub(crate) fn new(mesh: mesh::Handle, answers: SharedLedger, rounds: Rounds) -> Self {
        Self {
            mesh,
            answers,
            numbers: Arc::default(),
            lists: Arc::default(),
            rounds,
        }
    }

    /// The numbers of a channel's users and subscribers.
    pub(crate) async fn counts(&self, key: &ChannelKey) -> Result<ChannelCounts, Unanswered> {
        match self
            .number(key, QueryKind::Channel { key: key.clone() })
            .await?
        {
            QueryAnswer::Channel(counts) => Ok(counts),
            _ => Err(ErrorCode::Unavailable.into()),
        }
    }

    /// The number of a channel's listed connections.
    pub(crate) async fn connections(&self, key: &ChannelKey) -> Result<u32, Unanswered> {
        let (gateway, number) = (u64::MAX, u64::MAX);
        let after = Some(ConnectionId { gateway, number });
        let beyond_all = QueryKind::Members {
            key: key.clone(),
            after,
        };
        Ok(page_of(self.number(key, beyond_all).await?)?.count)
    }

    /// The listed connections of a channel, encoded.
    pub(crate) async fn list(
        &self,
        list: List,
        encode: fn(&List, Vec<Member>) -> Vec<u8>,
    ) -> Result<Bytes, Unanswered> {
        let read = move |this: Self, list: List| async move {
            let mut room = AnswerRoom::new(&this.answers, &list.key.app, list.party);
            let (mut all, most) = (Vec::<Member>::new(), list.most.unwrap_or(usize::MAX));
            let mut has_more = true;
            while has_more && all.len() < most {
                room.reserve_page().await?;
                let (key, after) = (list.key.clone(), all.last().map(|last| last.connection));
                let page = page_of(
                    this.mesh
                        .query(None, QueryKind::Members { key, after })
                        .await?,
                )?;
                let sizes = page.members.iter().map(|it| it.user.bytes() + MEMBER_BYTES);
                room.add(sizes.sum()).await?;
                has_more = page.has_more && !page.members.is_empty();
                all.extend(page.members);
            }
            all.truncate(most);
            Ok(room.encode(move || encode(&list, all)).await)
        };
        self.share(&self.lists, list.key.clone(), list, read).await
    }

    /// The ids of a channel's listed users, and whether these are all its members, encoded.
    pub(crate) async fn users(
        &self,
        list: List,
        encode: fn(Vec<Arc<str>>, bool) -> Vec<u8>,
    ) -> Result<Bytes, Unanswered> {
        let read = move |this: Self, List { key, party, .. }| async move {
            let mut room = AnswerRoom::new(&this.answers, &key.app, party);
            let mut ids = Vec::new();
            let is_complete = loop {
                room.reserve_page().await?;
                let (key, after) = (key.clone(), ids.last().cloned());
                let QueryAnswer::Roster(page) = this
                    .mesh
                    .query(None, QueryKind::Roster { key, after })
                    .await?
                else {
                    return Err(ErrorCode::Unavailable.into());
                };
                let sizes = page.users.iter().map(|it| it.id.len() + size_of_val(it));
                room.add(sizes.sum()).await?;
                let has_more = page.more && !page.users.is_empty();
                ids.extend(page.users.into_iter().map(|user| user.id));
                if !has_more {
                    break page.complete;
                }
            };
            let is_complete = is_complete && this.counts(&key).await?.counted == 0;
            Ok(room.encode(move || encode(ids, is_complete)).await)
        };
        self.share(&self.lists, list.key.clone(), list, read).await
    }

    async fn number(&self, key: &ChannelKey, what: QueryKind) -> Result<QueryAnswer, Unanswered> {
        let ask = |this: Self, what| async move { Ok(this.mesh.query(None, what).await?) };
        self.share(&self.numbers, key.clone(), what, ask).await
    }

    async fn share<Q, T, F>(
        &self,
        callers: &Arc<Callers<Q, T>>,
        key: ChannelKey,
        question: Q,
        ask: impl Fn(Self, Q) -> F + Send + 'static,
    ) -> Result<T, Unanswered>
    where
        Q: Clone + Eq + Hash + Send + Sync + 'static,
        T: Clone + Send + 'static,
        F: Future<Output = Result<T, Unanswered>> + Send,
    {
        let (caller, answer) = oneshot::channel();
        if callers.insert(question.clone(), caller) {
            let (this, callers) = (self.clone(), Arc::clone(callers));
            // A task, because the first caller may leave.
            tokio::spawn(async move {
                this.rounds.gather(&key).await;
                while let Some(mut waiting) = callers.take(&question) {
                    let result = tokio::select! {
                        biased;
                        () = all_left(&mut waiting) => continue,
                        result = ask(this.clone(), question.clone()) => result,
                    };
                    // A backend that asks in turn must not slow down.
                    let is_crowd = waiting.len() > 1;
                    for caller in waiting {
                        let _ = caller.send(result.clone());
                    }
                    drop(result);
                    if is_crowd {
                        tokio::time::sleep(callers::PAUSE).await;
                    }
                }
            });
        }
        answer.await.unwrap_or(Err(ErrorCode::Unavailable.into()))
    }
}

fn page_of(answer: QueryAnswer) -> Result<MembersPage, ErrorCode> {
    match answer {
        QueryAnswer::Members(page) => Ok(page),
        _ => Err(ErrorCode::Unavailable),
    }
}
