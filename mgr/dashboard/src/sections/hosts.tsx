// Hosts with their OSDs and disks, and the cluster-wide flags.
import type { JSX } from "preact";
import { path, post, remove, useQuery } from "../api";
import { Action } from "../change";
import { percent } from "../format.js";
import { Card, Meter } from "../parts.jsx";
import type { Osd, SectionProps, TreeRow } from "../snapshot";
import { Stale } from "../stale";
import { Table, Trouble, bytesColumn } from "../table";
import { AddOsd, Daemons, DeviceName, type Host, Maintenance, Operations, OtherDisks, RemoveOsd, isSilent } from "./disks";
import { dryRun } from "./dry-run";

const FLAGS: [name: string, effect: string][] = [
  ["noout", "Down OSDs stay in, so their data is not recovered elsewhere."],
  ["norebalance", "Misplaced data is not moved."],
  ["nobackfill", "No backfill starts."],
  ["norecover", "No recovery starts."],
  ["noscrub", "No scrub starts."],
  ["nodeep-scrub", "No deep scrub starts."],
];

/** Groups the OSDs by the bucket that contains them. */
function osdsByHost(tree: TreeRow[]): Map<string, Osd[]> {
  const groups = new Map<string, Osd[]>();
  const above: string[] = [];
  for (const { name, depth, osd } of tree) {
    above[depth] = name;
    const host = above[depth - 1] ?? "";
    if (osd) groups.set(host, [...(groups.get(host) ?? []), osd]);
  }
  return groups;
}

function Mark({ osds, name, direction }: { osds: Osd[]; name: string; direction: "in" | "out" }): JSX.Element {
  const route = path`/osds/${osds.map((osd) => osd.id).join(",")}/${direction}`;
  return <Action label={`Mark ${direction}`} title={`Mark ${name} ${direction}`} effect={() => dryRun(route)} apply={() => post(route)} />;
}

export function HostCard({ name, osds, managed }: { name: string; osds: Osd[]; managed: Host[] }): JSX.Element {
  const host = managed.find((other) => other.name === name);
  const state = host?.request.state;
  const note = (
    <>
      {state && <span class={`badge small ${state === "active" ? "clean" : "degraded"}`} data-state={state}>{state}</span>}
      {host && `${host.status.address.replace(/:\d+$/, "")} · `}{osds.filter((osd) => osd.up).length} of {osds.length} OSDs up
      {host && <><AddOsd host={host} /><Maintenance host={host} /></>}
      {osds.length > 0 && <Mark osds={osds} name={`all OSDs of ${name}`} direction={osds.some((osd) => osd.in) ? "out" : "in"} />}
    </>
  );
  const changes = (osd: Osd): JSX.Element => (
    <span data-osd={osd.id}>
      {host && <RemoveOsd osd={osd} host={host} hosts={managed} />}
      <Mark osds={[osd]} name={`osd.${String(osd.id)}`} direction={osd.in ? "out" : "in"} />
    </span>
  );
  return (
    <Card id={`host-${name}`} title={name} note={note} wide>
      {host && isSilent(host) && <Stale ageMs={host.report_age_ms} cause="The host's agent does not report its daemons and disks." />}
      {host && <Daemons host={host} />}
      <Table rows={osds} empty="No OSDs." columns={[
        ["OSD", (osd) => <>osd.{osd.id} <em>{osd.class}</em></>],
        ["State", (osd) => <span class={`badge small ${osd.up ? (osd.in ? "clean" : "busy") : "stuck"}`}>{osd.up ? "up" : "down"}, {osd.in ? "in" : "out"}</span>],
        [host ? "Device" : " ", (osd) => <DeviceName device={host?.status.devices.find((device) => device.osd === osd.id)} />],
        ["Usage", (osd) => <><Meter part={osd.used} whole={osd.total} label={percent(osd.used, osd.total)} /> {percent(osd.used, osd.total)}</>, "fill", (osd) => osd.used / osd.total || 0],
        bytesColumn("Size", (osd: Osd) => osd.total),
        ["PGs", (osd) => osd.pgs, "number"],
        ["", changes, "number"],
      ]} />
      {host && <><OtherDisks host={host} /><Operations host={host} /></>}
    </Card>
  );
}

export function Hosts({ snapshot }: SectionProps): JSX.Element {
  const query = useQuery<Host[]>("/managed-hosts", {}, 3000);
  const [managed, osds] = [query.data ?? [], osdsByHost(snapshot.tree)];
  const names = new Set([...osds.keys(), ...managed.map((host) => host.name)]);
  return (
    <>
      <div class="notice">
        <Trouble query={query} />
        {query.data?.length === 0 && <p class="hint">Maintenance and disk changes need host agents, which clusters of <code>ika server</code> and <code>ika init</code> have.</p>}
      </div>
      {[...names].map((name) => <HostCard key={name} name={name} osds={osds.get(name) ?? []} managed={managed} />)}
      <Card id="flags" title="Cluster flags" wide>
        <Table rows={FLAGS} columns={[
          ["Flag", ([flag]) => (snapshot.flags.includes(flag) ? <span class="badge small degraded">{flag}</span> : flag)],
          ["While set", ([, effect]) => effect, "text"],
          ["", ([flag, effect]) => (snapshot.flags.includes(flag)
            ? <Action label="Unset" title={`Unset ${flag}`} effect={() => `This no longer holds: ${effect}`} apply={() => remove(path`/flags/${flag}`)} />
            : <Action label="Set" title={`Set ${flag}`} effect={() => effect} apply={() => post(path`/flags/${flag}`)} />), "number"],
        ]} />
      </Card>
    </>
  );
}
