//! Shell: asks the node questions for its own admin address.

use std::time::Duration;

use proto::inspection::{Answer, Question};
use tokio::sync::{mpsc, oneshot, watch};

use crate::core::cluster::gateways::connections::{Figures, Missing};
use crate::webhooks;

/// Most questions in the queue. Further callers wait.
pub(crate) const MAILBOX: usize = 64;
/// How long an answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A question and the channel for its answer.
pub(crate) type Mail = (Question, oneshot::Sender<Answer>);

/// Answers questions about a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Inspector {
    mailbox: mpsc::Sender<Mail>,
    jobs: webhooks::Mailbox,
    connections: watch::Receiver<Result<Figures, Missing>>,
}

impl Inspector {
    pub(crate) fn new(
        mailbox: mpsc::Sender<Mail>,
        jobs: webhooks::Mailbox,
        connections: watch::Receiver<Result<Figures, Missing>>,
    ) -> Self {
        Self {
            mailbox,
            jobs,
            connections,
        }
    }

    /// The clients of the whole cluster, at the last tick.
    ///
    /// # Errors
    /// [`Missing`].
    pub fn connections(&self) -> Result<Figures, Missing> {
        self.connections.borrow().clone()
    }

    /// Answers within 2 s, if necessary with [`Answer::Unavailable`].
    pub async fn ask(&self, question: Question) -> Answer {
        let (answer, answered) = oneshot::channel();
        let asked = async {
            // If the node has stopped, the question is dropped, which is an answer too.
            match question {
                Question::Jobs { action, filter } => drop(
                    self.jobs
                        .send(webhooks::Mail::Operate(action, *filter, answer)),
                ),
                question => drop(self.mailbox.send((question, answer)).await),
            }
            answered.await
        };
        match tokio::time::timeout(ANSWER_TIMEOUT, asked).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Answer::Unavailable("the node is shutting down".into()),
            Err(_) => Answer::Unavailable("the node did not answer in time".into()),
        }
    }
}
