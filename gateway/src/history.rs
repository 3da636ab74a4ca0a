//! Shell: reads and clears histories, for all protocols.
//!
//! Equal reads [share](callers) a question to the owner.

use std::sync::Arc;
use std::time::Duration;

use prometheus::IntCounter;
use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::message::{CommandKind, HistoryPage, QueryAnswer, QueryKind, Read, ReadFrom};
use proto::position::Position;
use proto::rules::NamespaceRules;
use proto::time::UnixTime;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use crate::callers::{self, all_left};
use crate::core::access::{Authorization, Manage, ReadHistory, Subscribe};
use crate::core::history::Rewound;
use crate::core::work::Party;
use crate::rounds::Rounds;
use crate::work::{Reservation, SharedLedger};
use crate::{answers, mesh};

/// The pause before a worker learns of a failure, because it asks again at once.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The way to the histories. Clones share their questions.
#[derive(Debug, Clone)]
pub(crate) struct Histories {
    mesh: mesh::Handle,
    namespace_rules: watch::Receiver<Arc<NamespaceRules>>,
    /// Counts the questions to owners.
    reads: IntCounter,
    pages: Arc<Callers<HistoryPage>>,
    rewinds: Arc<Callers<Rewound>>,
    answers: SharedLedger,
    rounds: Rounds,
}

/// The room of a page is free when the last caller has taken it. A busy worker can take long for that.
type Callers<T> = callers::Callers<Read, (Result<Arc<T>, ErrorCode>, Arc<Reservation>)>;

impl Histories {
    pub(crate) fn new(
        mesh: mesh::Handle,
        namespace_rules: watch::Receiver<Arc<NamespaceRules>>,
        reads: IntCounter,
        answers: SharedLedger,
        rounds: Rounds,
    ) -> Self {
        Self {
            rounds,
            answers,
            mesh,
            namespace_rules,
            reads,
            pages: Arc::default(),
            rewinds: Arc::default(),
        }
    }

    /// Reads a page. The caller has reserved its room.
    pub(crate) async fn read(
        &self,
        authorization: &Authorization<ReadHistory>,
        from: ReadFrom,
        limit: u16,
    ) -> Result<Arc<HistoryPage>, ErrorCode> {
        let (key, namespace_rules) = (
            authorization.key(),
            Arc::clone(&self.namespace_rules.borrow()),
        );
        let page = self.page(key, from, limit).await?;
        // The right was decided under the earlier rules. A repetition decides it again.
        let is_hidden = self
            .namespace_rules
            .borrow()
            .hides_more_than(&namespace_rules, key);
        (!is_hidden).then_some(page).ok_or(ErrorCode::Unavailable)
    }

    /// Reads a page of what a subscriber has missed. The caller has reserved its room.
    pub(crate) async fn missed(
        &self,
        authorization: &Authorization<Subscribe>,
        from: ReadFrom,
    ) -> Result<Arc<HistoryPage>, ErrorCode> {
        self.page(authorization.key(), from, proto::message::PAGE_MESSAGES_MAX)
            .await
    }

    /// The position of a channel, which each right to that channel includes.
    pub(crate) async fn position<A>(
        &self,
        authorization: &Authorization<A>,
    ) -> Result<Position, ErrorCode> {
        Ok(self
            .page(authorization.key(), ReadFrom::Newest, 0)
            .await?
            .position)
    }

    async fn page(
        &self,
        key: &ChannelKey,
        from: ReadFrom,
        limit: u16,
    ) -> Result<Arc<HistoryPage>, ErrorCode> {
        let read = Read {
            key: key.clone(),
            from,
            limit,
        };
        self.ask(&self.pages, read, false, |_, _, page| page).await
    }

    /// Reads the page of a rewind.
    pub(crate) async fn rewind(&self, read: Read) -> Result<Arc<Rewound>, ErrorCode> {
        let prepare = |namespace_rules: &NamespaceRules, read: &Read, page: HistoryPage| {
            Rewound::new(read, &page, &namespace_rules.rules(&read.key))
        };
        let rewound = self.ask(&self.rewinds, read, true, prepare).await;
        if matches!(rewound, Err(code) if code != ErrorCode::UpgradePending) {
            sleep(RETRY_PAUSE).await;
        }
        rewound
    }

    /// Clears a history. Returns the position of the channel.
    pub(crate) async fn clear(
        &self,
        authorization: Authorization<Manage>,
    ) -> Result<Position, ErrorCode> {
        let order = authorization.order(CommandKind::ClearHistory, UnixTime::now());
        Ok(self.mesh.publish(order).await?.position)
    }

    async fn ask<T: Send + Sync + 'static>(
        &self,
        callers: &Arc<Callers<T>>,
        read: Read,
        is_rewind: bool,
        prepare: fn(&NamespaceRules, &Read, HistoryPage) -> T,
    ) -> Result<Arc<T>, ErrorCode> {
        let (caller, answer) = oneshot::channel();
        if callers.insert(read.clone(), caller) {
            let (histories, callers) = (self.clone(), Arc::clone(callers));
            // A task, because the first caller may leave.
            tokio::spawn(async move {
                histories.rounds.gather(&read.key).await;
                while let Some(mut waiting) = callers.take(&read) {
                    // A crowd shares the page of a rewind, and its room. Other callers have reserved theirs.
                    let mut room = histories.answers.reservation(&read.key.app, Party::Clients);
                    let has_room = tokio::select! {
                        biased;
                        () = all_left(&mut waiting) => continue,
                        reserved = answers::reserve_page(&mut room), if is_rewind => reserved.is_ok(),
                        () = std::future::ready(()), if !is_rewind => true,
                    };
                    let page = if has_room {
                        histories.reads.inc();
                        histories
                            .mesh
                            .query(None, QueryKind::Read(read.clone()))
                            .await
                    } else {
                        Err(ErrorCode::Overloaded)
                    };
                    let result = page.and_then(|answer| match answer {
                        QueryAnswer::History(page) => {
                            let namespace_rules = Arc::clone(&histories.namespace_rules.borrow());
                            Ok(Arc::new(prepare(&namespace_rules, &read, page)))
                        }
                        _ => Err(ErrorCode::Unavailable),
                    });
                    let answer = (result, Arc::new(room));
                    for caller in waiting {
                        let _ = caller.send(answer.clone());
                    }
                    drop(answer);
                    if is_rewind {
                        sleep(callers::PAUSE).await;
                    }
                }
            });
        }
        answer
            .await
            .map_or(Err(ErrorCode::Unavailable), |(page, _)| page)
    }
}
