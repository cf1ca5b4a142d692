//! Many clients upload new keys to one server, while a light user with an access key of its own reads one object.

use std::{process::Command, thread};

use anyhow::{Context, Result, anyhow};
use hyper::Method;
use nix::sys::{
    resource::{Resource, getrlimit, setrlimit},
    signal::Signal,
};
use serde_json::Value;
use telemetry::clock::boot_clock_now;

use crate::{
    ceph_cluster::{Daemon, free_port, wait_until},
    figures::{Figure, Figures},
    load::Limit,
    options::Options,
    own_cluster::measured_program,
    processor_time,
    program::output_of,
    s3::{BUCKET, Objects, Service},
    suite::{Group, Suite, group, row},
    system::{Kind, System, with_peak_memory},
    workloads::SERVER,
};

/// The new keys of each row. Their inline data makes the bucket's index split its leaves.
const KEYS: u32 = 20_000;

pub(crate) const SUITE: Suite = Suite {
    groups,
    columns: &[Figure::RATE, Figure::P99, Figure::LIGHT_P99, Figure::SERVER_TIME, Figure::SERVER_MEMORY],
    ..SERVER
};

fn groups(_: &Options) -> Vec<Group> {
    let rows = |(gateways, noun): (u32, &str)| {
        group([16, 256, 1000].map(|clients| {
            row(format!("{noun}, {clients} clients: 4 KiB PUT"), move |system, round| {
                measure(system, gateways, clients, &format!("{}/{gateways}/{clients}/", round.number))
            })
        }))
    };
    vec![rows((1, "One gateway")), rows((2, "Two gateways")).on(|system| matches!(system.kind, Kind::Server))]
}

fn ika(system: &System) -> Result<Command> {
    let mut command = Command::new(measured_program()?);
    command.env("IKA_CONFIG", system.directory.join("ika.toml"));
    Ok(command)
}

/// A peer's light user shares the key of the crowd.
fn light_user(system: &System) -> Result<Service> {
    let service = system.s3()?.clone();
    if !matches!(system.kind, Kind::Server) {
        return Ok(service);
    }
    let key: Value = serde_json::from_str(&output_of(ika(system)?.args([
        "s3",
        "key",
        "create",
        "--format=json",
        "--bucket",
        BUCKET,
    ]))?)?;
    let field =
        |name: &str| key[name].as_str().map(str::to_owned).with_context(|| format!("the new key has no {name}"));
    Ok(Service { access: field("access_key")?, secret: field("secret_key")?, ..service })
}

fn start_gateway(system: &System) -> Result<(Daemon, Service)> {
    let (port, mut command) = (free_port()?, Daemon::quiet(ika(system)?));
    command.args(["s3", "run", "--listen=127.0.0.1", &format!("--id=port{port}"), &format!("--port={port}")]);
    let daemon = Daemon::spawn_stopped_by(Signal::SIGTERM, "a further gateway", &mut command)?;
    let service = Service { host: format!("127.0.0.1:{port}"), ..system.s3()?.clone() };
    wait_until("the further gateway serves", || service.make_bucket())?;
    Ok((daemon, service))
}

fn measure(system: &System, gateways: u32, clients: u32, prefix: &str) -> Result<Figures> {
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    let further = (1..gateways).map(|_| start_gateway(system)).collect::<Result<Vec<_>>>()?;
    let mut processes = system.processes("")?;
    processes.extend(further.iter().map(|(daemon, _)| daemon.id()));
    let services = [system.s3()?].into_iter().chain(further.iter().map(|(_, service)| service));
    let crowd = &Objects { prefix: prefix.to_owned(), bytes: 4 << 10, connections: clients / gateways };
    let (light, user) = (Objects { prefix: "light/".to_owned(), connections: 1, ..*crowd }, light_user(system)?);
    light.send(&user, &Method::PUT, Limit::count(1), |key| key)?;

    let (begun, time_before) = (boot_clock_now(), processor_time::of_processes(&processes)?);
    let figures = with_peak_memory(&processes, || {
        thread::scope(|scope| {
            // The keys of the gateways interleave, so that all of them meet each split.
            let upload = |(service, first): (_, u32)| {
                scope.spawn(move || {
                    crowd.send(service, &Method::PUT, Limit::count(KEYS / gateways), |at| at * gateways + first)
                })
            };
            let uploads: Vec<_> = services.zip(0..).map(upload).collect();
            let reads = light.read_lightly(&user, || uploads.iter().all(|upload| upload.is_finished()))?;
            let (rate, mut p99) = (f64::from(KEYS) / boot_clock_now().since(begun).as_secs_f64(), f64::NAN);
            for upload in uploads {
                p99 = p99.max(upload.join().map_err(|_| anyhow!("the uploads panicked"))??.of(Figure::P99));
            }
            Ok(Figures::counted(KEYS.into(), rate)
                .with(Figure::P99, p99)
                .with(Figure::LIGHT_P99, reads.of(Figure::P99)))
        })
    })?;
    system.settle()?;
    let time = processor_time::of_processes(&processes)?.saturating_sub(time_before);
    Ok(figures.with(Figure::SERVER_TIME, time.as_secs_f64() * 1e6 / f64::from(KEYS)))
}
