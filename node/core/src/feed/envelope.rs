//! The former place of [`Message`] and its parser.

pub use super::Message;

impl Message {
    /// Reads an envelope.
    ///
    /// # Errors
    /// The reason, as metrics name it.
    pub fn parse(bytes: &[u8], received_at: proto::time::UnixTime) -> Result<Self, &'static str> {
        let proto::mastodon::Envelope { event, payload } = proto::mastodon::Envelope::parse(bytes)?;
        Ok(Self {
            event,
            payload,
            received_at,
        })
    }
}
