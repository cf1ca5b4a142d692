//! Tests of the cluster directory.

use super::*;
use crate::directory::{
    added_osds::Medium,
    labels::{DirectoryLabel, LABEL_FILE},
    plan::simulated_host,
};

const TOPOLOGY: Topology = Topology {
    mons: 3,
    osds: 3,
    hosts: 3,
    osd_size_bytes: 1 << 30,
    listen: IpAddr::V4(Ipv4Addr::LOCALHOST),
    s3: None,
    nbd: None,
    dashboard: None,
};

#[test]
fn a_directory_with_only_the_records_of_stopped_daemons_is_empty() -> Result<()> {
    let place = tempfile::tempdir()?;
    fs::write(place.path().join(".run.osd.0"), "")?;
    assert_eq!(find_foreign_entry(place.path())?, None);
    fs::write(place.path().join(".profile"), "")?;
    assert_eq!(find_foreign_entry(place.path())?.as_deref(), Some(".profile"));
    Ok(())
}

#[test]
fn a_folder_is_made_once_and_found_again() {
    let place = tempfile::tempdir().expect("a temporary folder");
    let path = place.path().join("cluster");
    let (folder, made) = Folder::open_or_make(&path, &TOPOLOGY).expect("make");
    assert_eq!((made, folder.topology()), (Made::Now, TOPOLOGY));
    let monitors: Vec<_> = folder.monitors().map(|(name, address)| (name.to_owned(), address)).collect();
    assert_eq!(monitors.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
    drop(folder);
    let other = Topology { osds: 5, ..TOPOLOGY };
    let (folder, made) = Folder::open_or_make(&path, &other).expect("open");
    assert_eq!((made, folder.topology()), (Made::Before, TOPOLOGY));
    assert_eq!(folder.monitors().map(|(name, address)| (name.to_owned(), address)).collect::<Vec<_>>(), monitors);
}

#[tokio::test]
async fn a_command_waits_for_a_step_of_the_agent() {
    let directory = tempfile::tempdir().unwrap();
    let step = Folder::open_or_make(directory.path(), &TOPOLOGY).unwrap();
    let command = when_unlocked(directory.path(), || Folder::open(directory.path()));
    let (opened, ()) = tokio::join!(biased; command, async { drop(step) });
    assert_eq!(opened.unwrap().topology(), TOPOLOGY);
}

#[test]
fn a_folder_in_use_and_a_folder_of_others_are_refused() {
    let place = tempfile::tempdir().expect("a temporary folder");
    let path = place.path().join("cluster");
    let held = Folder::open_or_make(&path, &TOPOLOGY).expect("make");
    let error = Folder::open(&path).expect_err("locked");
    assert!(error.to_string().contains("being started, stopped or changed"), "{error:#}");
    drop(held);
    let strange = place.path().join("strange");
    fs::create_dir(&strange).expect("make");
    fs::write(strange.join("thesis.txt"), "years of work").expect("write");
    let error = Folder::open_or_make(&strange, &TOPOLOGY).expect_err("not ours");
    assert!(error.to_string().contains("thesis.txt"), "{error:#}");
    let error = Folder::open(&strange).expect_err("no cluster");
    assert!(error.to_string().contains("holds no cluster"), "{error:#}");
}

#[test]
fn removing_an_osd_keeps_its_data_and_the_hosts_of_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let (mut folder, _) = Folder::open_or_make(directory.path(), &TOPOLOGY).unwrap();
    let added = |id| AddedOsd { id: Some(OsdId(id)), ..AddedOsd::new(Medium::SizeBytes(1)).unwrap() };
    folder.add_osds(vec![added(3), added(7)]).unwrap();
    let host = simulated_host(&folder, OsdId(7));
    fs::create_dir(folder.osd_path(OsdId(1))).unwrap();
    fs::write(folder.block_path(OsdId(1)), "data").unwrap();
    let kept = folder.set_aside(OsdId(1)).unwrap().unwrap();
    assert_eq!(fs::read(kept.join("block")).unwrap(), b"data");
    assert_eq!(folder.set_aside(OsdId(3)).unwrap(), None);
    folder.remove_osd(OsdId(1)).unwrap();
    folder.remove_osd(OsdId(3)).unwrap();
    assert_eq!(crate::directory::plan::least_used_host(&folder).as_deref(), Some("host0"));
    folder.add_osds(vec![added(1)]).unwrap();
    drop(folder);

    let mut folder = Folder::open(directory.path()).unwrap();
    assert_eq!((folder.osds(), folder.osd_count()), ([0, 2, 7, 1].map(OsdId).to_vec(), 4));
    assert_eq!(simulated_host(&folder, OsdId(7)), host);
    folder.remove_osd(OsdId(1)).unwrap();
    assert_eq!((folder.osds(), folder.osd_count()), ([0, 2, 7].map(OsdId).to_vec(), 3));
}

#[test]
fn a_new_marker_survives_the_loss_of_the_cluster_directory() -> Result<()> {
    let [main, further, replacement] = [tempfile::tempdir()?, tempfile::tempdir()?, tempfile::tempdir()?];
    let (cluster, osd) = (ClusterId(Uuid::from_random(random_bytes()?)), AddedOsd::new(Medium::SizeBytes(1))?);
    fs::write(further.path().join(LABEL_FILE), toml::to_string(&DirectoryLabel { cluster, osd_uuid: osd.uuid })?)?;
    let config = Config::new(cluster, ClusterKey(random_bytes()?), vec![SocketAddr::new(TOPOLOGY.listen, 3300)]);
    let mode = Mode::new_managed("server", Managed::new(false, 3300, None));
    let topology = Topology::of_host(TOPOLOGY.listen, 1 << 30);
    Folder::make_host(main.path(), config, mode, topology, None)?.put_directory(osd, further.path())?;

    Folder::snapshot(main.path())?.set_marker("restore-finished")?;
    SavedCopy::newest(std::iter::once(further.path()))?.restore(replacement.path())?;
    assert!(replacement.path().join("restore-finished").exists());
    Ok(())
}

#[test]
fn the_cluster_file_is_read_as_an_editor_saved_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = Folder::open_or_make(directory.path(), &TOPOLOGY).unwrap().0.config_path();
    let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', "\r\n"));
    fs::write(&path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    assert_eq!(Folder::open(directory.path()).unwrap().topology(), TOPOLOGY);
}

#[test]
fn an_interrupted_making_is_completed() {
    let place = tempfile::tempdir().expect("a temporary folder");
    fs::create_dir(place.path().join("run")).expect("make");
    fs::write(place.path().join("ika.toml.new"), "cluster = \"half a fi").expect("write");
    let (_, made) = Folder::open_or_make(place.path(), &TOPOLOGY).expect("make");
    assert_eq!(made, Made::Now);
}
