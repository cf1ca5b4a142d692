//! Executes the commands that the monitors relay. The monitors have authorized them and validated their arguments.

use client::{Error, Result};
use mgr_planning::Event;
use serde::Serialize;
use wire::{CommandAnswer, CommandRequest};

use crate::shared_state::{FAILURE_PERCENT_DEFAULT, Manager};

/// Rows per table of `top`, unless a count is given.
const TOP_ROWS_DEFAULT: usize = 10;

pub(crate) fn reply(status: impl Into<String>, value: &impl Serialize) -> Result<CommandAnswer> {
    let output =
        serde_json::to_vec(value).map_err(|error| Error::internal(format!("cannot encode the reply: {error}")))?;
    Ok(CommandAnswer { status: status.into(), output: output.into() })
}

impl Manager {
    pub async fn execute(&self, command: &CommandRequest) -> Result<CommandAnswer> {
        let argument = |name: &str| command.arguments.get(name).map(String::as_str);
        match command.prefix.as_str() {
            "balancer on" | "balancer off" => {
                let is_on = command.prefix == "balancer on";
                self.switch_balancer(is_on).await?;
                Ok(CommandAnswer { status: switch_text(is_on).to_owned(), ..CommandAnswer::default() })
            }
            "balancer status" => {
                let status = self.balancer_status().await?;
                let separator = if status.optimize_result.is_empty() { "" } else { ": " };
                reply(format!("{}{separator}{}", switch_text(status.active), status.optimize_result), &status)
            }
            "balancer eval" => reply("", &self.evaluate_balance().await?),
            "what-if" => {
                let event = if argument("event") == Some("remove") { Event::Remove } else { Event::Fail };
                let targets = argument("targets").unwrap_or_default().to_owned();
                let predicted = self.calculate_failures(move |situation, history| {
                    let targets: Vec<&str> = targets.split([' ', ',']).filter(|word| !word.is_empty()).collect();
                    mgr_planning::what_if(situation, event, &targets, history.recovery_speed())
                });
                reply("", &predicted.await?)
            }
            "durability" => {
                let percent = argument("failure_rate").map_or(Ok(FAILURE_PERCENT_DEFAULT), parse_percent)?;
                reply("", &self.durability(percent).await?)
            }
            "forecast" => {
                reply("", &self.calculate(|situation, history| Ok(mgr_planning::forecast(situation, history))).await?)
            }
            "top" => {
                let rows = argument("count").and_then(|count| count.parse().ok()).unwrap_or(TOP_ROWS_DEFAULT);
                reply("", &self.top(rows).await?)
            }
            "tell" => {
                let (target, line) = (argument("target").unwrap_or_default(), argument("args").unwrap_or_default());
                reply("", &self.tells.tell(&self.cluster.map(), target, line).await?)
            }
            other => Err(Error::invalid(format!("this manager does not know the command `{other}`; upgrade it"))),
        }
    }
}

fn switch_text(is_on: bool) -> &'static str {
    if is_on { "the balancer is on" } else { "the balancer is off" }
}

fn parse_percent(text: &str) -> Result<f64> {
    let percent = text.trim_end_matches('%').trim().parse().ok().filter(|percent| *percent > 0.0 && *percent <= 100.0);
    percent.ok_or_else(|| {
        Error::invalid(format!("invalid failure rate `{text}`: expected a percentage above 0, up to 100"))
    })
}
