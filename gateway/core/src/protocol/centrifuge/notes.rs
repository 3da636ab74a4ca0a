//! Refusals of the Centrifuge protocol, for operators.

use proto::console::Operation;

use super::codes::Refusal;
use crate::protocol::Context;

impl Refusal {
    pub(super) fn note_subscribe(&self, channel: &str, context: &mut Context<'_>) {
        self.note(Operation::Subscribe, Some(channel), context);
    }

    /// Notes the words and the code that the client gets.
    pub(super) fn note(
        &self,
        operation: Operation,
        channel: Option<&str>,
        context: &mut Context<'_>,
    ) {
        let message = match self {
            Self::Error(error) => format!("{} ({})", error.message, error.code),
            Self::Disconnect(end) => format!("{} ({})", end.reason, end.code),
        };
        context.note_refusal(operation, channel, self.outcome().reason, &message);
    }
}
