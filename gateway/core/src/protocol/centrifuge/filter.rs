//! The filter of a subscription over the tags of messages.

use std::cmp::Ordering;

use prost::Message;
use proto::content::Content;

use super::codes::error;
use super::convert::event_tag;
use super::messages::{Error, FilterNode, SubscribeRequest};

/// Most nodes and values of a filter. It is evaluated for each delivery.
const SIZE_MAX: usize = 256;

impl FilterNode {
    pub(super) fn check(&self) -> Result<(), Error> {
        match self.size() {
            Some(..=SIZE_MAX) => Ok(()),
            Some(_) => Err(error::BAD_REQUEST.because(format_args!(
                "a filter has at most {SIZE_MAX} nodes and values"
            ))),
            None => Err(error::BAD_REQUEST.into()),
        }
    }

    /// Its memory.
    pub(super) fn bytes(&self) -> usize {
        let texts = [&self.op, &self.key, &self.cmp, &self.val]
            .into_iter()
            .chain(&self.vals);
        let own = size_of::<Self>()
            + self.vals.len() * size_of::<String>()
            + texts.map(String::len).sum::<usize>();
        own + self.nodes.iter().map(Self::bytes).sum::<usize>()
    }

    pub(super) fn matches(&self, content: &Content) -> bool {
        let mut nodes = self.nodes.iter();
        match &*self.op {
            "and" => nodes.all(|node| node.matches(content)),
            "or" => nodes.any(|node| node.matches(content)),
            "not" => !nodes.all(|node| node.matches(content)),
            _ => {
                let tag = content.tags().get(&*self.key).map(|value| &**value);
                self.compare(tag.or_else(|| event_tag(content).filter(|_| self.key == "event")))
            }
        }
    }

    /// `None`: it is malformed.
    fn size(&self) -> Option<usize> {
        let is_valid = match (&*self.op, &*self.cmp) {
            ("and" | "or", _) => !self.nodes.is_empty(),
            ("not", _) => self.nodes.len() == 1,
            _ if !self.op.is_empty() || self.key.is_empty() => false,
            (_, "eq" | "neq" | "sw" | "ew" | "ct" | "gt" | "gte" | "lt" | "lte") => {
                !self.val.is_empty() && self.vals.is_empty()
            }
            (_, "in" | "nin") => self.val.is_empty() && !self.vals.is_empty(),
            (_, "ex" | "nex") => self.val.is_empty() && self.vals.is_empty(),
            _ => false,
        };
        let below: Option<usize> = self.nodes.iter().map(Self::size).sum();
        is_valid.then_some(1 + self.vals.len() + below?)
    }

    fn compare(&self, tag: Option<&str>) -> bool {
        let Some(tag) = tag else {
            return matches!(&*self.cmp, "neq" | "nin" | "nex");
        };
        let order = || order(tag, &self.val);
        match &*self.cmp {
            "eq" => tag == self.val,
            "neq" => tag != self.val,
            "sw" => tag.starts_with(&self.val),
            "ew" => tag.ends_with(&self.val),
            "ct" => tag.contains(&self.val),
            "gt" => order().is_some_and(Ordering::is_gt),
            "gte" => order().is_some_and(Ordering::is_ge),
            "lt" => order().is_some_and(Ordering::is_lt),
            "lte" => order().is_some_and(Ordering::is_le),
            "in" => self.vals.iter().any(|value| value == tag),
            "nin" => self.vals.iter().all(|value| value != tag),
            cmp => cmp == "ex",
        }
    }
}

/// Compares two decimal numbers. Integers are exact, also beyond 2^53.
fn order(left: &str, right: &str) -> Option<Ordering> {
    if let (Ok(left), Ok(right)) = (left.parse::<i128>(), right.parse::<i128>()) {
        return Some(left.cmp(&right));
    }
    let number = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
    number(left)?.partial_cmp(&number(right)?)
}

impl SubscribeRequest {
    /// Its memory.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.encoded_len() + self.tf.as_ref().map_or(0, FilterNode::bytes)
    }
}
