//! A cluster with a pool for images, an NBD server on it, and disk contents to compare.

use std::{
    fs::File,
    io::{BufRead, BufReader, Write},
    os::unix::fs::FileExt,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tests_daemons::TestCluster;
use types::{Seed, SeededRandom};

pub const MIB: usize = 1 << 20;

/// A cluster of one monitor and three OSDs; images live in its pool `test`.
pub struct Site {
    pub cluster: TestCluster,
}

impl Site {
    pub async fn start() -> Result<Self> {
        Ok(Self { cluster: TestCluster::start_sized(1, 3, 1 << 30).await? })
    }

    /// A path in the directory in which commands run.
    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.scratch().join(name)
    }

    /// `ika` with the arguments of `line`, which are separated by blanks.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.cluster.program());
        command.args(line.split_whitespace()).current_dir(self.cluster.scratch());
        command.env("IKA_CONFIG", self.cluster.path().join("ika.toml"));
        command
    }

    fn run(&self, line: &str, input: &[u8]) -> Result<Output> {
        let mut command = self.command(&format!("image --pool test {line}"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let written = child.stdin.take().context("stdin is a pipe")?.write_all(input);
        let output = child.wait_with_output()?;
        // A command that fails need not read its input.
        ensure!(written.is_ok() || !output.status.success(), "`{line}` did not read its input: {written:?}");
        Ok(output)
    }

    /// Runs `ika image`, which must succeed, and returns its output.
    pub fn image(&self, line: &str) -> Result<Vec<u8>> {
        self.image_with_input(line, &[])
    }

    pub fn image_with_input(&self, line: &str, input: &[u8]) -> Result<Vec<u8>> {
        let output = self.run(line, input)?;
        ensure!(output.status.success(), "ika image {line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }

    pub fn json(&self, line: &str) -> Result<serde_json::Value> {
        Ok(serde_json::from_slice(&self.image(&format!("{line} --format json"))?)?)
    }

    /// Runs `ika image`, which must fail with `cause` in its message.
    pub fn refused(&self, line: &str, input: &[u8], cause: &str) -> Result<()> {
        let output = self.run(line, input)?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && message.contains(cause), "ika image {line}: {}: {message}", output.status);
        Ok(())
    }

    pub fn expect_content(&self, image: &str, expected: &[u8]) -> Result<()> {
        let found = self.image(&format!("export {image} -"))?;
        let differs_at = found.iter().zip(expected).position(|(found, expected)| found != expected);
        ensure!(
            found == expected,
            "{image}: {} bytes, expected {}; differs at {differs_at:?}",
            found.len(),
            expected.len()
        );
        Ok(())
    }

    /// Writes a sparse file of `size` bytes with random data at each (offset, length), and returns its content.
    pub fn sparse_file(&self, name: &str, size: usize, extents: &[(usize, usize)]) -> Result<Vec<u8>> {
        let file = File::create(self.path(name))?;
        file.set_len(size as u64)?;
        for &(offset, length) in extents {
            file.write_all_at(&noise(offset as u64, length), offset as u64)?;
        }
        Ok(std::fs::read(self.path(name))?)
    }

    /// Starts `ika nbd run` with these arguments.
    pub fn nbd(&self, arguments: &str) -> Result<NbdServer> {
        let child = self.command(&format!("nbd run {arguments}")).stdout(Stdio::piped()).spawn()?;
        let mut server = NbdServer { child, uri: String::new() };
        let mut line = String::new();
        BufReader::new(server.child.stdout.as_mut().context("stdout is a pipe")?).read_line(&mut line)?;
        server.uri = line.trim_end().split_once(" serves on ").context("the server did not start")?.1.to_owned();
        Ok(server)
    }
}

/// A running `ika nbd run`; dropping it is a kill -9.
pub struct NbdServer {
    pub child: Child,
    pub uri: String,
}

impl NbdServer {
    /// `HOST:PORT` of a server on TCP.
    pub fn address(&self) -> &str {
        self.uri.rsplit('/').next().unwrap_or_default()
    }

    pub fn stop(mut self) -> Result<()> {
        signal(&self.child, Signal::SIGTERM)?;
        let status = self.child.wait()?;
        ensure!(status.success(), "the server ended with {status}");
        Ok(())
    }
}

impl Drop for NbdServer {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("failed to end the NBD server: {error}");
        }
    }
}

pub fn signal(child: &Child, signal: Signal) -> Result<()> {
    Ok(kill(Pid::from_raw(child.id().try_into()?), signal)?)
}

pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = SeededRandom::new(Seed(seed));
    let mut bytes = vec![0; length.next_multiple_of(8)];
    bytes.as_chunks_mut().0.iter_mut().for_each(|word| *word = random.draw().to_le_bytes());
    bytes.truncate(length);
    bytes
}
