//! Which master the sentinels name.
//!
//! Each sentinel has its own task and keeps its connection, so one that hangs delays nothing.
//! They may disagree, during a failover or when one is cut off. The majority of those that
//! answer decides, and a master that works is kept while none answers.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use redis::cmd;
use runtime::conditions::{self, of_nodes};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::address::{Address, Place, Server};
use super::link::{Error, Link, OPENING, Role, within};

/// How often each sentinel is asked.
const PERIOD: Duration = Duration::from_millis(500);

/// The last answer of a sentinel. `None` until its first attempt has ended.
type Answer = Option<Result<Place, String>>;

/// The tasks end with the last clone.
#[derive(Clone)]
pub(super) struct Sentinels {
    answers: watch::Receiver<Vec<Answer>>,
    _tasks: Arc<JoinSet<()>>,
}

impl Sentinels {
    /// `None`: the address has no sentinels.
    pub(super) fn start(address: &Address) -> Option<Self> {
        let (sender, answers) = watch::channel(vec![None; address.sentinels.len()]);
        let mut tasks = JoinSet::new();
        for (index, sentinel) in address.sentinels.iter().enumerate() {
            let sender = sender.clone();
            let report = move |answer| sender.send_modify(|all| all[index] = Some(answer));
            tasks.spawn(follow(sentinel.clone(), address.master.clone(), report));
        }
        (!tasks.is_empty()).then(|| Self {
            answers,
            _tasks: Arc::new(tasks),
        })
    }

    /// Waits for the first answer. Returns at least one place, the most often named first.
    pub(super) async fn masters(&mut self) -> Result<Vec<Place>, Error> {
        let is_known =
            |all: &Vec<Answer>| named(all).next().is_some() || all.iter().all(Option::is_some);
        let answers = self
            .answers
            .wait_for(is_known)
            .await
            .map_err(|_| Error::Closed)?;
        let masters = ranked(&answers);
        if masters.is_empty() {
            let reasons: Vec<String> = answers
                .iter()
                .filter_map(|answer| answer.clone()?.err())
                .collect();
            return Err(Error::Failed(reasons.join("; ")));
        }
        Ok(masters)
    }

    /// Returns when more sentinels name another master than `current`. `useless` are places
    /// that have been tried in vain.
    pub(super) async fn replaced(mut self, current: Place, useless: Vec<Place>) -> Error {
        let is_replaced = self
            .answers
            .wait_for(|all| is_outvoted(all, &current, &useless));
        // The tasks that hold the sender do not end before `self`.
        let _ = is_replaced.await;
        Error::Failed("the sentinels name another master".into())
    }
}

async fn follow(sentinel: Server, master: String, report: impl Fn(Result<Place, String>)) {
    let place = sentinel.place.to_string();
    loop {
        let asked: Result<Infallible, Error> = async {
            let mut link = Link::open_as(Role::Sentinel, &sentinel).await?;
            loop {
                report(Ok(ask(&mut link, &master).await?));
                conditions::clear(of_nodes::SENTINEL_FAILS, &place);
                sleep(PERIOD).await;
            }
        }
        .await;
        let Err(why) = asked;
        conditions::raise(of_nodes::SENTINEL_FAILS, &place, &why);
        report(Err(format!("sentinel {place}: {why}")));
        sleep(PERIOD).await;
    }
}

async fn ask(link: &mut Link, master: &str) -> Result<Place, Error> {
    let mut question = cmd("SENTINEL");
    question.arg("get-master-addr-by-name").arg(master);
    match within(OPENING, link.ask(&question)).await? {
        Some((host, port)) => Ok(Place::Tcp(host, port)),
        None => Err(Error::Failed(
            "it does not know the name in REDIS_SENTINEL_MASTER".into(),
        )),
    }
}

fn named(answers: &[Answer]) -> impl Iterator<Item = &Place> {
    answers.iter().flatten().flatten()
}

fn votes(answers: &[Answer], place: &Place) -> usize {
    named(answers).filter(|named| *named == place).count()
}

/// With equal votes, the order of the sentinels decides.
fn ranked(answers: &[Answer]) -> Vec<Place> {
    let mut places = Vec::new();
    for place in named(answers) {
        if !places.contains(place) {
            places.push(place.clone());
        }
    }
    places.sort_by_key(|place| Reverse(votes(answers, place)));
    places
}

fn is_outvoted(answers: &[Answer], current: &Place, useless: &[Place]) -> bool {
    named(answers)
        .any(|place| !useless.contains(place) && votes(answers, place) > votes(answers, current))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(name: char) -> Place {
        Place::Tcp(name.into(), 1)
    }

    /// One letter for each sentinel. `!` has failed, and `?` has not answered yet.
    fn answers(letters: &str) -> Vec<Answer> {
        let answer = |letter| match letter {
            '?' => None,
            '!' => Some(Err(String::new())),
            name => Some(Ok(place(name))),
        };
        letters.chars().map(answer).collect()
    }

    #[test]
    fn the_master_that_most_sentinels_name_is_tried_first() {
        assert_eq!(ranked(&answers("abb")), [place('b'), place('a')]);
        assert_eq!(ranked(&answers("?ab!")), [place('a'), place('b')]);
    }

    #[test]
    fn a_master_is_kept_until_more_sentinels_name_another() {
        for (letters, expected) in [
            ("!?!", false),
            ("baa", false),
            ("b!a", false),
            ("abb", true),
            ("!?b", true),
            ("axx", false),
        ] {
            let is_left = is_outvoted(&answers(letters), &place('a'), &[place('x')]);
            assert_eq!(is_left, expected, "{letters}");
        }
    }
}
