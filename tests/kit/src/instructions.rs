//! What code costs, in instructions: unlike time they are the same on a slow or busy machine, so a change that makes a path
//! longer is seen (decision 0141).
//!
//! A test calls [`count_instructions`], which runs that same test again under callgrind. There it gets a [`case_to_count`],
//! prepares it, and hands the part that counts to [`counted`].

use std::{env, hint::black_box, io::ErrorKind, process::Command};

/// By how much a recorded figure may be exceeded. It is changed only with a reason, in the commit that changes the path.
const TOLERANCE_PERCENT: u64 = 3;

/// Tells the test under callgrind its case.
const CASE_VARIABLE: &str = "IKA_COUNTED_CASE";

/// What was given to [`count_instructions`], in the process that it started.
pub fn case_to_count() -> Option<String> {
    env::var(CASE_VARIABLE).ok()
}

/// Does the work whose instructions count. Those of other threads and of the kernel do not.
#[inline(never)]
pub fn counted(work: &mut dyn FnMut()) {
    work();
    // Callgrind knows this function by its name, so it must not end in a jump.
    black_box(());
}

/// Instructions that the calling test spends in [`counted`] for this case. `None`, with a word on it, where there is no valgrind.
///
/// # Panics
/// When the test fails under callgrind, or counts nothing.
pub fn count_instructions(case: &str) -> Option<u64> {
    let thread = std::thread::current();
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(concat!("--toggle-collect=", module_path!(), "::counted*"))
        .arg(env::current_exe().expect("a test knows its own file"))
        .args(["--exact", "--nocapture", thread.name().expect("a test's thread has its name")])
        .env(CASE_VARIABLE, case)
        .output();
    if output.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        crate::skip("valgrind is not installed");
        return None;
    }
    let output = output.expect("valgrind runs");
    let told = String::from_utf8_lossy(&output.stderr);
    let collected = told.lines().find_map(|line| line.split_once("Collected :")?.1.trim().parse().ok());
    assert!(output.status.success() && collected > Some(0), "{case}: {told}");
    collected
}

/// Fails when something costs more than was recorded.
///
/// # Panics
/// Then.
pub fn expect_instructions(what: &str, found: u64, recorded: u64) {
    println!("{what}: {found} instructions, {recorded} recorded");
    assert!(
        found * 100 <= recorded * (100 + TOLERANCE_PERCENT),
        "{what}: {found} instructions; {recorded} are recorded, and {TOLERANCE_PERCENT} % more allowed"
    );
}
