// The map of rooms, racks, hosts and disks. The URL fragment #/hardware/NAME selects a part, and shows what its loss would do.
import "./hardware.css";
import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { path, useQuery } from "../api";
import { bytes, percent, plural, whole } from "../format.js";
import { Card, Meter } from "../parts.jsx";
import type { SectionProps } from "../snapshot";
import { Loaded, Trouble } from "../table";
import { DeviceName, type Host, placeOf } from "./disks";
import { type Part, ancestors, matching, partsOf } from "./hardware-tree";
import { HostCard } from "./hosts";
import { Prediction, type WhatIf } from "./prediction";

/** Up to this many OSDs, each is a row with its name and path. Beyond it, each is a square. */
const LABELLED_OSDS_MAX = 16;
/** Beyond this many OSDs, the racks without a problem are folded at first. */
const UNFOLDED_OSDS_MAX = 200;
/** A prediction maps every PG twice, so it is rarely repeated. */
const PREDICTION_PAUSE_MS = 60_000;

interface View {
  selected?: Part;
  isLabelled: boolean;
  isShown: (part: Part) => boolean;
  isOpen: (part: Part) => boolean;
  toggle: (part: Part) => void;
}

const address = ({ name }: Part): string => path`#/hardware/${name}`;
const fill = ({ totals: { used, total } }: Part): string => (total > 0 ? `${percent(used, total)} of ${bytes(total)}` : "size unknown");

function stateOf({ osd, problem, totals: { osds, down, out, problems } }: Part): [mood: string, text: string] {
  if (osd) return [osd.up ? (osd.in ? (problem ? "degraded" : "clean") : "busy") : "stuck", problem ?? "up"];
  if (down > 0) return [down === osds ? "stuck" : "degraded", [problem, down === osds ? "down" : `${whole(down)} down`].filter(Boolean).join(", ")];
  if (problem) return ["degraded", problem];
  if (problems > out) return ["degraded", plural(problems, "warning")];
  if (out > 0) return ["busy", `${whole(out)} out`];
  return osds > 0 ? ["clean", "up"] : ["unknown", "no disks"];
}

function State({ part }: { part: Part }): JSX.Element {
  const [mood, text] = stateOf(part);
  return <span class={`badge small ${mood}`}>{text}</span>;
}

function Fill({ part }: { part: Part }): JSX.Element {
  return <span class="fill"><Meter part={part.totals.used} whole={part.totals.total} label={fill(part)} />{fill(part)}</span>;
}

function contents({ kind, totals: { hosts, osds } }: Part): string {
  return `${kind !== "host" && hosts > 0 ? `${plural(hosts, "host")}, ` : ""}${plural(osds, "disk")}`;
}

function Disk({ part, view }: { part: Part; view: View }): JSX.Element {
  const [[mood, state], place] = [stateOf(part), part.device && placeOf(part.device)];
  const common = { href: address(part), "data-part": part.name, "aria-current": part === view.selected || undefined };
  if (view.isLabelled) return <a {...common} class="disk-row"><b>{part.name}</b><State part={part} /><span class="place">{place ?? part.osd?.class}</span><Fill part={part} /></a>;
  const label = [part.name, place, state, fill(part)].filter(Boolean).join(" · ");
  const share = Math.round((100 * part.totals.used) / part.totals.total || 0);
  return <a {...common} class={`disk ${mood}`} title={label} aria-label={label} style={{ "--share": `${String(share)}%` }} />;
}

function Box({ part, view }: { part: Part; view: View }): JSX.Element {
  const isOpen = view.isOpen(part);
  const shown = isOpen ? part.children.filter(view.isShown) : [];
  const [disks, boxes] = [shown.filter(({ osd }) => osd), shown.filter(({ osd }) => !osd)];
  // A lost rack comes first, where it needs no scrolling. The sort is stable, so the healthy parts keep their order.
  boxes.sort((one, other) => other.totals.down - one.totals.down);
  return (
    <div class={`part ${part.kind === "host" ? "host" : ""}`} data-part={part.name} aria-current={part === view.selected || undefined}>
      <div class="part-head">
        <button type="button" class="plain" disabled={part.children.length === 0} aria-expanded={isOpen} aria-label={`Contents of ${part.name}`} onClick={() => { view.toggle(part); }}>{isOpen ? "▾" : "▸"}</button>
        <a href={address(part)}>{part.name}</a>
        <State part={part} />
        <em>{part.kind} · {contents(part)}</em>
        {part.totals.osds > 0 && <Fill part={part} />}
      </div>
      {disks.length > 0 && <div class="disks">{disks.map((disk) => <Disk key={disk.name} part={disk} view={view} />)}</div>}
      {boxes.length > 0 && <div class="parts">{boxes.map((box) => <Box key={box.name} part={box} view={view} />)}</div>}
    </div>
  );
}

/** The levels above the racks are open, and so is the way to each problem and to the selected part. */
function isOpenAtFirst(part: Part, selected?: Part): boolean {
  const { parent, kind, children, totals } = part;
  if (!parent || totals.problems > 0 || (selected && [...ancestors(selected), selected].includes(part))) return true;
  if ((ancestors(part)[0]?.totals.osds ?? 0) <= UNFOLDED_OSDS_MAX) return true;
  return kind === "host" ? parent.parent !== undefined : children.every((child) => child.kind !== "host" && !child.osd);
}

function HardwareMap({ parts, selected }: { parts: Part[]; selected?: Part }): JSX.Element {
  const [search, setSearch] = useState("");
  const [needsProblem, setNeedsProblem] = useState(false);
  const [opened, setOpened] = useState(new Map<string, boolean>());
  const found = useMemo(() => (search.trim() || needsProblem ? matching(parts, search, needsProblem) : undefined), [parts, search, needsProblem]);
  const isOpen = (part: Part): boolean => opened.get(part.name) ?? (found !== undefined || isOpenAtFirst(part, selected));
  const view: View = {
    selected,
    isLabelled: parts.filter(({ osd }) => osd).length <= LABELLED_OSDS_MAX,
    isShown: (part) => found?.has(part) ?? true,
    isOpen,
    toggle: (part) => { setOpened(new Map(opened).set(part.name, !isOpen(part))); },
  };
  const setAll = (label: string, open: boolean): JSX.Element => (
    <button type="button" class="plain" data-fold={label} onClick={() => { setOpened(new Map(parts.map(({ name, parent }) => [name, open || !parent]))); }}>{label}</button>
  );
  const roots = parts.filter((part) => !part.parent && view.isShown(part));
  // A single host needs no frame around it.
  const top = roots.map((root) => (root.children.length === 1 && root.children[0]?.kind === "host" ? root.children[0] : root));
  return (
    <Card id="map" title="Hardware">
      {!view.isLabelled && (
        <div class="map-tools">
          <input type="search" aria-label="Search the map" placeholder="Rack, host, OSD or device" spellcheck={false} value={search} onInput={(event) => { setSearch(event.currentTarget.value); setOpened(new Map()); }} />
          <label><input type="checkbox" checked={needsProblem} onChange={() => { setNeedsProblem(!needsProblem); setOpened(new Map()); }} /> Only problems</label>
          <span>{setAll("Unfold all", true)}{setAll("Fold all", false)}</span>
        </div>
      )}
      <div class={`parts ${view.isLabelled ? "labelled" : ""}`}>{top.map((part) => <Box key={part.name} part={part} view={view} />)}</div>
      {roots.length === 0 && <p class="hint">{found ? "Nothing matches." : "No hosts."}</p>}
      {!view.isLabelled && (
        <p class="hint legend">
          Each square is an OSD, filled as far as it is used:
          {[["clean", "up"], ["degraded", "warning"], ["busy", "out"], ["stuck", "down"]].map(([mood = "", text]) => <span key={mood}><i class={`dot ${mood}`} />{text}</span>)}
        </p>
      )}
    </Card>
  );
}

function Loss({ targets }: { targets: string }): JSX.Element {
  return <Loaded query={useQuery<WhatIf>("/what-if", { event: "fail", targets }, PREDICTION_PAUSE_MS)}>{(result) => <Prediction result={result} />}</Loaded>;
}

/** `host` has the buttons for the part, in its card below the map. */
function Selection({ part, wanted, host }: { part?: Part; wanted?: string; host?: Part }): JSX.Element {
  if (!part) {
    return <Card id="no-selection" title="If a part fails"><p class="hint">{wanted && `${wanted} does not exist. `}Select a room, rack, host or disk to see what its loss would do.</p></Card>;
  }
  const manage = host && <button type="button" class="action" onClick={() => document.getElementById(`host-${host.name}`)?.scrollIntoView()}>Manage</button>;
  return (
    <Card id="selection" title={part.osd ? "Disk" : part.kind} note={<>{manage} <a href="#/hardware">Close</a></>}>
      <p class="crumbs">{ancestors(part).slice(1).map((above) => <><a href={address(above)}>{above.name}</a> / </>)}<a href={address(part)}>{part.name}</a> <State part={part} /></p>
      <p>{part.osd ? <DeviceName device={part.device} /> : contents(part)}</p>
      {part.totals.osds > 0 && <><Fill part={part} /><h3>If {part.name} fails for good</h3><Loss key={part.totals.down} targets={part.name} /></>}
    </Card>
  );
}

export function Hardware({ snapshot: { tree }, rest: [wanted] }: SectionProps): JSX.Element {
  // The manager reads a record for each host.
  const query = useQuery<Host[]>("/managed-hosts", {}, tree.length > UNFOLDED_OSDS_MAX ? 30_000 : 3000);
  const parts = useMemo(() => partsOf(tree, query.data ?? []), [tree, query.data]);
  const selected = parts.find(({ name }) => name === wanted);
  const hosts = parts.filter(({ kind }) => kind === "host");
  const host = hosts.length === 1 ? hosts[0] : hosts.find((other) => other === selected || other === selected?.parent);
  return (
    <>
      <div class="notice"><Trouble query={query} /></div>
      <div class="hardware"><HardwareMap parts={parts} selected={selected} /><Selection part={selected} wanted={wanted} host={host} /></div>
      {host && <HostCard name={host.name} osds={host.children.flatMap(({ osd }) => osd ?? [])} managed={query.data ?? []} />}
    </>
  );
}
