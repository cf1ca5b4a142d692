import { useContext, useState } from "preact/hooks";
import { logout } from "./connection.js";
import { Curves } from "./curves.jsx";
import { CurrentDeployment } from "./deployment.ts";
import { GatewayRow, useGateways } from "./gateways.tsx";
import { bytes, bytesParts, bytesRate, count, countParts, percent, plural } from "./format.js";
import { Card, Figure, Meter, Squid } from "./parts.jsx";
import { Groups } from "./groups.jsx";
import { Health } from "./health.tsx";
import { Sections } from "./sections.tsx";
import { Stale } from "./stale.tsx";
import { Pools, Tree } from "./tables.jsx";

const MOODS = { HEALTH_OK: "clean", HEALTH_WARN: "degraded", HEALTH_ERR: "stuck" };

/** The manager asks the monitors every two seconds. */
const STATUS_AGE_MAX_MS = 10_000;

/** The age of the page's data and the cause, unless the data is current. */
function staleness({ snapshot, silentMs, isUnavailable }) {
  const statusAge = snapshot?.health.age_ms ?? 0;
  const hasNoQuorum = statusAge > STATUS_AGE_MAX_MS;
  if (silentMs !== null) {
    const cause = isUnavailable ? "The manager cannot reach the cluster." : "This page cannot reach the manager, and keeps trying.";
    return { ageMs: silentMs + (hasNoQuorum ? statusAge : 0), cause };
  }
  return hasNoQuorum ? { ageMs: statusAge, cause: "The monitors have no quorum, or the manager cannot reach it." } : null;
}

export function Page(state) {
  const { session, snapshot, history, again } = state;
  const stale = staleness(state);
  return (
    <div class={stale ? "stale" : ""}>
      <div class="top">
        <Top snapshot={snapshot} isLost={state.silentMs !== null} isStale={stale !== null} again={again} />
        {stale && <Stale id="stale" {...stale} />}
      </div>
      <Sections session={session} snapshot={snapshot} isStale={stale !== null}>{snapshot && <Cluster snapshot={snapshot} history={history} isStale={stale !== null} />}</Sections>
      {snapshot && <footer>ika {snapshot.version} · cluster {snapshot.cluster} · map epoch {snapshot.epoch}</footer>}
    </div>
  );
}

function Cluster({ snapshot, history, isStale }) {
  const [deployment, gateways] = [useContext(CurrentDeployment), useGateways()];
  const isServer = deployment?.is_server ?? false;
  return (
    <>
      <Health snapshot={snapshot} isStale={isStale} />
      <Capacity snapshot={snapshot} isServer={isServer} />
      <Daemons snapshot={snapshot}>{deployment?.has_s3 && <GatewayRow query={gateways} isServer={isServer} />}</Daemons>
      <Card id="io" title="OSD I/O" note="last five minutes" wide>
        <div class="pair">
          <Curves label="Throughput" history={history} format={bytesRate} binary series={[
            { label: "write", field: "write_bytes", colour: "--write" },
            { label: "read", field: "read_bytes", colour: "--read" },
          ]} />
          <Curves label="Operations" history={history} format={(value, round) => `${count(value, round)}/s`} series={[
            { label: "write", field: "write_ops", colour: "--write" },
            { label: "read", field: "read_ops", colour: "--read" },
          ]} />
        </div>
      </Card>
      <Card id="recovery" title="Recovery" note={snapshot.unfound > 0 ? `${plural(snapshot.unfound, "object")} unfound` : "last five minutes"} wide>
        <div class="pair">
          <Curves label="Recovery throughput" history={history} format={bytesRate} binary series={[
            { label: "recovery", field: "recovered_bytes", colour: "--recover" },
          ]} />
          <Curves label="Replicas to recover" history={history} format={(value, round) => count(value, round)} series={[
            { label: "degraded", field: "degraded", colour: "--degraded" },
            { label: "misplaced", field: "misplaced", colour: "--busy" },
          ]} />
        </div>
      </Card>
      <Tree rows={snapshot.tree} />
      <Groups snapshot={snapshot} />
      <Pools rows={snapshot.pools} />
    </>
  );
}

function Top({ snapshot, isLost, isStale, again }) {
  const known = snapshot?.health.status;
  // The manager itself reports a lost quorum as an error.
  const status = isLost || (isStale && known !== "HEALTH_ERR") ? null : known;
  async function signOut() {
    const problem = await logout();
    if (problem) window.alert(problem);
    else window.location.hash = "";
    again();
  }
  const [theme, setTheme] = useState(document.documentElement.dataset.theme ?? "");
  const change = () => {
    const dark = theme ? theme === "dark" : window.matchMedia("(prefers-color-scheme: dark)").matches;
    const next = dark ? "light" : "dark";
    document.documentElement.dataset.theme = next;
    setTheme(next);
    document.dispatchEvent(new Event("theme"));
  };
  return (
    <nav>
      <h1><Squid /> ika</h1>
      {snapshot && <a class={`badge ${MOODS[status] ?? "unknown"}`} id="status" href="#/overview">{status ?? "HEALTH ?"}</a>}
      {snapshot?.flags.map((flag) => <span class="badge unknown" key={flag}>{flag}</span>)}
      <span class="stretch" />
      <button type="button" class="plain" onClick={change} aria-label="Switch between the light and dark themes">◐</button>
      <button type="button" class="plain" id="logout" onClick={signOut}>Sign out</button>
    </nav>
  );
}

/** A pool packs or splits the user's objects and files, so a server omits the totals of its pools. */
function Capacity({ snapshot, isServer }) {
  const { total, used, stored, objects } = snapshot.capacity;
  return (
    <Card id="capacity" title="Raw capacity" note={`${bytes(total)} raw`}>
      <div class="figures">
        <Figure label="used" parts={bytesParts(used)} id="used" />
        {isServer && <Figure label="free" parts={bytesParts(Math.max(0, total - used))} />}
        {!isServer && <Figure label="stored" parts={bytesParts(stored)} />}
        {!isServer && <Figure label="pool objects" parts={countParts(objects)} id="objects" />}
      </div>
      <Meter part={used} whole={total} label={`${percent(used, total)} used`} />
      <p class="hint">{percent(used, total)} of raw space in use{!isServer && `, ${bytes(Math.max(0, total - used))} free`}</p>
    </Card>
  );
}

function Daemons({ snapshot, children }) {
  const osds = snapshot.tree.map((row) => row.osd).filter(Boolean);
  const up = osds.filter((osd) => osd.up).length;
  const inside = osds.filter((osd) => osd.in).length;
  const quorum = snapshot.monitors.filter((monitor) => monitor.in_quorum).length;
  const state = (bad) => (bad ? "degraded" : "clean");
  return (
    <Card id="daemons" title="Daemons">
      <dl class="daemons">
        {children}
        <dt><i class={`dot ${state(up < osds.length)}`} />OSDs</dt>
        <dd id="osds"><b>{up}</b> of {osds.length} up, {inside} in</dd>
        <dt><i class={`dot ${state(quorum < snapshot.monitors.length)}`} />Monitors</dt>
        <dd>
          {snapshot.monitors.map((monitor) => (
            <span key={monitor.name} class={`chip ${monitor.in_quorum ? "" : "off"}`} title={`${monitor.address}${monitor.leads ? ", leader" : ""}`}>
              {monitor.name}{monitor.leads ? " ★" : ""}
            </span>
          ))}
        </dd>
        <dt><i class="dot clean" />Managers</dt>
        <dd>
          {snapshot.managers.map((manager) => (
            <span key={manager.name} class="chip">{manager.name}{manager.active ? " ★" : ""}</span>
          ))}
        </dd>
        <dt><i class="dot clean" />Pools</dt>
        <dd>{snapshot.pools.length}, {count(snapshot.pools.reduce((sum, pool) => sum + pool.pg_num, 0))} placement groups</dd>
      </dl>
    </Card>
  );
}
