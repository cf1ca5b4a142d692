// The cluster log, which includes the audit log.
import type { JSX } from "preact";
import { useQuery } from "../api";
import { Card } from "../parts.jsx";
import { Loaded, Table, dateColumn } from "../table";

interface Line {
  stamp_ms: number;
  priority: string;
  message: string;
}

const MOODS: Record<string, string> = { "[WRN]": "degraded", "[ERR]": "stuck" };

export function Log(): JSX.Element {
  return (
    <Card id="log" title="Cluster log" note="newest first" wide>
      <Loaded query={useQuery<Line[]>("/log", { num: "1000" }, 3000)}>{(lines) => (
        <Table rows={[...lines].reverse()} empty="No entries." columns={[
          dateColumn("Time", (line: Line) => line.stamp_ms),
          ["Level", (line) => <span class={`badge small ${MOODS[line.priority] ?? "unknown"}`}>{line.priority.slice(1, -1)}</span>],
          ["Message", (line) => line.message, "text"],
        ]} />
      )}</Loaded>
    </Card>
  );
}
