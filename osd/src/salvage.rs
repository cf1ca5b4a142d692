//! Decides whether the salvaged copy of a stopped OSD's database may replace it, and names what is lost (decision 0610).
//!
//! With other replicas or shards, the affected PGs are backfilled. Without them, each loss has its cost:
//!
//! - The locations of data, or the end of a backing file: reads of those ranges fail.
//! - Object names: health names the PG, as for a recreated one.
//! - Omap entries: reads of that omap fail until the service's repair, or until the operator accepts the loss.
//! - A PG's log, or the OSD's maps: new logs start, and no object is lost.
//! - A journal record: the writes and deletions from that record on are undone, or their blocks fail. A store that was
//!   shut down cleanly loses nothing.
//! - The MANIFEST and its copy: the database is rebuilt from its tables. The rebuild does not notice a table that is
//!   gone together with its parity, so the entries that this table replaced return.

mod marks;
pub(crate) mod replicas;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::Path,
};

use osd_state::{PG_KEY_PREFIX, StoredOsd, map_key_range};
use store::{Salvage, StoreOptions};
use types::{Cursor, Error, ObjectId, Result};

use crate::{StorePaths, stored::BARRIER_KEY};
use marks::{MARK_PREFIX, Mark};
use replicas::StoredMaps;

/// Losses that a refusal lists. An accepted salvage lists all.
const LISTED_MAX: usize = 20;

/// Whether a repair may give up the data whose metadata is unreadable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Losses {
    /// The repair fails and names them.
    Refused,
    /// The repair proceeds and names them.
    Accepted,
}

/// Repairs the files of a stopped OSD's database, or else salvages it. Returns a line for each repair and each loss.
pub fn repair_database(paths: &StorePaths, options: &StoreOptions, losses: Losses) -> Result<Vec<String>> {
    let mut repairs = Vec::new();
    if let Some((size, needed)) = Salvage::find_truncation(&paths.device)? {
        let device = paths.device.display();
        repairs.extend(give_up(&[format!("up to {} bytes at the end of {device}", needed - size)], losses)?);
        extend_files(&paths.device, needed).map_err(|error| Error::closed(format!("extend {device}: {error}")))?;
    }
    let Some(salvage) = Salvage::begin(&paths.device, &paths.db, options, &mut repairs)? else { return Ok(repairs) };
    let (lost, marks) = list_losses(&salvage)?;
    repairs.extend(give_up(&lost, losses)?);
    for (number, mark) in marks.iter().enumerate() {
        let (key, value) = mark.encode(number);
        salvage.put_config(&key, &value)?;
    }
    if !marks.is_empty() {
        salvage.put_config(BARRIER_KEY, &[])?;
    }
    repairs.extend(salvage.finish()?);
    Ok(repairs)
}

/// Extends each file of a device to the start of the next (decision 0653), and the last to the device's size. The blocks
/// in the new parts fail their checksums.
fn extend_files(device: &Path, size: u64) -> io::Result<()> {
    let first = device.canonicalize()?;
    let mut files = BTreeMap::from([(0, first.clone())]);
    for entry in fs::read_dir(first.parent().unwrap_or(&first))? {
        let path = entry?.path();
        let start = path.extension().and_then(|digits| digits.to_str()?.parse::<u64>().ok());
        // Other numbered files may be copies that an operator has made.
        let is_successor = |start: &u64| (1 << 20..size).contains(start) && path.with_extension("") == first;
        files.extend(start.filter(is_successor).map(|start| (start, path.clone())));
    }
    for ((start, path), end) in files.iter().zip(files.keys().skip(1).chain([&size])) {
        let file = File::options().write(true).open(path)?;
        file.set_len(file.metadata()?.len().max(end - start))?;
        file.sync_all()?;
    }
    Ok(())
}

fn give_up(lost: &[String], losses: Losses) -> Result<Vec<String>> {
    if losses == Losses::Refused && !lost.is_empty() {
        let (listed, rest) = lost.split_at(lost.len().min(LISTED_MAX));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        return Err(Error::damaged(format!(
            "the store has lost {}{more}. Repeat the command with --accept-loss; the OSD then recovers what other OSDs \
             have, and gives up the rest",
            listed.join(", ")
        )));
    }
    Ok(lost.iter().map(|loss| format!("gave up {loss}")).collect())
}

/// The losses in words, and the marks that keep their replicas from passing for complete.
fn list_losses(salvage: &Salvage) -> Result<(Vec<String>, Vec<Mark>)> {
    let (mut lost, mut marks) = (Vec::new(), Vec::new());
    // An earlier salvage may have left marks. They are stored again, because their keys have positions.
    for (key, value) in salvage.list_config(MARK_PREFIX.as_bytes())? {
        marks.push(Mark::decode(&key, &value)?);
    }
    lost.extend(salvage.lacks_records().then(|| "the newest writes in its journal".to_owned()));
    lost.extend(salvage.lacks_manifest().then(|| "the MANIFEST".to_owned()));
    // An outdated log must not count as evidence, and any object may be absent.
    let may_be_outdated = salvage.lacks_records() || salvage.lacks_manifest();
    let lacks_names = may_be_outdated || salvage.may_lack_objects(&Cursor::Start, &Cursor::End);
    let lacks_maps =
        [map_key_range(), PG_KEY_PREFIX, MARK_PREFIX.as_bytes()].iter().any(|prefix| salvage.may_lack_config(prefix));
    if may_be_outdated || lacks_maps || marks.contains(&Mark::Maps) {
        lost.push("the OSD's maps and the logs of all its PGs".to_owned());
        marks.push(Mark::Maps);
        if lacks_names {
            lost.push("unknown objects of any PG".to_owned());
            marks.push(Mark::AllNames);
        }
    } else {
        list_pg_losses(salvage, &mut lost, &mut marks)?;
        if lost.is_empty() && lacks_names {
            lost.push("unknown objects outside the current PGs".to_owned());
        }
    }
    for object in salvage.incomplete_omaps() {
        lost.push(format!("omap entries of object {object}"));
        marks.push(Mark::Omap(object.clone()));
    }
    for object in salvage.incomplete_data() {
        lost.push(format!("data of object {object}"));
        marks.push(Mark::Data(object.clone()));
    }
    // The salvage frees the blocks that only these files refer to, although the files may become readable again.
    lost.extend(salvage.unreadable_files().iter().map(|name| format!("entries of the unreadable file {name}")));
    Ok((lost, marks))
}

fn list_pg_losses(salvage: &Salvage, lost: &mut Vec<String>, marks: &mut Vec<Mark>) -> Result<()> {
    let maps = StoredMaps::decode(salvage.list_config(map_key_range())?)?;
    for (key, _) in salvage.list_config(PG_KEY_PREFIX)?.into_iter().filter(|(key, _)| key != BARRIER_KEY) {
        let pg = StoredOsd::pg_of_key(&key)?;
        if salvage.may_lack(&ObjectId::pg_meta(pg.stored()))? {
            lost.push(format!("the log of PG {pg}"));
            marks.push(Mark::State(pg));
        }
        let range = maps.as_ref().and_then(|maps| maps.range_of(pg));
        if range.is_some_and(|range| salvage.may_lack_objects(&range.begin(), &range.end())) {
            lost.push(format!("unknown objects of PG {pg}"));
            marks.push(Mark::Names(pg));
        }
    }
    Ok(())
}

#[cfg(test)]
#[test]
fn each_file_of_a_device_is_extended_to_its_successor() {
    let directory = std::env::temp_dir().join(format!("ika-extend-{}", std::process::id()));
    fs::create_dir(&directory).unwrap();
    let paths = ["block", "block.2097152", "block.1"].map(|name| directory.join(name));
    paths.iter().for_each(|path| fs::write(path, "data").unwrap());
    extend_files(&paths[0], 3 << 20).unwrap();
    assert_eq!(paths.map(|path| path.metadata().unwrap().len()), [2 << 20, 1 << 20, 4]);
    fs::remove_dir_all(directory).unwrap();
}
