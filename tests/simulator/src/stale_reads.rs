//! A bug planted in the simulated client's shell: a cache of direct reads that no write invalidates.
//!
//! Its results are whole, older versions of a register, so only the check of linearizability can find it.

use std::collections::BTreeMap;

use client_ops::{Submission, Target};
use wire::OpSuccess;

#[derive(Default)]
pub(crate) struct StaleCache {
    /// The register of each operation, by handle.
    registers: BTreeMap<u64, Vec<u8>>,
    results: BTreeMap<Vec<u8>, OpSuccess>,
}

impl StaleCache {
    pub fn note_submission(&mut self, submission: &Submission) {
        if let Target::Object(object) = &submission.target
            && object.name.starts_with(b"register-")
        {
            self.registers.insert(submission.handle, object.name.to_vec());
        }
    }

    /// The result of the client's first direct read of the same register.
    pub fn result_for(&mut self, handle: u64, fresh: OpSuccess) -> OpSuccess {
        match self.registers.remove(&handle) {
            Some(register) => self.results.entry(register).or_insert(fresh).clone(),
            None => fresh,
        }
    }
}
