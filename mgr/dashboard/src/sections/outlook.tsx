// What could go wrong, and when: durability, the capacity forecast, what-if and the balancer.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { post, useQuery } from "../api";
import { Action } from "../change";
import { age, bytes, percent } from "../format.js";
import { Card } from "../parts.jsx";
import type { SectionProps } from "../snapshot";
import { Loaded, Table, bytesColumn } from "../table";
import { Prediction, type Speed, type WhatIf, speed } from "./prediction";

export function Outlook({ snapshot }: SectionProps): JSX.Element {
  return (
    <>
      <Durability />
      <div class="half">
        <Forecast />
        <WhatIfCard names={snapshot.tree.filter((row) => row.depth > 0).map((row) => row.name)} />
      </div>
      <Balancer />
    </>
  );
}

interface PoolDurability {
  name: string;
  osd_failures: number;
  osds: number[];
  recovering: boolean;
  hosts: string[];
  repair_seconds: number;
  annual_loss_probability: number;
}

const ROUNDED = new Intl.NumberFormat("en", { notation: "compact", compactDisplay: "long", maximumSignificantDigits: 2 });

function odds(probability: number): string {
  if (probability >= 0.1) return percent(probability, 1);
  return probability < 1e-12 ? "less than 1 in a trillion" : `1 in ${ROUNDED.format(1 / probability)}`;
}

function Durability(): JSX.Element {
  const query = useQuery<{ annual_failure_rate: number; recovery_speed: Speed; pools: PoolDurability[] }>("/durability");
  const badge = (failures: number): JSX.Element => (
    <span class={`badge small ${failures > 2 ? "clean" : failures === 2 ? "degraded" : "stuck"}`}>{failures}</span>
  );
  return (
    <Card id="durability" title="Durability" note="the fewest failures that would lose data now" wide>
      <Loaded query={query}>{(report) => (
        <>
          <Table rows={report.pools} columns={[
            ["Pool", (pool) => pool.name],
            ["OSDs", (pool) => <>{badge(pool.osd_failures)} {pool.recovering && "among "}{pool.osds.map((osd) => `osd.${String(osd)}`).join(", ")}</>],
            ["Hosts", (pool) => <>{badge(pool.hosts.length)} {pool.hosts.join(", ")}</>],
            ["Repair time", (pool) => age(pool.repair_seconds * 1000), "number", (pool) => pool.repair_seconds],
            ["Yearly risk of a loss", (pool) => odds(pool.annual_loss_probability), "number", (pool) => pool.annual_loss_probability],
          ]} />
          <p class="hint">
            For independent disk failures at {percent(report.annual_failure_rate, 1)} a year. Recovery speed: {speed(report.recovery_speed)}.
          </p>
        </>
      )}</Loaded>
    </Card>
  );
}

interface PoolForecast {
  name: string;
  stored: number;
  growth_per_day: number | null;
  days_until_full: number | null;
  limited_by: string | null;
}

function Forecast(): JSX.Element {
  const growth = (perDay: number | null): string => (perDay === null ? "not known yet" : `${perDay < 0 ? "−" : ""}${bytes(Math.abs(perDay))}`);
  return (
    <Card id="forecast" title="Capacity forecast">
      <Loaded query={useQuery<PoolForecast[]>("/forecast")}>{(pools) => (
        <Table rows={pools} columns={[
          ["Pool", (pool) => pool.name],
          bytesColumn("Stored", (pool: PoolForecast) => pool.stored),
          ["Growth per day", (pool) => growth(pool.growth_per_day), "number", (pool) => pool.growth_per_day],
          ["Days until full", (pool) => pool.days_until_full?.toFixed(1) ?? "–", "number", (pool) => pool.days_until_full],
          ["Limited by", (pool) => pool.limited_by ?? "–"],
        ]} />
      )}</Loaded>
    </Card>
  );
}

function WhatIfCard({ names }: { names: string[] }): JSX.Element {
  const [event, setEvent] = useState("fail");
  const [typed, setTyped] = useState("");
  const targets = typed.trim() || names.find((name) => name.startsWith("osd."));
  return (
    <Card id="what-if" title="What if">
      <div class="inline">
        <input list="crush-names" aria-label="OSDs, hosts or racks" placeholder={targets} onChange={(change) => { setTyped(change.currentTarget.value); }} />
        <datalist id="crush-names">{names.map((name) => <option key={name} value={name} />)}</datalist>
        <select aria-label="Event" onChange={(change) => { setEvent(change.currentTarget.value); }}>
          <option value="fail">fails</option>
          <option value="remove">is drained and removed</option>
        </select>
      </div>
      {targets && <Predicted event={event} targets={targets} />}
    </Card>
  );
}

function Predicted(question: { event: string; targets: string }): JSX.Element {
  const { event, targets } = question;
  return <Loaded query={useQuery<WhatIf>("/what-if", { event, targets })}>{(result) => <Prediction result={result} />}</Loaded>;
}

interface Evaluation {
  excess: number;
  next_round_pgs: number;
  next_round_bytes: number;
  osds: { osd: number; bytes: number; fill: number; pgs: number; primaries: number }[];
}

/** OSDs that the balancer's table shows. */
const FULLEST_SHOWN = 10;

function Balancer(): JSX.Element {
  const status = useQuery<{ active: boolean; optimize_result: string }>("/balancer").data;
  const query = useQuery<Evaluation>("/balancer/evaluation");
  const next = query.data && `The next round would change ${String(query.data.next_round_pgs)} PGs and move ${bytes(query.data.next_round_bytes)}.`;
  const note = status && (
    <>
      {status.active ? "on" : "off"}{status.optimize_result && `: ${status.optimize_result}`}
      {status.active
        ? <Action label="Turn off" title="Turn the balancer off" effect={() => "No new round starts. The mappings made so far stay."} apply={() => post("/balancer/off")} />
        : <Action label="Turn on" title="Turn the balancer on" effect={() => next} apply={() => post("/balancer/on")} />}
    </>
  );
  return (
    <Card id="balancer" title="Balancer" note={note} wide>
      <Loaded query={query}>{({ osds, excess }) => (
        <>
          <Table rows={[...osds].sort((one, other) => other.fill - one.fill).slice(0, FULLEST_SHOWN)} columns={[
            ["Fullest OSDs", (osd) => `osd.${String(osd.osd)}`],
            bytesColumn("Data", (osd: Evaluation["osds"][number]) => osd.bytes),
            ["Of its share", (osd) => `${(osd.fill * 100).toFixed(1)} %`, "number"],
            ["PGs", (osd) => osd.pgs, "number"],
            ["Primaries", (osd) => osd.primaries, "number"],
          ]} />
          <p class="hint">The fullest OSD is {percent(excess, 1)} above its share. {next}</p>
        </>
      )}</Loaded>
    </Card>
  );
}
