//! What a daemon answers to an operator on its own host: `ika daemon osd.0 …`.
//!
//! It needs no monitor and no other daemon, so it works when they are away; that is its purpose. Owns: the desk, at which
//! each shell declares what it answers, and the socket in front of it (`admin/socket.rs`). Does not know: any daemon.
//!
//! Invariants
//! 1. Every answer is declared with its words, its argument and a line of help; `help` lists them all.
//! 2. Whoever may open the socket may ask: it is for the user alone who runs the daemon.

mod signatures;
mod socket;

use std::sync::{Arc, PoisonError, RwLock};

use serde_json::{Map, Value, json};
use types::{Error, Result};

pub use signatures::command_descriptions;
pub use socket::{AdminSocket, SOCKET_SUFFIX, ask};

use crate::{ProcessStatistics, logging};

/// How one question is asked.
#[derive(Debug, Clone, Copy)]
pub struct Question {
    /// Its words, like `ops historic`.
    pub words: &'static str,
    /// Other words for the same: Ceph's, where they differ.
    pub also: &'static [&'static str],
    /// What stands behind the words, in the manner of usage lines; empty when nothing may.
    pub argument: &'static str,
    /// What is answered, in one line.
    pub help: &'static str,
}

type Answer = Arc<dyn Fn(&str) -> Result<Value> + Send + Sync>;

/// Where a daemon declares its answers. Clones are the same desk.
#[derive(Clone)]
pub struct AdminDesk {
    answers: Arc<RwLock<Vec<(Question, Answer)>>>,
}

impl std::fmt::Debug for AdminDesk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let answers = self.answers.read().unwrap_or_else(PoisonError::into_inner);
        f.debug_list().entries(answers.iter().map(|(question, _)| question.words)).finish()
    }
}

impl Default for AdminDesk {
    /// A desk with the answers that every daemon has: its version, its process, its log.
    fn default() -> Self {
        let desk = Self { answers: Arc::default() };
        desk.declare(Question { words: "version", also: &[], argument: "", help: "Show the daemon's version" }, |_| {
            Ok(json!({ "version": env!("CARGO_PKG_VERSION"), "release": types::Release::CURRENT }))
        });
        desk.declare(
            Question { words: "process", also: &[], argument: "", help: "Show CPU time, memory use and thread count" },
            |_| process(),
        );
        desk.declare(
            Question {
                words: "log level",
                also: &[],
                argument: "[MODULE=]LEVEL|default",
                help: "Show the log filter, or set it until the daemon exits: `debug`, `net=trace`",
            },
            |wanted| {
                if !wanted.is_empty() {
                    logging::choose(wanted)?;
                }
                Ok(json!({ "filter": logging::filter() }))
            },
        );
        desk
    }
}

impl AdminDesk {
    /// From now on this is answered. The answer is given on a thread of the desk's own, and hears what stood behind the
    /// words. It takes the place of an earlier one to the same words: a daemon may begin anew within its process.
    pub fn declare(&self, question: Question, answer: impl Fn(&str) -> Result<Value> + Send + Sync + 'static) {
        let mut answers = self.answers.write().unwrap_or_else(PoisonError::into_inner);
        answers.retain(|(other, _)| other.words != question.words);
        answers.push((question, Arc::new(answer)));
    }

    /// Answers the words, as they stand on a command line.
    ///
    /// # Errors
    /// `Invalid` for words that are not declared; whatever the daemon says.
    pub fn answer(&self, line: &str) -> Result<Value> {
        let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
        let counters = |leaf| Ok(numbers(&self.answer("perf dump")?, leaf).unwrap_or_else(|| json!({})));
        match line.as_str() {
            "help" => Ok(self.help()),
            "get_command_descriptions" => Ok(command_descriptions(&self.help())),
            // Ceph: collectd asks by number for the protocol's version, the counters and their types; 2 is a gauge.
            "0" => Ok(json!(2)),
            "1" => counters(Value::clone),
            "2" => counters(|_| json!({ "type": 2 })),
            _ => self.find(&line).and_then(|(answer, argument)| answer(&argument)),
        }
    }

    /// The declared question with the most words that the line begins with, and what stands behind them.
    fn find(&self, line: &str) -> Result<(Answer, String)> {
        let answers = self.answers.read().unwrap_or_else(PoisonError::into_inner);
        let spellings = answers
            .iter()
            .flat_map(|(question, answer)| question.spellings().map(move |words| (words, question.argument, answer)));
        let behind = |words: &str| {
            let rest = line.strip_prefix(words)?;
            (rest.is_empty() || rest.starts_with(' ')).then(|| rest.trim_start())
        };
        let found = spellings.filter_map(|(words, argument, answer)| Some((words, behind(words)?, argument, answer)));
        let Some((words, rest, argument, answer)) = found.max_by_key(|(words, ..)| words.len()) else {
            return Err(Error::invalid(format!("unknown admin command `{line}`; `help` lists the commands")));
        };
        if argument.is_empty() && !rest.is_empty() {
            return Err(Error::invalid(format!("`{words}` takes no argument, but `{rest}` was given")));
        }
        if rest.is_empty() && !argument.is_empty() && !argument.starts_with('[') {
            return Err(Error::invalid(format!("`{words}` requires the argument {argument}")));
        }
        Ok((Arc::clone(answer), rest.to_owned()))
    }

    fn help(&self) -> Value {
        let answers = self.answers.read().unwrap_or_else(PoisonError::into_inner);
        let mut lines: Map<String, Value> = Map::new();
        for (question, _) in answers.iter() {
            // `ceph tell` accepts only the commands that are listed here.
            for words in question.spellings() {
                let usage = format!("{words} {}", question.argument);
                lines.insert(usage.trim_end().to_owned(), question.help.into());
            }
        }
        lines.insert("help".to_owned(), "List the admin commands".into());
        Value::Object(lines)
    }
}

impl Question {
    fn spellings(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.words).chain(self.also.iter().copied())
    }
}

/// The objects that lead to numbers, with `leaf` applied to each number.
fn numbers(value: &Value, leaf: fn(&Value) -> Value) -> Option<Value> {
    let Value::Object(members) = value else { return value.is_number().then(|| leaf(value)) };
    let kept: Map<_, _> = members.iter().filter_map(|(key, it)| Some((key.clone(), numbers(it, leaf)?))).collect();
    (!kept.is_empty()).then_some(kept.into())
}

fn process() -> Result<Value> {
    let own = ProcessStatistics::own()?;
    Ok(json!({
        "pid": std::process::id(),
        "cpu_seconds": own.cpu_time().as_secs_f64(),
        "resident_bytes": own.resident_bytes,
        "resident_bytes_peak": own.resident_bytes_peak,
        "threads": own.threads,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desk() -> AdminDesk {
        let desk = AdminDesk::default();
        let question = |words, also, argument| Question { words, also, argument, help: "…" };
        desk.declare(question("ops", &["dump_ops_in_flight"], ""), |_| Ok(json!("in flight")));
        desk.declare(question("ops historic", &["dump_historic_ops"], ""), |_| Ok(json!("historic")));
        desk.declare(question("dump pg", &[], "PGID"), |pg| Ok(json!(pg)));
        desk
    }

    #[test]
    fn the_longest_words_answer_and_hear_what_stands_behind_them() {
        let desk = desk();
        for (line, answer) in [
            ("ops", "in flight"),
            ("dump_ops_in_flight", "in flight"),
            ("ops historic", "historic"),
            ("  ops   historic ", "historic"),
            ("dump_historic_ops", "historic"),
            ("dump pg 1.a", "1.a"),
        ] {
            assert_eq!(desk.answer(line), Ok(json!(answer)), "{line}");
        }
        let help = desk.answer("help").unwrap();
        assert!(help["dump_historic_ops"].is_string(), "{help}");
        assert!(help["dump pg PGID"].is_string() && help["version"].is_string() && help["help"].is_string(), "{help}");
    }

    #[test]
    fn what_cannot_be_answered_is_a_sentence() {
        let desk = desk();
        for (line, sentence) in [
            ("ops 17", "takes no argument"),
            ("dump pg", "requires the argument PGID"),
            ("opsy", "`help` lists the commands"),
            ("", "`help` lists the commands"),
        ] {
            let error = desk.answer(line).unwrap_err();
            assert!(error.message.contains(sentence), "{line}: {error}");
        }
    }

    #[test]
    fn collectd_gets_a_version_and_a_schema_that_describes_the_counters() {
        let (desk, question) = (desk(), Question { words: "perf dump", also: &[], argument: "", help: "…" });
        desk.declare(question, |_| Ok(json!({ "osd": { "ops": 7, "state": "up" }, "names": { "all": [1] } })));
        let expected = [json!(2), json!({ "osd": { "ops": 7 } }), json!({ "osd": { "ops": { "type": 2 } } })];
        assert_eq!(["0", "1", "2"].map(|request| desk.answer(request).unwrap()), expected);
    }

    #[test]
    fn the_newest_declaration_counts() {
        let desk = desk();
        desk.declare(Question { words: "ops", also: &[], argument: "", help: "…" }, |_| Ok(json!("anew")));
        assert_eq!(desk.answer("ops"), Ok(json!("anew")));
        assert_eq!(desk.answer("ops historic"), Ok(json!("historic")));
    }
}
