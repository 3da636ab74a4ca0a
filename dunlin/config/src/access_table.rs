//! The table of access, from the settings of its apps through the decision in the core.

use gateway::core::access::{
    self, Action, Authorization, Basis, Caller, Denial, DenyReason, Manage, Principal, Proof,
    Publish, ReadHistory, ReadMembers, SendEvent, Subscribe,
};
use gateway::core::revocations;
use gateway::core::token::{self, Grant, Purpose};
use proto::app::{App, Secret};
use proto::channel::{Alphabet, ChannelName};
use proto::namespace::Presence;
use proto::revocation::RevocationState;
use proto::rules::NamespaceRules;
use proto::time::UnixTime;
use serde_json::json;

use crate::file::File;

const TABLE: &str = include_str!("../../../cluster-tests/clients/access/table.txt");
const APPS: &str = include_str!("../../../cluster-tests/clients/access/apps.toml");
const REVOCABLE: &str = include_str!("../../../cluster-tests/clients/access/revocable.toml");
const NOW: UnixTime = UnixTime(1_000_000_000);

/// An authorisation and whether a proxy was asked, or the cell of a refusal.
type Decided<A> = Result<(Authorization<A>, bool), &'static str>;

/// The words of the lines with this first word.
fn entries(kind: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.lines().filter_map(move |line| {
        let mut words = line.split_whitespace();
        (words.next()? == kind).then_some((words.next()?, words.next()?))
    })
}

fn cell_of(rule: DenyReason) -> &'static str {
    let name = format!("{rule:?}");
    let is_named = |(_, known): &(_, &str)| name.split('(').next() == Some(known);
    entries("refuses").find(is_named).expect(&name).0
}

/// The verified token of a credential, if it has one that opens channels.
fn grant(app: &App, credential: &str) -> Result<Option<Grant>, ()> {
    let all = ["*"];
    let mut claims = json!({"sub": "me", "iat": 1_000, "exp": 1_600, "subscribe": all, "publish": all, "client_events": all});
    let mut header = json!({"alg": "HS256", "kid": &*app.key});
    let mut secret = app.secret.clone();
    let mut revocation_state = RevocationState::default();
    match credential {
        "token" | "c-token" => {}
        "revoked" | "c-revoked" => revocation_state.issued_before = 1_001,
        "blocked" | "c-blocked" => revocation_state.blocked_until = 1_001,
        "narrow" | "c-narrow" | "c-widened" | "c-borrowed" => {
            claims = json!({"sub": "me", "exp": 2_000, "subscribe": ["elsewhere"]})
        }
        "expired" | "c-expired" => claims["exp"] = 1.into(),
        "foreign" => secret = Secret::new("the secret of another app"),
        "issuer" | "banned" | "c-issuer" => {
            (claims["iss"], header) = ("provider".into(), json!({"alg": "HS256"}));
            secret = Secret::new("the secret of the identity provider");
        }
        _ => return Ok(None),
    }
    let purpose = if credential.starts_with("c-") {
        Purpose::Connection
    } else {
        Purpose::App
    };
    let token = token::sign(&secret, &header, &claims);
    let grant = token::verify_for(purpose, app, &|_| None, &token, NOW).map_err(drop)?;
    revocations::compare(revocation_state, grant.issued_at, NOW).map_err(drop)?;
    Ok(Some(grant))
}

/// One credential in one channel.
struct Attempt<'a> {
    caller: Caller<'a>,
    credential: &'a str,
    channel: ChannelName,
    /// The token of the app that it shows with a subscription.
    second: Option<&'a Grant>,
}

impl Attempt<'_> {
    fn decide<A: Action>(&self, caller: Caller<'_>) -> Decided<A> {
        match caller.decide(&self.channel) {
            Ok(authorization) => Ok((authorization, false)),
            Err(Denial::Refused(rule)) => Err(cell_of(rule)),
            Err(Denial::AskProxy(_)) if self.credential.ends_with("banned") => Err("ban"),
            Err(Denial::AskProxy(_)) => {
                let approved = Caller {
                    proof: Proof::Approval,
                    ..caller
                };
                Ok((approved.require(&self.channel).map_err(cell_of)?, true))
            }
        }
    }

    /// Whether the server subscribes the client by itself.
    fn is_personal(&self) -> bool {
        let settings = self.caller.app.centrifuge.as_ref();
        self.caller.principal == Principal::Connected("me")
            && self.channel.as_str() == "#me"
            && settings.is_some_and(|settings| settings.personal_prefix.is_some())
    }

    fn subscribe(&self) -> Decided<Subscribe> {
        let proof = match self.credential {
            _ if self.is_personal() => Proof::Order,
            "signature" if self.channel.user().is_none_or(|user| user == "me") => Proof::Approval,
            "c-granted" => Proof::Approval,
            "c-stolen" | "c-borrowed" => return Err("bad"),
            _ => Proof::None,
        };
        self.decide(Caller {
            proof,
            grant: self.second.or(self.caller.grant),
            ..self.caller
        })
    }

    fn past(&self) -> Decided<Subscribe> {
        let (authorization, was_asked) = self.subscribe()?;
        let rights = authorization.rights();
        rights.past.map_err(cell_of)?;
        if let (Principal::Connected(_), Some(settings)) =
            (self.caller.principal, &self.caller.app.centrifuge)
            && !access::options(settings, &self.channel)
                .map_err(cell_of)?
                .force_recovery
            && !rights.choices.may_recover
        {
            return Err("opt");
        }
        Ok((authorization, was_asked))
    }

    /// Pusher's API lists the users of a presence channel, unless it counts them. Its clients then get a sample.
    fn listed<A>(&self, decided: Decided<A>) -> Decided<A> {
        let rules = self
            .caller
            .namespace_rules
            .rules(decided.as_ref().map_err(|cell| *cell)?.0.key());
        let is_shown =
            |presence| presence == Presence::List || self.caller.principal == Principal::Client;
        if rules.presence.is_some_and(is_shown) {
            decided
        } else {
            Err("mem")
        }
    }

    fn cell(&self, action: &str) -> &'static str {
        fn cell<A>(decided: Decided<A>) -> &'static str {
            decided.map_or_else(
                |cell| cell,
                |(_, was_asked)| if was_asked { "ask" } else { "yes" },
            )
        }
        let (action, state) = action.split_once('/').unwrap_or((action, ""));
        let is_subscribed =
            action == "send" || state == "in" || state.is_empty() && self.is_personal();
        let subscription = self
            .subscribe()
            .ok()
            .filter(|_| is_subscribed)
            .map(|(allowed, _)| allowed.rights().basis);
        let caller = Caller {
            subscription,
            grant: subscription.and(self.second).or(self.caller.grant),
            ..self.caller
        };
        match (action, caller.principal) {
            // A stolen token ends the connection.
            _ if ["c-stolen", "c-borrowed"].contains(&self.credential) && !self.is_personal() => {
                "bad"
            }
            ("subscribe", _) => cell(self.subscribe()),
            ("wish", _) if self.is_personal() => "yes",
            ("wish", _) => self
                .caller
                .require::<Subscribe>(&self.channel)
                .map_or_else(cell_of, |_| "yes"),
            ("resume" | "rewind", _) => cell(self.past()),
            ("history", _) => cell(self.decide::<ReadHistory>(caller)),
            ("members", Principal::Client) => cell(self.listed(self.subscribe())),
            ("members", Principal::Backend) => {
                cell(self.listed(self.decide::<ReadMembers>(caller)))
            }
            ("members", _) => cell(self.decide::<ReadMembers>(caller)),
            ("send", _) => {
                let grant = caller.grant.filter(|_| subscription == Some(Basis::Token));
                cell(self.decide::<SendEvent>(Caller { grant, ..caller }))
            }
            ("publish", _) => cell(self.decide::<Publish>(caller)),
            ("manage", _) => cell(self.decide::<Manage>(caller)),
            _ => panic!("no action is named {action}"),
        }
    }
}

fn cell(
    app: &App,
    namespace_rules: &NamespaceRules,
    credential: &str,
    action: &str,
    channel: &str,
) -> &'static str {
    let second = grant(app, "token").ok().flatten();
    let grant = grant(app, credential);
    let settings = app.centrifuge.as_ref().unwrap();
    let principal = match credential {
        "wrong-secret" | "wrong-api-key" => return "bad",
        "secret" => Principal::Backend,
        "api-key" | "c-user" if settings.is_plain() => return "bad",
        "id-api-key" if !settings.accepts_app_credentials() => return "bad",
        "api-key" | "id-api-key" => Principal::ApiKey,
        _ if !credential.starts_with("c-") => Principal::Client,
        _ if grant.is_err() => return "bad",
        "c-none" => Principal::Connected(""),
        _ => Principal::Connected("me"),
    };
    let alphabet = match principal {
        Principal::Backend | Principal::Client => Alphabet::Basic,
        Principal::ApiKey | Principal::Connected(_) => Alphabet::Wide,
    };
    let Ok(channel) = ChannelName::new(&channel.replace("ME", "me"), alphabet) else {
        return "abc";
    };
    let grant = grant.ok().flatten();
    let caller = Caller {
        grant: grant.as_ref(),
        ..Caller::new(app, namespace_rules, principal)
    };
    Attempt {
        caller,
        credential,
        channel,
        second: second.as_ref().filter(|_| credential == "c-widened"),
    }
    .cell(action)
}

#[test]
fn the_core_decides_each_cell_as_it_is_written() {
    let mut file = File::parse(&(APPS.replace("BACKEND", "127.0.0.1:1") + REVOCABLE)).unwrap();
    file.sections.apps.push(crate::Dev::app(false).unwrap());
    let namespace_rules = crate::keys::namespaces::of(&file.sections.namespaces).into();
    let apps = Vec::from_iter(file.sections.apps.iter().map(|app| app.app()));
    let (mut ids, mut cells, mut wrong) = ("", 0, Vec::new());
    for line in TABLE.lines().skip_while(|line| !line.starts_with("app ")) {
        let (credentials, actions, written) = match &Vec::from_iter(line.split_whitespace())[..] {
            ["app", named] => {
                ids = named;
                continue;
            }
            [] | [";", ..] | [_] => continue,
            [credentials, actions, written @ ..] => (*credentials, *actions, written.to_vec()),
        };
        let written = written.iter().map(|cell| cell.trim_end_matches('*'));
        let mut written = Vec::from_iter(written);
        if let [all] = written[..] {
            written = Vec::from_iter(entries("channel").map(|_| all));
        }
        for id in ids.split(',') {
            let app = apps.iter().find(|app| app.id.as_str() == id).expect(id);
            for credential in credentials.split(',') {
                for action in actions.split(',') {
                    let decide =
                        |(_, channel)| cell(app, &namespace_rules, credential, action, channel);
                    let decided = Vec::from_iter(entries("channel").map(decide));
                    cells += decided.len();
                    if decided != written {
                        wrong.push(format!("{id} {credential} {action} {}", decided.join(" ")));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "the core decides:\n{}", wrong.join("\n"));
    assert!(cells > 5_000, "{cells}");
}
