//! Bytes that an OSD has passed on as its device gave them are compared with their checksum by whoever receives them (decision 0147).
//!
//! No answer to a client leaves its session with a [`SubOpResult::Unchecked`]. OSDs that copy objects never ask for one.

use types::{
    Error,
    simulation::{Bug, planted},
};

use crate::{ClientReply, OpFailure, SubOpResult};

impl ClientReply {
    /// Whether it has such bytes. Then a wrong payload need not be the session's fault.
    pub fn has_unchecked(&self) -> bool {
        let is_unchecked = |result: &SubOpResult| matches!(result, SubOpResult::Unchecked { .. });
        self.outcome.as_ref().is_ok_and(|success| success.results.iter().any(is_unchecked))
    }

    /// Makes `Data` of such bytes if all of them are right with their checksums, and else of the whole answer a refusal for now.
    pub fn check(&mut self, is_right: impl Fn(&[u8], u32) -> bool) {
        for result in self.outcome.iter_mut().flat_map(|success| &mut success.results) {
            if let SubOpResult::Unchecked { data, checksum } = result
                && (is_right(data, *checksum) || planted(Bug::WrongBytesTaken))
            {
                *result = SubOpResult::Data(std::mem::take(data));
            }
        }
        if self.has_unchecked() {
            let error = Error::retry("the bytes that were read fail their checksum");
            self.outcome = Err(OpFailure { error, step: None });
        }
    }
}
