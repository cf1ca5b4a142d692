//! Mapped images under a real kernel.

use anyhow::Result;
use tests_compat::{Guest, Tool, Tools};

use super::fixture::Site;
use crate::libraries::source;

const SCRIPT: &str = r#"
ika() { "$IKA" "$@"; }
fails() { ! "${@:2}" 2>/run/error && grep -F "$1" /run/error >&2; }
server() { ika image showmapped | awk -v device="$1" '$(NF - 1) == device { print $NF }'; }
sectors() { cat "/sys/block/${1#/dev/}/size"; }
mkdir /run/mnt

disk=$(ika image map test/disk)
fails "already mapped to $disk" ika image map test/disk
mkfs.ext4 -q "$disk"
mount -t ext4 "$disk" /run/mnt
cp data /run/mnt/kept
head -c 3M /dev/urandom >/run/mnt/trimmed
sync /run/mnt/trimmed
fails "in use" ika image unmap "$disk"

# One write is in the socket of a server that is then killed, and another begins while there is no server.
victim=$(server "$disk")
kill -STOP "$victim"
dd if=data of=/run/mnt/in-flight bs=64k conv=fsync &
first=$!
until [[ $(awk '{ print $1 + $2 }' "/sys/block/${disk#/dev/}/inflight") != 0 ]]; do sleep 0.1; done
kill -KILL "$victim"
dd if=data of=/run/mnt/held bs=64k conv=fsync &
second=$!
until [[ $(server "$disk") == - ]]; do sleep 0.1; done
fails "has no server" ika image unmap "$disk"
[[ $(ika image map test/disk) == "$disk" ]]
wait $first
wait $second

# A planned restart, with a resize before and another one after it.
victim=$(server "$disk")
kill -TERM "$victim"
until [[ $(server "$disk") == - ]]; do sleep 0.1; done
ika image resize test/disk --size 48M
[[ $(ika image map --exclusive test/disk) == "$disk" ]]
until [[ $(sectors "$disk") == $((48 * 2048)) ]]; do sleep 0.1; done
ika image resize test/disk --size 64M
until [[ $(sectors "$disk") == $((64 * 2048)) ]]; do sleep 0.1; done

ika image snap create test/disk@full
rm /run/mnt/trimmed
sync -f /run/mnt
fstrim /run/mnt
fsfreeze --freeze /run/mnt
ika image snap create test/disk@trimmed
fsfreeze --unfreeze /run/mnt
umount /run/mnt
ika image unmap test/disk

ika image clone test/disk@trimmed test/clone
clone=$(ika image map test/clone)
e2fsck -fn "$clone"
ika image unmap "$clone"
snapshot=$(ika image map test/disk@trimmed)
[[ $(blockdev --getro "$snapshot") == 1 ]]
mount -t ext4 -o ro "$snapshot" /run/mnt
for name in kept in-flight held; do cmp data "/run/mnt/$name"; done
umount /run/mnt
ika image unmap "$snapshot"
[[ $(ika image showmapped --format json) == '[]' ]]
"#;

async fn run_in_guest(guest: &Guest, site: &Site, script: &str) -> Result<()> {
    let map = site.cluster.connect().await?.map();
    let addresses = map.monitor_addresses().chain(map.osds.values().filter_map(|osd| osd.address));
    let ports: Vec<_> = addresses.map(|address| address.port()).collect();
    let (program, config) = (site.cluster.program(), site.cluster.path().join("ika.toml"));
    let script = format!("export IKA={program:?} IKA_CONFIG={config:?}\n{script}");
    guest.run(site.cluster.scratch(), &ports, &script).map(drop)
}

#[tokio::test]
#[ignore = "boots an emulated machine"]
async fn every_kind_of_device_follows_a_resize_and_proxmox_grows_a_disk_in_use() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(guest), Some(_)) = (Guest::find(&tools), tools.find(Tool::QemuImg)) else { return Ok(()) };
    let site = Site::start().await?;
    let plugin = source("../../deploy/proxmox/IkaPlugin.pm");
    run_in_guest(&guest, &site, &format!("PLUGIN={plugin:?}\n{}", include_str!("resize.sh"))).await
}

#[tokio::test]
#[ignore = "boots an emulated machine"]
async fn a_write_that_an_unmap_has_failed_takes_no_effect_later() -> Result<()> {
    let Some(guest) = Guest::find(&Tools::new()?) else { return Ok(()) };
    run_in_guest(&guest, &Site::start().await?, include_str!("late_writes.sh")).await
}

#[tokio::test]
#[ignore = "boots an emulated machine"]
async fn ext4_on_a_mapped_image_survives_restarts_of_its_server() -> Result<()> {
    let Some(guest) = Guest::find(&Tools::new()?) else { return Ok(()) };
    let site = Site::start().await?;
    site.image("create disk --size 32M --object-size 256K")?;
    site.sparse_file("data", 256 << 10, &[(0, 256 << 10)])?;
    run_in_guest(&guest, &site, SCRIPT).await?;

    let allocated = |snapshot: &str| {
        let extents = site.json(&format!("diff disk@{snapshot}"))?;
        anyhow::Ok(extents.as_array().into_iter().flatten().filter_map(|extent| extent["length"].as_u64()).sum::<u64>())
    };
    let (full, trimmed) = (allocated("full")?, allocated("trimmed")?);
    assert!(trimmed + (2 << 20) < full, "fstrim left {trimmed} of {full} bytes");
    assert_eq!(site.json("lock ls disk")?, serde_json::json!([]));
    Ok(())
}
