// The backups of a remote, their files, and restores. The URL fragment is #/backups/REMOTE/ID/SOURCE/PATH.
import type { JSX } from "preact";
import { path, post, useQuery } from "../api";
import { Action } from "../change";
import { bytes } from "../format.js";
import { Card } from "../parts.jsx";
import { Loaded, Table, Trouble, bytesColumn, date, dateColumn } from "../table";

interface Backup {
  id: string;
  time: string;
  source: string;
  job: string | null;
  size: number;
  incomplete: boolean;
}

/** The name of a directory ends with a slash. */
interface Entry {
  name: string;
  size: number;
  time: string | null;
}

interface Restore {
  backup: string;
  path: string | null;
  to: string;
  started_ms: number;
  state: "running" | "done" | "failed";
  /** In bytes. The total is zero while it is unknown. */
  progress: { done: number; total: number };
  output: string[];
}

interface Place {
  remote: string;
  id: string;
  source: string;
}

/** Each listing opens the repository, so it is rarely repeated. */
const LISTING_PAUSE_MS = 300_000;
const MOODS = { running: "busy", done: "clean", failed: "stuck" };
const [REFUSE, REPLACE] = ["stop with an error", "replace it"];

const kindOf = (source: string): string => source.split(":")[0] ?? "";
const hasFiles = (source: string): boolean => ["bucket", "volume"].includes(kindOf(source));
const topOf = (source: string): string => (kindOf(source) === "volume" ? "/" : "");
const link = ({ remote, id, source }: Place, directory: string): string => path`#/backups/${remote}/${id}/${source}/${directory}`;

/** A restore does not create a file system, so the copy of a root volume becomes a subvolume. */
const copyOf = (source: string): string => (kindOf(source) === "volume" && !source.includes("/") ? `${source}/restored` : `${source}-restored`);

function RestoreButton({ place: { remote, id, source }, part = "" }: { place: Place; part?: string }): JSX.Element {
  const replaced = kindOf(source) === "image" ? "An existing image moves to the trash." : "Files and objects with the same names are overwritten.";
  return (
    <Action
      label="Restore"
      title={`Restore ${part ? `${part} of ` : ""}${source}`}
      fields={[{ name: "to", label: "Restore to", value: part ? source : copyOf(source) }, { name: "existing", label: "If the data exists there", choices: [REFUSE, REPLACE] }]}
      effect={({ to, existing }) => (
        <>
          {part || "Everything"} of the backup {id.slice(0, 8)} will be written to {to}.{"\n"}
          {existing === REPLACE ? <span class="verdict stuck">{replaced}</span> : "Nothing that exists is changed."}
        </>
      )}
      apply={({ to, existing }) => post(path`/remotes/${remote}/backups/${id}/restore`, { to, path: part, force: String(existing === REPLACE) })}
    />
  );
}

function Restored({ restore: { state, progress: { done, total } } }: { restore: Restore }): JSX.Element {
  if (state !== "running") return <span data-restored>{bytes(done)}</span>;
  return (
    <span data-restored>
      {bytes(done)}{total > 0 && ` of ${bytes(total)}`}
      {total > 0 ? <progress key="share" value={done / total} aria-label="Progress" /> : <progress key="busy" aria-label="Progress" />}
    </span>
  );
}

export function Restores(): JSX.Element | null {
  const query = useQuery<Restore[]>("/backup/restores", {}, 2000);
  if (!query.data?.length) return null;
  return (
    <Card id="restores" title="Restores" wide>
      <Trouble query={query} />
      <Table rows={[...query.data].reverse()} pageRows={5} columns={[
        ["Target", ({ to, path: part }) => <>{to} {part}</>, "text"],
        ["State", ({ state }) => <span class={`badge small ${MOODS[state]}`} data-state={state}>{state}</span>],
        ["Restored", (restore) => <Restored restore={restore} />],
        ["Backup", ({ backup }) => backup.slice(0, 8)],
        dateColumn("Started", (restore: Restore) => restore.started_ms),
        ["Remarks", ({ output }) => output.join("\n"), "text"],
      ]} />
    </Card>
  );
}

function BackupList({ remote }: { remote: string }): JSX.Element {
  const query = useQuery<{ backups: Backup[]; warnings: string[] }>(path`/remotes/${remote}/backups`, {}, LISTING_PAUSE_MS);
  const choices = ({ id, source }: Backup): JSX.Element => (
    <span data-source={source}>
      {hasFiles(source) && <a href={link({ remote, id, source }, topOf(source))}>Browse</a>}
      {hasFiles(source) || kindOf(source) === "image" ? <RestoreButton place={{ remote, id, source }} /> : <em>with <code>ika backup restore</code></em>}
    </span>
  );
  return (
    <Card id="backup-list" title="Backups" wide>
      <Loaded query={query}>{({ backups, warnings }) => (
        <>
          {warnings.map((warning) => <p key={warning} class="refusal">{warning}</p>)}
          <Table rows={backups} empty="No backups yet." largestFirst="Time" columns={[
            ["Source", ({ source, incomplete }) => <>{source} {incomplete && <span class="badge small degraded">incomplete</span>}</>],
            ["Time", ({ time }) => date(Date.parse(time)), undefined, ({ time }) => Date.parse(time)],
            bytesColumn("Size", (backup: Backup) => backup.size),
            ["Schedule", ({ job }) => job ?? "–"],
            ["ID", ({ id }) => id.slice(0, 8)],
            ["", choices, "number"],
          ]} />
        </>
      )}</Loaded>
    </Card>
  );
}

function Files({ place, directory }: { place: Place; directory: string }): JSX.Element {
  const query = useQuery<{ entries: Entry[]; is_complete: boolean }>(path`/remotes/${place.remote}/backups/${place.id}/files`, { path: directory }, LISTING_PAUSE_MS);
  return (
    <Card id="backup-files" title={`Backup ${place.id.slice(0, 8)}`} wide>
      <Loaded query={query}>{({ entries, is_complete: isComplete }) => (
        <>
          <Table rows={entries} empty="Empty." columns={[
            ["Name", ({ name }) => (name.endsWith("/") ? <a href={link(place, directory + name)}><bdi>{name}</bdi></a> : <bdi>{name}</bdi>), "text"],
            bytesColumn("Size", (entry: Entry) => entry.size),
            dateColumn("Modified", ({ time }: Entry) => (time === null ? null : Date.parse(time))),
            ["", ({ name }) => <span data-entry={name}><RestoreButton place={place} part={directory + name} /></span>, "number"],
          ]} />
          {!isComplete && <p class="hint">This directory is too large to list completely; <code>ika backup files</code> shows all.</p>}
        </>
      )}</Loaded>
    </Card>
  );
}

export function BackupBrowser({ rest: [remote = "", id, source = "", directory = topOf(source)] }: { rest: string[] }): JSX.Element {
  const top = topOf(source);
  const parts = directory.slice(top.length).split("/").slice(0, -1);
  const place = id ? { remote, id, source } : undefined;
  return (
    <>
      <div class="heading">
        <span class="crumbs">
          <a href="#/backups">Backups</a> / <a href={path`#/backups/${remote}`}>{remote}</a>
          {place && <> / <a href={link(place, top)}>{source}</a></>}
          {place && parts.map((part, index) => <> / <a href={link(place, `${top}${parts.slice(0, index + 1).join("/")}/`)}>{part}</a></>)}
        </span>
      </div>
      <Restores />
      {place ? <Files key={directory} place={place} directory={directory} /> : <BackupList remote={remote} />}
    </>
  );
}
