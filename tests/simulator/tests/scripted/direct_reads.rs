//! When a primary refers a read to the shards, and what a shard replies.

use bytes::Bytes;
use tests_machines::Script;
use types::{ErrorKind, Extent};
use wire::{OpFlags, PgStateFlags, SubOp, SubOpResult};

use super::recovery_space::{BLOCK, blocks};

const NAME: &str = "object-large";
const FIRST_BLOCK: SubOp = SubOp::Read(Extent { offset: 0, length: BLOCK });

fn run(script: &mut Script, op: SubOp, flags: OpFlags) -> Result<SubOpResult, ErrorKind> {
    let request = script.send_with(NAME, vec![op], flags);
    script.reply(request).map_err(|error| error.kind)
}

#[test]
fn a_primary_refers_only_large_reads_that_allow_it_and_need_no_decoding() {
    let mut script = Script::erasure(2, 2);
    assert_eq!(run(&mut script, Script::READ, OpFlags::MAY_REFER), Err(ErrorKind::NotFound));
    let content = blocks(1, 4);
    let small = content.slice(..4095);
    script.write(NAME, small.clone());
    assert_eq!(run(&mut script, Script::READ, OpFlags::MAY_REFER), Ok(SubOpResult::Data(small)));

    script.write(NAME, content.clone());
    let referral = run(&mut script, Script::READ, OpFlags::MAY_REFER);
    assert!(matches!(referral, Ok(SubOpResult::Stat { size, .. }) if size == 4 * BLOCK), "{referral:?}");
    assert_eq!(script.read(NAME), Ok(content.clone()));

    let data_shard = script.acting()[1];
    script.kill(data_shard);
    script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::DEGRADED));
    assert_eq!(run(&mut script, Script::READ, OpFlags::MAY_REFER), Ok(SubOpResult::Data(content)));
}

#[test]
fn a_data_shard_serves_one_read_of_an_intact_object_and_refuses_all_else() {
    let (mut script, second) = (Script::erasure(2, 1), OpFlags::for_shard(1));
    assert_eq!(run(&mut script, FIRST_BLOCK, second), Err(ErrorKind::Retry));
    let content = blocks(1, 4);
    script.write(NAME, content.clone());
    assert_eq!(run(&mut script, FIRST_BLOCK, second), Ok(SubOpResult::Data(content.slice(4096..8192))));

    for op in [SubOp::Stat, SubOp::Remove, SubOp::WriteFull(Bytes::from_static(b"new"))] {
        assert_eq!(run(&mut script, op, second), Err(ErrorKind::Invalid));
    }
    assert_eq!(run(&mut script, FIRST_BLOCK, OpFlags::for_shard(2)), Err(ErrorKind::Invalid), "parity");
    assert_eq!(run(&mut script, FIRST_BLOCK, OpFlags::for_shard(31)), Err(ErrorKind::RefreshMap));
    script.damage(1, NAME, 0);
    assert_eq!(run(&mut script, FIRST_BLOCK, second), Err(ErrorKind::Damaged));
    assert_eq!(script.read(NAME), Ok(content));

    let mut replicated = Script::replicated(2);
    replicated.write(NAME, blocks(1, 4));
    assert_eq!(run(&mut replicated, FIRST_BLOCK, second), Err(ErrorKind::RefreshMap));
}
