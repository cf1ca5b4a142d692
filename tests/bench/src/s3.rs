//! The S3 gateway of a fresh cluster under load, alone or beside another S3 service on the same machine.
//!
//! Both are measured with every load in turn, A B A B, so that a machine that is busy for a while slows both. Objects
//! are new ones in every round: nobody has anything to throw away while the clock runs. What was written is deleted
//! after each round, outside of the figures.

pub(crate) mod load;
mod service;

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use hyper::Method;
use telemetry::{
    ProcessStatistics,
    clock::{boot_clock_now, instant_of},
};

use load::{End, Figures, Load, Order};
pub(crate) use service::Service;

use crate::{
    figures::{median, spread_cell},
    options::Options,
    own_cluster::{OwnCluster, Transport},
};

/// Requests in flight, except for listings.
const IN_FLIGHT: usize = 16;
/// Sizes of objects.
const SIZES: [(&str, usize); 2] = [("4 KiB", 4 << 10), ("4 MiB", 4 << 20)];
/// Keys of the bucket that is listed.
const LISTED: usize = 10_000;
/// Between two measurements: what the one before left to be written in the background shall not be paid by the next.
const PAUSE: Duration = Duration::from_secs(2);
/// Bytes that a measurement writes at most, however fast it is: three copies of them fit devices of a few GiB, which is
/// what a service beside ours may have been given.
const WRITTEN_BYTES_MAX: usize = 1536 << 20;

const BUCKET: &str = "ika-bench";
const BUCKET_LISTED: &str = "ika-bench-listed";

/// Figures of all rounds, by what was measured (in order) and by service.
type Found = BTreeMap<(usize, String), BTreeMap<usize, Vec<Figures>>>;

pub(crate) fn run(options: Options) -> Result<()> {
    let peer = if options.compare { Some(Service::peer()?) } else { None };
    let cluster = OwnCluster::start(Transport::Tcp)?;
    let measured = Service::of(&cluster).and_then(|own| {
        let services: Vec<Service> = std::iter::once(own).chain(peer).collect();
        let found = load::block_on(measure(&cluster, &services, &options))?;
        Ok((services, found))
    });
    let memory = gateway_memory_peak(&cluster);
    cluster.end()?;
    let (services, found) = measured?;
    print!("{}", table(&services, &found));
    println!("\nPeak memory of the gateway: {} MiB.", memory? >> 20);
    Ok(())
}

fn gateway_memory_peak(cluster: &OwnCluster) -> Result<u64> {
    let gateway = cluster.processes("s3.")?[0];
    Ok(ProcessStatistics::of_process(gateway)?.resident_bytes_peak)
}

async fn measure(cluster: &OwnCluster, services: &[Service], options: &Options) -> Result<Found> {
    let mut found = Found::new();
    for service in services {
        load::make_bucket(service, BUCKET).await?;
        load::make_bucket(service, BUCKET_LISTED).await?;
        if !"LIST".contains(&options.only) {
            continue;
        }
        eprintln!("bench: {}: creating {LISTED} keys to list", service.name);
        let filling = Load {
            method: Method::PUT,
            bucket: BUCKET_LISTED.to_owned(),
            prefix: "listed/".to_owned(),
            keys: LISTED,
            bytes: 16,
            in_flight: IN_FLIGHT,
            order: Order::in_turn(),
            end: End::AfterAll,
        };
        load::run(service, filling).await.with_context(|| format!("fill {}", service.name))?;
    }
    for round in 0..options.rounds {
        for (kind, (size, bytes)) in SIZES.into_iter().enumerate() {
            if !size.contains(&options.only) {
                continue;
            }
            let mut made = Vec::new();
            for method in [Method::PUT, Method::GET] {
                for (at, service) in services.iter().enumerate() {
                    pause().await;
                    let what = format!("{method} {size}, {IN_FLIGHT} in flight");
                    let load = Load {
                        prefix: prefix(round, bytes),
                        bucket: BUCKET.to_owned(),
                        keys: made.get(at).copied().unwrap_or(WRITTEN_BYTES_MAX / bytes),
                        order: if method == Method::PUT { Order::in_turn() } else { Order::random() },
                        method: method.clone(),
                        bytes,
                        in_flight: IN_FLIGHT,
                        end: End::At(boot_clock_now() + seconds(options)),
                    };
                    let figures =
                        load::run(service, load).await.with_context(|| format!("{what} at {}", service.name))?;
                    eprintln!("bench: round {round}: {what}: {}: {:.1}/s", service.name, figures.per_second);
                    if method == Method::PUT {
                        made.push(figures.count);
                    }
                    let row = 2 * kind + usize::from(method == Method::GET);
                    found.entry((row, what)).or_default().entry(at).or_default().push(figures);
                }
            }
            clean(cluster, services, round, bytes, &made).await?;
        }
        for (at, service) in services.iter().enumerate().filter(|_| "LIST".contains(&options.only)) {
            pause().await;
            let deadline = boot_clock_now() + seconds(options);
            let figures = load::list(service, BUCKET_LISTED, LISTED, deadline).await?;
            eprintln!("bench: round {round}: LIST: {}: {:.1}/s", service.name, figures.per_second);
            let row = (2 * SIZES.len(), format!("LIST of {LISTED} keys"));
            found.entry(row).or_default().entry(at).or_default().push(figures);
        }
    }
    Ok(found)
}

fn seconds(options: &Options) -> Duration {
    Duration::from_secs(options.seconds.into())
}

fn prefix(round: u32, bytes: usize) -> String {
    format!("{round}/{bytes}/")
}

async fn pause() {
    tokio::time::sleep_until(instant_of(boot_clock_now() + PAUSE).into()).await;
}

/// Deletes what the round wrote.
async fn clean(cluster: &OwnCluster, services: &[Service], round: u32, bytes: usize, made: &[usize]) -> Result<()> {
    for (service, keys) in services.iter().zip(made) {
        let deletion = Load {
            method: Method::DELETE,
            bucket: BUCKET.to_owned(),
            prefix: prefix(round, bytes),
            keys: *keys,
            bytes: 0,
            in_flight: IN_FLIGHT,
            order: Order::in_turn(),
            end: End::AfterAll,
        };
        load::run(service, deletion).await.with_context(|| format!("clean {}", service.name))?;
    }
    // What was deleted, which the gateway would remove five minutes later.
    cluster.ika(&["s3", "gc"]).map(drop)
}

/// A row for each load: medians, least and most of the rates, and the ratio of the medians.
fn table(services: &[Service], found: &Found) -> String {
    let line = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
    let mut heads = vec!["load".to_owned()];
    for Service { name, .. } in services {
        heads.extend([&format!("{name} per second (min–max)"), "p50 ms", "p99 ms", "CPU ms"].map(str::to_owned));
    }
    heads.extend((services.len() > 1).then(|| "ratio".to_owned()));
    let rule = vec!["---".to_owned(); heads.len()];
    let mut text = line(heads) + &line(rule);
    for ((_, what), columns) in found {
        let mut cells = vec![what.clone()];
        let mut rates = Vec::new();
        for rounds in columns.values() {
            let of = |figure: fn(&Figures) -> f64| median(rounds.iter().map(figure));
            cells.push(spread_cell(rounds.iter().map(|round| round.per_second)));
            let times = [of(|round| round.p50_ms), of(|round| round.p99_ms), of(|round| round.service_cpu_ms)];
            cells.extend(times.map(|time| format!("{time:.2}")));
            rates.push(of(|round| round.per_second));
        }
        cells.extend(rates.get(1).map(|theirs| format!("{:.2}", rates[0] / theirs)));
        text += &line(cells);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_medians_and_their_ratio() {
        let service = |name: &str| Service::new(name, "http://127.0.0.1:1", "r", "a", "s").unwrap();
        let figures = |rate: f64| Figures {
            count: 1,
            per_second: rate,
            mean_ms: 1.5,
            p50_ms: 1.0,
            p99_ms: 2.0,
            p999_ms: 3.0,
            service_cpu_ms: 0.5,
        };
        let rounds = [[300.0, 900.0, 600.0], [20.0, 30.0, 10.0]].map(|rates| rates.map(figures).to_vec());
        let found = Found::from([((0, "PUT".to_owned()), rounds.into_iter().enumerate().collect())]);
        let text = table(&[service("ours"), service("theirs")], &found);
        assert_eq!(
            text.lines().last().unwrap(),
            "| PUT | 600 (300–900) | 1.00 | 2.00 | 0.50 | 20.0 (10.0–30.0) | 1.00 | 2.00 | 0.50 | 30.00 |"
        );
        assert_eq!(text.lines().next().unwrap().matches('|').count(), 11);
    }
}
