// The result of `what-if`.
import type { JSX } from "preact";
import { age, bytes, percent } from "../format.js";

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
  bytes_to_move: number;
  seconds: number;
  recovery_speed: Speed;
  fits: boolean;
  fullest: { osd: number; ratio: number } | null;
}

export const speed = ({ bytes_per_osd_second: rate, measured }: Speed): string =>
  `${bytes(rate)}/s per OSD, ${measured ? "measured" : "assumed"}`;

export function Prediction({ result }: { result: WhatIf }): JSX.Element {
  const lost = result.pools.filter((pool) => pool.pgs_lost > 0);
  const unavailable = result.pools.filter((pool) => pool.pgs_unavailable > 0);
  const undersized = result.pools.filter((pool) => pool.pgs_unplaceable > 0).map((pool) => pool.name);
  const { fullest } = result;
  return (
    <div class="lines" id="prediction">
      {lost.length + unavailable.length === 0 && <p class="verdict clean">No data is lost, and all data stays available.</p>}
      {lost.map((pool) => <p key={pool.name} class="verdict stuck">{pool.name} loses {pool.pgs_lost} PGs with {bytes(pool.bytes_lost)}.</p>)}
      {unavailable.map((pool) => (
        <p key={pool.name} class="verdict degraded">{pool.name}: {pool.pgs_unavailable} PGs with {bytes(pool.bytes_unavailable)} stop serving.</p>
      ))}
      <p>{bytes(result.bytes_to_move)} moves in about {age(result.seconds * 1000)} ({speed(result.recovery_speed)}).</p>
      {fullest && (
        <p class={result.fits ? "" : "verdict stuck"}>
          The data {result.fits ? "fits" : "does not fit"}: the fullest OSD, osd.{fullest.osd}, ends at {percent(fullest.ratio, 1)}.
        </p>
      )}
      {undersized.length > 0 && <p class="verdict degraded">Too few failure domains remain for {undersized.join(", ")}.</p>}
    </div>
  );
}
