// The cluster log, which includes the audit log.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { useQuery } from "../api";
import { Card } from "../parts.jsx";
import { Loaded, Table, date } from "../table";

interface Line {
  stamp_ms: number;
  priority: string;
  message: string;
}

const MOODS: Record<string, string> = { "[WRN]": "degraded", "[ERR]": "stuck" };

export function Log(): JSX.Element {
  const [filter, setFilter] = useState("");
  const matches = (line: Line): boolean => `${line.priority} ${line.message}`.toLowerCase().includes(filter.toLowerCase());
  return (
    <Card id="log" title="Cluster log" note="newest first" wide>
      <div class="inline">
        <input aria-label="Filter" placeholder="Filter, such as audit" onInput={(event) => { setFilter(event.currentTarget.value); }} />
      </div>
      <Loaded query={useQuery<Line[]>("/log", { num: "1000" }, 3000)}>{(lines) => (
        <Table rows={lines.filter(matches).reverse()} empty="No matching entries." columns={[
          ["Time", (line) => date(line.stamp_ms)],
          ["Level", (line) => <span class={`badge small ${MOODS[line.priority] ?? "unknown"}`}>{line.priority.slice(1, -1)}</span>],
          ["Message", (line) => line.message, "text"],
        ]} />
      )}</Loaded>
    </Card>
  );
}
