//! The table of workloads, by suite. A target is for ika's rate, as a multiple of a peer's.

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Result, anyhow};
use hyper::Method;
use types::{Seed, SeededRandom};

use crate::{
    ceph_cluster::{self, FILE_SYSTEM, RBD},
    device,
    disk::Medium,
    figures::{Figure, Figures, number_at},
    files,
    fio::FIO,
    link::Link,
    load::{Limit, block_on, pick},
    objects::{self, Shape, in_pool},
    options::Options,
    own_cluster::{DEVICES_DEFAULT, Transport, evict},
    program::Packaged,
    s3::Objects,
    scaling::{self, Along},
    setups::{self, MINIO_PROGRAM, ONE_OSD, SEVEN_OSDS},
    suite::{Group, Round, Suite, Workload, group, row, step},
    system::{Kind, System, largest_mib},
    traffic,
};

pub(crate) const IKA: &str = "ika";
pub(crate) const CEPH: &str = "Ceph";
pub(crate) const MINIO: &str = "MinIO";
pub(crate) const SMALLER: &str = "ika, a tenth";

const COMPARED: &[Figure] = &[
    Figure::RATE,
    Figure::P99,
    Figure::SLOWEST,
    Figure::SERVER_TIME,
    Figure::BUSIEST_THREAD,
    Figure::OSD_THREAD_SHARE,
    Figure::FLUSHES,
    Figure::SEEKS,
    Figure::DISK_TIME,
    Figure::PEAK_MEMORY,
];

const fn suite(setup: fn(&Options) -> Result<Vec<System>>, groups: fn(&Options) -> Vec<Group>) -> Suite {
    Suite { setup, groups, columns: COMPARED, needs: |_| Vec::new(), changes_network: false }
}

fn with_ceph(options: &Options, own: &[Packaged], peers: &[Packaged]) -> Vec<Packaged> {
    let peers = ceph_cluster::PROGRAMS.iter().chain(peers).filter(|_| options.compare);
    own.iter().chain(peers).copied().collect()
}

fn peak_memory(name: &str, prefix: &'static str) -> Workload {
    row(format!("Peak memory: {name}"), move |system, _| peak_of(&system.processes(prefix)?))
}

fn peak_of(processes: &[u32]) -> Result<Figures> {
    Ok(Figures::default().with(Figure::PEAK_MEMORY, largest_mib(processes, |process| process.resident_bytes_peak)?))
}

// The services.

pub(crate) const CLUSTER: Suite = Suite {
    needs: |options| {
        with_ceph(options, &[FIO], &[FILE_SYSTEM[0], FILE_SYSTEM[1], ceph_cluster::GATEWAY, RBD, MINIO_PROGRAM])
    },
    ..suite(setups::cluster, cluster)
};

pub(crate) const IMAGES: Suite = Suite {
    needs: |options| with_ceph(options, &[FIO], &[RBD]),
    ..suite(setups::three_osds, |options| {
        let mut groups = vec![prepare_image(options, "--size 512M")];
        groups.extend(block().map(|row| group([row])));
        groups
            .extend([unflushed_writes("Block"), sustained_writes("Block", REPLICATED, DEVICES_DEFAULT.journal_mib())]);
        groups
    })
};

pub(crate) const SERVER: Suite = Suite {
    needs: |options| options.compare.then_some(MINIO_PROGRAM).into_iter().collect(),
    ..suite(
        |options| setups::server(options, None),
        |_| {
            let mut groups = s3("One server", |size, verb, row| match (size, verb) {
                ("4 MiB", "PUT") => row.target(MINIO, 1.4),
                ("4 MiB", "GET") => row.target(MINIO, 1.5),
                ("4 MiB", "cold GET") => row.target(MINIO, 1.1),
                _ => row.target(MINIO, 1.0),
            });
            groups.extend([single_stream("One server", 32), sustained_puts("One server", 128)]);
            groups
        },
    )
};

pub(crate) const ERASURE_HOST: Suite = Suite {
    setup: setups::erasure_host,
    groups: |_| {
        let large = Requests { prefix: "One host, 4+2", size: "4 MiB", objects: objects_of(4 << 20, 16), keys: 96 };
        vec![large.put_and_get_cold(), single_stream(large.prefix, 32)]
    },
    ..SERVER
};

pub(crate) const DISKS: [Suite; 4] = [
    Suite { setup: |options| setups::server_on(options, Medium::Hdd), groups: |_| server_on("HDD server"), ..SERVER },
    Suite { setup: |options| setups::server_on(options, Medium::Ssd), groups: |_| server_on("SSD server"), ..SERVER },
    Suite {
        setup: |options| setups::osd_on(options, Medium::Hdd),
        groups: |options| image_on(options, "HDD image"),
        ..IMAGES
    },
    Suite {
        setup: |options| setups::osd_on(options, Medium::Ssd),
        groups: |options| image_on(options, "SSD image"),
        ..IMAGES
    },
];

fn server_on(prefix: &str) -> Vec<Group> {
    let pair = |size, bytes, keys| Requests { prefix, size, objects: objects_of(bytes, 16), keys }.put_and_get_cold();
    vec![
        pair("16 KiB", 16 << 10, 200),
        pair("4 MiB", 4 << 20, 48),
        single_stream(prefix, 128),
        sustained_puts(prefix, 128),
    ]
}

fn image_on(options: &Options, prefix: &str) -> Vec<Group> {
    vec![
        prepare_image(options, "--size 256M"),
        unflushed_writes(prefix),
        sustained_writes(prefix, REPLICATED, ONE_OSD.journal_mib()),
    ]
}

fn prepare_image(options: &Options, size: &'static str) -> Group {
    let restart = options.compare.then(|| step(|system| setups::restart(system).map(drop)));
    let create = step(move |system| create_pools(system).and_then(|()| create_image(system, "replicated", size)));
    group(restart.into_iter().chain([create])).always()
}

/// Writes at depth 1 with a flush after every 64th: without a client cache, and with Ceph's default one.
fn unflushed_writes(prefix: &str) -> Group {
    let rows = |cache: &'static str| {
        let set =
            step(move |system| system.run(&format!("rbd config image set rbd/replicated rbd_cache {cache}")).map(drop));
        let row = |what, job| {
            fio(&format!("{prefix}: unflushed {what}, rbd_cache={cache}"), REPLICATED, job).target(CEPH, 1.0)
        };
        [
            set,
            row("4 KiB at random", "--rw=randwrite --bs=4k --fsync=64 --end_fsync=1"),
            row("64 KiB in sequence", "--rw=write --bs=64k --fsync=64 --end_fsync=1"),
        ]
    };
    group(["true", "false"].into_iter().flat_map(rows))
}

/// The amount of a sustained row follows from ika's journal, and would take a slow peer hours.
fn sustained_time(system: &System, round: &Round<'_>) -> Duration {
    if system.name == IKA { Duration::from_secs(86_400) } else { 10 * round.options.time() }
}

fn sustained_writes(prefix: &str, engine: &'static str, turn_mib: u32) -> Group {
    let job = move |system: &System, round: &Round<'_>| {
        let (mib, seconds) = (round.options.sustained_mib(turn_mib), sustained_time(system, round).as_secs());
        system.fio(&format!(
            "{engine} {SMALL_WRITES} --norandommap --io_size={mib}m --runtime={seconds} --iopsavgtime=5000"
        ))
    };
    group([row(format!("{prefix}: sustained 4 KiB write, depth 32"), job)])
}

fn sustained_puts(prefix: &str, turn_mib: u32) -> Group {
    let job = move |system: &System, round: &Round<'_>| {
        let limit = Limit { count: round.options.sustained_mib(turn_mib) * 256, time: sustained_time(system, round) };
        let (service, objects) = (system.s3()?, Objects { prefix: "sustained/".to_owned(), ..keys_of(16) });
        system.with_costs(true, 0, || objects.send(service, &Method::PUT, limit, |key| key))
    };
    group([row(format!("{prefix}: sustained 4 KiB PUT"), job), collect_garbage()])
}

/// 256 MiB on one connection.
fn single_stream(prefix: &str, mib: u32) -> Group {
    let size = &format!("one stream, {mib} MiB");
    Requests { prefix, size, objects: objects_of((mib as usize) << 20, 1), keys: 256 / mib }.put_and_get_cold()
}

/// A gateway would keep overwritten data for minutes or hours, and fill the devices.
fn collect_garbage() -> Workload {
    step(|system| match system.kind {
        Kind::Cluster(_) => system.run("s3 gc").map(drop),
        _ => system.adapt_ceph("radosgw-admin gc process --include-all"),
    })
}

/// wirefilter copies every frame through three processes, so large objects would measure only the link.
pub(crate) const NETWORK: Suite = Suite {
    setup: |options| setups::server(options, Some(Link::start()?)),
    groups: |_| {
        let small = |(prefix, connections, keys): (&str, u32, u32)| {
            let requests = Requests { prefix, size: "4 KiB", objects: objects_of(4 << 10, connections), keys };
            group([requests.put().needed(), requests.get_hot()])
        };
        [("1 ms round trip, 1 connection", 1, 300), ("1 ms round trip", 16, 1500)].map(small).into()
    },
    changes_network: true,
    ..SERVER
};

pub(crate) const GATEWAY: Suite = suite(setups::gateway, |_| {
    let mut groups = s3("S3", |_, _, row| row);
    groups.push(group([peak_memory("S3 gateway", "s3.")]).once());
    groups
});

const ERASURE_IMAGE_MIB: u32 = 1024;
const SMALL_WRITES: &str = "--rw=randwrite --bs=4k --iodepth=32";
const SMALL_READS: &str = "--rw=randread --bs=4k --iodepth=32";
const LARGE_WRITES: &str = "--rw=write --bs=4m --iodepth=4";
const LARGE_READS: &str = "--rw=read --bs=4m --iodepth=4";
const REPLICATED: &str = "--ioengine=rbd --pool=rbd --rbdname=replicated";
const ERASURE: &str = "--ioengine=rbd --pool=rbd --rbdname=erasure";
const RADOS: &str = "--ioengine=rados --pool=objects --nrfiles=32 --size=128m --file_service_type=random";

fn block() -> [Workload; 6] {
    [
        fio("Block: 4 KiB write, depth 32", REPLICATED, SMALL_WRITES).target(CEPH, 7.0),
        fio("Block: 4 KiB read, depth 32", REPLICATED, SMALL_READS).target(CEPH, 4.0),
        fio("Block: 4 KiB write, depth 1", REPLICATED, "--rw=randwrite --bs=4k --iodepth=1").target(CEPH, 3.0),
        fio("Block: 4 KiB read, depth 1", REPLICATED, "--rw=randread --bs=4k --iodepth=1"),
        fio("Block: 4 MiB write, depth 4", REPLICATED, LARGE_WRITES),
        fio("Block: 4 MiB read, depth 4", REPLICATED, LARGE_READS),
    ]
}

/// Each round loses another OSD, so that it cannot reuse the shards that the previous round has rebuilt. The last round
/// loses the OSD with the highest ID, which stays out.
fn rebuild(system: &System, round: &Round<'_>) -> Result<Figures> {
    let lost = |remaining: u32| SEVEN_OSDS.count - 1 - remaining % SEVEN_OSDS.count;
    if round.number > 0 {
        system.bring_back(lost(round.remaining + 1))?;
    }
    let mib = f64::from(ERASURE_IMAGE_MIB) * 1.5 / f64::from(SEVEN_OSDS.count);
    Ok(Figures::counted(mib, mib / system.rebuild(lost(round.remaining))?.as_secs_f64()))
}

fn cluster(_: &Options) -> Vec<Group> {
    let mut groups = vec![
        group([step(create_erasure_image)]).always(),
        group([row("EC: rebuild one OSD, MiB/s", rebuild).target(CEPH, 3.0).needed()]).always(),
        group([step(start_services)]).always(),
    ];
    // A small write puts data on three of the six OSDs.
    let turn_mib = 2 * SEVEN_OSDS.journal_mib();
    let remove = |image: &'static str| step(move |system| system.run(&format!("rbd rm rbd/{image}")).map(drop));
    let erasure = [
        fio("EC: 4 KiB overwrite, depth 32", ERASURE, SMALL_WRITES).target(CEPH, 5.0),
        fio("EC: 4 KiB read, depth 32", ERASURE, SMALL_READS).target(CEPH, 5.0),
        fio("EC: 4 MiB write, depth 4", ERASURE, LARGE_WRITES).target(CEPH, 2.0),
        fio("EC: 4 MiB read, depth 4", ERASURE, LARGE_READS).target(CEPH, 2.0),
    ];
    let objects = fio("Objects: 4 KiB write, depth 32", RADOS, SMALL_WRITES);
    groups.extend(erasure.into_iter().chain(block()).chain([objects]).map(|row| group([row])));
    groups.extend([
        unflushed_writes("Block"),
        sustained_writes("Block", REPLICATED, turn_mib),
        sustained_writes("EC", ERASURE, turn_mib),
        // The remaining rows need the space.
        group(["erasure", "replicated"].map(remove)).always(),
    ]);
    groups.extend(small_files("File", "wsync"));
    groups.extend(small_files("File, nowsync", "nowsync"));
    groups.extend([group([
        large_file("File: sequential write, 1 MiB", "--rw=write --end_fsync=1").needed(),
        large_file("File: sequential read, 1 MiB", "--rw=read"),
    ])]);
    let targeted = s3("S3", |size, verb, row| match (size, verb) {
        ("4 KiB", "PUT") => row.target(CEPH, 10.0).target(MINIO, 3.0),
        ("4 KiB", "GET") => row.target(CEPH, 6.0).target(MINIO, 3.0),
        ("4 MiB", "PUT" | "GET") => row.target(CEPH, 2.0).target(MINIO, 1.2),
        _ => row,
    });
    let last = [single_stream("S3", 32), sustained_puts("S3", turn_mib)];
    groups.into_iter().map(|group| group.on(System::is_cluster)).chain(targeted).chain(last).collect()
}

/// `aim` gives the `PUT`, the hot `GET` and the `cold GET` of a size their targets.
fn s3(prefix: &str, aim: fn(&str, &str, Workload) -> Workload) -> Vec<Group> {
    let requests = |size, bytes, keys| Requests { prefix, size, objects: objects_of(bytes, 16), keys };
    // ika stores objects of up to 4 KiB in the bucket's index. Those of 16 KiB take the path of larger ones.
    let [small, medium, large] =
        [requests("4 KiB", 4 << 10, 1500), requests("16 KiB", 16 << 10, 500), requests("4 MiB", 4 << 20, 96)];
    let put = |requests: &Requests<'_>| aim(requests.size, "PUT", requests.put()).needed();
    let hot = |requests: &Requests<'_>| aim(requests.size, "GET", requests.get_hot());
    let list = small.row("LIST of 1,500 keys", false, |objects, system, round, keys| {
        objects.list(system.s3()?, Limit::time(round.options.time()), keys)
    });
    let mix = medium.row("16 KiB mixed", true, |objects, system, round, keys| {
        objects.mix(system.s3()?, Limit::time(round.options.time()), keys)
    });
    vec![
        group([put(&small), hot(&small), list]),
        group([put(&medium), hot(&medium), mix]),
        group([put(&large), aim(large.size, "cold GET", large.get_cold()), hot(&large), collect_garbage()]),
    ]
}

fn objects_of(bytes: usize, connections: u32) -> Objects {
    Objects { prefix: format!("{bytes}/{connections}/"), bytes, connections }
}

/// The rows of `keys` objects of one size.
struct Requests<'a> {
    prefix: &'a str,
    size: &'a str,
    objects: Objects,
    keys: u32,
}

impl Requests<'_> {
    fn job(
        &self,
        name: &str,
        job: impl Fn(&Objects, &System, &Round<'_>, u32) -> Result<Figures> + 'static,
    ) -> Workload {
        let (objects, keys) = (self.objects.clone(), self.keys);
        row(format!("{}: {name}", self.prefix), move |system, round| {
            system.s3().and_then(|_| job(&objects, system, round, keys))
        })
    }

    fn row(
        &self,
        name: &str,
        is_write: bool,
        job: fn(&Objects, &System, &Round<'_>, u32) -> Result<Figures>,
    ) -> Workload {
        self.job(name, move |objects, system, round, keys| {
            system.with_costs(is_write, 0, || job(objects, system, round, keys))
        })
    }

    fn put(&self) -> Workload {
        self.row(&format!("{} PUT", self.size), true, |objects, system, _, keys| {
            objects.send(system.s3()?, &Method::PUT, Limit::count(keys), |key| key)
        })
    }

    fn put_and_get_cold(&self) -> Group {
        group([self.put().target(MINIO, 1.1).needed(), self.get_cold().target(MINIO, 1.1), collect_garbage()])
    }

    /// The first read of each object since it was written, after the system's files have left the page cache.
    fn get_cold(&self) -> Workload {
        self.job(&format!("{} GET, cold", self.size), |objects, system, _, keys| {
            if system.directory.as_os_str().is_empty() {
                return Ok(Figures::default());
            }
            evict(&system.directory)?;
            system.with_costs(false, 0, || objects.send(system.s3()?, &Method::GET, Limit::count(keys), |key| key))
        })
    }

    /// Random reads, after two reads of each object have filled the caches.
    fn get_hot(&self) -> Workload {
        self.job(&format!("{} GET, hot", self.size), |objects, system, round, keys| {
            objects.send(system.s3()?, &Method::GET, Limit::count(2 * keys), |at| at % keys)?;
            let limit = Limit::time(round.options.time());
            system.with_costs(false, 0, || objects.send(system.s3()?, &Method::GET, limit, |at| pick(at.into(), keys)))
        })
    }
}

fn fio(name: &str, engine: &'static str, job: &'static str) -> Workload {
    row(name, move |system, round| {
        system.fio(&format!("{engine} --time_based --runtime={} --randrepeat=0 {job}", round.options.seconds()))
    })
}

/// `wsync` is ika's default, and `nowsync` has the guarantee of ceph-fuse.
fn small_files(prefix: &str, mount: &'static str) -> [Group; 2] {
    let each = |name: &str, work: fn(PathBuf) -> io::Result<()>| {
        row(format!("{prefix}: {name}"), move |system, _| {
            files::mounted(system, mount, |root| files::for_each(root, 0..1000, work))
        })
        .target(CEPH, 5.0)
    };
    let untar = row(format!("{prefix}: untar, entries"), move |system, _| files::mounted(system, mount, files::untar));
    [
        group([
            each("create, 4 KiB", |path| fs::write(path, [7; 4096])).needed(),
            each("stat", |path| fs::metadata(path).map(drop)),
            each("unlink", fs::remove_file).needed(),
        ]),
        group([untar.target(CEPH, 5.0)]),
    ]
}

fn large_file(name: &str, job: &'static str) -> Workload {
    let job = move |system: &System, root: &Path| {
        system.fio(&format!("--filename={}/large --size=256m --bs=1m --fallocate=none {job}", root.display()))
    };
    row(name, move |system, _| files::mounted(system, "wsync", |root| job(system, root))).target(CEPH, 1.5)
}

fn create_pools(system: &System) -> Result<()> {
    for pool in ["rbd", "objects"] {
        system.run(&format!("ceph osd pool create {pool} 32 32"))?;
        system.run(&format!("rbd pool init {pool}"))?;
    }
    if !system.is_ceph() {
        system.run("rbd config pool set rbd rbd_allow_cache true")?;
    }
    Ok(())
}

fn create_image(system: &System, name: &str, options: &str) -> Result<()> {
    system.run(&format!("rbd create rbd/{name} {options}"))?;
    // With a cache, both systems acknowledge writes that are not durable.
    system.run(&format!("rbd config image set rbd/{name} rbd_cache false"))?;
    system.fio(&format!("--ioengine=rbd --pool=rbd --rbdname={name} {LARGE_WRITES}")).map(drop)
}

fn create_erasure_image(system: &System) -> Result<()> {
    create_pools(system)?;
    system
        .run("ceph osd erasure-code-profile set bench k=4 m=2 plugin=isa crush-failure-domain=osd stripe_unit=16K")?;
    system.create_pool("erasure", " erasure bench", "rbd")?;
    create_image(system, "erasure", &format!("--size {ERASURE_IMAGE_MIB}M --data-pool erasure"))
}

fn start_services(system: &System) -> Result<()> {
    create_image(system, "replicated", "--size 512M")?;
    if let Kind::Ceph(cluster) = &system.kind {
        system.create_pool(CEPH_S3_POOL, " erasure bench", "rgw")?;
        cluster.borrow_mut().start_file_system()?;
    } else {
        system.run("fs volume create bench")?;
    }
    system.s3()?;
    system.wait_for_pgs(true)
}

const CEPH_S3_POOL: &str = "default.rgw.buckets.data";

// Growth. Each round restarts the daemons with cold caches, and makes the same number of operations at both sizes: a
// timed run would soon serve the small size from memory. Stored keys and files have even numbers. A round creates odd
// ones between them and removes those again.

pub(crate) const GROWTH: Suite = suite(|options| setups::growth(options, fill), growth);

fn file_count(options: &Options) -> u32 {
    options.files.unwrap_or(30_000)
}

fn keys_of(connections: u32) -> Objects {
    Objects { prefix: String::new(), bytes: 4 << 10, connections }
}

fn fill(system: &System, options: &Options) -> Result<()> {
    system.run("fs volume create bench")?;
    let [keys, files, mib] = [options.keys, file_count(options), options.image_mib].map(|base| base * system.point);
    files::mounted(system, "nowsync", |root| {
        thread::scope(|scope| {
            let files = scope.spawn(|| {
                fs::create_dir(root.join("files"))?;
                files::for_each(&root.join("files"), (0..files).map(|at| 2 * at), fs::File::create_new)
            });
            keys_of(128).send(system.s3()?, &Method::PUT, Limit::count(keys), |at| 2 * at)?;
            files.join().map_err(|_| anyhow!("creating the files panicked"))?
        })
    })?;
    system.run("osd pool create rbd 32")?;
    system.run("image pool init rbd")?;
    system.run(&format!("image create rbd/bench --size {mib}M"))?;
    image_bench(system, &format!("--io-type=write --io-size=1M --io-total {mib}M")).map(drop)
}

fn image_bench(system: &System, options: &str) -> Result<Figures> {
    let report = serde_json::from_str(&system.run(&format!("--format json image bench rbd/bench {options}"))?)?;
    let figures = Figures::default().with(Figure::RATE, number_at(&report, "/ops_per_second")?);
    Ok(figures.with(Figure::P99, number_at(&report, "/latency_p99_seconds")? * 1e3))
}

/// Up to 20,000 distinct stored numbers, or a tenth as many unused ones, in the random order of a round.
fn sample(base: u32, system: &System, round: &Round<'_>, is_stored: bool) -> Vec<u32> {
    let mut random = SeededRandom::new(Seed(round.number.into()));
    let mut stored: Vec<u32> = (0..base * system.point).map(|at| 2 * at).collect();
    stored.sort_by_cached_key(|_| random.draw());
    let reads = base.min(20_000) as usize;
    if is_stored {
        stored[..reads].to_vec()
    } else {
        stored.iter().rev().take(reads.div_ceil(10)).map(|at| at + 1).collect()
    }
}

fn growth(options: &Options) -> Vec<Group> {
    let (keys, count, mib) = (options.keys, file_count(options), options.image_mib);
    let file = |name: &str, is_stored, work: fn(PathBuf) -> io::Result<()>| {
        row(format!("{} files: {name}", count * 10), move |system, round| {
            files::mounted(system, "wsync", |root| {
                fs::metadata(root.join("files"))?;
                files::for_each(&root.join("files"), sample(count, system, round, is_stored), work)
            })
        })
    };
    let key = |method: Method| {
        row(format!("{} keys: 4 KiB {method}", keys * 10), move |system, round| {
            let numbers = sample(keys, system, round, method == Method::GET);
            keys_of(16).send(system.s3()?, &method, Limit::count(numbers.len().try_into()?), |at| numbers[at as usize])
        })
    };
    let list = row(format!("{} keys: LIST, keys", keys * 10), move |system, _| {
        let listings = keys_of(1).list(system.s3()?, Limit::count(1), keys * system.point)?.of(Figure::RATE);
        Ok(Figures::default().with(Figure::RATE, listings * f64::from(keys * system.point)))
    });
    let block = |way: &'static str| {
        row(format!("{} MiB image: 4 KiB {way}", mib * 10), move |system, _| {
            image_bench(system, &format!("--io-type {way} --io-pattern=rand --io-threads=32 --io-total {}M", mib / 4))
        })
    };
    // Files come first: mounting waits for the MDS, whose journal replay would disturb the other workloads.
    let rows = [
        file("stat", true, |path| fs::metadata(path).map(drop)),
        file("create", false, |path| fs::File::create_new(path).map(drop)).needed(),
        file("unlink", false, fs::remove_file).needed(),
        key(Method::GET),
        key(Method::PUT).needed(),
        key(Method::DELETE).needed(),
        list,
        block("read"),
        block("write"),
    ];
    let start = step(|system| evict(&system.directory).and_then(|()| system.cluster()?.resume()));
    let memory = [peak_memory("largest OSD", "osd."), peak_memory("S3 gateway", "s3."), peak_memory("MDS", "mds.")];
    let stop = step(|system| system.settle().and_then(|()| system.cluster()?.stop()));
    vec![group([start].into_iter().chain(rows.map(|row| row.target(SMALLER, 0.8))).chain(memory).chain([stop]))]
}

// The same writes and reads at every layer. Each cluster is loaded by its own program, whose CPU time is the client's.

/// fio on a file; the store alone; one replica; the least that three replicas can take; three replicas; a 2+1 code;
/// and the gateway on three replicas.
pub(crate) const LAYERS: [&str; 7] = ["device", "store", "one-copy", "floor", "three-copies", "erasure", "s3"];
pub(crate) const SINGLE_WRITE: &str = "write 4 KiB, 1 in flight, three-copies";
pub(crate) const FLOOR: &str = "write 4 KiB, 1 in flight, floor";
pub(crate) const OVER_FLOOR: &str = "one write, over the floor";
/// Seconds of a load whose system calls are counted.
const COUNTED_SECONDS: u32 = 2;

#[rustfmt::skip]
pub(crate) const LADDER: Suite = Suite {
    columns: &[
        Figure::RATE, Figure::THROUGHPUT, Figure::MEAN, Figure::P50, Figure::P99, Figure::P999, Figure::OSD_TIME,
        Figure::CLIENT_TIME, Figure::OTHERS_TIME, Figure::WRITTEN, Figure::ROUND_TRIPS, Figure::SYSTEM_CALLS, Figure::MEMORY,
    ],
    needs: |options| {
        let fio = (options.has_layer("device") || options.has_layer("floor")).then_some(FIO);
        with_ceph(options, fio.as_slice(), options.has_layer("s3").then_some(ceph_cluster::GATEWAY).as_slice())
    },
    ..suite(setups::three_osds, ladder)
};

fn create_layers(system: &System) -> Result<()> {
    for (pool, size) in [("one-copy", 1), ("three-copies", 3)] {
        system.create_pool(pool, &if system.is_ceph() { String::new() } else { format!(" --size {size}") }, "bench")?;
        system.adapt_ceph(&format!("ceph osd pool set {pool} size {size} --yes-i-really-mean-it"))?;
    }
    system.run("ceph osd erasure-code-profile set bench k=2 m=1 plugin=isa crush-failure-domain=osd")?;
    system.create_pool("erasure", " erasure bench", "bench")?;
    if let Kind::Ceph(cluster) = &system.kind {
        // Otherwise the first PUT waits until this pool is created.
        system.create_pool(CEPH_S3_POOL, "", "rgw")?;
        cluster.borrow().wait_healthy(4 * 32)?;
    }
    Ok(())
}

fn ladder(options: &Options) -> Vec<Group> {
    let start = row("start", |system, _| Ok(Figures::default().with(Figure::MEAN, setups::restart(system)?)));
    let mut groups =
        vec![group(options.compare.then_some(start.needed()).into_iter().chain([step(create_layers)])).once().always()];
    let is_own = |system: &System| !system.is_ceph();
    // The gateway comes last, so that its background work is in no other figure.
    for layer in LAYERS.into_iter().filter(|layer| options.has_layer(layer)) {
        for (bytes, depth) in [(4 << 10, 1), (4 << 10, 32), (4 << 20, 16)] {
            let rows = |job: fn(&System, &Round<'_>, &str, Shape) -> Result<Figures>| {
                let shapes = [true, false].map(|is_write| Shape { bytes, depth, is_write });
                shapes.map(|shape| {
                    row(format!("{shape}, {layer}"), move |system, round| job(system, round, layer, shape))
                })
            };
            let on_pool = |[write, read]: [Workload; 2]| {
                group([write.needed(), read, step(move |system| objects::clean(system, layer))])
            };
            match layer {
                "device" | "store" => groups.push(
                    group(rows(|system, _, layer, shape| device::store(system.cluster()?, shape, layer == "device")))
                        .on(is_own),
                ),
                "floor" if depth == 1 => {
                    groups.push(group([row(FLOOR, |system, _| device::floor(&system.directory))]).on(is_own))
                }
                "floor" => {}
                "s3" => {
                    let [write, read] = rows(|system, round, _, shape| gateway_layer(system, round, shape));
                    groups.push(group([write.needed(), read]));
                }
                _ => groups.extend([
                    on_pool(rows(|system, round, pool, shape| {
                        system.with_costs(shape.is_write, shape.bytes, || {
                            objects::bench(system, pool, shape, round.options.seconds())
                        })
                    })),
                    // In a round of its own, because counting makes every system call more expensive.
                    on_pool(rows(count_traffic)).on(|_| *traffic::IS_COUNTABLE).once(),
                ]),
            }
        }
    }
    groups
}

fn count_traffic(system: &System, round: &Round<'_>, pool: &str, shape: Shape) -> Result<Figures> {
    let work = || objects::bench(system, pool, shape, COUNTED_SECONDS);
    let figures = traffic::count(&system.processes("osd.")?, shape.bytes, work)?;
    // The kernel counts only what goes over TCP.
    Ok(if round.options.local_sockets && !system.is_ceph() {
        figures.with(Figure::ROUND_TRIPS, f64::NAN)
    } else {
        figures
    })
}

fn gateway_layer(system: &System, round: &Round<'_>, Shape { bytes, depth, is_write }: Shape) -> Result<Figures> {
    let objects =
        Objects { prefix: format!("{}/{bytes}/{depth}/", round.number), bytes: bytes.try_into()?, connections: depth };
    let (service, time) = (system.s3()?, round.options.time());
    // Gateways return the space of deleted objects minutes or hours later, so all rounds together must fit.
    let count = (objects::WRITTEN_BYTES_MAX / u64::from(round.options.rounds())).div_ceil(bytes).try_into()?;
    system.with_costs(is_write, bytes, || match is_write {
        true => objects.send(service, &Method::PUT, Limit { count, time }, |at| system.note_stored(at)),
        false => objects.send(service, &Method::GET, Limit::time(time), |at| pick(at.into(), system.stored.get())),
    })
}

// Single subjects.

/// This process is the client: it has one thread and the C library's allocator.
pub(crate) const CLIENT: [Suite; 2] =
    [Suite { setup: |_| setups::client("local sockets", Transport::LocalSockets), ..CLIENT_OVER_TCP }, CLIENT_OVER_TCP];

const CLIENT_OVER_TCP: Suite = Suite {
    columns: &[Figure::RATE, Figure::MEAN, Figure::CLIENT_TIME],
    ..suite(|_| setups::client("TCP", Transport::Tcp), client)
};

fn client(_: &Options) -> Vec<Group> {
    let access = |is_write| {
        row(Shape { bytes: 4 << 10, depth: 32, is_write }.to_string(), move |system, round| {
            let object = |at| if is_write { system.note_stored(at) } else { at % system.stored.get() };
            let (namespace, limit) = (format!("blocks {}", round.number), Limit::time(round.options.time()));
            let work = async |pool: &client::Pool| {
                objects::access(&pool.namespace(namespace), is_write, 32, limit, object).await
            };
            system.with_costs(is_write, 0, || in_pool(system.cluster()?, "demo", work))
        })
    };
    let list = row("list 100000 objects", |system, _| {
        in_pool(system.cluster()?, "demo", async |pool| objects::list(&pool.namespace("many"), 100_000).await)
    });
    let notify = row(format!("notify {} watchers", objects::WATCHERS), |system, _| {
        block_on(objects::notify(system.cluster()?, "demo"))
    });
    vec![group([access(true).needed(), access(false)]), group([list, notify]).once()]
}

/// The pauses let the names and attributes in the kernel expire, as they do between a user's commands.
pub(crate) const FILE_WORK: Suite = Suite {
    columns: &[Figure::MEAN, Figure::TOTAL_TIME, Figure::FUSE_REQUESTS, Figure::PEAK_MEMORY],
    needs: |options| with_ceph(options, &[], &FILE_SYSTEM),
    ..suite(setups::mounts, |_| {
        let script = |name: &str, prepare: &'static str, timed: &'static str| {
            row(name, move |system, _| files::script(system, prepare, timed))
        };
        let commit = "rm -f \"$GIT_DIR/index\"; git add tree; git commit -q --allow-empty -m tree; sleep 1.1";
        let scripts = [
            script("untar", "", "tar -xf \"$LOCAL/tree.tar\"; sync .").needed(),
            script("warm `ls -lR`", "ls -lR tree; sleep 1.1", "ls -lR tree"),
            script("warm `grep -r`", "! grep -rq needle tree; sleep 1.1", "! grep -rq needle tree"),
            script("warm `git status`", commit, "git status --short"),
            script("read 64 MiB again", "head -c 64M /dev/urandom >large; cat large", "cat large"),
            script("`rm -r`", "rm -f large", "rm -r tree; sync .").needed(),
        ];
        let mount = row("Peak memory: mount", |system, _| peak_of(system.mount_process().as_slice()));
        let mds = row("Peak memory: MDS", |system, _| {
            peak_of(&system.host.as_ref().map_or(Ok(Vec::new()), |host| host.processes("mds."))?)
        });
        vec![group(scripts), group([mount, mds]).on(|system| system.mount_process().is_some()).once()]
    })
};

pub(crate) const SCALING: Suite = Suite {
    columns: &[Figure::RATE, Figure::P99],
    ..suite(scaling::setup, |options| {
        // The setup reports an invalid parameter.
        let along = Along::of(options).unwrap_or(Along::Depth);
        let new = |name: &str, is_write| {
            row(name, move |system, round| {
                let (pool, depth) = along.load(system.point);
                system.settle()?;
                objects::bench(system, &pool, Shape { bytes: 4 << 10, depth, is_write }, round.options.seconds())
            })
        };
        let any = |(name, is_write): (&str, bool)| {
            group([row(name, move |system, round| {
                let (pool, depth) = along.load(system.point);
                system.settle()?;
                in_pool(system.cluster()?, &pool, async |pool| {
                    objects::at_random(pool, is_write, system.point, depth, round.options.time()).await
                })
            })])
        };
        let clean = step(move |system| objects::clean(system, &along.load(system.point).0));
        let existing =
            [("writes to any", true), ("reads of any", false)].into_iter().filter(|_| along == Along::Growth);
        [group([new("writes", true).needed(), new("reads", false), clean])]
            .into_iter()
            .chain(existing.map(any))
            .collect()
    })
};

/// If the thread waits for a CPU much of the time, the machine saturates before the thread does.
#[rustfmt::skip]
pub(crate) const SATURATION: Suite = Suite {
    columns: &[Figure::RATE, Figure::P99, Figure::THREAD_RUNNING, Figure::THREAD_WAITING, Figure::THREAD_TIME, Figure::OSD_TIME],
    ..suite(setups::saturation, |_| {
        let load = |(name, is_write): (&str, bool)| group([row(name, move |system, round| {
            system.with_costs(is_write, 0, || objects::saturate(system, is_write, round.options.time()))
        })]);
        [("4 KiB write", true), ("4 KiB read", false)].map(load).into()
    })
};

pub(crate) const DEVICE_READS: Suite = Suite {
    columns: &[Figure::DEVICE_READS, Figure::DEVICE_KIB],
    ..suite(setups::many_objects, |_| {
        vec![group([row("4 KiB random read", |system, round| {
            objects::count_device_reads(system, round.number, round.options.rounds())
        })])]
    })
};
