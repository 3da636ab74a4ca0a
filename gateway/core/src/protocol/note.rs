//! What only a session knows, for the record and the traces that operators read.

use proto::channel::ChannelName;
use proto::outcome::CallerId;

use super::{Action, Context};

/// It changes nothing for the client.
#[derive(Debug, Clone, PartialEq)]
pub enum Note {
    /// The name and the version of its library.
    Library(String),
    /// The client has shown this token.
    Token(CallerId),
    /// The client has sent something that is no request, and gets this message.
    Malformed(String),
    /// The client has asked for something that is accepted, but does not do what it probably expects.
    NoEffect(&'static str),
    /// The next unsubscribe of this channel is the server's decision, for this reason.
    Revocation(ChannelName, &'static str),
    /// The next unsubscribe of this channel tells the client of a gap, with this text.
    Gap(ChannelName, &'static str),
}

impl Context<'_> {
    /// Passes a note to the worker.
    pub fn note(&mut self, note: Note) {
        self.act(Action::Note(note));
    }

    /// Notes a token before it is verified, so that status can tell one client from many.
    pub fn note_token(&mut self, token: &str) {
        self.note(Note::Token(CallerId::of_token(token)));
    }

    /// Notes what the client says about itself.
    pub fn note_library(&mut self, name: &str, version: &str) {
        self.note(Note::Library(format!("{name} {version}")));
    }
}
