// Hosts with their OSDs, and the cluster-wide flags.
import type { JSX } from "preact";
import { path, post, remove } from "../api";
import { Action } from "../change";
import { bytes, percent } from "../format.js";
import { Card, Meter } from "../parts.jsx";
import type { Osd, SectionProps, TreeRow } from "../snapshot";
import { Table } from "../table";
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
function hosts(tree: TreeRow[]): Map<string, Osd[]> {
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

export function Hosts({ snapshot }: SectionProps): JSX.Element {
  return (
    <>
      {[...hosts(snapshot.tree)].map(([host, osds]) => {
        const direction = osds.some((osd) => osd.in) ? "out" : "in";
        const note = <>{osds.filter((osd) => osd.up).length} of {osds.length} OSDs up<Mark osds={osds} name={`all OSDs of ${host}`} direction={direction} /></>;
        return (
          <Card key={host} id={`host-${host}`} title={host} note={note} wide>
            <Table rows={osds} columns={[
              ["OSD", (osd) => <>osd.{osd.id} <em>{osd.class}</em></>],
              ["State", (osd) => <span class={`badge small ${osd.up ? (osd.in ? "clean" : "busy") : "stuck"}`}>{osd.up ? "up" : "down"}, {osd.in ? "in" : "out"}</span>],
              ["Usage", (osd) => <><Meter part={osd.used} whole={osd.total} label={percent(osd.used, osd.total)} /> {percent(osd.used, osd.total)}</>, "fill"],
              ["Size", (osd) => bytes(osd.total), "number"],
              ["PGs", (osd) => osd.pgs, "number"],
              ["", (osd) => <span data-osd={osd.id}><Mark osds={[osd]} name={`osd.${String(osd.id)}`} direction={osd.in ? "out" : "in"} /></span>, "number"],
            ]} />
          </Card>
        );
      })}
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
