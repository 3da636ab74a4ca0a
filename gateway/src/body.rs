//! Reads the body of a request, with a timeout and a size limit, and decompresses it.

mod inflate;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_ENCODING;
use http_body_util::BodyExt;
use hyper::body::Body as _;
use proto::error::ErrorCode;

use self::inflate::InflateError;
use crate::core::work::Party;
use crate::load::Charge;
use crate::problem::Problem;
use crate::work::{NoRoom, Reservation};

/// How long a client can take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(15);
/// A body that is too large is read to its end and dropped, up to this size.
const DRAINED_MAX: u64 = 32 * 1_024 * 1_024;
/// The buffers of the HTTP library grow by this much while a body arrives.
const BUFFER_BYTES: usize = 32 * 1_024;

/// Optional first bytes of UTF-8 without a meaning.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A complete body.
#[derive(Debug)]
pub(crate) struct RequestBody {
    pub(crate) sent: Bytes,
    /// The decompressed body. Equal to `sent` if it was not compressed.
    pub(crate) unpacked: Bytes,
    reservation: Reservation,
}

impl RequestBody {
    /// Frees the bytes. They go on counting, for what was read from them.
    pub(crate) fn into_reservation(self) -> Reservation {
        self.reservation
    }

    /// The decompressed text.
    pub(crate) fn text(&self) -> &[u8] {
        let text = &self.unpacked;
        text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
    }
}

/// Reads a body. `bytes_max` limits both the sent and the decompressed size. The body counts
/// in `reservation`; it waits for room there. That of a client counts for its connection until it is
/// complete, so slow clients cannot keep the room from others.
pub(crate) async fn read_body(
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
    mut reservation: Reservation,
) -> Result<RequestBody, Problem> {
    let encoding = Encoding::of(headers).map_err(Problem::closing)?;
    let of_client = (reservation.party() == Party::Clients).then(Charge::of_request);
    let sent = match of_client.flatten() {
        Some(mut charge) => {
            charge.add(BUFFER_BYTES);
            let arriving = charge.await_body();
            let sent = read(body, bytes_max, Room::Connection(&mut charge)).await?;
            drop(arriving);
            reservation.grow(sent.len()).await?;
            sent
        }
        None => read(body, bytes_max, Room::Ledger(&mut reservation)).await?,
    };
    let mut unpacked = encoding.unpack(&sent, bytes_max)?;
    let more = unpacked.len().saturating_sub(sent.len());
    if !reservation.try_grow(more) {
        // Many small requests can wait at once.
        drop(unpacked);
        reservation.grow(more).await?;
        unpacked = encoding.unpack(&sent, bytes_max)?;
    }
    if [&b"\xff\xfe"[..], b"\xfe\xff"]
        .iter()
        .any(|mark| unpacked.starts_with(mark))
    {
        let message = "the body is UTF-16; send JSON as UTF-8";
        return Err(Problem::new(ErrorCode::BadRequest, message));
    }
    Ok(RequestBody {
        sent,
        unpacked,
        reservation,
    })
}

/// The compression of a body (RFC 9110, 8.4.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Identity,
    Gzip,
    Deflate,
}

impl Encoding {
    fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let mut found = Self::Identity;
        for value in headers.get_all(CONTENT_ENCODING) {
            let name = value.as_bytes().trim_ascii().to_ascii_lowercase();
            let next = match &*name {
                b"" | b"identity" => continue,
                b"gzip" | b"x-gzip" => Self::Gzip,
                b"deflate" => Self::Deflate,
                _ => return Err(Self::unsupported(&name)),
            };
            if found != Self::Identity {
                return Err(Self::unsupported(b"several"));
            }
            found = next;
        }
        Ok(found)
    }

    fn unsupported(name: &[u8]) -> Problem {
        let name = String::from_utf8_lossy(&name[..name.len().min(40)]);
        let message =
            format!("unsupported Content-Encoding {name:?}; use gzip, deflate, or no compression");
        Problem::new(ErrorCode::UnsupportedEncoding, message)
    }

    fn unpack(self, sent: &Bytes, bytes_max: usize) -> Result<Bytes, Problem> {
        let (unpacked, name) = match self {
            // No JSON begins with these bytes: the body is gzip without a header for it.
            Self::Identity if !sent.starts_with(b"\x1f\x8b") => return Ok(sent.clone()),
            Self::Identity | Self::Gzip => (inflate::gzip(sent, bytes_max), "gzip"),
            Self::Deflate => (inflate::deflate(sent, bytes_max), "deflate"),
        };
        unpacked.map(Bytes::from).map_err(|error| match error {
            InflateError::TooLarge => too_large(bytes_max),
            InflateError::Invalid(cause) => {
                let message = format!("the body cannot be decompressed with {name}: {cause}");
                Problem::new(ErrorCode::BadRequest, message)
            }
        })
    }
}

/// Where a body counts while it arrives.
enum Room<'a> {
    Ledger(&'a mut Reservation),
    Connection(&'a mut Charge),
}

impl Room<'_> {
    async fn grow(&mut self, bytes: usize) -> Result<(), NoRoom> {
        match self {
            Self::Ledger(reservation) => return reservation.grow(bytes).await,
            Self::Connection(charge) => charge.add(bytes),
        }
        Ok(())
    }
}

async fn read(body: Body, bytes_max: usize, mut room: Room<'_>) -> Result<Bytes, Problem> {
    let late = |_| {
        let message = format!(
            "the body did not arrive within {} s",
            BODY_TIMEOUT.as_secs()
        );
        Problem::new(ErrorCode::BadRequest, message).closing()
    };
    let announced = body.size_hint().lower();
    if announced > DRAINED_MAX {
        return Err(too_large(bytes_max).closing());
    }
    let refusal = if announced > bytes_max as u64 {
        too_large(bytes_max)
    } else if let Err(no_room) = room.grow(announced as usize).await {
        no_room.into()
    } else {
        let collecting = collect(body, announced as usize, bytes_max, room);
        let collected = tokio::time::timeout(BODY_TIMEOUT, collecting).await;
        return collected.map_err(late)?.map_err(Problem::closing);
    };
    // Read to its end, so that the connection can be used for the next request.
    tokio::time::timeout(BODY_TIMEOUT, drain(body))
        .await
        .map_err(late)?;
    Err(refusal)
}

/// `announced`: the bytes that `room` has already.
async fn collect(
    mut body: Body,
    announced: usize,
    bytes_max: usize,
    mut room: Room<'_>,
) -> Result<Bytes, Problem> {
    let mut all = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            let message = format!("the body did not arrive: {error}");
            Problem::new(ErrorCode::BadRequest, message)
        })?;
        let data = frame.into_data().unwrap_or_default();
        let length = all.len() + data.len();
        if length > bytes_max {
            return Err(too_large(bytes_max));
        }
        // Without an announced length, the buffer grows by doubling.
        let counted = announced.max(all.capacity());
        let capacity = match length > counted {
            true => length.max(2 * counted).min(bytes_max),
            false => counted,
        };
        room.grow(capacity.saturating_sub(counted)).await?;
        if all.is_empty() && data.len() == announced && body.is_end_stream() {
            return Ok(data);
        }
        all.reserve_exact(capacity - all.len());
        all.extend_from_slice(&data);
    }
    Ok(all.into())
}

async fn drain(mut body: Body) {
    while let Some(Ok(_)) = body.frame().await {}
}

fn too_large(bytes_max: usize) -> Problem {
    Problem::new(
        ErrorCode::TooLarge,
        format!("the body has more than {bytes_max} bytes"),
    )
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use crate::budget::Budget;
    use crate::core::work::Resource;
    use crate::work::SharedLedger;
    use axum::http::HeaderValue;
    use flate2::Compression;
    use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};

    fn packed(mut encoder: impl Read) -> Bytes {
        let mut packed = Vec::new();
        encoder.read_to_end(&mut packed).unwrap();
        packed.into()
    }

    fn unpack(encoding: &'static str, sent: &Bytes, most: usize) -> Result<Bytes, ErrorCode> {
        let value = HeaderValue::from_static(encoding);
        let headers = HeaderMap::from_iter([(CONTENT_ENCODING, value)]);
        Encoding::of(&headers)
            .and_then(|encoding| encoding.unpack(sent, most))
            .map_err(|problem| problem.code)
    }

    #[test]
    fn a_compressed_body_is_unpacked_within_its_bounds() {
        let text = Bytes::from("x".repeat(10_000));
        let fast = Compression::fast();
        let gzip = packed(GzEncoder::new(&*text, fast));
        for (encoding, sent) in [
            ("", &text),
            ("Identity", &text),
            ("gzip", &gzip),
            (" X-GZIP ", &gzip),
            ("", &gzip),
            ("deflate", &packed(ZlibEncoder::new(&*text, fast))),
            ("deflate", &packed(DeflateEncoder::new(&*text, fast))),
        ] {
            assert_eq!(
                unpack(encoding, sent, 10_000),
                Ok(text.clone()),
                "{encoding}"
            );
        }
        assert_eq!(unpack("gzip", &gzip, 9_999), Err(ErrorCode::TooLarge));
        assert_eq!(unpack("gzip", &text, 10_000), Err(ErrorCode::BadRequest));
        let cut = gzip.slice(..gzip.len() - 9);
        assert_eq!(unpack("gzip", &cut, 10_000), Err(ErrorCode::BadRequest));
        for other in ["br", "gzip, gzip", "zstd"] {
            assert_eq!(
                unpack(other, &gzip, 10_000),
                Err(ErrorCode::UnsupportedEncoding)
            );
        }
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_the_text() {
        let sent = Bytes::from_static(b"\xef\xbb\xbf{}");
        let unpacked = sent.clone();
        let reservation = SharedLedger::new(Resource::Bodies, 100, &Budget::of(1_000))
            .reservation(&"a".parse().unwrap(), Party::Backend);
        assert_eq!(
            RequestBody {
                sent,
                unpacked,
                reservation
            }
            .text(),
            b"{}"
        );
    }

    #[tokio::test]
    async fn a_body_waits_while_others_fill_the_limit() {
        let (bodies, app) = (
            SharedLedger::new(Resource::Bodies, 100, &Budget::of(1_000)),
            "a".parse().unwrap(),
        );
        let read = async || {
            let body = Body::from("x".repeat(50));
            read_body(
                &HeaderMap::new(),
                body,
                50,
                bodies.reservation(&app, Party::Backend),
            )
            .await
        };
        let held = [read().await.unwrap(), read().await.unwrap()];
        let mut third = std::pin::pin!(read());
        assert!(futures_util::FutureExt::now_or_never(&mut third).is_none());
        drop(held);
        assert_eq!(third.await.unwrap().text().len(), 50);
    }
}
