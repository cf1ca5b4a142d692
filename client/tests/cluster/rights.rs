//! What a client may do is what its capabilities say: for each kind of operation, from its key to the OSD's door.

use std::time::Duration;

use client::{Cluster, CommandArguments, Config, EntityKey, ErrorKind, OpBuilder, Pool, SubOp};
use serde_json::Value;
use types::{EntityKind, EntityName};

/// Makes a client with these capabilities.
pub async fn client_with(memory: &testing::Cluster, id: &str, mon: &str, osd: &str) -> Config {
    let admin = memory.connect().await.unwrap();
    let caps = format!("mon \"{mon}\" osd \"{osd}\"");
    let arguments = CommandArguments::from([("caps".to_owned(), caps)]);
    let answer = admin.command(format!("auth get-or-create client.{id}"), arguments, "").await.unwrap();
    let answer: Value = serde_json::from_slice(&answer.output).unwrap();
    let secret: EntityKey = answer[0]["key"].as_str().unwrap().parse().unwrap();
    let name = EntityName::new(EntityKind::Client, id);
    Config { key: None, name, secret: Some(secret), ..memory.config().clone() }
}

pub async fn cluster_with_two_pools() -> testing::Cluster {
    let memory = testing::Cluster::start(testing::Settings { osds: 1, ..testing::Settings::default() }).await.unwrap();
    for pool in ["own", "other"] {
        memory.create_pool(pool).await.unwrap();
        let object = memory.connect().await.unwrap().pool(pool).await.unwrap().object("object");
        object.write_full("content").await.unwrap();
        object.set_xattr("name", "value").await.unwrap();
    }
    memory
}

/// One operation of each family; every kind of step has its row in the OSD's own tests.
fn operations() -> Vec<(&'static str, OpBuilder)> {
    let step = |step| OpBuilder::new().sub_op(step);
    let call = |method: &str| SubOp::Call { class: "lock".into(), method: method.into(), input: "{}".into() };
    vec![
        ("read", OpBuilder::new().read(0..7)),
        ("stat", OpBuilder::new().stat()),
        ("look at attributes", OpBuilder::new().get_xattrs()),
        ("look at the omap", OpBuilder::new().omap_get("", "", 10)),
        ("write", OpBuilder::new().write_full("new")),
        ("append", step(SubOp::Append("new".into()))),
        ("truncate", step(SubOp::Truncate(0))),
        ("set an attribute", OpBuilder::new().set_xattr("name", "new")),
        ("change the omap", step(SubOp::OmapClear)),
        ("call a method", step(call("lock"))),
        ("watch", step(SubOp::Watch { cookie: 1, timeout_ms: 5000 })),
        ("notify", step(SubOp::Notify { timeout_ms: 100, payload: "news".into() })),
        ("remove", step(SubOp::Remove)),
    ]
}

async fn read(pool: &Pool) -> Result<String, ErrorKind> {
    let read = pool.object("object").read_all().await;
    read.map(|bytes| String::from_utf8(bytes.to_vec()).unwrap()).map_err(|error| error.kind)
}

#[tokio::test]
async fn rights_in_one_pool_are_none_in_another_whatever_the_operation() {
    let memory = cluster_with_two_pools().await;
    let config = client_with(&memory, "app", "allow r", "allow rwx pool=own").await;
    let cluster = Cluster::connect(&config).await.unwrap();
    let (own, other) = (cluster.pool("own").await.unwrap(), cluster.pool("other").await.unwrap());
    for (what, operation) in operations() {
        let failure = other.object("object").operate(operation).await.expect_err(what);
        assert_eq!(failure.error.kind, ErrorKind::Denied, "{what}: {}", failure.error);
        let message = &failure.error.message;
        assert!(message.starts_with("client.app lacks the capability osd 'allow "), "{what}: {message}");
        assert!(message.contains("pool=other"), "{what}: {message}");
    }
    assert_eq!(read(&memory.connect().await.unwrap().pool("other").await.unwrap()).await.unwrap(), "content");
    own.object("object").write_full("mine").await.unwrap();
    assert_eq!(read(&own).await.unwrap(), "mine");
}

#[tokio::test]
async fn commands_need_their_right_and_a_key_that_is_gone_opens_nothing() {
    let memory = cluster_with_two_pools().await;
    let config = client_with(&memory, "looker", "allow r", "allow r pool=own").await;
    let cluster = Cluster::connect(&config).await.unwrap();
    let command = async |words: &str| cluster.command(words, CommandArguments::new(), "").await;
    command("osd tree").await.unwrap();
    for (words, missing) in [
        ("osd pool create more", "mon 'allow service osd rw'"),
        ("auth get client.admin", "mon 'allow service auth rx'"),
        ("config-key set a b", "mon 'allow service config-key rw'"),
    ] {
        let error = command(words).await.expect_err(words);
        assert_eq!(error.kind, ErrorKind::Denied, "{words}: {error}");
        assert!(error.message.ends_with(missing), "{words}: {error}");
    }
    let nobody = client_with(&memory, "nobody", "profile rbd", "").await;
    let pool = Cluster::connect(&nobody).await.unwrap().pool("own").await.unwrap();
    assert_eq!(read(&pool).await, Err(ErrorKind::Denied));

    let admin = memory.connect().await.unwrap();
    admin.command("auth rm client.looker", CommandArguments::new(), "").await.unwrap();
    assert_eq!(command("osd tree").await.unwrap_err().kind, ErrorKind::Denied);
    assert_eq!(Cluster::connect(&config).await.unwrap_err().kind, ErrorKind::Denied);
    // The cluster key, where a client has it, is no other way in.
    let daemon = Config { key: memory.config().key, secret: None, ..config };
    assert!(Cluster::connect(&daemon).await.is_err());
}

#[tokio::test]
async fn tickets_end_and_clients_go_on_with_new_ones() {
    let memory = cluster_with_two_pools().await;
    let admin = memory.connect().await.unwrap();
    // From here on OSDs serve only sessions that prove their client id, so renewed tickets must prove it too.
    admin.command("osd set-require-min-compat-client 2", CommandArguments::new(), "").await.unwrap();
    // The shortest there is: a ticket ends within two seconds and what the OSD takes to hear of it.
    admin.command("config set mon auth_service_ticket_ttl 1s", CommandArguments::new(), "").await.unwrap();
    // An OSD that starts asks for keys as often as that needs; others hear of the change within a minute.
    memory.kill_osd(0).await.unwrap();
    memory.start_osd(0).await.unwrap();
    let config = client_with(&memory, "app", "allow r", "allow rw pool=own").await;
    let pool = Cluster::connect(&config).await.unwrap().pool("own").await.unwrap();
    pool.object("object").write_full("before").await.unwrap();
    let caps = CommandArguments::from([("caps".to_owned(), "mon 'allow r' osd 'allow r pool=own'".to_owned())]);
    admin.command("auth caps client.app", caps, "").await.unwrap();
    // The old ticket says otherwise until it ends, and then nobody asks the client what it would like.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    loop {
        match pool.object("object").write_full("late").await {
            Ok(()) => assert!(tokio::time::Instant::now() < deadline, "the ticket does not end"),
            Err(error) => {
                assert_eq!(error.kind, ErrorKind::Denied, "{error}");
                break;
            }
        }
    }
    assert!(["before", "late"].contains(&read(&pool).await.unwrap().as_str()), "reading goes on");
}

#[tokio::test]
async fn the_least_key_reads_a_cluster_time_that_outlasts_the_monitors() {
    let memory = testing::Cluster::start(testing::Settings { osds: 1, ..testing::Settings::default() }).await.unwrap();
    let config = client_with(&memory, "least", "profile join", "allow r").await;
    let cluster = Cluster::connect(&config).await.unwrap();
    let reply: client::ClusterTime = cluster.command_as("mon time", CommandArguments::new()).await.unwrap();
    assert_eq!(reply.earliest_ms(), reply.latest_ms());
    let before = cluster.time().await.unwrap();
    drop(memory);
    assert!(cluster.time().await.unwrap().now_ms() >= before.now_ms());
}

#[tokio::test]
async fn an_announced_pool_is_guarded_until_the_announcement_ends() {
    let (_memory, pool) = testing::Cluster::with_pool("vms").await.unwrap();
    let run = async |line: &str| pool.cluster().command(line, CommandArguments::new(), "").await;
    run("osd pool mksnap vms taken").await.unwrap();
    let announcement = pool.cluster().announce_image("vms/a", [pool.id()]);
    // The name is taken, so this fails before the announcement arrives too.
    while !run("osd pool mksnap vms taken").await.unwrap_err().message.contains("image 'vms/a'") {}
    let remove = "osd pool rm vms vms --yes-i-really-really-mean-it";
    assert_eq!(run(remove).await.unwrap_err().code(), Some(client::ErrorCode::Busy));
    announcement.end().await;
    run(remove).await.unwrap();
}
