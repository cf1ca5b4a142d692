// The result of `what-if`.
import type { JSX } from "preact";
import { age, bytes, percent, plural } from "../format.js";

export interface Speed {
  bytes_per_osd_second: number;
  measured: boolean;
}

interface Impact {
  name: string;
  pgs_degraded: number;
  pgs_unavailable: number;
  bytes_unavailable: number;
  pgs_lost: number;
  bytes_lost: number;
  pgs_unplaceable: number;
}

export interface WhatIf {
  pools: Impact[];
  /** The monitors, keys and gateways that would not continue. */
  services?: { verdict: string; cause: string }[];
  bytes_to_move: number;
  seconds: number;
  recovery_speed: Speed;
  fits: boolean;
  fullest: { osd: number; ratio: number } | null;
}

export const speed = ({ bytes_per_osd_second: rate, measured }: Speed): string =>
  `${bytes(rate)}/s per OSD, ${measured ? "measured" : "assumed"}`;

const NAMED_POOLS_MAX = 4;

function named(pools: Impact[]): string {
  const names = pools.slice(0, NAMED_POOLS_MAX).map((pool) => pool.name).join(", ");
  return pools.length > NAMED_POOLS_MAX ? `${names} and ${plural(pools.length - NAMED_POOLS_MAX, "other")}` : names;
}

const sum = (pools: Impact[], key: Exclude<keyof Impact, "name">): number => pools.reduce((all, pool) => all + pool[key], 0);

export function Prediction({ result }: { result: WhatIf }): JSX.Element {
  const { pools, fullest, services = [] } = result;
  const lost = pools.filter((pool) => pool.pgs_lost > 0);
  const unavailable = pools.filter((pool) => pool.pgs_unavailable > 0);
  const undersized = pools.filter((pool) => pool.pgs_unplaceable > pool.pgs_lost);
  const losesKeys = services.some(({ verdict }) => verdict === "may_lose_data" || verdict === "unknown");
  const extent = (affected: Impact[], kind: "lost" | "unavailable"): string => `${plural(sum(affected, `pgs_${kind}`), "PG")} with ${bytes(sum(affected, `bytes_${kind}`))} in ${named(affected)}`;
  return (
    <div class="lines" id="prediction">
      {lost.length === 0 && !losesKeys && <p class="verdict clean">No data is lost{unavailable.length + services.length === 0 && ", and all data stays available"}.</p>}
      {lost.length > 0 && <p class="verdict stuck">Data is lost: {extent(lost, "lost")}.</p>}
      {unavailable.length > 0 && <p class="verdict degraded">Data stops being served, but is not lost: {extent(unavailable, "unavailable")}.</p>}
      {services.length > 0 && <p class={`verdict ${losesKeys ? "stuck" : "degraded"}`}>Services are at risk: {services.map(({ cause }) => cause).join("; ")}.</p>}
      {sum(pools, "pgs_degraded") > 0 && <p>The redundancy of {plural(sum(pools, "pgs_degraded"), "PG")} is reduced.</p>}
      {result.bytes_to_move > 0 && <p>{bytes(result.bytes_to_move)} moves in about {age(result.seconds * 1000)} ({speed(result.recovery_speed)}).</p>}
      {fullest && result.bytes_to_move > 0 && (
        <p class={result.fits ? "" : "verdict stuck"}>
          The data {result.fits ? "fits" : "does not fit"}: the fullest OSD, osd.{fullest.osd}, ends at {percent(fullest.ratio, 1)}.
        </p>
      )}
      {undersized.length > 0 && <p>Too few failure domains remain to restore all replicas of {named(undersized)}.</p>}
    </div>
  );
}
