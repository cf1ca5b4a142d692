//! `ika object`: objects of one pool, with the words of Ceph's `rados`.

mod archive;
mod attributes;
pub(crate) mod bench;
mod export;
mod folder;
mod load_gen;
mod operations;
pub(crate) mod pools;
mod snapshots;
mod transfer;

use std::path::Path;

use client::{Cluster, Error, ErrorKind, ObjectForm, OpBuilder, Pool, Result, StripeLayout, SubOpResult};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use types::PgId;

use crate::{
    arguments::{ObjectArguments, ObjectCommand},
    console::Console,
    figures,
    files::{CHUNK_BYTES, Sink},
    placement_group::{list_inconsistent, list_inconsistent_pgs},
    progress::{Progress, Unit},
};
use transfer::Form;

/// Small operations that are under way at once, where a command has many.
const OPERATIONS_AT_ONCE: usize = 16;

/// Carries out one command.
pub(crate) async fn carry_out(cluster: &Cluster, arguments: ObjectArguments, console: Console) -> Result<()> {
    match &arguments.command {
        ObjectCommand::Lspools => return pools::list(cluster, console),
        ObjectCommand::Df => return pools::df(cluster, arguments.pool.as_deref(), console).await,
        ObjectCommand::ListInconsistentPg { pool_name } => {
            return list_inconsistent_pgs(cluster, pool_name, console).await;
        }
        ObjectCommand::ListInconsistentObj { pgid } => return list_inconsistent(cluster, *pgid, console).await,
        ObjectCommand::Purge { pool_name, really, force } => {
            let pool = cluster.pool(pool_name).await?;
            if !really {
                return Err(Error::invalid(format!(
                    "this permanently removes every object in pool {pool_name}; pass --{} to confirm",
                    pools::REALLY
                )));
            }
            if !force {
                pools::check_unused(cluster, &pool, console).await?;
            }
            return pools::remove_all(&pool, None, console).await;
        }
        ObjectCommand::Cppool { from, to } => {
            let (from, to) = (cluster.pool(from).await?, cluster.pool(to).await?);
            return export::copy_pool(&from, &to, console).await;
        }
        _ => {}
    }
    let pool = arguments.pool.ok_or_else(|| Error::invalid("no pool specified: pass --pool POOL"))?;
    let pool = cluster.pool(&pool).await?.namespace(&arguments.namespace).locator_key(&arguments.locator);
    let pool = match &arguments.snap {
        Some(snapshot) => snapshots::at(&pool, snapshot, &arguments.command).await?,
        None => pool,
    };
    let form = if arguments.striper { Form::Striped } else { Form::BySize };
    match arguments.command {
        ObjectCommand::Put { name, file, offset: Some(offset), .. } => {
            transfer::put_at(&pool, &name, &file, offset).await
        }
        ObjectCommand::Put { name, file, recursive: false, .. } => transfer::put(&pool, &name, &file, form).await,
        ObjectCommand::Get { name, file, recursive: false } => transfer::get(&pool, &name, &file).await,
        ObjectCommand::Put { name, file, .. } => folder::put(&pool, &name, &file, form, console).await,
        ObjectCommand::Get { name, file, recursive: true } => folder::get(&pool, &name, &file, console).await,
        ObjectCommand::Ls { file, all, pgid, pieces } => {
            let shown = match pgid {
                Some(pg) => Shown::Group(pg.parse()?),
                None if all => Shown::AllNamespaces,
                None => Shown::Namespace,
            };
            list(&pool, shown, pieces, Names::to(file.as_deref(), console).await?).await
        }
        ObjectCommand::Export { file } => export::export(&pool, &file, console).await,
        ObjectCommand::Import { file, dry_run, no_overwrite } => {
            let existing = if no_overwrite { export::Existing::Kept } else { export::Existing::Replaced };
            let run = if dry_run { export::Run::Dry } else { export::Run::Real };
            export::import(&pool, &file, existing, run, console).await
        }
        ObjectCommand::LoadGen(load) => load_gen::load_gen(&pool, &load, console).await,
        ObjectCommand::Rm { names } => remove_all(&pool, names).await,
        ObjectCommand::Stat { name } => stat(&pool, &name, console).await,
        ObjectCommand::Append { name, file } => transfer::append(&pool, &name, &file).await,
        ObjectCommand::Truncate { name, size } => {
            let operation = ObjectForm::guard_plain(OpBuilder::new()).truncate(size);
            plain(&pool, &name, operation).await
        }
        ObjectCommand::Bench(bench) => bench::bench(&pool, &bench, console).await,
        ObjectCommand::Cleanup { prefix: Some(prefix), force, .. } => {
            if !force && !prefix.starts_with("bench") {
                pools::check_unused(cluster, &pool, console).await?;
            }
            pools::remove_all(&pool, Some(&prefix), console).await
        }
        ObjectCommand::Cleanup { run_name, prefix: None, .. } => bench::cleanup(&pool, &run_name, console).await,
        other @ (ObjectCommand::Mksnap { .. }
        | ObjectCommand::Lssnap
        | ObjectCommand::Rmsnap { .. }
        | ObjectCommand::Rollback { .. }
        | ObjectCommand::Listsnaps { .. }) => snapshots::carry_out(&pool, other, console).await,
        other @ (ObjectCommand::Create { .. }
        | ObjectCommand::Touch { .. }
        | ObjectCommand::Mapext { .. }
        | ObjectCommand::SetAllocHint { .. }
        | ObjectCommand::Exec { .. }
        | ObjectCommand::Cp { .. }
        | ObjectCommand::Listwatchers { .. }
        | ObjectCommand::Watch { .. }
        | ObjectCommand::Notify { .. }
        | ObjectCommand::Lock { .. }) => operations::carry_out(&pool, other, console).await,
        other => attributes::carry_out(&pool, other, console).await,
    }
}

/// Carries out an operation that is for plain objects only.
async fn plain(pool: &Pool, name: &str, operation: OpBuilder) -> Result<()> {
    match pool.object(name).operate(operation).await {
        Ok(_) => Ok(()),
        Err(failure) if failure.error.kind == ErrorKind::Exists => {
            Err(Error::invalid(format!("`{name}` is a striped object; replace it with `put --striper`")))
        }
        Err(failure) => Err(failure.error.context(name)),
    }
}

/// What the name stands for.
async fn form_of(pool: &Pool, name: &str) -> Result<ObjectForm> {
    Ok(ObjectForm::of(&pool.object(name).xattrs().await?))
}

fn no_such_object(name: &str) -> Error {
    Error::not_found(format!("object `{name}` does not exist"))
}

/// Which objects are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shown {
    /// Those of the pool's namespace.
    Namespace,
    /// All.
    AllNamespaces,
    /// Those of one placement group.
    Group(PgId),
}

/// Where a listing goes, in which format.
struct Names {
    console: Console,
    /// In place of the console.
    file: Option<Sink>,
    /// What the file gets next.
    text: Vec<u8>,
}

impl Names {
    async fn to(file: Option<&Path>, console: Console) -> Result<Self> {
        let file = match file.filter(|file| *file != Path::new("-")) {
            Some(file) => Some(Sink::create(file).await?),
            None => None,
        };
        Ok(Self { console, file, text: Vec::new() })
    }

    async fn add(&mut self, line: &[u8]) -> Result<()> {
        let Some(file) = &mut self.file else { return self.console.raw(line) };
        self.text.extend_from_slice(line);
        if self.text.len() >= CHUNK_BYTES {
            file.write(&self.text).await?;
            self.text.clear();
        }
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        let Some(mut file) = self.file else { return Ok(()) };
        file.write(&self.text).await?;
        file.finish().await
    }
}

async fn list(pool: &Pool, shown: Shown, pieces: bool, mut out: Names) -> Result<()> {
    let mut names = match shown {
        Shown::Namespace => pool.objects(),
        Shown::AllNamespaces => pool.objects_of_all_namespaces(),
        Shown::Group(pg) => pool.objects_in_pg(pg),
    };
    let mut entries = Vec::new();
    while let Some(name) = names.try_next().await? {
        if !pieces && is_piece(&name.name) {
            continue;
        }
        if out.console.format.is_json() {
            entries.push(json!({
                "namespace": String::from_utf8_lossy(&name.namespace),
                "name": String::from_utf8_lossy(&name.name),
                "key": String::from_utf8_lossy(&name.key),
            }));
            continue;
        }
        let mut line = Vec::new();
        if shown != Shown::Namespace {
            line.extend_from_slice(&name.namespace);
            line.push(b'\t');
        }
        line.extend_from_slice(&name.name);
        if !name.key.is_empty() {
            line.push(b'\t');
            line.extend_from_slice(&name.key);
        }
        line.push(b'\n');
        out.add(&line).await?;
    }
    if out.console.format.is_json() {
        let text = out.console.json_text(&json!(entries)) + "\n";
        out.add(text.as_bytes()).await?;
    }
    out.finish().await
}

/// Whether the name is one that the striper gives to pieces: `NAME.CLIENT-COUNT.INDEX`.
fn is_piece(name: &[u8]) -> bool {
    let is_hexadecimal = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_hexdigit);
    let mut parts = name.rsplitn(3, |byte| *byte == b'.');
    let (Some(index), Some(generation), Some(_)) = (parts.next(), parts.next(), parts.next()) else { return false };
    let mut halves = generation.splitn(2, |byte| *byte == b'-');
    index.len() == 16
        && is_hexadecimal(index)
        && halves.next().is_some_and(is_hexadecimal)
        && halves.next().is_some_and(is_hexadecimal)
}

async fn remove_all(pool: &Pool, names: Vec<String>) -> Result<()> {
    let mut progress = Progress::new(Unit::Things("objects"), Some(names.len() as u64));
    let mut removals = stream::iter(names).map(|name| remove(pool, name)).buffer_unordered(OPERATIONS_AT_ONCE);
    let mut failed = None;
    while let Some(outcome) = removals.next().await {
        progress.add(1);
        // All are tried; the first failure is told.
        if let Err(error) = outcome {
            failed.get_or_insert(error);
        }
    }
    failed.map_or(Ok(()), Err)
}

async fn remove(pool: &Pool, name: String) -> Result<()> {
    match form_of(pool, &name).await? {
        ObjectForm::Plain => pool.object(&name).remove().await,
        ObjectForm::Striped | ObjectForm::Unfinished => pool.striper(StripeLayout::default()).remove(&name).await,
    }
}

async fn stat(pool: &Pool, name: &str, console: Console) -> Result<()> {
    let success = pool.object(name).operate(OpBuilder::new().stat().get_xattrs()).await;
    let success = success.map_err(|failure| failure.error.context(name))?;
    let [SubOpResult::Stat { size, modified_ms }, SubOpResult::Xattrs(xattrs)] = &success.results[..] else {
        return Err(Error::internal("unexpected reply type from the OSD"));
    };
    let (size, modified_ms, pieces) = match ObjectForm::of(xattrs) {
        ObjectForm::Plain => (*size, *modified_ms, None),
        ObjectForm::Unfinished => return Err(no_such_object(name)),
        ObjectForm::Striped => {
            let stat = pool.striper(StripeLayout::default()).stat(name).await?;
            (stat.size, stat.modified_ms, Some(stat.layout.object_count(stat.size)))
        }
    };
    console.show(
        || format!("{}/{name} mtime {}, size {size}", pool.name(), figures::time(modified_ms)),
        || {
            json!({
                "pool": pool.name(),
                "name": name,
                "size": size,
                "mtime": figures::time(modified_ms),
                "striped": pieces.is_some(),
                "pieces": pieces,
            })
        },
    )
}

#[cfg(test)]
mod tests {
    use super::is_piece;

    #[test]
    fn pieces_of_striped_objects_are_known_by_their_names() {
        for piece in ["film.7-1.0000000000000000", "a.b.c.1f-2a.00000000000000ff"] {
            assert!(is_piece(piece.as_bytes()), "{piece}");
        }
        for other in [
            "film",
            "film.7-1",
            "film.7.0000000000000000",
            "x.7-1.000",
            "7-1.0000000000000000",
            "a.-1.0000000000000000",
        ] {
            assert!(!is_piece(other.as_bytes()), "{other}");
        }
    }
}
