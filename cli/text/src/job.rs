//! Text about background jobs, for every command that creates or controls one.

/// Says that a job is due, and which commands run a worker for it.
#[deprecated(note = "use `due_for`")]
pub fn due(name: &str, when: &str) -> String {
    due_for(name, when, false)
}

/// Says that a job is due; `when` is `now` or `at TIME`. Names the commands that run a worker only if the cluster has
/// none.
pub fn due_for(name: &str, when: &str, has_worker: bool) -> String {
    let hint = if has_worker { "" } else { " `ika server` and `ika init` run it; `ika up` needs `ika job worker`." };
    format!("The job {name} is due {when}.{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_due_job_names_the_commands_that_run_a_worker() {
        assert_eq!(
            due_for("nightly", "now", false),
            "The job nightly is due now. `ika server` and `ika init` run it; `ika up` needs `ika job worker`."
        );
        assert_eq!(due_for("nightly", "now", true), "The job nightly is due now.");
    }
}
