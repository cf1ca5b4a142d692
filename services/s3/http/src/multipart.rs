//! `multipart/form-data` (RFC 7578), parsed by multer.
//!
//! multer buffers all input that is ready and has no limit for headers. It therefore gets its input only on demand.

use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, channel::mpsc};
use hyper::{HeaderMap, header::CONTENT_DISPOSITION};
use s3s::{S3Error, S3ErrorCode, S3Result};

use crate::errors::{invalid_argument, refuse};

/// Bytes of the headers of one field of a form. A longer preamble may also be refused.
const HEADER_BYTES_MAX: usize = 4096;
/// Bytes of a boundary (RFC 2046).
const BOUNDARY_BYTES_MAX: usize = 70;

#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// A part begins, and the previous part has ended.
    Part { name: String, filename: Option<String> },
    /// Non-empty bytes of the current part.
    Data(Bytes),
    /// The last part has ended.
    End,
}

#[derive(Debug)]
pub struct Multipart {
    input: mpsc::Sender<Bytes>,
    parser: multer::Multipart<'static>,
    field: Option<multer::Field<'static>>,
    /// Bytes of input since the last event.
    buffered: usize,
}

fn long_headers() -> S3Error {
    malformed("a part's headers exceed 4096 bytes")
}

pub fn malformed(reason: &str) -> S3Error {
    refuse(S3ErrorCode::MalformedPOSTRequest, format!("The form is not valid multipart/form-data: {reason}."))
}

impl Multipart {
    pub fn new(content_type: &str) -> S3Result<Self> {
        let boundary =
            parameter(content_type, "boundary").filter(|text| (1..=BOUNDARY_BYTES_MAX).contains(&text.len()));
        let boundary = boundary.ok_or_else(|| malformed("Content-Type needs a boundary of 1 to 70 characters"))?;
        let (input, received) = mpsc::channel(1);
        let parser = multer::Multipart::new(received.map(Ok::<_, std::convert::Infallible>), boundary);
        Ok(Self { input, parser, field: None, buffered: 0 })
    }

    /// Adds input. Call [`Self::next_event`] before adding more, and add none after [`Event::End`].
    pub fn push(&mut self, input: Bytes) {
        self.buffered += input.len();
        self.input.try_send(input).expect("each call of `next_event` empties the channel");
    }

    /// The next event, or `None` when more input is needed.
    pub fn next_event(&mut self) -> S3Result<Option<Event>> {
        let invalid = |error: multer::Error| malformed(&error.to_string());
        while let Some(field) = &mut self.field {
            let Some(chunk) = field.chunk().now_or_never() else { return Ok(None) };
            self.buffered = 0;
            match chunk.map_err(invalid)? {
                Some(data) if data.is_empty() => {}
                Some(data) => return Ok(Some(Event::Data(data))),
                None => self.field = None,
            }
        }
        let Some(field) = self.parser.next_field().now_or_never() else {
            return if self.buffered > HEADER_BYTES_MAX + BOUNDARY_BYTES_MAX { Err(long_headers()) } else { Ok(None) };
        };
        self.field = field.map_err(invalid)?;
        self.field.as_ref().map_or(Ok(Event::End), |field| part(field.headers())).map(Some)
    }
}

fn part(headers: &HeaderMap) -> S3Result<Event> {
    if headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>() > HEADER_BYTES_MAX {
        return Err(long_headers());
    }
    let disposition = headers.get(CONTENT_DISPOSITION).map(|value| value.as_bytes()).unwrap_or_default();
    let disposition = std::str::from_utf8(disposition).map_err(|_| malformed("a part's headers are not UTF-8"))?;
    let name = parameter(disposition, "name").ok_or_else(|| malformed("a part has no name"))?;
    Ok(Event::Part { name, filename: parameter(disposition, "filename") })
}

/// A parameter of a header value such as `form-data; name="file"`. Browsers do not escape backslashes in file names, so
/// only `\"` is an escape sequence. multer would also find a parameter inside the quoted value of another.
fn parameter(header: &str, wanted: &str) -> Option<String> {
    let mut rest = header;
    loop {
        let (name, value) = rest.split_once(';')?.1.split_once('=')?;
        let value = value.trim_start();
        let (value, after) = match value.strip_prefix('"') {
            Some(quoted) => {
                let (end, _) = quoted.match_indices('"').find(|(at, _)| !quoted[..*at].ends_with('\\'))?;
                (quoted[..end].replace("\\\"", "\""), &quoted[end + 1..])
            }
            None => {
                let (token, after) = value.split_at(value.find(';').unwrap_or(value.len()));
                (token.trim_end().to_owned(), after)
            }
        };
        if name.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        rest = after;
    }
}

/// Extracts the file from the rest of a form. Fields after the file are skipped, as on AWS.
#[derive(Debug)]
pub struct FormFile {
    parser: Multipart,
    sizes: RangeInclusive<u64>,
    size: u64,
    has_ended: bool,
}

impl FormFile {
    /// `parser` is at the start of the file, which must have one of `sizes`.
    pub fn new(parser: Multipart, sizes: RangeInclusive<u64>) -> Self {
        Self { parser, sizes, size: 0, has_ended: false }
    }

    /// Returns `None` when more input is needed.
    pub fn decode(&mut self, input: Bytes) -> S3Result<Option<Bytes>> {
        if self.has_ended {
            return Ok(None);
        }
        self.parser.push(input);
        match self.parser.next_event()? {
            Some(Event::Data(data)) => {
                self.size += data.len() as u64;
                if self.size > *self.sizes.end() {
                    let message = format!("The policy permits at most {} bytes.", self.sizes.end());
                    return Err(refuse(S3ErrorCode::EntityTooLarge, message));
                }
                return Ok(Some(data));
            }
            Some(Event::Part { name, .. }) if name.eq_ignore_ascii_case("file") => {
                return Err(invalid_argument("A form uploads exactly one file."));
            }
            Some(Event::Part { .. } | Event::End) => self.has_ended = true,
            None => {}
        }
        Ok(None)
    }

    /// Call at the end of the input.
    pub fn finish(self) -> S3Result<()> {
        if !self.has_ended {
            return Err(malformed("the body ends inside the file"));
        }
        if self.size < *self.sizes.start() {
            let message = format!("The policy requires at least {} bytes.", self.sizes.start());
            return Err(refuse(S3ErrorCode::EntityTooSmall, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tests_kit::{for_each_seed, mutations};

    const BODY: &[u8] = b"--xyz\r\nContent-Disposition: form-data; name=key\r\n\r\nk\r\n\
        --xyz\r\ncontent-disposition: form-data; filename=\"a; name=\\\"b\"; name=\"file\"\r\nContent-Type: a/b\r\n\r\n\
        \r\n--xy\r\n\r\n--xyz--\r\n";

    /// Name, file name and content.
    type Part = (String, Option<String>, Vec<u8>);

    /// `None` for a malformed or truncated body.
    fn parse(body: &[u8], step: usize) -> Option<Vec<Part>> {
        let mut parser = Multipart::new("multipart/form-data; charset=utf-8; Boundary=\"xyz\"").unwrap();
        let mut parts = Vec::new();
        for input in body.chunks(step) {
            parser.push(Bytes::copy_from_slice(input));
            while let Some(event) = parser.next_event().ok()? {
                match event {
                    Event::Part { name, filename } => parts.push((name, filename, Vec::new())),
                    Event::Data(data) => parts.last_mut().into_iter().for_each(|part| part.2.extend(&data)),
                    Event::End => return Some(parts),
                }
            }
        }
        None
    }

    #[test]
    fn parts_are_found_wherever_the_input_is_split() {
        let expected = vec![
            ("key".to_owned(), None, b"k".to_vec()),
            ("file".to_owned(), Some("a; name=\"b".to_owned()), b"\r\n--xy\r\n".to_vec()),
        ];
        for step in 1..=BODY.len() {
            assert_eq!(parse(BODY, step).as_ref(), Some(&expected), "{step}");
        }
        assert_eq!(parse(&BODY[..BODY.len() - 3], 5), None);
    }

    #[test]
    fn endless_headers_and_preambles_are_refused() {
        for start in ["", "--xyz\r\nName: "] {
            let mut parser = Multipart::new("multipart/form-data; boundary=xyz").unwrap();
            let outcomes = [start.to_owned(), "a".repeat(4000), "a".repeat(200)].map(|input| {
                parser.push(input.into());
                parser.next_event().is_ok()
            });
            assert_eq!(outcomes, [true, true, false]);
        }
    }

    #[test]
    fn damaged_input_gives_the_same_result_however_it_is_split() {
        for_each_seed(1..2, |seed| {
            for body in mutations(BODY, seed) {
                assert_eq!(parse(&body, 3), parse(&body, 1000), "{}", body.escape_ascii());
            }
        });
    }
}
