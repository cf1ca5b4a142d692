//! Commands for the monitors, for single daemons and for placement groups (PGs).

use std::ffi::c_int;

use client::{Cluster, CommandArguments, CommandReply, Error, ErrorCode, ErrorKind, PgId, ScrubRequest, UnfoundAction};
use replies::{commands::Description, mon::MonMap};
use serde_json::{Value, json};

use super::{
    cluster::{Client, Rados},
    command_json::{self, Request, Response},
    subvolume_snapshots,
};
use crate::{
    connection::guarded_command,
    errno::{Errno, Result},
    pointers::{Buffer, Input, Out, Text},
};

const DESCRIBE: &str = "get_command_descriptions";

/// The commands `pg VERB PGID`. Ceph's manager serves them; here the client sends them to the PG's primary.
const SCRUBS: [(&str, ScrubRequest, &str); 3] = [
    ("scrub", ScrubRequest::Scrub, "Compare the metadata of a PG's replicas"),
    ("deep-scrub", ScrubRequest::DeepScrub, "Compare the data of a PG's replicas"),
    ("repair", ScrubRequest::Repair, "Compare the data of a PG's replicas and repair them"),
];

/// The output buffer and the status buffer of a command, each with its length.
pub(super) type Outputs = [(Out<Buffer>, Out<usize>); 2];

/// Runs a command. The outputs are always set, because programs free them after a failure too.
fn run(
    cluster: Rados,
    (parts, count): (Out<Text>, usize),
    [output, status]: Outputs,
    execute: impl AsyncFnOnce(&Cluster, Request) -> client::Result<Response>,
) -> Result<c_int> {
    output.0.set_allocated(output.1, &[])?;
    status.0.set_allocated(status.1, &[])?;
    let connection = cluster.connection()?;
    let text = parts.slice(count)?.iter().map(Text::bytes).collect::<Result<Vec<_>>>()?.concat();
    let executing = async { execute(&connection.cluster, Request::parse(&text)?).await };
    match connection.block_on(connection.monitor_request(executing))? {
        Ok(response) => {
            output.0.set_allocated(output.1, &response.output)?;
            status.0.set_allocated(status.1, response.status.as_bytes())?;
            Ok(-c_int::from(response.verdict))
        }
        Err(error) => {
            status.0.set_allocated(status.1, error.message.as_bytes())?;
            Err(Errno::from_monitor(&error))
        }
    }
}

fn run_on_monitors(
    cluster: Rados,
    command: (Out<Text>, usize),
    input: (Input, usize),
    outputs: Outputs,
) -> Result<c_int> {
    run(cluster, command, outputs, async |cluster, mut request| {
        if request.prefix == "mon dump"
            && let Some(epoch) = request.arguments.remove("epoch")
            && epoch != cluster.refresh_map().await?.epoch().0.to_string()
        {
            return Err(Error::not_found(format!(
                "there is no monitor map of epoch {epoch}; only the current one is kept"
            )));
        }
        if request.prefix == DESCRIBE {
            let rows: Vec<Description> = cluster.command_as(DESCRIBE, CommandArguments::new()).await?;
            let rows = rows.iter().map(command_json::to_ceph).chain(SCRUBS.iter().map(scrub_description));
            return Ok(command_json::descriptions(rows));
        }
        if let Some((_, kind, _)) = SCRUBS.iter().find(|(verb, ..)| request.prefix.strip_prefix("pg ") == Some(verb)) {
            return scrub(cluster, request.arguments.get("pgid").map_or("", String::as_str).parse()?, *kind).await;
        }
        if let Some(reply) = Box::pin(subvolume_snapshots::execute(cluster, &request)).await {
            return Ok(request.respond(reply?));
        }
        let input = input.0.payload(input.1).map_err(|_| Error::invalid("the input is null or too large"))?;
        match guarded_command(cluster, &request.prefix, request.arguments.clone(), input).await {
            Ok(reply) => Ok(request.respond(reply)),
            // The monitors say no to `mon ok-to-stop` and `mon ok-to-rm` with this kind.
            Err(error) if error.kind == ErrorKind::Exists && request.prefix.starts_with("mon ok-to-") => {
                Err(Error::coded(ErrorCode::Busy, error))
            }
            Err(error) => Err(error),
        }
    })
}

/// Runs an admin socket command on the daemon `KIND.NAME`, through the active manager.
fn run_on_daemon(cluster: Rados, target: &str, command: (Out<Text>, usize), outputs: Outputs) -> Result<c_int> {
    run(cluster, command, outputs, async |cluster, request| {
        let target = &without_rank(cluster, target).await?;
        let arguments = |line: String| {
            CommandArguments::from([("target".to_owned(), target.to_owned()), ("args".to_owned(), line)])
        };
        if request.prefix == DESCRIBE {
            let help: Value = cluster.command_as("tell", arguments("help".to_owned())).await?;
            let output = telemetry::admin::command_descriptions(&help).to_string().into();
            return Ok(Response { output, ..Response::default() });
        }
        let words: Vec<&str> =
            [&request.prefix].into_iter().chain(request.arguments.values()).map(String::as_str).collect();
        Ok(request.respond(cluster.command("tell", arguments(words.join(" ")), Vec::new()).await?))
    })
}

/// Replaces `mon.RANK` by `mon.NAME`, unless a monitor has that number as its name.
async fn without_rank(cluster: &Cluster, target: &str) -> client::Result<String> {
    let Some(rank) = target.strip_prefix("mon.").and_then(|rank| rank.parse::<u64>().ok()) else {
        return Ok(target.to_owned());
    };
    let MonMap { mons, .. } = cluster.command_as("mon dump", CommandArguments::new()).await?;
    let named = mons.iter().find(|monitor| monitor.name == rank.to_string());
    let found = named.or_else(|| mons.iter().find(|monitor| monitor.rank == rank));
    Ok(found.map_or_else(|| target.to_owned(), |monitor| format!("mon.{}", monitor.name)))
}

fn scrub_description((verb, _, help): &(&str, ScrubRequest, &str)) -> Value {
    let signature = json!(["pg", verb, { "name": "pgid", "type": "CephPgid" }]);
    json!({ "sig": signature, "help": help, "module": "pg", "perm": "rw", "flags": 0 })
}

async fn scrub(cluster: &Cluster, pg: PgId, kind: ScrubRequest) -> client::Result<Response> {
    cluster.request_scrub(pg, kind).await?;
    Ok(Response { status: format!("queued the request for pg {pg}"), ..Response::default() })
}

/// The commands of a PG, in the form of `get_command_descriptions`.
fn pg_descriptions() -> Vec<Value> {
    let choice = |name: &str, strings: &str| json!({ "name": name, "type": "CephChoices", "strings": strings });
    let commands = [
        (vec![choice("cmd", "query")], "Show the detailed state of a PG"),
        (vec![choice("cmd", "scrub|deep_scrub")], "Request a scrub of a PG"),
        (
            vec![choice("cmd", "mark_unfound_lost"), choice("mulcmd", "revert|delete")],
            "Give up the unfound objects of a PG",
        ),
    ];
    let row = |(arguments, help): (Vec<Value>, &str)| {
        let signature = [vec![json!("pg"), json!({ "name": "pgid", "type": "CephPgid" })], arguments].concat();
        json!({ "sig": signature, "help": help, "module": "osd", "perm": "rw", "flags": 0 })
    };
    commands.map(row).into()
}

async fn run_on_pg(cluster: &Cluster, pg: PgId, request: Request) -> client::Result<Response> {
    let argument = |name: &str| request.arguments.get(name).map(String::as_str);
    let done = |status: String| Response { status, ..Response::default() };
    let give_up =
        async |action| Ok(done(format!("marked {} objects lost", cluster.mark_unfound_lost(pg, action).await?)));
    match (argument("cmd").unwrap_or(&request.prefix), argument("mulcmd")) {
        (DESCRIBE, _) => Ok(command_json::descriptions(pg_descriptions())),
        ("query", _) => {
            Ok(request.respond(CommandReply { status: String::new(), output: cluster.query_pg(pg).await? }))
        }
        ("scrub", _) => scrub(cluster, pg, ScrubRequest::Scrub).await,
        ("deep_scrub" | "deep-scrub", _) => scrub(cluster, pg, ScrubRequest::DeepScrub).await,
        ("mark_unfound_lost", Some("revert")) => give_up(UnfoundAction::Revert).await,
        ("mark_unfound_lost", Some("delete")) => give_up(UnfoundAction::Delete).await,
        (other, _) => Err(Error::invalid(format!(
            "invalid PG command `{other}`: expected query, scrub, deep_scrub or mark_unfound_lost revert|delete"
        ))),
    }
}

export!(
    /// Runs a monitor command. The `count` strings of `command` together form one JSON object with a `prefix`, the
    /// arguments and an optional `format`. Free `output` and `status` with `rados_buffer_free`, also after a failure.
    fn rados_mon_command(
        cluster: Rados,
        command: Out<Text>,
        count: usize,
        input: Input,
        input_length: usize,
        output: Out<Buffer>,
        output_length: Out<usize>,
        status: Out<Buffer>,
        status_length: Out<usize>,
    ) -> c_int {
        let outputs = [(output, output_length), (status, status_length)];
        run_on_monitors(cluster, (command, count), (input, input_length), outputs)
    }

    /// Calls `rados_mon_command`: the monitors also serve the commands that Ceph's manager serves.
    fn rados_mgr_command(
        cluster: Rados,
        command: Out<Text>,
        count: usize,
        input: Input,
        input_length: usize,
        output: Out<Buffer>,
        output_length: Out<usize>,
        status: Out<Buffer>,
        status_length: Out<usize>,
    ) -> c_int {
        let outputs = [(output, output_length), (status, status_length)];
        run_on_monitors(cluster, (command, count), (input, input_length), outputs)
    }

    /// Runs `query`, `scrub`, `deep_scrub` or `mark_unfound_lost` on the primary of a PG.
    fn rados_pg_command(
        cluster: Rados,
        pg: Text,
        command: Out<Text>,
        count: usize,
        _input: Input,
        _input_length: usize,
        output: Out<Buffer>,
        output_length: Out<usize>,
        status: Out<Buffer>,
        status_length: Out<usize>,
    ) -> c_int {
        run(cluster, (command, count), [(output, output_length), (status, status_length)], async |cluster, request| {
            run_on_pg(cluster, pg.text().unwrap_or_default().parse()?, request).await
        })
    }

    /// Runs an admin socket command on the monitor with this name or rank. A manager must be active.
    fn rados_mon_command_target(
        cluster: Rados,
        name: Text,
        command: Out<Text>,
        count: usize,
        _input: Input,
        _input_length: usize,
        output: Out<Buffer>,
        output_length: Out<usize>,
        status: Out<Buffer>,
        status_length: Out<usize>,
    ) -> c_int {
        let outputs = [(output, output_length), (status, status_length)];
        run_on_daemon(cluster, &format!("mon.{}", name.text().unwrap_or_default()), (command, count), outputs)
    }

    /// Returns the status of the monitor `name` and the cluster's health as JSON, also before `rados_connect`. This
    /// needs a quorum and an active manager. Free `output` with `rados_buffer_free`.
    fn rados_ping_monitor(cluster: Rados, name: Text, output: Out<Buffer>, length: Out<usize>) -> c_int {
        let (client, name) = (Client::new(cluster.get()?.settings()), name.text()?);
        client.connect()?;
        let (connection, target) = (client.connection()?, format!("mon.{}", name.strip_prefix("mon.").unwrap_or(name)));
        let status: Value = connection.query("tell", &[("target", &target), ("args", "status")])?;
        let reply = json!({ "health": connection.query::<Value>("health", &[])?, "mon_status": status });
        output.set_allocated(length, reply.to_string().as_bytes()).map(|()| 0)
    }

    /// Runs an admin socket command on the manager `name`. A manager must be active.
    fn rados_mgr_command_target(
        cluster: Rados,
        name: Text,
        command: Out<Text>,
        count: usize,
        _input: Input,
        _input_length: usize,
        output: Out<Buffer>,
        output_length: Out<usize>,
        status: Out<Buffer>,
        status_length: Out<usize>,
    ) -> c_int {
        let outputs = [(output, output_length), (status, status_length)];
        run_on_daemon(cluster, &format!("mgr.{}", name.text().unwrap_or_default()), (command, count), outputs)
    }

    /// Runs an admin socket command on an OSD. A manager must be active.
    fn rados_osd_command(
        cluster: Rados,
        osd: c_int,
        command: Out<Text>,
        count: usize,
        _input: Input,
        _input_length: usize,
        output: Out<Buffer>,
        output_length: Out<usize>,
        status: Out<Buffer>,
        status_length: Out<usize>,
    ) -> c_int {
        let outputs = [(output, output_length), (status, status_length)];
        run_on_daemon(cluster, &format!("osd.{osd}"), (command, count), outputs)
    }
);
