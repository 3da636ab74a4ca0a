//! Messages about apps and for operators, in parts that fit any `max_payload` of NATS.
//!
//! A message that fits is sent as it is. A part begins with a byte that no such message begins with,
//! so earlier releases ignore it, as they never received the whole message either.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::payload::PayloadLimit;

/// The first byte of a part. Then follow the id of the message, its length, and where the part begins.
const MARK: u8 = b'+';
const HEADER_BYTES: usize = 1 + 8 + 4 + 4;
/// Most messages of which a receiver keeps the first parts, and their bytes. The oldest is dropped.
const OPEN_MAX: usize = 256;
const OPEN_BYTES_MAX: usize = 16 * 1_024 * 1_024;

/// The payloads for a message, in order. `id` returns a random number.
pub fn split(message: Bytes, limit: PayloadLimit, id: impl FnOnce() -> u64) -> Vec<Bytes> {
    if message.len() <= limit.message() {
        return vec![message];
    }
    let (id, step) = (id().to_le_bytes(), limit.message() - HEADER_BYTES);
    let length = (message.len() as u32).to_le_bytes();
    let part = |(at, bytes): (usize, &[u8])| {
        let start = ((at * step) as u32).to_le_bytes();
        [&[MARK][..], &id, &length, &start, bytes].concat().into()
    };
    message.chunks(step).enumerate().map(part).collect()
}

/// The messages of one subject whose last parts have not arrived.
#[derive(Debug, Default)]
pub struct Parts {
    open: VecDeque<(u64, Vec<u8>)>,
}

impl Parts {
    /// Takes a payload, and returns the message that it is or completes. A message of which a part is
    /// lost is lost as a whole.
    pub fn join(&mut self, payload: Bytes) -> Option<Bytes> {
        let [MARK, rest @ ..] = &payload[..] else {
            return Some(payload);
        };
        let (id, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (start, bytes) = rest.split_first_chunk()?;
        let id = u64::from_le_bytes(*id);
        let at = self.open.iter().position(|(other, _)| *other == id);
        let (_, mut message) = at.and_then(|at| self.open.remove(at)).unwrap_or_default();
        if message.len() != u32::from_le_bytes(*start) as usize {
            return None;
        }
        message.extend_from_slice(bytes);
        if message.len() >= u32::from_le_bytes(*length) as usize {
            return Some(message.into());
        }
        self.open.push_back((id, message));
        while self.open.len() > OPEN_MAX || self.bytes() > OPEN_BYTES_MAX {
            self.open.pop_front();
        }
        None
    }

    fn bytes(&self) -> usize {
        self.open.iter().map(|(_, message)| message.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Two senders take turns, and one part of the first may be lost.
        #[test]
        fn a_message_arrives_whole_or_not_at_all(lengths in [1..70_000_usize, 1..70_000], lost in 0..8_usize) {
            let limit = PayloadLimit::new(0);
            let [first, second] = lengths.map(|length| Bytes::from_iter((0..length).map(|at| (at % 251) as u8)));
            let (mut one, other) = (split(first.clone(), limit, || 1), split(second.clone(), limit, || 2));
            prop_assert!(one.iter().all(|part| part.len() <= limit.message()));
            let mut expected = vec![second];
            match lost < one.len() {
                true => drop(one.remove(lost)),
                false => expected.push(first),
            }
            let (mut parts, turns) = (Parts::default(), 0..one.len().max(other.len()));
            let sent = turns.flat_map(|at| [one.get(at), other.get(at)]).flatten();
            let mut arrived = Vec::from_iter(sent.filter_map(|part| parts.join(part.clone())));
            arrived.sort();
            expected.sort();
            prop_assert_eq!(arrived, expected);
        }
    }

    #[test]
    fn unfinished_messages_are_bounded() {
        let mut parts = Parts::default();
        for id in 0..1_000 {
            let all = split(vec![0; 20_000].into(), PayloadLimit::new(0), || id);
            assert_eq!(parts.join(all[0].clone()), None);
            assert_eq!(parts.join(all[0].slice(..HEADER_BYTES - 1)), None);
        }
        assert_eq!(parts.open.len(), OPEN_MAX);
    }
}
