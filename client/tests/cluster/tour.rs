//! Runs the Rust blocks of `tour.md` and of docs/using/client.md. They stand here word for word, which a test compares.

use std::{fs, io, path::Path, time::Duration};

use bytes::Bytes;
use client::{Cluster, Config, ErrorKind, Pool, Result, Slice, StripeLayout, classes::lock::LockRequest};
use futures::{TryStreamExt, future::try_join_all};
use tokio::{fs::File, io::AsyncWriteExt};

async fn start() -> Result<(testing::Cluster, Pool)> {
    let memory = testing::Cluster::start(testing::Settings::default()).await?;
    memory.create_pool("demo").await?;
    let pool = memory.connect().await?.pool("demo").await?;
    Ok((memory, pool))
}

async fn connect() -> Result<Pool> {
    let config = Config::load("ika-data/ika.toml".as_ref())?;
    let pool = Cluster::connect(&config).await?.pool("demo").await?;
    Ok(pool)
}

async fn put(pool: &Pool) -> Result<()> {
    pool.object("greeting").write_full("hello").await
}

async fn get(pool: &Pool) -> Result<Bytes> {
    pool.object("greeting").read_all().await
}

async fn sell_the_last(pool: &Pool) -> Result<bool> {
    let sale = pool.object("shop").update().compare_xattr_equal("stock", "1").set_xattr("stock", "0");
    match sale.run().await {
        Ok(_) => Ok(true),
        Err(failure) if failure.step == Some(0) => Ok(false),
        Err(failure) => Err(failure.into()),
    }
}

async fn count_visit(pool: &Pool) -> Result<i128> {
    pool.object("counters").add("visits", 1).await
}

async fn lead(pool: &Pool) -> Result<()> {
    let lock = LockRequest::exclusive("leader").lasting(Duration::from_secs(30));
    pool.object("job").lock(&lock).await
}

async fn regret(pool: &Pool) -> Result<()> {
    let before = pool.snapshots().create("before").await?;
    pool.object("letter").write_full("written in anger").await?;
    pool.object("letter").rollback(before.id).await
}

async fn hear_news(pool: &Pool) -> Result<()> {
    let mut watch = pool.object("news").watch().await?;
    loop {
        let news = watch.next().await?;
        println!("{}", news.payload().escape_ascii());
        news.acknowledge("heard").await?;
    }
}

async fn count_objects(pool: &Pool) -> Result<usize> {
    let count = |slice| pool.objects_in(slice).try_fold(0, async |count, _| Ok(count + 1));
    Ok(try_join_all(Slice::ALL.split(8).into_iter().map(count)).await?.iter().sum())
}

async fn archive(pool: &Pool, film: &Path) -> io::Result<()> {
    let mut object = pool.striper(StripeLayout::default()).file("film");
    tokio::io::copy(&mut File::open(film).await?, &mut object).await?;
    object.flush().await
}

async fn write_rows(pool: &Pool) -> Result<()> {
    let write = |row| async move { pool.object(format!("row {row}")).write_full("full").await };
    try_join_all((0..10_000).map(write)).await.map(drop)
}

#[tokio::test]
async fn the_tour_does_what_it_says() {
    let (_memory, pool) = start().await.unwrap();
    assert_eq!(connect().await.unwrap_err().kind, ErrorKind::NotFound, "`ika up` was not run here");
    put(&pool).await.unwrap();
    assert_eq!(get(&pool).await.unwrap(), "hello");
    pool.object("shop").set_xattr("stock", "1").await.unwrap();
    assert!(sell_the_last(&pool).await.unwrap() && !sell_the_last(&pool).await.unwrap());
    assert_eq!((count_visit(&pool).await, count_visit(&pool).await), (Ok(1), Ok(2)));
    lead(&pool).await.unwrap();
    assert_eq!(lead(&pool).await.unwrap_err().kind, ErrorKind::Exists);
    pool.object("letter").write_full("dear friend").await.unwrap();
    regret(&pool).await.unwrap();
    assert_eq!(pool.object("letter").read_all().await.unwrap(), "dear friend");

    pool.object("news").write_full("").await.unwrap();
    let tell = async {
        // Whoever begins to listen only now is not told.
        while pool.object("news").watchers().await.unwrap().is_empty() {}
        pool.object("news").notify("it rains", Duration::from_secs(30)).await.unwrap()
    };
    tokio::select! {
        ended = hear_news(&pool) => panic!("the watch is lost: {ended:?}"),
        told = tell => assert_eq!(told.answers[0].payload, "heard"),
    }

    let film = tempfile::NamedTempFile::new().unwrap();
    film.as_file().set_len(20 << 20).unwrap();
    archive(&pool, film.path()).await.unwrap();
    assert_eq!(pool.striper(StripeLayout::default()).stat("film").await.unwrap().size, 20 << 20);
    let before = count_objects(&pool).await.unwrap();
    write_rows(&pool).await.unwrap();
    assert_eq!(count_objects(&pool).await.unwrap(), before + 10_000);
}

/// Text without indentation and empty lines.
fn bare(text: &str) -> String {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(|line| format!("{line}\n")).collect()
}

fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let begin = format!("```{language}\n");
    page.split(&begin).skip(1).map(|rest| rest.split_once("```").unwrap().0).collect()
}

#[test]
fn the_page_shows_this_code_and_counts_its_lines() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let guide = fs::read_to_string(root.join("docs/using/client.md")).unwrap();
    let page = include_str!("tour.md");
    let own = bare(include_str!("tour.rs"));
    for block in [blocks(&guide, "rust"), blocks(page, "rust")].concat() {
        assert!(own.contains(&bare(block)), "a page shows what client/tests/cluster/tour.rs has not:\n{block}");
    }
    let tasks: Vec<&str> = page.split("\n## ").skip(1).collect();
    assert_eq!(tasks.len(), 10);
    for task in tasks {
        let title = task.lines().next().unwrap();
        let [ika, librados] = ["rust", "c"].map(|language| bare(blocks(task, language)[0]).lines().count());
        assert!(page.contains(&format!("| {title} | {ika} | {librados} |")), "{title}: {ika} and {librados} lines");
    }
}
