//! Monitors that move to other addresses.

use super::*;
use crate::set_address;

/// Waits until the map has the present addresses and all three monitors are in the quorum.
async fn settled(monitors: &Monitors, asker: u64) -> Operator {
    let mut operator = Operator { client: monitors.client(), asker, sequence: 0 };
    let mut pace = interval(Duration::from_millis(100));
    let published = async {
        loop {
            pace.tick().await;
            let dump = operator.json("mon dump").await.to_string();
            if monitors.addresses[..3].iter().all(|address| dump.contains(&address.to_string())) {
                break;
            }
        }
    };
    timeout(COMMAND_DEADLINE, published).await.expect("the map has the new addresses");
    voting(&mut operator, &["a", "b", "c"]).await;
    operator
}

#[test]
fn monitors_move_alone_and_together_even_to_each_others_addresses() {
    let (mut monitors, runtime) = (Monitors::start(3, 5000), runtime());
    runtime.block_on(async { settled(&monitors, 10).await.command("config-key set moved/before 1").await });
    assert!(set_address(&monitors.settings('b'), monitors.addresses[3]).is_err(), "the monitor is running");
    monitors.kill('b');
    for refused in [monitors.address('a'), "0.0.0.0:3300".parse().unwrap(), "127.0.0.1:0".parse().unwrap()] {
        assert_eq!(set_address(&monitors.settings('b'), refused).unwrap_err().kind, ErrorKind::Invalid);
    }
    monitors.addresses[1] = free_addresses(1)[0];
    set_address(&monitors.settings('b'), monitors.address('b')).unwrap();
    monitors.begin('b');
    runtime.block_on(async { settled(&monitors, 11).await.command("config-key set moved/between 1").await });

    monitors.names().into_iter().for_each(|name| monitors.kill(name));
    monitors.addresses[..3].rotate_left(1);
    for name in monitors.names() {
        set_address(&monitors.settings(name), monitors.address(name)).unwrap();
        monitors.begin(name);
    }
    assert_eq!(runtime.block_on(async { settled(&monitors, 12).await.keys("moved/").await }).len(), 2);
}
