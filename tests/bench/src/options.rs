//! What the command line says of measurements that are made in rounds, and the variables that describe who is measured
//! beside us.

use std::{env, slice};

use anyhow::{Context, Result, bail};

/// The words of a command line, some of which want a value behind them.
pub(crate) struct Words<'w> {
    rest: slice::Iter<'w, &'w str>,
    last: &'w str,
}

impl<'w> Words<'w> {
    pub fn new(words: &'w [&'w str]) -> Self {
        Self { rest: words.iter(), last: "" }
    }

    /// What stands behind the last word.
    pub fn value(&mut self) -> Result<&'w str> {
        self.rest.next().copied().with_context(|| format!("{} wants a value", self.last))
    }

    /// The same where it is a number.
    pub fn number(&mut self) -> Result<u32> {
        let number = self.value()?.parse().ok().filter(|number| *number > 0);
        number.with_context(|| format!("{} wants a number above 0", self.last))
    }
}

impl<'w> Iterator for Words<'w> {
    type Item = &'w str;

    fn next(&mut self) -> Option<&'w str> {
        self.last = self.rest.next()?;
        Some(self.last)
    }
}

/// How much is measured.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// Of each measurement.
    pub seconds: u32,
    /// How often everything is measured.
    pub rounds: u32,
    /// Whether the peer is measured too.
    pub compare: bool,
    /// Only loads whose name has this in it: `4 KiB`, `4 MiB`, `LIST`.
    pub only: String,
}

impl Default for Options {
    fn default() -> Self {
        Self { seconds: 5, rounds: 5, compare: false, only: String::new() }
    }
}

impl Options {
    /// `--seconds N`, `--rounds N`, `--quick`, `--compare`, `--only TEXT`.
    pub fn parse(words: &[&str]) -> Result<Self> {
        let mut options = Self::default();
        let mut words = Words::new(words);
        while let Some(word) = words.next() {
            options.take(word, &mut words)?;
        }
        Ok(options)
    }

    /// One of them, with its value.
    pub fn take(&mut self, word: &str, words: &mut Words<'_>) -> Result<()> {
        match word {
            "--seconds" => self.seconds = words.number()?,
            "--rounds" => self.rounds = words.number()?,
            "--quick" => (self.seconds, self.rounds) = (2, 1),
            "--compare" => self.compare = true,
            "--only" => words.value()?.clone_into(&mut self.only),
            other => bail!("`{other}` is no option of this measurement; --help lists them"),
        }
        Ok(())
    }
}

/// The peer's processes, whose processor time is its cost.
pub(crate) fn peer_processes() -> Result<Vec<u32>> {
    let processes = env::var("PEER_PROCESSES").unwrap_or_default();
    processes.split_whitespace().map(|id| id.parse().with_context(|| format!("`{id}` is no process id"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read() {
        let options = Options::parse(&["--compare", "--seconds", "3"]).unwrap();
        assert_eq!((options.seconds, options.rounds, options.compare), (3, 5, true));
        let options = Options::parse(&["--quick", "--only", "4 KiB"]).unwrap();
        assert_eq!((options.seconds, options.rounds, options.only.as_str()), (2, 1, "4 KiB"));
        for wrong in [&["--seconds", "0"][..], &["--rounds"], &["--what"]] {
            assert!(Options::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
