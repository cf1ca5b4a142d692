//! A streaming decoder for the `aws-chunked` encoding. Its memory does not depend on the size of a chunk.
//!
//! ```text
//! SIZE[;chunk-signature=HEX] CRLF DATA CRLF   repeated; SIZE is hexadecimal
//! 0[;chunk-signature=HEX] CRLF
//! NAME:VALUE CRLF                             trailers, then x-amz-trailer-signature if the chunks are signed
//! ```

use bytes::{Buf, Bytes};
use ring::digest;
use s3s::{S3Error, S3ErrorCode, S3Result};

use super::{Trailers, incomplete};
use crate::{errors::refuse, signature::sigv4::ChunkVerifier};

/// Bytes of a chunk's header line in an `aws-chunked` body, and of all its trailers together.
const TEXT_BYTES_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Header,
    /// With the number of bytes left.
    Data(u64),
    /// The line break after the data.
    DataEnd,
    Trailers,
}

pub struct ChunkDecoder {
    verifier: Option<ChunkVerifier>,
    state: State,
    /// An incomplete line, or the trailers.
    text: Vec<u8>,
    hash: digest::Context,
    signature: String,
}

fn malformed(reason: &str) -> S3Error {
    refuse(S3ErrorCode::InvalidRequest, format!("The aws-chunked body is malformed: {reason}."))
}

impl ChunkDecoder {
    /// With a verifier, every chunk and any trailers must be signed.
    pub fn new(verifier: Option<ChunkVerifier>) -> Self {
        let hash = digest::Context::new(&digest::SHA256);
        Self { verifier, state: State::Header, text: Vec::new(), hash, signature: String::new() }
    }

    /// Consumes `input` up to the end of the next data. Returns `None` when `input` is used up.
    pub fn decode(&mut self, input: &mut Bytes) -> S3Result<Option<Bytes>> {
        while !input.is_empty() {
            if let State::Data(left) = self.state {
                let data = input.split_to(usize::try_from(left).unwrap_or(usize::MAX).min(input.len()));
                if self.verifier.is_some() {
                    self.hash.update(&data);
                }
                let left = left - data.len() as u64;
                self.state = if left == 0 { State::DataEnd } else { State::Data(left) };
                return Ok(Some(data));
            }
            let line_end = memchr::memchr(b'\n', input).map(|at| at + 1);
            let length = line_end.unwrap_or(input.len());
            if self.text.len() + length > TEXT_BYTES_MAX {
                return Err(malformed("a chunk header or the trailers exceed 4096 bytes"));
            }
            self.text.extend_from_slice(&input[..length]);
            input.advance(length);
            if line_end.is_some() && self.state != State::Trailers {
                self.end_line()?;
            }
        }
        Ok(None)
    }

    fn end_line(&mut self) -> S3Result<()> {
        let line = std::mem::take(&mut self.text);
        let line = std::str::from_utf8(&line).ok().and_then(|line| line.strip_suffix("\r\n"));
        if self.state == State::DataEnd {
            if line != Some("") {
                return Err(malformed("a chunk is longer than its header says"));
            }
            self.state = State::Header;
            return self.end_chunk();
        }
        let line = line.ok_or_else(|| malformed("a chunk header does not end with CRLF"))?;
        let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
        let size = u64::from_str_radix(size, 16).map_err(|_| malformed("a chunk size is not hexadecimal"))?;
        signature.clone_into(&mut self.signature);
        if size > 0 {
            self.state = State::Data(size);
            return Ok(());
        }
        self.state = State::Trailers;
        self.end_chunk()
    }

    fn end_chunk(&mut self) -> S3Result<()> {
        let Some(verifier) = &mut self.verifier else { return Ok(()) };
        let hash = std::mem::replace(&mut self.hash, digest::Context::new(&digest::SHA256));
        verifier.verify_chunk(hash.finish(), &self.signature)
    }

    /// Call at the end of the input. Returns the verified trailers.
    pub fn finish(self) -> S3Result<Trailers> {
        if self.state != State::Trailers {
            return Err(incomplete());
        }
        let text = std::str::from_utf8(&self.text).map_err(|_| malformed("the trailers are not UTF-8"))?;
        let mut trailers = Trailers::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (name, value) = line.split_once(':').ok_or_else(|| malformed("a trailer is not NAME:VALUE"))?;
            if trailers.insert(name.to_ascii_lowercase(), value.trim().to_owned()).is_some() {
                return Err(malformed("a trailer is repeated"));
            }
        }
        let signature = trailers.remove("x-amz-trailer-signature");
        if let Some(mut verifier) = self.verifier.filter(|_| !trailers.is_empty()) {
            let lines: String = trailers.iter().flat_map(|(name, value)| [name, ":", value, "\n"]).collect();
            verifier.verify_trailers(&lines, &signature.unwrap_or_default())?;
        }
        Ok(trailers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tests_kit::{for_each_seed, mutations};

    const BODY: &[u8] = b"5\r\nab\r\nc\r\nA\r\n0123456789\r\n0\r\nX-Amz-Checksum-Crc32: AAAA\r\n\r\n";

    fn decode(body: &[u8], step: usize) -> Option<(Vec<u8>, Trailers)> {
        let mut decoder = ChunkDecoder::new(None);
        let mut decoded = Vec::new();
        for mut input in body.chunks(step).map(Bytes::copy_from_slice) {
            while let Some(data) = decoder.decode(&mut input).ok()? {
                decoded.extend(data);
            }
        }
        Some((decoded, decoder.finish().ok()?))
    }

    #[test]
    fn chunks_and_trailers_are_decoded() {
        let trailers = Trailers::from([("x-amz-checksum-crc32".to_owned(), "AAAA".to_owned())]);
        assert_eq!(decode(BODY, 3), Some((b"ab\r\nc0123456789".to_vec(), trailers)));
        for malformed in [&b"1\r\nab\r\n0\r\n"[..], b"1\r\na\r\n", b"x\r\n", b"0\r\nno colon\r\n", &[b'1'; 5000]] {
            assert_eq!(decode(malformed, 3), None, "{}", malformed.escape_ascii());
        }
    }

    #[test]
    fn a_huge_chunk_is_passed_on_without_buffering() {
        let mut input = Bytes::from_static(b"ffffffffff\r\nabc");
        assert_eq!(ChunkDecoder::new(None).decode(&mut input).unwrap().unwrap(), "abc");
    }

    #[test]
    fn damaged_input_gives_the_same_result_however_it_is_split() {
        for_each_seed(1..2, |seed| {
            for body in mutations(BODY, seed) {
                assert_eq!(decode(&body, 1), decode(&body, 1000), "{}", body.escape_ascii());
            }
        });
    }
}
