//! The map of the hardware, in headless Chromium.

use anyhow::{Result, ensure};
use tests_compat::Browser;

use super::page::{click, fits_a_phone, go, has_text, take_pictures};

/// Replaces the hierarchy of each snapshot with 2 rooms of 5 racks of 10 hosts of 10 OSDs. The host `h-34` is down, and
/// `osd.777` is nearly full. The monitors do not know these names, so a prediction is that for the real `osd.0`.
const THOUSAND_OSDS: &str = "const [parse, send] = window.real = [JSON.parse, window.fetch];
const tree = [{ name: 'default', kind: 'root', depth: 0 }];
for (let id = 0; id < 1000; id++) {
    [['room', 'room', 500], ['rack', 'rack', 100], ['host', 'h', 10]].forEach(([kind, prefix, osds], level) => {
        if (id % osds === 0) tree.push({ name: `${prefix}-${id / osds}`, kind, depth: level + 1 });
    });
    const used = 2 ** 40 * (id === 777 ? 0.9 : 0.3 + (id * 37 % 100) / 300);
    const osd = { id, up: Math.floor(id / 10) !== 34, in: true, class: 'hdd', total: 2 ** 40, used, pgs: 100 };
    tree.push({ name: `osd.${id}`, kind: 'osd', depth: 4, osd });
}
JSON.parse = (text) => { const value = parse(text); return value?.tree ? { ...value, tree } : value; };
window.fetch = (target, options) => send(target.replace(/targets=.*/, (asked) => (window.asked = asked, 'targets=0')), options);";

fn head(name: &str) -> String {
    format!("[data-part='{name}'] > .part-head")
}

async fn has_disks(browser: &Browser, count: u32) -> Result<()> {
    browser.wait_until(&format!("document.querySelectorAll('#map .disk').length === {count}")).await.map(drop)
}

/// Needs a cluster that survives the loss of `osd.0`, and not that of all its OSDs.
pub async fn check(browser: &Browser) -> Result<()> {
    go(browser, "hardware").await?;
    click(browser, "[data-part='osd.0']").await?;
    has_text(browser, "#selection", "If osd.0 fails for good").await?;
    has_text(browser, "#prediction", "The redundancy of").await?;
    has_text(browser, "#prediction", "No data is lost").await?;
    take_pictures(browser, "hardware-disk").await?;
    go(browser, "hardware/default").await?;
    has_text(browser, "#prediction", "Data is lost").await?;
    go(browser, "hardware/absent").await?;
    has_text(browser, "#no-selection", "absent does not exist").await?;
    go(browser, "hardware").await?;
    browser.run(THOUSAND_OSDS).await?;
    check_a_thousand_osds(browser).await?;
    go(browser, "overview").await?;
    browser.run("[JSON.parse, window.fetch] = window.real").await.map(drop)
}

async fn check_a_thousand_osds(browser: &Browser) -> Result<()> {
    has_text(browser, &head("default"), "10 downroot · 100 hosts, 1,000 disks47 % of 1000 TiB").await?;
    has_text(browser, &head("room-1"), "1 warningroom · 50 hosts, 500 disks").await?;
    has_text(browser, &head("rack-0"), "uprack · 10 hosts, 100 disks47 % of 100 TiB").await?;
    // Only the two racks with a problem are unfolded.
    has_disks(browser, 200).await?;
    has_text(browser, &head("h-34"), "down").await?;
    let first = "['.part .part .part', '.host'].map((part) => document.querySelector(part).dataset.part).join()";
    ensure!(browser.value(first).await? == "rack-3,h-34", "the parts with disks that are down do not come first");
    click(browser, &format!("{} a", head("rack-3"))).await?;
    has_text(browser, "#prediction", "The redundancy of").await?;
    ensure!(browser.value("window.asked").await? == "targets=rack-3");
    take_pictures(browser, "hardware-1000").await?;
    fits_a_phone(browser, "hardware-1000").await?;

    click(browser, &format!("{} button", head("rack-3"))).await?;
    has_disks(browser, 100).await?;
    click(browser, "[data-fold='Unfold all']").await?;
    has_disks(browser, 1000).await?;
    click(browser, "[data-fold='Fold all']").await?;
    has_disks(browser, 0).await?;
    click(browser, ".map-tools [type=checkbox]").await?;
    has_disks(browser, 11).await?;
    browser.type_into("#map [type=search]", "Room-1").await?;
    has_disks(browser, 1).await?;
    let label = browser.value("document.querySelector('#map .disk').title").await?;
    ensure!(label == "osd.777 · nearly full · 90 % of 1.00 TiB", "{label}");
    Ok(())
}
