//! The JSON of users: `channel_data` of subscriptions to presence channels, and `user_data` of
//! sign-ins.

use std::sync::Arc;

use proto::presence::{USER_BYTES_MAX, User};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::protocol::has_control;

#[derive(Deserialize)]
struct ChannelData<'a> {
    #[serde(default, borrow)]
    user_id: Option<&'a RawValue>,
    #[serde(default, borrow)]
    user_info: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct UserData<'a> {
    #[serde(default, borrow)]
    id: Option<&'a RawValue>,
    #[serde(default, borrow)]
    user_info: Option<&'a RawValue>,
    #[serde(default, borrow)]
    watchlist: Option<Vec<&'a RawValue>>,
}

/// The user of a sign-in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignsIn {
    /// The user.
    pub user: User,
    /// The ids of the users that the client watches, in its order.
    pub watchlist: Vec<Arc<str>>,
    /// The data for the acknowledgement: the same text, except that a number as id becomes a
    /// string, because pusher-js accepts only strings.
    pub user_data: String,
}

impl SignsIn {
    /// The sign-in of the user of a token.
    pub fn of_token(user: User) -> Self {
        let id = serde_json::Value::from(&*user.id);
        let user_data = match &user.info {
            Some(info) => format!(r#"{{"id":{id},"user_info":{info}}}"#),
            None => format!(r#"{{"id":{id}}}"#),
        };
        Self {
            user,
            watchlist: Vec::new(),
            user_data,
        }
    }
}

/// Maximum size of `user_data`.
pub const USER_DATA_BYTES_MAX: usize = 10 * 1_024;

/// Parses `user_data`: the id of the user, the information for others, and the watchlist. Other
/// members are ignored.
///
/// # Errors
/// The message for the client.
pub fn signs_in(user_data: String) -> Result<SignsIn, String> {
    let bytes = user_data.len();
    if bytes > USER_DATA_BYTES_MAX {
        return Err(format!(
            "user_data has {bytes} bytes; {USER_DATA_BYTES_MAX} are allowed"
        ));
    }
    let data: UserData<'_> = serde_json::from_str(&user_data)
        .map_err(|error| format!("user_data is not the JSON of a user: {error}"))?;
    let raw = data.id.ok_or("user_data has no id")?;
    let id = id("id", raw)?;
    let watchlist = data.watchlist.unwrap_or_default().into_iter();
    let watchlist = watchlist.map(|user| self::id("watchlist", user));
    let watchlist = watchlist.collect::<Result<_, _>>()?;
    let user = User {
        id,
        info: info(data.user_info),
    };
    let answer = (!raw.get().starts_with('"')).then(|| {
        let at = raw.get().as_ptr().addr() - user_data.as_ptr().addr();
        let (before, rest) = user_data.split_at(at);
        let (number, after) = rest.split_at(raw.get().len());
        format!("{before}\"{number}\"{after}")
    });
    Ok(SignsIn {
        user,
        watchlist,
        user_data: answer.unwrap_or(user_data),
    })
}

/// Parses the id of a user: a string, or a number, which is converted to a string.
fn id(field: &str, raw: &RawValue) -> Result<Arc<str>, String> {
    let id = match raw.get() {
        text if text.starts_with('"') => serde_json::from_str::<String>(text)
            .map_err(|error| format!("{field} is not a valid string: {error}"))?,
        number if number.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => number.to_owned(),
        _ => return Err(format!("{field} is neither a string nor a number")),
    };
    if id.is_empty() {
        return Err(format!("{field} is empty"));
    }
    if has_control(&id) {
        return Err(format!("{field} has a control character"));
    }
    if id.len() > USER_BYTES_MAX {
        let bytes = id.len();
        return Err(format!(
            "{field} has {bytes} bytes; {USER_BYTES_MAX} are allowed"
        ));
    }
    Ok(id.into())
}

fn info(raw: Option<&RawValue>) -> Option<Arc<str>> {
    let info = raw.map(RawValue::get);
    info.filter(|info| *info != "null").map(Into::into)
}

/// Parses `channel_data`: the id of the user, and the information for the other members.
///
/// # Errors
/// The message for the client.
pub fn parse(channel_data: &str) -> Result<User, String> {
    if channel_data.is_empty() {
        return Err(
            "channel_data is missing: it must contain the `user_id`, unless the connection has \
             signed in"
                .into(),
        );
    }
    let data: ChannelData<'_> = serde_json::from_str(channel_data)
        .map_err(|error| format!("channel_data is not the JSON of a user: {error}"))?;
    let raw = data.user_id.ok_or("channel_data has no user_id")?;
    Ok(User {
        id: id("user_id", raw)?,
        info: info(data.user_info),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn signing_in_takes_an_id() {
        let signs_in = |data: &str| signs_in(data.into());
        let data = r#"{"id":"a","user_info":{"x":1},"watchlist":["b",7]}"#;
        let who = signs_in(data).unwrap();
        assert_eq!((&*who.user.id, &*who.user_data), ("a", data));
        assert_eq!(who.user.info.as_deref(), Some(r#"{"x":1}"#));
        assert_eq!(who.watchlist, ["b".into(), "7".into()]);
        assert_eq!(signs_in(r#"{"id":"a"}"#).unwrap().watchlist, []);
        let number = signs_in(r#"{"name":"Zoë 7", "id": 7 }"#).unwrap();
        let answer = r#"{"name":"Zoë 7", "id": "7" }"#;
        assert_eq!((&*number.user.id, &*number.user_data), ("7", answer));
        for (data, word) in [
            ("{}", "no id"),
            (r#"{"id":null}"#, "no id"),
            (r#"{"id":""}"#, "id is empty"),
            (r#"{"id":"a\nb"}"#, "control"),
            (r#"{"id":true}"#, "neither"),
            ("a", "not the JSON"),
            (r#"{"id":"a","watchlist":"b"}"#, "not the JSON"),
            (r#"{"id":"a","watchlist":[{}]}"#, "watchlist is neither"),
        ] {
            assert!(signs_in(data).unwrap_err().contains(word), "{data}");
        }
        let large = format!(r#"{{"id":"a","x":"{}"}}"#, "x".repeat(USER_DATA_BYTES_MAX));
        assert!(signs_in(&large).unwrap_err().contains("bytes"));
    }

    #[test]
    fn a_user_has_an_id_and_perhaps_more() {
        let user = parse(r#"{"user_id":"a","user_info":{"name": "A"}}"#).unwrap();
        assert_eq!(
            (&*user.id, user.info.as_deref()),
            ("a", Some(r#"{"name": "A"}"#))
        );
        let user = parse(r#"{"user_id":7,"user_info":null}"#).unwrap();
        assert_eq!((&*user.id, user.info), ("7", None));
    }

    #[test]
    fn errors_in_user_data_are_named() {
        let long = format!(r#"{{"user_id":"{}"}}"#, "x".repeat(129));
        for (data, word) in [
            ("", "missing"),
            ("{", "not the JSON"),
            ("[]", "no user_id"),
            ("{}", "no user_id"),
            (r#"{"user_id":null}"#, "no user_id"),
            (r#"{"user_id":true}"#, "neither"),
            (r#"{"user_id":""}"#, "empty"),
            (r#"{"user_id":"a\u0000"}"#, "control"),
            (&long, "129 bytes"),
        ] {
            let error = parse(data).unwrap_err();
            assert!(error.contains(word), "{data}: {error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_texts_never_panic(data in ".{0,200}") {
            let _ = parse(&data);
            let _ = signs_in(data);
        }
    }
}
