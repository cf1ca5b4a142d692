// The CRUSH hierarchy as nested parts, with the totals of each.
import type { Osd, TreeRow } from "../snapshot";
import { type Device, type Host, isSilent, placeOf } from "./disks";

export interface Totals {
  hosts: number;
  osds: number;
  down: number;
  out: number;
  used: number;
  total: number;
  /** The hosts and disks that need attention. */
  problems: number;
}

/** A root, room, rack, host or disk. */
export interface Part {
  name: string;
  kind: string;
  parent?: Part;
  children: Part[];
  totals: Totals;
  osd?: Osd;
  device?: Device;
  host?: Host;
  /** What is wrong with this part itself. */
  problem?: string;
}

/** The default of the monitors' nearfull ratio, from which a meter also changes its colour. */
const NEARLY_FULL = 0.85;

function diskProblem(osd: Osd, device?: Device): string | undefined {
  if (!osd.up) return osd.in ? "down" : "down, out";
  if (!osd.in) return "out";
  if (device?.smart && device.smart.state !== "good") return `SMART ${device.smart.state}`;
  if (osd.total > 0 && osd.used >= NEARLY_FULL * osd.total) return "nearly full";
  return osd.slow_ops > 0 ? "slow" : undefined;
}

function hostProblem(host?: Host): string | undefined {
  if (!host) return undefined;
  if (host.request.state !== "active") return host.request.state;
  return isSilent(host) ? "no report" : undefined;
}

/** All parts, each before its children. The managed hosts outside the hierarchy come last. */
export function partsOf(tree: TreeRow[], managed: Host[]): Part[] {
  const hosts = new Map(managed.map((host) => [host.name, host]));
  const devices = new Map(managed.flatMap((host) => host.status.devices.map((device) => [device.osd, device])));
  const named = new Set(tree.map(({ name }) => name));
  const outside = managed.filter(({ name }) => !named.has(name)).map(({ name }): TreeRow => ({ name, kind: "host", depth: 0 }));
  const above: Part[] = [];
  return [...tree, ...outside].map(({ name, kind, depth, osd }) => {
    const [device, host] = [osd && devices.get(osd.id), hosts.get(name)];
    const problem = osd ? diskProblem(osd, device) : hostProblem(host);
    const totals = {
      hosts: Number(kind === "host"),
      osds: osd ? 1 : 0,
      down: Number(osd?.up === false),
      out: Number(osd?.in === false),
      used: osd?.used ?? 0,
      total: osd?.total ?? 0,
      problems: problem ? 1 : 0,
    };
    const part: Part = { name, kind, parent: above[depth - 1], children: [], totals, osd, device, host, problem };
    above[depth] = part;
    part.parent?.children.push(part);
    for (const ancestor of ancestors(part)) {
      for (const key of Object.keys(totals) as (keyof Totals)[]) ancestor.totals[key] += totals[key];
    }
    return part;
  });
}

/** From the root down to the parent. */
export const ancestors = ({ parent }: Part): Part[] => (parent ? [...ancestors(parent), parent] : []);

/** The parts that a search selects, with everything above them. A part also matches by the names above it. */
export function matching(parts: Part[], search: string, needsProblem: boolean): Set<Part> {
  const words = search.toLowerCase().split(" ").filter(Boolean);
  const isFound = (part: Part): boolean => {
    const text = [...ancestors(part).map(({ name }) => name), part.name, part.device && placeOf(part.device), part.osd?.class].join(" ").toLowerCase();
    return words.every((word) => text.includes(word)) && (!needsProblem || part.problem !== undefined);
  };
  return new Set(parts.filter(isFound).flatMap((part) => [...ancestors(part), part]));
}
