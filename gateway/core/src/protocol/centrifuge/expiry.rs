//! The end of connections and subscriptions, and how clients or the backend extend them.

use std::time::Duration;

use proto::app::centrifuge::{Options, Settings};
use proto::channel::ChannelName;
use proto::outcome::Operation;
use proto::time::{Timestamp, UnixTime};

use super::codes::{disconnect, error, unsubscribe};
use super::messages::{Error, Lifetime, RefreshResult, Reply, SubRefreshRequest};
use super::questions::{Answer, Ask, Continuation, Failure, Found};
use super::refusal::{Cause, Rejection};
use super::requests::ProxyRequest;
use super::session::{Centrifuge, Wait};
use super::subscription::Origin;
use super::{Refusal, Terms};
use crate::access;
use crate::access::{Basis, DenyReason, Proof};
use crate::protocol::{Action, Context, RequestId};
use crate::token::Purpose;

/// The longest `ttl`. The timers of JavaScript end at about 25 days; SDKs know that.
const TTL_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
/// By how much an end is put off at a time, while its proxy fails.
const POSTPONED: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(super) enum Expiry {
    /// The client should show a new token at the first time, and must have by the second.
    ByClient(Timestamp, Timestamp),
    /// The proxy is asked at this time. Its failures have put the end off by so many seconds.
    ByProxy(Timestamp, u32),
    /// The proxy has been asked. The shell answers by its timeout.
    Asked(u32),
}

impl Expiry {
    pub(super) fn new(
        valid_for: Option<Duration>,
        has_proxy: bool,
        settings: &Settings,
        now: Timestamp,
    ) -> Option<Self> {
        let at = now + valid_for?;
        Some(if has_proxy {
            Self::ByProxy(at, 0)
        } else {
            Self::ByClient(at, at + settings.expiry_grace)
        })
    }

    /// A token of the app or an issuer opens channels only until it expires, as in the other protocols, so
    /// its client is asked early.
    fn without_grace(left: Duration, settings: &Settings, now: Timestamp) -> Self {
        let lead = settings.expiry_grace.min(left / 2);
        Self::ByClient(now + (left - lead), now + left)
    }

    /// `has_patterns`: whether the terms are those of a token of the app or an issuer.
    pub(super) fn of_subscription(
        terms: &Terms,
        has_patterns: bool,
        options: &Options,
        settings: &Settings,
        wall: UnixTime,
        now: Timestamp,
    ) -> Result<Option<Self>, Refusal> {
        match terms.valid_for(wall) {
            Some(Duration::ZERO) => Err(error::EXPIRED.into()),
            Some(left) if has_patterns => Ok(Some(Self::without_grace(left, settings, now))),
            valid_for => Ok(Self::new(
                valid_for,
                options.sub_refresh_proxy.is_some(),
                settings,
                now,
            )),
        }
    }

    pub(super) fn due(self) -> Timestamp {
        match self {
            Self::ByClient(_, at) | Self::ByProxy(at, _) => at,
            Self::Asked(_) => Timestamp(u64::MAX),
        }
    }

    /// When the proxy is asked.
    pub(super) fn asks_at(self) -> Option<Timestamp> {
        matches!(self, Self::ByProxy(..)).then(|| self.due())
    }

    /// The next attempt after a failure of the proxy. `None`: it has failed for too long.
    fn postponed(expiry: Option<Self>, settings: &Settings, now: Timestamp) -> Option<Self> {
        let Some(Self::Asked(secs)) = expiry else {
            return expiry;
        };
        let step = POSTPONED.min(
            settings
                .refresh_outage
                .saturating_sub(Duration::from_secs(secs.into())),
        );
        (!step.is_zero()).then(|| Self::ByProxy(now + step, secs + step.as_secs() as u32))
    }

    /// What the client learns. Python fails on a `ttl` of zero.
    pub(super) fn lifetime(expiry: Option<Self>, now: Timestamp) -> Lifetime {
        match expiry {
            Some(Self::ByClient(at, _)) => Lifetime {
                expires: true,
                ttl: at.since(now).min(TTL_MAX).as_secs_f64().ceil().max(1.0) as u32,
            },
            _ => Lifetime::default(),
        }
    }
}

impl Centrifuge {
    /// The end of the connection.
    pub(super) fn expiry_in(
        &self,
        valid_for: Option<Duration>,
        settings: &Settings,
        now: Timestamp,
    ) -> Option<Expiry> {
        let Some(left) = valid_for.filter(|_| self.grant().is_some()) else {
            return Expiry::new(valid_for, settings.refresh_proxy.is_some(), settings, now);
        };
        Some(Expiry::without_grace(left, settings, now))
    }

    pub(super) fn refresh(
        &mut self,
        id: RequestId,
        token: String,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if token.is_empty() {
            return Err(disconnect::BAD_REQUEST.into());
        }
        self.wait = Wait::Answer;
        self.ask(
            Ask::Token(Purpose::Connection, token),
            Continuation::Refresh,
            Some(id),
            context,
        );
        Ok(())
    }

    pub(super) fn check_expiry(
        &mut self,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if let Some(Expiry::ByProxy(at, secs)) = self.expiry
            && at <= context.now
        {
            let proxy = settings.refresh_proxy.as_ref();
            let proxy = proxy.ok_or(disconnect::CONNECTION_EXPIRED)?;
            self.expiry = Some(Expiry::Asked(secs));
            let question = self.ask_proxy(proxy, ProxyRequest::default(), context);
            self.ask(question, Continuation::Refresh, None, context);
        }
        Ok(())
    }

    /// A new token is verified, or the proxy has answered. `id`: the command with the token.
    pub(super) fn refreshed(
        &mut self,
        id: Option<RequestId>,
        answer: &Answer,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if id.is_some() {
            self.wait = Wait::Nothing;
        }
        let found = match &answer.result {
            Ok(found) => found,
            Err(Failure::Backend) => {
                if self.expiry.is_some() {
                    self.expiry = Some(
                        Expiry::postponed(self.expiry, settings, context.now)
                            .ok_or(disconnect::CONNECTION_EXPIRED)?,
                    );
                }
                return Ok(());
            }
            Err(Failure::Token(expired)) if expired.needs_new_token() => {
                return Err(Refusal::from(disconnect::CONNECTION_EXPIRED)
                    .caused_by(Cause::Token(expired.clone().into())));
            }
            Err(failure) => return Err(failure.refusal(disconnect::INVALID_TOKEN)),
        };
        let terms = found.terms().ok_or(disconnect::CONNECTION_EXPIRED)?;
        if let Found::Grant(_) = found {
            self.keep_grant(found);
            self.check_token(&terms, context)?;
        }
        self.extend(&terms, answer.now, settings, context)?;
        if let Some(id) = id {
            context.act(Action::Accept(Operation::SignIn));
            let Lifetime { expires, ttl } = Expiry::lifetime(self.expiry, context.now);
            self.reply(
                id,
                Reply {
                    refresh: Some(RefreshResult { expires, ttl }),
                    ..Reply::default()
                },
                context,
            );
        }
        Ok(())
    }

    /// Gives the connection a new end, or none.
    pub(super) fn extend(
        &mut self,
        terms: &Terms,
        wall: UnixTime,
        settings: &Settings,
        context: &Context<'_>,
    ) -> Result<(), Refusal> {
        let valid_for = terms.valid_for(wall);
        if terms.expired || valid_for == Some(Duration::ZERO) {
            return Err(disconnect::CONNECTION_EXPIRED.into());
        }
        self.take_terms(terms);
        self.expiry = self.expiry_in(valid_for, settings, context.now);
        Ok(())
    }

    /// A new token must have the same user, and ends what only the last one has allowed.
    fn check_token(&mut self, terms: &Terms, context: &mut Context<'_>) -> Result<(), Refusal> {
        if terms.user != *self.user {
            return Err(disconnect::INVALID_TOKEN.into());
        }
        let names: Vec<_> = terms.subscriptions().map(|(name, _)| name).collect();
        let is_withdrawn = |known: &super::subscription::Subscription| match known.origin {
            Origin::Terms => !names.iter().any(|name| *name == known.channel.as_str()),
            origin => {
                (origin == Origin::Wish || known.basis == Some(Basis::Token))
                    && self
                        .authorize(known.channel.as_str(), Proof::None, context)
                        .is_err()
            }
        };
        let withdrawn: Vec<_> = self
            .subscriptions
            .iter()
            .filter(|known| is_withdrawn(known))
            .map(|known| known.channel.clone())
            .collect();
        if names
            .iter()
            .any(|name| self.subscriptions.get(name).is_none())
        {
            return Err(disconnect::INSUFFICIENT_STATE.into());
        }
        for channel in withdrawn {
            self.end_subscription(
                &channel,
                unsubscribe::EXPIRED,
                disconnect::INSUFFICIENT_STATE,
                context,
            );
        }
        Ok(())
    }

    pub(super) fn refresh_subscription(
        &mut self,
        id: RequestId,
        request: SubRefreshRequest,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let subscription = self
            .subscriptions
            .authorized(&request.channel)
            .ok_or(DenyReason::NotSubscribed)?;
        if request.token.is_empty() {
            return Err(error::BAD_REQUEST.into());
        }
        let then =
            Continuation::RefreshSubscription(subscription.channel.clone(), subscription.number);
        self.wait = Wait::Answer;
        self.ask(
            Ask::Token(Purpose::Subscription, request.token),
            then,
            Some(id),
            context,
        );
        Ok(())
    }

    /// Ends or extends the subscriptions that are due.
    pub(super) fn check_subscriptions(&mut self, settings: &Settings, context: &mut Context<'_>) {
        let due = self
            .subscriptions
            .iter()
            .filter(|known| known.due().is_some_and(|due| due <= context.now));
        let due: Vec<_> = due
            .map(|known| {
                (
                    known.channel.clone(),
                    known.number,
                    known.pending.is_some(),
                    known.expiry,
                )
            })
            .collect();
        for (channel, number, is_pending, expiry) in due {
            let proxy = settings
                .options(&channel)
                .and_then(|(options, _)| options.sub_refresh_proxy.as_ref());
            match (expiry, proxy) {
                _ if is_pending => self.time_out(&channel, context),
                (Some(Expiry::ByProxy(_, secs)), Some(proxy)) => {
                    if let Some(subscription) = self.subscriptions.get_mut(&channel) {
                        subscription.expiry = Some(Expiry::Asked(secs));
                    }
                    let question = self.ask_proxy(
                        proxy,
                        ProxyRequest {
                            channel: channel.as_str(),
                            ..ProxyRequest::default()
                        },
                        context,
                    );
                    self.ask(
                        question,
                        Continuation::RefreshSubscription(channel, number),
                        None,
                        context,
                    );
                }
                _ => self.expire(&channel, context),
            }
        }
    }

    /// A new token of a subscription is verified, or the proxy has answered.
    pub(super) fn subscription_refreshed(
        &mut self,
        id: Option<RequestId>,
        channel: &ChannelName,
        number: u32,
        answer: &Answer,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if id.is_some() {
            self.wait = Wait::Nothing;
        }
        let options = access::options(settings, channel)?;
        let expiry = self
            .subscriptions
            .get(channel.as_str())
            .and_then(|known| known.expiry);
        let renewed = match &answer.result {
            Err(Failure::Backend) => match Expiry::postponed(expiry, settings, context.now) {
                None if expiry.is_some() => Err(error::EXPIRED.into()),
                later => Ok((later, Terms::default())),
            },
            // SDKs get another token, and the subscription keeps its end.
            Err(Failure::Token(expired)) if expired.needs_new_token() => {
                Err(Refusal::from(Error {
                    temporary: true,
                    ..error::TOKEN_EXPIRED.into()
                })
                .caused_by(Cause::Token(expired.clone().into())))
            }
            Err(failure) => Err(failure.refusal(disconnect::INVALID_TOKEN)),
            Ok(Found::Terms(terms)) if terms.as_ref().is_none_or(|terms| terms.expired) => {
                Err(error::EXPIRED.into())
            }
            Ok(found) => self.check_terms(channel, found).and_then(|terms| {
                let has_patterns = found.patterns().is_some();
                if has_patterns {
                    self.authorize_by(channel, found, context)?;
                }
                let expiry = Expiry::of_subscription(
                    &terms,
                    has_patterns,
                    options,
                    settings,
                    answer.now,
                    context.now,
                )?;
                Ok((expiry, terms))
            }),
        };
        let known = self
            .subscriptions
            .get_mut(channel)
            .filter(|known| known.number == number);
        match (renewed, known, id) {
            (_, None, None) => {}
            (_, None, Some(_)) => return Err(error::PERMISSION_DENIED.into()),
            (
                Err(Refusal {
                    rejection: Rejection::Error(_),
                    ..
                }),
                Some(_),
                None,
            ) => self.expire(channel, context),
            (Err(refusal), ..) => return Err(refusal),
            (Ok((expiry, terms)), Some(subscription), _) => {
                subscription.expiry = expiry;
                if let Ok(found @ Found::Grant(_)) = &answer.result {
                    subscription.grant = found.patterns().cloned();
                }
                if !terms.info().is_empty() {
                    subscription.info = terms.info().clone();
                }
                let reply = Reply {
                    sub_refresh: Some(Expiry::lifetime(expiry, context.now)),
                    ..Reply::default()
                };
                if let Some(id) = id {
                    context.act(Action::Accept(Operation::SignIn));
                    self.reply(id, reply, context);
                }
            }
        }
        Ok(())
    }

    fn expire(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        self.end_subscription(
            channel,
            unsubscribe::EXPIRED,
            disconnect::SUBSCRIPTION_EXPIRED,
            context,
        );
    }
}
