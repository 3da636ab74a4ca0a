//! The declaration of a key. The file, the flags and variables, the help, the reference page and the
//! format that a stored app needs all follow from it, so they cannot disagree.
//!
//! ```text
//! /// Maximum events in a batch, {range}.
//! #[key(Since(One), Count, range = 1..=10, default = 10)]
//! batch_events_max: usize,
//! ```
//!
//! The arguments are a [`Scope`], a [`Syntax`], and options, which are methods of [`Key`]. A key without
//! a default is required. The first paragraph of the help is what `-h` prints.

mod layout;
pub(crate) mod reading;
pub(crate) mod scalar;
pub(crate) mod syntax;

use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use clap::{Arg, ArgMatches};
pub(crate) use layout::{Description, Layout};
use proto::format::Format;
use serde::Serialize;
use serde::de::MapAccess;
use serde::ser::SerializeMap;
use syntax::{Number, Syntax};

use crate::exit::Exit;
use crate::values;

/// What a `table!` needs.
pub(crate) mod prelude {
    pub(crate) use proto::format::Format::{Four, One, Three, Two};

    pub(crate) use super::Command::{Gateway, Node, Server};
    pub(crate) use super::Scope::{InFile, Of, OnlyFlagOf, Since};
    pub(crate) use super::syntax::*;
    pub(crate) use super::{ALL, IN_CLUSTER, WITH_CLIENTS, WITH_DATA, secret, table};
}

/// A command that starts a server. `dunlin mastodon` has the keys of `dunlin dev`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Command {
    #[default]
    Dev,
    Server,
    Gateway,
    Node,
}

pub(crate) const ALL: &[Command] = &[
    Command::Dev,
    Command::Server,
    Command::Gateway,
    Command::Node,
];
pub(crate) const WITH_CLIENTS: &[Command] = &[Command::Dev, Command::Server, Command::Gateway];
pub(crate) const WITH_DATA: &[Command] = &[Command::Server, Command::Node];
pub(crate) const IN_CLUSTER: &[Command] = &[Command::Gateway, Command::Node];

/// Where a key is read.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope {
    /// At the top of the file, by these commands. They also have it as a flag and as a variable.
    Of(&'static [Command]),
    /// Only as a flag and as a variable.
    OnlyFlagOf(&'static [Command]),
    /// In an app. A cluster stores apps, and gateways reject an app with a key that they do not know. So
    /// a new key has the format of the coming release.
    Since(Format),
    /// In a table that no cluster stores.
    InFile,
}

impl Scope {
    pub(crate) fn includes(self, command: Command) -> bool {
        match self {
            Self::Of(commands) | Self::OnlyFlagOf(commands) => commands.contains(&command),
            Self::Since(_) | Self::InFile => true,
        }
    }

    pub(crate) fn is_in_file(self) -> bool {
        !matches!(self, Self::OnlyFlagOf(_))
    }
}

/// The format that a stored app needs, and what gateways of earlier formats would reject.
pub(crate) type Needed = (Format, &'static str);

/// The first of those with the highest format.
pub(crate) fn highest(all: impl IntoIterator<Item = Option<Needed>>) -> Option<Needed> {
    let later = |first: Needed, next: Needed| if next.0 > first.0 { next } else { first };
    all.into_iter().flatten().reduce(later)
}

/// A key with a value of the type `T`, which is written in the syntax `S`.
pub(crate) struct Key<T, S> {
    name: &'static str,
    help: &'static [&'static str],
    scope: Scope,
    default: Option<T>,
    range: Option<Range<T>>,
    check: fn(&T) -> Result<(), &'static str>,
    invalid_flag: Exit,
    may_be_empty: bool,
    value_name: &'static str,
    flag: fn(Arg) -> Arg,
    syntax: PhantomData<fn() -> S>,
}

struct Range<T> {
    least: u64,
    most: Option<u64>,
    number: fn(&T) -> Option<u64>,
}

impl<T> Range<T> {
    fn text(&self) -> String {
        match self.most {
            Some(most) => format!("{} to {most}", self.least),
            None => format!("at least {}", self.least),
        }
    }
}

/// What the value of a key must be able to do.
pub(crate) trait Value: Clone + PartialEq + Serialize + Send + Sync + 'static {}

impl<T: Clone + PartialEq + Serialize + Send + Sync + 'static> Value for T {}

/// The options of a declaration.
impl<T: Value, S: Syntax<T>> Key<T, S> {
    pub(crate) fn new(name: &'static str, help: &'static [&'static str], scope: Scope) -> Self {
        Self {
            name,
            help,
            scope,
            default: None,
            range: None,
            check: |_| Ok(()),
            invalid_flag: Exit::Config,
            may_be_empty: S::MAY_BE_EMPTY,
            value_name: S::VALUE_NAME,
            flag: |flag| flag,
            syntax: PhantomData,
        }
    }

    /// `None` also suits a default that depends on other keys. The help then says `[default: …]` itself.
    pub(crate) fn default(mut self, value: T) -> Self {
        self.default = Some(value);
        self
    }

    /// `a..=b` or `a..`. The help has it in place of `{range}`, or else at its end.
    pub(crate) fn range(mut self, range: impl RangeBounds<T::Integer>) -> Self
    where
        T: Number,
    {
        let included = |bound: Bound<&T::Integer>| match bound {
            Bound::Included(number) => T::from(*number).get(),
            Bound::Excluded(_) | Bound::Unbounded => None,
        };
        self.range = Some(Range {
            least: included(range.start_bound()).unwrap_or(0),
            most: included(range.end_bound()),
            number: T::get,
        });
        self
    }

    /// A rule that is no range. Its error says what is expected.
    pub(crate) fn check(mut self, check: fn(&T) -> Result<(), &'static str>) -> Self {
        self.check = check;
        self
    }

    /// The exit code for a flag outside its range. Some keys were released with [`Exit::Usage`].
    pub(crate) fn invalid_flag(mut self, exit: Exit) -> Self {
        self.invalid_flag = exit;
        self
    }

    /// Overrules [`Syntax::MAY_BE_EMPTY`].
    pub(crate) fn may_be_empty(mut self, may: bool) -> Self {
        self.may_be_empty = may;
        self
    }

    /// What the help calls the value of the flag.
    pub(crate) fn value_name(mut self, name: &'static str) -> Self {
        self.value_name = name;
        self
    }

    /// Changes the flag, as [`secret`] does.
    pub(crate) fn flag(mut self, change: fn(Arg) -> Arg) -> Self {
        self.flag = change;
        self
    }
}

/// Keeps the value of a variable out of the help.
pub(crate) fn secret(flag: Arg) -> Arg {
    flag.hide_env_values(true)
}

/// What a [`Table`] does with each of its keys.
impl<T: Value, S: Syntax<T>> Key<T, S> {
    fn checked(&self, value: T) -> Result<T, String> {
        if let Some(range) = &self.range
            && let Some(number) = (range.number)(&value)
            && !(range.least..=range.most.unwrap_or(u64::MAX)).contains(&number)
        {
            return Err(format!("expected {}", range.text()));
        }
        (self.check)(&value).map_err(|expected| format!("expected {expected}"))?;
        Ok(value)
    }

    pub(crate) fn describe(self) -> Description {
        let default = self.default.as_ref().map(serde_json::to_value);
        let description = Description {
            name: self.name,
            scope: self.scope,
            may_be_empty: self.may_be_empty,
            help: layout::help(self.help, self.range.as_ref().map(Range::text)),
            default: default.map(Result::unwrap_or_default),
            flag: Arg::new(self.name).value_name(self.value_name),
        };
        let (change, key) = (self.flag, Arc::new(self));
        let parser = values::by(move |text| match key.invalid_flag {
            Exit::Usage => key.checked(S::parse(text)?),
            _ => S::parse(text),
        });
        description.with_flag(|flag| change(S::flag(flag.value_parser(parser))))
    }

    /// Replaces the value, if there is a flag or a variable.
    pub(crate) fn read_flag(
        &self,
        flags: &ArgMatches,
        command: Command,
        value: &mut T,
    ) -> Result<(), String> {
        let given = self
            .scope
            .includes(command)
            .then(|| flags.get_many(self.name));
        if let Some(given) = given.flatten().and_then(|all| all.cloned().reduce(S::join)) {
            *value = self
                .checked(given)
                .map_err(|why| format!("{}: {why}", self.name))?;
        }
        Ok(())
    }

    fn is_default(&self, value: &T) -> bool {
        self.default.as_ref() == Some(value)
    }

    pub(crate) fn write<M: SerializeMap>(
        &self,
        command: Command,
        value: &T,
        map: &mut M,
    ) -> Result<(), M::Error> {
        // What is printed of an app can be stored again, and must not need a later format then.
        let is_recent = matches!(self.scope, Scope::Since(format) if format > Format::Two);
        let is_left_out = S::is_absent(value) || (is_recent && self.is_default(value));
        if is_left_out || !self.scope.is_in_file() || !self.scope.includes(command) {
            return Ok(());
        }
        map.serialize_entry(self.name, value)
    }

    pub(crate) fn needed(&self, value: &T) -> Option<Needed> {
        let own = match self.scope {
            Scope::Since(format) if !self.is_default(value) => Some((format, self.name)),
            _ => None,
        };
        highest([own, S::needed(value)])
    }
}

/// A struct whose fields are keys. `table!` implements it.
pub(crate) trait Table: Sized {
    fn layout() -> Layout;

    fn read<'de, A: MapAccess<'de>>(map: A) -> Result<Self, A::Error>;

    fn read_flags(&mut self, flags: &ArgMatches, command: Command) -> Result<(), String>;

    /// Writes the keys that a command uses.
    fn write<M: SerializeMap>(&self, command: Command, map: &mut M) -> Result<(), M::Error>;

    fn needed(&self) -> Option<Needed>;
}

/// Has a function for each key of the table `T`, which returns its declaration.
pub(crate) struct Keys<T>(PhantomData<T>);

/// The name of a key whose field can be a raw identifier, as `r#match` is.
pub(crate) const fn name(field: &'static str) -> &'static str {
    match field.as_bytes() {
        [b'r', b'#', ..] => field.split_at(2).1,
        _ => field,
    }
}

/// Declares a struct of keys. Fields that are no keys come last, and begin with `#[no_key]`.
macro_rules! table {
    (
        $(#[doc = $doc:literal])+
        $vis:vis struct $table:ident {
            $(
                $(#[doc = $help:literal])+
                #[key($scope:expr, $syntax:ty $(, $option:ident = $value:expr)*)]
                $key_vis:vis $key:ident: $type:ty,
            )+
            $(#[no_key] $(#[doc = $about:literal])+ $other_vis:vis $other:ident: $other_type:ty,)*
        }
    ) => {
        $(#[doc = $doc])+
        #[derive(Debug, Clone, PartialEq)]
        $vis struct $table {
            $($(#[doc = $help])+ $key_vis $key: $type,)+
            $($(#[doc = $about])+ $other_vis $other: $other_type,)*
        }

        const _: () = {
            use $crate::key::{self, Command, Key, Keys, Layout, Needed, Table, reading};

            impl Keys<$table> {
                $(fn $key() -> Key<$type, $syntax> {
                    let name = key::name(stringify!($key));
                    Key::<$type, $syntax>::new(name, &[$($help),+], $scope)$(.$option($value))*
                })+
            }

            impl Table for $table {
                fn layout() -> Layout {
                    Layout::new(&[$($doc),+], vec![$(Keys::<Self>::$key().describe()),+])
                }

                fn read<'de, A: serde::de::MapAccess<'de>>(mut map: A) -> Result<Self, A::Error> {
                    const NAMES: &[&str] = &[$(key::name(stringify!($key))),+];
                    $(let mut $key = Keys::<Self>::$key();)+
                    while let Some(name) = map.next_key_seed(reading::Name(NAMES))? {
                        $($key.read_if_named(name, &mut map)?;)+
                    }
                    Ok(Self { $($key: $key.into_value()?,)+ $($other: Default::default(),)* })
                }

                fn read_flags(&mut self, flags: &clap::ArgMatches, of: Command) -> Result<(), String> {
                    $(Keys::<Self>::$key().read_flag(flags, of, &mut self.$key)?;)+
                    Ok(())
                }

                fn write<M: serde::ser::SerializeMap>(&self, of: Command, map: &mut M) -> Result<(), M::Error> {
                    $(Keys::<Self>::$key().write(of, &self.$key, map)?;)+
                    Ok(())
                }

                fn needed(&self) -> Option<Needed> {
                    key::highest([$(Keys::<Self>::$key().needed(&self.$key)),+])
                }
            }

            impl<'de> serde::Deserialize<'de> for $table {
                fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                    reading::table(from)
                }
            }

            impl serde::Serialize for $table {
                fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                    let mut map = to.serialize_map(None)?;
                    self.write(Command::default(), &mut map)?;
                    serde::ser::SerializeMap::end(map)
                }
            }
        };
    };
}

pub(crate) use table;
