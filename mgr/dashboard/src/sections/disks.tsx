// What a host's agent reports and does: daemons, disks, maintenance and disk commands.
import type { JSX } from "preact";
import { type Values, path, post, remove } from "../api";
import { Action } from "../change";
import type { Osd } from "../snapshot";
import { Table, bytesColumn, date } from "../table";

export interface Device {
  path: string;
  size_bytes: number;
  class: string | null;
  model: string | null;
  osd: number | null;
  in_use: string | null;
  smart?: { state: string; cause?: string };
}

interface Operation {
  id: string;
  command: string;
  started_ms: number;
  state: "running" | "done" | "failed" | "interrupted";
  output: string[];
}

export interface Host {
  name: string;
  status: { address: string; has_cluster_key: boolean; reports_hourly?: boolean; daemons: Record<string, { pid: number | null }>; devices: Device[] };
  request: { state: string };
  report_age_ms: number;
  operations: Operation[];
}

/** An agent reports at least once a minute, or once an hour on a single host. */
export const isSilent = (host: Host): boolean => host.report_age_ms > (host.status.reports_hourly === true ? 3_750_000 : 150_000);

const MOODS = { running: "busy", done: "clean", failed: "stuck", interrupted: "degraded" };

/** The plan that the command prints on its host. A refusal is an error. */
async function plan(route: string, values: Values = {}): Promise<JSX.Element> {
  const { message } = await post(route, { ...values, dry_run: "true" });
  return <ul>{message.split("\n").map((line) => <li key={line}>{line}</li>)}</ul>;
}

export function Maintenance({ host }: { host: Host }): JSX.Element | null {
  const route = path`/managed-hosts/${host.name}/maintenance`;
  if (host.request.state === "maintenance") {
    return <Action label="Exit maintenance" title={`Exit maintenance on ${host.name}`} effect={() => "The host's daemons start, and its OSDs catch up."} apply={() => remove(route)} />;
  }
  if (host.request.state !== "active") return null;
  const daemons = Object.keys(host.status.daemons);
  const effect = [
    `These daemons stop, also across a reboot: ${daemons.join(", ") || "none"}. No data moves.`,
    "This is refused if a PG or the quorum would become unavailable.",
    daemons.some((name) => name.startsWith("mgr.")) && "If this host's manager is active, the dashboard moves to a standby on another host.",
  ];
  return <Action label="Enter maintenance" title={`Enter maintenance on ${host.name}`} effect={() => effect.filter(Boolean).join("\n")} apply={() => post(route)} />;
}

export function AddOsd({ host, device }: { host: Host; device?: string }): JSX.Element {
  const route = path`/managed-hosts/${host.name}/osds`;
  const parameters = (values: Record<"device" | "encrypt", string>): Values => ({ device: values.device, encrypt: String(values.encrypt === "yes") });
  return (
    <Action
      label="Add OSD"
      title={`Add an OSD on ${host.name}`}
      danger
      fields={[{ name: "device", label: "Empty disk", value: device, hint: "such as /dev/sdb", half: true }, { name: "encrypt", label: "Encrypt with dm-crypt", choices: ["no", "yes"], half: true }]}
      effect={(values) => plan(route, parameters(values))}
      apply={(values) => post(route, parameters(values))}
    />
  );
}

export function RemoveOsd({ osd, host, hosts }: { osd: Osd; host: Host; hosts: Host[] }): JSX.Element {
  const route = (on: Host, verb: string): string => path`/managed-hosts/${on.name}/osds/${osd.id}/${verb}`;
  // Another host retires the OSD of a lost one.
  const helper = isSilent(host) ? hosts.find((other) => other.status.has_cluster_key && !isSilent(other)) : undefined;
  const [retire, replace] = [route(helper ?? host, "retire"), route(host, "replace")];
  return (
    <>
      <Action
        label="Replace"
        title={`Replace the disk of osd.${String(osd.id)}`}
        danger
        fields={[{ name: "device", label: "New, empty disk", hint: "the path of the old disk", optional: true }]}
        effect={(values) => plan(replace, values)}
        apply={(values) => post(replace, values)}
      />
      <Action label="Retire" title={`Retire osd.${String(osd.id)}`} danger effect={() => plan(retire)} apply={() => post(retire)} />
    </>
  );
}

/** The block device, or else the directory that the operator has given for the OSD's file. */
export const placeOf = (device: Device): string => device.path.replace(/(.)\/osd(\.\d+|-[-0-9a-f]{36})\/block$/, "$1");

export function DeviceName({ device }: { device?: Device }): JSX.Element | null {
  if (!device) return null;
  const { smart } = device;
  const problem = smart && smart.state !== "good" && (
    <span class={`badge small ${smart.state === "failing" ? "stuck" : "degraded"}`}>SMART {smart.state}: {smart.cause}</span>
  );
  return <>{placeOf(device)} <em>{device.model}</em> {problem}</>;
}

export function Daemons({ host }: { host: Host }): JSX.Element {
  return (
    <p class="chips">
      {Object.entries(host.status.daemons).map(([name, { pid }]) => <span key={name} class={`chip ${pid === null ? "off" : ""}`} title={pid === null ? "stopped" : "running"}>{name}</span>)}
    </p>
  );
}

export function OtherDisks({ host }: { host: Host }): JSX.Element | null {
  const disks = host.status.devices.filter((device) => device.osd === null);
  if (disks.length === 0) return null;
  return (
    <>
      <h3>Other disks</h3>
      <Table rows={disks} columns={[
        ["Device", (device) => DeviceName({ device })],
        ["Class", (device) => device.class],
        bytesColumn("Size", (device: Device) => device.size_bytes),
        ["Use", (device) => device.in_use ?? "none known"],
        ["", (device) => device.in_use === null && <AddOsd host={host} device={device.path} />, "number"],
      ]} />
    </>
  );
}

export function Operations({ host }: { host: Host }): JSX.Element | null {
  if (host.operations.length === 0) return null;
  return (
    <>
      <h3>Disk commands</h3>
      {[...host.operations].reverse().map(({ id, command, state, started_ms: started, output }) => (
        <details key={id} class="operation" data-state={state} open={state !== "done"}>
          <summary><span class={`badge small ${MOODS[state]}`}>{state}</span><code>{command}</code> <em>{date(started)}</em></summary>
          <pre>{[...output, ...(state === "interrupted" ? ["The host's agent restarted. Repeat the command to continue it."] : [])].join("\n") || "No output yet."}</pre>
        </details>
      ))}
    </>
  );
}
