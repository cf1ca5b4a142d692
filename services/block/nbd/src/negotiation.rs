//! The fixed newstyle negotiation of NBD as a pure state machine: options in, replies and next steps out.
//!
//! Invariants
//! 1. Where TLS is required, nothing is negotiated or revealed before `STARTTLS`.
//! 2. Block status is available only on the export for which it was selected.

use bytes::{Buf, BufMut};

use crate::request::{Agreement, PAYLOAD_BYTES_MAX};

/// What the server sends first: `NBDMAGIC`, `IHAVEOPT`, and the flags `FIXED_NEWSTYLE` and `NO_ZEROES`.
pub(crate) const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\x00\x03";
/// Bytes of an option's header.
pub const OPTION_HEADER_BYTES: usize = 16;
/// Bytes of an option's data. The protocol limits each string to 4,096 bytes.
const OPTION_BYTES_MAX: usize = 64 << 10;
const STRING_BYTES_MAX: usize = 4096;
const OPTION_MAGIC: u64 = u64::from_be_bytes(*b"IHAVEOPT");
const REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;

const CLIENT_FIXED_NEWSTYLE: u32 = 1;
const CLIENT_NO_ZEROES: u32 = 2;

const OPT_EXPORT_NAME: u32 = 1;
const OPT_ABORT: u32 = 2;
const OPT_LIST: u32 = 3;
const OPT_STARTTLS: u32 = 5;
const OPT_INFO: u32 = 6;
const OPT_GO: u32 = 7;
const OPT_STRUCTURED_REPLY: u32 = 8;
const OPT_LIST_META_CONTEXT: u32 = 9;
const OPT_SET_META_CONTEXT: u32 = 10;

const REP_ACK: u32 = 1;
const REP_SERVER: u32 = 2;
const REP_INFO: u32 = 3;
const REP_META_CONTEXT: u32 = 4;

const INFO_EXPORT: u16 = 0;
const INFO_BLOCK_SIZE: u16 = 3;

const FLAG_HAS_FLAGS: u16 = 1 << 0;
const FLAG_READ_ONLY: u16 = 1 << 1;
const FLAG_SEND_FLUSH: u16 = 1 << 2;
const FLAG_SEND_FUA: u16 = 1 << 3;
const FLAG_SEND_TRIM: u16 = 1 << 5;
const FLAG_SEND_WRITE_ZEROES: u16 = 1 << 6;
const FLAG_SEND_DF: u16 = 1 << 7;
const FLAG_CAN_MULTI_CONN: u16 = 1 << 8;

/// The only metadata context.
const ALLOCATION_CONTEXT: &str = "base:allocation";
pub(crate) const ALLOCATION_CONTEXT_ID: u32 = 1;
/// The store checksums blocks of this size, so smaller writes cost a read.
const PREFERRED_BLOCK_BYTES: u32 = 4096;

/// Why an option fails; the value is the reply type without its error bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    Unsupported = 1,
    Policy = 2,
    Invalid = 3,
    TlsRequired = 5,
    UnknownExport = 6,
}

/// Whether the connection must still be upgraded to TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsState {
    /// The server has no certificate.
    Unavailable,
    /// The client must send `STARTTLS` first.
    Required,
    /// The connection is encrypted.
    Active,
}

/// What the connection does next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Send these bytes, then read the next option.
    Reply(Vec<u8>),
    /// Send these bytes, then close the connection.
    Abort(Vec<u8>),
    /// Send these bytes, then perform the TLS handshake.
    StartTls(Vec<u8>),
    /// List the exports.
    List,
    /// Open an export.
    Open(Opening),
}

/// A request for one export.
#[derive(Debug, PartialEq, Eq)]
pub struct Opening {
    pub(crate) name: String,
    option: u32,
}

impl Opening {
    /// Whether transmission begins after a successful reply.
    pub(crate) fn begins_transmission(&self) -> bool {
        self.option != OPT_INFO
    }

    /// The reply when the export cannot be opened. `None` for `EXPORT_NAME`, which has no error reply.
    pub(crate) fn refuse(&self, refusal: Refusal, message: &str) -> Option<Vec<u8>> {
        (self.option != OPT_EXPORT_NAME).then(|| refuse(self.option, refusal, message))
    }
}

/// The state of one connection's negotiation.
#[derive(Debug)]
pub struct Negotiation {
    tls: TlsState,
    omits_zeroes: bool,
    has_structured_replies: bool,
    /// The export for which the client selected `base:allocation`.
    allocation_export: Option<String>,
}

impl Negotiation {
    /// Begins with the flags that the client sent after the greeting.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub fn new(client_flags: u32, tls: TlsState) -> Result<Self, String> {
        if client_flags & !CLIENT_NO_ZEROES != CLIENT_FIXED_NEWSTYLE {
            return Err(format!("invalid client flags {client_flags:#x}: expected fixed newstyle negotiation"));
        }
        let omits_zeroes = client_flags & CLIENT_NO_ZEROES != 0;
        Ok(Self { tls, omits_zeroes, has_structured_replies: false, allocation_export: None })
    }

    /// Decodes an option's header into its number and the length of its data.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub fn decode_header(header: &[u8; OPTION_HEADER_BYTES]) -> Result<(u32, usize), String> {
        let mut header = &header[..];
        let (magic, option, length) = (header.get_u64(), header.get_u32(), header.get_u32() as usize);
        if magic != OPTION_MAGIC {
            return Err(format!("invalid option magic {magic:#018x}: expected IHAVEOPT"));
        }
        if length > OPTION_BYTES_MAX {
            return Err(format!("option {option} has {length} bytes; the limit is {OPTION_BYTES_MAX}"));
        }
        Ok((option, length))
    }

    /// Handles one option.
    ///
    /// # Errors
    /// The reason to close the connection, where the protocol has no error reply.
    pub fn handle(&mut self, option: u32, data: &[u8]) -> Result<Step, String> {
        match self.step(option, data) {
            Ok(step) => Ok(step),
            Err((_, message)) if option == OPT_EXPORT_NAME => Err(message.to_owned()),
            Err((refusal, message)) => Ok(Step::Reply(refuse(option, refusal, message))),
        }
    }

    fn step(&mut self, option: u32, mut data: &[u8]) -> Result<Step, (Refusal, &'static str)> {
        const MALFORMED: (Refusal, &str) = (Refusal::Invalid, "the option's data is malformed");
        let acknowledgement = || reply(option, REP_ACK, &[]);
        match option {
            OPT_ABORT => Ok(Step::Abort(acknowledgement())),
            _ if self.tls == TlsState::Required && option != OPT_STARTTLS => {
                Err((Refusal::TlsRequired, "this server requires TLS"))
            }
            OPT_STARTTLS | OPT_LIST | OPT_STRUCTURED_REPLY if !data.is_empty() => Err(MALFORMED),
            OPT_STARTTLS => match self.tls {
                TlsState::Required => {
                    self.tls = TlsState::Active;
                    Ok(Step::StartTls(acknowledgement()))
                }
                TlsState::Active => Err((Refusal::Invalid, "TLS is active already")),
                TlsState::Unavailable => Err((Refusal::Policy, "this server has no TLS certificate")),
            },
            OPT_LIST => Ok(Step::List),
            OPT_STRUCTURED_REPLY => {
                self.has_structured_replies = true;
                Ok(Step::Reply(acknowledgement()))
            }
            OPT_EXPORT_NAME => Ok(Step::Open(Opening { name: text(data).ok_or(MALFORMED)?.to_owned(), option })),
            OPT_INFO | OPT_GO => {
                let name = take_string(&mut data).ok_or(MALFORMED)?;
                // The reply always has both kinds of information that this server knows.
                let requests = data.try_get_u16().map_err(|_| MALFORMED)?;
                if data.len() != usize::from(requests) * 2 {
                    return Err(MALFORMED);
                }
                Ok(Step::Open(Opening { name: name.to_owned(), option }))
            }
            OPT_LIST_META_CONTEXT | OPT_SET_META_CONTEXT => {
                let is_selection = option == OPT_SET_META_CONTEXT;
                if is_selection {
                    self.allocation_export = None;
                    if !self.has_structured_replies {
                        return Err((Refusal::Invalid, "metadata contexts need structured replies"));
                    }
                }
                let (name, queries) = decode_context_queries(data).ok_or(MALFORMED)?;
                let lists_all = !is_selection && (queries.is_empty() || queries.contains(&"base:"));
                if !lists_all && !queries.contains(&ALLOCATION_CONTEXT) {
                    return Ok(Step::Reply(acknowledgement()));
                }
                let id = if is_selection { ALLOCATION_CONTEXT_ID } else { 0 };
                if is_selection {
                    self.allocation_export = Some(name.to_owned());
                }
                let context = reply(option, REP_META_CONTEXT, &[&id.to_be_bytes(), ALLOCATION_CONTEXT.as_bytes()]);
                Ok(Step::Reply([context, acknowledgement()].concat()))
            }
            _ => Err((Refusal::Unsupported, "this option is not supported")),
        }
    }

    /// The terms of transmission on the opened export.
    pub(crate) fn agreement(&self, opening: &Opening, size: u64, is_read_only: bool) -> Agreement {
        Agreement {
            size,
            is_read_only,
            has_structured_replies: self.has_structured_replies,
            has_block_status: self.allocation_export.as_ref() == Some(&opening.name),
        }
    }

    /// The reply when the export is open.
    pub(crate) fn accept(&self, opening: &Opening, agreement: &Agreement) -> Vec<u8> {
        let mut flags = FLAG_HAS_FLAGS | FLAG_SEND_FLUSH | FLAG_CAN_MULTI_CONN;
        flags |= match agreement.is_read_only {
            true => FLAG_READ_ONLY,
            false => FLAG_SEND_FUA | FLAG_SEND_TRIM | FLAG_SEND_WRITE_ZEROES,
        };
        if agreement.has_structured_replies {
            flags |= FLAG_SEND_DF;
        }
        let export = [&agreement.size.to_be_bytes()[..], &flags.to_be_bytes()].concat();
        if opening.option == OPT_EXPORT_NAME {
            let padding: &[u8] = if self.omits_zeroes { &[] } else { &[0; 124] };
            return [&export, padding].concat();
        }
        let block_sizes = [1, PREFERRED_BLOCK_BYTES, PAYLOAD_BYTES_MAX].map(u32::to_be_bytes).concat();
        [
            reply(opening.option, REP_INFO, &[&INFO_EXPORT.to_be_bytes(), &export]),
            reply(opening.option, REP_INFO, &[&INFO_BLOCK_SIZE.to_be_bytes(), &block_sizes]),
            reply(opening.option, REP_ACK, &[]),
        ]
        .concat()
    }
}

/// The reply to `LIST`: the names of the exports, or why they cannot be listed.
pub(crate) fn list_reply(names: Result<Vec<String>, String>) -> Vec<u8> {
    match names {
        Ok(names) => {
            let entry = |name: &String| reply(OPT_LIST, REP_SERVER, &[&length_of(name.len()), name.as_bytes()]);
            names.iter().flat_map(entry).chain(reply(OPT_LIST, REP_ACK, &[])).collect()
        }
        Err(message) => refuse(OPT_LIST, Refusal::Policy, &message),
    }
}

fn refuse(option: u32, refusal: Refusal, message: &str) -> Vec<u8> {
    reply(option, 1 << 31 | refusal as u32, &[shortened(message).as_bytes()])
}

/// The longest prefix of a message that the protocol allows.
pub(crate) fn shortened(message: &str) -> &str {
    &message[..message.floor_char_boundary(STRING_BYTES_MAX)]
}

fn reply(option: u32, kind: u32, parts: &[&[u8]]) -> Vec<u8> {
    let data = parts.concat();
    let mut bytes = Vec::with_capacity(20 + data.len());
    bytes.put_u64(REPLY_MAGIC);
    bytes.put_u32(option);
    bytes.put_u32(kind);
    bytes.extend(length_of(data.len()));
    bytes.extend(data);
    bytes
}

fn length_of(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("a reply holds at most a few strings").to_be_bytes()
}

/// The export name and the queries of a metadata context option.
fn decode_context_queries(mut data: &[u8]) -> Option<(&str, Vec<&str>)> {
    let name = take_string(&mut data)?;
    let queries = (0..data.try_get_u32().ok()?).map(|_| take_string(&mut data)).collect::<Option<_>>()?;
    data.is_empty().then_some((name, queries))
}

fn take_string<'a>(data: &mut &'a [u8]) -> Option<&'a str> {
    let length = data.try_get_u32().ok()? as usize;
    text(data.split_off(..length)?)
}

fn text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| text.len() <= STRING_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply_kind(step: Result<Step, String>) -> u32 {
        let Ok(Step::Reply(bytes)) = step else { panic!("{step:?} is not a reply") };
        (&bytes[12..]).get_u32()
    }

    fn named(name: &str, rest: &[u8]) -> Vec<u8> {
        [&length_of(name.len())[..], name.as_bytes(), rest].concat()
    }

    #[test]
    fn nothing_is_revealed_before_required_tls() {
        let mut negotiation = Negotiation::new(3, TlsState::Required).unwrap();
        for option in [OPT_LIST, OPT_INFO, OPT_GO, OPT_STRUCTURED_REPLY, OPT_SET_META_CONTEXT, 99] {
            assert_eq!(reply_kind(negotiation.handle(option, &[])), 0x8000_0005, "option {option}");
        }
        assert_eq!(negotiation.handle(OPT_EXPORT_NAME, b"p/i"), Err("this server requires TLS".to_owned()));
        assert!(matches!(negotiation.handle(OPT_STARTTLS, &[]), Ok(Step::StartTls(_))));
        assert_eq!(negotiation.handle(OPT_LIST, &[]), Ok(Step::List));
        assert_eq!(reply_kind(negotiation.handle(OPT_STARTTLS, &[])), 0x8000_0003);
    }

    #[test]
    fn block_status_holds_for_the_selected_export_only() {
        let mut negotiation = Negotiation::new(1, TlsState::Unavailable).unwrap();
        let selection = named("p/a", &[&[0, 0, 0, 1], &named(ALLOCATION_CONTEXT, &[])[..]].concat());
        assert_eq!(reply_kind(negotiation.handle(OPT_SET_META_CONTEXT, &selection)), 0x8000_0003);
        assert_eq!(reply_kind(negotiation.handle(OPT_STRUCTURED_REPLY, &[])), REP_ACK);
        assert_eq!(reply_kind(negotiation.handle(OPT_SET_META_CONTEXT, &selection)), REP_META_CONTEXT);
        for (name, expected) in [("p/a", true), ("p/b", false)] {
            let Ok(Step::Open(opening)) = negotiation.handle(OPT_GO, &named(name, &[0, 0])) else { panic!() };
            assert_eq!(negotiation.agreement(&opening, 0, false).has_block_status, expected);
        }
    }

    #[test]
    fn malformed_options_are_refused_and_negotiation_goes_on() {
        let mut negotiation = Negotiation::new(1, TlsState::Unavailable).unwrap();
        let long = named(&"n".repeat(STRING_BYTES_MAX + 1), &[0, 0]);
        for data in [&[][..], &[0xff; 4], &named("p/a", &[]), &named("p/a", &[0, 1]), &[0, 0, 0, 1, 0xff, 0, 0], &long]
        {
            assert_eq!(reply_kind(negotiation.handle(OPT_GO, data)), 0x8000_0003, "{data:?}");
        }
        assert_eq!(reply_kind(negotiation.handle(OPT_STARTTLS, &[])), 0x8000_0002);
        assert_eq!(reply_kind(negotiation.handle(11, &[])), 0x8000_0001);
        assert!(Negotiation::new(0, TlsState::Unavailable).is_err() && Negotiation::new(5, TlsState::Active).is_err());
        assert!(Negotiation::decode_header(b"IHAVEOPT\0\0\0\x07\0\x01\0\x01").unwrap_err().contains("limit"));
    }
}
