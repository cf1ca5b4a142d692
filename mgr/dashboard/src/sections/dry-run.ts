// The effect of a change of placement, as the monitors compute it.
import { type Values, post } from "../api";
import { bytes } from "../format.js";

interface Movement {
  num_pgs_moved: number;
  num_pgs_unavailable: number;
  num_copies_without_place: number;
  moved: { bytes: number };
}

export async function dryRun(route: string, values: Values = {}): Promise<string> {
  const { result } = await post<Movement>(route, { ...values, dry_run: "true" });
  const lines = [`${bytes(result.moved.bytes)} in ${String(result.num_pgs_moved)} PGs will move.`];
  if (result.num_copies_without_place > 0) lines.push(`${String(result.num_copies_without_place)} replicas will have no OSD.`);
  if (result.num_pgs_unavailable > 0) {
    lines.push(`${String(result.num_pgs_unavailable)} PGs would stop serving, so the monitors will refuse this change.`);
  }
  return lines.join("\n");
}
