//! Reports a test that cannot run on this machine.

use std::{env, fmt::Display, fs::File, io::Write, thread};

/// The file in which `./dev test` collects skipped tests, one per line.
const SKIPS_VARIABLE: &str = "IKA_SKIPS";

/// Records that the calling test cannot run here. The caller then returns.
///
/// `./dev test` lists the test with `reason` and does not count it as passed.
///
/// # Panics
/// With `CI=true`, where every test must run.
pub fn skip(reason: impl Display) {
    assert!(env::var("CI").as_deref() != Ok("true"), "this test cannot run, which is a failure with CI=true: {reason}");
    eprintln!("skipped: {reason}");
    if let Some(path) = env::var_os(SKIPS_VARIABLE) {
        let test = env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| thread::current().name().unwrap_or("?").to_owned());
        let line = format!("{test}\t{}\n", reason.to_string().replace('\n', " "));
        let file = File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the list of skipped tests is writable");
    }
}
