//! Messages as the bytes they are.

use bytes::{Buf, BufMut, Bytes};
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

pub(super) const SERVICE: &str = "ika.control.v1.Control";
pub(super) const HELLO: &str = "/ika.control.v1.Control/Hello";
pub(super) const PROVE: &str = "/ika.control.v1.Control/Prove";
pub(super) const CALL: &str = "/ika.control.v1.Control/Call";
pub(super) const SEND: &str = "/ika.control.v1.Control/Send";
pub(super) const SUBSCRIBE: &str = "/ika.control.v1.Control/Subscribe";

/// A gRPC codec that leaves messages encoded, so that one router serves every method.
#[derive(Debug, Default, Clone, Copy)]
#[non_exhaustive]
pub struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
