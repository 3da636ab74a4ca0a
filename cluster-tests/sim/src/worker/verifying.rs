//! Verifies the tokens of sessions, as the shell does. The boot-time clock serves as the wall clock,
//! except for the tokens of visitors.

use std::sync::Arc;
use std::time::Duration;

use gateway_core::protocol::Opaque;
use gateway_core::protocol::centrifuge::questions::{Answer, Ask, Failure, Found, Question};
use gateway_core::token::{self, Verified, Verify};
use proto::app::App;
use proto::time::{Timestamp, UnixTime};

use crate::client::visitor;
use crate::clock::Moment;
use crate::mistakes::Mistake;

/// The answer to a question. `None`: the question is not about a token.
pub(super) fn answer(
    now: Timestamp,
    moment: Moment,
    question: &Opaque,
    mistake: Option<Mistake>,
) -> Option<Opaque> {
    let time = |app: &App| match app.revocable_for {
        Some(_) => visitor::time(moment),
        None => UnixTime(now.0 * 1_000),
    };
    let verify = |purpose, app, token| -> Verified {
        let mut grant = token::verify_for(purpose, app, &|_| None, token, time(app))?;
        if mistake == Some(Mistake::ExpiryWithLeeway) {
            grant.valid_for += Duration::from_secs(token::SKEW_SECS);
        }
        Ok(Arc::new(grant))
    };
    if let Some(Verify {
        app,
        token,
        purpose,
    }) = question.get()
    {
        return Some(Opaque::new(verify(*purpose, app, token)));
    }
    let Question {
        app,
        ask: Ask::Token(purpose, token),
        ..
    } = question.get()?
    else {
        return None;
    };
    let result = verify(*purpose, app, token)
        .map(Found::Grant)
        .map_err(Failure::Token);
    let now = time(app);
    Some(Opaque::new(Answer { now, result }))
}
