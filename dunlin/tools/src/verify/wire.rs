//! The format of the published data, which identifies each publication, and the cursors of event
//! streams. Pure.

use gateway::protocol::sse;
use proto::position::Position;

use super::ledger::Number;
use crate::wire::event_stream::Block;
use crate::wire::{Gap, InvalidMessage, invalid, parse, text};

/// Event data with the run, channel, publisher and number of the publication, filled up
/// to `size` bytes.
pub(super) fn data(
    run: u64,
    channel: usize,
    publisher: usize,
    number: Number,
    size: usize,
) -> String {
    let mut data = format!("{run:016x}.{channel}.{publisher}.{number}.");
    data.extend(std::iter::repeat_n('x', size.saturating_sub(data.len())));
    data
}

/// The number of the publication in this run, or `None` for data from other publishers.
pub(super) fn number(run: u64, channel: usize, data: &str) -> Option<Number> {
    let rest = data.strip_prefix(&format!("{run:016x}.{channel}."))?;
    let (_publisher, rest) = rest.split_once('.')?;
    rest.split_once('.')?.0.parse().ok()
}

/// A block of an event stream: its content, and the positions after it.
#[derive(Debug, PartialEq)]
pub(super) struct Step {
    pub(super) what: StepKind,
    /// The position of each channel, in the order of their names, or `None` if the block
    /// has no id.
    pub(super) cursor: Option<Vec<Option<Position>>>,
}

#[derive(Debug, PartialEq)]
pub(super) enum StepKind {
    Publication { channel: String, data: String },
    Gap(Gap),
    Nothing,
}

/// Reads a block of a stream of these channels. Streams of several channels use
/// envelopes.
pub(super) fn block(block: &Block, channels: &[String]) -> Result<Step, InvalidMessage> {
    let cursor = block.id.as_deref().map(|id| cursor(id, channels.len()));
    let what = match (&block.data, block.event.as_deref(), channels) {
        (None, _, _) | (_, Some(sse::POSITION), _) => StepKind::Nothing,
        (Some(data), Some("gap"), _) => StepKind::Gap(Gap::read(parse(data)?)?),
        (Some(data), _, [channel]) => StepKind::Publication {
            channel: channel.clone(),
            data: data.clone(),
        },
        (Some(data), _, _) => {
            let envelope = parse(data)?;
            StepKind::Publication {
                channel: text(&envelope, "channel")?,
                data: text(&envelope, "data")?,
            }
        }
    };
    Ok(Step {
        what,
        cursor: cursor.transpose()?,
    })
}

fn cursor(id: &str, channels: usize) -> Result<Vec<Option<Position>>, InvalidMessage> {
    let positions: Result<Vec<_>, _> = id
        .split(',')
        .map(|part| match part {
            "-" => Ok(None),
            part => part.parse().map(Some),
        })
        .collect();
    let positions = positions.map_err(|_| invalid(id))?;
    if positions.len() != channels {
        return Err(invalid(id));
    }
    Ok(positions)
}

/// The cursor to resume from.
pub(super) fn cursor_text(positions: &[Option<Position>]) -> String {
    let parts = positions.iter().map(|position| match position {
        Some(position) => position.to_string(),
        None => "-".to_owned(),
    });
    parts.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use proto::position::{Epoch, Offset};

    use super::*;

    fn at(offset: u64) -> Position {
        Position {
            epoch: Epoch(0xa),
            offset: Offset(offset),
        }
    }

    #[test]
    fn payload_identifies_its_publication() {
        for size in [0, 60, 1_000] {
            let data = data(7, 3, 2, 45, size);
            assert!(data.len() >= size);
            assert_eq!(number(7, 3, &data), Some(45));
            // Another run, another channel.
            assert_eq!(number(8, 3, &data), None);
            assert_eq!(number(7, 4, &data), None);
        }
        for foreign in [
            "",
            "hello",
            "0000000000000007.3.",
            "0000000000000007.3.1.x.",
        ] {
            assert_eq!(number(7, 3, foreign), None, "{foreign}");
        }
    }

    #[test]
    fn blocks_become_steps() {
        let of = |event: Option<&str>, data: Option<&str>, id: Option<&str>| {
            let block = Block {
                event: event.map(Into::into),
                data: data.map(Into::into),
                id: id.map(Into::into),
            };
            super::block(&block, &["b".to_owned(), "c".to_owned()])
        };
        let two = "000000000000000a-1,-";
        assert_eq!(
            of(None, None, Some(two)).unwrap(),
            Step {
                what: StepKind::Nothing,
                cursor: Some(vec![Some(at(1)), None])
            }
        );
        assert_eq!(cursor_text(&[Some(at(1)), None]), two);
        let envelope = r#"{"channel":"c","event":"e","data":"d"}"#;
        assert_eq!(
            of(None, Some(envelope), None).unwrap(),
            Step {
                what: StepKind::Publication {
                    channel: "c".into(),
                    data: "d".into()
                },
                cursor: None
            }
        );
        let gap = r#"{"channel":"c","reason":"epoch","earliest":1,"latest":"000000000000000a-2"}"#;
        assert!(matches!(
            of(Some("gap"), Some(gap), Some(two)).unwrap().what,
            StepKind::Gap(_)
        ));
        assert!(of(None, None, Some("000000000000000a-1")).is_err());
        assert!(of(None, None, Some("x,-")).is_err());
        assert!(of(None, Some("hello"), None).is_err());
        let plain = Block {
            event: Some("e".into()),
            data: Some("hello".into()),
            id: Some("000000000000000a-1".into()),
        };
        assert_eq!(
            block(&plain, &["c".to_owned()]).unwrap(),
            Step {
                what: StepKind::Publication {
                    channel: "c".into(),
                    data: "hello".into()
                },
                cursor: Some(vec![Some(at(1))])
            }
        );
    }
}
