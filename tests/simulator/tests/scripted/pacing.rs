//! A client with a deep queue of large writes, beside one with a small write.

use std::time::Duration;

use bytes::Bytes;
use tests_machines::Script;
use wire::{SubOp, SubOpResult};

/// Sends writes of 1 MiB on a second session, each to an object of its own.
fn send_bulk(script: &mut Script, count: usize) -> Vec<u64> {
    let data = Bytes::from(vec![7; 1 << 20]);
    script.session = 1;
    (0..count).map(|number| script.send(&format!("bulk-{number}"), vec![SubOp::WriteFull(data.clone())])).collect()
}

#[test]
fn a_small_write_waits_for_one_window_of_its_neighbours_queue() {
    for depth in [10, 100] {
        let mut script = Script::replicated(2);
        script.write("quiet", "first");
        script.slow_down(script.acting()[0], Duration::from_secs(5));
        let bulk = send_bulk(&mut script, depth);
        let last = format!("bulk-{}", depth - 1);
        let overwrite = script.send(&last, vec![SubOp::WriteFull("small".into())]);
        script.session = 0;
        script.write("quiet", "second");
        assert!(bulk.iter().filter(|write| script.has_reply(**write)).count() <= 8);

        for write in bulk.into_iter().chain([overwrite]) {
            assert_eq!(script.reply(write), Ok(SubOpResult::Done));
        }
        assert!(script.read(&last) == Ok("small".into()), "a small write has overtaken a large one on its object");
    }
}

#[test]
fn neither_a_lone_client_nor_blocked_writes_are_paced() {
    for is_blocked in [false, true] {
        let mut script = Script::replicated(2);
        if is_blocked {
            script.write("quiet", "data");
            script.command("osd set pause");
        }
        send_bulk(&mut script, 20);
        assert_eq!(script.primary().unwrap().operations().len(), 20);
    }
}

#[test]
fn a_slow_store_holds_one_window_of_a_neighbours_small_operations() {
    let read = SubOp::Read(types::Extent { offset: 0, length: 4 });
    for (step, window) in [(read, 16), (SubOp::WriteFull("data".into()), 128)] {
        let mut script = Script::replicated(2);
        let names: Vec<_> = (0..2 * window).map(|number| format!("small-{number}")).collect();
        for name in &names {
            script.write(name, "data");
        }
        script.slow_down(script.acting()[0], Duration::from_secs(5));
        script.session = 1;
        script.write("sample", "data");
        let queue: Vec<_> = names.iter().map(|name| script.send(name, vec![step.clone()])).collect();
        let overwrite = script.send(&names[2 * window - 1], vec![SubOp::WriteFull(vec![7; 1 << 20].into())]);
        assert_eq!(script.primary().unwrap().operations().len(), window);
        for request in queue.into_iter().chain([overwrite]) {
            script.reply(request).unwrap();
        }
        assert!(
            script.read(&names[2 * window - 1]).unwrap().starts_with(&[7]),
            "a large write has overtaken a small one"
        );
    }
}
