// The card of what the data survives, and of the health checks.
import type { JSX } from "preact";
import { useQuery } from "./api";
import { Card } from "./parts.jsx";
import type { Check, Snapshot } from "./snapshot";

/** A reply of `ika why`. For a health check, `says` is "CODE: SUMMARY: MEANING". */
interface Finding {
  says: string;
  next: string;
}

/** The checks whose details name a disk, a link or a gateway. They are open from the start. */
const CULPRIT_CHECKS = ["OSD_DOWN", "OSD_SLOW_DEVICE", "OSD_SLOW_PING_TIME_BACK", "OSD_VERY_SLOW", "S3_REQUESTS_FAILING", "NBD_REQUESTS_FAILING"];

/** The slow OSDs that the monitors have stopped using as primaries. */
function avoided({ code, detail }: Check, { tree }: Snapshot): string[] {
  if (code !== "OSD_SLOW_DEVICE") return [];
  const isNamed = (name: string): boolean => detail.some((line) => line.includes(`${name} `));
  return tree.filter(({ name, osd }) => osd?.primary_affinity === 0 && isNamed(name)).map(({ name }) => name);
}

function Checks({ snapshot }: { snapshot: Snapshot }): JSX.Element {
  // The checks are complete without their explanations, so a failure of this query is not shown.
  const findings = useQuery<Finding[]>("/why", {}, 5000).data ?? [];
  const describe = (check: Check): JSX.Element => {
    const { code, detail } = check;
    const finding = findings.find(({ says }) => says.startsWith(`${code}: `));
    const mood = check.severity === "HEALTH_ERR" ? "stuck" : "degraded";
    return (
      <details key={code} class="check" data-check={code} open={CULPRIT_CHECKS.includes(code) && !check.muted}>
        <summary>
          <i class={`dot ${check.muted ? "unknown" : mood}`} />
          <b>{code}</b> <span>{check.message}{check.muted ? " (muted)" : ""}</span>
        </summary>
        <ul>
          {detail.map((line) => <li key={line}>{line}</li>)}
          {check.count > detail.length && detail.length > 0 && <li>… {check.count} in total</li>}
        </ul>
        {avoided(check, snapshot).map((name) => <p key={name} class="advice"><b>Done:</b> {name} has primary affinity 0, so other OSDs serve its reads.</p>)}
        {finding && <p class="advice"><b>Meaning:</b> {finding.says.replace(/.*: /s, "")}. <b>Next:</b> <code>{finding.next}</code></p>}
      </details>
    );
  };
  return <div class="checks">{snapshot.health.checks.map(describe)}</div>;
}

/** The line `survives` of `ika status`. */
function Survives({ protection }: Pick<Snapshot, "protection">): JSX.Element {
  // A cluster that survives no failure can meet its goal, but must not look safe.
  const isSafe = protection?.goal_met === true && protection.survives.startsWith("any ");
  const mood = protection ? (isSafe ? "clean" : "degraded") : "unknown";
  return <p class="fine"><i class={`dot ${mood}`} /><span>Survives: <b id="survives">{protection?.survives ?? "unknown"}</b></span></p>;
}

export function Health({ snapshot, isStale }: { snapshot: Snapshot; isStale: boolean }): JSX.Element {
  const { status, checks } = snapshot.health;
  return (
    <Card id="health" title="Safety">
      <Survives protection={isStale ? null : snapshot.protection} />
      {status === null && <p class="hint">Waiting for the monitors.</p>}
      {status !== null && checks.length === 0 && (
        <p class="fine"><i class={`dot ${isStale ? "unknown" : "clean"}`} />{isStale ? "The current health is unknown." : "All health checks pass."}</p>
      )}
      {checks.length > 0 && <Checks snapshot={snapshot} />}
    </Card>
  );
}
