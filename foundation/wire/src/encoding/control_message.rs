//! Tags of the typed control messages and their replies.

use bytes::Bytes;
use types::{
    Error, Result,
    error_text::{Feature, lacks},
};

use super::{
    control::{decode, encode},
    field::{Listed, choice, record},
};
use crate::{ConditionReport, ControlMessage, DigestScope, DigestUpdate, MessageReply, RecordRequest, unknown_message};

record!(ConditionReport { 1 code, 2 subject, 3 detail });

record!(DigestScope { 1 epoch, 2 outdated_pgs });
record!(DigestUpdate { 1 nonce, 2 sequence, 3 is_first, 4 digest, 5 removed_osds, 6 removed_pgs, 7 scope });

choice!(RecordRequest {
    1 List { 1 patterns, 2 after },
    2 Swap { 1 key, 2 expected, 3 value },
    3 Watch { 1 patterns, 2 seen, 3 wait },
});

choice!(ControlMessage {
    1 Forwarded { 1 asker, 2 release, 3 message },
    2 Report(1 report),
    3 Record { 1 id, 2 request },
    4 Statistics(1 update),
} check check_forwarded_once);

choice!(MessageReply {
    1 Done,
    2 Page { 1 records, 2 next },
    3 Swapped,
    4 Differs,
    5 Digest(1 digest),
});

impl Listed for String {}

fn check_forwarded_once(message: &ControlMessage) -> Result<()> {
    match message {
        ControlMessage::Forwarded { message, .. } if matches!(**message, ControlMessage::Forwarded { .. }) => {
            Err(Error::invalid("a message was forwarded twice"))
        }
        _ => Ok(()),
    }
}

/// The bytes of a message.
pub fn encode_control_message(message: &ControlMessage) -> Bytes {
    encode(message)
}

/// Decodes a message. A variant of a later release gives the error of [`unknown_message`].
pub fn decode_control_message(bytes: &[u8]) -> Result<ControlMessage> {
    decode("control message", bytes)
        .map_err(|error| if lacks(&error, Feature::Variant) { unknown_message() } else { error })
}

/// The bytes of a message's reply.
pub fn encode_message_reply(reply: &MessageReply) -> Bytes {
    encode(reply)
}

/// Decodes a message's reply.
pub fn decode_message_reply(bytes: &[u8]) -> Result<MessageReply> {
    decode("reply to a control message", bytes)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use types::{BootNonce, Epoch, OsdId, PgId, PoolId};

    use super::*;
    use crate::{ClusterDigest, CommandId, ControlCall, ControlReply, is_unknown_message};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn record(request: RecordRequest) -> ControlMessage {
        ControlMessage::Record { id: CommandId { asker: 7, sequence: 8 }, request }
    }

    fn forwarded(message: ControlMessage) -> ControlMessage {
        match ControlCall::from(message).forwarded("osd.1".parse().unwrap(), Some(7)) {
            ControlCall::Message(message) => message,
            ControlCall::Request(_) => unreachable!(),
        }
    }

    #[test]
    fn messages_keep_their_bytes() {
        let report = ControlMessage::Report(ConditionReport::new("C", "s", "d"));
        let patterns = vec!["a/".to_owned(), String::new()];
        let messages = [
            report.clone(),
            forwarded(report),
            record(RecordRequest::List { patterns: patterns.clone(), after: Some("a/b".to_owned()) }),
            // An empty value differs from an absent one.
            record(RecordRequest::Swap { key: "k".to_owned(), expected: Some(Bytes::new()), value: None }),
            record(RecordRequest::Watch { patterns, seen: 9, wait: Duration::from_secs(3) }),
        ];
        for message in &messages {
            assert_eq!(&decode_control_message(&encode_control_message(message)).unwrap(), message);
        }
        assert_eq!(
            messages.map(|message| hex(&encode_control_message(&message))),
            [
                "0101120b0a090a01431201731a0164",
                "01010a180a056f73642e3110071a0d120b0a090a01431201731a0164",
                "01011a150a0408071008120d0a0b0a02612f0a001203612f62",
                "01011a0f0a0408071008120712050a016b1200",
                "01011a180a040807100812101a0e0a02612f0a0010091880bcc1960b"
            ]
        );
    }

    #[test]
    fn a_digest_update_keeps_its_bytes() {
        let pg = |seed| PgId { pool: PoolId(1), seed };
        let message = ControlMessage::Statistics(Box::new(DigestUpdate {
            nonce: BootNonce(1),
            sequence: 2,
            is_first: true,
            digest: ClusterDigest { copies: 4, ..ClusterDigest::default() },
            removed_osds: vec![OsdId(0), OsdId(5)],
            removed_pgs: vec![pg(6)],
            scope: Some(DigestScope { epoch: Epoch(3), outdated_pgs: vec![pg(7)] }),
        }));
        let bytes = encode_control_message(&message);
        assert_eq!(decode_control_message(&bytes).unwrap(), message);
        assert_eq!(
            hex(&bytes),
            "010122280a26080110021801220a2a0040049208009a0800280028053204080110063a080803120408011007"
        );
    }

    #[test]
    fn replies_keep_their_bytes() {
        let replies = [
            MessageReply::Done,
            MessageReply::Page { records: vec![("k".to_owned(), "v".into())], next: Some("k".to_owned()) },
            MessageReply::Swapped,
            MessageReply::Differs,
            MessageReply::Digest(9),
        ];
        for reply in &replies {
            assert_eq!(&MessageReply::try_from(ControlReply::from(reply.clone())).unwrap(), reply);
        }
        assert_eq!(
            replies.map(|reply| hex(&encode_message_reply(&reply))),
            ["01010a00", "0101120b0a060a016b12017612016b", "01011a00", "01012200", "01012a020809"]
        );
    }

    #[test]
    fn a_message_of_a_later_release_is_refused_as_unknown() {
        // The version, the oldest reader, and an empty variant with the tag 15.
        assert!(is_unknown_message(&decode_control_message(&[1, 1, 15 << 3 | 2, 0]).unwrap_err()));
        assert!(!is_unknown_message(&decode_control_message(&[1, 1, 2 << 3 | 2, 9]).unwrap_err()));
    }

    #[test]
    fn a_message_is_forwarded_only_once() {
        let twice = forwarded(forwarded(ControlMessage::Report(ConditionReport::new("C", "s", "d"))));
        let error = decode_control_message(&encode_control_message(&twice)).unwrap_err();
        assert!(error.message.contains("forwarded twice"), "{error}");
    }
}
