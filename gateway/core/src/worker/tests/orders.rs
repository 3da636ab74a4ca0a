//! The server API subscribes a user at the position 0, while its client subscribes by itself. Only the
//! message at 1 lies between the two.

use proto::channel::ChannelName;

use super::*;
use crate::protocol::Opaque;
use crate::protocol::centrifuge::questions::{Answer, Found};
use crate::protocol::centrifuge::{self, ControlMessage, Form};
use crate::token;

/// When the order arrives.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Arrival {
    BeforeReply,
    AfterReply,
    AfterNextMessage,
}

impl Bench {
    fn answer_with(&mut self, found: Found) {
        let mut lookups = self.effects.drain(..).filter_map(|effect| match effect {
            Effect::Lookup(lookup) => Some(lookup),
            _ => None,
        });
        let lookup = lookups.next().expect("the session has asked");
        drop(lookups);
        let (now, result) = (UnixTime(0), Ok(found));
        let input = Input::Answer(lookup, Opaque::new(Answer { now, result }));
        self.worker.handle(NOW, input, &mut self.effects);
        self.run();
    }

    fn connect_as_ann(&mut self) -> (ConnectionIndex, Socket) {
        let session = centrifuge::session(Form::WebSocket, Default::default());
        let (client, socket) = self.admit(app(), session);
        self.send(client, Frame::Text(r#"{"id":1,"connect":{"token":"t"}}"#));
        let claims = token::Claims {
            exp: 600,
            sub: Some("ann".into()),
            ..Default::default()
        };
        let signed = token::issue("key", &app().secret, &claims);
        let grant = token::verify(&app(), &|_| None, &signed, UnixTime(0));
        self.answer_with(Found::Grant(Arc::new(grant.unwrap())));
        self.attach_all(NOW);
        (client, socket)
    }

    fn order_subscription(&mut self) {
        let order =
            ControlMessage::Api("subscribe", r#"{"user":"ann","channel":"room"}"#).content();
        let publication =
            Publication::of_owner(Offset(1), Body::Message(ControlMessage::at(order, at(0))));
        let deliver = Step::Deliver {
            workers: Workers::only(WorkerId(0)),
            epoch: Epoch(1),
            publication: Arc::new(publication),
        };
        self.step_of(app().channel(ChannelName::of_user("ann").unwrap()), deliver);
        self.run();
    }
}

#[test]
fn a_client_gets_what_follows_the_order_in_sequence_or_else_a_gap() {
    use Arrival::{AfterNextMessage, AfterReply, BeforeReply};
    for arrival in [BeforeReply, AfterReply, AfterNextMessage] {
        let mut bench = Bench::new(Slow::Disconnect);
        let (client, socket) = bench.connect_as_ann();
        let subscribe = r#"{"id":2,"subscribe":{"channel":"room"}}"#;
        bench.send(client, Frame::Text(subscribe));
        let Some(edge::Input::Follow { worker, follow, .. }) = bench.worker.next_for_edge() else {
            panic!("the worker follows the channel");
        };
        let order_at =
            |bench: &mut Bench, now| (now == arrival).then(|| bench.order_subscription());
        order_at(&mut bench, BeforeReply);
        bench.step(Step::Attached {
            worker,
            follow,
            position: at(1),
            kept: None,
        });
        order_at(&mut bench, AfterReply);
        bench.publish(2, "second");
        order_at(&mut bench, AfterNextMessage);
        let first = Publication::of_owner(Offset(1), Body::Message(Content::new("e", "first")));
        bench.answer_with(Found::Missed(vec![(at(1), Arc::new(first))], at(2)));

        let written = socket.take(usize::MAX);
        let found = ["first", "second", "2500", "error"].map(|word| written.matches(word).count());
        if arrival != AfterNextMessage {
            assert_eq!(found, [1, 1, 0, 0], "{arrival:?}: {written}");
            assert!(written.find("first") < written.find("second"), "{written}");
            continue;
        }
        assert_eq!(found, [0, 1, 1, 0], "{written}");
        let resume = r#"{"id":3,"subscribe":{"channel":"room","recover":true,"offset":2,"epoch":"0000000000000001"}}"#;
        bench.send(client, Frame::Text(resume));
        assert!(matches!(
            bench.worker.next_for_edge(),
            Some(edge::Input::Follow { cursor: None, .. })
        ));
    }
}
