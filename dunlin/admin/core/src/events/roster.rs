//! The gateways that have sent a [notice](crate::events::notices), as a node knows them. It tells a
//! start, a stop and a crash apart, and knows how many clients each one concerns.

use std::collections::BTreeMap;

use proto::id::{GatewayId, GatewayRef};

use crate::wire::entry::{EventDetails, GatewayEvent};
use crate::wire::messages::GatewayNotice;

/// Most gateways. Beyond it, those that have ended are forgotten.
const GATEWAYS_MAX: usize = 4_096;

/// The last notice of each gateway, and whether the gateway has ended since.
#[derive(Debug, Default)]
pub struct Roster(BTreeMap<GatewayId, (GatewayNotice, bool)>);

impl Roster {
    /// Takes a notice, and returns what has happened.
    pub fn receive(&mut self, notice: GatewayNotice) -> Vec<EventDetails> {
        let known = self.0.get(&notice.gateway.id);
        let mut news = Vec::new();
        match known {
            Some((last, has_ended)) if last.gateway == notice.gateway => {
                if last.stops || *has_ended && last.rebirths == notice.rebirths {
                    return news;
                }
                if *has_ended {
                    news.push(notice.event(GatewayEvent::Returned));
                }
            }
            other => {
                // It was started again before the cluster could notice its silence.
                let replaced = other.filter(|(_, has_ended)| !has_ended);
                news.extend(replaced.map(|(last, _)| last.event(GatewayEvent::Failed)));
                news.extend(notice.is_new.then(|| notice.event(GatewayEvent::Started)));
            }
        }
        news.extend(notice.stops.then(|| notice.event(GatewayEvent::Stopped)));
        if self.0.len() >= GATEWAYS_MAX {
            self.0.retain(|_, (_, has_ended)| !*has_ended);
        }
        if self.0.len() < GATEWAYS_MAX || self.0.contains_key(&notice.gateway.id) {
            let stops = notice.stops;
            self.0.insert(notice.gateway.id.clone(), (notice, stops));
        }
        news
    }

    pub fn knows(&self, gateway: &GatewayId) -> bool {
        self.0.contains_key(gateway)
    }

    /// Whether the last notice of a gateway has announced its stop.
    pub fn stops(&self, gateway: &GatewayId) -> bool {
        self.0.get(gateway).is_some_and(|(last, _)| last.stops)
    }

    /// The cluster has declared a gateway dead. Returns the event, unless there is one already.
    pub fn declare_dead(&mut self, gone: GatewayRef) -> Option<EventDetails> {
        let Some((last, has_ended)) = self.0.get_mut(&gone.id) else {
            return Some(EventDetails::GatewayGone(gone.id));
        };
        let is_over = gone.incarnation.0 < last.gateway.incarnation.0.saturating_add(last.rebirths);
        (!is_over && !std::mem::replace(has_ended, true)).then(|| last.event(GatewayEvent::Failed))
    }
}

#[cfg(test)]
mod tests {
    use super::GatewayEvent::{Failed, Returned, Started, Stopped};
    use super::*;
    use crate::world::notice;

    fn of(incarnation: u64) -> GatewayNotice {
        notice("g1", incarnation, 7).gateway.unwrap()
    }

    fn kinds(news: impl IntoIterator<Item = EventDetails>) -> Vec<GatewayEvent> {
        let kind = |what| match what {
            EventDetails::Gateway { event, .. } => event,
            other => panic!("{other:?}"),
        };
        news.into_iter().map(kind).collect()
    }

    #[test]
    fn a_stop_is_recorded_once_and_is_no_failure() {
        let mut roster = Roster::default();
        assert_eq!(kinds(roster.receive(of(10))), [Started]);
        assert_eq!(kinds(roster.receive(of(10))), []);
        let stops = GatewayNotice {
            stops: true,
            ..of(10)
        };
        assert_eq!(kinds(roster.receive(stops.clone())), [Stopped]);
        assert_eq!(kinds(roster.receive(stops)), []);
        assert_eq!(roster.declare_dead(of(10).gateway), None);
        assert_eq!(kinds(roster.receive(of(20))), [Started]);
    }

    #[test]
    fn a_crash_is_recorded_whether_the_silence_or_the_next_start_shows_it() {
        let mut roster = Roster::default();
        roster.receive(of(10));
        assert_eq!(kinds(roster.receive(of(20))), [Failed, Started]);
        assert_eq!(roster.declare_dead(of(10).gateway), None);
        assert_eq!(kinds(roster.declare_dead(of(20).gateway)), [Failed]);
        assert_eq!(kinds(roster.receive(of(30))), [Started]);
    }

    #[test]
    fn a_gateway_that_was_only_cut_off_returns() {
        let mut roster = Roster::default();
        roster.receive(of(10));
        assert_eq!(kinds(roster.declare_dead(of(10).gateway)), [Failed]);
        assert_eq!(kinds(roster.receive(of(10))), []);
        let reborn = GatewayNotice {
            rebirths: 1,
            ..of(10)
        };
        assert_eq!(kinds(roster.receive(reborn)), [Returned]);
    }

    #[test]
    fn the_end_of_a_gateway_without_notices_is_not_explained() {
        let gone = of(10).gateway;
        let what = EventDetails::GatewayGone(gone.id.clone());
        assert_eq!(Roster::default().declare_dead(gone), Some(what));
    }
}
