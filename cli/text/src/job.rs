//! Text about background jobs, for every command that creates or controls one.

/// Says that a job is due, and which commands run a worker for it. `when` is `now` or `at TIME`.
pub fn due(name: &str, when: &str) -> String {
    format!("The job {name} is due {when}. `ika server` and `ika init` run it; `ika up` needs `ika job worker`.")
}

/// Says that a job is due. Names the commands that run a worker only if the cluster has none.
pub fn due_for(name: &str, when: &str, has_worker: bool) -> String {
    if has_worker { format!("The job {name} is due {when}.") } else { due(name, when) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_due_job_names_the_commands_that_run_a_worker() {
        assert_eq!(
            due("nightly", "now"),
            "The job nightly is due now. `ika server` and `ika init` run it; `ika up` needs `ika job worker`."
        );
    }
}
