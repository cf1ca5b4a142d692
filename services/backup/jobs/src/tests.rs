//! Workers on a cluster in memory.

use std::{cell::RefCell, future::pending, rc::Rc, time::Duration};

use async_trait::async_trait;
use client::{Cluster, Error, ErrorCode, ErrorKind, Result};
use serde_json::{Value, json};
use tokio::time::{Instant, interval};

use crate::{Definition, Event, Job, Jobs, Kind, Meter, Run, State, Worker, WorkerSettings};

/// Counts its runs in the checkpoint, and then does what its arguments say. Keeps the connection of each run.
#[derive(Default, Clone)]
struct Counting(Rc<RefCell<Vec<Cluster>>>);

#[async_trait(?Send)]
impl Kind for Counting {
    fn name(&self) -> &'static str {
        "counting"
    }

    async fn run(&self, run: &Run<'_>) -> Result<String> {
        let runs = run.checkpoint::<u64>()? + 1;
        self.0.borrow_mut().push(run.cluster().clone());
        run.save_checkpoint(&runs).await?;
        match &*run.spec::<String>()? {
            "fail" => Err(Error::full("no space")),
            "conclude" => run.conclude().await.map(|()| "concluded".to_owned()),
            "hang once" if runs > 1 => Ok(format!("run {runs}")),
            _ => pending().await,
        }
    }
}

async fn create(cluster: &Cluster, spec: &str, interval_ms: Option<u64>) -> Result<Jobs> {
    let jobs = Jobs::new(cluster);
    let definition = Definition { interval_ms, ..Definition::new("counting", json!(spec), jobs.now_ms().await?) };
    jobs.create("job", definition, false).await.map(|_| jobs)
}

/// Runs a worker beside `work`, and then drops it as a crash would.
async fn with_worker<T>(cluster: &Cluster, kind: &Counting, work: impl Future<Output = Result<T>>) -> Result<T> {
    let settings = WorkerSettings { lease: Duration::from_secs(3), ..WorkerSettings::new("a") };
    let worker = Worker::new(cluster, settings, vec![Box::new(kind.clone())]);
    tokio::select! {
        outcome = Box::pin(worker.run(pending())) => panic!("the worker ended: {outcome:?}"),
        outcome = Box::pin(work) => outcome,
    }
}

async fn until<T>(mut probe: impl AsyncFnMut() -> Result<Option<T>>) -> Result<T> {
    let (deadline, mut poll) = (Instant::now() + Duration::from_secs(120), interval(Duration::from_millis(50)));
    loop {
        if let Some(found) = probe().await? {
            return Ok(found);
        }
        assert!(poll.tick().await < deadline, "timed out");
    }
}

async fn job_with(jobs: &Jobs, condition: impl Fn(&Job) -> bool) -> Result<Job> {
    until(async || Ok(Some(jobs.get("job").await?).filter(&condition))).await
}

async fn assert_fenced(kind: &Counting, run: usize) {
    let cluster = kind.0.borrow()[run].clone();
    cluster.refresh_map().await.unwrap();
    let refused = cluster.pool("demo").await.unwrap().object("late").write_full("x").await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::Blocklisted));
}

#[test]
fn a_successor_fences_a_crashed_worker_and_continues_from_the_checkpoint() {
    testing::run(async |pool| {
        let (cluster, kind) = (pool.cluster(), Counting::default());
        let jobs = create(cluster, "hang once", None).await?;
        assert_eq!(create(cluster, "other", None).await.unwrap_err().kind, ErrorKind::Exists);
        with_worker(cluster, &kind, job_with(&jobs, |job| job.checkpoint() == 1)).await?;
        let job = with_worker(cluster, &kind, job_with(&jobs, |job| job.state(0) == State::Done)).await?;
        assert_eq!(job.last_outcome().unwrap().message, "run 2");
        assert_fenced(&kind, 0).await;
        Ok(())
    });
}

#[test]
fn jobs_that_hang_do_not_hold_up_another_kind() {
    struct Quick;

    #[async_trait(?Send)]
    impl Kind for Quick {
        fn name(&self) -> &'static str {
            "quick"
        }

        async fn run(&self, _: &Run<'_>) -> Result<String> {
            Ok(String::new())
        }
    }

    testing::run(async |pool| {
        let jobs = create(pool.cluster(), "hang", None).await?;
        let settings = WorkerSettings { jobs_max: 1, ..WorkerSettings::new("a") };
        let worker = Worker::new(pool.cluster(), settings, vec![Box::new(Counting::default()), Box::new(Quick)]);
        let operate = async {
            job_with(&jobs, |job| job.checkpoint() == 1).await?;
            jobs.create("second", Definition::new("counting", json!("hang"), 0), false).await?;
            jobs.create("quick", Definition::new("quick", Value::Null, 1), false).await?;
            until(async || Ok((jobs.get("quick").await?.successes() == 1).then_some(()))).await?;
            assert_eq!(jobs.get("second").await?.lease(), None);
            Ok(())
        };
        tokio::select! {
            outcome = Box::pin(worker.run(pending())) => panic!("the worker ended: {outcome:?}"),
            outcome = Box::pin(operate) => outcome,
        }
    });
}

#[test]
fn a_record_that_an_osd_has_written_gets_no_remote() {
    struct Remote;

    #[async_trait(?Send)]
    impl Kind for Remote {
        fn name(&self) -> &'static str {
            "remote"
        }

        async fn run(&self, _: &Run<'_>) -> Result<String> {
            Ok(String::new())
        }
    }

    testing::run(async |pool| {
        let (cluster, jobs) = (pool.cluster(), Jobs::new(pool.cluster()));
        let keeping = |keep: u32| Definition::new("remote", json!({ "remote": "safe", "keep": keep }), 0);
        let records = jobs.provide_object("jobs").await?;
        let write = async |definition| {
            let record = Job::new(definition).encode().into();
            records.omap_set(std::collections::BTreeMap::from([(b"job".to_vec(), record)])).await.map(drop)
        };
        let succeeds = async || {
            let job = job_with(&jobs, |job| job.last_outcome().is_some()).await?;
            Result::<_>::Ok(job.last_outcome().unwrap().is_success)
        };
        let limit_host = async |roles: &str| {
            cluster.set_key_value("host/a/allowed-roles", format!(r#"{{"roles":[{roles}]}}"#)).await
        };
        write(keeping(9)).await?;
        limit_host("").await?;
        let worker = Worker::new(cluster, WorkerSettings::new("a"), vec![Box::new(Remote)]);
        let operate = async {
            assert!(succeeds().await?, "the job existed before the gate");
            jobs.create("job", keeping(30), true).await?;
            job_with(&jobs, |job| job.successes() == 2).await?;
            for forged in [keeping(9), Definition::new("remote", json!(["safe", 1]), 0)] {
                write(forged).await?;
                assert!(!succeeds().await?);
            }
            limit_host(r#""mon""#).await?;
            write(keeping(7)).await?;
            assert!(succeeds().await?, "an earlier program has created the job, and every host is an administrator");
            jobs.cancel("job").await?;
            assert_eq!(cluster.key_value("jobs/approved/job").await?, None);
            Ok(())
        };
        tokio::select! {
            outcome = Box::pin(worker.run(pending())) => panic!("the worker ended: {outcome:?}"),
            outcome = Box::pin(operate) => outcome,
        }
    });
}

#[test]
fn a_repeated_job_can_conclude() {
    testing::run(async |pool| {
        let jobs = create(pool.cluster(), "conclude", Some(1000)).await?;
        with_worker(pool.cluster(), &Counting::default(), job_with(&jobs, |job| job.state(0) == State::Done))
            .await
            .map(drop)
    });
}

#[test]
fn a_triggered_run_does_not_continue_the_failed_one() {
    let mut job = Job::new(Definition::new("counting", Value::Null, 0));
    let failed = job.occurrence(0);
    job.handle(Event::Trigger, 0).unwrap();
    assert_ne!(Job::decode(&job.encode()).unwrap().occurrence(0), failed);
}

#[test]
fn a_fenced_pause_takes_effect_at_once() {
    testing::run(async |pool| {
        let (jobs, kind) = (create(pool.cluster(), "hang", None).await?, Counting::default());
        with_worker(pool.cluster(), &kind, job_with(&jobs, |job| job.checkpoint() == 1)).await?;
        jobs.pause_and_fence("job").await?;
        assert_fenced(&kind, 0).await;
        Ok(())
    });
}

#[test]
fn a_pause_stops_the_run_and_a_cancellation_fences_it() {
    testing::run(async |pool| {
        let (cluster, kind) = (pool.cluster(), Counting::default());
        let jobs = create(cluster, "hang", None).await?;
        let operate = async {
            job_with(&jobs, |job| job.checkpoint() == 1).await?;
            jobs.control("job", Event::Pause).await?;
            job_with(&jobs, |job| job.lease().is_some_and(|lease| lease.until_ms == 0)).await?;
            jobs.control("job", Event::Resume).await?;
            job_with(&jobs, |job| job.checkpoint() == 2).await?;
            jobs.cancel("job").await
        };
        with_worker(cluster, &kind, operate).await?;
        assert!(jobs.list().await?.is_empty());
        assert_fenced(&kind, 0).await;
        assert_fenced(&kind, 1).await;
        Ok(())
    });
}

#[test]
fn a_job_that_keeps_failing_raises_the_health_check_until_it_is_paused() {
    testing::run(async |pool| {
        let cluster = pool.cluster();
        let jobs = create(cluster, "fail", Some(1000)).await?;
        let detail = async || -> Result<Option<String>> {
            let health: Value =
                serde_json::from_slice(&cluster.command_line(&["health", "detail"], "").await?.output).unwrap();
            Ok(health["checks"]["JOB_OVERDUE"]["detail"][0]["message"].as_str().map(str::to_owned))
        };
        let fails = until(async || Ok(detail().await?.filter(|detail| detail == "job job fails: no space")));
        with_worker(cluster, &Counting::default(), fails).await?;
        jobs.control("job", Event::Pause).await?;
        until(async || Ok(detail().await?.is_none().then_some(()))).await
    });
}

#[test]
fn a_failure_that_needs_an_operator_is_overdue_at_once() {
    for (needs_operator, result) in [(true, Err(String::new())), (false, Err(String::new())), (true, Ok(String::new()))]
    {
        let mut job = Job::new(Definition::new("kind", json!({}), 0));
        let (client, is_overdue) = (1, needs_operator && result.is_err());
        for event in [
            Event::Acquire { client, worker: "a".to_owned(), lease_ms: 1000, fenced: None },
            Event::Checkpoint { client, checkpoint: json!({ "needs_operator": needs_operator }) },
            Event::Finish { client, result },
        ] {
            job.handle(event, 1).unwrap();
        }
        assert_eq!(job.is_overdue(2), is_overdue);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_transfers_share_the_rate() {
    let (meter, start) = (Meter::new(Some(1000)), Instant::now());
    futures::future::join_all((0..20).map(|_| meter.transfer(500))).await;
    assert_eq!((start.elapsed().as_secs(), meter.transferred()), (10, 10_000));
}
