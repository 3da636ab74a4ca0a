//! A session that panics ends its own connection, and nothing else.

use proto::channel::ChannelName;

use super::*;
use crate::protocol::{
    Acknowledgement, Action, Activity, Close, Context, Farewell, Opaque, Profile, Subscription,
};

const METHODS: [&str; 15] = [
    "profile",
    "protocol",
    "withholds",
    "open",
    "receive",
    "is_waiting",
    "notify",
    "acknowledge",
    "filter",
    "due",
    "tick",
    "expires_at",
    "resumes",
    "farewell",
    "end",
];

/// Panics in the method with this name. It subscribes with a filter, and asks its shell once.
#[derive(Debug)]
struct Faulty(&'static str);

impl Faulty {
    fn enter(&self, method: &str) {
        assert_ne!(self.0, method, "planted");
    }

    /// An action that must not take effect if the same call panics.
    fn report(&self, method: &'static str, context: &mut Context<'_>) {
        context.act(Action::Report(Opaque::new(method)));
        self.enter(method);
    }
}

impl Session for Faulty {
    fn profile(&self) -> Profile {
        self.enter("profile");
        Profile::WEBSOCKET
    }

    fn protocol(&self) -> &'static str {
        self.enter("protocol");
        "faulty"
    }

    fn withholds(&self, _: &ChannelName) -> bool {
        self.enter("withholds");
        true
    }

    fn open(&mut self, context: &mut Context<'_>) {
        context.act(Action::Subscribe(Subscription {
            is_filtered: true,
            ..Subscription::new(allowed("room"), pusher::PLAIN)
        }));
        let (question, request) = (Opaque::new(()), None);
        context.act(Action::Lookup {
            question,
            request,
            work: Default::default(),
        });
        // Held input reaches the session from the tasks of the worker.
        context.act(Action::Receive(Bytes::from_static(b"held")));
        self.report("open", context);
    }

    fn receive<'f>(&mut self, _: Frame<'f>, context: &mut Context<'_>) -> Option<Frame<'f>> {
        self.report("receive", context);
        None
    }

    fn is_waiting(&self) -> bool {
        self.enter("is_waiting");
        false
    }

    fn notify(&mut self, _: Notice<'_>, context: &mut Context<'_>) {
        self.report("notify", context);
    }

    fn acknowledge(
        &mut self,
        _: Acknowledgement<'_>,
        _: &[Arc<Broadcast>],
        context: &mut Context<'_>,
    ) -> usize {
        self.report("acknowledge", context);
        0
    }

    fn filter(&mut self, _: &Broadcast, context: &mut Context<'_>) {
        self.report("filter", context);
    }

    fn due(&self, _: &Activity) -> Duration {
        self.enter("due");
        Duration::from_secs(1)
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        self.report("tick", context);
    }

    fn expires_at(&self, _: Timestamp) -> Option<Timestamp> {
        self.enter("expires_at");
        None
    }

    fn resumes(&self) -> bool {
        self.enter("resumes");
        true
    }

    fn farewell(&self, _: &Close) -> Farewell {
        self.enter("farewell");
        Farewell::Stream(Bytes::new())
    }

    fn end(self: Box<Self>) -> Vec<Opaque> {
        self.enter("end");
        Vec::new()
    }
}

fn lookups(bench: &Bench) -> Vec<Lookup> {
    let lookups = bench.effects.iter().filter_map(|effect| match effect {
        Effect::Lookup(lookup) => Some(lookup.clone()),
        _ => None,
    });
    lookups.collect()
}

fn panics(bench: &Bench) -> usize {
    let effects = bench.effects.iter();
    effects
        .filter(|effect| **effect == Effect::Count(Count::Panicked))
        .count()
}

#[test]
fn a_panic_in_any_method_closes_one_connection_and_is_counted() {
    for method in METHODS.into_iter().chain(["none"]) {
        let mut bench = Bench::new(Slow::Disconnect);
        let (faulty, _) = bench.admit(app(), Box::new(Faulty(method)));
        bench.attach_all(NOW);
        let (_, socket) = bench.subscriber();
        for lookup in lookups(&bench) {
            let answer = Input::Answer(lookup, Opaque::new(()));
            bench.worker.handle(NOW, answer, &mut bench.effects);
        }
        bench.publish(1, "data");
        bench.run();
        bench.tick(NOW + Duration::from_secs(2));
        let Worker { clients, .. } = &mut bench.worker;
        // The queries of operators and of moves, whose callers cannot close a connection.
        if let Some(open) = clients.open_mut(faulty) {
            let session = &open.session;
            session.protocol();
            session.withholds(&key().channel);
            session.expires_at(NOW);
            session.resumes();
        }
        bench.worker.flush(&mut bench.effects);
        assert!(
            socket.take(usize::MAX).contains(r#""event":"e""#),
            "{method}"
        );

        let open = bench.worker.clients.staying().count();
        let is_spared = ["farewell", "end", "none"].contains(&method);
        assert_eq!(open, 1 + usize::from(is_spared), "{method}");
        (bench.worker).leave_now(NOW, CloseReason::GoingAway, &mut bench.effects);
        assert_eq!(panics(&bench), usize::from(method != "none"), "{method}");
        assert_eq!(bench.worker.subscriptions(), 0, "{method}");
        let has_acted = bench.effects.iter().any(
            |effect| matches!(effect, Effect::Report(report) if report.get() == Some(&method)),
        );
        assert!(!has_acted, "the actions of {method} are discarded");
    }
}

#[test]
fn a_panic_in_a_lookup_closes_the_connection_that_waits_for_it() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (faulty, _) = bench.admit(app(), Box::new(Faulty("none")));
    let (other, _) = bench.connect();
    let failure = Input::LookupPanicked(lookups(&bench).remove(0));
    bench.worker.handle(NOW, failure, &mut bench.effects);
    assert!(bench.worker.socket(faulty).is_none() && bench.worker.socket(other).is_some());
    assert_eq!(panics(&bench), 1);
}
